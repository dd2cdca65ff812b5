"""What `snapshot`, `commit` and `transact` send, and when `transact` calls its function again."""

import asyncio
import json
import unittest
from base64 import b64encode
from typing import Any
from unittest.mock import Mock

import httpx
from dynamo_client import (
    JSON,
    AsyncClient,
    Check,
    Client,
    ConditionFailed,
    Delete,
    NotApplied,
    OutcomeUnknown,
    Put,
    Undecodable,
)
from mock_nodes import ok

TAG = '"1-a"'
EXPIRY = "2100-01-01T00:00:00+00:00"
STORED = {"g/a": b"1", "g/null": b"null", "g/list": b"[]", "g/bad": b"{"}


def found(key: Any) -> dict[str, Any]:
    if str(key) not in STORED:
        return {"key": key, "context": "c", "siblings": []}
    sibling = {"value": b64encode(STORED[key]).decode(), "expires_at": None if key == "g/null" else EXPIRY}
    return {"key": key, "context": "c", "etag": TAG, "siblings": [sibling]}


class Commits(unittest.TestCase):
    def setUp(self) -> None:
        self.script: list[str | list[int]] = []  # For each commit, `drop` or the positions that fail.
        self.snapshots: list[list[Any]] = []
        self.commits: list[list[dict[str, Any]]] = []
        self.bucket = self.client(retry_for=60).bucket(":+b", JSON, on_undecodable=Mock())

    def client(self, retry_for: float) -> Client:
        db = Client("a", retry_for=retry_for, transport=httpx.MockTransport(self.respond))
        self.addCleanup(db.close)
        return db

    def respond(self, request: httpx.Request) -> httpx.Response:
        if request.url.path == "/healthz":
            return ok()
        body = json.loads(request.content)
        if request.url.raw_path.startswith(b"/v1/get/%3A%2Bb?snapshot=true&"):
            self.snapshots.append(body["keys"])
            return httpx.Response(200, json={"objects": [found(key) for key in body["keys"] if key != "g/omitted"]})
        self.assertEqual(request.url.path, "/v1/commit/:+b")
        self.commits.append(body["operations"])
        step = self.script.pop(0) if self.script else []
        if step == "drop":
            raise httpx.ReadError("reset")
        if step:
            return httpx.Response(412, json={"type": "urn:dynamo:problem:condition-failed", "failed": step})
        return httpx.Response(200, json={"etags": [TAG for it in body["operations"] if it["op"] == "put"]})

    def conditions(self) -> list[tuple[str, Any, str]]:
        return [(it["op"], it["key"], it.get("if_match") or it["only_if"]) for it in self.commits[-1]]

    def test_transact_guards_every_key_that_it_reads_or_writes(self) -> None:
        writes: list[Any] = [Put(b"g/a", None, ttl=60), ("g/new", 2), Delete("g/list")]
        change = Mock(return_value=writes)
        keys: list[str | bytes] = ["g/a", b"g/null", "g/list", b"g/\xff", "g/\udcff"]
        self.assertIs(self.bucket.transact(iter(keys), change), writes)
        change.assert_called_once_with({"g/a": 1, b"g/null": None, "g/list": []})
        binary = {"base64": "Zy//"}
        self.assertEqual(self.snapshots, [["g/a", "g/null", "g/list", binary]])
        writing = [("put", "g/a", TAG), ("put", "g/new", "absent"), ("delete", "g/list", TAG)]
        self.assertEqual(self.conditions(), [*writing, ("check", "g/null", TAG), ("check", binary, "absent")])
        self.assertEqual([self.commits[0][0][name] for name in ("value", "expiry_ms")], ["bnVsbA==", 60_000])

    def test_a_put_of_transact_keeps_the_expiry_that_was_read_unless_it_has_its_own(self) -> None:
        writes: list[Any] = [(b"g/a", 1), ("g/null", 1), ("g/absent", 1), ("g/new", 1), Put("g/list", 1, ttl=5)]
        self.bucket.transact(["g/a", "g/null", "g/list", "g/absent"], lambda _: writes)
        expiries = [(it.get("expires_at"), it.get("expiry_ms")) for it in self.commits[0]]
        self.assertEqual(expiries, [(EXPIRY, None), ("never", None), (None, None), (None, None), (None, 5000)])

    def test_a_conflict_gives_the_function_a_fresh_snapshot(self) -> None:
        def change(now: dict[str, Any]) -> dict[str, Any]:
            now["g/list"].append(now.pop("g/a"))
            return {"g/list": now["g/list"], "g/new": 0}

        self.script = [[2], [0, 1]]
        self.assertEqual(self.bucket.transact(iter(["g/a", "g/list"]), change)["g/list"], [1])
        self.assertEqual(self.conditions(), [("put", "g/list", TAG), ("put", "g/new", "absent"), ("check", "g/a", TAG)])
        self.assertEqual(self.commits, [self.commits[0]] * 3)

    def test_the_function_runs_once_unless_a_retry_is_safe_and_can_help(self) -> None:
        impatient = self.client(retry_for=0).bucket(":+b", JSON)
        cases: list[tuple[Any, list[str | list[int]], type[Exception], str]] = [
            (self.bucket, ["drop", [0]], OutcomeUnknown, "may have been applied"),
            (self.bucket, [[1]], ConditionFailed, "'g/unread' already has a value"),
            (impatient, [[0]], ConditionFailed, "condition-failed"),
        ]
        for bucket, self.script, error, message in cases:
            change = Mock(return_value={"g/a": 2, "g/unread": 3})
            self.assertRaisesRegex(error, message, bucket.transact, ["g/a"], change)
            change.assert_called_once()

    def test_a_function_that_fails_or_writes_nothing_commits_nothing(self) -> None:
        self.assertEqual(self.bucket.transact(["g/a"], lambda _: {}), {})
        failing = Mock(side_effect=ConditionFailed("its own"))
        self.assertRaisesRegex(ConditionFailed, "its own", self.bucket.transact, ["g/a"], failing)
        failing.assert_called_once()
        results: dict[str, object] = {
            "mapping or a list": None,
            "each write must be": [Check("g/a", only_if="present")],
            "return those in a list": {"g/a": Delete("g/a")},
            "no only_if": [Put("g/a", 2, only_if="absent")],
            "add it to the keys": [Delete("g/unread")],
        }
        for message, result in results.items():
            with self.assertRaisesRegex((TypeError, ValueError), message):
                self.bucket.transact(["g/a"], Mock(return_value=result))
        self.assertRaisesRegex(
            ValueError, "return a Delete", self.bucket.transact, ["g/a"], lambda it: it.clear() or it
        )
        self.assertEqual(self.commits, [])

    def test_a_snapshot_never_leaves_out_a_key(self) -> None:
        self.assertEqual([entry.value for entry in self.bucket.snapshot(["g/a", "g/x", b"g/a"])], [1, None, 1])
        self.assertRaisesRegex(Undecodable, "g/bad", self.bucket.snapshot, ["g/a", "g/bad"])
        self.assertRaisesRegex(NotApplied, "1 objects", self.bucket.snapshot, ["g/a", "g/omitted"])

    def test_bad_or_empty_calls_send_nothing(self) -> None:
        self.assertEqual([self.bucket.snapshot([]), self.bucket.commit()], [[], []])
        self.assertRaisesRegex(TypeError, "must be a list", self.bucket.transact, "g/a", dict)
        self.assertRaisesRegex(TypeError, "each operation", self.bucket.commit, [Put("g/a", 1)])
        for name in ("b", "+b", ":b"):
            bucket = self.client(retry_for=0).bucket(name, JSON)
            self.assertRaisesRegex(ValueError, "linearizable grouped", bucket.commit, Put("g/a", 1))
            self.assertRaisesRegex(ValueError, "linearizable grouped", bucket.transact, ["g/a"], dict)
        self.assertEqual([self.snapshots, self.commits], [[], []])

    def test_a_cancelled_transaction_is_not_sent_again(self) -> None:
        change = Mock(return_value={"g/a": 2})

        async def run() -> None:
            async def respond(request: httpx.Request) -> httpx.Response:
                response = self.respond(request)
                if "commit" in request.url.path:
                    task.cancel()
                    await asyncio.Future()
                return response

            async with AsyncClient("a", pool_size=1, transport=httpx.MockTransport(respond)) as db:
                bucket = db.bucket(":+b", JSON)
                task = asyncio.create_task(bucket.transact(["g/a"], change))
                with self.assertRaises(asyncio.CancelledError):
                    await task
                self.assertTrue((await bucket.snapshot(["g/a"]))[0])  # The only connection is free again.

        asyncio.run(run())
        self.assertEqual([change.call_count, len(self.commits)], [1, 1])
