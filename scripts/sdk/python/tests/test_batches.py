"""How `put_many` and `delete_many` split and retry their operations."""

import json
import unittest
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import httpx
from dynamo_client import TEXT, BatchFailed, Client, Delete, NotApplied, OutcomeUnknown, Put, Unavailable, Version
from mock_nodes import ok


def result_for(step: str) -> dict[str, Any]:
    if step == "ok":
        return {"status": 204, "context": "c"}
    status, code = step.replace("busy", "503 overloaded").split()
    problem = {"type": f"urn:dynamo:problem:{code}", "retry_after_ms": 10**6 if step == "busy" else 0}
    return {"status": int(status), "problem": problem}


class Batches(unittest.TestCase):
    def setUp(self) -> None:
        self.script: list[Any] = []
        self.requests: list[tuple[list[str], httpx.Headers]] = []
        self.db = Client("a", retry_for=60, transport=httpx.MockTransport(self.respond))
        self.addCleanup(self.db.close)
        self.bucket = self.db.bucket("b", TEXT)

    def respond(self, request: httpx.Request) -> httpx.Response:
        if request.url.path == "/healthz":
            return ok()
        keys = [operation["key"] for operation in json.loads(request.content)["operations"]]
        self.requests.append((keys, request.headers))
        step = self.script.pop(0) if self.script else ["ok"] * len(keys)
        if step == "drop":
            raise httpx.ReadError("reset")
        if isinstance(step, str):
            return httpx.Response(result_for(step)["status"], json=result_for(step)["problem"])
        return httpx.Response(200, json={"results": [*map(result_for, step)]})

    def test_the_shared_cases(self) -> None:
        for case in json.loads((Path(__file__).parents[2] / "batches.json").read_text()):
            with self.subTest(case):
                self.script, self.requests = case["responses"].copy(), []
                bucket = self.db.bucket("b" if case["puts"] == "plain" else ":b", TEXT)
                only_if = Version("", '"1-a"') if case["puts"] == "versioned" else None
                try:
                    outcomes = ["ok" for _ in bucket.put_many(Put(key, "v", only_if=only_if) for key in "abc")]
                except BatchFailed as error:
                    outcomes = [type(it).__name__.replace("Version", "ok") for it in error.results]
                requests = [f"{headers['Dynamo-Attempt']} {''.join(keys)}" for keys, headers in self.requests]
                self.assertEqual((requests, outcomes), (case["requests"], case["outcomes"]))
                ids = {headers["Idempotency-Key"] for _, headers in self.requests}
                self.assertEqual(len(ids), sum(request.startswith("1") for request in requests))

    def test_entries_are_split_by_count_and_by_size(self) -> None:
        self.assertEqual(self.bucket.delete_many([]), [])
        self.assertEqual(len(self.bucket.delete_many(map(str, range(2001)))), 2001)
        self.bucket.put_many({"a": "x" * 300_000, "b": "x" * 300_000, "c": "x" * 300_000, "d": "x" * 2**21, "e": ""})
        self.assertEqual([len(keys) for keys, _ in self.requests], [1000, 1000, 1, 2, 1, 1, 1])

    def test_an_outage_ends_the_call_and_keeps_the_earlier_results(self) -> None:
        self.script = [["ok"] * 1000, "busy"]
        with self.assertRaisesRegex(BatchFailed, "1001 of 2001 writes failed.*'1000'.*overloaded") as caught:
            self.bucket.delete_many(map(str, range(2001)))
        self.assertEqual([*map(type, caught.exception.results)], [Version] * 1000 + [Unavailable] * 1001)
        self.assertEqual(len(self.requests), 2)

    def test_only_three_unretried_batches_in_a_row_are_an_outage(self) -> None:
        self.script = ["drop", ["ok"] * 1000, "drop", "drop", "drop"]
        with self.assertRaises(BatchFailed) as caught:
            self.db.bucket(":b", TEXT).delete_many(map(str, range(5001)))
        expected = [OutcomeUnknown, Version, *[OutcomeUnknown] * 3, Unavailable]
        self.assertEqual([*map(type, caught.exception.results[::1000])], expected)

    def test_a_failing_token_function_does_not_hide_the_results(self) -> None:
        token = Mock(side_effect=["t", FileNotFoundError()])
        db = Client("a", token=token, transport=httpx.MockTransport(self.respond))
        with db, self.assertRaisesRegex(BatchFailed, "token function.*FileNotFoundError") as caught:
            db.bucket("b", TEXT).delete_many(map(str, range(1001)))
        self.assertEqual([*map(type, caught.exception.results)], [Version] * 1000 + [NotApplied])

    def test_a_typed_delete_is_not_repeated(self) -> None:
        self.script = ["drop"]
        self.assertRaisesRegex(BatchFailed, "may have been applied", self.db.typed("@b").delete_many, ["a"])

    def test_a_bad_option_is_rejected_with_its_key(self) -> None:
        entries = [Put("k", "v", ttl=ttl) for ttl in (0, -1, 1e17)]
        entries += [Put("k", "v", context=context) for context in ("", "é", "c" * 4097, "c," * 16 + "c")]
        for entry in [*entries, Put("k", "v", only_if=Version("", "1-a"))]:
            with self.assertRaisesRegex(ValueError, "entry 'k' is invalid"):
                self.db.bucket(":b", TEXT).put_many([Put("a", "v"), entry])
        self.assertEqual(self.requests, [])

    def test_a_node_without_the_route_is_explained(self) -> None:
        self.script = ["404 not-found"]
        self.assertRaisesRegex(BatchFailed, "need nodes of release 0.1.6", self.bucket.delete_many, ["a"])

    def test_a_bad_entry_is_rejected_before_anything_is_sent(self) -> None:
        entries: dict[str | bytes | Delete, str] = {
            b"0": "twice",
            "": "1 to 1024",
            "k" * 1025: "1 to 1024",
            Delete("k", only_if="present"): "linearizable",
        }
        for entry, message in entries.items():
            self.assertRaisesRegex(ValueError, message, self.bucket.delete_many, [*map(str, range(1000)), entry])
        self.assertEqual(self.requests, [])
