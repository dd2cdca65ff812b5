// Chooses a node for each attempt, and decides whether a failed request may be sent again.

import { randomInt, randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { type Key, percentEncode, text } from "./encoding.js";
import * as errors from "./errors.js";

export interface ClientOptions {
  /** The bearer token. */
  token?: string;
  /** How long a node may work on one attempt. The default is 2,000. */
  timeoutMs?: number;
  /** How long after the start of a request another attempt may begin. The default is 10,000. */
  retryForMs?: number;
  /** Replaces the global `fetch`, for example to trust another CA. It must not resend requests. */
  fetch?: (url: string, init: RequestInit) => Promise<Response>;
}

export type Query = Record<string, Key | number | undefined>;

export interface Request {
  kind: "read" | "repeatable write" | "one-time write";
  method: string;
  path: string;
  query: Query;
  /** A header or JSON field that distinguishes a node's success from another server's response. */
  expect: string;
  headers?: Record<string, string>;
  body?: Uint8Array;
  longPollMs?: number;
  /** Only for reads, because aborting a write would hide its outcome. */
  signal?: AbortSignal;
  /** Takes precedence over the round robin while it is healthy. */
  preferred?: Node;
}

interface Failure {
  message: string;
  mayHaveApplied: boolean;
  isTemporary: boolean;
  code?: string;
  cause?: unknown;
  retryAfterMs?: number;
}

interface Node {
  url: string;
  avoidUntil: number;
  isSilent: boolean;
}

const PROBLEM = "urn:dynamo:problem:";
/** About as long as a node takes to restart. */
const AVOID_MS = 5000;
/** Added to the node's timeout, so that its own, more precise error arrives first. */
const NETWORK_MS = 1000;
const REJECTIONS: Record<string, typeof errors.NotAppliedError> = {
  "changes-lost": errors.ChangesLostError,
  "condition-failed": errors.ConditionFailedError,
  "no-such-object": errors.NotFoundError,
  "several-values": errors.ConflictError,
  "too-many-siblings": errors.ConflictError,
};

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
}

/** Random pauses that double up to one second, until a deadline. */
export class Backoff {
  readonly #deadline: number;
  #ceilingMs = 10;

  constructor(durationMs: number) {
    this.#deadline = performance.now() + durationMs;
  }

