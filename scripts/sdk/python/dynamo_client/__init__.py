"""A client for the Dynamo key-value store. Start with `Client` or `AsyncClient`."""

from ._bucket import AsyncBucket, Bucket, Entry, Version
from ._client import AsyncClient, Client
from ._cluster import Attempt
from ._encoding import BYTES, JSON, TEXT, Codec
from ._errors import (
    ChangesLost,
    ConditionFailed,
    Conflict,
    DynamoError,
    LockLost,
    LockTimeout,
    NotApplied,
    NotFound,
    OutcomeUnknown,
    Unavailable,
    Undecodable,
)
from ._keyspace import Changes, Page
from ._lock import Lock
from ._typed import (
    AsyncCounter,
    AsyncHash,
    AsyncSet,
    AsyncSortedSet,
    AsyncTypedBucket,
    Counter,
    Hash,
    Set,
    SortedSet,
    TypedBucket,
    TypedEntry,
)

__all__ = [
    "BYTES",
    "JSON",
    "TEXT",
    "AsyncBucket",
    "AsyncClient",
    "AsyncCounter",
    "AsyncHash",
    "AsyncSet",
    "AsyncSortedSet",
    "AsyncTypedBucket",
    "Attempt",
    "Bucket",
    "Changes",
    "ChangesLost",
    "Client",
    "Codec",
    "ConditionFailed",
    "Conflict",
    "Counter",
    "DynamoError",
    "Entry",
    "Hash",
    "Lock",
    "LockLost",
    "LockTimeout",
    "NotApplied",
    "NotFound",
    "OutcomeUnknown",
    "Page",
    "Set",
    "SortedSet",
    "TypedBucket",
    "TypedEntry",
    "Unavailable",
    "Undecodable",
    "Version",
]
