"""The requests that read or write several keys of one group atomically."""

from typing import Any

from ._batch import Operation, body_of
from ._cluster import Kind, Request
from ._encoding import JSON, Key, normalize, to_json
from ._errors import NotApplied
from ._keyspace import Keyspace
from ._steps import Steps


def check_bucket(name: str) -> None:
    if not name.startswith(":+"):
        raise ValueError(f"snapshots and commits need a linearizable grouped bucket, such as :+bank, not {name}")


def read_snapshot(bucket: Keyspace[Any], keys: list[Key]) -> Steps[list[dict[str, Any]]]:
    """Returns one object for each key. A node refuses repeated keys, so each is requested once."""
    names = [normalize(key) for key in keys]
    wanted = list(dict.fromkeys(names))
    if not wanted:
        return []
    headers, body = {"Content-Type": JSON.content_type}, JSON.encode({"keys": [to_json(key) for key in wanted]})
    query = {**bucket._quorum, "snapshot": "true"}
    request = Request("read", "POST", f"/v1/get/{bucket._segment}", query, "objects", headers, body)
    objects = (yield from bucket._cluster.send(request)).json["objects"]
    if len(objects) != len(wanted):
        raise NotApplied(f"the node returned {len(objects)} objects for a snapshot of {len(wanted)} keys")
    found = dict(zip(wanted, objects))
    return [found[name] for name in names]


def send_commit(bucket: Keyspace[Any], operations: list[Operation], idempotency_key: str | None) -> Steps[list[str]]:
    """Returns the ETag of each put."""
    if not operations:
        return []
    path, headers = f"/v1/commit/{bucket._segment}", {"Content-Type": JSON.content_type}
    request = Request(_kind(operations), "POST", path, bucket._quorum, "etags", headers, body_of(operations))
    request.idempotency_key = idempotency_key
    etags: list[str] = (yield from bucket._cluster.send(request)).json["etags"]
    return etags


def _kind(operations: list[Operation]) -> Kind:
    writes = [operation for operation in operations if operation.is_write]
    if not writes:
        return "read"
    # The first attempt replaces the version that a write requires. The version that a check requires can match twice.
    return "versioned write" if any(write.is_repeatable for write in writes) else "one-time write"
