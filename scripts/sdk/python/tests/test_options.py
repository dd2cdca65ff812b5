"""Discovery, token rotation and the tracing hook."""

import asyncio
import unittest
from unittest.mock import Mock, patch

import httpx
from dynamo_client import TEXT, AsyncClient, Attempt, Client, NotApplied, OutcomeUnknown
from mock_nodes import ok, problem, until


class Discovery(unittest.IsolatedAsyncioTestCase):
    async def test_it_follows_a_member_that_moves_and_ignores_unusable_ones(self) -> None:
        members = {"old:1": "member", "unreachable:1": "member", "joining:1": "joining", "": "member"}
        down = {"unreachable"}
        reads: list[str] = []

        def respond(request: httpx.Request) -> httpx.Response:
            self.assertEqual(request.url.scheme, "https")
            if request.url.path.startswith("/v1/kv"):
                reads.append(request.url.host)
            if request.url.host in down:
                raise httpx.ConnectError("refused")
            listed = [{"http_address": address, "state": state} for address, state in members.items()]
            return httpx.Response(200, json={"members": listed}) if request.url.path == "/v1/cluster" else ok()

        async def read_forever() -> None:
            while True:
                await db.bucket("b", TEXT).get("k")
                await asyncio.sleep(0)

        with patch("dynamo_client._discovery.AFTER_FAILURE_SECONDS", 0):
            async with AsyncClient("https://given", discover=True, transport=httpx.MockTransport(respond)) as db:
                reader = asyncio.create_task(read_forever())
                await until(lambda: "old" in reads)
                members["new:1"] = members.pop("old:1")
                down.add("old")
                await until(lambda: "new" in reads)
                reader.cancel()
        self.assertEqual(set(reads), {"given", "old", "new"})

    async def test_a_forked_child_does_not_wait_for_its_parents_probe(self) -> None:
        async def respond(_: object, request: httpx.Request) -> httpx.Response:
            if request.url.host == "found" and pid.return_value == 1:
                await asyncio.Future()
            if request.url.path == "/v1/cluster":
                return httpx.Response(200, json={"members": [{"http_address": "found", "state": "member"}]})
            return ok(request.url.host.encode())

        with patch("os.getpid") as pid, patch("httpx.AsyncHTTPTransport.handle_async_request", respond):
            async with AsyncClient("given", discover=True) as db:
                for pid.return_value, expected in [(1, {"given"}), (2, {"given", "found"})]:
                    used = set()
                    for _ in range(10):
                        used.add((await db.bucket("b", TEXT).get("k")).value)
                        await asyncio.sleep(0)
                    self.assertEqual(used, expected)

    async def test_its_failure_is_only_logged(self) -> None:
        transport = httpx.MockTransport(lambda it: problem(403, "forbidden") if "cluster" in it.url.path else ok(b"v"))
        async with AsyncClient("a", discover=True, transport=transport) as db:
            with self.assertLogs("dynamo_client") as logs:
                self.assertEqual((await db.bucket("b", TEXT).get("k")).value, "v")
                await until(lambda: logs.output)
        self.assertRegex(logs.output[0], "cannot discover.*forbidden")


class ShortLoops(unittest.TestCase):
    def test_a_cancelled_discovery_or_probe_starts_again(self) -> None:
        async def respond(request: httpx.Request) -> httpx.Response:
            if (target := request.url.host + request.url.path) in slow:
                slow.remove(target)
                await asyncio.Future()
            if request.url.path == "/v1/cluster":
                return httpx.Response(200, json={"members": [{"http_address": "found", "state": "member"}]})
            return ok(request.url.host.encode())

        async def view() -> str | None:
            entry = await db.bucket("b", TEXT).get("k")
            await asyncio.sleep(0)
            return entry.value

        slow = {"given/v1/cluster", "found/healthz"}
        db = AsyncClient("given", discover=True, transport=httpx.MockTransport(respond))
        self.assertEqual({asyncio.run(view()) for _ in range(10)}, {"given", "found"})


class Hooks(unittest.TestCase):
    def test_a_queued_request_and_a_retry_use_the_current_token(self) -> None:
        async def respond(request: httpx.Request) -> httpx.Response:
            seen.append(request.headers["Authorization"])
            await asyncio.sleep(0)
            return problem(503, "stopping") if len(seen) == 2 else ok()

        async def read_twice() -> None:
            transport = httpx.MockTransport(respond)
            async with AsyncClient("a", token=lambda: str(len(seen)), pool_size=1, transport=transport) as db:
                await asyncio.gather(*(db.bucket("b", TEXT).get("k") for _ in range(2)))

        seen: list[str] = []
        asyncio.run(read_twice())
        self.assertEqual(seen, ["Bearer 0", "Bearer 1", "Bearer 2"])

    def test_a_failing_token_function_does_not_hide_the_outcome(self) -> None:
        token = Mock(side_effect=[None, "t", OSError()])
        transport = httpx.MockTransport(lambda _: problem(504, "outcome-unknown"))
        with Client("a", token=token, transport=transport) as db:
            for kind, cause in [(NotApplied, TypeError), (OutcomeUnknown, OSError)]:
                with self.assertRaisesRegex(kind, "token function") as caught:
                    db.bucket("b", TEXT).put("k", "v")
                self.assertIsInstance(caught.exception.__cause__, cause)

    def test_each_request_uses_the_current_token(self) -> None:
        transport = httpx.MockTransport(lambda request: ok(request.headers["Authorization"].encode()))
        with Client("a", token=Mock(side_effect=["old\n", "new"]), transport=transport) as db:
            self.assertEqual([db.bucket("b", TEXT).get("k").value for _ in range(2)], ["Bearer old", "Bearer new"])

    def test_each_attempt_is_reported_and_the_hook_cannot_fail_the_request(self) -> None:
        def trace(attempt: Attempt) -> None:
            attempts.append(attempt)
            raise KeyError

        attempts: list[Attempt] = []
        script = Mock(side_effect=[httpx.ReadError(""), problem(503, "stopping"), ok(), KeyboardInterrupt])
        transport = httpx.MockTransport(lambda request: ok() if request.url.path == "/healthz" else script())
        with Client("a", on_attempt=trace, transport=transport) as db, self.assertLogs("dynamo_client") as logs:
            db.bucket("b", TEXT).put("k", "v")
            self.assertRaises(KeyboardInterrupt, db.bucket("b", TEXT).put, "k", "v")
        expected = [(1, None, "ReadError"), (2, 503, "stopping"), (3, 200, None), (1, None, "cancelled")]
        self.assertEqual([(it.number, it.status, it.error) for it in attempts], expected)
        self.assertEqual({(it.node, it.method, it.path) for it in attempts}, {("http://a", "PUT", "/v1/kv/b/k")})
        self.assertIn("on_attempt raised KeyError", logs.output[-1])
