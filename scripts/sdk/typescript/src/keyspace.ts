// What all kinds of bucket have: listings, multi-gets, a change feed and settings.

import { Buffer } from "node:buffer";
import type { Query, Sender } from "./cluster.js";
import {
  fromJson,
  type JsonString,
  json,
  type Key,
  percentDecode,
  toJson,
  toSegment,
} from "./encoding.js";
import { checkEnd, checkOptions, checkType } from "./options.js";
import { type BucketSettings, changeSettings, readSettings, type Settings } from "./settings.js";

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

export interface Page<E> {
  entries: E[];
  /** Pass it with the same range for the next page. It is safe in a URL, and absent at the end. */
  cursor: string | undefined;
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

const RANGE = ["prefix", "from", "below", "order", "limit"] as const;
/** The most that a node returns. */
const PAGE_KEYS = 1000;
/** Even the longest keys, fully escaped, then fit into a request of 2 MiB. */
const BATCH_KEYS = 300;
/** Also bounds how long a paused node delays a consumer. */
const LONG_POLL_MS = 2000;

/** `Found` is an object in a response, and `E` is the entry that it becomes. */
export abstract class Keyspace<Found, E> {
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
  async *keys(range: Range = {}, ...extra: []): AsyncGenerator<string, void> {
    checkEnd(extra);
    checkOptions(range, ...RANGE);
    for await (const { items } of this.#list<JsonString>(range, "keys")) yield* items.map(fromJson);
  }

  /** Like `keys`, but with the values. */
  async *entries(range: Range = {}, ...extra: []): AsyncGenerator<E, void> {
    checkEnd(extra);
    checkOptions(range, ...RANGE);
    for await (const { items } of this.#list<Found>(range, "objects")) yield* this.decode(items);
  }

  /** Returns one page of a range. Its `limit` is 100 by default. */
  async page(options: Range & { cursor?: string | null } = {}, ...extra: []): Promise<Page<E>> {
    checkEnd(extra);
    checkOptions(options, ...RANGE, "cursor");
    const { cursor, limit = 100 } = options;
    if (!(Number.isInteger(+limit) && limit > 0)) {
      throw new RangeError("limit must be a positive integer");
    }
    const after = typeof cursor === "string" ? Buffer.from(cursor, "base64url") : undefined;
    if (after && (!cursor || after.toString("base64url") !== cursor)) {
      throw new TypeError("the cursor is not from an earlier page");
    }
    const page: Page<E> = { entries: [], cursor: undefined };
    for await (const { items, next } of this.#list<Found>(
      { ...options, limit },
      "objects",
      after,
    )) {
      page.entries.push(...this.decode(items));
      page.cursor = next && Buffer.from(next).toString("base64url");
    }
    return page;
  }

  /** Returns one entry for each key, in the same order. The entries are not a snapshot. */
  async getMany(keys: readonly Key[], ...extra: []): Promise<E[]> {
    checkEnd(extra);
    checkType("the keys", keys, "an array");
    const wanted = keys.map(toJson);
    const found: Found[] = [];
    while (found.length < wanted.length) {
      const reply = await this.cluster.send({
        kind: "read",
        method: "POST",
        path: `/v1/get/${this.segment}`,
        query: this.quorum,
        expect: "objects",
        headers: { "Content-Type": "application/json" },
        body: json().encode({ keys: wanted.slice(found.length, found.length + BATCH_KEYS) }),
      });
      found.push(...reply.json<{ objects: Found[] }>().objects);
    }
    return [...this.decode(found)];
  }

  async settings(...extra: []): Promise<BucketSettings> {
    checkEnd(extra);
    return readSettings(this.cluster, `/v1/buckets/${this.segment}`);
  }

  /** Changes these settings and keeps the others. It can undo another client's concurrent change. */
  async configure(changes: Partial<Settings>, ...extra: []): Promise<BucketSettings> {
    checkEnd(extra);
    return changeSettings(this.cluster, `/v1/buckets/${this.segment}`, changes);
  }

  /** Returns the current position of the change feed. */
  async cursor(...extra: []): Promise<string> {
    checkEnd(extra);
    return (await this.#changes({}, 0)).cursor;
  }

  /** Iterates over the feed's pages, which may be empty. */
  async *changes(
    cursor: string,
    options: ChangesOptions = {},
    ...extra: []
  ): AsyncGenerator<Changes, void> {
    checkEnd(extra);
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
    // the others. If two nodes reach a majority of every replica set, the missing members are
    // probably down.
    const incomplete: Changes[] = [];
    const withQuorum: Changes[] = [];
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
      const { has_quorum, ...body } = reply.json<
        Omit<Changes, "keys"> & { keys: JsonString[]; has_quorum?: boolean }
      >();
      const page = { ...body, keys: body.keys.map(fromJson) };
      if (longPollMs || page.more || !page.missing) return page;
      (has_quorum ? withQuorum : incomplete).push(page);
      if (withQuorum.length === 2) break;
    }
    const pages = withQuorum.length ? withQuorum : incomplete;
    return pages.reduce((best, page) => (page.missing < best.missing ? page : best));
  }

  /** Yields the nodes' pages, each with the key after which the range continues. */
  async *#list<Raw>(
    range: Range,
    field: "keys" | "objects",
    after?: Uint8Array,
  ): AsyncGenerator<{ items: Raw[]; next: Uint8Array | undefined }, void> {
    const { prefix, from, below, order = "asc", limit = Infinity } = range;
    const query: Query = { ...this.quorum, prefix, from: from || undefined, below, after };
    if (order !== "ring") query.order = order;
    if (field === "objects") query.values = "true";
    for (let left = limit; left !== 0;) {
      const reply = await this.cluster.send({
        kind: "read",
        method: "GET",
        path: `/v1/kv/${this.segment}`,
        query: { ...query, limit: Math.min(left, PAGE_KEYS) },
        expect: field,
      });
      const page = reply.json<Record<typeof field, Raw[]> & { more: boolean; next: string }>();
      const next = page.more ? percentDecode(page.next) : undefined;
      yield { items: page[field], next };
      if (!next) return;
      left -= page[field].length;
      query.after = next;
    }
  }

  protected abstract decode(objects: Found[]): Iterable<E>;

  protected path(key: Key): string {
    return `/v1/kv/${this.segment}/${toSegment(key)}`;
  }
}
