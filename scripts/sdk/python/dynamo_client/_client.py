"""The entry points, which own the connection pool."""

from __future__ import annotations

import ssl
from collections.abc import Callable, Iterable
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from os import PathLike
from typing import Self, TypeVar

import httpx

from ._bucket import AsyncBucket, Bucket, Merge
from ._cluster import Attempt, Cluster, Token
from ._encoding import BYTES, Codec, Duration, Key, Stop, seconds
from ._errors import Undecodable
from ._keyspace import quorum_query
from ._lock import Lock, hold, hold_async
from ._pool import Connections
from ._steps import Async, Sync
from ._typed import AsyncTypedBucket, TypedBucket

T = TypeVar("T")


class BaseClient:
    def __init__(
        self,
        nodes: str | Iterable[str],
        *,
        token: Token | None = None,
        ca: str | PathLike[str] | ssl.SSLContext | None = None,
        timeout: Duration = 2,
        retry_for: Duration = 10,
        transport: httpx.BaseTransport | httpx.AsyncBaseTransport | None = None,
        pool_size: int = 32,
        discover: bool = False,
        on_attempt: Callable[[Attempt], object] | None = None,
    ) -> None:
        """Connections are opened on first use.

        Args:
            nodes: Addresses such as `10.0.0.1:8100` or `https://db.example:8100`.
            token: The bearer token, or a function that returns the current one before each attempt.
            ca: The CA certificate for `https://` addresses. By default, the system's CAs or `SSL_CERT_FILE`.
            timeout: How long a node may work on one attempt.
            retry_for: How long after the start of a request another attempt may begin.
            transport: Replaces the connection pool, including `ca`. It must not resend requests.
            pool_size: How many requests each node receives concurrently. The others wait in a queue.
            discover: Whether to also use the addresses that the cluster's members announce.
            on_attempt: Called after each attempt at a request.
        """
        if not (isinstance(pool_size, int) and pool_size > 0):
            raise ValueError("pool_size must be a positive int")
        tls = ca if isinstance(ca, ssl.SSLContext) else ssl.create_default_context(cafile=ca)
        self._http = Connections(tls, transport, pool_size, is_async=isinstance(self, Async))
        self._cluster = Cluster(nodes, self._http, token, seconds(timeout), seconds(retry_for), discover, on_attempt)
        if ca is not None and any(node.url.startswith("http://") for node in self._cluster.nodes):
            raise ValueError("with a CA certificate, every node's address must begin with https://")


class Client(BaseClient, Sync):
    """A blocking client. Keep one for the life of the process, and share it between threads."""

    def bucket(
        self,
        name: str,
        codec: Codec[T],
        *,
        merge: Merge[T] | None = None,
        on_undecodable: Callable[[Undecodable], object] | None = None,
        r: int | None = None,
        w: int | None = None,
        strict: bool = False,
    ) -> Bucket[T]:
        """Opens a bucket of `BYTES`, `TEXT` or `JSON` values. It is linearizable if its name begins with `:`."""
        return Bucket(self._http, self._cluster, name, quorum_query(r, w, strict), codec, merge, on_undecodable)

    def typed(self, name: str, *, r: int | None = None, w: int | None = None, strict: bool = False) -> TypedBucket:
        """Opens a bucket of counters, sets, hashes and sorted sets. Its name begins with `@`."""
        return TypedBucket(self._http, self._cluster, name, quorum_query(r, w, strict))

    def lock(
        self,
        bucket: str,
        key: Key,
        *,
        ttl: Duration = 30,
        wait: Duration | None = None,
        renew_every: Duration | None = None,
        stop: Stop | None = None,
    ) -> AbstractContextManager[Lock]:
        """Holds a lock during a block. Raises `LockTimeout` after `wait` or `stop`, and `LockLost` at its end."""
        return hold(self, Lock(self.bucket(bucket, BYTES), key, ttl, renew_every), wait, stop)

    def close(self) -> None:
        self._close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class AsyncClient(BaseClient, Async):
    """A client for asyncio. Keep one for the life of the process, and share it between tasks."""

    def bucket(
        self,
        name: str,
        codec: Codec[T],
        *,
        merge: Merge[T] | None = None,
        on_undecodable: Callable[[Undecodable], object] | None = None,
        r: int | None = None,
        w: int | None = None,
        strict: bool = False,
    ) -> AsyncBucket[T]:
        """Opens a bucket of `BYTES`, `TEXT` or `JSON` values. It is linearizable if its name begins with `:`."""
        return AsyncBucket(self._http, self._cluster, name, quorum_query(r, w, strict), codec, merge, on_undecodable)

    def typed(self, name: str, *, r: int | None = None, w: int | None = None, strict: bool = False) -> AsyncTypedBucket:
        """Opens a bucket of counters, sets, hashes and sorted sets. Its name begins with `@`."""
        return AsyncTypedBucket(self._http, self._cluster, name, quorum_query(r, w, strict))

    def lock(
        self,
        bucket: str,
        key: Key,
        *,
        ttl: Duration = 30,
        wait: Duration | None = None,
        renew_every: Duration | None = None,
        stop: Stop | None = None,
    ) -> AbstractAsyncContextManager[Lock]:
        """Holds a lock during a block. Raises `LockTimeout` after `wait` or `stop`, and `LockLost` at its end."""
        return hold_async(self, Lock(self.bucket(bucket, BYTES), key, ttl, renew_every), wait, stop)

    async def aclose(self) -> None:
        await self._close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()
