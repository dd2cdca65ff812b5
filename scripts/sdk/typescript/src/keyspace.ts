// What all kinds of bucket have: key listings and a change feed.

import type { Query, Sender } from "./cluster.js";
import { fromJson, type JsonString, type Key, percentDecode, toSegment } from "./encoding.js";
import { checkOptions } from "./options.js";

/** Overrides the bucket's quorums. With `strict`, fallback nodes do not count. */
export interface Quorum {
  r?: number;
  w?: number;
  strict?: boolean;
}

/** The keys with a prefix and with `from <= key < below`. */
export interface Range {
  prefix?: Key;
  from?: Key;
  below?: Key;
  /** The default is `asc`. */
  order?: "asc" | "desc" | "ring";
  /** The most keys in total. */
  limit?: number;
}

/** A page of the change feed. Process the keys first, then save the cursor. */
export interface Changes {
  keys: string[];
  cursor: string;
  more: boolean;
  /** How many members' logs could not be read. Later pages report their entries. */
  missing: number;
}

export interface ChangesOptions {
  prefix?: Key;
  /** If false, the iteration stops at the end of the feed instead of waiting for changes. */
  follow?: boolean;
  signal?: AbortSignal;
}

/** The most that a node returns. */
const PAGE_KEYS = 1000;
/** Also bounds how long a paused node delays a consumer. */
const LONG_POLL_MS = 2000;

export class Keyspace {
  protected readonly segment: string;
  protected readonly quorum: Query;

  constructor(
    protected readonly cluster: Sender,
    readonly name: string,
    { r, w, strict }: Quorum,
  ) {
    this.segment = toSegment(name);
    this.quorum = { r, w, quorum: strict ? "strict" : undefined };
  }

  /** Iterates over a range of keys, fetching pages as needed. */
  keys(range: Range = {}): AsyncGenerator<string, void> {
    return this.list(range, "keys", fromJson);
  }

  /** Returns the current position of the change feed. */
  async cursor(): Promise<string> {
    return (await this.#changes({}, 0)).cursor;
  }

  /** Iterates over the feed's pages, which may be empty. */
  async *changes(cursor: string, options: ChangesOptions = {}): AsyncGenerator<Changes, void> {
    if (typeof cursor !== "string" || !cursor) {
      throw new TypeError("the cursor must be a non-empty string, from cursor() or from a page");
    }
    checkOptions(options, "prefix", "follow", "signal");
    const { prefix, follow = true, signal } = options;
    const query = { cursor, prefix, limit: PAGE_KEYS };
    for (;;) {
      const page = await this.#changes(query, follow ? LONG_POLL_MS : 0, signal);
      yield page;
      if (!follow && !page.more) return;
      query.cursor = page.cursor;
    }
  }

  async #changes(query: Query, longPollMs: number, signal?: AbortSignal): Promise<Changes> {
    // A node behind a network partition sees few logs, so an incomplete last page is checked with
    // the others.
    const incomplete: Changes[] = [];
    for (const preferred of [...this.cluster.nodes]) {
      const reply = await this.cluster.send({
        kind: "read",
        method: "GET",
        path: `/v1/changes/${this.segment}`,
        query: { ...query, wait_ms: longPollMs },
        expect: "cursor",
        longPollMs,
        lane: longPollMs ? "feed" : "ordinary",
        signal,
        preferred,
      });
      const body = reply.json<Omit<Changes, "keys"> & { keys: JsonString[] }>();
      const page = { ...body, keys: body.keys.map(fromJson) };
      if (longPollMs || page.more || !page.missing) return page;
      incomplete.push(page);
    }
    return incomplete.reduce((best, page) => (page.missing < best.missing ? page : best));
  }

  protected async *list<Raw, T>(
    range: Range,
    field: "keys" | "objects",
    decode: (raw: Raw) => T,
  ): AsyncGenerator<T, void> {
    checkOptions(range, "prefix", "from", "below", "order", "limit");
    const { prefix, from, below, order = "asc", limit = Infinity } = range;
    const query: Query = { ...this.quorum, prefix, from: from || undefined, below };
    if (order !== "ring") query.order = order;
    if (field === "objects") query.values = "true";
    for (let left = limit; left !== 0; ) {
      const reply = await this.cluster.send({
        kind: "read",
        method: "GET",
        path: `/v1/kv/${this.segment}`,
        query: { ...query, limit: Math.min(left, PAGE_KEYS) },
        expect: field,
      });
      const page = reply.json<Record<typeof field, Raw[]> & { more: boolean; next: string }>();
      for (const raw of page[field]) yield decode(raw);
      if (!page.more) return;
      left -= page[field].length;
      query.after = percentDecode(page.next);
    }
  }

  protected path(key: Key): string {
    return `/v1/kv/${this.segment}/${toSegment(key)}`;
  }
}
