// One HTTP exchange with one node, and what it reveals about the node and the cluster time.

import { scheduler } from "node:timers/promises";
import { ClusterClock } from "./clock.js";
import { text } from "./encoding.js";
import type { Node } from "./pool.js";

export type Fetch = (url: string, init: RequestInit) => Promise<Response>;

export interface Exchange {
  /** The path and the query. */
  target: string;
  method?: string;
  headers?: Record<string, string>;
  body?: Uint8Array;
  /** When the exchange is abandoned, by `performance.now()`. */
  until: number;
  signal?: AbortSignal;
}

export class Reply {
  #json: unknown;

  constructor(
    readonly status: number,
    readonly headers: Headers,
    readonly body: Uint8Array,
  ) {}

  /** Empty unless the body is JSON. A proxy's error page, for example, is not. */
  json<T extends object>(): T {
    try {
      this.#json ??= Object(JSON.parse(text.decode(this.body)));
    } catch {
      this.#json = {};
    }
    return this.#json as T;
  }

  get isProxyError(): boolean {
    return this.status >= 500 && !("type" in this.json());
  }
}

export class Transport {
  readonly clock = new ClusterClock();
  readonly #fetch: Fetch | undefined;

  constructor(replacement: Fetch | undefined) {
    this.#fetch = replacement;
  }

  /** Any response passes, because a proxy may forward only the routes that the application uses. */
  async probe(node: Node, timeoutMs: number): Promise<void> {
    await pollSockets();
    const until = performance.now() + timeoutMs;
    const reply = await this.exchange(node, { target: "/healthz", until });
    // The node's 404 for this path also reports the cluster time.
    if (reply.isProxyError) await this.exchange(node, { target: "/v1/", until });
    node.isSilent = false;
  }

  async exchange(node: Node, exchange: Exchange): Promise<Reply> {
    const { target, method, body, until, signal } = exchange;
    signal?.throwIfAborted();
    const sent = performance.now();
    const attempt = new AbortController();
    const abort = () => {
      const error = new Error(`no response within ${Math.round(until - sent)} ms`);
      attempt.abort(Object.assign(error, { name: "TimeoutError" }));
    };
    // If the event loop was blocked, the response may be waiting in the socket.
    const timer = setTimeout(() => pollSockets().then(abort), until - sent);
    signal?.addEventListener("abort", abort);
    try {
      // A node reports its time only in response to this header.
      const headers = { "Dynamo-Deadline": "none", ...exchange.headers };
      const init = { method, headers, body, redirect: "manual", signal: attempt.signal } as const;
      const response = await (this.#fetch ?? fetch)(node.url + target, init);
      this.clock.observe(response.headers.get("Dynamo-Time"), sent, performance.now());
      const content = new Uint8Array(await response.arrayBuffer());
      const reply = new Reply(response.status, response.headers, content);
      node.isUntrusted = false;
      if (!reply.isProxyError) {
        node.heard = performance.now();
        node.isSilent = false;
      }
      return reply;
    } catch (error) {
      const cause = (error instanceof Error && error.cause) || error;
      node.isUntrusted = isCertificateError(cause);
      throw cause;
    } finally {
      clearTimeout(timer);
      signal?.removeEventListener("abort", abort);
    }
  }
}

/**
 * Lets `fetch` read its sockets. It reuses an idle connection without checking it, so it would
 * otherwise miss that a node has closed the connection while the event loop was blocked.
 */
export async function pollSockets(): Promise<void> {
  // The first wait may end in the current iteration, whose poll phase is already over.
  // Unlike `setImmediate`, `yield` is not replaced by the fake timers of an application's tests.
  await scheduler.yield();
  await scheduler.yield();
}

/** Whether an error proves that nothing was sent: it comes from DNS, `connect` or a certificate. */
export function failedToConnect(error: unknown): boolean {
  if (error instanceof AggregateError) return error.errors.every(failedToConnect);
  const { syscall, code = "" }: NodeJS.ErrnoException = Object(error);
  if (syscall === "connect" || syscall === "getaddrinfo") return true;
  return /CONNECT_TIMEOUT/.test(code) || isCertificateError(error);
}

function isCertificateError(error: unknown): boolean {
  return /^CERT_|SELF_SIGNED_CERT|^UNABLE_TO_|^ERR_TLS_CERT_/.test(Object(error).code ?? "");
}
