"""A lock is an expiring key in a linearizable bucket, whose value identifies the write that created it.

Each step reads the key and then writes on condition that it is unchanged. The next read therefore resolves any
unknown outcome. The exception is a write that creates the key: its condition is true again after a release, so it can
still succeed until its deadline.
"""

import asyncio
import math
import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from time import monotonic
from uuid import uuid4

from ._bucket import BaseBucket, Entry
from ._cluster import Backoff
from ._encoding import Duration, Key, Stop, check_stop, milliseconds, seconds
from ._errors import ConditionFailed, DynamoError, LockLost, LockTimeout, NotApplied, OutcomeUnknown
from ._node import log
from ._steps import Async, Sleep, Spawn, Steps, Sync


class Lock:
    """A lock that is renewed in the background until its `with` block ends."""

    fencing_token: int
    """Higher than that of every earlier holder. The protected resource must reject lower tokens than it has seen."""

    def __init__(self, bucket: BaseBucket[bytes], key: Key, ttl: Duration, renew_every: Duration | None) -> None:
        self._bucket = bucket
        self._key = key
        self._ttl = seconds(ttl)
        self._expiry = {"expiry_ms": milliseconds(ttl)}
        self._interval = self._ttl / 3 if renew_every is None else seconds(renew_every)
        self._owner = uuid4().hex.encode()
        self._value = b""
        self._in_doubt: set[bytes] = set()  # The values of writes that were neither answered nor seen.
        self._has_written = False
        self._expires = -math.inf
        self._renew_at = -math.inf
        self._failure: Exception | None = None
        if not bucket._is_linearizable:
            raise ValueError(f"a lock needs a linearizable bucket, such as :{bucket.name}")
        if not (self._ttl >= 1 and 0 < self._interval < self._ttl):
            raise ValueError("a lock's ttl must be at least one second, and renew_every between 0 and ttl")

    @property
    def held(self) -> bool:
        """False once the lock was found removed, or a whole TTL has passed without a confirmed renewal."""
        return monotonic() < self._expires

    def check(self) -> None:
        """Raises `LockLost` unless the lock is held."""
        if not self.held:
            raise self._lost() from self._failure

    def _lost(self) -> LockLost:
        return LockLost(f"the lock {self._key!r} was lost, so another client may have acquired it")

    def _report_loss(self, failure: BaseException | None) -> None:
        """`failure` is what the block raised. A cancellation or an exit must not be replaced."""
        if not isinstance(failure, Exception | None):
            log.warning("a lock in %s was lost, so another client may have acquired it", self._bucket.name)
        elif not isinstance(failure, LockLost):
            raise self._lost() from failure or self._failure

    def _acquire(self, wait: Duration | None, stop: Stop | None) -> Steps[None]:
        check_stop(stop)
        backoff = Backoff(math.inf if wait is None else seconds(wait))
        failure: DynamoError = LockTimeout(f"the lock {self._key!r} is held by another client")
        while not (stop and stop.is_set()):
            try:
                entry = yield from self._bucket._get(self._key)
                if not entry or self._recognise(entry):
                    sent = monotonic()
                    yield from self._claim(entry)
                    self._extend(sent)
                    if self.held:
                        return
                    failure = self._lost()
            except ConditionFailed:
                pass  # Another client was faster.
            except OutcomeUnknown as error:
                failure = error
            except NotApplied as error:
                if isinstance(failure, LockTimeout):
                    raise
                raise failure from error  # An earlier attempt may have left the key behind.
            if not (yield from backoff.pause()):
                raise failure
        raise LockTimeout(f"the wait for the lock {self._key!r} was stopped")

    def _claim(self, entry: Entry[bytes]) -> Steps[None]:
        # Each attempt has its own value, so a delayed attempt cannot pass for a lock that was never lost.
        self._value = self._owner + uuid4().hex.encode()
        self._in_doubt.add(self._value)
        try:
            stored = yield from self._bucket._write("PUT", self._key, self._value, only_if=entry, expiry=self._expiry)
        except NotApplied:
            self._in_doubt.discard(self._value)
            raise
        self._in_doubt.discard(self._value)
        self._has_written, self.fencing_token = True, stored.fencing_token

    def _recognise(self, entry: Entry[bytes]) -> bool:
        """Returns whether one of our writes stored the entry. That write is then no longer in doubt."""
        if not (entry and entry.siblings[0].startswith(self._owner)):
            return False
        self._has_written = True
        self._in_doubt.discard(entry.siblings[0])
        return True

    def _extend(self, sent: float) -> None:
        """The TTL counts from before the request, so it ends here no later than in the cluster."""
        self._expires, self._renew_at, self._failure = sent + self._ttl, sent + self._interval, None

    def _renew(self) -> Steps[None]:
        try:
            entry = yield from self._bucket._get(self._key, "lock")
            if entry.value != self._value:
                self._expires = -math.inf
                return
            sent = monotonic()
            yield from self._bucket._write("PATCH", self._key, only_if=entry, expiry=self._expiry, lane="lock")
            if self.held:
                self._extend(sent)
        except Exception as error:  # noqa: BLE001 - a transport can raise anything.
            self._failure, self._renew_at = error, monotonic() + self._interval / 4

    def _release(self) -> Steps[bool]:
        """Returns False if the lock turns out to be lost. It also cleans up after a failure to acquire the lock."""
        self._expires = -math.inf
        if not (self._has_written or self._in_doubt):
            return False
        was_ours = yield from self._delete()
        if self._in_doubt:
            yield Spawn(self._delete(after=self._bucket._cluster.attempt_seconds), must_finish=True)
        return was_ours

    def _delete(self, after: float = 0) -> Steps[bool]:
        if after:
            yield Sleep(after)
        was_ours = False
        try:
            while self._recognise(entry := (yield from self._bucket._get(self._key, "lock"))):
                try:
                    yield from self._bucket._write("DELETE", self._key, only_if=entry, lane="lock")
                    return entry.value == self._value
                except ConditionFailed:
                    continue  # One of our last renewals arrived late.
                except OutcomeUnknown as error:
                    if error.code != "condition-failed":
                        raise
                    was_ours = entry.value == self._value  # Either an earlier attempt succeeded, or a late renewal.
            return was_ours
        except Exception as error:  # noqa: BLE001
            # Raising `NotApplied` here would suggest that the block's work was not done.
            reason = getattr(error, "code", None) or type(error).__name__
            log.warning("cannot release a lock in %s (%s), so it will expire instead", self._bucket.name, reason)
            return True


