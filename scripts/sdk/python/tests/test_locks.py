"""A lock is free once its block has ended, however it ends."""

import asyncio
import threading
import unittest
from collections.abc import Callable
from unittest.mock import patch

import anyio
import httpx
from dynamo_client import TEXT, AsyncClient, Client, LockLost, LockTimeout
from mock_nodes import HEADERS, ok, problem, until


class Locks(unittest.IsolatedAsyncioTestCase):
    """A node with one key. `fault` runs once, after a put has been applied."""

    value: bytes | None = None
    renewals = 0
    fault: Callable[[], object] | None = None

    def respond(self, request: httpx.Request) -> httpx.Response:
        if request.method == "GET":
            return ok(self.value) if self.value else httpx.Response(404, headers={"Dynamo-Context": "c"})
        if ("If-Match" in request.headers) != bool(self.value):
            return problem(412, "condition-failed")
        self.value = {"PUT": request.content, "PATCH": self.value, "DELETE": None}[request.method]
        self.renewals += request.method == "PATCH"
        fault, self.fault = self.fault, None
        if fault:
            fault()
        return httpx.Response(204, headers=HEADERS)

    def async_client(self, pool_size: int | None = None) -> AsyncClient:
        async def respond(request: httpx.Request) -> httpx.Response:
            await (asyncio.Future() if "slow" in request.url.path else asyncio.sleep(0))
            response = self.respond(request)
            await asyncio.sleep(0)
            return response

        transport = httpx.MockTransport(respond)
        if pool_size:
            return AsyncClient("a", timeout=60, transport=transport, pool_size=pool_size)
        return AsyncClient("a", timeout=0.001, transport=transport)

    async def test_a_cancel_scope_does_not_prevent_the_release(self) -> None:
        async with self.async_client() as db:
            with anyio.CancelScope() as scope:
                async with db.lock(":b", "k"):
                    scope.cancel()
                    await asyncio.Future()
        self.assertIsNone(self.value)

    async def test_a_cancelled_acquisition_releases_the_lock(self) -> None:
        async with self.async_client() as db:
            task = asyncio.create_task(db.lock(":b", "k").__aenter__())
            self.fault = task.cancel
            with self.assertRaises(asyncio.CancelledError):
                await task
            self.assertIsNone(self.value)

    async def test_renewals_and_the_release_do_not_wait_behind_other_requests(self) -> None:
        async with self.async_client(pool_size=1) as db:
            async with db.lock(":b", "k", renew_every=0.001):
                slow = [asyncio.create_task(db.bucket("b", TEXT).get("slow")) for _ in range(2)]
                await until(lambda: self.renewals >= 3)
            self.assertEqual([self.value, *(task.cancel() for task in slow)], [None, True, True])

    def test_an_interrupted_acquisition_releases_the_lock(self) -> None:
        def interrupt() -> None:
            raise KeyboardInterrupt

        self.fault = interrupt
        with Client("a", transport=httpx.MockTransport(self.respond)) as db:
            self.assertRaises(KeyboardInterrupt, db.lock(":b", "k").__enter__)
        self.assertIsNone(self.value)

    def test_an_interrupted_release_ends_in_the_background(self) -> None:
        def respond(request: httpx.Request) -> httpx.Response:
            if interrupts and request.method == "DELETE":
                raise interrupts.pop()
            return self.respond(request)

        interrupts = [KeyboardInterrupt]
        with (
            Client("a", transport=httpx.MockTransport(respond)) as db,
            self.assertRaises(KeyboardInterrupt),
            db.lock(":b", "k"),
        ):
            pass
        self.assertIsNone(self.value)

    def test_an_abandoned_acquisition_that_runs_after_the_release_is_undone(self) -> None:
        delayed: list[httpx.Request] = []

        def respond(request: httpx.Request) -> httpx.Response:
            if request.method == "PUT" and not delayed:
                delayed.append(request)
                raise httpx.ReadError("reset")
            response = self.respond(request)
            if request.method == "DELETE" and len(delayed) == 1:
                self.assertTrue(self.respond(delayed[0]).is_success)
                delayed.append(request)
            return response

        with patch("time.sleep"), Client("a", transport=httpx.MockTransport(respond)) as db, db.lock(":b", "k"):
            pass
        self.assertEqual((self.value, len(delayed)), (None, 2))

    def test_a_wait_can_be_stopped(self) -> None:
        def respond(_: httpx.Request) -> httpx.Response:
            stop.set()
            return ok(b"other")

        stop = threading.Event()
        with Client("a", transport=httpx.MockTransport(respond)) as db:
            self.assertRaisesRegex(LockTimeout, "stopped", db.lock(":b", "k", stop=stop).__enter__)

    def test_warnings_do_not_contain_the_key(self) -> None:
        def respond(request: httpx.Request) -> httpx.Response:
            return problem(403, "forbidden", "secret") if request.method == "DELETE" else self.respond(request)

        with Client("a", transport=httpx.MockTransport(respond)) as db, self.assertLogs(level="INFO") as logs:
            with db.lock(":b", "secret"):
                pass
            self.value = None
            with self.assertRaises(SystemExit), db.lock(":b", "secret") as lock:
                self.value = b"other"
                raise SystemExit
            self.assertRaises(LockLost, lock.check)
        self.assertEqual([("secret" in line, ":b" in line) for line in logs.output], [(False, True)] * 2)
