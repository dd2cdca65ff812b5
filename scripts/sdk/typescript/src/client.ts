import { Bucket, type BucketOptions } from "./bucket.js";
import { type ClientOptions, Cluster } from "./cluster.js";
import { type Codec, type Key, text } from "./encoding.js";
import type { Quorum } from "./keyspace.js";
import { Lease, type Lock, type LockOptions } from "./lock.js";
import { checkEnd, checkOptions, checkType } from "./options.js";
import type { Claim } from "./pool.js";
import { TypedBucket } from "./typed.js";

/** Keep one client for the life of the process, because it remembers which nodes have failed. */
export class Client {
  readonly #cluster: Cluster;

  /** @param nodes Addresses such as `10.0.0.1:8100` or `https://db.example:8100`. */
  constructor(nodes: string | readonly string[], options: ClientOptions = {}, ...extra: []) {
    checkEnd(extra);
    checkOptions(
      options,
      "token",
      "timeoutMs",
      "retryForMs",
      "fetch",
      "poolSize",
      "discover",
      "onAttempt",
    );
    this.#cluster = new Cluster([nodes].flat(), options);
  }

  /** Opens a bucket of `bytes`, `text` or `json()`. A name with a leading `:` is linearizable. */
  bucket<T>(
    name: string,
    codec: Codec<T>,
    options: BucketOptions<T> = {},
    ...extra: []
  ): Bucket<T> {
    checkEnd(extra);
    checkType("the bucket name", name, "a string");
    checkOptions(options, "merge", "onUndecodable", "r", "w", "strict");
    return new Bucket(this.#cluster, name, codec, options);
  }

  /** Opens a bucket of counters, sets, hashes and sorted sets. Its name begins with `@`. */
  typed(name: string, quorum: Quorum = {}, ...extra: []): TypedBucket {
    checkEnd(extra);
    checkType("the bucket name", name, "a string");
    if (!name.startsWith("@")) {
      throw new TypeError(`the name of a typed bucket begins with @, such as @${name}`);
    }
    checkOptions(quorum, "r", "w", "strict");
    return new TypedBucket(this.#cluster, name, quorum);
  }

  /**
   * Holds and renews a lock while `work` runs, and returns the result of `work`.
   *
   * Throws `LockTimeoutError` after `waitMs`, or `LockLostError` if `work` outlasted the lock.
   */
  async lock<T>(
    bucket: string,
    key: Key,
    work: (lock: Lock) => T | Promise<T>,
    options: LockOptions = {},
    ...extra: []
  ): Promise<T> {
    checkEnd(extra);
    checkType("the bucket name", bucket, "a string");
    checkType("the work", work, "a function");
    checkOptions(options, "ttlMs", "waitMs", "renewEveryMs", "signal");
    const open = (claim: Claim) => new Bucket(this.#cluster.with(claim), bucket, text, {});
    return new Lease(open, key, options).hold(work);
  }
}
