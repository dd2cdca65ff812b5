// Counters, sets, hashes and sorted sets, whose concurrent changes the cluster merges.

import { Operation } from "./batch.js";
import { toList, writeMany } from "./bucket.js";
import { fromJson, type JsonString, json, type Key, toJson } from "./encoding.js";
import { Keyspace } from "./keyspace.js";
import { checkEnd, checkOptions, checkType, isRecord } from "./options.js";

/** A command of the HTTP API, such as `{ op: "increment", by: 2 }`. */
export type Command = { op: string; [field: string]: unknown };

/** The members with `min <= score <= max`. */
export interface ScoreRange {
  min?: number;
  max?: number;
  reverse?: boolean;
  offset?: number;
  limit?: number;
}

export interface TypedWriteOptions {
  /** Sets the TTL of the whole key, atomically with the change. */
  ttlMs?: number;
  /** Applies `ttlMs` only if the key has no expiry. */
  keepTtl?: boolean;
  /** Lets the cluster recognise a repeated call, even from another process. */
  idempotencyKey?: string;
}

/** A key and its whole value. A counter is a string of digits. */
export type TypedEntry = { key: string; expiresAt: Date | undefined } & (
  | { type: undefined; value: undefined }
  | { type: "string"; value: string }
  | { type: "set"; value: Set<string> }
  | { type: "hash"; value: Map<string, string> }
  | { type: "sorted-set"; value: [member: string, score: number][] }
);

type Found = { key: JsonString; expires_at?: string | null } & (
  | { type: null }
  | { type: "string"; value: JsonString }
  | { type: "set"; value: JsonString[] }
  | { type: "hash"; value: Fields }
  | { type: "sorted-set"; value: [JsonString, Score][] }
);

type Fields = Record<string, JsonString> | [JsonString, JsonString][];
type RunOptions = Pick<TypedWriteOptions, "idempotencyKey">;
type Score = number | "inf" | "-inf";
type Pairs<T> = Record<string, T> | Map<string, T>;

const READS = /^(read|describe|length|get|has-members|get-fields|get-scores|rank|range)$/;

/** A bucket of typed values. An absent key behaves like an empty value of any type. */
export class TypedBucket extends Keyspace<Found, TypedEntry> {
  counter(key: Key, ...extra: []): Counter {
    checkEnd(extra);
    return new Counter(this, key);
  }

  set(key: Key, ...extra: []): StringSet {
    checkEnd(extra);
    return new StringSet(this, key);
  }

  hash(key: Key, ...extra: []): Hash {
    checkEnd(extra);
    return new Hash(this, key);
  }

  sortedSet(key: Key, ...extra: []): SortedSet {
    checkEnd(extra);
    return new SortedSet(this, key);
  }

  /** Runs commands on one key atomically, and returns their JSON results. */
  async run(key: Key, ...given: Command[] | [...Command[], RunOptions]): Promise<unknown[]> {
    const isCommand = (it: unknown) => typeof Object(it).op === "string";
    const [commands, options] = splitOptions<Command, RunOptions>(given, isCommand);
    if (!commands.every(isCommand)) throw new TypeError("a command must be an object with an op");
    checkOptions(options, "idempotencyKey");
    const reply = await this.cluster.send({
      // An Idempotency-Key is not enough: if the replicas that know it are unreachable, a retry
      // counts twice.
      kind: commands.every(({ op }) => READS.test(op)) ? "read" : "one-time write",
      method: "POST",
      path: this.path(key),
      query: this.quorum,
      expect: "results",
      headers: { "Content-Type": "application/json" },
      body: json().encode({ commands }),
      idempotencyKey: options.idempotencyKey,
    });
    return reply.json<{ results: unknown[] }>().results;
  }

  /** Deletes any number of different keys, not atomically. Any failure is a `BatchFailedError`. */
  async deleteMany(keys: Iterable<Key>, options: RunOptions = {}, ...extra: []): Promise<void> {
    checkEnd(extra);
    checkOptions(options, "idempotencyKey");
    const deletes = toList("the keys", keys).map(
      (key) => new Operation(key as Key, { op: "delete" }, false),
    );
    for (const it of deletes) it.isRepeatable = false;
    const target = { ...options, path: `/v1/write/${this.segment}`, query: this.quorum };
    await writeMany(this.cluster, target, deletes);
  }

  protected decode(objects: Found[]): TypedEntry[] {
    return objects.map((found) => {
      const expiresAt = found.expires_at ? new Date(found.expires_at) : undefined;
      const entry = { key: fromJson(found.key), type: found.type ?? undefined, expiresAt };
      return { ...entry, value: toValue(found) } as TypedEntry;
    });
  }
}

