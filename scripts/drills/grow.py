"""The drill `grow`: how long a saturated cluster takes to change, and what requests notice of it.

Four writers and one reader run in closed loops against 3 nodes. A fourth node joins, then a fifth, then the second
leaves. The load runs in windows, each with its own 99th percentile. The median of the windows during a change is held
against the median of those just before it.
"""

import random
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from .latency import Window, bench
from .nodes import Broken, Cluster, wait_for
from .options import Options
from .report import Promises, say, table

START, MOST = 3, 5
CHANGES = (("join", 4), ("join", 5), ("leave", 2))
CLIENTS = {"put": 4, "get": 1}  # By the mix of `dynamo bench`.
WINDOWS_BEFORE = 4
SETTLED_WITHIN = 30  # Seconds.
DEFAULTS = {"size": 400, "partitions": 1024, "window": 3, "most": 1.5}

Load = dict[str, Window]  # One window of each mix, at the same time.


@dataclass(frozen=True)
class Change:
    what: str
    took: float  # Seconds from the request for a plan until all nodes call every partition settled.
    before: list[Load]
    during: list[Load]


def run(options: Options) -> int:
    """Runs the drill; the exit code."""
    binaries = Path(options.binaries or "target/release").resolve()
    cluster = Cluster(Path("target/drill-grow"), binaries / "dynamo-node", START, MOST, options.partitions)
    promises = Promises()
    try:
        bench(options, cluster, "put", "--warm-up", "1s", "--duration", "1s")
        say(f"{options.keys} keys of {options.size} bytes are there, in {options.partitions} partitions")
        for kind, node in CHANGES[: options.changes]:
            judge(options, change(options, cluster, kind, node), promises)
    except Broken as broken:
        promises.demand(str(broken), False)
    finally:
        cluster.end()
        if not promises.broken:
            cluster.remove()
    return 1 if promises.broken else 0


def change(options: Options, cluster: Cluster, kind: str, node: int) -> Change:
    """Lets a node join or leave, under load from some windows before until it is done."""
    if kind == "join":
        cluster.make(node)
        cluster.start(node)
        wait_for("the new node is known", lambda: cluster.state(1, node) == "joining", 30)
    staying = [other for other in cluster.running() if kind == "join" or other != node]

    def commit_and_wait() -> float:
        began = time.monotonic()
        cluster.commit(1, [{kind: f"node-{node}"}])
        wait_for("all is settled", lambda: all(map(cluster.settled, staying)), options.patience, pause=0.5)
        return time.monotonic() - began

    before = [load(options, cluster) for _ in range(WINDOWS_BEFORE)]
    with ThreadPoolExecutor() as pool:
        took = pool.submit(commit_and_wait)
        during = [load(options, cluster)]
        while not took.done():
            during.append(load(options, cluster))
    return Change(f"{kind} of node {node}", took.result(), before, during)


def load(options: Options, cluster: Cluster) -> Load:
    def window(mix: str) -> Window:
        times = ("--warm-up", "100ms", "--duration", f"{options.window:g}s")
        seed = random.randrange(2**32)  # With one seed, all windows would use the same keys.
        return bench(options, cluster, mix, "--no-load", "--clients", CLIENTS[mix], "--seed", seed, *times)

    with ThreadPoolExecutor() as pool:
        return dict(zip(CLIENTS, pool.map(window, CLIENTS)))


def judge(options: Options, made: Change, promises: Promises) -> None:
    """Prints what a change cost, and notes what was too much."""
    say(f"{made.what}: settled after {made.took:.1f} s")
    # The last window outlasts the change, so it would flatter the result.
    phases = (made.before, made.during[:-1] or made.during)
    heading = "|requests/s before|during|p99 ms before|during|ratio|worst window before|during"
    rows = [tuple(heading.split("|"))]
    for mix in CLIENTS:
        rates = [statistics.mean(each[mix].throughput for each in phase) for phase in phases]
        before, during = ([p99 for each in phase for p99 in each[mix].p99.values()] for phase in phases)
        usual, then = statistics.median(before), statistics.median(during)
        figures = (usual, then, then / usual, max(before), max(during))
        rows.append((mix, *(f"{rate:.0f}" for rate in rates), *(f"{figure:.2f}" for figure in figures)))
        promises.demand(f"the p99 of {mix}s grows at most {options.most:g} times", then <= usual * options.most)
    table(rows)
    failed = sum(window.failed for each in made.before + made.during for window in each.values())
    promises.demand(f"{failed} requests failed", not failed)
    promises.demand(f"the {made.what} settles within {SETTLED_WITHIN} s", made.took <= SETTLED_WITHIN)
