// Chooses a node for each attempt, and queues the attempts for which no node has a free slot.
//
// An attempt is assigned to a node only when it leaves the queue, so a paused node delays no more
// attempts than it has slots.

import { randomInt } from "node:crypto";
import { nameOf, warn } from "./log.js";

/** Each lane has its own slots and queue, so a lock's renewal never waits behind other requests. */
export type Lane = "ordinary" | "lock" | "feed";

export interface Claim {
  lane?: Lane;
  /** Takes precedence over the round robin while it is healthy. */
  preferred?: Node;
  /** Only for reads, because aborting a write would hide its outcome. */
  signal?: AbortSignal;
}

interface Waiter {
  preferred: Node | undefined;
  resolve(node: Node): void;
}

/** About as long as a node takes to restart. */
const AVOID_MS = 5000;
/** Keeps a node that fails intermittently from flooding the log. */
const WARN_EVERY_MS = 60_000;
/** For each node and lane. Bounds the memory, and the wait to some seconds. */
export const WAITERS_MAX = 10_000;
/** As many as a node lets wait for changes. */
const LONG_POLLS_MAX = 256;
/** A longer timer would fire immediately. */
export const TIMER_MS_MAX = 2 ** 31 - 1;

export class Node {
  readonly busy: Record<Lane, number> = { ordinary: 0, lock: 0, feed: 0 };
  avoidUntil = 0;
  /** When the last response arrived. */
  heard = -Infinity;
  /** A silent node must answer a probe before it receives another request. */
  isSilent = false;
  isUntrusted = false;
  /** The probe in progress, which resolves to its error if it fails. */
  probe: Promise<{ cause: unknown } | undefined> | undefined;
  #warned = -Infinity;

  constructor(readonly url: string) {}

  get isAvoided(): boolean {
    return this.isSilent || performance.now() < this.avoidUntil;
  }

  avoid(reason: string): void {
    const now = performance.now();
    this.avoidUntil = now + AVOID_MS;
    if (now < this.#warned + WARN_EVERY_MS) return;
    this.#warned = now;
    warn(`avoiding ${this.url}, because a request failed: ${reason}`);
  }
}

export class Pool {
  nodes: Node[];
  readonly #queues: Record<Lane, Waiter[]> = { ordinary: [], lock: [], feed: [] };

  constructor(
    urls: string[],
    private readonly size: number,
    private readonly ping: (node: Node) => Promise<unknown>,
  ) {
    this.nodes = urls.map((url) => new Node(url));
    this.nodes.push(...this.nodes.splice(0, randomInt(urls.length)));
  }

  /** Replaces the nodes. A new node must answer a probe, because we may be unable to reach it. */
  setNodes(urls: string[]): void {
    const added = new Set(urls);
    this.nodes = this.nodes.filter((it) => added.delete(it.url));
    for (const url of added) this.nodes.push(Object.assign(new Node(url), { isSilent: true }));
  }

  /**
   * Returns a node, which the caller must `release`, or else the reason why there is none.
   *
   * It waits for longer than `waitMs` only while a node is healthy and keeps responding.
   */
  async acquire(claim: Claim, waitMs: number): Promise<Node | string> {
    const { lane = "ordinary", preferred, signal } = claim;
    signal?.throwIfAborted();
    const queue = this.#queues[lane];
    const free = queue.length ? undefined : this.#take(lane, preferred);
    if (free) return free;
    if (queue.length >= WAITERS_MAX * this.nodes.length) {
      return `${queue.length} requests are already waiting; send fewer at a time`;
    }
    return new Promise((resolve, reject) => {
      const leave = () => {
        clearTimeout(timer);
        signal?.removeEventListener("abort", giveUp);
        queue.splice(queue.indexOf(waiter), 1);
      };
      const giveUp = () => {
        leave();
        if (signal?.aborted) reject(signal.reason);
        else resolve(`no connection became free within ${Math.round(waitMs)} ms`);
      };
      const waiter: Waiter = {
        preferred,
        resolve(node) {
          leave();
          resolve(node);
        },
      };
      let since = performance.now();
      const check = () => {
        if (!this.nodes.some((it) => it.heard > since && !it.isAvoided)) return giveUp();
        since = performance.now();
        timer.refresh();
      };
      const timer = setTimeout(check, Math.min(waitMs, TIMER_MS_MAX));
      signal?.addEventListener("abort", giveUp);
      queue.push(waiter);
    });
  }

  release(node: Node, { lane = "ordinary" }: Claim): void {
    node.busy[lane]--;
    this.#dispatch();
  }

  /** Checks that the node responds, and avoids it meanwhile. Concurrent callers share one probe. */
  probe(node: Node): NonNullable<Node["probe"]> {
    node.probe ??= this.ping(node)
      .then(
        () => undefined,
        (cause) => {
          node.isSilent = true;
          node.avoid(nameOf(cause));
          return { cause };
        },
      )
      .finally(() => {
        node.probe = undefined;
        this.#dispatch();
      });
    return node.probe;
  }

  #dispatch(): void {
    for (const [lane, queue] of Object.entries(this.#queues) as [Lane, Waiter[]][]) {
      while (queue[0]) {
        const node = this.#take(lane, queue[0].preferred);
        if (!node) break;
        queue[0].resolve(node);
      }
    }
  }

  /** Round robin over the healthy nodes. If there are none, the node whose failure is oldest. */
  #take(lane: Lane, preferred?: Node): Node | undefined {
    const now = performance.now();
    const responsive = this.nodes.filter((it) => !it.isSilent);
    let candidates = responsive.filter((it) => !it.probe && it.avoidUntil <= now);
    for (const node of this.nodes) {
      if (node.isSilent && (node.avoidUntil <= now || !candidates.length)) this.probe(node);
    }
    if (preferred && candidates.includes(preferred)) candidates.unshift(preferred);
    if (!candidates.length) {
      candidates = responsive.length ? responsive : [...this.nodes];
      candidates.sort((a, b) => a.avoidUntil - b.avoidUntil);
    }
    const size = lane === "feed" ? LONG_POLLS_MAX : this.size;
    const node = candidates.find((it) => it.busy[lane] < size);
    if (!node) return undefined;
    node.busy[lane]++;
    this.nodes.push(...this.nodes.splice(this.nodes.indexOf(node), 1));
    return node;
  }
}
