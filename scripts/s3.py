"""Backs a cluster up to a real S3 server and restores it, also through failures.

`cargo xtask s3` starts the cluster and runs this. It prints the speed and the memory of both
commands beside those with a local directory.
"""

import argparse
import hashlib
import os
import random
import shutil
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path

# How long anything may take that is not proportional to the data.
PATIENCE_SECONDS = 120
KEY, SECRET = "tester", "a-secret-for-this-test"


def wait_until(what: str, condition: Callable[[], bool]) -> None:
    end = time.monotonic() + PATIENCE_SECONDS
    while not condition():
        if time.monotonic() > end:
            sys.exit(f"waited in vain until {what}")
        time.sleep(0.01)


class Server:
    """MinIO on loopback, with the bucket `backups`."""

    def __init__(self, program: Path, directory: Path) -> None:
        with socket.create_server(("127.0.0.1", 0)) as free:
            self.address = f"127.0.0.1:{free.getsockname()[1]}"
        self.program, self.directory = program, directory
        self.bucket = directory / "data" / "backups"
        self.bucket.mkdir(parents=True)
        self.process = self.spawn()

    def spawn(self) -> subprocess.Popen[bytes]:
        variables = {"MINIO_ROOT_USER": KEY, "MINIO_ROOT_PASSWORD": SECRET}
        variables |= {"MINIO_UPDATE": "off", "MINIO_BROWSER": "off", "HOME": str(self.directory)}
        words = [str(self.program), "server", "--quiet", "--address", self.address]
        return subprocess.Popen([*words, str(self.bucket.parent)], env=variables)

    def is_ready(self) -> bool:
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            with direct.open(f"http://{self.address}/minio/health/cluster", timeout=5):
                return True
        except OSError:
            return False

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def fail_for(self, seconds: float) -> None:
        self.kill()
        time.sleep(seconds)
        self.process = self.spawn()


@dataclass
class Outcome:
    code: int
    text: str
    seconds: float
    peak_mib: int

    def must(self, code: int, words: str = "") -> "Outcome":
        if self.code != code or words not in self.text or SECRET in self.text:
            sys.exit(f"expected exit code {code} and `{words}`, got {self.code}:\n{self.text}")
        return self


class Running:
    """One run of `dynamo`."""

    def __init__(self, words: list[str], variables: Mapping[str, str], directory: Path) -> None:
        handle, name = tempfile.mkstemp(dir=directory)
        self.log, self.began = Path(name), time.monotonic()
        self.process = subprocess.Popen(words, env=variables, stdout=handle, stderr=handle)
        os.close(handle)

    def has_said(self, words: str) -> bool:
        return words in self.log.read_text()

    def end(self) -> Outcome:
        _, status, usage = os.wait4(self.process.pid, 0)
        code = self.process.returncode = os.waitstatus_to_exitcode(status)
        seconds = time.monotonic() - self.began
        return Outcome(code, self.log.read_text(), seconds, usage.ru_maxrss >> 10)

    def kill(self) -> None:
        self.process.kill()
        if self.process.wait() >= 0:
            sys.exit("the command ended before it could be killed; use more objects")


