// Splits many writes into batches, and retries each operation by the rules of a single write.

import { Buffer } from "node:buffer";
import { Backoff, classifyProblem, type Request, type Sender, toError } from "./cluster.js";
import { fromJson, type Key, toBytes, toJson } from "./encoding.js";
import { DynamoError, NotAppliedError, OutcomeUnknownError, UnavailableError } from "./errors.js";

/** A node's limit. */
const OPERATIONS_MAX = 1000;
/** A batch then needs no more time on the network than the largest single value. */
const BYTES_MAX = 2 ** 20;
/** One paused node fails one such batch. This many in a row indicate an outage. */
const UNRETRIED_BATCHES_MAX = 3;
// A node refuses the whole batch if one operation breaks any of the following rules.
const KEY_BYTES_MAX = 1024;
const CONTEXTS_MAX = 16;
const CONTEXT = /^\p{ASCII}{0,4096}$/u;
const ETAG = /^"\d+-[\da-f]+"$/i;

export type Target = Pick<Request, "path" | "query" | "idempotencyKey">;
type Result = { status: number; context: string; etag?: string; problem: object };

export class Operation {
  readonly key: string;
  readonly json: Buffer;
  readonly isWrite: boolean;
  isRepeatable: boolean;
  isInDoubt = false;
  /** Undefined until the operation is sent. */
  result: Result | DynamoError | undefined;

  constructor(key: Key, fields: Record<string, unknown>, isLinearizable: boolean) {
    const { length } = toBytes(key);
    if (length === 0 || length > KEY_BYTES_MAX) {
      throw new RangeError(`a key must have 1 to ${KEY_BYTES_MAX} bytes, not ${length}`);
    }
    if (!isLinearizable && (fields.if_match || fields.only_if)) {
      throw new TypeError("onlyIf needs a linearizable bucket");
    }
    const name = toJson(key);
    this.key = fromJson(name);
    const fault = faultOf(fields);
    if (fault) throw new RangeError(`the entry ${this.key} is invalid: ${fault}`);
    this.json = Buffer.from(JSON.stringify({ ...fields, key: name }));
    this.isWrite = fields.op !== "check";
    this.isRepeatable = !isLinearizable || Boolean(fields.if_match);
  }

  fail(error: DynamoError): void {
    const hidesDoubt = this.isInDoubt && !(error instanceof OutcomeUnknownError);
    this.result = hidesDoubt ? toError(error, true, false) : error;
  }
}

export function bodyOf(operations: Operation[]): Buffer {
  return Buffer.from(`{"operations":[${operations.map((it) => it.json).join()}]}`);
}

/** Returns each key with its result, in the order of the operations. */
export async function writeAll(
  cluster: Sender,
  target: Target,
  operations: Operation[],
): Promise<[string, Result | DynamoError][]> {
  const keys = new Set<string>();
  for (const { key } of operations) {
    if (keys.has(key)) throw new TypeError(`the key ${key} is given twice`);
    keys.add(key);
  }
  const isUnavailable = (it: Operation) => it.result instanceof UnavailableError;
  const hasFailed = (it: Operation) =>
    isUnavailable(it) || it.result instanceof OutcomeUnknownError;
  let failed = 0; // Consecutive batches.
  for (const batch of split(operations)) {
    await write(cluster, target, batch);
    failed = batch.every(hasFailed) ? failed + 1 : 0;
    const wasRetried = batch.every((it) => it.isRepeatable) || batch.some(isUnavailable);
    // Each further batch would take a whole retry period to fail, or have an unknown outcome.
    if (failed >= (wasRetried ? 1 : UNRETRIED_BATCHES_MAX)) break;
  }
  const reason = "not sent, because the cluster was unavailable for an earlier batch";
  const unsent = new UnavailableError(reason);
  return operations.map(({ key, result }) => [key, result ?? unsent]);
}

function faultOf(fields: Record<string, unknown>): string | undefined {
  const { expiry_ms = 1, if_match, context } = fields;
  if (!(Number(expiry_ms) > 0 && Number(expiry_ms) < 2 ** 64)) {
    return "its ttlMs must be finite, above 0 and below 2 ** 64";
  }
  if (if_match && !ETAG.test(String(if_match))) {
    return "its onlyIf must have an ETag from a read or write";
  }
  if (context === "") {
    return "its context is empty, as after a commit or a renewal; pass that version as onlyIf instead";
  }
  const contexts = String(context ?? "").split(",");
  const isValid = contexts.length <= CONTEXTS_MAX && contexts.every((it) => CONTEXT.test(it));
  return isValid ? undefined : "its context must come from a read or write";
}

function* split(operations: Operation[]): Iterable<Operation[]> {
  let batch: Operation[] = [];
  let size = 0;
  for (const operation of operations) {
    const isFull = batch.length === OPERATIONS_MAX || size + operation.json.length > BYTES_MAX;
    if (batch.length && isFull) {
      yield batch;
      [batch, size] = [[], 0];
    }
    batch.push(operation);
    size += operation.json.length;
  }
  if (batch.length) yield batch;
}

async function write(cluster: Sender, target: Target, batch: Operation[]): Promise<void> {
  const history = { key: "", inDoubt: 0 };
  let backoff = new Backoff(cluster.retryForMs);
  for (let pending = batch; ;) {
    const earlier = history.inDoubt;
    let results: Result[];
    try {
      results = await send(cluster, { ...target, history }, pending);
    } catch (error) {
      if (!(error instanceof DynamoError)) throw error;
      for (const operation of pending) operation.fail(explained(error));
      return;
    }
    let retryAfterMs = 0;
    const again = pending.filter((operation, index) => {
      const result = results[index] as Result;
      if (result.status === 204) {
        operation.result = result;
        return false;
      }
      const failure = classifyProblem(result.status, result.problem);
      operation.isInDoubt ||= failure.mayHaveApplied || history.inDoubt > earlier;
      operation.fail(toError(failure, operation.isInDoubt, failure.isTemporary));
      retryAfterMs = Math.max(retryAfterMs, failure.retryAfterMs ?? 0);
      return failure.isTemporary && (operation.isRepeatable || !operation.isInDoubt);
    });
    if (again.some((it) => it.isInDoubt)) history.inDoubt++;
    // A slow node may need many requests for one batch.
    if (again.length < pending.length) backoff = new Backoff(cluster.retryForMs);
    if (!(again.length && (await backoff.pause(retryAfterMs)))) return;
    pending = again;
  }
}

async function send(
  cluster: Sender,
  target: Target & Pick<Request, "history">,
  pending: Operation[],
): Promise<Result[]> {
  const reply = await cluster.send({
    ...target,
    kind: pending.every((it) => it.isRepeatable) ? "repeatable write" : "one-time write",
    method: "POST",
    expect: "results",
    headers: { "Content-Type": "application/json" },
    body: bodyOf(pending),
  });
  const { results } = reply.json<{ results: Result[] }>();
  if (results.length === pending.length) return results;
  const counts = `${results.length} results for ${pending.length} operations`;
  throw new OutcomeUnknownError(`the node returned ${counts}`);
}

function explained(error: DynamoError): DynamoError {
  if (!(error instanceof NotAppliedError && error.code === "not-found")) return error;
  const message = `batch writes need nodes of release 0.1.6 or later: ${error.message}`;
  return new NotAppliedError(message, error);
}
