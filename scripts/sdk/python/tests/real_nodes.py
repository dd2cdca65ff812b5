"""The three nodes that `cargo xtask sdk` has started. They require a token."""

import os
import subprocess
import time
from collections.abc import Callable
from typing import Any

NODES = os.environ["SDK_NODES"].split()
TOKEN = os.environ["SDK_TOKEN"]
CA = os.environ["SDK_CA"] if NODES[0].startswith("https:") else None
PATIENT: dict[str, Any] = {"token": TOKEN, "ca": CA, "timeout": 30, "retry_for": 60}


def cluster(*command: str) -> None:
    xtask = [os.environ["SDK_XTASK"], "cluster", "--dir", os.environ["SDK_CLUSTER"]]
    subprocess.run([*xtask, *command], check=True, stdout=subprocess.DEVNULL)


def until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline, f"the condition {condition.__name__} did not become true"
        time.sleep(0.02)


def union(carts: list[list[str]]) -> list[str]:
    return sorted({item for cart in carts for item in cart})
