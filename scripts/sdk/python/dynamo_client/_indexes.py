"""The requests of secondary indexes."""

from collections.abc import Iterable
from typing import Any, Literal

from ._cluster import Cluster, Query, Request
from ._encoding import JSON, check, to_segment
from ._errors import DynamoError, NotApplied, Unavailable
from ._steps import Sleep, Steps

Scalar = bool | int | float | str
"""The value of an indexed field."""
Direction = Literal["asc", "desc"]

PAGE_RESULTS = 1000  # The most that a node returns.
BUILD_PAUSE_SECONDS = 0.2
BUILD_ERRORS_MAX = 25  # A node may be restarting, or learn of a new index some seconds after the others.
HEADERS = {"Content-Type": JSON.content_type}


def conditions(
    equal: Iterable[Scalar], start: Scalar | None, below: Scalar | None, prefix: str | None, order: Direction
) -> dict[str, object]:
    for value in equal:
        check("a field's value", value, Scalar, "a str, a number or a bool")
    check("start", start, Scalar | None, "a str, a number or a bool")
    check("below", below, Scalar | None, "a str, a number or a bool")
    check("prefix", prefix, str | None, "a str")
    return {"equal": list(equal), "from": start, "below": below, "prefix": prefix, "order": order}


class Indexes:
    """The indexes of one bucket."""

    def __init__(self, cluster: Cluster, segment: str, quorum: Query) -> None:
        self._cluster = cluster
        self._segment = segment
        self._quorum = quorum

    def all(self) -> Steps[dict[str, list[str]]]:
        request = Request("read", "GET", f"/v1/buckets/{self._segment}/indexes", {}, "indexes", takes_timeout=False)
        return {index["name"]: index["fields"] for index in (yield from self._cluster.send(request)).json["indexes"]}

    def change(self, method: str, name: str, body: bytes | None = None) -> Steps[None]:
        path = f"/v1/buckets/{self._segment}/indexes/{_segment_of(name)}"
        request = Request("repeatable write", method, path, {}, "indexes", HEADERS, body, takes_timeout=False)
        yield from self._cluster.send(request)

    def wait_for_build(self, name: str) -> Steps[None]:
        path = f"/v1/buckets/{self._segment}/indexes/{_segment_of(name)}"
        request, errors = Request("read", "GET", path, {}, "ready", takes_timeout=False), 0
        while True:
            try:
                if (yield from self._cluster.send(request)).json["ready"]:
                    return
                errors = 0
            except NotApplied as error:
                errors += 1
                may_pass = isinstance(error, Unavailable) or error.code == "no-such-index"
                if not may_pass or errors > BUILD_ERRORS_MAX:
                    message = f"the index was created, but its build cannot be followed: {error}"
                    raise DynamoError(message, error.code) from error
            yield Sleep(BUILD_PAUSE_SECONDS)

    def fetch(
        self, name: str, wanted: dict[str, object], limit: int, cursor: str | None
    ) -> Steps[tuple[list[Any], str | None]]:
        """Returns one response's objects, and the cursor at which the query continues."""
        path = f"/v1/query/{self._segment}/{_segment_of(name)}"
        body = JSON.encode({**wanted, "limit": min(limit, PAGE_RESULTS), "cursor": cursor})
        request = Request("read", "POST", path, self._quorum, "objects", HEADERS, body)
        page = (yield from self._cluster.send(request)).json
        return page["objects"], page.get("cursor")


def _segment_of(name: str) -> str:
    check("an index's name", name, str, "a str")
    if not name:
        raise ValueError("an index's name must not be empty")
    return to_segment(name)
