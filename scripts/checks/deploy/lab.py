"""What the checks in the lab of `lab.sh` share: servers, and the commands of the manual."""

import os
import re
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from commands import PATIENCE_SECONDS, demand, output_of

IMAGE = Path("/given/image/dynamo.tar")
LOGS = Path("/var/log/lab")
MANUAL = "docs/operate/containers.md"
LOG_LINES_SHOWN = 8


def serve(name: str, *words: str | Path) -> None:
    """Starts a server, which ends with the lab. If it ends earlier, so does the check."""
    with (LOGS / name).open("wb") as log:
        server = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def watch() -> None:
        print(f"error: {name} has ended with {server.wait()}", file=sys.stderr)
        os.kill(os.getpid(), signal.SIGTERM)

    threading.Thread(target=watch, daemon=True).start()


def block(heading: str, number: int = 0, page: str = MANUAL) -> str:
    """The text of a block of code below a heading."""
    _, found, rest = Path(page).read_text().partition(f"# {heading}\n")
    blocks = re.findall(r"^```\w+\n(.*?)^```", rest.split("\n##")[0], re.MULTILINE | re.DOTALL)
    demand(found and number < len(blocks), f"{page} has no block {number} below `{heading}`")
    return str(blocks[number])


def type_in(commands: str, filled_in: Mapping[str, str] | None = None, seconds: int = PATIENCE_SECONDS) -> str:
    """Types commands into a shell. `filled_in` has what a reader puts in the place of the manual's examples."""
    for example, own in (filled_in or {}).items():
        demand(example in commands, f"the manual's commands lack `{example}`:\n{commands}")
        commands = commands.replace(example, own)
    return output_of("bash", "-euo", "pipefail", "-c", commands, seconds=seconds)


@contextmanager
def showing_logs() -> Iterator[None]:
    """Prints the end of each log after a failure."""
    LOGS.mkdir()
    # A caller in the background ignores SIGINT, and the commands would inherit that.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    try:
        yield
    except BaseException:
        for log in sorted([*LOGS.iterdir(), *Path("/var/log/pods").glob("*/*/*.log")]):
            lines = log.read_text(errors="replace").splitlines()[-LOG_LINES_SHOWN:]
            print(f"--- the end of {log}", *(line[:300] for line in lines), sep="\n", file=sys.stderr)
        raise
