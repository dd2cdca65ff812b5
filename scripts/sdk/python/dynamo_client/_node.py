"""A node's address, and what the client has learned about its health."""

import logging
import math
from contextlib import suppress
from dataclasses import dataclass
from time import monotonic

import httpx

from ._encoding import check

AVOID_SECONDS = 5.0  # About as long as a node takes to restart.

log = logging.getLogger("dynamo_client")


@dataclass(eq=False)
class Node:
    """Threads update the fields without a mutex, which a fork could leave locked. A race affects only routing."""

    url: str
    avoid_until: float = 0
    is_silent: bool = False
    """The node must answer a probe before it receives another request."""
    probe_at: float = 0
    probed_in: int | None = None
    """The process of the last background probe. A forked child never sees the result of its parent's probe."""
    heard_at: float = -math.inf
    logged_at: float = -math.inf
    last_use: int = -1

    @property
    def is_avoided(self) -> bool:
        return self.is_silent or monotonic() < self.avoid_until

    def fail(self, reason: str) -> None:
        """`reason` is logged, so it must not contain a key."""
        now = monotonic()
        # An overloaded node alternates between failures and successes, which must not flood the log.
        if not self.avoid_until and now - self.logged_at > AVOID_SECONDS:
            self.logged_at = now
            log.warning("the node %s failed (%s), so requests prefer other nodes", self.url, reason)
        self.avoid_until = self.probe_at = now + AVOID_SECONDS


def base_url(address: str) -> str:
    check("a node's address", address, str, "a str")
    with suppress(httpx.InvalidURL):
        url = httpx.URL(address if "://" in address else f"http://{address}")
        has_extras = url.userinfo or url.query or url.fragment or any(map(str.isspace, address))
        if url.scheme in ("http", "https") and url.host and (url.port or 0) < 2**16 and not has_extras:
            return str(url).rstrip("/")
    raise ValueError(f"{address!r} is not a node's address, such as 10.0.0.1:8100 or https://db.example:8100")
