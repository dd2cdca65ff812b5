"""Chooses a node for each attempt, and decides whether a failed request may be sent again."""

import random
import threading
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property
from time import monotonic
from typing import Any, Literal
from urllib.parse import urlencode
from uuid import uuid4

import httpx

from ._encoding import milliseconds
from ._errors import REJECTIONS, NotApplied, OutcomeUnknown, Unavailable
from ._steps import Send, Sleep, Steps

PROBLEM = "urn:dynamo:problem:"
NEVER_SENT = (httpx.ConnectError, httpx.ConnectTimeout, httpx.PoolTimeout)
AVOID_SECONDS = 5.0  # About as long as a node takes to restart.
NETWORK_SECONDS = 1.0  # Added to the node's timeout, so that its own, more precise error arrives first.

Query = Mapping[str, str | bytes | int | None]
Kind = Literal["read", "repeatable write", "one-time write"]


@dataclass
class Request:
    kind: Kind
    method: str
    path: str
    query: Query
    expect: str
    """A header or JSON field that distinguishes a node's successful response from that of another server."""
    headers: Mapping[str, str] = field(default_factory=dict)
    body: bytes | None = None
    long_poll: float = 0


@dataclass
class Reply:
    http: httpx.Response

    @cached_property
    def json(self) -> dict[str, Any]:
        """Empty unless the body is a JSON object. A proxy's error page, for example, is not."""
        with suppress(ValueError):
            if isinstance(body := self.http.json(), dict):
                return body
        return {}


@dataclass
class Failure:
    message: str
    may_have_applied: bool
    is_temporary: bool = True
    code: str | None = None
    retry_after: float = 0


@dataclass
class Node:
    url: str
    avoid_until: float = 0
    is_silent: bool = False


class Backoff:
    """Random pauses that double up to one second, until a deadline."""

    def __init__(self, seconds: float) -> None:
        self._deadline = monotonic() + seconds
        self._ceiling = 0.01

    def pause(self, at_least: float = 0) -> Steps[bool]:
        """Returns whether another attempt may start."""
        left = self._deadline - monotonic()
        if left <= at_least:
            return False
        self._ceiling = min(2 * self._ceiling, 1)
        yield Sleep(min(at_least + random.uniform(0, self._ceiling), left))
        return True


class Cluster:
    def __init__(self, nodes: str | Iterable[str], token: str | None, timeout: float, retry_for: float) -> None:
        self.nodes = [Node(_base_url(node)) for node in ([nodes] if isinstance(nodes, str) else nodes)]
        if not self.nodes:
            raise ValueError("give the address of at least one node")
        if not (0 < timeout <= 60 and retry_for >= 0):
            raise ValueError("timeout must be above 0 and at most 60 seconds, and retry_for must not be negative")
        self.retry_for = retry_for
        self._timeout = timeout
        self._credentials = {"Authorization": f"Bearer {token.strip()}"} if token else {}
        self._mutex = threading.Lock()
        random.shuffle(self.nodes)

    def send(self, request: Request, preferred: Node | None = None) -> Steps[Reply]:
        headers = {**self._credentials, **request.headers}
        for name, value in headers.items():
            if not (value and value == value.strip() and value.isascii() and value.isprintable()):
                raise ValueError(f"the value for the {name} header is empty or has invalid characters")
        backoff = Backoff(self.retry_for + request.long_poll)
        in_doubt = 0  # Attempts that may have been applied. No later rejection can rule that out.
        code: str | None = None
        while True:
            if request.kind != "read":
                if not in_doubt:
                    headers["Idempotency-Key"] = str(uuid4())
                headers["Dynamo-Attempt"] = str(in_doubt + 1)
            node = self._next_node(preferred)
            result = yield from self._attempt(node, request, headers)
            is_temporary = isinstance(result, Failure) and result.is_temporary
            node.avoid_until = monotonic() + AVOID_SECONDS if is_temporary else 0
            if isinstance(result, Reply):
                return result
            if result.may_have_applied and request.kind != "read":
                in_doubt += 1
            if result.code or not code:  # A node's own error explains more than a dead node's silence.
                message, code = f"{request.method} {node.url}{request.path}: {result.message}", result.code
            is_safe = not in_doubt or request.kind == "repeatable write"
            if not (is_temporary and is_safe and (yield from backoff.pause(result.retry_after))):
                break
        if in_doubt:
            raise OutcomeUnknown(f"the write may have been applied; one attempt ended with {message}", code)
        error = Unavailable if is_temporary else REJECTIONS.get(code or "", NotApplied)
        raise error(message, code)

    def _next_node(self, preferred: Node | None) -> Node:
        """The preferred node if it is healthy, else the next healthy one, else the one whose failure is oldest."""
        with self._mutex:
            now = monotonic()
            node = min(self.nodes, key=lambda node: (max(node.avoid_until, now), node is not preferred))
            self.nodes = [*(other for other in self.nodes if other is not node), node]
            if node.is_silent:
                node.avoid_until = now + AVOID_SECONDS  # Only this request waits for the probe.
            return node

    def _attempt(self, node: Node, request: Request, headers: Mapping[str, str]) -> Steps[Reply | Failure]:
        if node.is_silent:
            # A write to a node that is still paused would end with an unknown outcome.
            probe = yield _send("GET", f"{node.url}/healthz", self._timeout / 2)
            if isinstance(probe, httpx.RequestError):
                return Failure(repr(probe), may_have_applied=False)
        query = {name: value for name, value in request.query.items() if value is not None}
        url = f"{node.url}{request.path}?{urlencode({**query, 'timeout_ms': milliseconds(self._timeout)})}"
        timeout = request.long_poll + self._timeout + NETWORK_SECONDS
        response = yield _send(request.method, url, timeout, headers=headers, content=request.body)
        node.is_silent = isinstance(response, httpx.RequestError)
        if isinstance(response, httpx.RequestError):
            return Failure(repr(response), may_have_applied=not isinstance(response, NEVER_SENT))
        return _classify(request, Reply(response))


def _classify(request: Request, reply: Reply) -> Reply | Failure:
    status = reply.http.status_code
    # The 404 for an absent key has a context, unlike the 404 for a wrong path.
    if status in (200, 204, 300, 404) and (request.expect in reply.http.headers or request.expect in reply.json):
        return reply
    problem = str(reply.json.get("type"))
    if not problem.startswith(PROBLEM):
        # A proxy may have forwarded the request before it failed.
        return Failure(f"the response (status {status}) is not from a Dynamo node", may_have_applied=True)
    code = problem.removeprefix(PROBLEM)
    is_unknown = code in ("outcome-unknown", "internal")
    return Failure(
        f"{code}: {reply.json.get('detail')}",
        may_have_applied=is_unknown,
        is_temporary=is_unknown or status == 503,
        code=code,
        retry_after=reply.json.get("retry_after_ms", 0) / 1000,
    )


def _send(method: str, url: str, timeout: float, **options: Any) -> Send:
    return Send(httpx.Request(method, url, extensions={"timeout": httpx.Timeout(timeout).as_dict()}, **options))


def _base_url(address: str) -> str:
    with suppress(httpx.InvalidURL):
        url = httpx.URL(address if "://" in address else f"http://{address}")
        has_extras = url.userinfo or url.query or url.fragment
        if url.scheme in ("http", "https") and url.host and (url.port or 0) < 2**16 and not has_extras:
            return str(url).rstrip("/")
    raise ValueError(f"{address!r} is not a node's address, such as 10.0.0.1:8100 or https://db.example:8100")
