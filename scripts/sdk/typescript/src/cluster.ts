// Sends a request, and decides whether and when a failed request may be sent again.

import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { FRESH_MS } from "./clock.js";
import { Discovery } from "./discovery.js";
import { type Key, percentEncode } from "./encoding.js";
import * as errors from "./errors.js";
import { nameOf, warn } from "./log.js";
import { checkType } from "./options.js";
import { type Claim, type Node, Pool } from "./pool.js";
import { type Fetch, failedToConnect, pollSockets, Reply, Transport } from "./transport.js";
import type { KeyQueue } from "./turns.js";

export interface ClientOptions {
  /** The bearer token, or a function that is called for it before each attempt. */
  token?: string | (() => string | Promise<string>);
  /** How long a node may work on one attempt. The default is 2,000. */
  timeoutMs?: number;
  /** How long after the start of a request another attempt may begin. The default is 10,000. */
  retryForMs?: number;
  /** Replaces the global `fetch`, for example to trust another CA. It must not resend requests. */
  fetch?: Fetch;
  /** How many requests may be in progress at each node. Others wait. The default is 32. */
  poolSize?: number;
  /** Whether to use all members of the cluster, at their advertised addresses. */
  discover?: boolean;
  /** Called after each attempt. Its errors become warnings. */
  onAttempt?: (attempt: Attempt) => void;
}

export interface Attempt {
  /** The node's URL. */
  node: string;
  method: string;
  /** Contains the key. */
  path: string;
  /** Counts the attempts of one request, from 1. */
  number: number;
  durationMs: number;
  status: number | undefined;
  /** The node's error code, the code or name of another error, or `cancelled`. */
  error: string | undefined;
}

export type Query = Record<string, Key | number | undefined>;

export interface Request extends Claim {
  /** A versioned write has an ETag as its condition, so only one of its attempts can succeed. */
  kind: "read" | "repeatable write" | "versioned write" | "one-time write";
  method: string;
  path: string;
  /** Omitted for the routes that take no parameters, not even a timeout. */
  query?: Query;
  /** A header or JSON field that distinguishes a node's success from another server's response. */
  expect: string;
  headers?: Record<string, string>;
  body?: Uint8Array;
  longPollMs?: number;
  retryForMs?: number;
  idempotencyKey?: string;
  /** The generated key, and its attempts that may have been applied. A batch's requests share it. */
  history?: { key: string; inDoubt: number };
}

/** What buckets need of the cluster. */
export type Sender = Pick<Cluster, "send" | "nodes" | "retryForMs" | "keyQueues">;

interface Failure {
  message: string;
  mayHaveApplied: boolean;
  isTemporary: boolean;
  status?: number;
  code?: string;
  cause?: unknown;
  retryAfterMs?: number;
  /** Until this local time, a node may still receive the attempt and run it. */
  pendingUntil?: number;
  /** The positions of a commit's failed conditions. */
  failed?: number[];
}

const PROBLEM = "urn:dynamo:problem:";
/** Added to the node's timeout, so that its own, more precise error arrives first. */
const NETWORK_MS = 1000;
/** An application that stops waiting does not tell us, so a node this late gets a probe. */
const OVERDUE_MS = 500;
const REJECTIONS: Record<string, typeof errors.NotAppliedError> = {
  "changes-lost": errors.ChangesLostError,
  "condition-failed": errors.ConditionFailedError,
  "no-such-object": errors.NotFoundError,
  "several-values": errors.ConflictError,
  "too-many-siblings": errors.ConflictError,
};

/** Random pauses that double up to one second, until a deadline. */
export class Backoff {
  readonly #deadline: number;
  #ceilingMs = 10;

  constructor(durationMs: number) {
    this.#deadline = performance.now() + Number(durationMs);
  }

  get leftMs(): number {
    return this.#deadline - performance.now();
  }

