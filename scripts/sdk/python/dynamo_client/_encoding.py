"""How values, keys and durations are written in requests."""

import json
import math
from base64 import b64decode, b64encode
from collections.abc import Callable
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Generic, Protocol, TypeVar
from urllib.parse import quote

T = TypeVar("T")
Key = str | bytes
Duration = float | timedelta
"""A number is in seconds."""


class Stop(Protocol):
    """A `threading.Event` or an `asyncio.Event`."""

    def is_set(self) -> bool: ...


@dataclass(frozen=True)
class Codec(Generic[T]):
    """Converts between an application's values and stored bytes."""

    content_type: str
    encode: Callable[[T], bytes]
    decode: Callable[[bytes], T]


BYTES: Codec[bytes] = Codec("application/octet-stream", lambda value: memoryview(value).tobytes(), bytes)
TEXT: Codec[str] = Codec("text/plain; charset=utf-8", str.encode, bytes.decode)
JSON: Codec[Any] = Codec(
    "application/json", lambda value: json.dumps(value, allow_nan=False, separators=(",", ":")).encode(), json.loads
)


def seconds(duration: Duration) -> float:
    return duration.total_seconds() if isinstance(duration, timedelta) else duration


def milliseconds(duration: Duration) -> int:
    return math.ceil(seconds(duration) * 1000)


def to_bytes(text: Key) -> bytes:
    return text if isinstance(text, bytes) else str.encode(text, errors="surrogateescape")


def to_segment(name: Key) -> str:
    if not name:
        raise ValueError("a key or bucket name must not be empty")
    # httpx would remove the path segments `.` and `..`.
    return quote(to_bytes(name), safe="").replace(".", "%2E")


def to_json(text: Key) -> str | dict[str, str]:
    try:
        return to_bytes(text).decode()
    except UnicodeDecodeError:
        return {"base64": b64encode(to_bytes(text)).decode()}


def from_json(text: str | dict[str, str]) -> str:
    """Bytes that are not UTF-8 become surrogate escapes, as in `os.listdir`, so that they can be sent back."""
    return text if isinstance(text, str) else b64decode(text["base64"]).decode(errors="surrogateescape")
