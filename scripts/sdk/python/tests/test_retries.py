"""Responses that real nodes cannot be made to give on demand."""

import asyncio
import json
import threading
import unittest
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import httpx
from dynamo_client import (
    BYTES,
    TEXT,
    AsyncClient,
    Check,
    Client,
    Codec,
    Delete,
    DynamoError,
    LockLost,
    OutcomeUnknown,
    Put,
    Unavailable,
    Version,
)
from mock_nodes import ok, problem

VERSION = Version("", '"1-a"')
SUCCESS = {
    "results": [1],
    "etags": [VERSION.etag],
    "objects": [{"key": "k", "context": "c", "etag": VERSION.etag, "siblings": [{"value": "dg=="}]}],
}
CALLS: dict[str, Callable[[Client], object]] = {
    "get": lambda db: db.bucket("b", TEXT).get("k"),
    "put": lambda db: db.bucket("b", TEXT).put("k", "v"),
    "count": lambda db: db.typed("@b").counter("k").get(),
    "increment": lambda db: db.typed("@b").counter("k").increment(),
    "overwrite": lambda db: db.bucket(":b", TEXT).put("k", "v"),
    "create": lambda db: db.bucket(":b", TEXT).put("k", "v", only_if="absent"),
    "update": lambda db: db.bucket(":b", TEXT).update("k", str.upper),
    "grouped put": lambda db: db.bucket("+b", TEXT).put("k", "v"),
    "grouped overwrite": lambda db: db.bucket(":+b", TEXT).put("k", "v"),
    "snapshot": lambda db: db.bucket(":+b", TEXT).snapshot(["k"]),
    "commit": lambda db: db.bucket(":+b", TEXT).commit(Put("k/a", "v", only_if="absent"), Check("k", only_if=VERSION)),
    "versioned commit": lambda db: db.bucket(":+b", TEXT).commit(Put("k/a", "v"), Delete("k", only_if=VERSION)),
    "check": lambda db: db.bucket(":+b", TEXT).commit(Check("k", only_if="absent")),
    "transact": lambda db: db.bucket(":+b", TEXT).transact(["k"], dict),
}


def load_tests(loader: unittest.TestLoader, tests: unittest.TestSuite, _: object) -> unittest.TestSuite:
    """Adds the other modules that need no real nodes."""
    modules = ["batches", "commits", "connections", "deadlines", "http", "httpx", "locks", "options", "turns"]
    tests.addTests(loader.loadTestsFromNames([f"test_{name}" for name in modules]))
    return tests


def response_for(step: str) -> bytes:
    if step in ("drop", "truncate"):
        return b"" if step == "drop" else response_for("ok")[:-1]
    status, _, code = {"ok": "200", "busy": "503 overloaded"}.get(step, step).partition(" ")
    headers, body = "Location: /", "<html>"
    if step == "ok":
        headers, body = 'Dynamo-Context: c\r\nDynamo-Receipt: r\r\nETag: "1-a"', json.dumps(SUCCESS)
    elif code:
        body = json.dumps({"type": f"urn:dynamo:problem:{code}", "retry_after_ms": 10**6 if step == "busy" else 0})
    return f"HTTP/1.0 {status} X\r\n{headers}\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()


