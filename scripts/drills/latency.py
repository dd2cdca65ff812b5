"""The drill `latency`: what moves cost those who wait for answers.

A cluster of 3 nodes takes half the load that it can, open loop: what is late counts as late. A fourth node joins, and
leaves again, and the 99th percentile while its share of the data moves is held against the one just before. The load is
`dynamo bench`; it and all nodes share the processors. Both moves are made so many times, and the medians count.
What the cluster can do is measured before each move: on a host that others use too it changes by half within minutes.
"""

import json
import statistics
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import TypedDict

from .nodes import Broken, Cluster, wait_for
from .options import Options
from .report import say, table

START = 3
KINDS = ("read", "update")  # As `dynamo bench` names them.
SETTLED_WITHIN = 300  # Seconds.


class Percentiles(TypedDict):
    p99_us: float


class Report(TypedDict):
    """What `dynamo bench --json` prints, as far as it is read here."""

    throughput: float
    errors: dict[str, int]
    latencies: dict[str, Percentiles]


@dataclass(frozen=True)
class Window:
    """The load of one window."""

    throughput: float  # Operations a second.
    failed: int
    p99: dict[str, float]  # Milliseconds, by kind.
    busy: float  # The share of the processors' time that was not idle.


@dataclass(frozen=True)
class Move:
    before: Window
    during: Window

    def failed(self) -> int:
        return self.before.failed + self.during.failed


def processors() -> tuple[int, int]:
    """How long all processors were idle since the machine began, and how long that is, in ticks."""
    ticks = list(map(int, Path("/proc/stat").read_text().splitlines()[0].split()[1:9]))
    return ticks[3] + ticks[4], sum(ticks)


def bench(options: Options, cluster: Cluster, mix: str, *more: object) -> Window:
    """Runs the `dynamo bench` that lies beside the nodes' program."""
    command: list[object] = [cluster.program.with_name("dynamo"), "bench", "--json", "--mix", mix]
    command += ["--config", cluster.directory / "client" / "client.toml", "--distribution", "uniform"]
    command += ["--records", options.keys, "--value-bytes", options.size, *more]
    idle, passed = processors()
    done = subprocess.run(list(map(str, command)), check=False, capture_output=True, text=True, timeout=600)
    if done.returncode:
        raise Broken(f"dynamo bench: {done.stderr.strip()}")
    idle_then, passed_then = processors()
    report: Report = json.loads(done.stdout)
    return Window(
        throughput=report["throughput"],
        failed=sum(report["errors"].values()),
        p99={kind: latency["p99_us"] / 1000 for kind, latency in report["latencies"].items()},
        busy=1 - (idle_then - idle) / (passed_then - passed),
    )


def run(options: Options) -> int:
    """Runs the drill; the exit code."""
    directory = Path("target/drill-latency")
    binaries = Path(options.binaries or "target/release").resolve()
    cluster = Cluster(directory, binaries / "dynamo-node", START, START + options.rounds, options.partitions)
    broken = True
    try:
        drill = Latency(options, cluster)
        rounds = [drill.round(START + 1 + number) for number in range(options.rounds)]
        broken = drill.judge(rounds)
    except Broken as what:
        say(f"BROKEN: {what}")
    finally:
        cluster.end()
        if not broken:
            cluster.remove()
    return 1 if broken else 0


class Latency:
    def __init__(self, options: Options, cluster: Cluster) -> None:
        self.options, self.cluster = options, cluster
        self.bench("--duration", "1s")
        say(f"{options.keys} keys of {options.size} bytes are there")

    def bench(self, *more: object) -> Window:
        return bench(self.options, self.cluster, "a", "--warm-up", "1s", *more)

    def round(self, new: int) -> tuple[Move, Move]:
        """A node joins, with the load before and amid that; then it leaves. A node that has left does not come back."""
        cluster = self.cluster
        cluster.make(new)
        cluster.start(new)
        wait_for("the new node is known", lambda: cluster.state(1, new) == "joining", 30)
        joined = self.move("join", new)
        wait_for("it is a member", lambda: cluster.state(1, new) == "member", 30)
        left = self.move("leave", new)
        wait_for("it is removed", lambda: cluster.state(1, new) == "removed", SETTLED_WITHIN)
        cluster.stop(new)
        return joined, left

    def move(self, what: str, node: int) -> Move:
        window = ("--no-load", "--duration", f"{self.options.window:g}s")
        highest = self.bench("--no-load", "--duration", "4s").throughput
        rate = round(self.options.rate or max(1, highest * self.options.load))
        before = self.bench(*window, "--rate", rate)
        plan = self.cluster.commit(1, [{what: f"node-{node}"}])
        during = self.bench(*window, "--rate", rate)
        outlasted = not self.settled()
        lasted = wait_for("the move has ended", self.settled, SETTLED_WITHIN) + self.options.window + 1
        move = Move(before, during)
        say(
            f"{what}: {plan['copies_moved']} copies in {lasted:.0f} s at {rate} of {highest:.0f} operations/s; "
            f"p99 of gets {before.p99['read']:.2f} ms, then {during.p99['read']:.2f}; "
            f"processors busy {before.busy:.0%}, then {during.busy:.0%}; "
            f"{'' if outlasted else 'it ended before the load did; '}{move.failed()} requests failed"
        )
        return move

    def settled(self) -> bool:
        return all(self.cluster.settled(node) for node in range(1, START + 1))

    def judge(self, rounds: list[tuple[Move, Move]]) -> bool:
        """Prints what each move cost; whether that is too much, or a request failed."""
        broken = False
        rows = [("move", "of", "p99 before", "during", "ratio", "median of the ratios")]
        for what, moves in zip(("join", "leave"), zip(*rounds)):
            for kind in KINDS:
                ratios = [move.during.p99[kind] / move.before.p99[kind] for move in moves]
                for move, ratio in zip(moves, ratios):
                    before, during = move.before.p99[kind], move.during.p99[kind]
                    rows.append((what, kind, f"{before:.2f}", f"{during:.2f}", f"{ratio:.2f}", ""))
                median = statistics.median(ratios)
                rows.append((what, kind, "", "", "", f"{median:.2f}"))
                broken |= median > self.options.most
        table(rows)
        failed = sum(move.failed() for moves in rounds for move in moves)
        if failed:
            say(f"BROKEN: {failed} requests failed")
        return broken or failed > 0
