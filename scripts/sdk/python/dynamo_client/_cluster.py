"""Chooses a node for each attempt, and decides whether a failed request may be sent again."""

import inspect
import json
import os
import random
import ssl
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import count
from time import monotonic
from typing import Any, Literal
from urllib.parse import urlencode
from uuid import uuid4

import httpx

from ._clock import FRESH_SECONDS, ClusterClock
from ._discovery import Discovery
from ._encoding import check, milliseconds
from ._errors import REJECTIONS, ConditionFailed, DynamoError, NotApplied, OutcomeUnknown, Unavailable
from ._http import Response, Send
from ._node import AVOID_SECONDS, Node, base_url, log
from ._pool import Connections, Lane
from ._steps import Sleep, Spawn, Steps, Wait

PROBLEM = "urn:dynamo:problem:"
NEVER_SENT = (httpx.ConnectError, httpx.ConnectTimeout, httpx.PoolTimeout)
QUEUE_IS_FULL = "too many requests are waiting for a connection; send fewer concurrently, or raise pool_size"
NETWORK_SECONDS = 1.0  # Added to the node's timeout, so that its own, more precise error arrives first.

Query = Mapping[str, str | bytes | int | None]
Kind = Literal["read", "repeatable write", "versioned write", "one-time write"]
"""A versioned write has an ETag as its condition, so only one of its attempts can succeed."""
Token = str | Callable[[], str]


@dataclass
class Request:
    kind: Kind
    method: str
    path: str
    query: Query
    expect: str
    """A lower-case header or a JSON field that distinguishes a node's success from another server's response."""
    headers: Mapping[str, str] = field(default_factory=dict)
    body: bytes | None = None
    long_poll: float = 0
    lane: Lane = "ordinary"
    idempotency_key: str | None = None
    takes_timeout: bool = True
    """Whether the route accepts `timeout_ms`."""
    generated_key: str = ""
    in_doubt: int = 0
    """Attempts with `generated_key` that may have been applied. A batch keeps both fields when it is sent again."""


@dataclass(frozen=True)
class Attempt:
    """One attempt at a request, as reported to `on_attempt`."""

    node: str
    method: str
    path: str
    """It contains the key, which may be a secret."""
    number: int
    """Counts from 1."""
    seconds: float
    status: int | None
    error: str | None
    """The node's error code, the name of a network error, `status N` for a proxy's response, or `cancelled`."""


@dataclass
class Reply:
    http: Response

    @cached_property
    def json(self) -> dict[str, Any]:
        """Empty unless the body is a JSON object. A proxy's error page, for example, is not."""
        with suppress(ValueError):
            if isinstance(body := json.loads(self.http.content), dict):
                return body
        return {}


@dataclass
class Failure:
    name: str
    """Unlike the message, it never contains a key."""
    message: str
    may_have_applied: bool
    is_temporary: bool = True
    status: int | None = None
    code: str | None = None
    retry_after: float = 0
    is_untrusted: bool = False
    seconds: float = 0
    may_run_until: float = 0
    """The deadline of a write that no node has answered."""
    failed: Sequence[int] = ()
    """The positions of a commit's failed conditions."""


class Backoff:
    """Random pauses that double up to one second, until a deadline."""

    def __init__(self, seconds: float) -> None:
        self._deadline = monotonic() + seconds
        self._ceiling = 0.01

    @property
    def left(self) -> float:
        return self._deadline - monotonic()

    def pause(self, at_least: float = 0) -> Steps[bool]:
        """Returns whether another attempt may start."""
        left = self.left
        if left <= at_least:
            return False
        self._ceiling = min(2 * self._ceiling, 1)
        yield Sleep(min(at_least + random.uniform(0, self._ceiling), left))
        return True


