"""Follows the cluster's members, so that the client also uses nodes that have joined or moved."""

import math
import os
from contextlib import suppress
from time import monotonic
from typing import Any

from ._node import Node, base_url

REFRESH_SECONDS = 30.0
AFTER_FAILURE_SECONDS = 1.0  # A failing node may have moved.


class Discovery:
    def __init__(self, given: list[Node]) -> None:
        self.running_in: int | None = None
        """The process whose request is pending. A forked child does not inherit the request."""
        self._given = given
        self._scheme = "https" if any(node.url.startswith("https://") for node in given) else "http"
        self._started_at = -math.inf
        self._started_in: int | None = None
        self._interval = REFRESH_SECONDS

    def notice_failure(self) -> None:
        self._interval = AFTER_FAILURE_SECONDS

    def notice_cancellation(self) -> None:
        self._started_at = -math.inf

    def start_if_due(self) -> bool:
        if monotonic() - self._started_at < self._interval and self._started_in == os.getpid():
            return False
        self._started_at, self._started_in, self._interval = monotonic(), os.getpid(), REFRESH_SECONDS
        return True

    def merge(self, current: list[Node], members: list[dict[str, Any]]) -> list[Node]:
        """The given addresses always stay, because the client may be unable to reach those that members announce."""
        known = {node.url: node for node in current}
        found: dict[str, Node] = {}
        for member in members:
            if member["state"] == "member":
                with suppress(ValueError):  # A member whose announcement has not arrived yet has no address.
                    url = base_url(f"{self._scheme}://{member['http_address']}")
                    found[url] = known.get(url) or Node(url, is_silent=True)
        return [*self._given, *(node for node in found.values() if node not in self._given)]
