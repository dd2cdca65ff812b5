"""Runs the same small service under gunicorn, under uvicorn and on Node, while nodes are paused, killed and restarted.

A request lists calls, which the service makes concurrently, and has a deadline after which the service abandons them.
The response has each call's value or error. Only these requests and responses are judged, and the final data.

Small requests with a deadline of one second run throughout, and each fault hits a burst with the same deadline. The
bursts before and after the faults must give no error. They have no deadline, because a small machine needs longer.
"""

import json
import os
import random
import socket
import subprocess
import sys
import threading
import unittest
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection
from typing import Any
from uuid import uuid4

from dynamo_client import TEXT, Client
from real_nodes import NODES, PATIENT, cluster, until

KEYS = 200
SPACING = 10**6  # Between the counters' initial values, so that a count identifies its key.
SMALL = ["read", "count", "lock"]
BURST = (12 * ["read"] + 7 * ["count"] + ["lock"]) * 100
FAULTS = ["pause 2", "resume 2", "kill 1", "up", "restart 1", "restart 2", "restart 3"]
USERS = 3
RECOVERED = 20  # Consecutive small requests without an error.

db = Client(NODES, **PATIENT)
counts, locks = db.typed("@counts", strict=True), db.bucket(":locks", TEXT)
tearDownModule = db.close


class Driver:
    def __init__(self, name: str, port: int) -> None:
        self._name, self._port = name, port
        self._mutex = threading.Lock()
        self._acknowledged: Counter[int] = Counter()
        self._unknown: Counter[int] = Counter()
        self._locks: list[str] = []
        self._streak = 0
        self.processes: set[int] = set()
        self.seen: Counter[str] = Counter()
        for index, key in enumerate(map(self._key, range(KEYS))):
            db.bucket("sessions", TEXT, strict=True).put(key, f"the session of {key}")
            counts.counter(key).increment(index * SPACING)

    def _key(self, index: int) -> str:
        return f"{self._name}/{index}"

    def request(self, kinds: list[str], deadline: float | None) -> list[dict[str, Any]]:
        """Returns the errors."""
        indexes = random.choices(range(KEYS), k=len(kinds))
        calls = [(kind, self._key(index), uuid4().hex) for kind, index in zip(kinds, indexes)]
        with closing(HTTPConnection("127.0.0.1", self._port, timeout=120)) as connection:
            connection.request("POST", "/", json.dumps({"calls": calls, "deadline": deadline}))
            response = json.load(connection.getresponse())
        with self._mutex:
            self.processes.add(response["process"])
            self._locks += [lock for kind, _, lock in calls if kind == "lock"]
            for kind, index, outcome in zip(kinds, indexes, response["outcomes"], strict=True):
                self._judge(kind, index, outcome)
        return [outcome for outcome in response["outcomes"] if "error" in outcome]

    def _judge(self, kind: str, index: int, outcome: dict[str, Any]) -> None:
        error = outcome.get("error")
        self.seen[error or "success"] += 1
        if error:
            assert error in ("Deadline", "OutcomeUnknown", "Unavailable"), f"a {kind} failed unexpectedly: {outcome}"
            self._unknown[index] += kind == "count" and error != "Unavailable"
            return
        value = outcome["value"]
        is_own = value // SPACING == index if kind == "count" else value == f"the session of {self._key(index)}"
        assert is_own, f"a {kind} of {self._key(index)} returned {value!r}"
        self._acknowledged[index] += kind == "count"

    def use(self, done: threading.Event) -> None:
        while not done.wait(0.02):
            errors = self.request(SMALL, deadline=1)
            with self._mutex:
                self._streak = 0 if errors else self._streak + 1

    def must_succeed(self, kinds: list[str]) -> None:
        errors = self.request(kinds, deadline=None)
        assert not errors, f"{len(errors)} calls failed on a healthy cluster, such as {errors[0]}"

    def run(self) -> None:
        def has_recovered() -> bool:
            for user in users:
                if user.done():
                    user.result()
            return self._streak >= RECOVERED

        def await_recovery() -> None:
            with self._mutex:
                self._streak = 0
            until(has_recovered)

        done = threading.Event()
        with ThreadPoolExecutor(USERS + 1) as threads:
            # The workers must use any inherited connections concurrently, before those expire.
            list(threads.map(self.must_succeed, [20 * ["read"]] * 40))
            users = [threads.submit(self.use, done) for _ in range(USERS)]
            try:
                await_recovery()
                self.must_succeed(BURST)
                for fault in FAULTS:
                    burst = threads.submit(self.request, BURST, deadline=1)
                    cluster(*fault.split())
                    if fault.startswith("restart"):
                        cluster("up")  # Waits until the node is ready.
                    burst.result()
                    await_recovery()
                self.must_succeed(BURST)
            finally:
                done.set()
            for user in users:
                user.result()

    def verify(self) -> None:
        def all_locks_are_free() -> bool:
            self._locks = [entry.key for entry in locks.get_many(self._locks) if entry]
            return not self._locks

        until(all_locks_are_free)  # An abandoned call releases its lock in the background.
        for index in range(KEYS):
            extra = counts.counter(self._key(index)).get() - index * SPACING - self._acknowledged[index]
            assert 0 <= extra <= self._unknown[index], f"{self._key(index)} differs from its increments by {extra}"


class Services(unittest.TestCase):
    def check(self, name: str, command: list[str], processes: int) -> None:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            driver = Driver(name, listener.getsockname()[1])
            words = [word.replace("{fd}", str(listener.fileno())) for word in command]
            service = subprocess.Popen(words, pass_fds=[listener.fileno()])
        self.addCleanup(service.wait)
        self.addCleanup(service.terminate)
        driver.run()
        driver.verify()
        self.assertEqual(len(driver.processes), processes, "a worker was unused or was replaced")
        print(f"{name}: {dict(driver.seen)}")

    def test_gunicorn(self) -> None:
        options = "--preload --workers=2 --threads=2 --graceful-timeout=1 --no-control-socket --log-level=warning"
        self.check("gunicorn", [sys.executable, "-m", "gunicorn", *options.split(), "-bfd://{fd}", "service:wsgi"], 2)

    def test_a_discovery_under_gevent_does_not_survive_a_fork(self) -> None:
        done = subprocess.run(
            [sys.executable, "gevent_fork.py"], capture_output=True, text=True, check=True, timeout=60
        )
        expected = {f"started in the {role}, ended in the {role}" for role in ("child", "parent")}
        self.assertEqual((set(done.stdout.splitlines()), done.stderr), (expected, ""))

    def test_uvicorn(self) -> None:
        options = "--lifespan=off --timeout-graceful-shutdown=1 --log-level=warning --fd={fd}"
        self.check("uvicorn", [sys.executable, "-m", "uvicorn", *options.split(), "service:asgi"], 1)

    def test_node(self) -> None:
        self.check("node", ["node", os.environ["SDK_NODE_SERVICE"], "{fd}"], 1)
