"""Discovery, token rotation and the tracing hook."""

import asyncio
import unittest
from unittest.mock import Mock, patch

import httpx
from dynamo_client import TEXT, AsyncClient, Attempt, Client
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

    async def test_its_failure_is_only_logged(self) -> None:
        transport = httpx.MockTransport(lambda it: problem(403, "forbidden") if "cluster" in it.url.path else ok(b"v"))
        async with AsyncClient("a", discover=True, transport=transport) as db:
            with self.assertLogs("dynamo_client") as logs:
                self.assertEqual((await db.bucket("b", TEXT).get("k")).value, "v")
                await until(lambda: logs.output)
        self.assertRegex(logs.output[0], "cannot discover.*forbidden")


class Hooks(unittest.TestCase):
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
