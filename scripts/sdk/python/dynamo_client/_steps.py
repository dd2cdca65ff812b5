"""Lets the sync and async clients share their logic.

Each operation is a generator that does no I/O. It yields steps such as `Send` and `Sleep`, which a driver performs.
`@operation` turns it into a plain method in a `Sync` class, and into a coroutine method in an `Async` class.
`@stream` does the same for iterators, whose generators also yield `Emit`.

If the caller is cancelled or interrupted, the driver closes the generator, which then sees `GeneratorExit`.
"""

import asyncio
import threading
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Generator, Iterator
from contextlib import aclosing, closing
from dataclasses import dataclass
from functools import wraps
from types import MethodType
from typing import Any, Concatenate, ParamSpec, TypeVar, cast, overload

import httpx

from ._gevent import spawn_greenlet
from ._http import AsyncConnection, Response, Send, SyncConnection
from ._node import log
from ._patches import sender
from ._pool import Connections

P = ParamSpec("P")
T = TypeVar("T")


@dataclass
class Sleep:
    seconds: float


@dataclass
class Wait:
    """Ends when the queue's ticket is set, or after `seconds`."""

    ticket: Any
    seconds: float


@dataclass
class Spawn:
    """Runs steps in a background thread or task."""

    steps: Steps[object]
    must_finish: bool = False
    """Whether closing the client waits for the steps."""


@dataclass
class Emit[T]:
    item: T


Step = Send | Sleep | Wait | Spawn
Steps = Generator[Step, Any, T]
Stream = Generator[Step | Emit[T], Any]


class Sync:
    _http: Connections

    def _run(self, steps: Steps[T]) -> T:
        result = None
        try:
            while True:
                result = self._perform(steps.send(result))
        except StopIteration as end:
            return cast(T, end.value)
        finally:
            steps.close()

    def _iterate(self, steps: Stream[T]) -> Iterator[T]:
        with closing(steps):
            while emitted := self._run(_next_item(steps)):
                yield emitted.item

    def _perform(self, step: Step) -> object:
        match step:
            case Send():
                return self._send(step)
            case Sleep(seconds):
                time.sleep(seconds)
            case Wait(ticket, seconds):
                ticket.wait(min(seconds, threading.TIMEOUT_MAX))
            case Spawn(steps, must_finish):
                self._spawn(steps, must_finish)
        return None

    def _send(self, send: Send) -> Response | httpx.RequestError:
        try:
            with self._http.open(send.base_url) as connection:
                if isinstance(connection, SyncConnection):
                    return connection.exchange(send)
                with closing(sender(connection, is_async=False)(send.to_httpx())) as response:
                    response.read()
                return Response.from_httpx(response)
        except httpx.RequestError as error:
            return error

    def _spawn(self, steps: Steps[object], must_finish: bool) -> None:
        def work() -> None:
            try:
                self._run(steps)
            except Exception as error:  # noqa: BLE001
                _report(self._http, error)

        def run() -> None:
            background[thread] = must_finish
            started.set()
            try:
                work()
            finally:
                del background[thread]

        if not must_finish and spawn_greenlet(work):
            return
        background, started = self._http.pool().background, threading.Event()
        thread = threading.Thread(target=run, name="dynamo-background", daemon=not must_finish)
        try:
            thread.start()
            started.wait()
        except RuntimeError as error:  # An `atexit` handler, for example, cannot start threads.
            _report(self._http, error)

    def _close(self) -> None:
        pool = self._http.pool()
        while threads := [thread for thread, must_finish in pool.background.copy().items() if must_finish]:
            threads[0].join()  # It may start another.
        self._http.is_closed = True
        pool.close_idle(0)
        if pool.transport:
            pool.transport.close()
        if self._http.transport is not None and not self._http.is_inherited:
            self._http.transport.close()


