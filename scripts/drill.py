#!/usr/bin/env python3
"""Drills a local cluster of real nodes, and fails if one of its promises does not hold.

    scripts/drill.py two-down [--keys 1000]    two of five nodes are killed under load and return
    scripts/drill.py wiped [--keys 5000]       a node misses a whole load and returns with an empty disk
    scripts/drill.py deletes [--keys 100000]   keys are deleted while a node is down
    scripts/drill.py elastic [--kill]          3 nodes become 6 and then 4, under load; see scripts/drills/
    scripts/drill.py grow [--changes 1]        a saturated cluster grows and shrinks; see scripts/drills/
    scripts/drill.py latency                   what moves cost those who wait for answers; see scripts/drills/
    scripts/drill.py clocks [--keys 25]        disks are replaced while two clocks are wrong; needs faketime

Run from the project's root. Each drill makes a cluster of its own in target/drill, on ports 17100 and
18100 upwards, with `cargo xtask cluster`, prints what it measured and removes the cluster. It ends by
itself: whatever it waits for has a deadline. Needs nothing but Python's standard library.
The drills in scripts/drills/ start their nodes by themselves, in target/drill-NAME, on ports that are free.
"""

import argparse
import base64
import concurrent.futures
import http.client
import json
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple, TypeVar

sys.dont_write_bytecode = True  # Imports would leave `__pycache__` in the source tree.
from drills import clocks, elastic, grow, latency
from drills.answers import Explanation, Siblings, metrics_of
from drills.nodes import Broken
from drills.options import Options, add_to

NODES = 5
HTTP_BASE = 18100
QUIC_BASE = 17100
CLIENTS = 16
NEWER = b"while two are down"

Item = TypeVar("Item")
Result = TypeVar("Result")


class Links(threading.local):
    """The open connections of one thread, by node."""

    def __init__(self) -> None:
        self.open: dict[int, http.client.HTTPConnection] = {}


links = Links()


class Answer(NamedTuple):
    """What a node answers; the status is 0 if the node cannot be reached."""

    status: int
    body: bytes = b""
    context: str | None = None


def xtask(*arguments: str) -> None:
    command = ["cargo", "xtask", "cluster", *arguments, "--dir", "target/drill"]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


def request(
    node: int, method: str, path: str, body: bytes | None = None, headers: dict[str, str] | None = None
) -> Answer:
    """Sends one request to one node. If a connection from an earlier request broke, the request is sent once more."""
    while True:
        kept = links.open.pop(node, None)
        link = kept or http.client.HTTPConnection("127.0.0.1", HTTP_BASE + node, timeout=20)
        try:
            link.request(method, path, body, headers or {})
            answer = link.getresponse()
            found = Answer(answer.status, answer.read(), answer.headers.get("Dynamo-Context"))
        except (OSError, http.client.HTTPException):
            if kept is None:
                return Answer(0)
        else:
            links.open[node] = link
            return found


def each(items: Iterable[Item], work: Callable[[Item], Result]) -> list[Result]:
    """Does `work` for every item, up to CLIENTS at a time; returns the results in order."""
    with concurrent.futures.ThreadPoolExecutor(CLIENTS) as pool:
        return list(pool.map(work, items))


def metrics(node: int) -> dict[str, float]:
    answer = request(node, "GET", "/metrics")
    return metrics_of(answer.body.decode()) if answer.status == 200 else {}


def total(name: str, nodes: Iterable[int] = range(1, NODES + 1)) -> float:
    found = [metrics(node) for node in nodes]
    # A gauge may have no sample. A counter that no node has is misspelt, and its sum would always be 0.
    known = not name.endswith("_total") or any(name in figures for figures in found)
    demand(f"there is a metric {name}", known)
    return sum(figures.get(name, 0) for figures in found)


def explain(node: int, key: str) -> Explanation | None:
    answer = request(node, "GET", f"/v1/explain/{key}")
    if answer.status != 200:
        return None
    found: Explanation = json.loads(answer.body)
    return found


def holds(name: str, key: str) -> bool:
    """Whether a node is a replica of a key."""
    found = explain(1, key)
    if found is None:
        sys.exit(f"FAILED: node 1 does not explain {key}")
    return any(replica["name"] == name for replica in found["replicas"])


def until(what: str, done: Callable[[], object], within: float) -> float:
    """Waits until `done` returns something true; returns how many seconds that took."""
    began = time.monotonic()
    while True:
        if done():
            return time.monotonic() - began
        if time.monotonic() - began > within:
            sys.exit(f"FAILED: waited {within} s in vain until {what}")
        time.sleep(0.05)


def demand(what: str, fine: object) -> None:
    if not fine:
        sys.exit(f"FAILED: {what}")


def say(text: str) -> None:
    print(f"{time.strftime('%H:%M:%S')} {text}", flush=True)


def one_of(alive: Sequence[int], key: str) -> int:
    """The living node that takes all requests for a key."""
    return alive[hash(key) % len(alive)]