  /** Returns whether another attempt may start. */
  async pause(atLeastMs = 0, signal?: AbortSignal): Promise<boolean> {
    const { leftMs } = this;
    if (!(leftMs > atLeastMs)) return false;
    this.#ceilingMs = Math.min(2 * this.#ceilingMs, 1000);
    const pauseMs = Math.min(atLeastMs + Math.random() * this.#ceilingMs, leftMs);
    await sleep(pauseMs, undefined, { signal }).catch(() => signal?.throwIfAborted());
    return true;
  }
}

export class Cluster {
  readonly retryForMs: number;
  /** The calls that take turns at each key. Every entry belongs to a call in progress. */
  readonly keyQueues = new Map<string, KeyQueue>();
  readonly #timeoutMs: number;
  /** How long to wait for a response. */
  readonly #attemptMs: number;
  readonly #token: ClientOptions["token"];
  readonly #onAttempt: ClientOptions["onAttempt"];
  readonly #discovery: Discovery | undefined;
  readonly #transport: Transport;
  readonly #pool: Pool;

  constructor(addresses: readonly string[], options: ClientOptions) {
    const { token, timeoutMs = 2000, retryForMs = 10_000, poolSize = 32 } = options;
    if (addresses.length === 0) throw new TypeError("give the address of at least one node");
    if (!(timeoutMs > 0 && timeoutMs <= 60_000 && retryForMs >= 0)) {
      throw new RangeError("timeoutMs must be 1 to 60,000, and retryForMs must not be negative");
    }
    if (!(Number.isInteger(+poolSize) && poolSize > 0)) {
      throw new RangeError("poolSize must be a positive integer");
    }
    if (token && typeof token !== "function") checkType("the option token", token, "a string");
    this.retryForMs = Number(retryForMs);
    this.#timeoutMs = Math.ceil(timeoutMs);
    this.#attemptMs = this.#timeoutMs + NETWORK_MS;
    this.#token = token;
    this.#onAttempt = options.onAttempt;
    this.#transport = new Transport(options.fetch);
    const given = addresses.map(baseUrl);
    this.#pool = new Pool(given, poolSize, (node) => this.#transport.probe(node, this.#attemptMs));
    if (!options.discover) return;
    const scheme = given.some((it) => it.startsWith("https:")) ? "https" : "http";
    this.#discovery = new Discovery(this, (members) => {
      this.#pool.setNodes([...given, ...members.map((it) => baseUrl(`${scheme}://${it}`))]);
    });
  }

  get nodes(): readonly Node[] {
    return this.#pool.nodes;
  }

  /** Returns a view that applies the claim to all its requests. */
  with(claim: Claim): Sender {
    const send = (request: Request) => this.send({ ...request, ...claim });
    return { send, nodes: this.nodes, retryForMs: this.retryForMs, keyQueues: this.keyQueues };
  }

  async send(request: Request): Promise<Reply> {
    const { kind, method, path, signal, idempotencyKey, retryForMs = this.retryForMs } = request;
    const headers = this.#headers(request);
    const periodMs = retryForMs + (request.longPollMs ?? 0);
    let backoff = new Backoff(periodMs);
    const { history = { key: "", inDoubt: 0 } } = request;
    let inDoubt = false; // Whether an attempt may have been applied. No rejection rules that out.
    let reported: Failure | undefined;
    for (let number = 1; ; number++) {
      // An earlier call may have used the caller's key, so no attempt can claim to be the first.
      if (kind !== "read" && !idempotencyKey) {
        if (!history.inDoubt) history.key = randomUUID();
        headers["Idempotency-Key"] = history.key;
        headers["Dynamo-Attempt"] = String(history.inDoubt + 1);
      }
      const node = await this.#pool.acquire(request, Math.max(backoff.leftMs, this.#attemptMs));
      if (typeof node === "string") {
        throw toError(reported ?? { message: `${method} ${path}: ${node}` }, inDoubt, true);
      }
      // Waiting for a healthy node does not use up the retries.
      if (number === 1 && !node.isAvoided) backoff = new Backoff(periodMs);
      let result: Reply | Failure;
      try {
        if (typeof this.#token === "function") {
          headers.Authorization = await callForToken(this.#token, inDoubt);
        }
        result = await this.#attempt(node, { ...request, headers }, number);
      } finally {
        this.#pool.release(node, request);
      }
      if (result instanceof Reply) return result;
      if (result.mayHaveApplied && kind !== "read") {
        inDoubt = true;
        history.inDoubt++;
      }
      // A node's own error explains more than a dead node's silence.
      if (result.code || !reported?.code) {
        reported = { ...result, message: `${method} ${node.url}${path}: ${result.message}` };
      }
      const isTemporary = result.isTemporary && !this.nodes.every((it) => it.isUntrusted);
      const isSafe = !inDoubt || kind !== "one-time write";
      const retries = isTemporary && isSafe && (await backoff.pause(result.retryAfterMs, signal));
      // Otherwise the attempt could overwrite our retry, the caller's retry, or a later write.
      const pendingMs = (result.pendingUntil ?? 0) - performance.now();
      if (pendingMs > 0) await sleep(pendingMs);
      if (!retries) throw toError(reported, inDoubt, isTemporary);
    }
  }

  #headers({ headers: own, idempotencyKey }: Request): Record<string, string> {
    const headers = { ...own };
    if (this.#token && typeof this.#token === "string") {
      headers.Authorization = `Bearer ${this.#token.trim()}`;
    }
    if (typeof idempotencyKey === "string") headers["Idempotency-Key"] = idempotencyKey;
    for (const [name, value] of Object.entries(headers)) checkHeader(name, value);
    return headers;
  }

  async #attempt(node: Node, request: Request, number: number): Promise<Reply | Failure> {
    const began = performance.now();
    let status: number | undefined;
    let error: string | undefined = "cancelled";
    try {
      const result = (await this.#prepare(node, request)) ?? (await this.#exchange(node, request));
      const failure = result instanceof Reply ? undefined : result;
      status = result.status;
      error = failure && (failure.code ?? (status ? "not-a-node" : nameOf(failure.cause)));
      // A build of an index says nothing about the node that reports it.
      if (error && failure?.isTemporary && failure.code !== "index-building") node.avoid(error);
      else node.avoidUntil = 0;
      this.#discovery?.notice(failure?.isTemporary ?? false);
      return result;
    } finally {
      const { method, path } = request;
      const durationMs = performance.now() - began;
      this.#trace({ node: node.url, method, path, number, durationMs, status, error });
    }
  }

  async #trace(attempt: Attempt): Promise<void> {
    try {
      await this.#onAttempt?.(attempt);
    } catch (error) {
      warn(`onAttempt failed: ${nameOf(error)}`); // Throwing would hide the outcome of a write.
    }
  }

  /** Waits for a probe if the node may still be paused, or if a write needs the cluster time. */
  async #prepare(node: Node, { kind, signal }: Request): Promise<Failure | undefined> {
    // A node of release 0.1.5 responds without the time, so asking it again would not help.
    const knowsTime = this.#transport.clock.isFresh || performance.now() < node.heard + FRESH_MS;
    if (node.isSilent || (kind !== "read" && !knowsTime)) {
      const failed = await unlessAborted(this.#pool.probe(node), signal);
      if (failed) return networkFailure(failed.cause, false);
    }
    await pollSockets();
    return undefined;
  }

  async #exchange(node: Node, request: Request): Promise<Reply | Failure> {
    const { kind, method, path, query, body, signal, longPollMs = 0 } = request;
    const target = query
      ? `${path}?${queryString({ ...query, timeout_ms: this.#timeoutMs })}`
      : path;
    const sent = performance.now();
    const until = sent + longPollMs + this.#attemptMs;
    const headers = { ...request.headers };
    const deadline = kind === "read" ? undefined : this.#transport.clock.deadline(until);
    if (deadline) headers["Dynamo-Deadline"] = String(deadline);
    const check = () => node.heard < sent && this.#pool.probe(node);
    const overdue = setTimeout(check, longPollMs + OVERDUE_MS);
    let result: Reply | Failure;
    try {
      const exchange = { target, method, headers, body, until, signal };
      result = classify(request, await this.#transport.exchange(node, exchange));
    } catch (cause) {
      if (signal?.aborted) check();
      signal?.throwIfAborted();
      node.isSilent = true;
      result = networkFailure(cause, !failedToConnect(cause));
    } finally {
      clearTimeout(overdue);
    }
    // A code proves that the node has received the attempt, and has finished with it.
    if (result instanceof Reply || result.code || !result.mayHaveApplied) return result;
    return deadline && kind !== "versioned write" ? { ...result, pendingUntil: until } : result;
  }
}

