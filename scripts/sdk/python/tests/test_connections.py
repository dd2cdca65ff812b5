"""Connections, queues, and how the client notices a failing node."""

import asyncio
import multiprocessing
import threading
import unittest
import warnings
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from unittest.mock import patch

import httpx
from dynamo_client import TEXT, AsyncClient, Client, Unavailable
from mock_nodes import ok, problem, until


class Handler(BaseHTTPRequestHandler):
    """Every key's value is the client's port, which identifies the connection. The key `slow` gets no response."""

    protocol_version = "HTTP/1.1"

    def handle(self) -> None:
        with suppress(ConnectionError):  # A cancelled request resets its connection.
            super().handle()

    def do_GET(self) -> None:
        if "/slow" not in self.path:
            self.wfile.write(b"HTTP/1.1 200 OK\r\nDynamo-Context: c\r\nContent-Length: 5\r\n\r\n%5d" % self.port)

    @property
    def port(self) -> int:
        return int(self.client_address[1])


class Server(ThreadingHTTPServer):
    request_queue_size = 128


class Sockets(unittest.TestCase):
    def setUp(self) -> None:
        server = Server(("127.0.0.1", 0), Handler)
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        self.address = f"127.0.0.1:{server.server_port}"
        # The sockets of a parent process or a closed event loop are left to the garbage collector.
        warnings.simplefilter("ignore", ResourceWarning)

    def test_a_forked_child_never_uses_its_parents_connection(self) -> None:
        def child() -> None:
            self.assertNotEqual(db.bucket("b", TEXT).get("k").value, parent)
            self.assertRaisesRegex(RuntimeError, "after the fork", custom.bucket("b", TEXT).get, "k")
            db.close()

        with Client(self.address) as db, Client(self.address, transport=httpx.HTTPTransport()) as custom:
            parent = db.bucket("b", TEXT).get("k").value
            custom.bucket("b", TEXT).get("k")
            process = multiprocessing.get_context("fork").Process(target=child)
            process.start()
            process.join()
            self.assertEqual(process.exitcode, 0)

    def test_an_async_client_works_in_a_second_event_loop(self) -> None:
        bucket = AsyncClient(self.address).bucket("b", TEXT)
        self.assertNotEqual(asyncio.run(bucket.get("k")).value, asyncio.run(bucket.get("k")).value)
        custom = AsyncClient(self.address, transport=httpx.AsyncHTTPTransport()).bucket("b", TEXT)
        asyncio.run(custom.get("k"))
        self.assertRaisesRegex(RuntimeError, "one for each loop", asyncio.run, custom.get("k"))

    def test_threads_share_the_pool_until_it_is_closed(self) -> None:
        with Client(self.address, timeout=60, pool_size=2) as db, ThreadPoolExecutor(16) as threads:
            bucket = db.bucket("b", TEXT)
            self.assertLessEqual(len({entry.value for entry in threads.map(bucket.get, "k" * 64)}), 2)
        self.assertRaisesRegex(RuntimeError, "closed", bucket.get, "k")

    def test_a_burst_reuses_few_connections_even_after_cancellations(self) -> None:
        async def main() -> set[str | None]:
            async with AsyncClient(self.address, timeout=60, retry_for=60) as db:
                bucket = db.bucket("b", TEXT)
                for steps in range(12):  # Cancels at each stage of connecting and sending.
                    tasks = [asyncio.create_task(bucket.get("slow")) for _ in range(40)]
                    for _ in range(steps):
                        await asyncio.sleep(0)
                    while tasks := [task for task in tasks if task.cancel()]:
                        await asyncio.sleep(0)
                return {entry.value for entry in await asyncio.gather(*map(bucket.get, "k" * 300))}

        self.assertLessEqual(len(asyncio.run(main())), 33)  # One more for the probe.


