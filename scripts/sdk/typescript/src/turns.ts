// Makes the calls of one client take turns at a key on which they conflict.
//
// Otherwise, only one of n concurrent attempts would succeed. Turns only save work: the conditions
// of the writes keep the values correct. A call that cannot get a turn therefore makes its attempt
// without one.

import { Backoff, type Sender } from "./cluster.js";
import { TIMER_MS_MAX, WAITERS_MAX } from "./pool.js";

/** A change function may be waiting for a call that is behind it in the queue. */
const TURN_MS_MAX = 1000;

export interface KeyQueue {
  /** In order of arrival. */
  calls: Set<Turn>;
  /** Those that have failed to write the key. */
  losers: Set<Turn>;
}

/** The retry period of one call, and its places in the queues. The call must `close` it. */
export class Turn {
  /** The keys that this call has failed to write. */
  readonly #lost = new Set<string>();
  readonly #places = new Map<string, KeyQueue>();
  #period: Backoff | undefined;
  #timer: NodeJS.Timeout | undefined;
  /** Set while the call waits. */
  #wake: (() => void) | undefined;

  constructor(
    private readonly cluster: Sender,
    private readonly bucket: string,
    private readonly keys: string[],
  ) {}

  /** Waits for a turn at each contested key, at most until the retry period ends. */
  async take(): Promise<void> {
    // Only a failed write counts. Otherwise, a stream of calls that merely read a key would sustain
    // its queue.
    const keys = this.keys.filter((key) => this.#lost.has(key) || this.#queue(key)?.losers.size);
    const admitted = keys.every((key) => this.#places.has(key)) ? undefined : this.#join(keys);
    for (const key of this.#lost) this.#places.get(key)?.losers.add(this);
    await admitted;
  }

  /** Returns whether another attempt may start after a conflict, in which these writes failed. */
  async retry(lost: string[]): Promise<boolean> {
    for (const key of lost) this.#lost.add(key);
    if (!(await this.#backoff.pause())) return false;
    await this.take();
    return true;
  }

  /** Leaves the queues. If the call is waiting, it continues without a turn. */
  close(): void {
    this.#resume();
    for (const [key, { calls, losers }] of this.#places) {
      calls.delete(this);
      losers.delete(this);
      const [next] = calls;
      if (next) next.#admit();
      else this.cluster.keyQueues.delete(this.#name(key));
    }
    this.#places.clear();
  }

  /** Starts at the first conflict or wait, so a slow first attempt does not use up the retries. */
  get #backoff(): Backoff {
    this.#period ??= new Backoff(this.cluster.retryForMs);
    return this.#period;
  }

  async #join(keys: string[]): Promise<void> {
    this.close();
    if (keys.some((key) => (this.#queue(key)?.calls.size ?? 0) > WAITERS_MAX)) return;
    // All queues have the same order, so no calls wait for each other in a cycle.
    for (const key of keys) {
      const queue = this.#queue(key) ?? { calls: new Set(), losers: new Set() };
      queue.calls.add(this);
      this.cluster.keyQueues.set(this.#name(key), queue);
      this.#places.set(key, queue);
    }
    return new Promise((resolve) => {
      this.#wake = resolve;
      this.#closeAfter(this.#backoff.leftMs);
      this.#admit();
    });
  }

  #admit(): void {
    const isFirst = ({ calls }: KeyQueue) => calls.values().next().value === this;
    if (!(this.#wake && [...this.#places.values()].every(isFirst))) return;
    this.#resume();
    this.#closeAfter(Math.min(this.cluster.retryForMs / 10, TURN_MS_MAX));
  }

  #resume(): void {
    clearTimeout(this.#timer);
    this.#wake?.();
    this.#wake = undefined;
  }

  #closeAfter(ms: number): void {
    this.#timer = setTimeout(() => this.close(), Math.min(Math.max(ms, 0), TIMER_MS_MAX));
  }

  #queue(key: string): KeyQueue | undefined {
    return this.cluster.keyQueues.get(this.#name(key));
  }

  #name(key: string): string {
    return JSON.stringify([this.bucket, key]);
  }
}