/** Returns the header. The function's own error would hide the outcome of earlier attempts. */
async function callForToken(ask: () => string | Promise<string>, inDoubt: boolean) {
  try {
    const token = await ask();
    checkType("the token", token, "a string");
    const header = `Bearer ${token.trim()}`;
    checkHeader("Authorization", header);
    return header;
  } catch (cause) {
    throw toError({ message: `the token function failed: ${cause}`, cause }, inDoubt, false);
  }
}

function checkHeader(name: string, value: string): void {
  if (!/^[!-~][ -~]*$/.test(value)) {
    throw new TypeError(`the value for the ${name} header is empty or has invalid characters`);
  }
}

function networkFailure(cause: unknown, mayHaveApplied: boolean): Failure {
  return { message: String(cause), mayHaveApplied, isTemporary: true, cause };
}

export function toError(
  failure: Pick<Failure, "message" | "code" | "cause" | "failed">,
  inDoubt: boolean,
  isTemporary: boolean,
): errors.DynamoError {
  const { message, code = "" } = failure;
  if (inDoubt) {
    const warning = `the write may have been applied; one attempt ended with ${message}`;
    return new errors.OutcomeUnknownError(warning, failure);
  }
  if (isTemporary) return new errors.UnavailableError(message, failure);
  return new (REJECTIONS[code] ?? errors.NotAppliedError)(message, failure);
}

