"""The cursor of `page`: a key and a checksum, in base64url. The TypeScript library has the same format.

Nodes of older releases neither return nor accept a `cursor`, so the library makes its own.
"""

import re
from base64 import urlsafe_b64decode, urlsafe_b64encode
from hashlib import sha256

from ._encoding import check

CHECKSUM_BYTES = 4


def cursor_scope(bucket: str, order: str, prefix: bytes) -> bytes:
    """What all pages of a range have in common. The bounds may change, for example with the time."""
    return f"1 {bucket} {order} {prefix.hex()} ".encode()


def to_cursor(scope: bytes, key: bytes) -> str:
    return urlsafe_b64encode(key + sha256(scope + key).digest()[:CHECKSUM_BYTES]).decode().rstrip("=")


def from_cursor(scope: bytes, cursor: str | None) -> bytes | None:
    check("cursor", cursor, str | None, "a str")
    if cursor is None:
        return None
    is_base64 = len(cursor) % 4 != 1 and re.fullmatch(r"[A-Za-z0-9_-]+", cursor)
    key = urlsafe_b64decode(cursor + "==")[:-CHECKSUM_BYTES] if is_base64 else b""
    if to_cursor(scope, key) != cursor:
        raise ValueError("the cursor is damaged, or is from a page of another bucket, prefix or order")
    return key
