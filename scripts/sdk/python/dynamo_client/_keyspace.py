"""What all kinds of bucket have: listings, multi-gets, settings and a change feed."""

import re
import sys
from abc import ABC, abstractmethod
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from numbers import Real
from typing import Any, Literal, TypeVar
from urllib.parse import unquote_to_bytes

from ._cluster import Cluster, Query, Request
from ._encoding import JSON, Key, Stop, check, check_stop, from_json, milliseconds, to_bytes, to_json, to_segment
from ._pool import Lane
from ._steps import Emit, Steps, Stream, operation, stream

T = TypeVar("T")
Order = Literal["asc", "desc", "ring"]

BATCH_KEYS = 300  # Even the longest keys, fully escaped, then fit into a request of 2 MiB.
PAGE_KEYS = 1000  # The most that a node returns.
PROFILE_SETTINGS = ("reconciliation", "r", "w")  # A profile selects their defaults.
LONG_POLL_SECONDS = 2  # Short, because it adds to the time for which a paused node delays a consumer.


@dataclass(frozen=True)
class Changes:
    """A page of the change feed. Process the keys first, then save the cursor."""

    keys: list[str]
    cursor: str
    more: bool
    missing: int
    """How many members' logs could not be read. Later pages report their entries."""


@dataclass(frozen=True)
class Page[E]:
    """A page of a range or of a query."""

    entries: list[E]
    cursor: str | None
    """URL-safe. Pass it with the same conditions to get the next page. None at the end."""