abstract class TypedValue {
  constructor(
    readonly bucket: TypedBucket,
    readonly key: Key,
  ) {}

  /** Sets the key's TTL, and returns whether the key exists. */
  async expire(ttlMs: number, ...extra: []): Promise<boolean> {
    checkEnd(extra);
    checkType("ttlMs", ttlMs, "a number");
    return this.command("expire", { expiry_ms: Math.ceil(ttlMs) });
  }

  /** Deletes the whole value, and returns whether it existed. */
  async clear(...extra: []): Promise<boolean> {
    checkEnd(extra);
    return this.command("delete");
  }

  protected async command<T>(op: string, fields: object = {}): Promise<T> {
    const [result] = await this.bucket.run(this.key, { ...fields, op });
    return result as T;
  }

  protected async change<T>(op: string, fields: object, options: TypedWriteOptions): Promise<T> {
    checkOptions(options, "ttlMs", "keepTtl", "idempotencyKey");
    const { ttlMs, keepTtl, idempotencyKey } = options;
    const commands: Command[] = [{ ...fields, op }];
    if (ttlMs !== undefined && ttlMs !== null) {
      const only_if = keepTtl ? "absent" : undefined;
      commands.push({ op: "expire", expiry_ms: Math.ceil(ttlMs), only_if });
    }
    const [result] = await this.bucket.run(this.key, ...commands, { idempotencyKey });
    return result as T;
  }
}

abstract class Collection extends TypedValue {
  protected abstract readonly type: string;

  async size(...extra: []): Promise<number> {
    checkEnd(extra);
    return this.command("length", { type: this.type });
  }

  protected async read<T>(): Promise<T | undefined> {
    // `length` makes the node reject a value of another type.
    const commands = [{ op: "length", type: this.type }, { op: "read" }];
    const [, found] = await this.bucket.run(this.key, ...commands);
    return (found as { value: T } | null)?.value;
  }
}

/** A count beyond `Number.MAX_SAFE_INTEGER` throws a `RangeError` instead of being rounded. */
export class Counter extends TypedValue {
  /** Returns the count, which is 0 for an absent key. */
  async get(...extra: []): Promise<number> {
    checkEnd(extra);
    return exact(Number(await this.command("get")));
  }

  /** Returns the new count. */
  async increment(by = 1, options: TypedWriteOptions = {}, ...extra: []): Promise<number> {
    checkEnd(extra);
    checkType("the increment", by, "a number");
    return exact(await this.change("increment", { by }, options));
  }
}

export class StringSet extends Collection {
  protected readonly type = "set";

  async members(...extra: []): Promise<Set<string>> {
    checkEnd(extra);
    return new Set((await this.read<JsonString[]>())?.map(fromJson));
  }

  async has(member: Key, ...extra: []): Promise<boolean> {
    checkEnd(extra);
    const [found] = await this.command<[boolean]>("has-members", { members: [toJson(member)] });
    return found;
  }

  /** Returns how many of the members are new. */
  async add(...given: Key[] | [...Key[], TypedWriteOptions]): Promise<number> {
    const [members, options] = splitOptions<Key, TypedWriteOptions>(given, (it) => !isRecord(it));
    return this.change("add-members", { members: members.map(toJson) }, options);
  }

  /** Returns how many of the members existed. */
  async remove(...members: Key[]): Promise<number> {
    return this.command("remove-members", { members: members.map(toJson) });
  }
}

/** Named fields, each a string or a counter. */
export class Hash extends Collection {
  protected readonly type = "hash";

  async fields(...extra: []): Promise<Map<string, string>> {
    checkEnd(extra);
    return fromFields((await this.read<Fields>()) ?? []);
  }

  async get(field: Key, ...extra: []): Promise<string | undefined> {
    checkEnd(extra);
    const fields = [toJson(field)];
    const [value] = await this.command<[JsonString | null]>("get-fields", { fields });
    return value === null ? undefined : fromJson(value);
  }

  /** Sets these fields, keeps the others, and returns how many are new. */
  async set(
    fields: Pairs<string | Uint8Array>,
    options: TypedWriteOptions = {},
    ...extra: []
  ): Promise<number> {
    checkEnd(extra);
    return this.change("set-fields", { fields: toPairs(fields, toJson) }, options);
  }

  /** Returns the field's new count. */
  async increment(
    field: Key,
    by = 1,
    options: TypedWriteOptions = {},
    ...extra: []
  ): Promise<number> {
    checkEnd(extra);
    checkType("the increment", by, "a number");
    return exact(await this.change("increment-field", { field: toJson(field), by }, options));
  }

  /** Returns how many of the fields existed. */
  async remove(...fields: Key[]): Promise<number> {
    return this.command("remove-fields", { fields: fields.map(toJson) });
  }
}

