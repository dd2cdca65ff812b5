export type {
  Bucket,
  BucketOptions,
  CommitOperation,
  Condition,
  DeleteEntry,
  Entry,
  Merge,
  PutEntry,
  UpdateOptions,
  Version,
  WriteOptions,
  Writes,
} from "./bucket.js";
export { Client } from "./client.js";
export type { Attempt, ClientOptions } from "./cluster.js";
export { bytes, type Codec, json, type Key, text } from "./encoding.js";
export * from "./errors.js";
export type { Index, Scalar, Search } from "./indexes.js";
export type { Changes, ChangesOptions, Page, Quorum, Range } from "./keyspace.js";
export type { Lock, LockOptions } from "./lock.js";
export type { BucketSettings, Settings } from "./settings.js";
export type {
  Command,
  Counter,
  Hash,
  ScoreRange,
  SortedSet,
  StringSet,
  TypedBucket,
  TypedEntry,
  TypedWriteOptions,
} from "./typed.js";
