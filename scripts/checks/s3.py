"""Backs a cluster up to a real S3 server and restores it, also through failures.

`cargo xtask s3` starts the cluster and runs this. It prints the speed and the memory of both
commands beside those with a local directory.
"""

import argparse
import hashlib
import os
import random
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable, Mapping
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from s3_servers import KEY, SECRET, Ceph, Minio, Server, wait_until


@dataclass
class Outcome:
    code: int
    text: str
    seconds: float
    peak_mib: int

    def must(self, code: int, words: str = "") -> Outcome:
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
        tokens = [("s3://backups/a", {"AWS_SESSION_TOKEN": "other"}, "AWS_SESSION_TOKEN")]
        for place, variables, words in [
            *(tokens if self.server.checks_session_tokens else []),
            ("s3://backups/a", {"AWS_ACCESS_KEY_ID": ""}, "S3 needs keys"),
            ("s3://backups/a", {"AWS_ACCESS_KEY_ID": "other"}, "check AWS_ACCESS_KEY_ID"),
            ("s3://backups/a", {"AWS_SECRET_ACCESS_KEY": "other"}, "check AWS_SECRET_ACCESS_KEY"),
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
        place = "s3://backups/b"
        half = len(list((self.directory / "local").glob("*.lz4"))) // 2
        killed = self.backup(place)
        wait_until("half of the backup is stored", lambda: self.server.has(f"b/{half:08}.lz4"))
        killed.kill()
        self.run("restore", place, "--check").must(1, "unfinished")
        resumed = self.backup(place)
        wait_until("the backup goes on", lambda: self.server.has(f"b/{half + 1:08}.lz4"))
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
        if not self.server.accepts("DELETE", "c/manifest.ndjson"):
            sys.exit("cannot delete the manifest")
        self.restore(place, "salvaged", "--salvage").end().must(1, "only a part")
        self.compare("salvaged")

    def warnings(self) -> None:
        self.run("put", ":locks", "k", "holder").must(0)
        self.run("backup", "s3://backups/d", "--bucket", ":locks").must(0, "1 object in 1 bucket,")
        self.run("restore", "s3://backups/d", "--check-first").must(0, ":locks is in use")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("server", type=Path, help="the program of MinIO, or `ceph`")
    for name in ("dynamo", "config"):
        parser.add_argument(name, type=Path)
    for name in ("objects", "size", "outage"):
        parser.add_argument(name, type=int)
    given = parser.parse_args()
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        server = Ceph(directory, stack) if given.server == Path("ceph") else Minio(given.server, directory, stack)
        trial = Trial([str(given.dynamo), "--config", str(given.config)], server, directory)
        try:
            trial.fill(given.objects, given.size)
            trial.refusals()
            trial.speeds()
            trial.failures(given.outage)
            trial.rivals()
            trial.warnings()
        finally:
            for running in trial.started:
                running.process.kill()
    print("all copies are equal")


if __name__ == "__main__":
    main()
