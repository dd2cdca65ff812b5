"""Clients that write new keys and read acknowledged keys. They repeat no request."""

import itertools
import random
import threading
from collections import Counter

from commands import demand, wait_until
from node_client import NO_ANSWER, Client

WRITERS = 2
# Leaves most of two processors to the nodes.
PAUSE_SECONDS = 0.05
# Writes after each step: enough to reach many partitions.
WRITES = 50
# A node may refuse a request, stop before it answers, or not know the outcome.
FAILURES = {503, 504, NO_ANSWER}


class Traffic:
    def __init__(self, client: Client) -> None:
        self.client = client
        self.acknowledged: list[str] = []
        self.numbers = itertools.count()
        self.lock = threading.Lock()
        self.counts: Counter[str] = Counter()
        self.faults: list[tuple[int, str]] = []
        self.ended = threading.Event()
        self.writers = [threading.Thread(target=self.write, daemon=True) for _ in range(WRITERS)]
        for writer in self.writers:
            writer.start()

    def write(self) -> None:
        while not self.ended.wait(PAUSE_SECONDS):
            key = f"key-{next(self.numbers)}"
            if self.ask("PUT", key, key, (204, "")):
                self.acknowledged.append(key)
                earlier = random.choice(self.acknowledged)
                self.ask("GET", earlier, None, (200, earlier))

    def ask(self, method: str, key: str, body: str | None, expected: tuple[int, str]) -> bool:
        status, text = self.client.http(method, f"/v1/kv/carts/{key}", body)
        with self.lock:
            self.counts[method] += 1
            if (status, text) != expected:
                self.faults.append((status, f"{method} {key}: {text}"))
        return (status, text) == expected

    def stop(self) -> None:
        self.ended.set()
        for writer in self.writers:
            writer.join()

    def judge(self, step: str, is_outage: bool = False) -> None:
        """Demands that every request since the last call was served. In an outage, it may have failed."""
        enough = len(self.acknowledged) + WRITES
        wait_until("more puts are acknowledged", lambda: len(self.acknowledged) >= enough or self.faults[WRITES:])
        with self.lock:
            counts, faults, self.counts, self.faults = self.counts, self.faults, Counter(), []
        print(f"{step}: {counts['PUT']} puts, {counts['GET']} gets, {len(faults)} failed")
        wrong = [fault for fault in faults if not (is_outage and fault[0] in FAILURES)]
        demand(not wrong, f"{len(wrong)} answers are wrong, such as: {wrong[:5]}")