class Retries(unittest.TestCase):
    def test_the_shared_cases(self) -> None:
        script: list[str] = []
        seen: list[tuple[int, str]] = []

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                self.rfile.read(int(self.headers.get("Content-Length", 0)))
                step = "ok"
                if self.path != "/healthz":
                    seen.append((int(self.headers.get("Dynamo-Attempt", 0)), self.headers["Idempotency-Key"]))
                    step = script.pop(0) if script else "ok"
                self.wfile.write(response_for(step))

            do_PUT = do_POST = do_GET

        server = HTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        db = Client(f"127.0.0.1:{server.server_port}", timeout=60, retry_for=60)
        for cleanup in (server.server_close, server.shutdown, db.close):
            self.addCleanup(cleanup)
        for case in json.loads((Path(__file__).parents[2] / "retries.json").read_text()):
            with self.subTest(case):
                script[:], seen[:], outcome = case["responses"], [], "ok"
                try:
                    CALLS[case["call"]](db)
                except DynamoError as error:
                    outcome = type(error).__name__
                self.assertEqual((outcome, [attempt for attempt, _ in seen]), (case["outcome"], case["attempts"]))
                self.assertEqual(len({key for attempt, key in seen if attempt}), case["attempts"].count(1))

    def test_requests_rotate_and_a_silent_node_gets_no_second_write(self) -> None:
        writes: list[str] = []
        silent: set[str] = set()

        def respond(request: httpx.Request) -> httpx.Response:
            if request.method == "POST":
                writes.append(request.url.host)
            if request.url.host in silent:
                raise httpx.ReadTimeout("paused")
            return httpx.Response(200, json={"results": [1]})

        with Client(["a", "b"], retry_for=0, transport=httpx.MockTransport(respond)) as db:
            counter = db.typed("@b").counter("k")
            counter.increment()
            counter.increment()
            silent.update("ab")
            for error in (OutcomeUnknown, OutcomeUnknown, Unavailable, Unavailable):
                self.assertRaises(error, counter.increment)
            self.assertIn("".join(writes), ("abab", "baba"))
            silent.clear()
            self.assertEqual(counter.increment(), 1)

    def test_a_created_index_whose_build_cannot_be_followed_is_not_reported_as_not_applied(self) -> None:
        def respond(request: httpx.Request) -> httpx.Response:
            return httpx.Response(200, json={"indexes": []}) if request.method == "PUT" else problem(403, "forbidden")

        with Client("a", transport=httpx.MockTransport(respond)) as db, self.assertRaises(DynamoError) as raised:
            db.bucket("b", TEXT).create_index("i", ["n"])
        self.assertIs(type(raised.exception), DynamoError)

    def test_short_and_incomplete_pages_are_not_the_end(self) -> None:
        pages: list[Any] = [
            {"keys": [], "more": True, "next": "%FF%2F"},
            {"keys": ["z"], "more": False},
            *({"objects": [{"key": key, "context": "c", "siblings": []}], "more": key == "x"} for key in "xy"),
            {"keys": [], "cursor": "c", "more": False, "missing": 2},
            {"keys": ["k"], "cursor": "d", "more": False, "missing": 1},
        ]
        requests: list[httpx.Request] = []

        def respond(request: httpx.Request) -> httpx.Response:
            requests.append(request)
            return httpx.Response(200, json=pages.pop(0))

        with Client(["a", "b"], transport=httpx.MockTransport(respond)) as db:
            bucket = db.bucket("b", TEXT)
            self.assertEqual(list(bucket.keys()), ["z"])
            self.assertIn(b"after=%FF%2F", requests[-1].url.query)
            self.assertEqual([entry.key for entry in bucket.get_many(["x", "y"])], ["x", "y"])
            self.assertEqual(json.loads(requests[-1].content), {"keys": ["y"]})
            self.assertEqual([page.keys for page in bucket.changes("c", follow=False)], [["k"]])

    def test_a_page_is_filled_from_short_responses(self) -> None:
        def respond(request: httpx.Request) -> httpx.Response:
            key = request.url.params.get("after", "") + "x"
            objects = [{"key": key, "context": "c", "siblings": []}]
            return httpx.Response(200, json={"objects": objects, "more": True, "next": key})

        with Client("a", transport=httpx.MockTransport(respond)) as db:
            page = db.bucket("b", TEXT).page(limit=2, cursor="eA")
        self.assertEqual(([entry.key for entry in page.entries], page.cursor), (["xx", "xxx"], "eHh4"))

    def test_settings_come_from_the_newest_copy(self) -> None:
        def respond(request: httpx.Request) -> httpx.Response:
            return httpx.Response(200, json={"profile": "p", "version": int(request.url.host == "b")})

        with Client(["a", "b", "c"], transport=httpx.MockTransport(respond)) as db:
            self.assertEqual([db.bucket("b", TEXT).settings()["version"] for _ in range(3)], [1, 1, 1])

    def test_update_reads_again_after_too_many_siblings(self) -> None:
        script = [ok(b"old"), problem(409, "too-many-siblings"), ok(b"new"), ok()]
        with Client("a", transport=httpx.MockTransport(lambda _: script.pop(0))) as db:
            self.assertEqual(db.bucket("b", TEXT).update("k", str.upper), "NEW")

    def test_the_feed_asks_every_node_despite_other_requests(self) -> None:
        asked: list[str] = []

        def respond(request: httpx.Request) -> httpx.Response:
            if "changes" in request.url.path:
                asked.append(request.url.host)
                list(bucket.keys())
            return httpx.Response(200, json={"keys": [], "cursor": "c", "more": False, "missing": 1})

        with Client(["a", "b"], transport=httpx.MockTransport(respond)) as db:
            bucket = db.bucket("b", TEXT)
            list(bucket.changes("c", follow=False))
        self.assertCountEqual(asked, "ab")

    def test_the_feed_prefers_pages_with_a_quorum_and_stops_after_two(self) -> None:
        pages = [
            {"keys": [], "cursor": cursor, "more": False, "missing": missing, "has_quorum": has_quorum}
            for cursor, missing, has_quorum in [("x", 2, False), ("y", 4, True), ("z", 3, True)]
        ]
        transport = httpx.MockTransport(lambda _: httpx.Response(200, json=pages.pop(0)))
        with Client(["a", "b", "c", "d"], transport=transport) as db:
            self.assertEqual([page.cursor for page in db.bucket("b", TEXT).changes("c", follow=False)], ["z"])