class Cluster:
    def __init__(
        self,
        nodes: str | Iterable[str],
        connections: Connections,
        token: Token | None,
        timeout: float,
        retry_for: float,
        discover: bool,
        on_attempt: Callable[[Attempt], object] | None,
    ) -> None:
        check("nodes", nodes, Iterable, "an address or a list of addresses")
        check("token", token, str | Callable | None, "a str or a function")
        check("discover", discover, bool, "a bool")
        check("on_attempt", on_attempt, Callable | None, "a function")
        if inspect.iscoroutinefunction(token) or inspect.iscoroutinefunction(on_attempt):
            raise TypeError("token and on_attempt must be plain functions, not coroutine functions")
        self.nodes = [Node(base_url(node)) for node in ([nodes] if isinstance(nodes, str | bytes) else nodes)]
        if not self.nodes:
            raise ValueError("give the address of at least one node")
        if not (0 < timeout <= 60 and retry_for >= 0):
            raise ValueError("timeout must be above 0 and at most 60 seconds, and retry_for must not be negative")
        self.retry_for = retry_for
        self.attempt_seconds = timeout + NETWORK_SECONDS
        self._timeout = timeout
        self._connections = connections
        self._token = token
        self._on_attempt = on_attempt
        self._discovery = Discovery(self.nodes) if discover else None
        self._clock = ClusterClock()
        self._uses = count()
        random.shuffle(self.nodes)

    def rotation(self) -> list[Node]:
        """All nodes, the least recently used first."""
        return sorted(self.nodes, key=lambda node: node.last_use)

    def send(self, request: Request, preferred: Node | None = None) -> Steps[Reply]:
        headers = self._headers(request)
        if self._discovery and self._discovery.start_if_due():
            yield Spawn(self._discover(self._discovery))
        backoff = Backoff(self.retry_for + request.long_poll)
        patience = request.long_poll + self.attempt_seconds
        in_doubt = False  # Whether an attempt may have been applied. No later rejection can rule that out.
        untrusted: list[Node] = []  # Their certificates were rejected, which waiting does not change.
        message, code = "", None
        failed: Sequence[int] = ()
        for number in count(1):
            # An earlier call may have used the caller's key. Without `Dynamo-Attempt`, the node always checks for that.
            if request.kind != "read" and request.idempotency_key is None:
                if not request.in_doubt:
                    request.generated_key = str(uuid4())
                headers["Idempotency-Key"], headers["Dynamo-Attempt"] = request.generated_key, str(request.in_doubt + 1)
            nodes = [node for node in self.nodes if node not in untrusted]
            if not nodes:
                is_temporary = False
                break
            with ExitStack() as permit:
                wait = max(backoff.left, self.attempt_seconds)
                node = yield from self._admit(nodes, preferred, request.lane, wait, permit)
                if node is None:
                    message, is_temporary = message or QUEUE_IS_FULL, True
                    break
                if number == 1 and not node.is_avoided:  # Waiting for a healthy node does not use up the retries.
                    backoff = Backoff(self.retry_for + request.long_poll)
                if callable(self._token):
                    headers["Authorization"] = _call_for_token(self._token, in_doubt)
                result = yield from self._traced(self._attempt(node, request, headers, patience), node, request, number)
            if isinstance(result, Reply):
                return result
            is_temporary, failed = result.is_temporary, result.failed
            if is_temporary and self._discovery:
                self._discovery.notice_failure()
            if result.may_have_applied and request.kind != "read":
                in_doubt = True
                request.in_doubt += 1
            # A node's own error, or its rejected certificate, explains more than a dead node's silence.
            if result.code or not (code or untrusted):
                message, code = f"{request.method} {node.url}{request.path}: {result.message}", result.code
            if result.is_untrusted:
                untrusted.append(node)
                continue
            if result.code == "deadline-passed":
                patience = self.attempt_seconds + result.seconds  # A large value may need longer on a slow link.
            is_safe = not in_doubt or request.kind != "one-time write"
            if not (is_temporary and is_safe and (yield from backoff.pause(result.retry_after))):
                break
            # The abandoned attempt could still run, and overwrite writes that follow the retry. An ETag prevents that.
            if request.kind != "versioned write" and (left := result.may_run_until - monotonic()) > 0:
                yield Sleep(left)
        error = to_error(message, code, in_doubt, is_temporary)
        if isinstance(error, ConditionFailed):
            error.failed = failed
        raise error

    def _headers(self, request: Request) -> dict[str, str]:
        headers = dict(request.headers)
        if self._token and isinstance(self._token, str):
            headers["Authorization"] = f"Bearer {self._token.strip()}"
        if request.idempotency_key is not None:
            check("idempotency_key", request.idempotency_key, str, "a str")
            headers["Idempotency-Key"] = request.idempotency_key
        for name, value in headers.items():
            _check_header(name, value)
        return headers

    def _discover(self, discovery: Discovery) -> Steps[None]:
        if discovery.running_in == os.getpid():
            return
        discovery.running_in = os.getpid()
        try:
            reply = yield from self.send(Request("read", "GET", "/v1/cluster", {}, "members", takes_timeout=False))
            self.nodes = discovery.merge(self.nodes, reply.json["members"])
        except NotApplied as error:
            log.warning("cannot discover the cluster's nodes: %s", error)
        except GeneratorExit:  # Some frameworks end the event loop, and with it our tasks, after each request.
            discovery.notice_cancellation()
            raise
        finally:
            discovery.running_in = None

    def _admit(
        self, nodes: list[Node], preferred: Node | None, lane: Lane, wait: float, permit: ExitStack
    ) -> Steps[Node | None]:
        """Waits in a node's queue, for longer than `wait` only while a node is healthy and keeps responding.

        Closing `permit` admits the next request.
        """

        def rank(node: Node) -> tuple[object, ...]:
            """The preferred node if it is healthy, else the next healthy one, else the one whose failure is oldest."""
            health = (True, node.avoid_until) if node.is_avoided else (False, 0)
            return *health, node is not preferred, pool.queue(node, lane).backlog, node.last_use

        pool, since = self._connections.pool(), monotonic()
        while True:
            for node in nodes:
                if node.is_silent and (node.probe_at <= monotonic() or node.probed_in not in (None, os.getpid())):
                    node.probe_at, node.probed_in = monotonic() + AVOID_SECONDS, os.getpid()
                    yield Spawn(self._probe_in_background(node))
            node = min(nodes, key=rank)
            node.last_use = next(self._uses)
            queue, ticket = pool.queue(node, lane), pool.ticket()
            permit.callback(queue.leave, ticket)
            if not queue.enter(ticket):
                return None
            if queue.has_admitted(ticket):
                return node
            while not queue.has_admitted(ticket):
                if (left := since + wait - monotonic()) > 0:
                    yield Wait(ticket, left)
                elif any(other.heard_at > since and not other.is_avoided for other in nodes):
                    since = monotonic()
                else:
                    return None
            if not node.is_avoided or all(other.is_avoided for other in nodes):
                return node
            permit.close()  # The node failed during the wait.

    def _traced(
        self, attempt: Steps[Reply | Failure], node: Node, request: Request, number: int
    ) -> Steps[Reply | Failure]:
        started, status = monotonic(), None
        error: str | None = "cancelled"
        try:
            result = yield from attempt
            status, error = (result.http.status, None) if isinstance(result, Reply) else (result.status, result.name)
            return result
        finally:
            try:
                if self._on_attempt:
                    seconds = monotonic() - started
                    self._on_attempt(Attempt(node.url, request.method, request.path, number, seconds, status, error))
            except Exception as failure:  # noqa: BLE001
                # Raising it would make a successful write look like a failed one.
                log.warning("on_attempt raised %s", type(failure).__name__)
                log.debug("the error of on_attempt", exc_info=failure)

    def _attempt(
        self, node: Node, request: Request, headers: Mapping[str, str], patience: float
    ) -> Steps[Reply | Failure]:
        is_write = request.kind != "read"
        # A write to a node that is still paused would end with an unknown outcome. A write also needs the cluster time
        # for its deadline, unless the node has recently answered without it.
        lacks_time = is_write and not self._clock.is_fresh and monotonic() - node.heard_at > FRESH_SECONDS
        if node.is_silent or lacks_time:
            failure = yield from self._probe(node, self._timeout / 2 if node.is_silent else self.attempt_seconds)
            if failure:
                return failure
        query = {name: value for name, value in request.query.items() if value is not None}
        if request.takes_timeout:
            query["timeout_ms"] = milliseconds(self._timeout)
        target = f"{request.path}?{urlencode(query)}".removesuffix("?")
        sent = monotonic()
        # The timeout applies to each read and write, so the attempt is never abandoned before this deadline.
        deadline = self._clock.deadline(sent + patience) if is_write else "none"
        headers = {**headers, "Dynamo-Deadline": deadline}
        send = Send(request.method, node.url, target, patience, headers, request.body)
        response = yield from self._exchange(node, send)
        result = response if isinstance(response, Failure) else _classify(request, Reply(response))
        if isinstance(result, Reply) or not result.is_temporary:
            node.avoid_until = 0
            return result
        if result.code != "index-building":  # This says nothing about the node that has answered.
            node.fail(result.name)
        result.seconds = monotonic() - sent
        if result.may_have_applied and not result.code and deadline != "none":
            result.may_run_until = sent + patience
        return result

    def _probe_in_background(self, node: Node) -> Steps[None]:
        try:
            yield from self._probe(node, self.attempt_seconds)
        except GeneratorExit:  # The event loop has ended, so the next request starts another probe.
            node.probe_at = 0
            raise

    def _probe(self, node: Node, timeout: float) -> Steps[Failure | None]:
        result = yield from self._exchange(
            node, Send("GET", node.url, "/healthz", timeout, {"Dynamo-Deadline": "none"})
        )
        if isinstance(result, Failure):
            node.fail(result.name)
            return replace(result, may_have_applied=False)
        node.avoid_until = 0
        return None

    def _exchange(self, node: Node, send: Send) -> Steps[Response | Failure]:
        sent = monotonic()
        try:
            response: Response | httpx.RequestError = yield send
        except GeneratorExit:
            # An application whose own deadline is shorter than ours would otherwise never let us notice a paused node.
            if node.heard_at < sent and not node.is_silent:
                node.is_silent, node.probe_at = True, 0
            raise
        node.is_silent = isinstance(response, httpx.RequestError)
        if isinstance(response, httpx.RequestError):
            was_sent = not isinstance(response, NEVER_SENT)
            return Failure(type(response).__name__, repr(response), was_sent, is_untrusted=_is_untrusted(response))
        node.heard_at = monotonic()
        self._clock.observe(response.headers.get("dynamo-time", ""), sent)
        return response


