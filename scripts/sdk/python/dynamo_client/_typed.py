"""Counters, sets, hashes and sorted sets, whose concurrent changes the cluster merges."""

import math
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from datetime import datetime
from numbers import Real
from typing import Any, Literal, Protocol, runtime_checkable

from ._batch import Operation
from ._bucket import write_many
from ._cluster import Cluster, Kind, Query, Request
from ._encoding import JSON, Duration, Key, check, from_json, milliseconds, to_datetime, to_json
from ._keyspace import Keyspace
from ._steps import Async, Steps, Sync, operation

READS = {"read", "describe", "length", "get", "has-members", "get-fields", "get-scores", "rank", "range"}


@runtime_checkable
class HasItems(Protocol):
    """A `Mapping`, or a similar type such as a pandas `Series`."""

    def items(self) -> object: ...


@dataclass(frozen=True)
class TypedEntry:
    """A typed value in a listing or multi-get. It is false if the key has no value."""

    key: str
    type: Literal["string", "set", "hash", "sorted-set"] | None
    value: Any
    """A `str` (also for a counter), a `set`, a `dict`, a list of members with their scores, or None."""
    expires_at: datetime | None

    def __bool__(self) -> bool:
        return self.type is not None


class BaseTypedBucket(Keyspace[TypedEntry]):
    def __init__(self, http: Any, cluster: Cluster, name: str, quorum: Query) -> None:
        check("a bucket's name", name, str, "a str")
        if not name.startswith("@"):
            raise ValueError(f"the name of a typed bucket begins with @, such as @{name}")
        super().__init__(http, cluster, name, quorum)

    @operation
    def run(self, key: Key, *commands: dict[str, Any], idempotency_key: str | None = None) -> Steps[list[Any]]:
        """Runs commands of the HTTP API atomically, such as `{"op": "increment"}`, and returns their JSON results."""
        for command in commands:
            check("each command", command, dict, "a dict")
        return self._commands(key, *commands, idempotency_key=idempotency_key)

    @operation
    def delete_many(self, keys: Iterable[Key], *, idempotency_key: str | None = None) -> Steps[None]:
        """Deletes any number of different keys, not atomically. If any delete fails, it raises `BatchFailed`."""
        if isinstance(keys, str | bytes) or not isinstance(keys, Iterable):
            raise TypeError(f"keys must be a list, not {type(keys).__name__}")
        deletes = (Operation.of(key, {"op": "delete"}, is_linearizable=False) for key in keys)
        yield from write_many(self, [replace(it, is_repeatable=False) for it in deletes], idempotency_key)

    def _commands(self, key: Key, *commands: dict[str, Any], idempotency_key: str | None = None) -> Steps[list[Any]]:
        # An Idempotency-Key is not enough: if the replicas that know it are unreachable, a retry counts twice.
        kind: Kind = "read" if all(command.get("op") in READS for command in commands) else "one-time write"
        headers, body = {"Content-Type": JSON.content_type}, JSON.encode({"commands": commands})
        request = Request(
            kind, "POST", self._path(key), self._quorum, "results", headers, body, idempotency_key=idempotency_key
        )
        return list((yield from self._cluster.send(request)).json["results"])

    def _listed(self, found: dict[str, Any]) -> TypedEntry:
        kind, expiry = found["type"], found.get("expires_at")
        value = DECODERS[kind](found["value"]) if kind else None
        return TypedEntry(from_json(found["key"]), kind, value, to_datetime(expiry) if expiry else None)


class TypedValue:
    def __init__(self, bucket: BaseTypedBucket, key: Key) -> None:
        self._bucket = bucket
        self._http = bucket._http
        self._key = key

    @operation
    def expire(self, ttl: Duration) -> Steps[bool]:
        """Sets the key's TTL, and returns whether the key exists."""
        return self._command("expire", expiry_ms=milliseconds(ttl))

    @operation
    def clear(self) -> Steps[bool]:
        """Deletes the whole value, and returns whether it existed."""
        return self._command("delete")

    def _command(self, op: str, **fields: object) -> Steps[Any]:
        given = {name: value for name, value in fields.items() if value is not None}
        return (yield from self._bucket._commands(self._key, {"op": op, **given}))[0]

    def _update(
        self, command: dict[str, Any], ttl: Duration | None, keep_ttl: bool, idempotency_key: str | None
    ) -> Steps[Any]:
        """Runs the command and sets the expiry atomically. Without `ttl`, the key keeps its expiry."""
        commands = [{name: value for name, value in command.items() if value is not None}]
        if ttl is not None:
            commands.append({"op": "expire", "expiry_ms": milliseconds(ttl), "only_if": "absent" if keep_ttl else None})
        return (yield from self._bucket._commands(self._key, *commands, idempotency_key=idempotency_key))[0]


