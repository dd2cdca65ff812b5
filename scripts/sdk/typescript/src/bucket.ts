// Buckets of objects, both always-writable and linearizable.

import { Buffer } from "node:buffer";
import { Backoff, type Sender } from "./cluster.js";
import { type Codec, fromJson, type JsonString, json, type Key, toJson } from "./encoding.js";
import { ConditionFailedError, ConflictError } from "./errors.js";
import { Keyspace, type Quorum, type Range } from "./keyspace.js";
import { checkOptions } from "./options.js";

/** Combines two or more siblings. Neither their order nor duplicates may affect the result. */
export type Merge<T> = (siblings: T[]) => T;
/** The result of a read or write means "only if the key is still in this state". */
export type Condition = "absent" | "present" | Pick<Version, "etag">;

export interface BucketOptions<T> extends Quorum {
  merge?: Merge<T>;
}

export interface WriteOptions {
  /** From an earlier read or write. The values that it covers are replaced. */
  context?: string;
  /** Needs a linearizable bucket. */
  onlyIf?: Condition;
  ttlMs?: number;
}

interface Found {
  key: JsonString;
  context: string;
  etag?: string | null;
  siblings: { value: string | Uint8Array; expires_at?: string | null }[];
}

/** Even the longest keys, fully escaped, then fit into a request of 2 MiB. */
const BATCH_KEYS = 300;

/** The state of a key after a read or write. */
export class Version {
  constructor(
    /** Pass it to the next write, to replace what was seen. Empty after a renewal. */
    readonly context: string,
    /** Set if the bucket is linearizable and the key has a value. */
    readonly etag: string | undefined,
  ) {}

  /** Increases with every write of the key. */
  get fencingToken(): bigint {
    const counter = this.etag?.match(/\d+/);
    if (!counter) throw new TypeError("only a value in a linearizable bucket has a fencing token");
    return BigInt(counter[0]);
  }
}

/** The result of a read. */
export class Entry<T> extends Version {
  readonly key: string;
  /** Empty if the key has no value. */
  readonly siblings: T[];
  /** When the last sibling expires. */
  readonly expiresAt: Date | undefined;
  readonly #merge: Merge<T> | undefined;
  #value: T | undefined;

  constructor({ key, context, etag, siblings }: Found, codec: Codec<T>, merge?: Merge<T>) {
    super(context, etag ?? undefined);
    this.key = fromJson(key);
    this.siblings = siblings.map(({ value }) =>
      codec.decode(typeof value === "string" ? Buffer.from(value, "base64") : value),
    );
    const expiries = siblings.map((it) => (it.expires_at ? Date.parse(it.expires_at) : Infinity));
    const last = Math.max(...expiries);
    this.expiresAt = Number.isFinite(last) ? new Date(last) : undefined;
    this.#merge = merge;
  }

  /** Siblings are merged with the bucket's function; without one, they throw `ConflictError`. */
  get value(): T | undefined {
    if (this.#value === undefined) this.#value = merged(this, this.#merge);
    return this.#value;
  }
}

export class Bucket<T> extends Keyspace {
  readonly isLinearizable = this.name.startsWith(":");
  readonly #codec: Codec<T>;
  readonly #merge: Merge<T> | undefined;

  constructor(cluster: Sender, name: string, codec: Codec<T>, options: BucketOptions<T>) {
    super(cluster, name, options);
    if (name.startsWith("@"))
      throw new TypeError(`${name} holds typed values; open it with typed()`);
    if (!codec?.contentType) throw new TypeError("pass a codec: bytes, text or json()");
    this.#codec = codec;
    this.#merge = options.merge;
  }

  /** Reads a key. Even the entry of an absent key has a context for the next write. */
  async get(key: Key): Promise<Entry<T>> {
    const reply = await this.cluster.send({
      kind: "read",
      method: "GET",
      path: this.path(key),
      query: this.quorum,
      expect: "Dynamo-Context",
    });
    const { status, headers, body } = reply;
    if (status === 300) return this.#entry({ ...reply.json<Found>(), key: toJson(key) });
    const sibling = { value: body, expires_at: headers.get("Dynamo-Expires-At") };
    const siblings = status === 200 ? [sibling] : [];
    return this.#entry({ ...versionOf(headers), key: toJson(key), siblings });
  }

