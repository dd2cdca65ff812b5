// A lock is an expiring key in a linearizable bucket, whose value identifies the write that created
// it. Each step reads the key and then writes on condition that it is unchanged. The next read
// therefore resolves any unknown outcome.

import { randomUUID } from "node:crypto";
import type { Bucket } from "./bucket.js";
import { Backoff } from "./cluster.js";
import type { Key } from "./encoding.js";
import {
  ConditionFailedError,
  LockLostError,
  LockTimeoutError,
  OutcomeUnknownError,
} from "./errors.js";
import { nameOf, warn } from "./log.js";
import { type Claim, TIMER_MS_MAX } from "./pool.js";

export interface LockOptions {
  /** How long the lock outlives its last renewal. The default is 30,000. */
  ttlMs?: number;
  /** How long to wait for another holder. By default, there is no limit. */
  waitMs?: number;
  /** The default is a third of `ttlMs`. */
  renewEveryMs?: number;
  /** Ends the wait for the lock. It has no effect once the work has begun. */
  signal?: AbortSignal;
}

export interface Lock {
  /** Higher than that of every earlier holder. The protected resource must reject lower ones. */
  readonly fencingToken: bigint;
  /** Aborts once the lock was found removed, or a whole TTL has passed without a renewal. */
  readonly signal: AbortSignal;
  /** Throws `LockLostError` if the lock is lost, even if a blocked event loop delays `signal`. */
  check(): void;
}

export class Lease {
  readonly #ended = new AbortController();
  readonly #ttlMs: number;
  readonly #intervalMs: number;
  readonly #waitMs: number;
  readonly #signal: AbortSignal | undefined;
  readonly #owner = randomUUID();
  /** For renewals and the release. */
  private readonly bucket: Bucket<string>;
  #value = "";
  #mayOwn = false;
  #expires = 0;
  #failure: unknown;
  #expiryTimer: NodeJS.Timeout | undefined;
  #renewalTimer: NodeJS.Timeout | undefined;

  constructor(
    private readonly open: (claim: Claim) => Bucket<string>,
    private readonly key: Key,
    { ttlMs = 30_000, renewEveryMs = ttlMs / 3, waitMs = Infinity, signal }: LockOptions,
  ) {
    const bucket = open({ lane: "lock" });
    if (!bucket.isLinearizable) {
      throw new TypeError(`a lock needs a linearizable bucket, such as :${bucket.name}`);
    }
    if (!(ttlMs >= 1000 && ttlMs <= TIMER_MS_MAX && renewEveryMs > 0 && renewEveryMs < +ttlMs)) {
      throw new RangeError("ttlMs must be one second to 24 days, and renewEveryMs 1 to ttlMs");
    }
    this.#ttlMs = Number(ttlMs);
    this.#intervalMs = Number(renewEveryMs);
    this.#waitMs = waitMs;
    this.#signal = signal;
    this.bucket = bucket;
  }

  async hold<T>(work: (lock: Lock) => T | Promise<T>): Promise<T> {
    let fencingToken: bigint;
    try {
      fencingToken = await this.#acquire();
      this.#signal?.throwIfAborted();
    } catch (error) {
      if (this.#mayOwn) await this.#release();
      throw error;
    }
    let result: T;
    try {
      result = await work({ fencingToken, signal: this.#ended.signal, check: () => this.#check() });
    } catch (error) {
      const wasHeld = await this.#release();
      throw wasHeld || error instanceof LockLostError ? error : this.#lost(error);
    }
    if (!(await this.#release())) throw this.#lost();
    return result;
  }

  #check(): void {
    if (this.#isHeld) return;
    const error = this.#lost();
    this.#end(error);
    throw error;
  }

  /** Also reads the clock, because timers do not fire while the event loop is blocked. */
  get #isHeld(): boolean {
    return !this.#ended.signal.aborted && performance.now() < this.#expires;
  }

  #lost(cause = this.#failure): LockLostError {
    const message = `the lock ${this.key} was lost, so another client may have acquired it`;
    return new LockLostError(message, { cause });
  }

  async #acquire(): Promise<bigint> {
    const owner = this.#owner;
    const backoff = new Backoff(this.#waitMs);
    let failure: Error = new LockTimeoutError(`the lock ${this.key} is held by another client`);
    do {
      try {
        const entry = await this.open({ signal: this.#signal }).get(this.key);
        if (entry.value !== undefined && !entry.value.startsWith(owner)) continue;
        // With a new value for each attempt, a delayed one cannot pass for a lock that is still held.
        this.#value = `${owner}/${randomUUID()}`;
        const sent = performance.now();
        const options = { onlyIf: entry, ttlMs: this.#ttlMs };
        const { fencingToken } = await this.open({}).put(this.key, this.#value, options);
        this.#mayOwn = true;
        if (performance.now() < sent + this.#ttlMs) {
          this.#extend(sent);
          return fencingToken;
        }
        failure = this.#lost();
      } catch (error) {
        this.#mayOwn ||= error instanceof OutcomeUnknownError;
        this.#signal?.throwIfAborted();
        if (error instanceof OutcomeUnknownError) failure = error;
        else if (!(error instanceof ConditionFailedError)) {
          // An earlier attempt may have left the key behind.
          throw failure instanceof LockTimeoutError ? error : failure;
        }
      }
    } while (await backoff.pause(0, this.#signal));
    throw failure;
  }

  /** The TTL counts from before the request, so it ends here no later than in the cluster. */
  #extend(sent: number): void {
    this.#expires = sent + this.#ttlMs;
    this.#failure = undefined;
    clearTimeout(this.#expiryTimer);
    this.#expiryTimer = at(this.#expires, () => this.#end(this.#lost()));
    this.#renewalTimer = at(sent + this.#intervalMs, () => this.#renew());
  }

  async #renew(): Promise<void> {
    try {
      const entry = await this.bucket.get(this.key);
      if (!this.#isHeld || entry.value !== this.#value) return this.#end(this.#lost());
      const sent = performance.now();
      await this.bucket.renew(this.key, this.#ttlMs, { onlyIf: entry });
      if (this.#isHeld) this.#extend(sent);
    } catch (error) {
      this.#failure = error;
      if (this.#isHeld) this.#renewalTimer = setTimeout(() => this.#renew(), this.#intervalMs / 4);
    }
  }

  #end(reason?: Error): void {
    clearTimeout(this.#expiryTimer);
    clearTimeout(this.#renewalTimer);
    this.#ended.abort(reason);
  }

  /** Returns false if the lock turns out to be lost. */
  async #release(): Promise<boolean> {
    let wasHeld = this.#isHeld;
    this.#end();
    for (;;) {
      try {
        const entry = await this.bucket.get(this.key);
        if (!entry.value?.startsWith(this.#owner)) return false;
        wasHeld &&= entry.value === this.#value; // Otherwise an earlier attempt wrote it.
        await this.bucket.delete(this.key, { onlyIf: entry });
      } catch (error) {
        if (error instanceof ConditionFailedError) continue; // One of our renewals arrived late.
        // Throwing `NotAppliedError` here would suggest that the work was not done.
        warn(`cannot release a lock in ${this.bucket.name}, so it will expire: ${nameOf(error)}`);
      }
      return wasHeld;
    }
  }
}

function at(time: number, action: () => void): NodeJS.Timeout {
  return setTimeout(action, Math.max(0, time - performance.now()));
}