def to_error(message: str, code: str | None, in_doubt: bool, is_temporary: bool) -> DynamoError:
    if in_doubt:
        return OutcomeUnknown(f"the write may have been applied; one attempt ended with {message}", code)
    return (Unavailable if is_temporary else REJECTIONS.get(code or "", NotApplied))(message, code)


def _call_for_token(function: Callable[[], str], in_doubt: bool) -> str:
    """Returns the `Authorization` header. The function's own error would hide the outcome of earlier attempts."""
    try:
        token = function()
        check("its result", token, str, "a str")
        _check_header("Authorization", header := f"Bearer {token.strip()}")
        return header
    except Exception as error:
        message = f"the token function failed: {type(error).__name__}: {error}"
        raise to_error(message, None, in_doubt, is_temporary=False) from error


def _check_header(name: str, value: str) -> None:
    if not (value and value == value.strip() and value.isascii() and value.isprintable()):
        raise ValueError(f"the value for the {name} header is empty or has invalid characters")


def _classify(request: Request, reply: Reply) -> Reply | Failure:
    status = reply.http.status
    # The 404 for an absent key has a context, unlike the 404 for a wrong path.
    if status in (200, 204, 300, 404) and (request.expect in reply.http.headers or request.expect in reply.json):
        return reply
    return classify_problem(status, reply.json)


def classify_problem(status: int, body: dict[str, Any]) -> Failure:
    problem = str(body.get("type"))
    if not problem.startswith(PROBLEM):
        # A proxy may have forwarded the request before it failed.
        message = f"the response (status {status}) is not from a Dynamo node"
        return Failure(f"status {status}", message, may_have_applied=True, status=status)
    code = problem.removeprefix(PROBLEM)
    is_unknown = code in ("outcome-unknown", "internal")
    return Failure(
        code,
        f"{code}: {body.get('detail')}",
        may_have_applied=is_unknown,
        is_temporary=is_unknown or status == 503,
        status=status,
        code=code,
        retry_after=body.get("retry_after_ms", 0) / 1000,
        failed=body.get("failed", ()),
    )


def _is_untrusted(error: httpx.RequestError) -> bool:
    """The error of the `ssl` module is the cause, or with an application's transport, the cause's argument."""
    errors = [error.__cause__, *getattr(error.__cause__, "args", ())]
    return isinstance(error, httpx.ConnectError) and any(isinstance(it, ssl.SSLCertVerificationError) for it in errors)