class Async:
    _http: Connections

    async def _run(self, steps: Steps[T]) -> T:
        result = None
        try:
            while True:
                result = await self._perform(steps.send(result))
        except StopIteration as end:
            return cast(T, end.value)
        finally:
            steps.close()

    async def _iterate(self, steps: Stream[T]) -> AsyncIterator[T]:
        with closing(steps):
            while emitted := await self._run(_next_item(steps)):
                yield emitted.item

    async def _perform(self, step: Step) -> object:
        match step:
            case Send():
                return await self._send(step)
            case _ if trio := self._http.pool().trio:
                await self._perform_on_trio(trio, step)
            case Sleep(seconds):
                await asyncio.sleep(seconds)
            case Wait(ticket, seconds):
                timer = asyncio.get_running_loop().call_later(seconds, ticket.set)
                try:
                    await ticket.wait()
                finally:
                    timer.cancel()
                ticket.clear()  # After a timeout, the caller may wait again.
            case Spawn(steps, must_finish):
                self._spawn(steps, must_finish)
        return None

    async def _perform_on_trio(self, trio: Any, step: Step) -> None:
        async def run(steps: Steps[object]) -> None:
            try:
                await self._run(steps)
            except Exception as error:  # noqa: BLE001
                _report(self._http, error)

        match step:
            case Sleep(seconds):
                await trio.sleep(max(seconds, 0))
            case Wait(ticket, seconds):
                with trio.move_on_after(seconds):
                    await ticket.wait()
            case Spawn(steps):  # Only locks have steps that must finish, and they need asyncio.
                trio.lowlevel.spawn_system_task(run, steps)

    async def _send(self, send: Send) -> Response | httpx.RequestError:
        try:
            with self._http.open(send.base_url) as connection:
                if isinstance(connection, AsyncConnection):
                    return await connection.exchange(send)
                async with aclosing(await sender(connection, is_async=True)(send.to_httpx())) as response:
                    await response.aread()
                return Response.from_httpx(response)
        except httpx.RequestError as error:
            return error
        except RuntimeError as error:
            if self._http.transport is not None and self._http.has_changed_loop and not self._http.is_inherited:
                raise RuntimeError("the transport belongs to another event loop; create one for each loop") from error
            raise

    def _spawn(self, steps: Steps[T], must_finish: bool) -> asyncio.Task[T]:
        def finish(task: asyncio.Task[T]) -> None:
            del background[task]
            if not task.cancelled() and (error := task.exception()):
                _report(self._http, error)

        background, task = self._http.pool().background, asyncio.create_task(self._run(steps))
        background[task] = must_finish
        task.add_done_callback(finish)
        return task

    async def _close(self) -> None:
        pool = self._http.pool()
        while pool.background:
            for task, must_finish in pool.background.items():
                if not must_finish:
                    task.cancel()
            await asyncio.wait(pool.background)
        self._http.is_closed = True
        pool.close_idle(0)
        if pool.transport:
            await pool.transport.aclose()
        if self._http.transport is not None and not self._http.is_inherited:
            await self._http.transport.aclose()


def _report(connections: Connections, error: BaseException) -> None:
    if not connections.is_closed:
        log.warning("a background request failed with %s", type(error).__name__)
        log.debug("the background request's error", exc_info=error)


def _next_item[T](steps: Stream[T]) -> Steps[Emit[T] | None]:
    try:
        step = next(steps)
        while not isinstance(step, Emit):
            step = steps.send((yield step))
    except StopIteration:
        return None
    return step


class operation[**P, T]:
    def __init__(self, steps: Callable[Concatenate[Any, P], Steps[T]]) -> None:
        self._method = wraps(steps)(lambda owner, *args, **kwargs: owner._run(steps(owner, *args, **kwargs)))

    @overload
    def __get__(self, instance: Sync, owner: type) -> Callable[P, T]: ...
    @overload
    def __get__(self, instance: Async, owner: type) -> Callable[P, Coroutine[Any, Any, T]]: ...
    def __get__(self, instance: object, owner: type) -> Any:
        return self._method if instance is None else MethodType(self._method, instance)


class stream[**P, T]:
    def __init__(self, steps: Callable[Concatenate[Any, P], Stream[T]]) -> None:
        self._method = wraps(steps)(lambda owner, *args, **kwargs: owner._iterate(steps(owner, *args, **kwargs)))

    @overload
    def __get__(self, instance: Sync, owner: type) -> Callable[P, Iterator[T]]: ...
    @overload
    def __get__(self, instance: Async, owner: type) -> Callable[P, AsyncIterator[T]]: ...
    def __get__(self, instance: object, owner: type) -> Any:
        return self._method if instance is None else MethodType(self._method, instance)
