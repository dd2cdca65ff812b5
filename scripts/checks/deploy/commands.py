"""Runs programs for the checks, and ends a check with a complaint."""

import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

# Far longer than any step takes with unoptimised programs on a busy machine.
PATIENCE_SECONDS = 420


def demand(holds: object, complaint: str) -> None:
    if not holds:
        sys.exit(f"error: {complaint}")


def expect(what: str, found: object, expected: object) -> None:
    demand(found == expected, f"{what}: expected {expected!r}, found {found!r}")


def wait_until(what: str, condition: Callable[[], object], pause: float = 0.05) -> None:
    end = time.monotonic() + PATIENCE_SECONDS
    while not condition():
        demand(time.monotonic() < end, f"waited in vain until {what}")
        time.sleep(pause)


def attempt(*words: str | Path, given: str = "", seconds: int = PATIENCE_SECONDS) -> subprocess.CompletedProcess[str]:
    return subprocess.run(words, input=given, capture_output=True, text=True, timeout=seconds, check=False)


def output_of(*words: str | Path, given: str = "", seconds: int = PATIENCE_SECONDS) -> str:
    ended = attempt(*words, given=given, seconds=seconds)
    demand(ended.returncode == 0, f"`{' '.join(map(str, words))}` failed:\n{ended.stdout}{ended.stderr}")
    return ended.stdout
