"""Clients that write new keys and read acknowledged keys, through every running pod, ready or not."""

import itertools
import random
import threading
from collections import Counter
from collections.abc import Callable

from containers import demand, wait_until
from node_client import NO_ANSWER, Client

WRITERS = 2
# Leaves most of two processors to the nodes.
PAUSE_SECONDS = 0.02
# A node may refuse a request, or stop before it answers.
FAILURES = {503, NO_ANSWER}


class Traffic:
    def __init__(self, token: str, addresses: Callable[[], list[str]]) -> None:
        self.token, self.addresses = token, addresses
        self.acknowledged: list[str] = []
        self.numbers = itertools.count()
        self.lock = threading.Lock()
        self.counts: Counter[tuple[str, int]] = Counter()
        self.faults: list[str] = []
        self.ended = threading.Event()
        self.writers = [threading.Thread(target=self.write, daemon=True) for _ in range(WRITERS)]
        for writer in self.writers:
            writer.start()

    def write(self) -> None:
        while not self.ended.wait(PAUSE_SECONDS):
            if addresses := self.addresses():
                key = f"key-{next(self.numbers)}"
                status, body = Client(random.choice(addresses), self.token).http("PUT", f"/v1/kv/carts/{key}", key)
                # A put whose replica stops meanwhile has an unknown outcome.
                self.count("put", key, status, body, status in FAILURES | {204, 504})
                if status == 204:
                    self.acknowledged.append(key)
                if self.acknowledged:
                    self.read(random.choice(addresses), random.choice(self.acknowledged))

    def read(self, address: str, key: str) -> int:
        status, body = Client(address, self.token).http("GET", f"/v1/kv/carts/{key}")
        self.count("get", key, status, body, status in FAILURES or (status, body) == (200, key))
        return status

    def count(self, request: str, key: str, status: int, body: str, is_allowed: bool) -> None:
        with self.lock:
            self.counts[request, status] += 1
            if not is_allowed:
                self.faults.append(f"a {request} of {key} answers {status} {body}")

    def wait_for_writes(self, count: int) -> list[str]:
        """Returns keys that were acknowledged after this call began."""
        first = len(self.acknowledged)
        wait_until(f"{count} more puts are acknowledged", lambda: len(self.acknowledged) >= first + count)
        return self.acknowledged[first : first + count]

    def stop(self) -> None:
        self.ended.set()
        for writer in self.writers:
            writer.join()

    def judge(self, step: str) -> None:
        """Prints the answers since the last call, and fails if one of them was wrong."""
        with self.lock:
            counts, self.counts = sorted(self.counts.items()), Counter()
        print(f"{step}: " + ", ".join(f"{count} x {kind} {status or 'unanswered'}" for (kind, status), count in counts))
        demand(not self.faults, f"{len(self.faults)} answers are wrong, such as: {self.faults[:3]}")
