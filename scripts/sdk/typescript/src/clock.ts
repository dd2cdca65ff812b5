// A client's estimate of the cluster time, in which the deadlines of writes are expressed.

/** How much the nodes' cluster times may differ before that counts as a step of the clock. */
const SKEW_MS = 50;
/** The fastest that NTP slews a clock. */
const DRIFT = 0.0005;
/** Limits the allowance for drift to 30 ms. */
export const FRESH_MS = 60_000;

/** The estimate errs early, which shortens a deadline. Local times are from `performance.now()`. */
export class ClusterClock {
  #time = -Infinity;
  #updated = -Infinity;

  /** Takes a `Dynamo-Time`, which a node read at some point between `sent` and `received`. */
  observe(header: string | null, sent: number, received: number): void {
    if (!/^\d{1,15}$/.test(header ?? "")) return;
    const time = Number(header);
    // A slow response is behind the estimate too, but only after a step is it behind its request.
    const hasSteppedBack = time + SKEW_MS < this.#estimate(sent);
    this.#time = hasSteppedBack ? time : Math.max(time, this.#estimate(received));
    this.#updated = received;
  }

  get isFresh(): boolean {
    return performance.now() < this.#updated + FRESH_MS;
  }

  /** A cluster time that every node has passed at this local time, unless no node reports it. */
  deadline(local: number): number | undefined {
    const deadline = Math.floor(this.#estimate(local) - SKEW_MS);
    return Number.isFinite(deadline) ? deadline : undefined;
  }

  #estimate(local: number): number {
    if (this.#time === -Infinity) return -Infinity;
    return this.#time + (local - this.#updated) * (1 - DRIFT);
  }
}
