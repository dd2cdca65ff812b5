"""HTTP/1.1 connections, which send one request at a time and never resend it.

They use h11, the parser beneath httpx, because httpx's own layers double the CPU time of a request. They raise httpx's
errors and apply the timeout to each read and write, so they behave like an application's `transport`.
"""

import asyncio
import select
import socket
import ssl
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from ipaddress import ip_address
from typing import Any

import aiohappyeyeballs
import h11
import httpx

CHUNK_BYTES = 65_536
HEAD_BYTES_MAX = 102_400  # As in httpx.
NEXT_ADDRESS_SECONDS = 0.25  # RFC 8305


@dataclass
class Send:
    """A step whose result is a `Response` or an `httpx.RequestError`."""

    method: str
    base_url: str
    target: str
    timeout: float
    headers: Mapping[str, str]
    body: bytes | None = None

    def to_httpx(self) -> httpx.Request:
        url, extensions = self.base_url + self.target, {"timeout": httpx.Timeout(self.timeout).as_dict()}
        return httpx.Request(self.method, url, headers=self.headers, content=self.body, extensions=extensions)


@dataclass
class Response:
    status: int
    headers: dict[str, str]
    """The names are in lower case."""
    content: bytes

    @staticmethod
    def from_httpx(response: httpx.Response) -> Response:
        return Response(response.status_code, dict(response.headers.items()), response.content)


class Connection:
    """Connects on first use. After an error or a cancellation, the caller must close it."""

    def __init__(self, base_url: str, tls: ssl.SSLContext) -> None:
        url = httpx.URL(base_url)
        self._tls = tls if url.scheme == "https" else None
        self._host, self._port = url.raw_host.decode(), url.port or (443 if self._tls else 80)
        self._authority, self._prefix = url.netloc.decode(), url.raw_path.decode().rstrip("/")
        self._socket: Any = None
        self._parser = h11.Connection(h11.CLIENT, max_incomplete_event_size=HEAD_BYTES_MAX)
        self._head: h11.Response | None = None
        self._parts: list[bytes | bytearray] = []

    @property
    def is_reusable(self) -> bool:
        if self._parser.states != {h11.CLIENT: h11.IDLE, h11.SERVER: h11.IDLE} or any(self._parser.trailing_data):
            return False
        # An idle socket is readable if the server has closed it. A blocked event loop has not noticed that yet.
        if not hasattr(select, "poll"):  # Windows
            return not select.select([self._socket], [], [], 0)[0]
        poll = select.poll()
        poll.register(self._socket, select.POLLIN)
        return not poll.poll(0)

    def close(self) -> None:
        if self._socket:
            self._socket.close()

    def _encode(self, send: Send) -> list[bytes]:
        headers = [("Host", self._authority), ("Accept-Encoding", "identity"), *send.headers.items()]
        if send.method != "GET":
            headers.append(("Content-Length", str(len(send.body or b""))))
        events: list[h11.Event] = [h11.Request(method=send.method, target=self._prefix + send.target, headers=headers)]
        events += [h11.Data(send.body), h11.EndOfMessage()] if send.body else [h11.EndOfMessage()]
        data = b"".join(self._parser.send(event) or b"" for event in events)
        return [data[start : start + CHUNK_BYTES] for start in range(0, len(data), CHUNK_BYTES)]

    def _decode(self) -> Response | None:
        """Returns None until the parser has received the whole response."""
        try:
            while not isinstance(event := self._parser.next_event(), h11.EndOfMessage):
                if isinstance(event, h11.Response):
                    self._head = event
                elif isinstance(event, h11.Data):
                    self._parts.append(event.data)
                elif not isinstance(event, h11.InformationalResponse):
                    return None
        except h11.RemoteProtocolError as error:
            is_closed = self._parser.trailing_data[1]
            raise httpx.RemoteProtocolError("the server closed the connection" if is_closed else str(error)) from error
        assert self._head, "a response begins with its head"
        headers = {name.decode().lower(): value.decode("latin-1") for name, value in self._head.headers.raw_items()}
        content, self._parts = b"".join(self._parts), []
        if "content-encoding" in headers:  # A proxy may ignore `Accept-Encoding`.
            content = httpx.Response(200, headers=self._head.headers.raw_items(), content=content).content
        if self._parser.our_state is self._parser.their_state is h11.DONE:
            self._parser.start_next_cycle()
        return Response(self._head.status_code, headers, content)


