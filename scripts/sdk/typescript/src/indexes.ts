// The requests of secondary indexes.

import { Buffer } from "node:buffer";
import { setTimeout as sleep } from "node:timers/promises";
import type { Query, Sender } from "./cluster.js";
import { toSegment } from "./encoding.js";
import { DynamoError, NotAppliedError, UnavailableError } from "./errors.js";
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
/** A node may be restarting, or learn of a new index some seconds after the others. */
const BUILD_ERRORS_MAX = 25;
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
    const path = `/v1/buckets/${this.segment}/indexes/${segmentOf(name)}`;
    const request = { kind: "read", method: "GET", path, expect: "ready", signal } as const;
    for (let errors = 0; ; await sleep(BUILD_PAUSE_MS, undefined, { signal })) {
      try {
        if ((await this.cluster.send(request)).json<{ ready: boolean }>().ready) return;
        errors = 0;
      } catch (cause) {
        if (!(cause instanceof NotAppliedError)) throw cause;
        const mayPass = cause instanceof UnavailableError || cause.code === "no-such-index";
        if (mayPass && errors++ < BUILD_ERRORS_MAX) continue;
        const message = `the index was created, but its build cannot be followed: ${cause.message}`;
        throw new DynamoError(message, { code: cause.code, cause });
      }
    }
  }

  /** Yields the nodes' pages, each with the cursor at which the query continues. */
  async *pages<Found extends { term?: Scalar[] }>(
    name: string,
    { equal = [], from, below, prefix, order, limit = Infinity }: Search,
    cursor?: string,
  ): AsyncGenerator<{ objects: Found[]; cursor?: string }, void> {
    checkType("equal", equal, "an array");
    if ((prefix ?? null) !== null) checkType("prefix", prefix, "a string");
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
      let page = reply.json<{ objects: Found[]; cursor?: string }>();
      if (page.objects.some(({ term }) => term?.some(isRounded))) {
        page = JSON.parse(Buffer.from(reply.body).toString(), keepIntegers);
      }
      yield page;
      cursor = page.cursor;
      if (!cursor) return;
      left -= page.objects.length;
    }
  }
}

function isRounded(value: unknown): boolean {
  return Number.isInteger(value) && !Number.isSafeInteger(value);
}

/** A reviver that turns the integers above 2^53 into `bigint`s. */
function keepIntegers(
  _: string,
  value: unknown,
  { source = "" }: { source?: string } = {},
): unknown {
  return isRounded(value) && /^-?\d+$/.test(source) ? BigInt(source) : value;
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