  /** Returns one entry for each key, in the same order. The entries are not a snapshot. */
  async getMany(keys: readonly Key[]): Promise<Entry<T>[]> {
    const wanted = keys.map(toJson);
    const entries: Entry<T>[] = [];
    while (entries.length < wanted.length) {
      const reply = await this.cluster.send({
        kind: "read",
        method: "POST",
        path: `/v1/get/${this.segment}`,
        query: this.quorum,
        expect: "objects",
        headers: { "Content-Type": "application/json" },
        body: json().encode({ keys: wanted.slice(entries.length, entries.length + BATCH_KEYS) }),
      });
      entries.push(...reply.json<{ objects: Found[] }>().objects.map((it) => this.#entry(it)));
    }
    return entries;
  }

  /** Like `keys`, but with the values. */
  entries(range: Range = {}): AsyncGenerator<Entry<T>, void> {
    return this.list(range, "objects", (found: Found) => this.#entry(found));
  }

  /** Replaces the values that `context` covers. By default, all others stay as siblings. */
  async put(key: Key, value: T, options: WriteOptions = {}): Promise<Version> {
    checkOptions(options, "context", "onlyIf", "ttlMs");
    return this.#write("PUT", key, options, this.#codec.encode(value));
  }

  /** Deletes the values that `context` covers, or else all that the node finds. */
  async delete(key: Key, options: Omit<WriteOptions, "ttlMs"> = {}): Promise<Version> {
    checkOptions(options, "context", "onlyIf");
    return this.#write("DELETE", key, options);
  }

  /** Keeps the value for at least `ttlMs` from now. Throws `NotFoundError` if there is none. */
  async renew(
    key: Key,
    ttlMs: number,
    options: Pick<WriteOptions, "onlyIf"> = {},
  ): Promise<Version> {
    checkOptions(options, "onlyIf");
    return this.#write("PATCH", key, { ...options, ttlMs });
  }

  /**
   * Reads the key, merges its siblings, and stores and returns `change(value)`.
   *
   * In a linearizable bucket, the write is a compare-and-set, and `change` runs again only if its
   * previous result was certainly not stored.
   */
  async update(
    key: Key,
    change: (value: T | undefined) => T | Promise<T>,
    options: Merge<T> | { merge?: Merge<T>; ttlMs?: number } = {},
  ): Promise<T> {
    if (typeof options !== "function") checkOptions(options, "merge", "ttlMs");
    const { merge = this.#merge, ttlMs } =
      typeof options === "function" ? { merge: options } : options;
    const backoff = new Backoff(this.cluster.retryForMs);
    for (;;) {
      const entry = await this.get(key);
      const value = await change(merged(entry, merge));
      const basis = this.isLinearizable ? { onlyIf: entry } : { context: entry.context };
      try {
        await this.put(key, value, { ...basis, ttlMs });
        return value;
      } catch (error) {
        if (!(error instanceof ConditionFailedError && (await backoff.pause()))) throw error;
      }
    }
  }

  #entry(found: Found): Entry<T> {
    return new Entry(found, this.#codec, this.#merge);
  }

  async #write(method: string, key: Key, options: WriteOptions, body?: Uint8Array) {
    const { context, onlyIf, ttlMs } = options;
    const headers = conditionHeaders(onlyIf);
    if (context !== undefined) headers["Dynamo-Context"] = context;
    if (body) headers["Content-Type"] = this.#codec.contentType;
    // An ETag can match only once. Any other condition can become true again between two attempts.
    const hasEtag = (headers["If-Match"] ?? "*") !== "*";
    const unversioned = this.isLinearizable ? "one-time write" : "repeatable write";
    const reply = await this.cluster.send({
      kind: hasEtag ? "versioned write" : unversioned,
      method,
      path: this.path(key),
      query: { ...this.quorum, expiry_ms: ttlMs && Math.ceil(ttlMs) },
      expect: "Dynamo-Receipt",
      headers,
      body,
    });
    return versionOf(reply.headers);
  }
}

function merged<T>({ key, siblings }: Entry<T>, merge: Merge<T> | undefined): T | undefined {
  if (siblings.length <= 1) return siblings[0];
  if (!merge)
    throw new ConflictError(`${key} has ${siblings.length} siblings; pass a merge function`);
  const value = merge(siblings);
  // An update would take the key for absent, and overwrite all siblings.
  if (value === undefined) throw new TypeError("the merge function must return the merged value");
  return value;
}

function versionOf(headers: Headers): Version {
  return new Version(headers.get("Dynamo-Context") ?? "", headers.get("ETag") ?? undefined);
}

function conditionHeaders(condition: Condition | undefined): Record<string, string> {
  if (condition === undefined) return {};
  if (condition === "absent") return { "If-None-Match": "*" };
  if (condition === "present") return { "If-Match": "*" };
  if (!("etag" in Object(condition))) {
    throw new TypeError('onlyIf must be "absent", "present", or the result of a read or write');
  }
  return condition.etag ? { "If-Match": condition.etag } : { "If-None-Match": "*" };
}
