"""Buckets of objects, both always-writable and linearizable."""

import sys
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterable, Mapping
from contextlib import closing
from copy import deepcopy
from dataclasses import KW_ONLY, dataclass, field, replace
from datetime import datetime
from functools import cached_property
from typing import Any, Literal, TypeVar

from ._batch import Operation, write_all
from ._cluster import Cluster, Kind, Query, Request
from ._commit import check_bucket, read_snapshot, send_commit
from ._encoding import (
    JSON,
    Codec,
    Duration,
    Key,
    check,
    from_json,
    milliseconds,
    normalize,
    seconds,
    to_bytes,
    to_datetime,
    to_json,
)
from ._errors import BatchFailed, ConditionFailed, Conflict, DynamoError, NotFound, Undecodable
from ._indexes import Direction, Indexes, Scalar, conditions
from ._keyspace import Keyspace, Page
from ._pool import Lane
from ._steps import Async, Emit, Steps, Stream, Sync, operation, stream
from ._turns import Turn

T = TypeVar("T")
Merge = Callable[[list[T]], T]


@dataclass(frozen=True)
class Version:
    """The state of a key after a read or write."""

    context: str = field(repr=False)
    """Pass it to the next write, to replace what was seen. Empty after a renewal or a commit."""
    etag: str | None
    """Set if the bucket is linearizable and the key has a value."""

    @property
    def fencing_token(self) -> int:
        """Increases with every write of the key."""
        if self.etag is None:
            raise ValueError("only a value in a linearizable bucket has a fencing token")
        return int(self.etag.strip('"').partition("-")[0])


Condition = Version | Literal["absent", "present"]


@dataclass(frozen=True)
class Entry[T](Version):
    """The result of a read. It is false if the key has no value."""

    key: str
    siblings: list[T]
    expires_at: datetime | None
    """When the last sibling expires."""
    _merge: Merge[T] | None = field(repr=False, compare=False)
    term: tuple[Scalar, ...] = field(default=(), repr=False, compare=False)
    """In the results of `find`: the matching values of the index's fields."""
    expiries: tuple[datetime | None, ...] = field(default=(), repr=False, compare=False)
    """When each sibling expires."""

    def __bool__(self) -> bool:
        return bool(self.siblings)

    @cached_property
    def value(self) -> T | None:
        """The value, or None. Siblings are merged with the bucket's function; without one, they raise `Conflict`."""
        return self._merged(self._merge) if self else None

    def _merged(self, merge: Merge[T] | None) -> T:
        if len(self.siblings) == 1:
            return self.siblings[0]
        if merge is None:
            raise Conflict(f"{self.key!r} has {len(self.siblings)} siblings; pass a merge function")
        value = merge(self.siblings)
        if value is None:  # The caller would take the key for absent, and overwrite all siblings.
            raise TypeError("the merge function returned None; it must return the merged value")
        return value


@dataclass(frozen=True)
class Put[T]:
    """An entry of `put_many`, `commit` or `transact`, with the options of `put`."""

    key: Key
    value: T
    _: KW_ONLY
    context: str | None = None
    only_if: Condition | None = None
    ttl: Duration | None = None


@dataclass(frozen=True)
class Delete:
    """An entry of `delete_many`, `commit` or `transact`, with the options of `delete`."""

    key: Key
    _: KW_ONLY
    context: str | None = None
    only_if: Condition | None = None


@dataclass(frozen=True)
class Check:
    """An entry of `commit` that requires a condition or a context to hold, and leaves its key unchanged."""

    key: Key
    _: KW_ONLY
    context: str | None = None
    only_if: Condition | None = None


Writes = Mapping[Any, T] | Iterable[tuple[Key, T] | Put[T] | Delete]
W = TypeVar("W", bound=Writes[Any])