def put(key: str, value: bytes, alive: Sequence[int], context: str | None = None) -> int:
    """Puts through a living node; returns the status."""
    headers = {"Dynamo-Context": context} if context else {}
    return request(one_of(alive, key), "PUT", f"/v1/kv/{key}?w=2", value, headers).status


def delete(key: str, alive: Sequence[int]) -> int:
    """Deletes through a living node; returns the status."""
    return request(one_of(alive, key), "DELETE", f"/v1/kv/{key}").status


def read(key: str, alive: Sequence[int]) -> Answer:
    """Gets a key from a living node."""
    return request(one_of(alive, key), "GET", f"/v1/kv/{key}")


def shows(answer: Answer, value: bytes) -> bool:
    """Whether an answer to a GET has a value, alone or among siblings."""
    if answer.status == 300:
        found: Siblings = json.loads(answer.body)
        return any(base64.b64decode(sibling["value"]) == value for sibling in found["siblings"])
    return answer.status == 200 and answer.body == value


def equal_everywhere(keys: Iterable[str], asked: int) -> bool:
    def agrees(key: str) -> bool:
        found = explain(asked, key)
        return bool(found and found["agree"] and not found["hints"])

    return all(each(keys, agrees))


def writes_of_objects() -> float:
    return total("dynamo_replica_writes_total")


def idle_minute() -> None:
    """Demands that nothing is written for a minute, and shows how little the links carry."""
    before, sent = writes_of_objects(), total("dynamo_transport_bytes_sent_total")
    time.sleep(60)
    written = writes_of_objects() - before
    sent = total("dynamo_transport_bytes_sent_total") - sent
    say(f"idle minute: {written:.0f} records written, {sent / 60 / NODES / 1024:.1f} KiB/s a node")
    demand("a minute after the load nothing is written any more", written == 0)


def two_down(keys: int) -> None:
    names = [f"drill/{number}" for number in range(keys)]
    alive = [1, 2, 3, 4, 5]
    say(f"{keys} puts with w=2, all nodes up")
    demand("all puts succeed", set(each(names, lambda key: put(key, b"before", alive))) == {204})
    xtask("kill", "4")
    xtask("kill", "5")
    alive = [1, 2, 3]
    say("nodes 4 and 5 are killed")

    def overwrite(key: str) -> tuple[int, int]:
        # If two of three replicas are down and no fallback has the key yet, no node can tell what
        # it holds: then the put is blind, and its version stands beside the older one.
        found = read(key, alive)
        return found.status, put(key, NEWER, alive, found.context if found.status == 200 else None)

    began = time.monotonic()
    outcomes = each(names, overwrite)
    puts = {status for _, status in outcomes}
    demand(f"every put succeeds: {puts}", puts == {204})
    blind = sum(1 for status, _ in outcomes if status != 200)
    say(f"{keys} puts with w=2 succeeded in {time.monotonic() - began:.1f} s, {blind} of them blind")
    found = each(names, lambda key: read(key, alive))
    fine = sum(1 for answer in found if shows(answer, NEWER))
    demand(f"what was put is readable, {fine} of {keys} are", fine == keys)
    hints = total("dynamo_hints", alive)
    say(f"{hints:.0f} hints are kept")
    delivered = total("dynamo_hints_delivered_total", alive)
    for node in ("4", "5"):
        xtask("restart", node)
    back = until("4 and 5 answer", lambda: metrics(4) and metrics(5), 30)
    first = until("hints move", lambda: total("dynamo_hints_delivered_total", alive) > delivered, 10)
    drained = until("no hint is left", lambda: total("dynamo_hints", alive) == 0, 30)
    say(f"both are back; first hint within {back + first:.2f} s, all handed over {drained:.2f} s later")
    equal = until("all replicas of all keys agree", lambda: equal_everywhere(names, 1), 30)
    say(f"all replicas agree (explain), {equal:.1f} s later")
    settled = until(
        "every partition is whole",
        lambda: total("dynamo_incomplete_partitions") == 0 and total("dynamo_hints") == 0,
        60,
    )
    say(f"settled {settled:.1f} s later")
    idle_minute()