function unlessAborted<T>(promise: Promise<T>, signal?: AbortSignal): Promise<T> {
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted();
    const abort = () => reject(signal?.reason);
    signal?.addEventListener("abort", abort);
    promise.then(resolve, reject).finally(() => signal?.removeEventListener("abort", abort));
  });
}

function classify({ expect }: Request, reply: Reply): Reply | Failure {
  const { status, headers } = reply;
  // The 404 for an absent key has a context, unlike the 404 for a wrong path.
  if ([200, 204, 300, 404].includes(status) && (headers.has(expect) || expect in reply.json()))
    return reply;
  return classifyProblem(status, reply.json());
}

export function classifyProblem(
  status: number,
  problem: { type?: unknown; detail?: string; retry_after_ms?: number; failed?: number[] },
): Failure {
  if (typeof problem.type !== "string" || !problem.type.startsWith(PROBLEM)) {
    // A proxy may have forwarded the request before it failed.
    const message = `the response (status ${status}) is not from a Dynamo node`;
    return { message, mayHaveApplied: true, isTemporary: true, status };
  }
  const code = problem.type.slice(PROBLEM.length);
  const isUnknown = code === "outcome-unknown" || code === "internal";
  return {
    message: `${code}: ${problem.detail}`,
    mayHaveApplied: isUnknown,
    isTemporary: isUnknown || status === 503,
    status,
    code,
    retryAfterMs: problem.retry_after_ms,
    failed: problem.failed,
  };
}

function queryString(query: Query): string {
  const pairs = Object.entries(query).flatMap(([name, value]) => {
    if (value === undefined) return [];
    return `${name}=${typeof value === "number" ? value : percentEncode(value)}`;
  });
  return pairs.join("&");
}

function baseUrl(address: string): string {
  checkType("an address", address, "a string");
  const full = address.includes("://") ? address : `http://${address}`;
  const url = URL.canParse(full) ? new URL(full) : undefined;
  if (!url || !/^https?:$/.test(url.protocol) || url.href !== url.origin + url.pathname) {
    throw new TypeError(`"${address}" is not a node's address, such as https://db.example:8100`);
  }
  return url.href.replace(/\/+$/, "");
}