class Collection(TypedValue):
    _type: str

    @operation
    def size(self) -> Steps[int]:
        return self._command("length", type=self._type)

    def _read(self) -> Steps[Any]:
        # `length` makes the node reject a value of another type.
        _, found = yield from self._bucket._commands(self._key, {"op": "length", "type": self._type}, {"op": "read"})
        return found["value"] if found else []


class BaseCounter(TypedValue):
    @operation
    def get(self) -> Steps[int]:
        """Returns the count, which is 0 for an absent key."""
        return int((yield from self._command("get")) or 0)

    @operation
    def increment(
        self, by: int = 1, *, ttl: Duration | None = None, keep_ttl: bool = False, idempotency_key: str | None = None
    ) -> Steps[int]:
        """Returns the new count."""
        return self._update({"op": "increment", "by": by}, ttl, keep_ttl, idempotency_key)


class BaseSet(Collection):
    _type = "set"

    @operation
    def members(self) -> Steps[set[str]]:
        return _members((yield from self._read()))

    @operation
    def contains(self, member: Key) -> Steps[bool]:
        return all((yield from self._command("has-members", members=[to_json(member)])))

    @operation
    def add(
        self, *members: Key, ttl: Duration | None = None, keep_ttl: bool = False, idempotency_key: str | None = None
    ) -> Steps[int]:
        """Returns how many of the members are new."""
        return self._update({"op": "add-members", "members": [*map(to_json, members)]}, ttl, keep_ttl, idempotency_key)

    @operation
    def remove(self, *members: Key) -> Steps[int]:
        """Returns how many of the members existed."""
        return self._command("remove-members", members=[*map(to_json, members)])


class BaseHash(Collection):
    _type = "hash"

    @operation
    def fields(self) -> Steps[dict[str, str]]:
        return _fields((yield from self._read()))

    @operation
    def get(self, field: Key) -> Steps[str | None]:
        [value] = yield from self._command("get-fields", fields=[to_json(field)])
        return None if value is None else from_json(value)

    @operation
    def set(
        self,
        fields: Mapping[str, str | bytes],
        *,
        ttl: Duration | None = None,
        keep_ttl: bool = False,
        idempotency_key: str | None = None,
    ) -> Steps[int]:
        """Sets these fields, keeps the others, and returns how many are new."""
        check("fields", fields, HasItems, "a mapping of names to values")
        pairs = [[to_json(name), to_json(value)] for name, value in fields.items()]
        return self._update({"op": "set-fields", "fields": pairs}, ttl, keep_ttl, idempotency_key)

    @operation
    def increment(
        self,
        field: Key,
        by: int = 1,
        *,
        ttl: Duration | None = None,
        keep_ttl: bool = False,
        idempotency_key: str | None = None,
    ) -> Steps[int]:
        """Returns the field's new count."""
        return self._update(
            {"op": "increment-field", "field": to_json(field), "by": by}, ttl, keep_ttl, idempotency_key
        )

    @operation
    def remove(self, *fields: Key) -> Steps[int]:
        """Returns how many of the fields existed."""
        return self._command("remove-fields", fields=[*map(to_json, fields)])


