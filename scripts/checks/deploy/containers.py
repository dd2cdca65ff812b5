"""Runs the image with runc: without privileges, without capabilities, and on a read-only root.

The check starts as root in namespaces of its own, so its ports are free and its processes and
files go with it. Each container runs as user 65532 of the machine. It sees that user as number 0,
because runc without privileges maps a single user.
"""

import json
import os
import subprocess
import sys
import tarfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from commands import PATIENCE_SECONDS, attempt, demand, output_of

# Only the check sees the file system that it mounts here, and the kernel frees it when the check ends.
SCRATCH = Path("/run")
USER = 65532
AS_USER = ["setpriv", f"--reuid={USER}", f"--regid={USER}", "--clear-groups"]
# Twice what a node needs with the default settings.
OPEN_FILES_MAX = 4096


@dataclass
class Mount:
    source: Path
    target: str
    is_read_only: bool


@dataclass
class Launch:
    """What a user adds to the image. `None` keeps the image's entry point or command."""

    entrypoint: Sequence[str] | None = None
    arguments: Sequence[str] | None = None
    variables: Mapping[str, str] = field(default_factory=dict)
    mounts: Sequence[Mount] = ()


@dataclass
class Container:
    name: str
    runc: list[str]
    process: subprocess.Popen[bytes]
    log: Path

    def demand_alive(self) -> None:
        demand(self.process.poll() is None, f"{self.name} ended by itself")

    def succeeds(self, command: Sequence[str]) -> bool:
        """Runs a further command in the container, as a health check does."""
        self.demand_alive()
        return attempt(*self.runc, "exec", self.name, *command).returncode == 0

    def has_said(self, words: str) -> bool:
        return words in self.log.read_text()

    def wait(self) -> int:
        return self.process.wait(PATIENCE_SECONDS)

    def finish(self) -> str:
        """Waits for the end, demands the exit code 0, and returns the output."""
        code = self.wait()
        demand(code == 0, f"{self.name} ended with {code}")
        return self.log.read_text()

    def signal(self, name: str) -> None:
        self.demand_alive()
        output_of(*self.runc, "kill", self.name, name)

    def stop(self) -> None:
        self.signal("TERM")
        self.finish()


class Engine:
    """Does the work of Docker for one image."""

    def __init__(self, image: Path, directory: Path) -> None:
        self.directory = directory
        self.containers: list[Container] = []
        # Only the archive has the health check.
        with tarfile.open(image / "dynamo.tar") as archive:
            (manifest,) = json_in(archive, "manifest.json")
            self.config: dict[str, Any] = json_in(archive, manifest["Config"])["config"]
        # Unpacked by root, the files keep their owners.
        output_of("umoci", "unpack", f"--image={image}/oci:latest", directory / "image")
        (directory / "image").chmod(0o755)
        self.root = directory / "image" / "rootfs"
        self.state = self.folder("state")

    def folder(self, name: str) -> Path:
        """A folder that belongs to the containers' user."""
        path = self.directory / name
        path.mkdir(exist_ok=True)
        os.chown(path, USER, USER)
        return path

    def volume(self, name: str, target: str) -> Path:
        """As in Docker, a new volume is a copy of the image's folder, with its owner."""
        path = self.directory / f"volume-{name}"
        if not path.exists():
            output_of("cp", "--archive", f"{self.root}{target}", path)
        return path

    def start(self, name: str, launch: Launch) -> Container:
        name = f"{name}.{len(self.containers)}"
        bundle = self.folder(name)
        for mount in launch.mounts:
            self.make_mount_point(mount.target, mount.source.is_dir())
        for target in ["/proc", "/dev"]:
            self.make_mount_point(target, True)
        (bundle / "config.json").write_text(json.dumps(self.specification(launch)))
        runc = [*AS_USER, "runc", f"--root={self.state}"]
        with (bundle / "log").open("wb") as log:
            words = [*runc, "run", f"--bundle={bundle}", name]
            process = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=bundle)
        self.containers.append(Container(name, runc, process, bundle / "log"))
        return self.containers[-1]

    def make_mount_point(self, target: str, is_folder: bool) -> None:
        """The image's files belong to root, so runc cannot add to them."""
        path = Path(f"{self.root}{target}")
        (path if is_folder else path.parent).mkdir(parents=True, exist_ok=True)
        path.touch()

    def specification(self, launch: Launch) -> dict[str, Any]:
        # An entry point of the user's also drops the image's command.
        arguments = launch.arguments or ([] if launch.entrypoint else self.config["Cmd"])
        variables = dict(entry.split("=", 1) for entry in self.config["Env"]) | dict(launch.variables)
        binds = [
            {"destination": it.target, "source": str(it.source), "options": ["bind", "ro" if it.is_read_only else "rw"]}
            for it in launch.mounts
        ]
        mapping = [{"containerID": 0, "hostID": USER, "size": 1}]
        return {
            "ociVersion": "1.0.2",
            "root": {"path": str(self.root), "readonly": True},
            "process": {
                "user": {"uid": 0, "gid": 0},
                "args": [*(launch.entrypoint or self.config["Entrypoint"]), *arguments],
                "env": [f"{name}={value}" for name, value in variables.items()],
                "cwd": "/",
                "capabilities": {},
                "noNewPrivileges": True,
                "rlimits": [{"type": "RLIMIT_NOFILE", "soft": OPEN_FILES_MAX, "hard": OPEN_FILES_MAX}],
            },
            "mounts": [
                {"destination": "/proc", "type": "proc", "source": "proc"},
                {"destination": "/dev", "type": "tmpfs", "source": "tmpfs", "options": ["nosuid", "mode=755"]},
                *binds,
            ],
            "linux": {
                "namespaces": [{"type": kind} for kind in ["user", "mount", "pid", "ipc", "uts"]],
                "uidMappings": mapping,
                "gidMappings": mapping,
            },
        }


def json_in(archive: tarfile.TarFile, name: str) -> Any:
    file = archive.extractfile(name)
    if file is None:
        sys.exit(f"error: {name} is not a file in the image's archive")
    return json.load(file)


@contextmanager
def engine() -> Iterator[Engine]:
    """The engine for the image whose directory is the script's argument. A failure prints the last logs."""
    demand(os.getpid() == 1, "this check needs namespaces of its own; run it with `cargo xtask`")
    os.umask(0o022)
    # The caller's settings and proxies must reach neither the tools nor the containers.
    path = os.environ["PATH"]
    os.environ.clear()
    os.environ.update(PATH=path, HOME=str(SCRATCH))
    output_of("mount", "--no-mtab", "--types=tmpfs", "--options=mode=755", "scratch", SCRATCH)
    containers: list[Container] = []
    try:
        output_of("ip", "link", "set", "lo", "up")
        made = Engine(Path(sys.argv[1]), SCRATCH)
        containers = made.containers
        yield made
    except BaseException:
        for container in containers:
            lines = container.log.read_text().splitlines()[-12:]
            print(f"--- the end of the log of {container.name}", *lines, sep="\n", file=sys.stderr)
        raise
