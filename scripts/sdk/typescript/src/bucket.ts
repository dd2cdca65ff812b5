// Buckets of objects, both always-writable and linearizable.

import { Buffer } from "node:buffer";
import { Operation, type Target, writeAll } from "./batch.js";
import type { Sender } from "./cluster.js";
import { checkBucket, readSnapshot, sendCommit } from "./commit.js";
import { type Codec, fromJson, type JsonString, type Key, normalize, toJson } from "./encoding.js";
import {
  BatchFailedError,
  ConditionFailedError,
  ConflictError,
  DynamoError,
  UndecodableError,
} from "./errors.js";
import { type Index, Indexes, type Scalar, SEARCH, type Search } from "./indexes.js";
import { Keyspace, type Page, type Quorum } from "./keyspace.js";
import { checkEnd, checkOptions, checkType, isRecord } from "./options.js";
import { Turn } from "./turns.js";

/** Combines two or more siblings. Neither their order nor duplicates may affect the result. */
export type Merge<T> = (siblings: T[]) => T;
/** The result of a read or write means "only if the key is still in this state". */
export type Condition = "absent" | "present" | Pick<Version, "etag">;

export interface BucketOptions<T> extends Quorum {
  merge?: Merge<T>;
  /** Makes `entries`, `page` and `getMany` leave out an undecodable key instead of throwing. */
  onUndecodable?: (error: UndecodableError) => void;
}

export interface WriteOptions {
  /** From an earlier read or write. The values that it covers are replaced. */
  context?: string;
  /** Needs a linearizable bucket. */
  onlyIf?: Condition;
  ttlMs?: number;
  /** Lets the cluster recognise a repeated call, even from another process. */
  idempotencyKey?: string;
}

export type PutEntry<T> = readonly [
  key: Key,
  value: T,
  options?: Omit<WriteOptions, "idempotencyKey">,
];
export type DeleteEntry =
  Key | readonly [key: Key, options: Pick<WriteOptions, "context" | "onlyIf">];

/** A `check` requires its condition or context to hold, and leaves its key unchanged. */
export type CommitOperation<T> = Pick<WriteOptions, "context" | "onlyIf"> &
  (Write<T> | { op: "check"; key: Key });

type Write<T> = { op: "put"; key: Key; value: T; ttlMs?: number } | { op: "delete"; key: Key };

/** What the function of `transact` returns: new values by their keys, or puts and deletes. */
export type Writes<T> = Record<string, T> | Iterable<Write<T> | readonly [key: Key, value: T]>;

export interface UpdateOptions<T> {
  merge?: Merge<T>;
  ttlMs?: number;
  /** Keeps the value's expiry. `ttlMs` then applies only if it has none. */
  keepTtl?: boolean;
}

interface Found {
  key: JsonString;
  context: string;
  term?: Scalar[];
  etag?: string | null;
  siblings: { value: string | Uint8Array; expires_at?: string | null }[];
}

