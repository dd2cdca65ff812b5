"""The library's own HTTP connections, blocking and async, against a server on a real socket."""

import asyncio
import socket
import threading
import unittest
from collections.abc import Callable
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from unittest.mock import patch

from dynamo_client import BYTES, AsyncClient, Attempt, Client, DynamoError, Unavailable

HEAD = b"HTTP/1.1 200 OK\r\nDynamo-Context: c\r\nDynamo-Receipt: r\r\n"
SUCCESS = HEAD + b"Content-Length: 2\r\n\r\nok"
LARGE = bytes(range(256)) * 65_536  # More than the buffers of a socket hold.

Respond = Callable[[BaseHTTPRequestHandler], object]


def send(response: bytes, *, closes: bool = False) -> Respond:
    def respond(handler: BaseHTTPRequestHandler) -> None:
        handler.wfile.write(response)
        handler.close_connection = closes

    return respond


class Blocking(unittest.TestCase):
    early_refusal = "value-too-large"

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
