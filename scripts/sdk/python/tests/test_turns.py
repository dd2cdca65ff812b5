"""How the calls of one client take turns at a key on which they conflict."""

import asyncio
import json
import threading
import unittest
from base64 import b64decode, b64encode
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from importlib import import_module
from time import monotonic
from typing import Any
from unittest.mock import Mock, patch

import httpx
from dynamo_client import JSON, AsyncClient, Client
from mock_nodes import ok, until


def increment(now: dict[str, int]) -> dict[str, int]:
    return {key: value + 1 for key, value in now.items() if key != "g/rate"}


class Turns(unittest.TestCase):
    def setUp(self) -> None:
        self.values = {"g/a": 0, "g/b": 0, "g/rate": 0}  # Each value is also its version.
        self.writes = 0
        self.conflicts = 0  # How many writes fail as if another process had been faster.
        self.mutex = threading.Lock()
        self.sleep: Any = asyncio.sleep

    def respond(self, request: httpx.Request) -> httpx.Response:
        def tag(key: str) -> str:
            return f'"{self.values[key]}-a"'

        def found(key: str) -> dict[str, Any]:
            value = b64encode(b"%d" % self.values[key]).decode()
            return {"key": key, "context": "c", "etag": tag(key), "siblings": [{"value": value}]}

        operations: list[dict[str, Any]]
        if request.url.path == "/healthz":
            return ok()
        with self.mutex:
            if request.method == "GET":
                return httpx.Response(200, headers={"Dynamo-Context": "c", "ETag": tag("g/a")}, json=self.values["g/a"])
            if request.method == "PUT":
                operations = [
                    {"key": "g/a", "if_match": request.headers["If-Match"], "value": b64encode(request.content)}
                ]
            elif not (operations := json.loads(request.content).get("operations")):
                return httpx.Response(200, json={"objects": [*map(found, json.loads(request.content)["keys"])]})
            self.writes += 1
            self.conflicts -= 1
            failed = [at for at, it in enumerate(operations) if self.conflicts >= 0 or it["if_match"] != tag(it["key"])]
            if failed:
                return httpx.Response(412, json={"type": "urn:dynamo:problem:condition-failed", "failed": failed})
            self.values.update({it["key"]: int(b64decode(it["value"])) for it in operations if "value" in it})
            return ok(b'{"etags": []}')

    def bucket(self, retry_for: float = 60) -> Any:
        return Client("a", retry_for=retry_for, transport=httpx.MockTransport(self.respond)).bucket(":+b", JSON)

    def async_bucket(self) -> Any:
        async def respond(request: httpx.Request) -> httpx.Response:
            await self.sleep(0)
            return self.respond(request)

        return AsyncClient("a", retry_for=60, transport=httpx.MockTransport(respond)).bucket(":+b", JSON)

    @contextmanager
    def held(self, bucket: Any) -> Iterator[None]:
        """A call has failed to write `g/a`, and stays in its change function during the block."""

        def stuck(now: dict[str, int]) -> dict[str, int]:
            if self.conflicts:
                return increment(now)
            holds.set()
            self.assertTrue(done.wait(20))
            return {}

        holds, done, self.conflicts = threading.Event(), threading.Event(), 1
        with ThreadPoolExecutor() as threads:
            holder = threads.submit(bucket.transact, ["g/a"], stuck)
            self.assertTrue(holds.wait(20))
            yield
            done.set()
            holder.result()

    def test_a_burst_on_hot_keys_needs_few_attempts(self) -> None:
        async def run() -> None:
            bucket = self.async_bucket()
            calls = [bucket.transact(keys, increment) for keys in [["g/a", "g/b"], ["g/b", "g/a"]] * 50]
            await asyncio.gather(*calls, *(bucket.update("g/a", lambda it: it + 1) for _ in range(500)))
            self.assertEqual(len(bucket._http.pool().key_queues), 0)

        with patch("random.uniform", return_value=0):  # Pauses alone must not resolve the conflicts.
            asyncio.run(run())
        self.assertEqual([self.values["g/a"], self.values["g/b"]], [600, 100])
        self.assertLess(self.writes, 3 * 600)

    def test_a_burst_on_trio(self) -> None:
        async def run() -> None:
            bucket = self.async_bucket()
            async with trio.open_nursery() as nursery:
                for _ in range(50):
                    nursery.start_soon(bucket.transact, ["g/a"], increment)

        trio = import_module("trio")
        self.sleep = trio.sleep
        with patch("random.uniform", return_value=0):
            trio.run(run)
        self.assertEqual(self.values["g/a"], 50)
        self.assertLess(self.writes, 3 * 50)

    def test_calls_that_only_read_the_same_key_stay_concurrent(self) -> None:
        def change(now: dict[str, int]) -> dict[str, int]:
            barrier.wait(20)
            return increment(now)

        bucket, barrier = self.bucket(), threading.Barrier(2)
        with ThreadPoolExecutor() as threads:
            list(threads.map(lambda key: bucket.transact(["g/rate", key], change), ["g/a", "g/b"]))
        self.assertEqual(self.writes, 2)

    def test_the_holder_of_a_turn_can_make_calls_from_its_function(self) -> None:
        def change(now: dict[str, int]) -> dict[str, int]:
            if self.writes == 1:
                bucket.update("g/a", lambda it: it + 1)
                bucket.transact(["g/a"], increment)
            return increment(now)

        bucket, self.conflicts = self.bucket(retry_for=5), 1
        bucket.transact(["g/a"], change)
        self.assertEqual(self.values["g/a"], 3)

    def test_a_change_function_can_wait_for_an_update_in_another_thread(self) -> None:
        def change(value: int) -> int:
            if self.writes == 1:
                threads.submit(bucket.update, "g/a", lambda it: it + 1).result(20)
            return value + 1

        bucket, self.conflicts = self.bucket(retry_for=5), 1
        with ThreadPoolExecutor() as threads:
            self.assertEqual(bucket.update("g/a", change), 2)

    def test_a_call_makes_its_attempt_without_a_turn_when_its_period_ends(self) -> None:
        bucket = self.bucket(retry_for=0.2)
        with patch("dynamo_client._pool.KeyQueue.end_overdue_turn"), self.held(bucket):
            self.assertEqual(bucket.update("g/a", lambda it: it + 1), 1)

    def test_a_call_makes_its_attempt_without_a_turn_when_the_queue_is_full(self) -> None:
        bucket = self.bucket()
        with self.held(bucket), patch("dynamo_client._pool.KeyQueue.enter", return_value=False):
            self.assertEqual(bucket.update("g/a", lambda it: it + 1), 1)

    def test_a_failed_check_starts_no_queue(self) -> None:
        def change(now: dict[str, int]) -> dict[str, int]:
            queued.append([key for _, key in bucket._http.pool().key_queues])
            return increment(now)

        queued: list[list[str]] = []
        bucket, self.conflicts = self.bucket(), 1
        bucket.transact(["g/rate", "g/a"], change)
        self.assertEqual(queued, [[], ["g/a"]])

    def test_new_calls_stop_joining_a_queue_after_its_conflicts_are_resolved(self) -> None:
        def read(_: object) -> dict[str, int]:
            reads.set()
            self.assertTrue(done.wait(20))
            return {}

        bucket, reads, done = self.bucket(), threading.Event(), threading.Event()
        with ThreadPoolExecutor() as threads, patch("dynamo_client._pool.KeyQueue.end_overdue_turn"):
            with self.held(bucket):
                (queue,) = bucket._http.pool().key_queues.values()
                reader = threads.submit(bucket.transact, ["g/a"], read)
                asyncio.run(until(lambda: queue.backlog == 2))
            self.assertTrue(reads.wait(20))
            bucket.transact(["g/a"], lambda _: {})
            done.set()
            reader.result()

    def test_cancelled_calls_give_up_their_turns(self) -> None:
        async def run() -> None:
            bucket, self.conflicts = self.async_bucket(), 1_000_000
            queues = bucket._http.pool().key_queues
            tasks = [asyncio.create_task(bucket.transact(["g/a"], increment)) for _ in range(3)]
            await until(lambda: [queue.backlog for queue in queues.values()] == [3])
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
            self.assertFalse(any(queue.backlog for queue in queues.values()))

        asyncio.run(run())

    def test_a_slow_first_attempt_does_not_use_up_the_retries(self) -> None:
        change, self.conflicts = Mock(side_effect=increment), 1
        with patch("dynamo_client._cluster.monotonic", lambda: monotonic() + 100 * change.called):
            self.assertEqual(self.bucket().transact(["g/a"], change), {"g/a": 1})