class BaseSortedSet(Collection):
    _type = "sorted-set"

    @operation
    def range(
        self,
        min: float = -math.inf,
        max: float = math.inf,
        *,
        reverse: bool = False,
        offset: int = 0,
        limit: int | None = None,
    ) -> Steps[list[tuple[str, float]]]:
        """Returns the members with `min <= score <= max` and their scores, lowest first."""
        pairs = yield from self._command(
            "range", min=_score(min), max=_score(max), reverse=reverse, offset=offset, limit=limit
        )
        return _scores(pairs)

    @operation
    def score(self, member: Key) -> Steps[float | None]:
        [score] = yield from self._command("get-scores", members=[to_json(member)])
        return None if score is None else float(score)

    @operation
    def rank(self, member: Key, *, reverse: bool = False) -> Steps[int | None]:
        """Returns the member's position, counted from 0."""
        return self._command("rank", member=to_json(member), reverse=reverse)

    @operation
    def add(
        self,
        scores: Mapping[str, float],
        *,
        ttl: Duration | None = None,
        keep_ttl: bool = False,
        idempotency_key: str | None = None,
    ) -> Steps[int]:
        """Sets the scores of these members, and returns how many members are new."""
        check("scores", scores, HasItems, "a mapping of members to scores")
        pairs = [[to_json(name), _score(score)] for name, score in scores.items()]
        return self._update({"op": "set-scores", "members": pairs}, ttl, keep_ttl, idempotency_key)

    @operation
    def increment(
        self,
        member: Key,
        by: float = 1,
        *,
        ttl: Duration | None = None,
        keep_ttl: bool = False,
        idempotency_key: str | None = None,
    ) -> Steps[float]:
        """Returns the new score. Unlike a counter, a score can lose a concurrent increment during a fault."""
        command = {"op": "increment-score", "member": to_json(member), "by": _score(by)}
        return float((yield from self._update(command, ttl, keep_ttl, idempotency_key)))

    @operation
    def remove(self, *members: Key) -> Steps[int]:
        """Returns how many of the members existed."""
        return self._command("remove-scores", members=[*map(to_json, members)])

    @operation
    def trim(self, keep: int, *, lowest: bool = False) -> Steps[int]:
        """Keeps the `keep` members with the highest or lowest scores, and returns how many were removed."""
        check("keep", keep, int, "an int")
        check("lowest", lowest, bool, "a bool")
        if keep < 0:
            raise ValueError(f"keep must not be negative, not {keep}")
        return self._command("remove-ranks", start=keep if lowest else 0, stop=-1 if lowest else -keep - 1)


def _members(found: Any) -> set[str]:
    return set(map(from_json, found))


def _fields(found: Any) -> dict[str, str]:
    pairs = found.items() if isinstance(found, dict) else found
    return {from_json(name): from_json(value) for name, value in pairs}


def _scores(found: Any) -> list[tuple[str, float]]:
    return [(from_json(member), float(score)) for member, score in found]


DECODERS: dict[str, Callable[[Any], object]] = {
    "string": from_json,
    "set": _members,
    "hash": _fields,
    "sorted-set": _scores,
}


def _score(score: float) -> float | str:
    check("a score", score, Real, "a number")
    return str(score) if math.isinf(score) else score


class Counter(BaseCounter, Sync):
    """A signed 64-bit counter."""


class AsyncCounter(BaseCounter, Async):
    """A signed 64-bit counter."""


class Set(BaseSet, Sync):
    """A set of strings."""


class AsyncSet(BaseSet, Async):
    """A set of strings."""


class Hash(BaseHash, Sync):
    """Named fields, each a string or a counter."""


class AsyncHash(BaseHash, Async):
    """Named fields, each a string or a counter."""


class SortedSet(BaseSortedSet, Sync):
    """Distinct members, ordered by their scores."""


class AsyncSortedSet(BaseSortedSet, Async):
    """Distinct members, ordered by their scores."""


class TypedBucket(BaseTypedBucket, Sync):
    """A bucket of typed values. An absent key behaves like an empty value of any type."""

    def counter(self, key: Key) -> Counter:
        return Counter(self, key)

    def set(self, key: Key) -> Set:
        return Set(self, key)

    def hash(self, key: Key) -> Hash:
        return Hash(self, key)

    def sorted_set(self, key: Key) -> SortedSet:
        return SortedSet(self, key)


class AsyncTypedBucket(BaseTypedBucket, Async):
    """A bucket of typed values. An absent key behaves like an empty value of any type."""

    def counter(self, key: Key) -> AsyncCounter:
        return AsyncCounter(self, key)

    def set(self, key: Key) -> AsyncSet:
        return AsyncSet(self, key)

    def hash(self, key: Key) -> AsyncHash:
        return AsyncHash(self, key)

    def sorted_set(self, key: Key) -> AsyncSortedSet:
        return AsyncSortedSet(self, key)
