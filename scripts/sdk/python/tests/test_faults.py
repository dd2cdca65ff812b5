"""Concurrent writers, while one node is killed and then another is paused."""

import random
import threading
import unittest
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import Any
from uuid import uuid4

from dynamo_client import JSON, Client, ConditionFailed, OutcomeUnknown, Put, Unavailable
from real_nodes import CA, NODES, PATIENT, TOKEN, cluster, union, until


@dataclass
class Workload:
    """Each write adds a unique item, so the final value shows how often each write was applied."""

    write: Callable[[str], object]
    read: Callable[[], list[str]]
    acknowledged: set[str] = field(default_factory=set)
    unknown: set[str] = field(default_factory=set)

    def run(self, done: threading.Event) -> None:
        while not done.wait(0.02):
            item = uuid4().hex
            try:
                self.write(item)
                self.acknowledged.add(item)
            except OutcomeUnknown:
                self.unknown.add(item)
            except Unavailable, ConditionFailed:
                pass  # `verify` fails if the item was stored.

    def make_progress(self) -> None:
        goal = len(self.acknowledged) + 6
        until(lambda: len(self.acknowledged) >= goal)

    def verify(self) -> None:
        stored = self.read()
        assert self.acknowledged <= set(stored), "an acknowledged write is lost"
        assert len(stored) == len(set(stored)), "a write was applied twice"
        assert set(stored) <= self.acknowledged | self.unknown, "a rejected write was applied"


def transfers(db: Client, reader: Client) -> Workload:
    """Each transfer moves money between two accounts, and adds its item to a log in the same commit."""
    bank, final = (client.bucket(":+py-faults", JSON) for client in (db, reader))
    accounts = ["acme/a", "acme/b", "acme/c"]
    final.commit(Put("acme/log", []), *(Put(account, 100) for account in accounts))

    def write(item: str) -> None:
        def pay(now: dict[str, Any]) -> dict[str, Any]:
            assert sum(now[account] for account in accounts) == 300, "a snapshot shows part of a transfer"
            payer, payee = random.sample(accounts, 2)
            return {payer: now[payer] - 1, payee: now[payee] + 1, "acme/log": [*now["acme/log"], [item, payer, payee]]}

        bank.transact(["acme/log", *accounts], pay)

    def read() -> list[str]:
        log, *balances = (entry.siblings[0] for entry in final.snapshot(["acme/log", *accounts]))
        expected = [100 + sum((it == payee) - (it == payer) for _, payer, payee in log) for it in accounts]
        assert balances == expected, "a transfer was applied in part"
        return [item for item, _, _ in log]

    return Workload(write, read)


class Faults(unittest.TestCase):
    def test_no_write_is_lost_or_applied_twice(self) -> None:
        db, reader = Client(NODES, token=TOKEN, ca=CA), Client(NODES, **PATIENT)
        self.addCleanup(db.close)
        self.addCleanup(reader.close)

        def cart(name: str) -> Workload:
            carts, final = (client.bucket(name, JSON, merge=union, strict=True) for client in (db, reader))
            return Workload(
                lambda item: carts.update("k", lambda cart: [*cart, item], default=[]),
                lambda: final.get("k").value or [],
            )

        counts, final = (client.typed("@py-faults", strict=True).hash("k") for client in (db, reader))
        workloads = [
            cart("py-faults"),
            cart(":py-faults"),
            transfers(db, reader),
            Workload(counts.increment, lambda: [item for item, n in final.fields().items() for _ in range(int(n))]),
        ]
        done = threading.Event()
        with ThreadPoolExecutor(2 * len(workloads)) as pool:
            writers = [pool.submit(workload.run, done) for workload in 2 * workloads]
            try:
                for fault in ("up", "kill 1", "up", "pause 2", "resume 2"):
                    cluster(*fault.split())
                    if fault == "kill 1":
                        with Client(NODES[0], retry_for=0) as refused:
                            self.assertRaises(Unavailable, refused.typed("@py-faults").counter("c").increment)
                    for workload in workloads:
                        workload.make_progress()
            finally:
                done.set()
                for writer in writers:
                    writer.result()
        for workload in workloads:
            workload.verify()