@contextmanager
def hold(driver: Sync, lock: Lock, wait: Duration | None, stop: Stop | None) -> Iterator[Lock]:
    def keep() -> None:
        while lock.held and not done.wait(lock._renew_at - monotonic()):
            driver._run(lock._renew())

    def release() -> bool:
        try:
            done.set()
            if keeper.is_alive():
                keeper.join()
            return driver._run(lock._release())
        except BaseException:  # Such as `gevent.Timeout` or `KeyboardInterrupt`, whose caller does not want to wait.
            driver._spawn(lock._release(), must_finish=True)
            raise

    done = threading.Event()
    keeper = threading.Thread(target=keep, name="dynamo-lock", daemon=True)
    try:
        driver._run(lock._acquire(wait, stop))
        keeper.start()
    except BaseException:
        release()
        raise
    failure = None
    try:
        yield lock
    except BaseException as error:
        failure = error
        raise
    finally:
        was_held = lock.held
        was_ours = release()
        if not (was_held and was_ours):
            lock._report_loss(failure)


@asynccontextmanager
async def hold_async(driver: Async, lock: Lock, wait: Duration | None, stop: Stop | None) -> AsyncIterator[Lock]:
    async def keep() -> None:
        while lock.held:
            await asyncio.sleep(lock._renew_at - monotonic())
            await driver._run(lock._renew())

    async def release() -> bool:
        # An anyio cancel scope, as in FastAPI, cancels every further `await`, but cannot reach a separate task.
        return await asyncio.shield(driver._spawn(lock._release(), must_finish=True))

    if driver._http.pool().trio:
        raise RuntimeError("a lock needs asyncio, and cannot be held on trio")
    try:
        await driver._run(lock._acquire(wait, stop))
    except Exception, asyncio.CancelledError:
        await release()
        raise
    keeper = asyncio.create_task(keep())
    failure = None
    try:
        yield lock
    except BaseException as error:
        failure = error
        raise
    finally:
        was_held = lock.held
        keeper.cancel()
        was_ours = await release()
        await asyncio.wait([keeper])
        if not (was_held and was_ours):
            lock._report_loss(failure)
