"""How values, keys and durations are written in requests."""

import json
import math
from base64 import b64decode, b64encode
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime, timedelta
from numbers import Number
from typing import Any, Protocol, TypeVar
from urllib.parse import quote

T = TypeVar("T")
Key = str | bytes
Duration = float | timedelta
"""A number is in seconds."""


class Stop(Protocol):
    """A `threading.Event` or an `asyncio.Event`."""

    def is_set(self) -> bool: ...


@dataclass(frozen=True)
class Codec[T]:
    """Converts between an application's values and stored bytes."""

    content_type: str
    encode: Callable[[T], bytes]
    decode: Callable[[bytes], T]


def check(name: str, value: object, kind: Any, expected: str) -> None:
    """Rejects an argument that would otherwise cause an obscure error, or be misread. Nodes check all others."""
    if not isinstance(value, kind):
        raise TypeError(f"{name} must be {expected}, not {type(value).__name__}")


def _encode_bytes(value: bytes) -> bytes:
    try:
        return memoryview(value).tobytes()
    except TypeError:
        raise TypeError(f"a BYTES value must be bytes, not {type(value).__name__}") from None


def _encode_text(value: str) -> bytes:
    check("a TEXT value", value, str, "a str")
    return value.encode()


BYTES: Codec[bytes] = Codec("application/octet-stream", _encode_bytes, bytes)
TEXT: Codec[str] = Codec("text/plain; charset=utf-8", _encode_text, bytes.decode)
JSON: Codec[Any] = Codec(
    "application/json", lambda value: json.dumps(value, allow_nan=False, separators=(",", ":")).encode(), json.loads
)


def check_stop(stop: Stop | None) -> None:
    if not (stop is None or hasattr(stop, "is_set")):
        raise TypeError(f"stop must be an Event, not {type(stop).__name__}")


def seconds(duration: Duration) -> float:
    check("a duration", duration, Number | timedelta, "a number of seconds or a timedelta")
    return duration.total_seconds() if isinstance(duration, timedelta) else duration


def milliseconds(duration: Duration) -> int:
    if not math.isfinite(seconds(duration)):
        raise ValueError(f"a duration must be finite, not {duration}")
    return math.ceil(seconds(duration) * 1000)


def to_datetime(text: str) -> datetime:
    return datetime.fromisoformat(text)


def to_bytes(text: Key) -> bytes:
    check("a key, name, member, field or field value", text, str | bytes, "a str or bytes")
    return text if isinstance(text, bytes) else str.encode(text, errors="surrogateescape")


def to_segment(name: Key) -> str:
    if not to_bytes(name):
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


def normalize(key: Key) -> str:
    """The key as the library returns it. All spellings of the same bytes have the same result."""
    return from_json(to_json(key))
