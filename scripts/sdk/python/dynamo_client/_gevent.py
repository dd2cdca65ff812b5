"""Under gevent, threads are greenlets, which survive a fork and then use their parent's sockets."""

import os
import sys
from collections.abc import Callable
from typing import Any
from weakref import WeakSet

_greenlets: WeakSet[Any] = WeakSet()


def spawn_greenlet(work: Callable[[], None]) -> bool:
    """Starts a greenlet that does not continue in a forked child. Returns False unless gevent has patched threads."""
    monkey = sys.modules.get("gevent.monkey")
    if not (monkey and monkey.is_module_patched("threading")):
        return False
    _greenlets.add(sys.modules["gevent"].spawn(work))
    return True


def _kill_inherited() -> None:
    for greenlet in list(_greenlets):
        greenlet.kill(block=False)


if hasattr(os, "register_at_fork"):  # Windows cannot fork.
    os.register_at_fork(after_in_child=_kill_inherited)
