"""The library's own HTTP connections, blocking and async, against a server on a real socket."""

import asyncio
import gzip
import socket
import ssl
import threading
import unittest
from collections.abc import Callable
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from unittest.mock import Mock, patch

from dynamo_client import BYTES, AsyncClient, Attempt, Client, DynamoError, Unavailable
from dynamo_client._http import AsyncConnection
from mock_nodes import until

HEAD = b"HTTP/1.1 200 OK\r\nDynamo-Context: c\r\nDynamo-Receipt: r\r\n"
SUCCESS = HEAD + b"Content-Length: 2\r\n\r\nok"
LARGE = bytes(range(256)) * 65_536  # More than the buffers of a socket hold.

Respond = Callable[[BaseHTTPRequestHandler], object]


def send(response: bytes, *, closes: bool = False) -> Respond:
    def respond(handler: BaseHTTPRequestHandler) -> None:
        handler.wfile.write(response)
        handler.close_connection = closes

    return respond


class Server(unittest.TestCase):
    def setUp(self) -> None:
        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def handle(self) -> None:
                with suppress(ConnectionError):
                    super().handle()

            def do_GET(self) -> None:
                requests.append((self.path, self.client_address[1]))
                (send(SUCCESS) if self.path.endswith("/healthz") else script.pop(0))(self)

            do_PUT = do_GET

        self.script: list[Respond] = []
        self.requests: list[tuple[str, int]] = []
        self.attempts: list[Attempt] = []
        script, requests, server = self.script, self.requests, ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        self.address = f"127.0.0.1:{server.server_port}"


