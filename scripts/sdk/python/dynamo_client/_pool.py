"""Connections, and the queues in which requests wait for them.

httpcore's own queue takes quadratic time, and loses a connection when a waiting request is cancelled. Each connection
is therefore a separate transport that serves one request at a time.
"""

import asyncio
import os
import ssl
import threading
from collections import OrderedDict, deque
from time import monotonic
from typing import Any, Literal
from weakref import WeakKeyDictionary

import httpx

from ._node import Node

WAITING_MAX = 10_000  # More requests than a Python process can send within the default `retry_for`.
LONG_POLLS_MAX = 256  # A node's own limit.
IDLE_SECONDS = 5.0  # As in httpx.

Lane = Literal["ordinary", "lock", "long poll"]
"""Each has its own queue for each node, so that a lock renewal, for example, never waits behind other requests."""
Ticket = threading.Event | asyncio.Event


class Queue:
    """Admits `size` requests concurrently, and the others in order of arrival."""

    def __init__(self, size: int) -> None:
        self._size = size
        self._admitted: set[Ticket] = set()
        self._waiting: OrderedDict[Ticket, None] = OrderedDict()
        self._mutex = threading.RLock()  # The garbage collector can end an abandoned request at any point.

    @property
    def backlog(self) -> int:
        """How many requests must end before a new one is admitted."""
        return len(self._waiting) + (len(self._admitted) >= self._size)

    def enter(self, ticket: Ticket) -> bool:
        """Returns False if the queue is full. Otherwise, the ticket is set when its request is admitted."""
        with self._mutex:
            if len(self._waiting) >= WAITING_MAX:
                return False
            self._waiting[ticket] = None
            self._admit()
            return True

    def has_admitted(self, ticket: Ticket) -> bool:
        return ticket in self._admitted

    def leave(self, ticket: Ticket) -> None:
        with self._mutex:
            self._waiting.pop(ticket, None)
            self._admitted.discard(ticket)
            self._admit()

    def _admit(self) -> None:
        while self._waiting and len(self._admitted) < self._size:
            ticket, _ = self._waiting.popitem(last=False)
            self._admitted.add(ticket)
            ticket.set()


class Pool:
    """The connections of one process and one event loop."""

    def __init__(self, size: int, is_async: bool) -> None:
        self.ticket: type[Ticket] = asyncio.Event if is_async else threading.Event
        self.background: dict[Any, bool] = {}
        """The running threads or tasks, and whether closing the client waits for each."""
        self._size = size
        self._queues: WeakKeyDictionary[Node, dict[Lane, Queue]] = WeakKeyDictionary()
        self._idle: dict[bytes, deque[tuple[float, Any]]] = {}
        self._mutex = threading.Lock()

    def queue(self, node: Node, lane: Lane) -> Queue:
        queues = self._queues.setdefault(node, {})
        return queues.get(lane) or queues.setdefault(lane, Queue(LONG_POLLS_MAX if lane == "long poll" else self._size))

    def take(self, url: httpx.URL) -> Any:
        """Returns the most recently used idle connection to the URL's server, or None."""
        with self._mutex:
            idle = self._idle.get(url.raw_scheme + url.netloc)
            return idle.pop()[1] if idle else None

    def keep(self, url: httpx.URL, connection: object) -> None:
        with self._mutex:
            self._idle.setdefault(url.raw_scheme + url.netloc, deque()).append((monotonic(), connection))

    def take_expired(self, seconds: float) -> Any:
        """Returns a connection that has been idle for this long, or None."""
        with self._mutex:
            since = monotonic() - seconds
            return next((idle.popleft()[1] for idle in self._idle.values() if idle and idle[0][0] <= since), None)


class Connections:
    """Gives each process and event loop its own pool. On a shared socket, one would read the other's responses."""

    def __init__(self, tls: ssl.SSLContext, transport: Any, size: int, is_async: bool) -> None:
        kind: Any = httpx.AsyncBaseTransport if is_async else httpx.BaseTransport
        if transport is not None and not hasattr(transport, "handle_async_request" if is_async else "handle_request"):
            raise TypeError(f"transport must be an httpx.{kind.__name__}, not {type(transport).__name__}")
        self.transport = transport
        self.is_closed = False
        self._tls = tls
        self._size = size
        self._is_async = is_async
        self._pools: dict[tuple[int, asyncio.AbstractEventLoop | None], Pool] = {}
        self._first_user: tuple[int, asyncio.AbstractEventLoop | None] | None = None

    @property
    def is_inherited(self) -> bool:
        """Whether another process has used the client before it forked this one."""
        return self._first_user is not None and self._first_user[0] != os.getpid()

    @property
    def has_changed_loop(self) -> bool:
        return self._first_user != self._user()

    def pool(self) -> Pool:
        user = self._user()
        if user not in self._pools:
            self._first_user = self._first_user or user
            for pid, loop in list(self._pools):
                if pid != user[0] or (loop and loop.is_closed()):
                    self._pools.pop((pid, loop), None)  # The garbage collector closes the sockets.
        return self._pools.get(user) or self._pools.setdefault(user, Pool(self._size, self._is_async))

    def open(self, url: httpx.URL) -> Any:
        """Returns the transport for one request."""
        if self.is_closed:
            raise RuntimeError("cannot send a request, because the client has been closed")
        if self.transport is None:
            kind = httpx.AsyncHTTPTransport if self._is_async else httpx.HTTPTransport
            return self.pool().take(url) or kind(verify=self._tls)
        if self.is_inherited:
            raise RuntimeError("the transport may share connections with the parent process; create it after the fork")
        return self.transport

    def _user(self) -> tuple[int, asyncio.AbstractEventLoop | None]:
        return os.getpid(), asyncio.get_running_loop() if self._is_async else None
