"""A cluster of real nodes that the drill itself starts, kills, and asks."""

import http.client
import json
import shutil
import socket
import subprocess
import time
from collections.abc import Callable, Iterable
from pathlib import Path

from .answers import Explanation, Member, Members, Plan, Ring, Transfers, metrics_of

PORTS_FROM = 17300
PORTS_TO = 19000


class Broken(Exception):
    """A promise that does not hold, or something without which it cannot be judged."""


def wait_for(what: str, done: Callable[[], object], within: float, pause: float = 0.05) -> float:
    """Waits until `done` answers with something true; the seconds that this took."""
    began = time.monotonic()
    while not done():
        if time.monotonic() - began > within:
            raise Broken(f"waited {within} s in vain until {what}")
        time.sleep(pause)
    return time.monotonic() - began


def free_base(count: int) -> int:
    """A port such that nobody listens on the `count` ports behind it, neither TCP nor UDP."""
    for base in range(PORTS_FROM, PORTS_TO, 20):
        try:
            for port in range(base + 1, base + count + 1):
                for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
                    with socket.socket(socket.AF_INET, kind) as probe:
                        probe.bind(("127.0.0.1", port))
            return base
        except OSError:
            continue
    raise Broken(f"no free ports between {PORTS_FROM} and {PORTS_TO}")


