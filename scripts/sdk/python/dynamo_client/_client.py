"""The entry points, which own the connection pool."""

from __future__ import annotations

import ssl
from collections.abc import Iterable
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from os import PathLike
from typing import TYPE_CHECKING, Any, TypeVar

import httpx

from ._bucket import AsyncBucket, Bucket, Merge
from ._cluster import Cluster
from ._encoding import BYTES, Codec, Duration, Key, seconds
from ._keyspace import quorum_query
from ._lock import Lock, hold, hold_async
from ._steps import Async, Sync
from ._typed import AsyncTypedBucket, TypedBucket

if TYPE_CHECKING:
    from typing_extensions import Self

T = TypeVar("T")


class BaseClient:
    def __init__(
        self,
        nodes: str | Iterable[str],
        *,
        token: str | None = None,
        ca: str | PathLike[str] | ssl.SSLContext | None = None,
        timeout: Duration = 2,
        retry_for: Duration = 10,
        transport: httpx.BaseTransport | httpx.AsyncBaseTransport | None = None,
    ) -> None:
        """Connections are opened on first use.

        Args:
            nodes: Addresses such as `10.0.0.1:8100` or `https://db.example:8100`.
            token: The bearer token.
            ca: The CA certificate for `https://` addresses. By default, the system's CAs or `SSL_CERT_FILE`.
            timeout: How long a node may work on one attempt.
            retry_for: How long after the start of a request another attempt may begin.
            transport: Replaces the connection pool, including `ca`. It must not resend requests.
        """
        self._cluster = Cluster(nodes, token, seconds(timeout), seconds(retry_for))
        if ca is not None and any(node.url.startswith("http://") for node in self._cluster.nodes):
            raise ValueError("with a CA certificate, every node's address must begin with https://")
        tls = ca if isinstance(ca, ssl.SSLContext) else ssl.create_default_context(cafile=ca)
        pool: Any = httpx.AsyncClient if isinstance(self, Async) else httpx.Client
        # A proxy from the environment could resend writes.
        self._http = pool(verify=tls, transport=transport, trust_env=False)


class Client(BaseClient, Sync):
    """A blocking client. Keep one for the life of the process, and share it between threads."""

    def bucket(
        self,
        name: str,
        codec: Codec[T],
        *,
        merge: Merge[T] | None = None,
        r: int | None = None,
        w: int | None = None,
        strict: bool = False,
    ) -> Bucket[T]:
        """Opens a bucket of `BYTES`, `TEXT` or `JSON` values. It is linearizable if its name begins with `:`."""
        return Bucket(self._http, self._cluster, name, quorum_query(r, w, strict), codec, merge)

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
    ) -> AbstractContextManager[Lock]:
        """Holds a lock during a block. Raises `LockTimeout` after `wait`, or `LockLost` at the end of the block."""
        return hold(self, Lock(self.bucket(bucket, BYTES), key, ttl, renew_every), wait)

    def close(self) -> None:
        self._http.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class AsyncClient(BaseClient, Async):
    """A client for asyncio. Keep one for the life of the event loop, and share it between tasks."""

    def bucket(
        self,
        name: str,
        codec: Codec[T],
        *,
        merge: Merge[T] | None = None,
        r: int | None = None,
        w: int | None = None,
        strict: bool = False,
    ) -> AsyncBucket[T]:
        """Opens a bucket of `BYTES`, `TEXT` or `JSON` values. It is linearizable if its name begins with `:`."""
        return AsyncBucket(self._http, self._cluster, name, quorum_query(r, w, strict), codec, merge)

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
    ) -> AbstractAsyncContextManager[Lock]:
        """Holds a lock during a block. Raises `LockTimeout` after `wait`, or `LockLost` at the end of the block."""
        return hold_async(self, Lock(self.bucket(bucket, BYTES), key, ttl, renew_every), wait)

    async def aclose(self) -> None:
        await self._http.aclose()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()