/** The state of a key after a read or write. */
export class Version {
  constructor(
    /** Pass it to the next write, to replace what was seen. Empty after a renewal or a commit. */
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
  /** In the results of `find`: the matching values of the index's fields. */
  declare readonly term?: Scalar[];
  readonly #merge: Merge<T> | undefined;
  readonly #expiries: number[];
  #value: T | undefined;

  constructor({ key, context, etag, term, siblings }: Found, codec: Codec<T>, merge?: Merge<T>) {
    super(context, etag ?? undefined);
    if (term) this.term = term;
    this.key = fromJson(key);
    this.siblings = siblings.map(({ value }) =>
      codec.decode(typeof value === "string" ? Buffer.from(value, "base64") : value),
    );
    this.#expiries = siblings.map((it) => (it.expires_at ? Date.parse(it.expires_at) : Infinity));
    const last = Math.max(...this.#expiries);
    this.expiresAt = Number.isFinite(last) ? new Date(last) : undefined;
    this.#merge = merge;
  }

  /** When each sibling expires. */
  get expiries(): (Date | undefined)[] {
    return this.#expiries.map((time) => (Number.isFinite(time) ? new Date(time) : undefined));
  }

  /** Siblings are merged with the bucket's function; without one, they throw `ConflictError`. */
  get value(): T | undefined {
    if (this.#value === undefined) this.#value = merged(this, this.#merge);
    return this.#value;
  }

  /** Includes `value`, unless there are siblings and no merge function. */
  toJSON(): object {
    return { ...this, value: this.siblings.length <= 1 || this.#merge ? this.value : undefined };
  }
}

export class Bucket<T> extends Keyspace<Found, Entry<T>> {
  readonly isLinearizable = this.name.startsWith(":");
  readonly #indexes = new Indexes(this.cluster, this.segment, this.quorum);
  readonly #codec: Codec<T>;
  readonly #merge: Merge<T> | undefined;
  readonly #onUndecodable: BucketOptions<T>["onUndecodable"];

  constructor(cluster: Sender, name: string, codec: Codec<T>, options: BucketOptions<T>) {
    super(cluster, name, options);
    if (name.startsWith("@"))
      throw new TypeError(`${name} holds typed values; open it with typed()`);
    if (!codec?.contentType) throw new TypeError("pass a codec: bytes, text or json()");
    this.#codec = codec;
    this.#merge = options.merge;
    this.#onUndecodable = options.onUndecodable;
  }

  /** Reads a key. Even the entry of an absent key has a context for the next write. */
  async get(key: Key, ...extra: []): Promise<Entry<T>> {
    checkEnd(extra);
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

  /** Replaces the values that `context` covers. By default, all others stay as siblings. */
  async put(key: Key, value: T, options: WriteOptions = {}, ...extra: []): Promise<Version> {
    checkEnd(extra);
    checkOptions(options, "context", "onlyIf", "ttlMs", "idempotencyKey");
    return this.#write("PUT", key, options, this.#codec.encode(value));
  }

  /** Deletes the values that `context` covers, or else all that the node finds. */
  async delete(
    key: Key,
    options: Omit<WriteOptions, "ttlMs"> = {},
    ...extra: []
  ): Promise<Version> {
    checkEnd(extra);
    checkOptions(options, "context", "onlyIf", "idempotencyKey");
    return this.#write("DELETE", key, options);
  }

  /** Puts any number of different keys, not atomically. Any failure is a `BatchFailedError`. */
  async putMany(
    entries: Iterable<PutEntry<T>> | Record<string, T>,
    options: Pick<WriteOptions, "ttlMs" | "idempotencyKey"> = {},
    ...extra: []
  ): Promise<Version[]> {
    checkEnd(extra);
    checkOptions(options, "ttlMs", "idempotencyKey");
    const operations = (toEntries("the entries", entries) as PutEntry<T>[]).map((entry) => {
      if (!(Array.isArray(entry) && (entry.length === 2 || entry.length === 3))) {
        throw new TypeError("each entry must be [key, value] or [key, value, options]");
      }
      const [key, value, own = {}] = entry as PutEntry<T>;
      checkOptions(own, "context", "onlyIf", "ttlMs");
      return this.#operation(key, own, this.#putFields(value, own.ttlMs ?? options.ttlMs));
    });
    return this.#writeMany(operations, options.idempotencyKey);
  }

  /** Deletes any number of different keys, not atomically. Any failure is a `BatchFailedError`. */
  async deleteMany(
    keys: Iterable<DeleteEntry>,
    options: Pick<WriteOptions, "idempotencyKey"> = {},
    ...extra: []
  ): Promise<Version[]> {
    checkEnd(extra);
    checkOptions(options, "idempotencyKey");
    const operations = toList("the keys", keys).map((entry) => {
      const [key, own = {}, ...rest] = Array.isArray(entry) ? entry : [entry];
      checkEnd(rest);
      checkOptions(own, "context", "onlyIf");
      return this.#operation(key, own, { op: "delete" });
    });
    return this.#writeMany(operations, options.idempotencyKey);
  }

  /** Keeps the value for at least `ttlMs` from now. Throws `NotFoundError` if there is none. */
  async renew(
    key: Key,
    ttlMs: number,
    options: Pick<WriteOptions, "onlyIf"> = {},
    ...extra: []
  ): Promise<Version> {
    checkEnd(extra);
    checkType("ttlMs", ttlMs, "a number");
    checkOptions(options, "onlyIf");
    return this.#write("PATCH", key, { ...options, ttlMs });
  }

  /**
   * Reads the key, merges its siblings, and stores and returns `change(value)`.
   *
   * In a linearizable bucket, the write is a compare-and-set. `change` runs again only if its
   * previous result was certainly not stored.
   */
  async update(
    key: Key,
    change: (value: T | undefined) => T | Promise<T>,
    options: Merge<T> | UpdateOptions<T> = {},
    ...extra: []
  ): Promise<T> {
    checkEnd(extra);
    checkType("the change", change, "a function");
    if (typeof options !== "function") checkOptions(options, "merge", "ttlMs", "keepTtl");
    const {
      merge = this.#merge,
      ttlMs,
      keepTtl,
    } = typeof options === "function" ? { merge: options } : options;
    const contested = this.isLinearizable ? [normalize(key)] : [];
    const turn = new Turn(this.cluster, this.name, contested);
    try {
      await turn.take();
      for (;;) {
        const entry = await this.get(key);
        const value = await change(merged(entry, merge));
        const basis = this.isLinearizable ? { onlyIf: entry } : { context: entry.context };
        // Without `never`, the bucket's default expiry would apply to a value that had none.
        const none =
          entry.siblings.length && (ttlMs ?? undefined) === undefined ? "never" : undefined;
        const expiresAt = keepTtl ? (entry.expiresAt?.toISOString() ?? none) : undefined;
        try {
          const expiry = expiresAt ? { expiresAt } : { ttlMs };
          await this.#write("PUT", key, { ...basis, ...expiry }, this.#codec.encode(value));
          return value;
        } catch (error) {
          const isRace = error instanceof ConditionFailedError || error instanceof ConflictError;
          if (!(isRace && (await turn.retry(contested)))) throw error;
        }
      }
    } finally {
      turn.close();
    }
  }

  /** Reads up to 32 keys of one group at one instant. Returns one entry for each, in order. */
  async snapshot(keys: readonly Key[], ...extra: []): Promise<Entry<T>[]> {
    checkEnd(extra);
    checkBucket(this.name);
    checkType("the keys", keys, "an array");
    const target = { path: `/v1/get/${this.segment}`, query: this.quorum };
    // `onUndecodable` does not apply, because a snapshot must not leave out a key.
    return (await readSnapshot<Found>(this.cluster, target, keys)).map((it) => this.#decoded(it));
  }

  /**
   * Applies up to 32 operations on different keys of one group atomically, and returns one version
   * for each put. If any condition fails, nothing changes, and it throws `ConditionFailedError`.
   */
  async commit(
    operations: Iterable<CommitOperation<T>>,
    options: Pick<WriteOptions, "idempotencyKey"> = {},
    ...extra: []
  ): Promise<Version[]> {
    checkEnd(extra);
    checkBucket(this.name);
    checkOptions(options, "idempotencyKey");
    const given = toList("the operations", operations) as CommitOperation<T>[];
    const encoded = given.map((it) => this.#commitOperation(it));
    return this.#commit(encoded, options.idempotencyKey);
  }

  /**
   * Takes a snapshot, and commits and returns `change(values)` on the condition that none of `keys`
   * has changed.
   *
   * `values` omits the keys that are absent. Other keys of the group may be created, but not
   * replaced. A put keeps the expiry that was read, unless it has a `ttlMs`.
   * `change` runs again only if its previous result was certainly not stored.
   */
  async transact<K extends string, W extends Writes<T>>(
    keys: readonly K[],
    change: (values: Partial<Record<K, T>>) => W | Promise<W>,
    ...extra: []
  ): Promise<W> {
    checkEnd(extra);
    checkType("the keys", keys, "an array");
    checkType("the change", change, "a function");
    const given = [...keys];
    // The function could not look up a `Uint8Array`, and would take its key for absent.
    for (const key of given) checkType("each key of transact", key, "a string");
    const turn = new Turn(this.cluster, this.name, given.map(normalize));
    try {
      await turn.take();
      for (;;) {
        const entries = await this.snapshot(given);
        const values = Object.create(null); // A key may be named `constructor` or `__proto__`.
        for (const [index, { siblings }] of entries.entries()) {
          if (siblings.length) values[given[index] as K] = siblings[0];
        }
        const present = Object.keys(values);
        const result = await change(values);
        if (result === values && !present.every((key) => key in values)) {
          // The caller would believe that the key is deleted.
          throw new TypeError(
            "the change removed a key from its argument; return a delete instead",
          );
        }
        const read = new Map(entries.map((entry) => [entry.key, entry]));
        const operations = conditional<T>(result, read).map((it) =>
          this.#commitOperation(it, read.get(normalize(it.key))),
        );
        try {
          await this.#commit(operations);
          return result;
        } catch (error) {
          if (!(error instanceof ConditionFailedError)) throw error;
          const failed = operations.filter((_, position) => error.failed.includes(position));
          // Another run would write the same keys.
          if (failed[0] && !failed.some(({ key }) => read.has(key))) {
            const remedy = "to replace it, add it to the keys of transact";
            const options = { code: error.code, cause: error };
            throw new ConditionFailedError(
              `${failed[0].key} already has a value; ${remedy}`,
              options,
            );
          }
          const lost = failed.filter((it) => it.isWrite).map(({ key }) => key);
          if (!(await turn.retry(lost))) throw error;
        }
      }
    } finally {
      turn.close();
    }
  }

  /**
   * Indexes fields such as `address.city` or `tags[]`, and waits until `find` works. Repeating the
   * call is harmless. `signal` ends only the wait.
   */
  async createIndex(
    name: string,
    fields: readonly string[],
    options: { wait?: boolean; signal?: AbortSignal } = {},
    ...extra: []
  ): Promise<void> {
    checkEnd(extra);
    checkType("the fields", fields, "an array");
    checkOptions(options, "wait", "signal");
    await this.#indexes.change(name, fields);
    if (options.wait ?? true) await this.#indexes.waitForBuild(name, options.signal);
  }

  /** Drops an index, if it exists. */
  async dropIndex(name: string, ...extra: []): Promise<void> {
    checkEnd(extra);
    await this.#indexes.change(name);
  }

  async indexes(...extra: []): Promise<Index[]> {
    checkEnd(extra);
    return this.#indexes.all();
  }

  /** Iterates over the entries that match conditions on an index, fetching pages as needed. */
  async *find(index: string, search: Search = {}, ...extra: []): AsyncGenerator<Entry<T>, void> {
    checkEnd(extra);
    checkOptions(search, ...SEARCH);
    for await (const page of this.#indexes.pages<Found>(index, search))
      yield* this.decode(page.objects);
  }

  /** Returns one page of the results of `find`. Its `limit` is 100 by default. */
  async findPage(
    index: string,
    search: Search & { cursor?: string | null } = {},
    ...extra: []
  ): Promise<Page<Entry<T>>> {
    checkEnd(extra);
    checkOptions(search, ...SEARCH, "cursor");
    const { cursor, limit = 100 } = search;
    if (!(Number.isInteger(+limit) && limit > 0)) {
      throw new RangeError("limit must be a positive integer");
    }
    const page: Page<Entry<T>> = { entries: [], cursor: undefined };
    for await (const part of this.#indexes.pages<Found>(
      index,
      { ...search, limit },
      cursor ?? undefined,
    )) {
      page.entries.push(...this.decode(part.objects));
      page.cursor = part.cursor;
    }
    return page;
  }

  protected *decode(objects: Found[]): Iterable<Entry<T>> {
    for (const found of objects) {
      let entry: Entry<T>;
      try {
        entry = this.#decoded(found);
      } catch (error) {
        if (!(error instanceof UndecodableError && this.#onUndecodable)) throw error;
        this.#onUndecodable(error);
        continue;
      }
      yield entry;
    }
  }

  #decoded(found: Found): Entry<T> {
    try {
      return this.#entry(found);
    } catch (cause) {
      throw new UndecodableError(fromJson(found.key), cause);
    }
  }

  #entry(found: Found): Entry<T> {
    return new Entry(found, this.#codec, this.#merge);
  }

  #operation(key: Key, { context, onlyIf }: WriteOptions, fields: object): Operation {
    const { "If-Match": tag, "If-None-Match": absent } = conditionHeaders(onlyIf);
    const condition =
      tag === "*" ? { only_if: "present" } : { if_match: tag, only_if: absent && "absent" };
    return new Operation(key, { ...fields, ...condition, context }, this.isLinearizable);
  }

  #putFields(value: T, ttlMs: number | null | undefined): object {
    return {
      op: "put",
      value: Buffer.from(this.#codec.encode(value)).toString("base64"),
      content_type: this.#codec.contentType,
      expiry_ms: ttlMs === undefined || ttlMs === null ? undefined : Math.ceil(ttlMs),
    };
  }

  #commitOperation(given: CommitOperation<T>, read?: Entry<T>): Operation {
    if (given?.op === "put") {
      checkOptions(given, "op", "key", "value", "context", "onlyIf", "ttlMs");
      const keeps = read?.siblings.length && (given.ttlMs ?? undefined) === undefined;
      // Without `never`, the bucket's default expiry would apply to a value that had none.
      const expires_at = keeps ? (read.expiresAt?.toISOString() ?? "never") : undefined;
      const fields = { ...this.#putFields(given.value, given.ttlMs), expires_at };
      return this.#operation(given.key, given, fields);
    }
    if (given?.op !== "delete" && given?.op !== "check") {
      throw new TypeError(
        'each operation must be an object whose op is "put", "delete" or "check"',
      );
    }
    checkOptions(given, "op", "key", "context", "onlyIf");
    return this.#operation(given.key, given, { op: given.op });
  }

  async #commit(operations: Operation[], idempotencyKey?: string): Promise<Version[]> {
    const target = { path: `/v1/commit/${this.segment}`, query: this.quorum, idempotencyKey };
    return (await sendCommit(this.cluster, target, operations)).map((it) => new Version("", it));
  }

  async #writeMany(operations: Operation[], idempotencyKey?: string): Promise<Version[]> {
    const target = { path: `/v1/write/${this.segment}`, query: this.quorum, idempotencyKey };
    return writeMany(this.cluster, target, operations);
  }

  async #write(
    method: string,
    key: Key,
    options: WriteOptions & { expiresAt?: string },
    body?: Uint8Array,
  ) {
    const { context, onlyIf, expiresAt, idempotencyKey } = options;
    const ttlMs = options.ttlMs ?? undefined;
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
      query: { ...this.quorum, expiry_ms: ttlMs && Math.ceil(ttlMs), expires_at: expiresAt },
      expect: "Dynamo-Receipt",
      headers,
      body,
      idempotencyKey,
    });
    return versionOf(reply.headers);
  }
}

export async function writeMany(
  cluster: Sender,
  target: Target,
  operations: Operation[],
): Promise<Version[]> {
  const errors = new Map<string, DynamoError>();
  const results = (await writeAll(cluster, target, operations)).map(([key, result]) => {
    if (!(result instanceof DynamoError)) return new Version(result.context, result.etag);
    errors.set(key, result);
    return result;
  });
  if (errors.size) throw new BatchFailedError(errors, results);
  return results as Version[];
}

/** Makes `writes` depend on every key in `read`. Without writes, there is nothing to commit. */
function conditional<T>(writes: Writes<T>, read: Map<string, Version>): CommitOperation<T>[] {
  const unwritten = new Map(read);
  const operations = toEntries("the result of the change", writes).map((it) => {
    const isPair = Array.isArray(it) && it.length === 2;
    const write = (isPair ? { op: "put", key: it[0], value: it[1] } : it) as CommitOperation<T>;
    if (write?.op !== "put" && write?.op !== "delete") {
      throw new TypeError('each write must be [key, value], or have the op "put" or "delete"');
    }
    const key = normalize(write.key);
    const value: Partial<Write<T>> | undefined = isPair ? it[1] : undefined;
    if (isRecord(value) && value.key === key && (value.op === "put" || value.op === "delete")) {
      throw new TypeError(`the value of ${key} is an operation; return those in an array`);
    }
    if (write.onlyIf !== undefined || write.context !== undefined) {
      throw new TypeError(`the write of ${key} must have no onlyIf or context; transact sets them`);
    }
    if (write.op === "delete" && !read.has(key)) {
      throw new TypeError(`to delete ${key}, add it to the keys of transact`);
    }
    unwritten.delete(key);
    // To the function, a key that was not read looks absent, so its write must not replace a value.
    return { ...write, onlyIf: read.get(key) ?? ("absent" as const) };
  });
  const checks = [...unwritten].map(([key, onlyIf]) => ({ op: "check" as const, key, onlyIf }));
  return operations.length ? [...operations, ...checks] : [];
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

export function toList(name: string, items: unknown): unknown[] {
  const isOneKey = typeof items === "string" || items instanceof Uint8Array;
  if (isOneKey || !(Symbol.iterator in Object(items))) {
    throw new TypeError(`${name} must be an array or another iterable`);
  }
  return [...(items as Iterable<unknown>)];
}

function toEntries(name: string, entries: unknown): unknown[] {
  const isPlain = isRecord(entries) && !(Symbol.iterator in entries);
  return isPlain ? Object.entries(entries) : toList(name, entries);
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
