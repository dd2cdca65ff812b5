"""A client for the Dynamo key-value store. Start with `Client` or `AsyncClient`."""

from ._bucket import AsyncBucket, Bucket, Check, Delete, Entry, Put, Version
from ._client import AsyncClient, Client
from ._cluster import Attempt
from ._encoding import BYTES, JSON, TEXT, Codec
from ._errors import (
    BatchFailed,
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
    "BatchFailed",
    "Bucket",
    "Changes",
    "ChangesLost",
    "Check",
    "Client",
    "Codec",
    "ConditionFailed",
    "Conflict",
    "Counter",
    "Delete",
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
    "Put",
    "Set",
    "SortedSet",
    "TypedBucket",
    "TypedEntry",
    "Unavailable",
    "Undecodable",
    "Version",
]
