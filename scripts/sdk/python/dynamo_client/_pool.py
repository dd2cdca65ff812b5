"""Connections, and the queues in which requests wait for them.

Requests never wait inside httpcore, whose queue takes quadratic time, and loses a connection when a waiting request is
cancelled.
"""

import asyncio
import os
import ssl
import threading
from collections import OrderedDict, deque
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module
from time import monotonic
from typing import Any, Literal
from weakref import WeakKeyDictionary, WeakValueDictionary

import httpx

from ._http import AsyncConnection, Connection, SyncConnection
from ._node import Node
from ._patches import is_httpx_patched

WAITING_MAX = 10_000  # Bounds the memory, and the wait to some seconds.
LONG_POLLS_MAX = 256  # A node's own limit.
IDLE_SECONDS = 5.0  # As in httpx.
HTTPX_LIMITS = httpx.Limits(max_connections=None, max_keepalive_connections=20)  # The queues bound the connections.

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


class KeyQueue(Queue):
    """The calls that take turns at one key."""

    def __init__(self) -> None:
        super().__init__(1)
        self.turn: tuple[Ticket, float] | None = None
        """The latest turn, and when it is overdue."""
        self.losers: set[Ticket] = set()
        """The calls in the queue that have failed to write the key."""

    def leave(self, ticket: Ticket) -> None:
        self.losers.discard(ticket)
        super().leave(ticket)

    def end_overdue_turn(self) -> None:
        if (turn := self.turn) and turn[1] <= monotonic():
            self.leave(turn[0])


class Pool:
    """The connections of one process and one event loop."""

    def __init__(self, size: int, is_async: bool) -> None:
        self.trio: Any = import_module("trio") if is_async and running_loop() is None else None
        """The module, if trio runs the client instead of asyncio."""
        self.ticket: type[Ticket] = (self.trio or asyncio).Event if is_async else threading.Event
        self.transport: Any = None
        """Replaces the library's own connections on trio, and while httpx is patched."""
        self.background: dict[Any, bool] = {}
        """The running threads or tasks, and whether closing the client waits for each."""
        self.key_queues: WeakValueDictionary[tuple[str, str], KeyQueue] = WeakValueDictionary()
        """By bucket and key. Only the calls in a queue keep it alive."""
        self.key_mutex = threading.RLock()
        self._size = size
        self._queues: WeakKeyDictionary[Node, dict[Lane, Queue]] = WeakKeyDictionary()
        self._idle: dict[str, deque[tuple[float, Connection]]] = {}
        self._mutex = threading.Lock()

    def queue(self, node: Node, lane: Lane) -> Queue:
        queues = self._queues.setdefault(node, {})
        return queues.get(lane) or queues.setdefault(lane, Queue(LONG_POLLS_MAX if lane == "long poll" else self._size))

    def open_transport(self, kind: Any, tls: ssl.SSLContext) -> Any:
        with self._mutex:
            self.transport = self.transport or kind(verify=tls, trust_env=False, limits=HTTPX_LIMITS)
            return self.transport

    def take(self, base_url: str) -> Connection | None:
        """Returns the most recently used idle connection that is still open."""
        self.close_idle(IDLE_SECONDS)
        with self._mutex:
            while idle := self._idle.get(base_url):
                if (connection := idle.pop()[1]).is_reusable:
                    return connection
                connection.close()
        return None

    def keep(self, base_url: str, connection: Connection) -> None:
        with self._mutex:
            self._idle.setdefault(base_url, deque()).append((monotonic(), connection))

    def close_idle(self, seconds: float) -> None:
        """Closes the connections that have been idle for this long."""
        with self._mutex:
            since = monotonic() - seconds
            for idle in self._idle.values():
                while idle and idle[0][0] <= since:
                    idle.popleft()[1].close()


class Connections:
    """Gives each process and event loop its own pool. On a shared socket, one would read the other's responses."""

    def __init__(self, tls: ssl.SSLContext, transport: Any, size: int, is_async: bool) -> None:
        kind: Any = httpx.AsyncBaseTransport if is_async else httpx.BaseTransport
        if transport is not None and not hasattr(transport, "handle_async_request" if is_async else "handle_request"):
            raise TypeError(f"transport must be an httpx.{kind.__name__}, not {type(transport).__name__}")
        self.transport = transport
        self.is_closed = False
        self._tls = tls
        tls.set_alpn_protocols(["http/1.1"])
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

    @contextmanager
    def open(self, base_url: str) -> Iterator[Any]:
        """Lends a connection for one request, or else an httpx transport."""
        if self.is_closed:
            raise RuntimeError("cannot send a request, because the client has been closed")
        if self.transport is not None:
            if self.is_inherited:
                raise RuntimeError("the transport may share connections with the parent; create it after the fork")
            yield self.transport
            return
        pool = self.pool()
        if pool.trio or is_httpx_patched(self._is_async):
            yield pool.open_transport(httpx.AsyncHTTPTransport if self._is_async else httpx.HTTPTransport, self._tls)
            return
        connection = pool.take(base_url) or (AsyncConnection if self._is_async else SyncConnection)(base_url, self._tls)
        try:
            yield connection
        except BaseException:
            connection.close()
            raise
        connection.close() if self.is_closed else pool.keep(base_url, connection)

    def _user(self) -> tuple[int, asyncio.AbstractEventLoop | None]:
        return os.getpid(), running_loop() if self._is_async else None


def running_loop() -> asyncio.AbstractEventLoop | None:
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None
