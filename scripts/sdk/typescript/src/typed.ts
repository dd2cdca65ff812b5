// Counters, sets, hashes and sorted sets, whose concurrent changes the cluster merges.

import { fromJson, type JsonString, json, type Key, toJson } from "./encoding.js";
import { Keyspace } from "./keyspace.js";
import { checkOptions } from "./options.js";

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

type Score = number | "inf" | "-inf";
type Pairs<T> = Record<string, T> | Map<string, T>;

const READS = /^(read|describe|length|get|has-members|get-fields|get-scores|rank|range)$/;

/** A bucket of typed values. An absent key behaves like an empty value of any type. */
export class TypedBucket extends Keyspace {
  counter(key: Key): Counter {
    return new Counter(this, key);
  }

  set(key: Key): StringSet {
    return new StringSet(this, key);
  }

  hash(key: Key): Hash {
    return new Hash(this, key);
  }

  sortedSet(key: Key): SortedSet {
    return new SortedSet(this, key);
  }

  /** Runs commands on one key atomically, and returns their JSON results. */
  async run(key: Key, ...commands: Command[]): Promise<unknown[]> {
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
    });
    return reply.json<{ results: unknown[] }>().results;
  }
}

abstract class TypedValue {
  constructor(
    readonly bucket: TypedBucket,
    readonly key: Key,
  ) {}

  /** Sets the key's TTL, and returns whether the key exists. */
  expire(ttlMs: number): Promise<boolean> {
    return this.command("expire", { expiry_ms: Math.ceil(ttlMs) });
  }

  /** Deletes the whole value, and returns whether it existed. */
  clear(): Promise<boolean> {
    return this.command("delete");
  }

  protected async command<T>(op: string, fields: object = {}): Promise<T> {
    const [result] = await this.bucket.run(this.key, { ...fields, op });
    return result as T;
  }
}

abstract class Collection extends TypedValue {
  protected abstract readonly type: string;

  size(): Promise<number> {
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
  async get(): Promise<number> {
    return exact(Number(await this.command("get")));
  }

  /** Returns the new count. */
  async increment(by = 1): Promise<number> {
    return exact(await this.command("increment", { by }));
  }
}

export class StringSet extends Collection {
  protected readonly type = "set";

  async members(): Promise<Set<string>> {
    return new Set((await this.read<JsonString[]>())?.map(fromJson));
  }

  async has(member: Key): Promise<boolean> {
    const [found] = await this.command<[boolean]>("has-members", { members: [toJson(member)] });
    return found;
  }

  /** Returns how many of the members are new. */
  async add(...members: Key[]): Promise<number> {
    return this.command("add-members", { members: members.map(toJson) });
  }

  /** Returns how many of the members existed. */
  async remove(...members: Key[]): Promise<number> {
    return this.command("remove-members", { members: members.map(toJson) });
  }
}

/** Named fields, each a string or a counter. */
export class Hash extends Collection {
  protected readonly type = "hash";

  async fields(): Promise<Map<string, string>> {
    const found = await this.read<Record<string, JsonString> | [JsonString, JsonString][]>();
    const pairs = Array.isArray(found) ? found : Object.entries(found ?? {});
    return new Map(pairs.map(([name, value]) => [fromJson(name), fromJson(value)]));
  }

  async get(field: Key): Promise<string | undefined> {
    const fields = [toJson(field)];
    const [value] = await this.command<[JsonString | null]>("get-fields", { fields });
    return value === null ? undefined : fromJson(value);
  }

  /** Sets these fields, keeps the others, and returns how many are new. */
  async set(fields: Pairs<string | Uint8Array>): Promise<number> {
    return this.command("set-fields", { fields: toPairs(fields, toJson) });
  }

  /** Returns the field's new count. */
  async increment(field: Key, by = 1): Promise<number> {
    return exact(await this.command("increment-field", { field: toJson(field), by }));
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
  async range(range: ScoreRange = {}): Promise<[member: string, score: number][]> {
    checkOptions(range, "min", "max", "reverse", "offset", "limit");
    const bounds = { min: toScore(range.min ?? -Infinity), max: toScore(range.max ?? Infinity) };
    const pairs = await this.command<[JsonString, Score][]>("range", { ...range, ...bounds });
    return pairs.map(([member, score]) => [fromJson(member), fromScore(score)]);
  }

  async score(member: Key): Promise<number | undefined> {
    const [score] = await this.command<[Score | null]>("get-scores", { members: [toJson(member)] });
    return score === null ? undefined : fromScore(score);
  }

  /** Returns the member's position, counted from 0. */
  async rank(member: Key, options: { reverse?: boolean } = {}): Promise<number | undefined> {
    checkOptions(options, "reverse");
    const { reverse = false } = options;
    const rank = await this.command<number | null>("rank", { member: toJson(member), reverse });
    return rank ?? undefined;
  }

  /** Sets the scores of these members, and returns how many members are new. */
  async add(scores: Pairs<number>): Promise<number> {
    return this.command("set-scores", { members: toPairs(scores, toScore) });
  }

  /** Returns the new score. Unlike a counter, it can lose a concurrent increment during a fault. */
  async increment(member: Key, by = 1): Promise<number> {
    const fields = { member: toJson(member), by: toScore(by) };
    return fromScore(await this.command("increment-score", fields));
  }

  /** Returns how many of the members existed. */
  async remove(...members: Key[]): Promise<number> {
    return this.command("remove-scores", { members: members.map(toJson) });
  }
}

function exact(count: number): number {
  if (Number.isSafeInteger(count)) return count;
  throw new RangeError(`the command succeeded, but the count is not a safe integer: ${count}`);
}

function toPairs<T>(pairs: Pairs<T>, encode: (value: T) => unknown): unknown[] {
  const entries = pairs instanceof Map ? [...pairs] : Object.entries(pairs);
  return entries.map(([name, value]) => [toJson(name), encode(value)]);
}

function toScore(score: number): Score {
  if (Math.abs(score) !== Infinity) return score;
  return score > 0 ? "inf" : "-inf";
}

function fromScore(score: Score): number {
  if (typeof score === "number") return score;
  return score === "inf" ? Infinity : -Infinity;
}