class Keyspace[E](ABC):
    def __init__(self, http: Any, cluster: Cluster, name: str, quorum: Query) -> None:
        self.name = name
        self._http = http
        self._cluster = cluster
        self._quorum = quorum
        self._segment = to_segment(name)

    @stream
    def keys(
        self,
        prefix: Key = "",
        *,
        start: Key | None = None,
        below: Key | None = None,
        order: Order = "asc",
        limit: int | None = None,
    ) -> Stream[str]:
        """Iterates over the keys with `start <= key < below`, fetching pages as needed."""
        return self._list(range_query(prefix, start, below, order), limit, "keys", from_json)

    @operation
    def get_many(self, keys: Iterable[Key]) -> Steps[list[E]]:
        """Returns one entry for each key, in the same order. The entries are not a snapshot."""
        if isinstance(keys, str | bytes):
            raise TypeError("get_many takes a list of keys")
        wanted = [to_json(key) for key in keys]
        entries: list[E | None] = []
        while batch := wanted[len(entries) : len(entries) + BATCH_KEYS]:
            headers, body = {"Content-Type": JSON.content_type}, JSON.encode({"keys": batch})
            request = Request("read", "POST", f"/v1/get/{self._segment}", self._quorum, "objects", headers, body)
            entries += map(self._listed, (yield from self._cluster.send(request)).json["objects"])
        return [entry for entry in entries if entry is not None]

    @stream
    def entries(
        self,
        prefix: Key = "",
        *,
        start: Key | None = None,
        below: Key | None = None,
        order: Order = "asc",
        limit: int | None = None,
    ) -> Stream[E]:
        """Like `keys`, but with the values."""
        query = {**range_query(prefix, start, below, order), "values": "true"}
        return self._list(query, limit, "objects", self._listed)

    @operation
    def page(
        self,
        prefix: Key = "",
        *,
        start: Key | None = None,
        below: Key | None = None,
        order: Order = "asc",
        limit: int = 100,
        cursor: str | None = None,
    ) -> Steps[Page[E]]:
        """Returns the next `limit` entries of a range. Only the last page has fewer, and it may be empty."""
        check("limit", limit, int, "an int")
        query = {**range_query(prefix, start, below, order), "values": "true"}
        after = _from_cursor(cursor)
        entries: list[E] = []
        while True:
            found, after = yield from self._fetch(query, limit - len(entries), after, "objects")
            entries += [entry for entry in map(self._listed, found) if entry is not None]
            if after is None or len(entries) >= limit:
                return Page(entries, None if after is None else urlsafe_b64encode(after).decode().rstrip("="))

    @operation
    def settings(self) -> Steps[dict[str, Any]]:
        """Returns the bucket's settings, with the field names of the HTTP API."""
        return self._settings()

    @operation
    def configure(self, /, **changes: object) -> Steps[dict[str, Any]]:
        """Changes these settings, keeps the others, and returns all of them. It can undo a concurrent change."""
        current = yield from self._settings()
        if changes.get("profile", current["profile"]) != current["profile"]:
            current = {name: value for name, value in current.items() if name not in PROFILE_SETTINGS}
        headers, body = {"Content-Type": JSON.content_type}, JSON.encode({**current, **changes})
        path = f"/v1/buckets/{self._segment}"
        request = Request("repeatable write", "PUT", path, {}, "profile", headers, body, takes_timeout=False)
        return (yield from self._cluster.send(request)).json

    @operation
    def cursor(self) -> Steps[str]:
        """Returns the current position of the change feed."""
        return (yield from self._changes({}, 0)).cursor

    @stream
    def changes(
        self, cursor: str, *, prefix: Key = "", follow: bool = True, stop: Stop | None = None
    ) -> Stream[Changes]:
        """Iterates over the feed's pages, which may be empty, until `stop` is set.

        With `follow=False`, it also stops at the end of the feed.
        """
        if not (isinstance(cursor, str) and cursor):
            raise TypeError("the cursor must be a non-empty string, from cursor() or from a page")
        check_stop(stop)
        while not (stop and stop.is_set()):
            query: Query = {"cursor": cursor, "prefix": to_bytes(prefix) or None, "limit": PAGE_KEYS}
            page = yield from self._changes(query, LONG_POLL_SECONDS if follow else 0)
            yield Emit(page)
            if not (follow or page.more):
                return
            cursor = page.cursor

    def _changes(self, query: Query, wait: float) -> Steps[Changes]:
        query = {**query, "wait_ms": milliseconds(wait)}
        lane: Lane = "long poll" if wait else "ordinary"
        request = Request("read", "GET", f"/v1/changes/{self._segment}", query, "cursor", long_poll=wait, lane=lane)
        # A node behind a network partition sees few logs, so an incomplete last page is checked with the others.
        # If two nodes reach a majority of every replica set, the missing members are probably down.
        incomplete: list[Changes] = []
        with_quorum: list[Changes] = []
        for node in self._cluster.rotation():
            body = (yield from self._cluster.send(request, preferred=node)).json
            page = Changes([from_json(key) for key in body["keys"]], body["cursor"], body["more"], body["missing"])
            if wait or page.more or not page.missing:
                return page
            (with_quorum if body.get("has_quorum") else incomplete).append(page)
            if len(with_quorum) == 2:
                break
        return min(with_quorum or incomplete, key=lambda page: page.missing)

    def _list(self, query: Query, limit: int | None, field: str, decode: Callable[[Any], T | None]) -> Stream[T]:
        check("limit", limit, Real | None, "an int")
        left, after = sys.maxsize if limit is None else limit, None
        while left:
            found, after = yield from self._fetch(query, left, after, field)
            for item in map(decode, found):
                if item is not None:
                    left -= 1
                    yield Emit(item)
            if after is None:
                return

    def _fetch(
        self, query: Query, limit: int, after: bytes | None, field: str
    ) -> Steps[tuple[list[Any], bytes | None]]:
        """Returns one response's items, and the key after which the listing continues."""
        query = {**query, **self._quorum, "limit": min(limit, PAGE_KEYS), "after": after}
        page = (yield from self._cluster.send(Request("read", "GET", f"/v1/kv/{self._segment}", query, field))).json
        return page[field], unquote_to_bytes(page["next"]) if page["more"] else None

    @abstractmethod
    def _listed(self, found: dict[str, Any]) -> E | None:
        """Decodes an object of a listing or multi-get. None leaves it out."""

    def _settings(self) -> Steps[dict[str, Any]]:
        # Each node answers from its own copy, which may lack the latest change.
        request = Request("read", "GET", f"/v1/buckets/{self._segment}", {}, "profile", takes_timeout=False)
        copies = []
        for node in self._cluster.rotation():
            copies.append((yield from self._cluster.send(request, preferred=node)).json)
        return max(copies, key=lambda copy: copy["version"])

    def _path(self, key: Key) -> str:
        return f"/v1/kv/{self._segment}/{to_segment(key)}"


def range_query(prefix: Key, start: Key | None, below: Key | None, order: Order) -> Query:
    bounds = {"prefix": prefix, "from": start, "below": below}
    encoded = {name: to_bytes(key) for name, key in bounds.items() if key is not None}
    encoded = {name: key for name, key in encoded.items() if key or name == "below"}
    return {**encoded, "order": None if order == "ring" else order}


def quorum_query(r: int | None, w: int | None, strict: bool) -> Query:
    check("strict", strict, int | None, "a bool")
    return {"r": r, "w": w, "quorum": "strict" if strict else None}


def _from_cursor(cursor: str | None) -> bytes | None:
    check("cursor", cursor, str | None, "a str")
    if cursor is None:
        return None
    if len(cursor) % 4 == 1 or not re.fullmatch(r"[A-Za-z0-9_-]+", cursor):
        raise ValueError("the cursor is not from a page of a range")
    return urlsafe_b64decode(cursor + "==")