class SyncConnection(Connection):
    def exchange(self, send: Send) -> Response:
        if self._socket is None:
            self._connect(send.timeout)
        try:
            self._socket.settimeout(send.timeout)
            # A server that refuses a large request may respond and close the connection before it has read everything.
            with suppress(ConnectionError, ssl.SSLEOFError):
                for chunk in self._encode(send):
                    self._socket.sendall(chunk)
            while True:
                self._parser.receive_data(self._socket.recv(CHUNK_BYTES))
                if response := self._decode():
                    return response
        except OSError as error:
            raise (httpx.ReadTimeout if isinstance(error, TimeoutError) else httpx.ReadError)(str(error)) from error

    def _connect(self, timeout: float) -> None:
        try:
            self._socket = socket.create_connection((self._host, self._port), timeout)
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
            if self._tls:
                self._socket = self._tls.wrap_socket(self._socket, server_hostname=self._host)
        except OSError as error:
            kind = httpx.ConnectTimeout if isinstance(error, TimeoutError) else httpx.ConnectError
            raise kind(str(error)) from error


class AsyncConnection(Connection, asyncio.Protocol):
    _transport: Any = None
    _waiter: asyncio.Future[bool] | None = None
    _error: Exception | None = None
    _is_full = False
    _is_lost = False

    @property
    def is_reusable(self) -> bool:
        # A TLS transport may report late that its socket has closed.
        return not self._transport.is_closing() and self._socket.fileno() >= 0 and super().is_reusable

    def close(self) -> None:
        if self._transport and not self._is_lost:  # asyncio may fail to abort a transport that has ended.
            self._transport.abort()

    async def exchange(self, send: Send) -> Response:
        if self._transport is None:
            await self._connect(send.timeout)
        for chunk in self._encode(send):
            while self._is_full:
                await self._progress(send.timeout)
            if not (self._is_lost or self._transport.is_closing()):
                self._transport.write(chunk)
        while not (response := self._decode()):
            await self._progress(send.timeout)
        return response

    async def _connect(self, timeout: float) -> None:
        task = asyncio.create_task(self._open())
        try:
            if not (await asyncio.wait([task], timeout=timeout))[0]:
                raise httpx.ConnectTimeout("timed out")
            self._socket = task.result().get_extra_info("socket")
        except OSError as error:
            raise httpx.ConnectError(str(error)) from error
        finally:
            task.cancel()

    async def _open(self) -> asyncio.BaseTransport:
        loop = asyncio.get_running_loop()
        peer: dict[str, Any] = {"host": self._host, "port": self._port}
        if not _is_ip_address(self._host):
            # asyncio's own `happy_eyeballs_delay` fails with eager tasks, and uvloop lacks it.
            found = await loop.getaddrinfo(self._host, self._port, type=socket.SOCK_STREAM)
            winner = await aiohappyeyeballs.start_connection(found, happy_eyeballs_delay=NEXT_ADDRESS_SECONDS)
            peer = {"sock": winner, "server_hostname": self._host if self._tls else None}
        transport: asyncio.BaseTransport = (await loop.create_connection(lambda: self, ssl=self._tls, **peer))[0]
        return transport

    async def _progress(self, timeout: float) -> None:
        """The event loop reads sockets before it runs timers, so blocking it cannot cause a timeout."""
        if self._error:
            raise httpx.ReadError(str(self._error)) from self._error
        loop = asyncio.get_running_loop()
        self._waiter, timer = loop.create_future(), loop.call_later(timeout, self._wake, False)
        try:
            if not await self._waiter:
                raise httpx.ReadTimeout("timed out")
        finally:
            timer.cancel()

    def _wake(self, has_progressed: bool = True) -> None:
        if self._waiter and not self._waiter.done():
            self._waiter.set_result(has_progressed)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        if data:  # For the parser, no data means that the connection has closed.
            self._parser.receive_data(data)
            self._wake()

    def connection_lost(self, error: Exception | None) -> None:
        self._error, self._is_lost = error, True
        if not error:
            self._parser.receive_data(b"")
        self.resume_writing()

    def pause_writing(self) -> None:
        self._is_full = True

    def resume_writing(self) -> None:
        self._is_full = False
        self._wake()


def _is_ip_address(host: str) -> bool:
    with suppress(ValueError):
        return bool(ip_address(host))
    return False