  /** Returns whether another attempt may start. */
  async pause(atLeastMs = 0): Promise<boolean> {
    const leftMs = this.#deadline - performance.now();
    if (!(leftMs > atLeastMs)) return false;
    this.#ceilingMs = Math.min(2 * this.#ceilingMs, 1000);
    await sleep(Math.min(atLeastMs + Math.random() * this.#ceilingMs, leftMs));
    return true;
  }
}

export class Cluster {
  readonly nodes: Node[];
  readonly retryForMs: number;
  readonly #timeoutMs: number;
  readonly #credentials: Record<string, string>;
  readonly #fetch: ClientOptions["fetch"];

  constructor(addresses: readonly string[], options: ClientOptions) {
    const { token, timeoutMs = 2000, retryForMs = 10_000 } = options;
    if (addresses.length === 0) throw new TypeError("give the address of at least one node");
    if (!(timeoutMs > 0 && timeoutMs <= 60_000 && retryForMs >= 0)) {
      throw new RangeError("timeoutMs must be 1 to 60,000, and retryForMs must not be negative");
    }
    this.nodes = addresses.map((it) => ({ url: baseUrl(it), avoidUntil: 0, isSilent: false }));
    this.nodes.push(...this.nodes.splice(0, randomInt(addresses.length)));
    this.retryForMs = retryForMs;
    this.#timeoutMs = Math.ceil(timeoutMs);
    this.#credentials = token ? { Authorization: `Bearer ${token.trim()}` } : {};
    this.#fetch = options.fetch;
  }

  async send(request: Request): Promise<Reply> {
    const headers = { ...this.#credentials, ...request.headers };
    for (const [name, value] of Object.entries(headers)) {
      if (!/^[!-~][ -~]*$/.test(value)) {
        throw new TypeError(`the value for the ${name} header is empty or has invalid characters`);
      }
    }
    const backoff = new Backoff(this.retryForMs + (request.longPollMs ?? 0));
    let inDoubt = 0; // Attempts that may have been applied. No later rejection can rule that out.
    let reported: Failure | undefined;
    for (;;) {
      if (request.kind !== "read") {
        if (!inDoubt) headers["Idempotency-Key"] = randomUUID();
        headers["Dynamo-Attempt"] = String(inDoubt + 1);
      }
      const node = this.#nextNode(request.preferred);
      const result = await this.#attempt(node, { ...request, headers });
      const isTemporary = !(result instanceof Reply) && result.isTemporary;
      node.avoidUntil = isTemporary ? performance.now() + AVOID_MS : 0;
      if (result instanceof Reply) return result;
      if (result.mayHaveApplied && request.kind !== "read") inDoubt++;
      // A node's own error explains more than a dead node's silence.
      if (result.code || !reported?.code) {
        const message = `${request.method} ${node.url}${request.path}: ${result.message}`;
        reported = { ...result, message };
      }
      const isSafe = !inDoubt || request.kind === "repeatable write";
      if (isTemporary && isSafe && (await backoff.pause(result.retryAfterMs))) continue;

      const { message, code = "" } = reported;
      if (inDoubt) {
        const warning = `the write may have been applied; one attempt ended with ${message}`;
        throw new errors.OutcomeUnknownError(warning, reported);
      }
      if (isTemporary) throw new errors.UnavailableError(message, reported);
      throw new (REJECTIONS[code] ?? errors.NotAppliedError)(message, reported);
    }
  }

  /** Round robin over the healthy nodes. If there are none, the node whose failure is oldest. */
  #nextNode(preferred?: Node): Node {
    const now = performance.now();
    const node =
      [preferred, ...this.nodes].find((it) => it && it.avoidUntil <= now) ??
      this.nodes.reduce((best, it) => (it.avoidUntil < best.avoidUntil ? it : best));
    this.nodes.push(...this.nodes.splice(this.nodes.indexOf(node), 1));
    if (node.isSilent) node.avoidUntil = now + AVOID_MS; // Only this request waits for the probe.
    return node;
  }

  async #attempt(node: Node, request: Request): Promise<Reply | Failure> {
    const { method, path, query, headers, body, signal, longPollMs = 0 } = request;
    const url = `${node.url}${path}?${queryString({ ...query, timeout_ms: this.#timeoutMs })}`;
    let isSent = false;
    try {
      // A write to a node that is still paused would end with an unknown outcome.
      if (node.isSilent)
        await this.#exchange(`${node.url}/healthz`, this.#timeoutMs / 2, { signal });
      isSent = true;
      const timeoutMs = longPollMs + this.#timeoutMs + NETWORK_MS;
      const reply = await this.#exchange(url, timeoutMs, { method, headers, body, signal });
      node.isSilent = false;
      return classify(request, reply);
    } catch (error) {
      signal?.throwIfAborted();
      node.isSilent = true;
      const cause = (error instanceof Error && error.cause) || error;
      const mayHaveApplied = isSent && !failedToConnect(cause);
      return { message: String(cause), mayHaveApplied, isTemporary: true, cause };
    }
  }

  async #exchange(url: string, timeoutMs: number, init: RequestInit): Promise<Reply> {
    init.signal?.throwIfAborted();
    const attempt = new AbortController();
    const abort = () => attempt.abort(new Error(`no response within ${timeoutMs} ms`));
    const timer = setTimeout(abort, timeoutMs);
    init.signal?.addEventListener("abort", abort);
    try {
      const send = this.#fetch ?? fetch;
      const response = await send(url, { ...init, redirect: "manual", signal: attempt.signal });
      const body = new Uint8Array(await response.arrayBuffer());
      return new Reply(response.status, response.headers, body);
    } finally {
      clearTimeout(timer);
      init.signal?.removeEventListener("abort", abort);
    }
  }
}

function classify({ expect }: Request, reply: Reply): Reply | Failure {
  const { status, headers } = reply;
  // The 404 for an absent key has a context, unlike the 404 for a wrong path.
  if ([200, 204, 300, 404].includes(status) && (headers.has(expect) || expect in reply.json()))
    return reply;
  const problem = reply.json<{ type?: unknown; detail?: string; retry_after_ms?: number }>();
  if (typeof problem.type !== "string" || !problem.type.startsWith(PROBLEM)) {
    // A proxy may have forwarded the request before it failed.
    const message = `the response (status ${status}) is not from a Dynamo node`;
    return { message, mayHaveApplied: true, isTemporary: true };
  }
  const code = problem.type.slice(PROBLEM.length);
  const isUnknown = code === "outcome-unknown" || code === "internal";
  return {
    message: `${code}: ${problem.detail}`,
    mayHaveApplied: isUnknown,
    isTemporary: isUnknown || status === 503,
    code,
    retryAfterMs: problem.retry_after_ms,
  };
}

/** Whether an error proves that nothing was sent: it comes from DNS, `connect` or a certificate. */
function failedToConnect(error: unknown): boolean {
  if (error instanceof AggregateError) return error.errors.every(failedToConnect);
  const { syscall, code = "" }: NodeJS.ErrnoException = Object(error);
  const handshake = /CONNECT_TIMEOUT|^CERT_|SELF_SIGNED_CERT|^UNABLE_TO_|^ERR_TLS_CERT_/;
  return syscall === "connect" || syscall === "getaddrinfo" || handshake.test(code);
}

function queryString(query: Query): string {
  const pairs = Object.entries(query).flatMap(([name, value]) => {
    if (value === undefined) return [];
    return `${name}=${typeof value === "number" ? value : percentEncode(value)}`;
  });
  return pairs.join("&");
}

function baseUrl(address: string): string {
  const url = new URL(address.includes("://") ? address : `http://${address}`);
  if (!/^https?:$/.test(url.protocol) || url.href !== url.origin + url.pathname) {
    throw new TypeError(`${address} is not a node's address, such as https://db.example:8100`);
  }
  return url.href.replace(/\/+$/, "");
}
