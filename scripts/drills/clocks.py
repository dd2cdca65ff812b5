"""The drill `clocks`: all disks are replaced in turn while two of five clocks are wrong, and values expire on time.

One bucket expires after a minute and one after a day. At the end all clocks advance, so that the day passes too.
libfaketime shifts the wall clock of a node's process, and leaves its monotonic clock alone.
"""

import json
import os
import shutil
import subprocess
import time
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from .answers import Explanation, metrics_of
from .nodes import Broken, Cluster, wait_for
from .options import Options
from .report import say

MINUTE, HOUR, DAY = 60, 3600, 86400
# Seconds by which each node's clock is ahead. The disk beside the fast clock is replaced last, so that it refills the
# others first.
AHEAD = {1: 0, 2: 0, 3: 0, 4: -HOUR, 5: DAY}
LIFETIMES = {"minute": MINUTE, "day": DAY}
# Seconds by which nodes may misjudge the cluster's time.
TOLERANCE = 2
PATIENT = "timeout_ms=15000"


class Written(NamedTuple):
    """An acknowledged put, whose value is its name. It expires between two times of the drill."""

    name: str
    lives_until: float
    expired_by: float


def faketime_library() -> str:
    """What `faketime` preloads. Nodes do not run under that command, because killing it would not kill them."""
    if not shutil.which("faketime"):
        raise Broken("this drill needs faketime; install it with `sudo apt-get install faketime`")
    return subprocess.check_output(["faketime", "-m", "-f", "+0", "printenv", "LD_PRELOAD"], text=True).strip()


class Drill:
    """The cluster, and all values that it has acknowledged."""

    def __init__(self, cluster: Cluster, library: str) -> None:
        self.cluster, self.library = cluster, library
        self.skipped = 0
        self.process_ids: list[int] = []
        self.written: list[Written] = []

    def play(self, keys: int) -> None:
        self.restart_all()
        for bucket, seconds in LIFETIMES.items():
            self.demand(200, 1, "PUT", f"/v1/buckets/{bucket}", {"profile": "timestamp", "expiry_ms": seconds * 1000})
        self.write(keys)
        # Once a later delete is collected, the fast clock has had its chance to remove living values.
        self.demand(204, 1, "PUT", f"/v1/kv/plain/marker?{PATIENT}", "marker")
        self.demand(204, 1, "DELETE", f"/v1/kv/plain/marker?{PATIENT}")
        self.wait_gone(["plain/marker"])
        for node in AHEAD:
            self.cluster.kill(node)
            shutil.rmtree(self.cluster.directory / f"node-{node}" / "data")
            self.write(keys)
            self.start(node)
            say(f"node {node} has a new disk, and is complete after {self.wait_settled():.1f} s")
            self.read_all()
        self.write(keys)
        self.read_all()
        self.wait_expired("minute")
        say("all clocks advance by 25 hours")
        self.skipped = DAY + HOUR
        self.restart_all()
        self.wait_expired("day")

    def now(self) -> float:
        return time.monotonic() + self.skipped

    def start(self, node: int) -> None:
        clock = {
            "LD_PRELOAD": self.library,
            "FAKETIME": f"{AHEAD[node] + self.skipped:+}",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        }
        self.cluster.start(node, os.environ | clock)
        self.process_ids.append(self.cluster.processes[node].pid)

    def end(self) -> None:
        """Kills the nodes, and removes the shared memory that libfaketime leaves behind for a killed process."""
        self.cluster.end()
        for process in self.process_ids:
            for name in (f"faketime_shm_{process}", f"sem.faketime_sem_{process}"):
                Path("/dev/shm", name).unlink(missing_ok=True)

    def restart_all(self) -> None:
        for node in AHEAD:
            self.cluster.stop(node)
        for node in AHEAD:
            self.start(node)
        self.wait_settled()
        say(f"the nodes report that their clocks are ahead by {list(AHEAD.values())} s")

    def wait_settled(self) -> float:
        def settled(node: int) -> bool:
            figures = metrics_of(self.demand(200, node, "GET", "/metrics"))
            error = abs(figures.get("dynamo_clock_offset_seconds", float("inf")) - AHEAD[node])
            return error < TOLERANCE and not figures["dynamo_incomplete_partitions"] and not figures.get("dynamo_hints")

        what = "all nodes are complete, keep no hints and know how wrong their clocks are"
        return self.cluster.wait_ready(AHEAD) + wait_for(what, lambda: all(map(settled, AHEAD)), 180, pause=0.5)

    def demand(self, wanted: int, node: int, method: str, path: str, body: object = None) -> str:
        status, text = self.cluster.ask(node, method, path, body)
        if status != wanted:
            raise Broken(f"node {node} answers {status} to {method} {path}: {text}")
        return text

    def write(self, keys: int) -> None:
        """Puts new keys into both buckets, through all running nodes in turn."""
        nodes = self.cluster.running()
        for bucket, seconds in LIFETIMES.items():
            for number in range(keys):
                name, sent = f"{bucket}/{len(self.written)}", self.now()
                self.demand(204, nodes[number % len(nodes)], "PUT", f"/v1/kv/{name}?w=2&{PATIENT}", name)
                self.written.append(Written(name, sent + seconds - TOLERANCE, self.now() + seconds + TOLERANCE))

    def read_all(self) -> None:
        """Demands that a right clock and both wrong ones show each living value, and no expired one."""
        living = expired = 0
        for name, lives_until, expired_by in self.written:
            for node in (1, 4, 5):
                asked = self.now()
                status, text = self.cluster.ask(node, "GET", f"/v1/kv/{name}?r=2&{PATIENT}")
                if (status, text) == (200, json.dumps(name)) and asked < expired_by:
                    living += 1
                elif status == 404 and self.now() > lives_until:
                    expired += 1
                else:
                    left = lives_until - asked
                    raise Broken(f"node {node} answers {status} for {name}, which has {left:.0f} s to live: {text}")
        say(f"{len(self.written)} values: {living} reads of living ones and {expired} of expired ones are right")

    def wait_expired(self, bucket: str) -> None:
        names = [put.name for put in self.written if put.name.startswith(f"{bucket}/")]
        say(f"all {len(names)} values of the bucket `{bucket}` have left all disks after {self.wait_gone(names):.0f} s")
        self.read_all()

    def wait_gone(self, names: Iterable[str]) -> float:
        """Waits until no replica has a record of these keys, and no node a hint."""
        left = list(names)

        def is_gone(name: str) -> bool:
            found: Explanation = json.loads(self.demand(200, 1, "GET", f"/v1/explain/{name}"))
            return not found["hints"] and all(replica["state"] == "missing" for replica in found["replicas"])

        def all_gone() -> bool:
            while left and is_gone(left[-1]):
                left.pop()
            return not left

        return wait_for(f"{left[0]} to {left[-1]} have left all disks", all_gone, 300, pause=1)


def run(options: Options) -> int:
    """Runs the drill; the exit code."""
    library = faketime_library()
    program = Path(options.binaries or "target/release").resolve() / "dynamo-node"
    cluster = Cluster(Path("target/drill-clocks"), program, len(AHEAD), len(AHEAD), options.partitions)
    drill = Drill(cluster, library)
    try:
        drill.play(options.keys)
    except Broken as broken:
        raise Broken(f"{broken}; logs are in {cluster.directory}/node-*/log") from None
    finally:
        drill.end()
    cluster.remove()
    say("held: no value was lost, and no expired value was kept")
    return 0
