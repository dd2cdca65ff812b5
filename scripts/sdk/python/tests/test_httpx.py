"""Requests go through httpx on trio, and while a mock or a tracer has patched it."""

import asyncio
import socket
import unittest
from functools import wraps
from typing import Any
from unittest.mock import patch

import httpx
import respx
import trio
from dynamo_client import BYTES, AsyncClient, Client, Unavailable
from mock_nodes import ok
from test_http import SUCCESS, Server, send


class Patches(unittest.TestCase):
    def setUp(self) -> None:
        refusing = socket.socket()
        self.addCleanup(refusing.close)
        refusing.bind(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{refusing.getsockname()[1]}"

    def test_respx_receives_requests_while_it_is_active(self) -> None:
        async def get() -> bytes | None:
            async with AsyncClient(self.address, retry_for=0) as db:
                return (await db.bucket("b", BYTES).get("k")).value

        for layer in ("httpcore", "httpx"):
            with self.subTest(layer), Client(self.address, retry_for=0) as db:
                with respx.mock(using=layer) as router:
                    router.route().mock(ok(b"mocked"))
                    self.assertEqual(db.bucket("b", BYTES).get("k").value, b"mocked")
                    self.assertEqual(asyncio.run(get()), b"mocked")
                self.assertRaises(Unavailable, db.bucket("b", BYTES).get, "k")

    def test_a_wrapper_receives_requests(self) -> None:
        for owner, name in ((httpx.Client, "send"), (httpx.HTTPTransport, "handle_request")):
            wrapper = wraps(getattr(owner, name))(lambda *_: ok(b"traced"))
            with self.subTest(name), Client(self.address, retry_for=0) as db, patch.object(owner, name, wrapper):
                self.assertEqual(db.bucket("b", BYTES).get("k").value, b"traced")

    def test_httpx_is_not_used_otherwise(self) -> None:
        httpx.HTTPTransport().close()  # Imports httpcore.
        with Client(self.address, retry_for=0) as db, patch("httpx.Request", side_effect=AssertionError):
            self.assertRaises(Unavailable, db.bucket("b", BYTES).get, "k")
            self.assertRaises(
                Unavailable, asyncio.run, AsyncClient(self.address, retry_for=0).bucket("b", BYTES).get("k")
            )

    def test_a_proxy_may_refuse_probes(self) -> None:
        transport = httpx.MockTransport(lambda it: ok() if it.url.path.startswith("/v1/") else httpx.Response(503))
        with Client(self.address, retry_for=0, transport=transport) as db:
            db.bucket("b", BYTES).put("k", b"")
            self.assertEqual(db.bucket("b", BYTES).get("k").value, b"")


class Trio(Server):
    def test_requests_wait_in_the_queue_and_are_retried(self) -> None:
        async def get(bucket: Any) -> None:
            values.append((await bucket.get("k")).value)

        async def main() -> None:
            async with AsyncClient(self.address, pool_size=1) as db, trio.open_nursery() as nursery:
                for _ in range(3):
                    nursery.start_soon(get, db.bucket("b", BYTES))

        values: list[bytes] = []
        self.script += [send(b"", closes=True), *3 * [send(SUCCESS)]]
        trio.run(main)
        self.assertEqual(values, [b"ok"] * 3)

    def test_discovery_runs_in_the_background_but_a_lock_is_refused(self) -> None:
        def respond(request: httpx.Request) -> httpx.Response:
            if request.url.path != "/v1/cluster":
                return ok()
            asked.set()
            return httpx.Response(200, json={"members": []})

        async def main() -> None:
            async with AsyncClient(self.address, discover=True, transport=httpx.MockTransport(respond)) as db:
                await db.bucket("b", BYTES).get("k")
                with trio.fail_after(20):
                    await asked.wait()
                with self.assertRaisesRegex(RuntimeError, "needs asyncio"):
                    await db.lock(":b", "k").__aenter__()

        asked = trio.Event()
        trio.run(main)