class Trial:
    def __init__(self, command: list[str], server: Server, directory: Path) -> None:
        self.command, self.server, self.directory = command, server, directory
        self.variables = {
            "AWS_ENDPOINT_URL": f"http://{server.address}",
            "AWS_ACCESS_KEY_ID": KEY,
            "AWS_SECRET_ACCESS_KEY": SECRET,
        }
        self.started: list[Running] = []
        self.expected = 0

    def start(self, *words: str, **variables: str) -> Running:
        self.started.append(Running([*self.command, *words], self.variables | variables, self.directory))
        return self.started[-1]

    def run(self, *words: str, **variables: str) -> Outcome:
        return self.start(*words, **variables).end()

    def digest(self, bucket: str) -> int:
        """Equal for buckets with equal objects, although each has its own order."""
        with subprocess.Popen(
            [*self.command, "export", bucket, "--concurrency", "256"],
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
        ) as export:
            lines: Iterable[bytes] = export.stdout or []
            total = sum(int.from_bytes(hashlib.md5(line).digest(), "big") for line in lines)
        if export.returncode != 0:
            sys.exit(f"cannot export {bucket}")
        return total

    def fill(self, objects: int, size: int) -> None:
        path, values = self.directory / "objects.ndjson", random.Random(1)
        with path.open("w") as file:
            for number in range(objects):
                file.write(f'{{"key":"k{number}","value":"{values.randbytes(size // 2).hex()}"}}\n')
        imported = self.run("import", "saved", str(path), "--blind", "--concurrency", "256")
        imported.must(0, f"{objects} objects written")
        path.unlink()
        self.expected = self.digest("saved")

    def backup(self, place: str) -> Running:
        return self.start("backup", place, "--bucket", "saved")

    def restore(self, place: str, into: str, *more: str) -> Running:
        return self.start("restore", place, "--bucket", "saved", "--into", into, *more)

    def compare(self, bucket: str) -> None:
        if self.digest(bucket) != self.expected:
            sys.exit(f"{bucket} differs from the bucket that was saved")

    def refusals(self) -> None:
        for place, variables, words in [
            ("s3://backups/a", {"AWS_ACCESS_KEY_ID": ""}, "S3 needs keys"),
            ("s3://backups/a", {"AWS_ACCESS_KEY_ID": "other"}, "check AWS_ACCESS_KEY_ID"),
            ("s3://backups/a", {"AWS_SECRET_ACCESS_KEY": "other"}, "check AWS_SECRET_ACCESS_KEY"),
            ("s3://backups/a", {"AWS_SESSION_TOKEN": "other"}, "AWS_SESSION_TOKEN"),
            ("s3://backups/a", {"AWS_ENDPOINT_URL": f"https://{self.server.address}"}, "TLS"),
            ("s3://absent/a", {}, "has no bucket absent"),
        ]:
            for command in ("backup", "restore"):
                self.run(command, place, **variables).must(1, words)
        self.run("restore", "s3://backups/a").must(1, "cannot read s3://backups/a/manifest.ndjson")

    def speeds(self) -> None:
        places = {"local": str(self.directory / "local"), "s3": "s3://backups/a b+ü/1"}
        saved = {name: self.backup(place).end().must(0) for name, place in places.items()}
        restored = {name: self.restore(place, name).end().must(0) for name, place in places.items()}
        self.compare("s3")
        for command, outcomes in [("backup", saved), ("restore", restored)]:
            local, s3 = outcomes["local"], outcomes["s3"]
            print(
                f"{command}: {local.seconds:.1f} s and {local.peak_mib} MiB with a directory, "
                f"{s3.seconds:.1f} s and {s3.peak_mib} MiB with S3: "
                f"{local.seconds / s3.seconds:.2f} of its speed"
            )
        self.backup(places["s3"]).end().must(1, "was finished")
        self.backup("s3://backups/a b+ü").end().must(1, "it holds 1/")

    def failures(self, outage: float) -> None:
        place, folder = "s3://backups/b", self.server.bucket / "b"
        half = len(list((self.directory / "local").glob("*.lz4"))) // 2
        killed = self.backup(place)
        wait_until("half of the backup is stored", (folder / f"{half:08}.lz4").exists)
        killed.kill()
        self.run("restore", place, "--check").must(1, "unfinished")
        resumed = self.backup(place)
        wait_until("the backup goes on", (folder / f"{half + 1:08}.lz4").exists)
        self.server.fail_for(outage)
        resumed.end().must(0, "going on").must(0, "trying again")

        killed = self.restore(place, "resumed")
        wait_until("the restore writes", lambda: bool(self.run("list", "resumed", "--limit", "1").text.startswith("k")))
        killed.kill()
        resumed = self.restore(place, "resumed")
        wait_until("the restore has checked the backup", lambda: resumed.has_said("restoring"))
        self.server.fail_for(outage)
        resumed.end().must(0, "trying again")
        self.compare("resumed")

    def rivals(self) -> None:
        """Two backups to one path never both succeed, and what succeeds is whole."""
        place = "s3://backups/c"
        codes = [rival.end().code for rival in [self.backup(place), self.backup(place)]]
        if codes == [0, 0]:
            sys.exit("two backups have written to one path")
        if 0 not in codes:
            self.backup(place).end().must(0)
        self.run("restore", place, "--check").must(0)
        shutil.rmtree(self.server.bucket / "c" / "manifest.ndjson")
        self.restore(place, "salvaged", "--salvage").end().must(1, "only a part")
        self.compare("salvaged")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("minio", "dynamo", "config"):
        parser.add_argument(name, type=Path)
    for name in ("objects", "size", "outage"):
        parser.add_argument(name, type=int)
    given = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        server = Server(given.minio, Path(directory))
        trial = Trial([str(given.dynamo), "--config", str(given.config)], server, Path(directory))
        try:
            wait_until("the server is ready", server.is_ready)
            trial.fill(given.objects, given.size)
            trial.refusals()
            trial.speeds()
            trial.failures(given.outage)
            trial.rivals()
        finally:
            for running in trial.started:
                running.process.kill()
            server.kill()
    print("all copies are equal")


if __name__ == "__main__":
    main()