class BaseBucket[T](Keyspace[Entry[T]]):
    def __init__(
        self,
        http: Any,
        cluster: Cluster,
        name: str,
        quorum: Query,
        codec: Codec[T],
        merge: Merge[T] | None,
        on_undecodable: Callable[[Undecodable], object] | None,
    ) -> None:
        check("a bucket's name", name, str, "a str")
        if not all(hasattr(codec, part) for part in ("content_type", "encode", "decode")):
            raise TypeError(f"codec must be BYTES, TEXT, JSON or a Codec, not {codec!r}")
        check("merge", merge, Callable | None, "a function")
        check("on_undecodable", on_undecodable, Callable | None, "a function")
        if name.startswith("@"):
            raise ValueError(f"{name} holds typed values; open it with typed()")
        super().__init__(http, cluster, name, quorum)
        self._codec = codec
        self._merge = merge
        self._on_undecodable = on_undecodable
        self._is_linearizable = name.startswith(":")
        self._indexes = Indexes(cluster, self._segment, quorum)

    @operation
    def get(self, key: Key) -> Steps[Entry[T]]:
        """Reads a key. Even the entry of an absent key has a context for the next write."""
        return self._get(key)

    @operation
    def put(
        self,
        key: Key,
        value: T,
        *,
        context: str | None = None,
        only_if: Condition | None = None,
        ttl: Duration | None = None,
        idempotency_key: str | None = None,
    ) -> Steps[Version]:
        """Replaces the values that `context` covers. By default, a bucket keeps all others as siblings."""
        body, expiry = self._encode(value), _expiry(ttl)
        return self._write(
            "PUT", key, body, context=context, only_if=only_if, expiry=expiry, idempotency_key=idempotency_key
        )

    @operation
    def delete(
        self,
        key: Key,
        *,
        context: str | None = None,
        only_if: Condition | None = None,
        idempotency_key: str | None = None,
    ) -> Steps[Version]:
        """Deletes the values that `context` covers, or else all that the node finds."""
        return self._write("DELETE", key, context=context, only_if=only_if, idempotency_key=idempotency_key)

    @operation
    def put_many(
        self,
        entries: Mapping[str, T] | Mapping[bytes, T] | Iterable[tuple[Key, T] | Put[T]],
        *,
        ttl: Duration | None = None,
        idempotency_key: str | None = None,
    ) -> Steps[list[Version]]:
        """Puts any number of different keys, not atomically. If any put fails, it raises `BatchFailed`."""
        check("entries", entries, Iterable, "a mapping or a list")
        operations = []
        for entry in entries.items() if isinstance(entries, Mapping) else entries:
            if isinstance(entry, tuple | list) and len(entry) == 2:
                entry = Put(*entry)
            if not isinstance(entry, Put):
                raise TypeError(f"each entry must be a (key, value) pair or a Put, not {type(entry).__name__}")
            operations.append(self._operation(entry, ttl))
        return write_many(self, operations, idempotency_key)

    @operation
    def delete_many(self, keys: Iterable[Key | Delete], *, idempotency_key: str | None = None) -> Steps[list[Version]]:
        """Deletes any number of different keys, not atomically. If any delete fails, it raises `BatchFailed`."""
        entries = (key if isinstance(key, Delete) else Delete(key) for key in _key_list(keys))
        return write_many(self, [self._operation(entry) for entry in entries], idempotency_key)

    @operation
    def renew(self, key: Key, ttl: Duration, *, only_if: Condition | None = None) -> Steps[Version]:
        """Keeps the value for at least `ttl` from now. Raises `NotFound` if there is none."""
        return self._write("PATCH", key, only_if=only_if, expiry=_expiry(seconds(ttl)))

    @operation
    def update(
        self,
        key: Key,
        change: Callable[[T], T],
        merge: Merge[T] | None = None,
        *,
        default: T | None = None,
        ttl: Duration | None = None,
        keep_ttl: bool = False,
    ) -> Steps[T]:
        """Reads the key, merges its siblings, and stores and returns `change(value)`.

        An absent key starts from `default`, or else raises `NotFound`. In a linearizable bucket, the write is a
        compare-and-set. `change` runs again only if its previous result was certainly not stored.
        With `keep_ttl`, an existing expiry stays, and `ttl` applies only if there is none.
        """
        check("change", change, Callable, "a function")
        check("merge", merge, Callable | None, "a function")
        contested = [normalize(key)] if self._is_linearizable else []
        with self._turn(contested) as turn:
            yield from turn.take()
            while True:
                entry = yield from self._get(key)
                if entry:
                    value = change(entry._merged(merge or self._merge))
                elif default is not None:
                    value = change(deepcopy(default))
                else:
                    raise NotFound(f"{key!r} has no value; pass a default to create it")
                if value is None:  # As in `lambda cart: cart.append(item)`, which would erase the cart.
                    raise TypeError("the change function returned None; it must return the new value")
                context, only_if = (None, entry) if self._is_linearizable else (entry.context, None)
                expiry = _expiry(ttl)
                if keep_ttl and entry and (entry.expires_at or ttl is None):
                    expiry = _kept_expiry(entry)
                try:
                    yield from self._write(
                        "PUT", key, self._encode(value), context=context, only_if=only_if, expiry=expiry
                    )
                    return value
                except ConditionFailed, Conflict:  # Other writers were faster, or have added too many siblings.
                    if not (yield from turn.retry(contested)):
                        raise

    @operation
    def snapshot(self, keys: Iterable[Key]) -> Steps[list[Entry[T]]]:
        """Reads up to 32 keys of one group at one instant, and returns one entry for each, in the same order."""
        return self._snapshot(_key_list(keys))

    @operation
    def commit(self, *operations: Put[T] | Delete | Check, idempotency_key: str | None = None) -> Steps[list[Version]]:
        """Applies up to 32 operations on different keys of one group atomically. Returns one version for each put.

        If any condition fails, nothing changes, and it raises `ConditionFailed`.
        """
        check_bucket(self.name)
        for entry in operations:
            check("each operation", entry, Put | Delete | Check, "a Put, a Delete or a Check")
        etags = yield from send_commit(self, [self._operation(entry) for entry in operations], idempotency_key)
        return [Version("", etag) for etag in etags]

    @operation
    def transact(self, keys: Iterable[Key], change: Callable[[dict[Any, T]], W]) -> Steps[W]:
        """Takes a snapshot, and commits and returns `change(values)` on the condition that none of `keys` has changed.

        `values` has the keys as they were given, and omits those that are absent. `change` returns a mapping of new
        values, or a list of pairs, `Put`s and `Delete`s. Other keys of the group may be created, but not replaced.
        A put keeps the expiry that was read, unless it has a `ttl`.
        `change` runs again only if its previous result was certainly not stored.
        """
        check("change", change, Callable, "a function")
        given = _key_list(keys)
        with self._turn(map(normalize, given)) as turn:
            yield from turn.take()
            while True:
                entries = yield from self._snapshot(given)
                values = {key: entry.siblings[0] for key, entry in zip(given, entries) if entry}
                present = set(values)
                result = change(values)
                if result is values and not present <= set(values):  # The caller would take the key for deleted.
                    raise ValueError(
                        "the change function removed a key from its argument; return a Delete to delete it"
                    )
                read = {entry.key: entry for entry in entries}
                operations = [
                    self._operation(it, read=read.get(normalize(it.key))) for it in _conditional(result, read)
                ]
                try:
                    yield from send_commit(self, operations, None)
                    return result
                except ConditionFailed as error:
                    failed = [operations[position].key for position in error.failed]
                    if failed and not any(key in read for key in failed):  # Another run would write the same keys.
                        message = f"{failed[0]!r} already has a value; to replace it, add it to the keys of transact"
                        raise ConditionFailed(message, error.code) from error
                    written = {it.key for it in operations if it.is_write}
                    if not (yield from turn.retry(written.intersection(failed))):
                        raise

    def _turn(self, keys: Iterable[str]) -> closing[Turn]:
        return closing(Turn(self._http.pool(), self.name, keys, self._cluster.retry_for))

    def _snapshot(self, keys: list[Key]) -> Steps[list[Entry[T]]]:
        check_bucket(self.name)
        # `on_undecodable` does not apply, because a snapshot must not leave out a key.
        return [self._decoded(found) for found in (yield from read_snapshot(self, keys))]

    def _operation(
        self, entry: Put[T] | Delete | Check, ttl: Duration | None = None, read: Entry[T] | None = None
    ) -> Operation:
        fields: dict[str, object] = {"op": "check" if isinstance(entry, Check) else "delete"}
        if isinstance(entry, Put):
            value, expiry = b64encode(self._encode(entry.value)).decode(), ttl if entry.ttl is None else entry.ttl
            fields = {"op": "put", "value": value, "content_type": self._codec.content_type, **_expiry(expiry)}
            if read and expiry is None:
                fields.update(_kept_expiry(read))
        check("context", entry.context, str | None, "a str, such as entry.context")
        headers = _condition_headers(entry.only_if)
        tag = headers.get("If-Match")
        condition = {"if_match": tag} if tag != "*" else {"only_if": "present"}
        if "If-None-Match" in headers:
            condition = {"only_if": "absent"}
        return Operation.of(entry.key, {**fields, **condition, "context": entry.context}, self._is_linearizable)

    def _encode(self, value: T) -> bytes:
        body = self._codec.encode(value)
        check("the result of the codec's encode function", body, bytes | str, "bytes")
        return to_bytes(body)

    def _get(self, key: Key, lane: Lane = "ordinary") -> Steps[Entry[T]]:
        request = Request("read", "GET", self._path(key), self._quorum, "dynamo-context", lane=lane)
        reply = yield from self._cluster.send(request)
        status, headers = reply.http.status, reply.http.headers
        if status == 300:
            return self._entry({**reply.json, "key": to_json(key)})
        siblings = [self._codec.decode(reply.http.content)] if status == 200 else []
        name, expiry = normalize(key), _to_expiry(headers.get("dynamo-expires-at"))
        expiries = (expiry,) if siblings else ()
        return Entry(headers["dynamo-context"], headers.get("etag"), name, siblings, expiry, self._merge, (), expiries)

    @operation
    def create_index(self, name: str, fields: Iterable[str], *, wait: bool = True) -> Steps[None]:
        """Indexes fields such as `address.city` or `tags[]`, and waits until `find` works. Repeating it is harmless."""
        if isinstance(fields, str):
            raise TypeError("fields must be a list of paths")
        yield from self._indexes.change("PUT", name, JSON.encode({"fields": list(fields)}))
        if wait:
            yield from self._indexes.wait_for_build(name)

    @operation
    def drop_index(self, name: str) -> Steps[None]:
        """Drops an index, if it exists."""
        return self._indexes.change("DELETE", name)

    @operation
    def indexes(self) -> Steps[dict[str, list[str]]]:
        """Returns the fields of each index, by its name."""
        return self._indexes.all()

    @stream
    def find(
        self,
        index: str,
        *equal: Scalar,
        start: Scalar | None = None,
        below: Scalar | None = None,
        prefix: str | None = None,
        order: Direction = "asc",
        limit: int | None = None,
    ) -> Stream[Entry[T]]:
        """Iterates over the entries whose leading fields are `equal`. The bounds apply to the next field."""
        check("limit", limit, int | None, "an int")
        wanted = conditions(equal, start, below, prefix, order)
        left, cursor = sys.maxsize if limit is None else limit, None
        while left:
            found, cursor = yield from self._indexes.fetch(index, wanted, left, cursor)
            for entry in map(self._listed, found):
                if entry is not None:
                    left -= 1
                    yield Emit(entry)
            if cursor is None:
                return

    @operation
    def find_page(
        self,
        index: str,
        *equal: Scalar,
        start: Scalar | None = None,
        below: Scalar | None = None,
        prefix: str | None = None,
        order: Direction = "asc",
        limit: int = 100,
        cursor: str | None = None,
    ) -> Steps[Page[Entry[T]]]:
        """Returns the next `limit` results of `find`. Only the last page has fewer, and it may be empty."""
        check("limit", limit, int, "an int")
        check("cursor", cursor, str | None, "a str")
        wanted = conditions(equal, start, below, prefix, order)
        entries: list[Entry[T]] = []
        while True:
            found, cursor = yield from self._indexes.fetch(index, wanted, limit - len(entries), cursor)
            entries += [entry for entry in map(self._listed, found) if entry is not None]
            if cursor is None or len(entries) >= limit:
                return Page(entries, cursor)

    def _listed(self, found: dict[str, Any]) -> Entry[T] | None:
        try:
            return self._decoded(found)
        except Undecodable as error:
            if self._on_undecodable is None:
                raise
            self._on_undecodable(error)
            return None

    def _decoded(self, found: dict[str, Any]) -> Entry[T]:
        try:
            return self._entry(found)
        except Exception as cause:
            key = from_json(found["key"])
            error = Undecodable(f"cannot decode the value of {key!r} in {self.name}: {cause}")
            error.key = key
            raise error from cause

    def _entry(self, found: dict[str, Any]) -> Entry[T]:
        siblings = [self._codec.decode(b64decode(sibling["value"])) for sibling in found["siblings"]]
        expiries = tuple(_to_expiry(sibling.get("expires_at")) for sibling in found["siblings"])
        key, term = from_json(found["key"]), tuple(found.get("term", ()))
        return Entry(found["context"], found.get("etag"), key, siblings, _latest(expiries), self._merge, term, expiries)

    def _write(
        self,
        method: str,
        key: Key,
        body: bytes | None = None,
        *,
        context: str | None = None,
        only_if: Condition | None = None,
        expiry: Query | None = None,
        idempotency_key: str | None = None,
        lane: Lane = "ordinary",
    ) -> Steps[Version]:
        check("context", context, str | None, "a str, such as entry.context")
        headers = _condition_headers(only_if)
        if context is not None:
            headers["Dynamo-Context"] = context
        if body is not None:
            headers["Content-Type"] = self._codec.content_type
        # An ETag can match only once. Any other condition can become true again between two attempts.
        has_etag = isinstance(only_if, Version) and only_if.etag is not None
        unversioned: Kind = "one-time write" if self._is_linearizable else "repeatable write"
        query = {**self._quorum, **(expiry or {})}
        request = Request(
            "versioned write" if has_etag else unversioned,
            method,
            self._path(key),
            query,
            "dynamo-receipt",
            headers,
            body,
            lane=lane,
            idempotency_key=idempotency_key,
        )
        stored = (yield from self._cluster.send(request)).http.headers
        return Version(stored.get("dynamo-context", ""), stored.get("etag"))


