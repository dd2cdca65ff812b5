// A request fails with either `NotAppliedError` or `OutcomeUnknownError`.

import type { Version } from "./bucket.js";

export class DynamoError extends Error {
  override readonly name = this.constructor.name;
  /** The node's name for the error, such as `value-too-large`, if a node reported it. */
  readonly code: string | undefined;

  constructor(message: string, options: { code?: string; cause?: unknown } = {}) {
    super(message, options.cause === undefined ? {} : { cause: options.cause });
    this.code = options.code;
  }
}

/** The write may have been applied, or may be later. Calling again could apply it twice. */
export class OutcomeUnknownError extends DynamoError {}

/** The call changed nothing, and never will. */
export class NotAppliedError extends DynamoError {}

/** No node could serve the request in time. It is safe to call again. */
export class UnavailableError extends NotAppliedError {}

/** The key does not match the write's condition. */
export class ConditionFailedError extends NotAppliedError {
  /** After `commit`, the positions of the operations whose conditions failed. */
  readonly failed: number[];

  constructor(
    message: string,
    options: { code?: string; cause?: unknown; failed?: number[] } = {},
  ) {
    super(message, options);
    this.failed = options.failed ?? [];
  }
}

/** The key has no value to renew. */
export class NotFoundError extends NotAppliedError {}

/** The key has siblings that must be merged first. */
export class ConflictError extends NotAppliedError {}

/** The change feed cannot continue from this cursor. Take a new cursor, then list the bucket. */
export class ChangesLostError extends NotAppliedError {}

/** The lock did not become free in time. */
export class LockTimeoutError extends NotAppliedError {}

/** The bucket's codec rejected a value. Its error is the `cause`. */
export class UndecodableError extends DynamoError {
  constructor(
    readonly key: string,
    cause: unknown,
  ) {
    super(`cannot decode ${key}: ${cause}; to skip such keys, set onUndecodable`, { cause });
  }
}

/** Some writes of a batch failed. The others were applied, so it is not a `NotAppliedError`. */
export class BatchFailedError extends DynamoError {
  constructor(
    /** The `NotAppliedError` or `OutcomeUnknownError` of each key that failed. */
    readonly errors: Map<string, DynamoError>,
    /** One for each entry, in the given order. */
    readonly results: (Version | DynamoError)[],
  ) {
    const [[key, first] = []] = errors;
    super(`${errors.size} of ${results.length} writes failed; the first is ${key}: ${first}`);
  }
}

/** The lock expired or was removed, so another client may have acquired it. */
export class LockLostError extends DynamoError {}