/** Distinct members, ordered by their scores. */
export class SortedSet extends Collection {
  protected readonly type = "sorted-set";

  /** Returns members and their scores, lowest first. */
  async range(range: ScoreRange = {}, ...extra: []): Promise<[member: string, score: number][]> {
    checkEnd(extra);
    checkOptions(range, "min", "max", "reverse", "offset", "limit");
    const bounds = { min: toScore(range.min ?? -Infinity), max: toScore(range.max ?? Infinity) };
    const pairs = await this.command<[JsonString, Score][]>("range", { ...range, ...bounds });
    return fromScores(pairs);
  }

  async score(member: Key, ...extra: []): Promise<number | undefined> {
    checkEnd(extra);
    const [score] = await this.command<[Score | null]>("get-scores", { members: [toJson(member)] });
    return score === null ? undefined : fromScore(score);
  }

  /** Returns the member's position, counted from 0. */
  async rank(
    member: Key,
    options: { reverse?: boolean } = {},
    ...extra: []
  ): Promise<number | undefined> {
    checkEnd(extra);
    checkOptions(options, "reverse");
    const { reverse = false } = options;
    const rank = await this.command<number | null>("rank", { member: toJson(member), reverse });
    return rank ?? undefined;
  }

  /** Sets the scores of these members, and returns how many members are new. */
  async add(scores: Pairs<number>, options: TypedWriteOptions = {}, ...extra: []): Promise<number> {
    checkEnd(extra);
    return this.change("set-scores", { members: toPairs(scores, toScore) }, options);
  }

  /** Returns the new score. Unlike a counter, it can lose a concurrent increment during a fault. */
  async increment(
    member: Key,
    by = 1,
    options: TypedWriteOptions = {},
    ...extra: []
  ): Promise<number> {
    checkEnd(extra);
    const fields = { member: toJson(member), by: toScore(by) };
    return fromScore(await this.change("increment-score", fields, options));
  }

  /** Returns how many of the members existed. */
  async remove(...members: Key[]): Promise<number> {
    return this.command("remove-scores", { members: members.map(toJson) });
  }

  /** Keeps the `keep` members with the highest or lowest scores. Returns how many were removed. */
  async trim(keep: number, options: { lowest?: boolean } = {}, ...extra: []): Promise<number> {
    checkEnd(extra);
    checkType("keep", keep, "a number");
    checkOptions(options, "lowest");
    if (!(Number.isSafeInteger(+keep) && keep >= 0)) {
      throw new RangeError("keep must be an integer, and not negative");
    }
    const [start, stop] = options.lowest ? [+keep, -1] : [0, -keep - 1];
    return this.command("remove-ranks", { start, stop });
  }
}

function exact(count: number): number {
  if (Number.isSafeInteger(count)) return count;
  throw new RangeError(`the command succeeded, but the count is not a safe integer: ${count}`);
}

function toPairs<T>(pairs: Pairs<T>, encode: (value: T) => unknown): unknown[] {
  if (!(pairs instanceof Map || isRecord(pairs))) {
    throw new TypeError("expected an object or a Map of names and values");
  }
  const entries = pairs instanceof Map ? [...pairs] : Object.entries(pairs);
  return entries.map(([name, value]) => [toJson(name), encode(value)]);
}

/** Separates a list of arguments from the options that may follow it. */
function splitOptions<T, Options>(given: unknown[], isItem: (it: unknown) => boolean) {
  const hasOptions = given.length > 1 && !isItem(given.at(-1));
  return (hasOptions ? [given.slice(0, -1), given.at(-1)] : [given, {}]) as [T[], Options];
}

function toValue(found: Found): TypedEntry["value"] {
  if (found.type === "string") return fromJson(found.value);
  if (found.type === "set") return new Set(found.value.map(fromJson));
  if (found.type === "hash") return fromFields(found.value);
  return found.type === "sorted-set" ? fromScores(found.value) : undefined;
}

function fromFields(fields: Fields): Map<string, string> {
  const pairs = Array.isArray(fields) ? fields : Object.entries(fields);
  return new Map(pairs.map(([name, value]) => [fromJson(name), fromJson(value)]));
}

function fromScores(pairs: [JsonString, Score][]): [string, number][] {
  return pairs.map(([member, score]) => [fromJson(member), fromScore(score)]);
}

function toScore(score: number): Score {
  if (!/^-?inf$/.test(`${score}`)) checkType("a score", score, "a number");
  if (Math.abs(score) !== Infinity) return score;
  return score > 0 ? "inf" : "-inf";
}

function fromScore(score: Score): number {
  if (typeof score === "number") return score;
  return score === "inf" ? Infinity : -Infinity;
}
