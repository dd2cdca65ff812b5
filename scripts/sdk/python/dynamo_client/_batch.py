"""Splits many writes into batches, and retries each operation by the rules of a single write."""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from ._cluster import Backoff, Cluster, Query, Request, classify_problem, to_error
from ._encoding import JSON, Key, from_json, to_bytes, to_json
from ._errors import DynamoError, NotApplied, OutcomeUnknown, Unavailable
from ._steps import Steps

OPERATIONS_MAX = 1000  # A node's limit.
BYTES_MAX = 2**20  # A batch then needs no more time on the network than the largest single value.
UNRETRIED_BATCHES_MAX = 3  # One paused node fails one such batch. This many in a row indicate an outage.
# A node refuses the whole batch if one operation breaks any of the following rules.
KEY_BYTES_MAX = 1024
CONTEXTS_MAX = 16
CONTEXT_BYTES_MAX = 4096
ETAG = re.compile(r'"[0-9]+-[0-9a-fA-F]+"')


@dataclass
class Operation:
    key: str
    json: bytes
    is_repeatable: bool
    is_write: bool
    is_in_doubt: bool = False
    result: dict[str, Any] | DynamoError = field(
        default_factory=lambda: Unavailable("not sent, because the cluster was unavailable for an earlier batch")
    )

    @staticmethod
    def of(key: Key, fields: dict[str, object], is_linearizable: bool) -> Operation:
        if not 0 < len(to_bytes(key)) <= KEY_BYTES_MAX:
            raise ValueError(f"a key must have 1 to {KEY_BYTES_MAX} bytes, not {len(to_bytes(key))}")
        given = {name: value for name, value in fields.items() if value is not None}
        if not is_linearizable and ("if_match" in given or "only_if" in given):
            raise ValueError("only_if needs a linearizable bucket")
        if fault := _fault(given):
            raise ValueError(f"the entry {key!r} is invalid: {fault}")
        name = to_json(key)
        is_repeatable = not is_linearizable or "if_match" in given
        return Operation(from_json(name), JSON.encode({**given, "key": name}), is_repeatable, given["op"] != "check")

    def fail(self, error: DynamoError) -> None:
        if self.is_in_doubt and not isinstance(error, OutcomeUnknown):
            error = to_error(str(error), error.code, in_doubt=True, is_temporary=False)
        self.result = error


def body_of(operations: list[Operation]) -> bytes:
    return b'{"operations":[%s]}' % b",".join(it.json for it in operations)


def write_all(
    cluster: Cluster, path: str, quorum: Query, operations: list[Operation], idempotency_key: str | None
) -> Steps[None]:
    """Sets the result of each operation."""
    keys: set[str] = set()
    for operation in operations:
        if operation.key in keys:
            raise ValueError(f"the key {operation.key!r} is given twice")
        keys.add(operation.key)
    failed = 0  # Consecutive batches.
    for batch in _split(operations):
        headers = {"Content-Type": JSON.content_type}
        request = Request("one-time write", "POST", path, quorum, "results", headers, idempotency_key=idempotency_key)
        yield from _write(cluster, request, batch)
        failed = failed + 1 if all(isinstance(it.result, Unavailable | OutcomeUnknown) for it in batch) else 0
        was_retried = all(it.is_repeatable for it in batch) or any(isinstance(it.result, Unavailable) for it in batch)
        if failed >= (1 if was_retried else UNRETRIED_BATCHES_MAX):
            return  # Each further batch would take a whole retry period to fail, or have an unknown outcome.


def _fault(fields: dict[str, Any]) -> str | None:
    if not 0 < fields.get("expiry_ms", 1) < 2**64:
        return "its ttl must be above 0 and below 2**64 milliseconds"
    if "if_match" in fields and not ETAG.fullmatch(fields["if_match"]):
        return "its only_if must have an ETag from a read or write"
    if fields.get("context") == "":
        return "its context is empty, as after a commit or a renewal; pass that version as only_if instead"
    contexts = fields.get("context", "").split(",")
    if len(contexts) > CONTEXTS_MAX or not all(it.isascii() and len(it) <= CONTEXT_BYTES_MAX for it in contexts):
        return "its context must come from a read or write"
    return None


def _split(operations: list[Operation]) -> Iterator[list[Operation]]:
    batch: list[Operation] = []
    size = 0
    for operation in operations:
        if batch and (len(batch) == OPERATIONS_MAX or size + len(operation.json) > BYTES_MAX):
            yield batch
            batch, size = [], 0
        batch.append(operation)
        size += len(operation.json)
    if batch:
        yield batch


def _write(cluster: Cluster, request: Request, pending: list[Operation]) -> Steps[None]:
    backoff = Backoff(cluster.retry_for)
    while True:
        request.kind = "repeatable write" if all(it.is_repeatable for it in pending) else "one-time write"
        request.body = body_of(pending)
        earlier = request.in_doubt
        try:
            results = (yield from cluster.send(request)).json["results"]
            if len(results) != len(pending):
                raise OutcomeUnknown(f"the node returned {len(results)} results for {len(pending)} operations")
        except DynamoError as error:
            if isinstance(error, NotApplied) and error.code == "not-found":
                error = NotApplied(f"batch writes need nodes of release 0.1.6 or later: {error}", error.code)
            for operation in pending:
                operation.fail(error)
            return
        again, retry_after = [], 0.0
        for operation, result in zip(pending, results):
            if result["status"] == 204:
                operation.result = result
                continue
            failure = classify_problem(result["status"], result["problem"])
            operation.is_in_doubt |= failure.may_have_applied or request.in_doubt > earlier
            operation.fail(to_error(failure.message, failure.code, operation.is_in_doubt, failure.is_temporary))
            if failure.is_temporary and (operation.is_repeatable or not operation.is_in_doubt):
                again.append(operation)
                retry_after = max(retry_after, failure.retry_after)
        request.in_doubt += any(operation.is_in_doubt for operation in again)
        if len(again) < len(pending):  # A slow node may need many requests for one batch.
            backoff = Backoff(cluster.retry_for)
        if not (again and (yield from backoff.pause(retry_after))):
            return
        pending = again
