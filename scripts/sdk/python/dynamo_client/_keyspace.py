"""What all kinds of bucket have: key listings and a change feed."""

import sys
from collections.abc import Callable
from dataclasses import dataclass
from numbers import Real
from typing import Any, Literal, TypeVar
from urllib.parse import unquote_to_bytes

from ._cluster import Cluster, Query, Request
from ._encoding import Key, Stop, check, check_stop, from_json, milliseconds, to_bytes, to_segment
from ._pool import Lane
from ._steps import Emit, Steps, Stream, operation, stream

T = TypeVar("T")
Order = Literal["asc", "desc", "ring"]

PAGE_KEYS = 1000  # The most that a node returns.
LONG_POLL_SECONDS = 2  # Short, because it adds to the time for which a paused node delays a consumer.


@dataclass(frozen=True)
class Changes:
    """A page of the change feed. Process the keys first, then save the cursor."""

    keys: list[str]
    cursor: str
    more: bool
    missing: int
    """How many members' logs could not be read. Later pages report their entries."""


class Keyspace:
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
        incomplete = []
        for node in self._cluster.rotation():
            body = (yield from self._cluster.send(request, preferred=node)).json
            page = Changes([from_json(key) for key in body["keys"]], body["cursor"], body["more"], body["missing"])
            if wait or page.more or not page.missing:
                return page
            incomplete.append(page)
        return min(incomplete, key=lambda page: page.missing)

    def _list(self, query: Query, limit: int | None, field: str, decode: Callable[[Any], T | None]) -> Stream[T]:
        check("limit", limit, Real | None, "an int")
        left, after = sys.maxsize if limit is None else limit, None
        while left:
            query = {**query, **self._quorum, "limit": min(left, PAGE_KEYS), "after": after}
            page = (yield from self._cluster.send(Request("read", "GET", f"/v1/kv/{self._segment}", query, field))).json
            for item in map(decode, page[field]):
                if item is not None:
                    left -= 1
                    yield Emit(item)
            if not page["more"]:
                return
            after = unquote_to_bytes(page["next"])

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