def wiped(keys: int) -> None:
    names = [f"drill/{number}" for number in range(keys)]
    doomed = [f"drill/doomed-{number}" for number in range(keys // 10)]
    every = [1, 2, 3, 4, 5]
    each(doomed, lambda key: put(key, b"doomed", every))
    # No node keeps a hint of these keys, so only anti-entropy can bring them back to node 5.
    early = names[: keys // 2]
    demand("all puts succeed", set(each(early, lambda key: put(key, b"v", every))) == {204})
    xtask("kill", "5")
    alive = [1, 2, 3, 4]
    say("node 5 is killed")
    late = names[keys // 2 :]
    demand("all puts succeed", set(each(late, lambda key: put(key, b"v", alive))) == {204})
    demand("all deletes succeed", set(each(doomed, lambda key: delete(key, alive))) == {204})
    hints = total("dynamo_hints", alive)
    say(f"{len(late)} puts and {len(doomed)} deletes without it; {hints:.0f} hints")
    xtask("wipe", "5")
    xtask("restart", "5")
    filled = until(
        "node 5 is whole",
        lambda: metrics(5) and total("dynamo_incomplete_partitions") == 0,
        120,
    )
    say(f"node 5 is back with an empty disk, and whole after {filled:.1f} s")
    equal = until("all replicas of all keys agree", lambda: equal_everywhere(names, 1), 60)
    say(f"all replicas of {keys} keys agree (explain), {equal:.1f} s later")
    lost = [key for key, got in zip(names, each(names, lambda key: read(key, [5]))) if got.body != b"v"]
    back = [key for key, got in zip(doomed, each(doomed, lambda key: read(key, [5]))) if got.status != 404]
    demand(f"nothing is lost ({len(lost)}) and nothing is back ({len(back)})", not lost and not back)
    say("nothing is lost and nothing came back")


def deletes(keys: int) -> None:
    names = [f"drill/{number}" for number in range(keys)]
    every = [1, 2, 3, 4, 5]
    demand("all puts succeed", set(each(names, lambda key: put(key, b"v", every))) == {204})
    say(f"{keys} keys are put")
    xtask("kill", "5")
    alive = [1, 2, 3, 4]
    began = time.monotonic()
    demand("all deletes succeed", set(each(names, lambda key: delete(key, alive))) == {204})
    say(f"all are deleted while node 5 is down, in {time.monotonic() - began:.0f} s")
    time.sleep(30)  # Several checkpoints and reports: collection would happen now.
    kept = [metrics(node)["dynamo_deleted_records"] for node in alive]
    hints = total("dynamo_hints", alive)
    collected = total("dynamo_records_collected_total", alive)
    say(f"half a minute later: deletes kept {kept}, {hints:.0f} hints, {collected:.0f} collected")
    # Deletes may be collected only in partitions that node 5 does not hold.
    with_five = sum(1 for key in names[:500] if holds("node-5", key))
    demand("deletes stay that node 5 has not seen", sum(kept) >= 2 * keys * with_five / 500 * 0.8)
    xtask("restart", "5")
    returned = time.monotonic()
    until("node 5 is ready", lambda: request(5, "GET", "/readyz").status == 200, 30)
    rounds = 0
    while total("dynamo_deleted_records") > 0 or total("dynamo_hints") > 0:
        sample = names[rounds % 997 :: 997]
        rounds += 1
        answers = [(key, read(key, [5])) for key in sample]
        back = [(key, answer.status, answer.body) for key, answer in answers if answer.status not in (0, 404)]
        demand(f"nothing comes back: {len(back)} of {len(sample)}, {back[:3]}", not back)
        demand("deletes are gone within five minutes", time.monotonic() - returned < 300)
    say(f"node 5 is back; all deletes are handed over and collected {time.monotonic() - returned:.1f} s later")
    demand("no key is back", set(each(names, lambda key: read(key, every).status)) == {404})
    say(f"none of the {keys} keys is back; deletes kept: {total('dynamo_deleted_records'):.0f}")


DRILLS = {"two-down": (two_down, 1000), "wiped": (wiped, 5000), "deletes": (deletes, 100_000)}
OWN_NODES = {
    "elastic": (elastic.run, 2000),
    "grow": (grow.run, 100_000),
    "latency": (latency.run, 100_000),
    "clocks": (clocks.run, 25),
}


def local_drill(drill: Callable[[int], None], keys: int) -> None:
    """Runs a drill on a fresh cluster in target/drill."""
    ports = ["--quic-base", str(QUIC_BASE), "--http-base", str(HTTP_BASE)]
    xtask("up", "--nodes", str(NODES), *ports)
    try:
        drill(keys)
    finally:
        xtask("wipe")
    say("held")


def main() -> None:
    parser = argparse.ArgumentParser(description=str(__doc__).splitlines()[0])
    parser.add_argument("drill", choices=[*DRILLS, *OWN_NODES])
    parser.add_argument("--keys", type=int, default=0, help="how many; each drill has its own default")
    add_to(parser)
    if parser.parse_args().drill == "grow":
        parser.set_defaults(**grow.DEFAULTS)
    options = parser.parse_args(namespace=Options())
    if options.drill in DRILLS:
        drill, keys = DRILLS[options.drill]
        local_drill(drill, options.keys or keys)
        return
    if not options.binaries:
        packages = ["--package", "dynamo-node", "--package", "dynamo-cli"]
        subprocess.run(["cargo", "build", "--release", *packages], check=True)
    run, keys = OWN_NODES[options.drill]
    options.keys = options.keys or keys
    try:
        sys.exit(run(options))
    except Broken as broken:
        sys.exit(f"FAILED: {broken}")


if __name__ == "__main__":
    main()