class PausedNode(unittest.IsolatedAsyncioTestCase):
    """The node `paused` answers nothing until `gives_up` is set, and then times out."""

    async def asyncSetUp(self) -> None:
        self.stuck: list[str] = []
        self.gives_up = asyncio.Event()
        self.transport = httpx.MockTransport(self.respond)

    async def respond(self, request: httpx.Request) -> httpx.Response:
        if request.url.host != "paused":
            return ok()
        self.stuck.append(request.url.path)
        await self.gives_up.wait()
        raise httpx.ReadTimeout("paused")

    async def test_it_holds_only_its_own_connections_and_its_queue_moves_on(self) -> None:
        async with AsyncClient(["paused", "b"], transport=self.transport, pool_size=2, retry_for=60) as db:
            tasks = [asyncio.create_task(db.bucket("b", TEXT).get("k")) for _ in range(20)]
            await until(lambda: sum(task.done() for task in tasks) == 18)
            self.gives_up.set()
            await asyncio.gather(*tasks)
        self.assertEqual(self.stuck, ["/v1/kv/b/k"] * 2)

    async def test_waiting_requests_leave_a_node_that_has_failed(self) -> None:
        async def respond(request: httpx.Request) -> httpx.Response:
            await self.gives_up.wait()
            return await self.respond(request)

        async with AsyncClient(["paused", "b"], transport=httpx.MockTransport(respond), pool_size=1) as db:
            tasks = [asyncio.create_task(db.bucket("b", TEXT).get("k")) for _ in range(20)]
            asyncio.get_running_loop().call_soon(self.gives_up.set)
            await asyncio.gather(*tasks)
        self.assertEqual(self.stuck, ["/v1/kv/b/k"])

    async def test_the_queue_is_bounded_in_length_and_time(self) -> None:
        async with AsyncClient("paused", transport=self.transport, pool_size=1, timeout=0.001, retry_for=0) as db:
            with patch("dynamo_client._pool.WAITING_MAX", 1):
                sent, waiting, refused = (asyncio.create_task(db.bucket("b", TEXT).get("k")) for _ in range(3))
                self.assertEqual((await asyncio.wait([waiting, refused], return_when="FIRST_COMPLETED"))[0], {refused})
            for task in (waiting, refused):
                with self.assertRaisesRegex(Unavailable, "pool_size"):
                    await task
            sent.cancel()

    async def test_a_queue_that_a_healthy_node_is_serving_uses_up_neither_the_wait_nor_the_retries(self) -> None:
        async def respond(request: httpx.Request) -> httpx.Response:
            await asyncio.sleep(0.002)
            served.append(request.url.path)
            return problem(503, "overloaded") if len(served) == 500 else ok()

        served: list[str] = []
        with patch("dynamo_client._cluster.NETWORK_SECONDS", 0):
            db = AsyncClient("a", transport=httpx.MockTransport(respond), pool_size=1, timeout=0.5, retry_for=0.5)
        async with db:
            await asyncio.gather(*map(db.bucket("b", TEXT).get, "k" * 500))
        self.assertEqual(len(served), 501)

    async def test_a_cancelled_attempt_makes_the_client_avoid_it(self) -> None:
        async with AsyncClient(["paused", "b"], transport=self.transport) as db:
            cancelled = 0
            for _ in range(10):
                task = asyncio.create_task(db.bucket("b", TEXT).get("k"))
                await until(lambda: task.done() or self.stuck.count("/v1/kv/b/k") > cancelled)  # noqa: B023
                cancelled += task.cancel()
                await asyncio.wait([task])
        self.assertEqual(self.stuck, ["/v1/kv/b/k", "/healthz"])

    async def test_a_cancelled_attempt_does_not_exclude_a_healthy_node(self) -> None:
        served: list[str] = []

        async def respond(request: httpx.Request) -> httpx.Response:
            served.append(request.url.host + request.url.path)
            return await asyncio.Future() if "slow" in request.url.path else ok()

        async with AsyncClient(["a", "b"], transport=httpx.MockTransport(respond)) as db:
            task = asyncio.create_task(db.bucket("b", TEXT).get("slow"))
            await until(lambda: served)
            task.cancel()
            for _ in range(6):
                await asyncio.create_task(db.bucket("b", TEXT).get("k"))
        self.assertLessEqual({"a/v1/kv/b/k", "b/v1/kv/b/k"}, set(served))


class Feed(unittest.TestCase):
    def test_it_polls_briefly_and_can_be_stopped(self) -> None:
        def respond(request: httpx.Request) -> httpx.Response:
            waits.append(request.url.params["wait_ms"])
            if len(waits) == 2:
                stop.set()
            return httpx.Response(200, json={"keys": [], "cursor": "c", "more": False, "missing": 0})

        waits: list[str] = []
        stop = threading.Event()
        with Client("a", transport=httpx.MockTransport(respond)) as db:
            list(db.bucket("b", TEXT).changes("c", stop=stop))
        self.assertEqual(waits, ["2000", "2000"])


class Logs(unittest.TestCase):
    def test_a_failover_is_logged_once_and_without_the_key(self) -> None:
        responses = [problem(503, "overloaded", "secret"), ok()] * 2
        transport = httpx.MockTransport(lambda _: responses.pop(0))
        with Client("a", transport=transport) as db, self.assertLogs(level="INFO") as logs:
            db.bucket("b", TEXT).get("secret")
            db.bucket("b", TEXT).get("secret")
        [line] = logs.output
        self.assertRegex(line, "WARNING.*http://a.*overloaded")
        self.assertNotIn("secret", line)