class Cluster:
    """Nodes by number from 1; node `i` serves HTTP on `http_base + i`."""

    def __init__(self, directory: Path, program: Path, nodes: int, most: int, partitions: int) -> None:
        self.directory, self.program = directory, program
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.quic_base = free_base(2 * most)
        self.http_base = self.quic_base + most
        if self.directory.exists():
            shutil.rmtree(self.directory)
        self._run(
            "init",
            "--dir",
            directory,
            "--nodes",
            nodes,
            "--replication",
            3,
            "--partitions",
            partitions,
            "--quic-base",
            self.quic_base,
            "--http-base",
            self.http_base,
        )
        try:
            for node in range(1, nodes + 1):
                self.start(node)
            self.wait_ready(range(1, nodes + 1))
        except BaseException:
            self.end()
            raise

    def _run(self, *arguments: object) -> None:
        command = [str(self.program), *map(str, arguments)]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL, timeout=60)

    def make(self, node: int) -> None:
        """Writes the files of one more node."""
        self._run(
            "add-node",
            "--dir",
            self.directory,
            "--name",
            f"node-{node}",
            "--address",
            f"127.0.0.1:{self.quic_base + node}",
            "--http-address",
            f"127.0.0.1:{self.http_base + node}",
        )

    def start(self, node: int, environment: dict[str, str] | None = None) -> None:
        home = self.directory / f"node-{node}"
        with open(home / "log", "ab") as log:
            self.processes[node] = subprocess.Popen(
                [self.program, "run", "--config", home / "dynamo.toml"],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=environment,
            )

    def wait_ready(self, nodes: Iterable[int], within: float = 60) -> float:
        nodes = list(nodes)

        def ready() -> bool:
            ended = [node for node in nodes if self.processes[node].poll() is not None]
            if ended:
                raise Broken(f"nodes {ended} ended by themselves; see {self.directory}/node-*/log")
            return all(self.readiness(node) == 200 for node in nodes)

        return wait_for(f"nodes {nodes} are ready", ready, within)

    def kill(self, node: int) -> None:
        self.processes[node].kill()
        self.processes[node].wait()

    def stop(self, node: int) -> None:
        self.processes[node].terminate()
        try:
            self.processes[node].wait(15)
        except subprocess.TimeoutExpired:
            self.kill(node)
            raise Broken(f"node {node} does not stop within 15 s") from None

    def running(self) -> list[int]:
        return sorted(node for node, process in self.processes.items() if process.poll() is None)

    def end(self) -> None:
        for process in self.processes.values():
            process.kill()
            process.wait()

    def remove(self) -> None:
        shutil.rmtree(self.directory, ignore_errors=True)

    def ask(self, node: int, method: str, path: str, body: object = None) -> tuple[int | None, str]:
        """Sends one request as an operator would: status and text; the status is None without an answer."""
        link = http.client.HTTPConnection("127.0.0.1", self.http_base + node, timeout=20)
        try:
            link.request(method, path, None if body is None else json.dumps(body))
            answer = link.getresponse()
            return answer.status, answer.read().decode()
        except (OSError, http.client.HTTPException, ValueError):
            return None, ""
        finally:
            link.close()

    def readiness(self, node: int) -> int | None:
        """The status of `/readyz`: 200 from a node that serves, 503 from one that starts or leaves."""
        return self.ask(node, "GET", "/readyz")[0]

    def _must(self, node: int, path: str) -> str:
        status, text = self.ask(node, "GET", path)
        if status != 200:
            raise Broken(f"node {node} answers {status} to {path}: {text}")
        return text

    def members(self, node: int) -> list[Member]:
        found: Members = json.loads(self._must(node, "/v1/cluster"))
        return found["members"]

    def ring(self, node: int) -> Ring:
        found: Ring = json.loads(self._must(node, "/v1/ring"))
        return found

    def state(self, at: int, node: int) -> str | None:
        """The state of `node` as node `at` sees it; None if `at` does not know it or does not answer."""
        status, text = self.ask(at, "GET", "/v1/cluster")
        if status != 200:
            return None
        found: Members = json.loads(text)
        states = [member["state"] for member in found["members"] if member["name"] == f"node-{node}"]
        return states[-1] if states else None

    def settled(self, node: int) -> bool:
        """Whether a node knows of no transfer that still runs."""
        status, text = self.ask(node, "GET", "/v1/transfers")
        if status != 200:
            return False
        found: Transfers = json.loads(text)
        return not found["transfers"] and not found["leaving"] and found["settled"] == found["partitions"]

    def replicas_agree(self, at: int, name: str) -> bool:
        """Whether all replicas of a key hold the same, and no node keeps a hint of it."""
        status, text = self.ask(at, "GET", f"/v1/explain/{name}")
        if status != 200:
            return False
        found: Explanation = json.loads(text)
        return found["agree"] and not found["hints"]

    def commit(self, at: int, changes: list[dict[str, str]]) -> Plan:
        """Plans changes of the members and commits them. If another change comes in between, it plans again."""
        for _ in range(5):
            status, text = self.ask(at, "POST", "/v1/cluster/plan", {"changes": changes})
            if status != 200:
                raise Broken(f"node {at} refuses to plan {changes}: {status} {text}")
            plan: Plan = json.loads(text)
            status, text = self.ask(at, "POST", "/v1/cluster/commit", {"changes": changes, "plan": plan["plan"]})
            if status == 200:
                committed: Plan = json.loads(text)
                return committed
            if status != 409:
                raise Broken(f"node {at} did not commit {changes}: {status} {text}")
        raise Broken(f"the cluster changed five times between plan and commit of {changes}")


class Meters:
    """Counters of all nodes, summed over the lives of their processes, read often enough to lose little."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.last: dict[int, tuple[int, dict[str, float]]] = {}  # By node: process and what it answered.
        self.sums: dict[str, float] = {}

    def read(self) -> None:
        for node in self.cluster.running():
            status, text = self.cluster.ask(node, "GET", "/metrics")
            if status != 200:
                continue
            now = metrics_of(text)
            process = self.cluster.processes[node].pid
            last_process, last = self.last.get(node, (None, {}))
            # A new process counts from 0.
            before = last if last_process == process else {}
            for name, value in now.items():
                if name.endswith("_total"):
                    self.sums[name] = self.sums.get(name, 0) + value - before.get(name, 0)
            self.last[node] = (process, now)

    def total(self, name: str) -> float:
        if name not in self.sums:
            raise Broken(f"there is no metric {name}")
        return self.sums[name]

    def gauge(self, name: str) -> float:
        """The sum over running nodes, as last read; a gauge without a sample is 0."""
        return sum(self.last[node][1].get(name, 0) for node in self.cluster.running() if node in self.last)