class Safeguards(unittest.TestCase):
    def test_a_merge_runs_once_and_must_return_a_value(self) -> None:
        body = {"context": "c", "siblings": [{"value": "YQ=="}, {"value": "Yg=="}]}
        transport = httpx.MockTransport(lambda _: httpx.Response(300, headers={"Dynamo-Context": "c"}, json=body))
        with Client("a", transport=transport) as db:
            entry = db.bucket("b", TEXT, merge=Mock(side_effect=[None, "first", "second"])).get("k")
        with self.subTest("None"):
            self.assertRaisesRegex(TypeError, "merge function", lambda: entry.value)
        self.assertEqual([entry.value, entry.value], ["first", "first"])

    def test_an_argument_of_the_wrong_type_is_named_and_nothing_is_sent(self) -> None:
        client: Any = Client
        db = client("a", transport=httpx.MockTransport(lambda _: self.fail("sent")))
        text, shop = db.bucket("b", TEXT), db.typed("@b")
        calls: list[tuple[str, Callable[[], object]]] = [
            ("nodes", lambda: client(8100)),
            ("address", lambda: client([("a", 8100)])),
            ("token", lambda: client("a", token=b"t")),
            ("on_attempt", lambda: client("a", on_attempt=[])),
            ("on_attempt", lambda: client("a", on_attempt=asyncio.sleep)),
            ("idempotency_key", lambda: text.put("k", "v", idempotency_key=17)),
            ("duration", lambda: client("a", timeout="2")),
            ("transport", lambda: client("a", transport=httpx.AsyncHTTPTransport())),
            ("name", lambda: db.bucket(1, TEXT)),
            ("name", lambda: db.typed(None)),
            ("codec", lambda: db.bucket("b", "json")),
            ("merge", lambda: db.bucket("b", TEXT, merge=[])),
            ("strict", lambda: db.bucket("b", TEXT, strict="false")),
            ("key", lambda: text.get(42)),
            ("key", lambda: text.get(None)),
            ("key", lambda: text.get_many([42])),
            ("key", lambda: text.keys(0)),
            ("limit", lambda: list(text.keys(limit="5"))),
            ("TEXT value", lambda: text.put("k", 5)),
            ("BYTES value", lambda: db.bucket("b", BYTES).put("k", "v")),
            ("encode function", lambda: db.bucket("b", Codec("a/b", Mock(return_value=None), bytes)).put("k", "v")),
            ("context", lambda: text.put("k", "v", context=5)),
            ("duration", lambda: text.put("k", "v", ttl="60")),
            ("duration", lambda: text.renew("k", None)),
            ("entries", lambda: text.put_many(5)),
            ("each entry", lambda: text.put_many(["kv"])),
            ("TEXT value", lambda: text.put_many({"a": "v", "b": 5})),
            ("keys", lambda: text.delete_many("ab")),
            ("key", lambda: text.delete_many([42])),
            ("keep", lambda: shop.sorted_set("k").trim("5")),
            ("change", lambda: text.update("k", "v")),
            ("stop", lambda: list(text.changes("c", stop=True))),
            ("stop", lambda: db.lock(":b", "k", stop=True).__enter__()),
            ("command", lambda: shop.run("k", [{"op": "get"}])),
            ("member", lambda: shop.set("k").add(["a"])),
            ("fields", lambda: shop.hash("k").set("city")),
            ("field value", lambda: shop.hash("k").set({"age": 5})),
            ("scores", lambda: shop.sorted_set("k").add(["a"])),
            ("score", lambda: shop.sorted_set("k").add({"a": "1"})),
        ]
        for index, (name, call) in enumerate(calls):
            with self.subTest(index):
                self.assertRaisesRegex(TypeError, f"{name}.* must be .*, not ", call)

    def test_the_feed_requires_a_cursor(self) -> None:
        cursor: Any
        with Client("a", transport=httpx.MockTransport(lambda _: self.fail("sent"))) as db:
            for cursor in (None, "", 5):
                with self.assertRaisesRegex(TypeError, "cursor"):
                    list(db.bucket("b", TEXT).changes(cursor))

    def test_an_exception_does_not_hide_a_lost_lock(self) -> None:
        headers = {"Dynamo-Context": "c", "Dynamo-Receipt": "r", "ETag": '"1-a"'}
        forgetful = httpx.MockTransport(lambda it: httpx.Response(404 if it.method == "GET" else 204, headers=headers))

        def work(error: type[BaseException]) -> None:
            with Client("a", transport=forgetful) as db, db.lock(":b", "k"):
                raise error

        async def work_async(error: type[BaseException]) -> None:
            async with AsyncClient("a", transport=forgetful) as db, db.lock(":b", "k"):
                raise error

        def run_async(error: type[BaseException]) -> None:
            asyncio.run(work_async(error))

        for run in (work, run_async):
            with self.assertRaises(LockLost) as caught:
                run(KeyError)
            self.assertIsInstance(caught.exception.__cause__, KeyError)
            with self.assertLogs("dynamo_client"), self.assertRaises(asyncio.CancelledError):
                run(asyncio.CancelledError)
