"""An abandoned write must not run after its retry. The tests use a virtual clock."""

import unittest
from collections.abc import Callable
from unittest.mock import patch

import httpx
from dynamo_client import TEXT, Client
from mock_nodes import ok, problem


class Deadlines(unittest.TestCase):
    def setUp(self) -> None:
        self.now = 1000.0
        self.offset = 1_800_000_000.0
        self.upload = self.download = 0.0
        self.reports_time = True
        self.faults: list[Callable[[], httpx.Response]] = []
        self.writes: list[
            tuple[float, str]
        ] = []  # The cluster time in milliseconds when it was sent, and its deadline.
        self.probes = 0
        replacements = {f"dynamo_client.{module}.monotonic": lambda: self.now for module in ("_cluster", "_clock")}
        for name, replacement in {**replacements, "time.sleep": self.sleep}.items():
            patcher = patch(name, replacement)
            patcher.start()
            self.addCleanup(patcher.stop)
        self.db = Client("a", transport=httpx.MockTransport(self.respond))
        self.addCleanup(self.db.close)
        self.bucket = self.db.bucket("b", TEXT)

    def sleep(self, seconds: float) -> None:
        self.now += seconds

    def time(self) -> int:
        return round((self.now + self.offset) * 1000)

    def respond(self, request: httpx.Request) -> httpx.Response:
        deadline = request.headers["Dynamo-Deadline"]
        self.probes += request.url.path == "/healthz"
        if request.method == "PUT":
            self.writes.append((self.time(), deadline))
            if self.faults:
                return self.faults.pop()()
            self.now += self.upload
        response = problem(503, "deadline-passed") if deadline != "none" and int(deadline) < self.time() else ok()
        if self.reports_time:
            response.headers["Dynamo-Time"] = str(self.time())
        self.now += self.download
        return response

    def put(self) -> list[float]:
        """Returns the seconds that each attempt had until its deadline."""
        self.writes.clear()
        self.bucket.put("k", "v")
        return [round((int(deadline) - sent) / 1000, 2) for sent, deadline in self.writes]

    def test_the_first_write_and_one_after_a_long_pause_ask_for_the_time(self) -> None:
        self.assertEqual((self.put(), self.put(), self.probes), ([3], [3], 1))
        self.now, self.offset = self.now + 3600, self.offset - 1
        self.assertEqual((self.put(), self.probes), ([3], 2))

    def test_an_old_node_is_asked_once_and_gets_no_deadline(self) -> None:
        self.reports_time = False
        self.faults = [self.break_connection]
        self.bucket.put("k", "v")
        self.bucket.put("k", "v")
        self.assertEqual(([deadline for _, deadline in self.writes], self.probes), (["none"] * 3, 2))

    def test_the_estimate_errs_early_and_ignores_slow_responses(self) -> None:
        self.download = 1
        self.assertEqual(self.put(), [2])
        self.download = 0
        self.bucket.get("k")
        self.download, self.offset = 2, self.offset - 0.01  # Another node's clock is slightly behind.
        self.bucket.get("k")
        self.assertEqual(self.put(), [3])

    def test_the_estimate_follows_steps_of_the_clock(self) -> None:
        self.put()
        self.offset += 100
        self.assertEqual(self.put(), [-97, 3])
        self.offset -= 500
        self.bucket.get("k")
        self.assertEqual(self.put(), [3])

    def test_a_slow_upload_gets_more_time(self) -> None:
        self.upload = 4
        self.assertEqual(self.put(), [3, 7])

    def break_connection(self) -> httpx.Response:
        raise httpx.ReadError("reset")

    def test_a_retry_waits_until_the_abandoned_attempt_cannot_run(self) -> None:
        for fault in (self.break_connection, lambda: httpx.Response(502)):
            self.faults = [fault]
            self.put()
            (_, deadline), (retried, _) = self.writes
            self.assertGreaterEqual(retried, int(deadline))

    def test_a_retry_does_not_wait_after_a_nodes_answer_or_with_an_etag(self) -> None:
        names = self.db.bucket(":b", TEXT)
        version = names.get("k")
        self.faults = [self.break_connection, lambda: problem(504, "outcome-unknown")]
        names.put("k", "v", only_if=version)
        self.faults = [lambda: problem(504, "outcome-unknown")]
        self.bucket.put("k", "v")
        self.assertLess(self.writes[-1][0], int(self.writes[0][1]))
