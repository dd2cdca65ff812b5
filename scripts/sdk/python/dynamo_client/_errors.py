"""A request fails with either `NotApplied` or `OutcomeUnknown`."""

from collections.abc import Sequence
from typing import Any


class DynamoError(Exception):
    """`code` is the node's name for the error, such as `value-too-large`, if a node reported it."""

    def __init__(self, message: str, code: str | None = None) -> None:
        super().__init__(message)
        self.code = code


class OutcomeUnknown(DynamoError):
    """The write may have been applied, or may be applied later. Calling again could apply it twice."""


class NotApplied(DynamoError):
    """The call changed nothing, and never will."""


class Unavailable(NotApplied):
    """No node could serve the request in time. It is safe to call again."""


class ConditionFailed(NotApplied):
    """The key does not match the write's condition."""

    failed: Sequence[int] = ()
    """After `commit`, the positions of the operations whose conditions failed."""


class NotFound(NotApplied):
    """The key has no value to renew or update."""


class Conflict(NotApplied):
    """The key has siblings that must be merged first."""


class ChangesLost(NotApplied):
    """The change feed cannot continue from this cursor. Take a new cursor, then list the bucket."""


class LockTimeout(NotApplied):
    """The lock did not become free in time."""


class LockLost(DynamoError):
    """The lock expired or was removed, so another client may have acquired it."""


class Undecodable(DynamoError, ValueError):
    """The codec failed on a value of `key` in a listing or multi-get. The codec's error is the cause."""

    key: str


class BatchFailed(DynamoError):
    """Some writes of `put_many` or `delete_many` failed. The others were applied, so it is not a `NotApplied`."""

    errors: dict[str, DynamoError]
    """The `NotApplied` or `OutcomeUnknown` of each key that failed."""
    results: list[Any]
    """A `Version` or an error for each entry, in the given order."""


REJECTIONS: dict[str, type[NotApplied]] = {
    "changes-lost": ChangesLost,
    "condition-failed": ConditionFailed,
    "no-such-object": NotFound,
    "several-values": Conflict,
    "too-many-siblings": Conflict,
}