class Blocking(Server):
    early_refusal = "value-too-large"

    def open(self, address: str, **options: Any) -> Any:
        db = Client(address, **options)
        self.addCleanup(db.close)
        return db

    def finish(self, result: Any) -> Any:
        return result

    def bucket(self, address: str = "", timeout: float = 60) -> Any:
        db = self.open(address or self.address, timeout=timeout, retry_for=0, on_attempt=self.attempts.append)
        return db.bucket("b", BYTES)

    def error_of_get(self, bucket: Any) -> str | None:
        with self.assertRaises(Unavailable):
            self.finish(bucket.get("k"))
        return self.attempts[-1].error

    def test_a_proxy_may_have_a_path_and_frame_its_responses_in_any_way(self) -> None:
        self.script += [
            send(HEAD + b"Transfer-Encoding: chunked\r\n\r\n1\r\no\r\n1\r\nk\r\n0\r\n\r\n"),
            send(b"HTTP/1.1 103 Early Hints\r\n\r\n" + SUCCESS),
            send(HEAD + b"\r\nok", closes=True),
            send(SUCCESS),
        ]
        bucket = self.bucket(f"{self.address}/db/")
        self.assertEqual([self.finish(bucket.get("k")).value for _ in range(4)], [b"ok"] * 4)
        self.assertEqual({path for path, _ in self.requests}, {"/db/v1/kv/b/k?timeout_ms=60000"})
        self.assertEqual(len({port for _, port in self.requests}), 2)

    def test_a_proxy_may_compress_its_responses(self) -> None:
        for body, times in ((gzip.compress(b"ok"), 1), (gzip.compress(gzip.compress(b"ok")), 2), (b"damaged", 1)):
            head = HEAD + times * b"Content-Encoding: gzip\r\n"
            self.script.append(send(head + b"Content-Length: %d\r\n\r\n" % len(body) + body))
        bucket = self.bucket()
        self.assertEqual([self.finish(bucket.get("k")).value for _ in range(2)], [b"ok"] * 2)
        self.assertEqual(self.error_of_get(bucket), "DecodingError")

    def test_a_response_may_have_a_large_head(self) -> None:
        def respond(handler: BaseHTTPRequestHandler) -> None:
            handler.connection.sendall(HEAD + b"X: " + 90_000 * b"x" + SUCCESS.removeprefix(HEAD[:-2]))

        self.script.append(respond)  # The blocking client needs several reads for this head.
        self.assertEqual(self.finish(self.bucket().get("k")).value, b"ok")

    def test_a_connection_that_closed_or_received_data_while_idle_is_not_reused(self) -> None:
        def respond(handler: BaseHTTPRequestHandler) -> None:
            handler.wfile.write(SUCCESS)
            sockets.append(handler.connection)
            responded.release()

        sockets: list[socket.socket] = []
        responded, bucket = threading.Semaphore(0), self.bucket()
        self.script += [send(SUCCESS + HEAD + b"Content-Length: 2\r\n\r\nno"), respond, respond, send(SUCCESS)]
        self.finish(bucket.get("k"))
        for spoil in (lambda: sockets[-1].shutdown(socket.SHUT_WR), lambda: sockets[-1].send(b"HTTP/1.1 408")):
            self.assertEqual(self.finish(bucket.get("k")).value, b"ok")
            responded.acquire()
            spoil()  # An event loop is not running now, so it cannot notice this.
        self.assertEqual(self.finish(bucket.get("k")).value, b"ok")

    def test_a_large_value_travels_in_both_directions(self) -> None:
        def store(handler: BaseHTTPRequestHandler) -> None:
            value = handler.rfile.read(int(handler.headers["Content-Length"]))
            self.script.append(send(HEAD + b"Content-Length: %d\r\n\r\n" % len(value) + value))
            handler.wfile.write(SUCCESS)

        self.script.append(store)
        bucket = self.bucket()
        self.finish(bucket.put("k", LARGE))
        self.assertTrue(self.finish(bucket.get("k")).value == LARGE)

    def test_a_refusal_is_read_even_if_the_request_was_not(self) -> None:
        def refuse(handler: BaseHTTPRequestHandler) -> None:
            body = b'{"type": "urn:dynamo:problem:value-too-large"}'
            handler.wfile.write(b"HTTP/1.1 413 X\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))
            handler.close_connection = True

        self.script.append(refuse)
        with self.assertRaisesRegex(DynamoError, self.early_refusal):
            self.finish(self.bucket().put("k", LARGE))

    def test_each_kind_of_failure_is_named(self) -> None:
        for response in (b"", SUCCESS[:-1], b"nonsense\r\n\r\n"):
            self.script.append(send(response, closes=True))
            self.assertEqual(self.error_of_get(self.bucket()), "RemoteProtocolError")
        with socket.socket() as silent, patch("dynamo_client._cluster.NETWORK_SECONDS", 0):
            silent.bind(("127.0.0.1", 0))
            address = f"127.0.0.1:{silent.getsockname()[1]}"
            self.assertEqual(self.error_of_get(self.bucket(address)), "ConnectError")
            silent.listen()
            self.assertEqual(self.error_of_get(self.bucket(address, timeout=0.5)), "ReadTimeout")
            self.assertEqual(self.error_of_get(self.bucket(f"https://{address}", timeout=0.01)), "ConnectTimeout")


class Asyncio(Blocking):
    early_refusal = "value-too-large|ReadError"  # asyncio discards unread data when a write fails.

    def setUp(self) -> None:
        super().setUp()
        self.loop = asyncio.new_event_loop()
        self.addCleanup(self.loop.close)

    def open(self, address: str, **options: Any) -> Any:
        db = AsyncClient(address, **options)
        self.addCleanup(lambda: self.finish(db.aclose()))
        return db

    def finish(self, result: Any) -> Any:
        return self.loop.run_until_complete(result)

    def test_a_connection_that_ends_while_it_flushes_a_request_can_be_closed(self) -> None:
        connection = AsyncConnection(f"http://{self.address}", ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
        ours, theirs = socket.socketpair()
        with theirs:
            transport, _ = self.finish(self.loop.create_connection(lambda: connection, sock=ours))
            transport.write(LARGE)
            theirs.shutdown(socket.SHUT_WR)  # As after an early response.
            self.finish(until(transport.is_closing))
            theirs.setblocking(False)
            while self.finish(self.loop.sock_recv(theirs, len(LARGE))):
                pass
        connection.close()
        self.assertFalse(connection.is_reusable)

    def test_a_closed_socket_is_not_reused_even_if_its_transport_seems_open(self) -> None:
        connection = AsyncConnection(f"https://{self.address}", ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
        connection.connection_made(Mock(is_closing=lambda: False))
        with socket.socket() as connection._socket:
            pass
        self.assertFalse(connection.is_reusable)

    def test_an_address_that_drops_packets_is_skipped_without_the_help_of_the_loop(self) -> None:
        async def sock_connect(sock: socket.socket, address: Any) -> None:
            await (self.loop.create_future() if address == dropping else connect(sock, address))

        async def create_connection(*arguments: Any, **options: Any) -> Any:
            self.assertNotIn("happy_eyeballs_delay", options)  # uvloop lacks it.
            return await create(*arguments, **options)

        port, connect, create = int(self.address.split(":")[1]), self.loop.sock_connect, self.loop.create_connection
        dropping = ("127.0.0.2", port)
        found = [(socket.AF_INET, socket.SOCK_STREAM, 6, "", address) for address in (dropping, ("127.0.0.1", port))]
        self.script.append(send(SUCCESS))
        with (
            patch("socket.getaddrinfo", return_value=found),
            patch.multiple(self.loop, sock_connect=sock_connect, create_connection=create_connection),
        ):
            self.assertEqual(self.finish(self.bucket(f"localhost:{port}").get("k")).value, b"ok")

    def test_tasks_may_be_eager(self) -> None:
        self.loop.set_task_factory(asyncio.eager_task_factory)
        for address in (self.address, self.address.replace("127.0.0.1", "localhost")):
            self.script.append(send(SUCCESS))
            self.assertEqual(self.finish(self.bucket(address).get("k")).value, b"ok")
