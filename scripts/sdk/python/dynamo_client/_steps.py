"""Lets the sync and async clients share their logic.

Each operation is a generator that does no I/O. It yields `Send` and `Sleep` steps, which a driver performs.
`@operation` turns it into a plain method in a `Sync` class, and into a coroutine method in an `Async` class.
`@stream` does the same for iterators, whose generators also yield `Emit`.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Generator, Iterator
from dataclasses import dataclass
from functools import wraps
from types import MethodType
from typing import Any, Concatenate, Generic, ParamSpec, TypeVar, cast, overload

import httpx

P = ParamSpec("P")
T = TypeVar("T")


@dataclass
class Send:
    """The generator receives an `httpx.Response` or an `httpx.RequestError`."""

    request: httpx.Request


@dataclass
class Sleep:
    seconds: float


@dataclass
class Emit(Generic[T]):
    item: T


Steps = Generator[Send | Sleep, Any, T]
Stream = Generator[Send | Sleep | Emit[T], Any, None]


class Sync:
    _http: httpx.Client

    def _run(self, steps: Steps[T]) -> T:
        result = None
        try:
            while True:
                result = self._perform(steps.send(result))
        except StopIteration as end:
            return cast(T, end.value)

    def _iterate(self, steps: Stream[T]) -> Iterator[T]:
        while emitted := self._run(_next_item(steps)):
            yield emitted.item

    def _perform(self, step: Send | Sleep) -> object:
        if isinstance(step, Sleep):
            time.sleep(step.seconds)
            return None
        try:
            return self._http.send(step.request)
        except httpx.RequestError as error:
            return error


class Async:
    _http: httpx.AsyncClient

    async def _run(self, steps: Steps[T]) -> T:
        result = None
        try:
            while True:
                result = await self._perform(steps.send(result))
        except StopIteration as end:
            return cast(T, end.value)

    async def _iterate(self, steps: Stream[T]) -> AsyncIterator[T]:
        while emitted := await self._run(_next_item(steps)):
            yield emitted.item

    async def _perform(self, step: Send | Sleep) -> object:
        if isinstance(step, Sleep):
            await asyncio.sleep(step.seconds)
            return None
        try:
            return await self._http.send(step.request)
        except httpx.RequestError as error:
            return error


def _next_item(steps: Stream[T]) -> Steps[Emit[T] | None]:
    try:
        step = next(steps)
        while not isinstance(step, Emit):
            step = steps.send((yield step))
    except StopIteration:
        return None
    return step


class operation(Generic[P, T]):
    def __init__(self, steps: Callable[Concatenate[Any, P], Steps[T]]) -> None:
        self._method = wraps(steps)(lambda owner, *args, **kwargs: owner._run(steps(owner, *args, **kwargs)))

    @overload
    def __get__(self, instance: Sync, owner: type) -> Callable[P, T]: ...
    @overload
    def __get__(self, instance: Async, owner: type) -> Callable[P, Coroutine[Any, Any, T]]: ...
    def __get__(self, instance: object, owner: type) -> Any:
        return self._method if instance is None else MethodType(self._method, instance)


class stream(Generic[P, T]):
    def __init__(self, steps: Callable[Concatenate[Any, P], Stream[T]]) -> None:
        self._method = wraps(steps)(lambda owner, *args, **kwargs: owner._iterate(steps(owner, *args, **kwargs)))

    @overload
    def __get__(self, instance: Sync, owner: type) -> Callable[P, Iterator[T]]: ...
    @overload
    def __get__(self, instance: Async, owner: type) -> Callable[P, AsyncIterator[T]]: ...
    def __get__(self, instance: object, owner: type) -> Any:
        return self._method if instance is None else MethodType(self._method, instance)
