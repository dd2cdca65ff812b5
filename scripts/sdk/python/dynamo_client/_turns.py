"""Makes the calls of one client take turns at a key on which they conflict.

Otherwise, only one of n concurrent attempts would succeed. Turns only save work: the conditions of the writes keep the
values correct. A call that cannot get a turn therefore makes its attempt without one.
"""

from collections.abc import Iterable
from functools import cached_property
from time import monotonic

from ._cluster import Backoff
from ._pool import KeyQueue, Pool, Ticket
from ._steps import Steps, Wait

TURN_SECONDS_MAX = 1.0  # A change function may be waiting for a call that is behind it in the queue.


class Turn:
    """The retry period of one call, and its places in the queues. The call must `close` it."""

    def __init__(self, pool: Pool, bucket: str, keys: Iterable[str], retry_for: float) -> None:
        self._pool = pool
        self._bucket = bucket
        self._keys = set(keys)
        self._retry_for = retry_for
        self._lost: set[str] = set()
        """The keys that this call has failed to write."""
        self._places: dict[str, tuple[KeyQueue, Ticket]] = {}

    @cached_property
    def _backoff(self) -> Backoff:
        """Starts at the first conflict or wait for a turn, so that a slow first attempt does not use up the retries."""
        return Backoff(self._retry_for)

    def take(self) -> Steps[None]:
        """Waits for a turn at each contested key, at most until the retry period ends."""
        keys = {key for key in self._keys if key in self._lost or self._is_contested(key)}
        held = {key for key, (queue, ticket) in self._places.items() if queue.has_admitted(ticket)}
        if not keys <= held:
            self._join(keys)
        for key, (queue, ticket) in self._places.items():
            if key in self._lost:
                queue.losers.add(ticket)
        if keys <= held:
            return
        backoff, seconds = self._backoff, min(self._retry_for / 10, TURN_SECONDS_MAX)
        for queue, ticket in self._places.values():
            while not queue.has_admitted(ticket):
                if (left := backoff.left) <= 0:
                    return self.close()
                queue.end_overdue_turn()
                yield Wait(ticket, min(left, seconds))
        for queue, ticket in self._places.values():
            queue.turn = ticket, monotonic() + seconds

    def retry(self, lost: Iterable[str]) -> Steps[bool]:
        """Returns whether another attempt may start after a conflict, in which the writes of these keys failed."""
        self._lost.update(lost)
        if not (yield from self._backoff.pause()):
            return False
        yield from self.take()
        return True

    def close(self) -> None:
        while self._places:
            _, (queue, ticket) = self._places.popitem()
            queue.leave(ticket)

    def _is_contested(self, key: str) -> bool:
        """Only a failed write counts. Otherwise, a stream of calls that merely read the key would sustain its queue."""
        queue = self._pool.key_queues.get((self._bucket, key))
        return bool(queue and queue.losers)

    def _join(self, keys: set[str]) -> None:
        self.close()
        with self._pool.key_mutex:  # All queues have the same order, so no calls wait for each other in a cycle.
            for key in keys:
                queue, ticket = self._pool.key_queues.setdefault((self._bucket, key), KeyQueue()), self._pool.ticket()
                self._places[key] = queue, ticket
                if not queue.enter(ticket):
                    return self.close()