class Bucket(BaseBucket[T], Sync):
    """A bucket of objects. `Client.bucket` opens it."""


class AsyncBucket(BaseBucket[T], Async):
    """A bucket of objects. `AsyncClient.bucket` opens it."""


def write_many(bucket: Keyspace[Any], operations: list[Operation], idempotency_key: str | None) -> Steps[list[Version]]:
    yield from write_all(bucket._cluster, f"/v1/write/{bucket._segment}", bucket._quorum, operations, idempotency_key)
    results: list[Any] = [
        Version(it.result.get("context", ""), it.result.get("etag")) if isinstance(it.result, dict) else it.result
        for it in operations
    ]
    if errors := {it.key: it.result for it in operations if isinstance(it.result, DynamoError)}:
        key, first = next(iter(errors.items()))
        error = BatchFailed(f"{len(errors)} of {len(results)} writes failed; the first is {key!r}: {first}")
        error.errors, error.results = errors, results
        raise error
    return results


def _key_list[T](keys: Iterable[T]) -> list[T]:
    if isinstance(keys, str | bytes) or not isinstance(keys, Iterable):
        raise TypeError(f"keys must be a list, not {type(keys).__name__}")
    return list(keys)


def _conditional[T](writes: Writes[T], read: Mapping[str, Version]) -> list[Put[T] | Delete | Check]:
    """Makes `writes` depend on every key in `read`. Without writes, there is nothing to commit."""
    check("the result of the change function", writes, Iterable, "a mapping or a list of writes")
    operations: list[Put[T] | Delete | Check] = []
    unwritten = dict(read)
    for write in writes.items() if isinstance(writes, Mapping) else writes:
        if isinstance(write, tuple | list) and len(write) == 2:
            write = Put(*write)
        if not isinstance(write, Put | Delete):
            raise TypeError(f"each write must be a (key, value) pair, a Put or a Delete, not {type(write).__name__}")
        key = normalize(write.key)
        if isinstance(write, Put) and isinstance(write.value, Put | Delete):
            raise TypeError(f"the value of {key!r} is a {type(write.value).__name__}; return those in a list")
        if write.only_if is not None or write.context is not None:
            raise ValueError(f"the write of {key!r} must have no only_if or context, because transact sets them")
        if isinstance(write, Delete) and key not in read:
            raise ValueError(f"to delete {key!r}, add it to the keys of transact")
        # To the function, a key that was not read looks absent, so its write must not replace a value.
        operations.append(replace(write, only_if=read.get(key, "absent")))
        unwritten.pop(key, None)
    return [*operations, *(Check(key, only_if=version) for key, version in unwritten.items())] if operations else []


def _condition_headers(condition: Condition | None) -> dict[str, str]:
    match condition:
        case None:
            return {}
        case Version(etag=str(etag)):
            return {"If-Match": etag}
        case "absent" | Version():
            return {"If-None-Match": "*"}
        case "present":
            return {"If-Match": "*"}
    raise ValueError('only_if must be "absent", "present", or the result of a read or write')


def _expiry(ttl: Duration | None) -> Query:
    return {} if ttl is None else {"expiry_ms": milliseconds(ttl)}


def _kept_expiry[T](entry: Entry[T]) -> Query:
    """Without `never`, the bucket's default expiry would apply to a value that had none."""
    return {"expires_at": entry.expires_at.isoformat() if entry.expires_at else "never"}


def _to_expiry(text: str | None) -> datetime | None:
    return None if text is None else to_datetime(text)


def _latest(expiries: tuple[datetime | None, ...]) -> datetime | None:
    return None if None in expiries else max(filter(None, expiries), default=None)
