"""Real S3 servers on loopback, each with the bucket `backups`."""

import socket
import subprocess
import sys
import time
import uuid
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import ExitStack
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


def free_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as free:
        return f"127.0.0.1:{free.getsockname()[1]}"


class Server(ABC):
    """Its processes end with `stack`."""

    # Ceph takes a signed session token that it does not know.
    checks_session_tokens = True

    def __init__(self, directory: Path, stack: ExitStack) -> None:
        self.address, self.directory, self.stack = free_address(), directory, stack
        self.process = self.spawn()
        wait_until("the server has the bucket", lambda: self.accepts("PUT", ""))

    @abstractmethod
    def spawn(self) -> subprocess.Popen[bytes]: ...

    def accepts(self, method: str, key: str) -> bool:
        words = ["curl", "--silent", "--fail", "--noproxy", "*", "--max-time", "10", "--user", f"{KEY}:{SECRET}"]
        words += ["--aws-sigv4", "aws:amz:us-east-1:s3", "--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]
        words += ["--head"] if method == "HEAD" else ["--request", method]
        url = f"http://{self.address}/backups/{key}"
        return subprocess.run([*words, url], stdout=subprocess.DEVNULL, check=False).returncode == 0

    def has(self, key: str) -> bool:
        return self.accepts("HEAD", key)

    def fail_for(self, seconds: float) -> None:
        self.process.kill()
        self.process.wait()
        time.sleep(seconds)
        self.process = self.spawn()


def start(stack: ExitStack, words: list[str], variables: dict[str, str] | None = None) -> subprocess.Popen[bytes]:
    process = stack.enter_context(subprocess.Popen(words, env=variables))
    stack.callback(process.kill)
    return process


class Minio(Server):
    def __init__(self, program: Path, directory: Path, stack: ExitStack) -> None:
        self.program = program
        super().__init__(directory, stack)

    def spawn(self) -> subprocess.Popen[bytes]:
        variables = {"MINIO_ROOT_USER": KEY, "MINIO_ROOT_PASSWORD": SECRET}
        variables |= {"MINIO_UPDATE": "off", "MINIO_BROWSER": "off", "HOME": str(self.directory)}
        words = [str(self.program), "server", "--quiet", "--address", self.address]
        return start(self.stack, [*words, str(self.directory / "data")], variables)

    def has(self, key: str) -> bool:
        """Much quicker than a request, so that a small backup can be interrupted."""
        return (self.directory / "data" / "backups" / key).exists()


class Ceph(Server):
    """A gateway before one monitor and one store in memory."""

    checks_session_tokens = False

    def __init__(self, directory: Path, stack: ExitStack) -> None:
        monitor, cluster, store = f"[v2:{free_address()}]", str(uuid.uuid4()), str(uuid.uuid4())
        settings = {"fsid": cluster, "mon_host": monitor, "ms_bind_msgr1": "false", "mon_data_avail_crit": "0"}
        settings |= {f"auth_{party}_required": "none" for party in ("cluster", "service", "client")}
        settings |= {"ms_mon_client_mode": "crc"}
        settings |= {name: str(directory) for name in ("run_dir", "crash_dir")}
        settings |= {name: f"{directory}/{name}" for name in ("mon_data", "osd_data", "log_file")}
        settings |= {"mon_cluster_log_file": f"{directory}/cluster.log", "err_to_stderr": "false"}
        settings |= {"osd_objectstore": "memstore", "memstore_device_bytes": "8G"}
        settings |= {"osd_pool_default_size": "1", "osd_pool_default_pg_num": "8"}
        lines = ["[global]", *(f"{name} = {value}" for name, value in settings.items())]
        lines += ["[osd]", "public_addr = 127.0.0.1", "cluster_addr = 127.0.0.1"]
        (directory / "ceph.conf").write_text("\n".join(lines) + "\n")
        self.options = [f"--conf={directory}/ceph.conf"]
        (directory / "osd_data").mkdir()

        self.run("monmaptool", "--create", "--addv", "a", monitor, "--fsid", cluster, f"{directory}/monitors")
        self.run("ceph-mon", "--id=a", "--mkfs", f"--monmap={directory}/monitors")
        start(stack, ["ceph-mon", *self.options, "--id=a", "-f"])
        self.run("ceph", "osd", "new", store)
        self.run("ceph-osd", "--id=0", "--mkfs", f"--osd-uuid={store}")
        start(stack, ["ceph-osd", *self.options, "--id=0", "-f"])
        user = ["--uid=tester", "--display-name=tester", f"--access-key={KEY}", f"--secret={SECRET}"]
        self.run("radosgw-admin", "user", "create", *user)
        super().__init__(directory, stack)

    def run(self, program: str, *words: str) -> None:
        command = [program, *self.options, *words]
        subprocess.run(command, stdout=subprocess.DEVNULL, timeout=PATIENCE_SECONDS, check=True)

    def spawn(self) -> subprocess.Popen[bytes]:
        return start(self.stack, ["radosgw", *self.options, "-f", f"--rgw-frontends=beast endpoint={self.address}"])
