"""Estimates the cluster time, in which requests specify their deadlines."""

import math
from time import monotonic

FRESH_SECONDS = 60.0  # Clocks drift apart by a few milliseconds in this time.
STEP_SECONDS = 0.25  # A smaller error is drift, or the difference between two nodes' clocks.


class ClusterClock:
    """The estimate errs early, so that a deadline passes before the client abandons the attempt."""

    def __init__(self) -> None:
        self._offset: float | None = None
        self._observed_at = -math.inf

    @property
    def is_fresh(self) -> bool:
        return monotonic() - self._observed_at < FRESH_SECONDS

    def observe(self, header: str, sent: float) -> None:
        """Takes the `Dynamo-Time` of a response that has just arrived. `sent` is when its request started."""
        if not (header.isascii() and header.isdigit()):
            return
        # The node read its clock between `sent` and now. A slow response gives wide bounds, which change nothing.
        now, time = monotonic(), int(header) / 1000
        lowest, highest = time - now, time - sent
        if self._offset is None or self._offset > highest + STEP_SECONDS:
            self._offset = lowest
        else:
            self._offset = min(max(self._offset, lowest), highest)
        self._observed_at = now

    def deadline(self, moment: float) -> str:
        """The `Dynamo-Deadline` for a monotonic time. Nodes before release 0.1.6 never report the cluster time."""
        return "none" if self._offset is None else str(math.floor((moment + self._offset) * 1000))
