"""A client for the Dynamo key-value store. Start with `Client` or `AsyncClient`."""

from ._bucket import AsyncBucket, Bucket, Entry, Version
from ._client import AsyncClient, Client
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
from ._keyspace import Changes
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
    "Set",
    "SortedSet",
    "TypedBucket",
    "Unavailable",
    "Undecodable",
    "Version",
]
