// The requests of secondary indexes.

import { Buffer } from "node:buffer";
import { setTimeout as sleep } from "node:timers/promises";
import type { Query, Sender } from "./cluster.js";
import { toSegment } from "./encoding.js";
import { NotAppliedError } from "./errors.js";
import { checkType } from "./options.js";

/** The value of an indexed field. A `bigint` finds an integer above 2^53 exactly. */
export type Scalar = boolean | number | bigint | string;

/** The objects whose leading fields are `equal`. The bounds apply to the next field. */
export interface Search {
  equal?: readonly Scalar[];
  from?: Scalar;
  below?: Scalar;
  prefix?: string;
  /** The default is `asc`. */
  order?: "asc" | "desc";
  /** The most results in total. */
  limit?: number;
}

export interface Index {
  name: string;
  fields: string[];
}

export const SEARCH = ["equal", "from", "below", "prefix", "order", "limit"] as const;
/** The most that a node returns. */
const PAGE_RESULTS = 1000;
const BUILD_PAUSE_MS = 200;
/** A node may learn of a new index some seconds after the others. */
const UNKNOWN_ANSWERS_MAX = 25;
const headers = { "Content-Type": "application/json" };

/** The indexes of one bucket. */
export class Indexes {
  constructor(
    private readonly cluster: Sender,
    private readonly segment: string,
    private readonly quorum: Query,
  ) {}

  async all(): Promise<Index[]> {
    const path = `/v1/buckets/${this.segment}/indexes`;
    const reply = await this.cluster.send({ kind: "read", method: "GET", path, expect: "indexes" });
    return reply.json<{ indexes: Index[] }>().indexes;
  }

  /** Creates an index, or drops it if there are no fields. */
  async change(name: string, fields?: readonly string[]): Promise<void> {
    await this.cluster.send({
      kind: "repeatable write",
      method: fields ? "PUT" : "DELETE",
      path: `/v1/buckets/${this.segment}/indexes/${segmentOf(name)}`,
      expect: "indexes",
      headers,
      body: fields && Buffer.from(JSON.stringify({ fields })),
    });
  }

  async waitForBuild(name: string, signal?: AbortSignal): Promise<void> {
    for (let unknown = 0; ; await sleep(BUILD_PAUSE_MS, undefined, { signal })) {
      try {
        await this.pages(name, { limit: 1 }).next();
        return;
      } catch (error) {
        const code = error instanceof NotAppliedError && error.code;
        const isEarly = code === "no-such-index" && unknown++ < UNKNOWN_ANSWERS_MAX;
        if (!isEarly && code !== "index-building") throw error;
      }
    }
  }

  /** Yields the nodes' pages, each with the cursor at which the query continues. */
  async *pages<Found>(
    name: string,
    { equal = [], from, below, prefix, order, limit = Infinity }: Search,
    cursor?: string,
  ): AsyncGenerator<{ objects: Found[]; cursor?: string }, void> {
    checkType("equal", equal, "an array");
    const bound = (value: Scalar | undefined) => ((value ?? null) === null ? null : toText(value));
    const scalars = `"equal":[${equal.map(toText)}],"from":${bound(from)},"below":${bound(below)}`;
    for (let left = limit; left !== 0;) {
      const others = JSON.stringify({ limit: Math.min(left, PAGE_RESULTS), prefix, order, cursor });
      const reply = await this.cluster.send({
        kind: "read",
        method: "POST",
        path: `/v1/query/${this.segment}/${segmentOf(name)}`,
        query: this.quorum,
        expect: "objects",
        headers,
        body: Buffer.from(`{${scalars},${others.slice(1)}`),
      });
      const page = reply.json<{ objects: Found[]; cursor?: string }>();
      yield page;
      cursor = page.cursor;
      if (!cursor) return;
      left -= page.objects.length;
    }
  }
}

function segmentOf(name: string): string {
  checkType("an index's name", name, "a string");
  return toSegment(name);
}

/** `JSON.stringify` refuses a `bigint`, and would turn `NaN` into `null`, which means no bound. */
function toText(value: unknown): string {
  if (typeof value === "string") return JSON.stringify(value);
  if (typeof value === "boolean" || typeof value === "bigint" || Number.isFinite(value)) {
    return String(value);
  }
  throw new TypeError("a field's value must be a string, a finite number, a bigint or a boolean");
}
