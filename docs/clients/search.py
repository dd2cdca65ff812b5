"""Keeps a full-text index of a bucket's text values in SQLite. Needs Python 3.15.

    python3 search.py index.db recipes http://127.0.0.1:8101 http://127.0.0.1:8102
    python3 search.py index.db recipes http://127.0.0.1:8101 --find 'tomato OR basil'

The first command follows the bucket's feed until it is stopped. The second catches up, prints the keys that match,
and ends. Each transaction stores a page and its cursor together, so the program may be killed at any time.
"""

import argparse
import json
import os
import random
import sqlite3
import sys
import time
from base64 import b64decode
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from email.message import Message
from http.client import HTTPException
from typing import Any
from urllib.error import HTTPError
from urllib.parse import quote
from urllib.request import Request, urlopen

WAIT_MS = 30_000
SCHEMA = """
    PRAGMA journal_mode = WAL;
    CREATE TABLE IF NOT EXISTS progress (id INTEGER PRIMARY KEY CHECK (id = 1), cursor TEXT NOT NULL);
    CREATE TABLE IF NOT EXISTS versions (id INTEGER PRIMARY KEY, key BLOB NOT NULL, expires_at TEXT);
    CREATE INDEX IF NOT EXISTS versions_by_key ON versions (key);
    CREATE VIRTUAL TABLE IF NOT EXISTS words USING fts5 (text);
"""


class ChangesLost(Exception):
    """The feed cannot continue from the cursor."""


@dataclass
class Page:
    keys: list[bytes]
    cursor: str
    more: bool


@dataclass
class Version:
    value: bytes
    expires_at: str | None


class Bucket:
    """Reads one bucket of plain values, through any of the nodes."""

    ATTEMPTS = 10
    TIMEOUT_SECONDS = WAIT_MS / 1000 + 5  # After its wait, a node answers within 2 seconds.

    def __init__(self, name: str, nodes: list[str]) -> None:
        self.name = name
        self.nodes = [node.rstrip("/") for node in nodes]

    def changes(self, cursor: str | None, wait_ms: int = 0) -> Page:
        """Returns the keys that have changed since the cursor. Without one, the feed begins now."""
        after = f"&cursor={cursor}" if cursor else ""
        for _ in self.nodes:
            page = self._json(f"/v1/changes/{self.name}?wait_ms={wait_ms}{after}")
            if page.get("has_quorum", page["missing"] <= 1):  # Release 0.1.5 lacks the field.
                break
            # This node may be on the wrong side of a network partition, so try the next one.
            self.nodes = [*self.nodes[1:], self.nodes[0]]
        return Page([decode_key(key) for key in page["keys"]], page["cursor"], page["more"])

    def majority(self) -> str:
        """Returns the query that makes a read ask a majority. Call it for each page, because N may change."""
        if self.name.startswith(":"):
            return "quorum=strict"  # A linearizable bucket always asks a majority, and refuses `r`.
        return f"quorum=strict&r={self._json(f'/v1/buckets/{self.name}')['n'] // 2 + 1}"

    def keys(self, quorum: str) -> Iterator[bytes]:
        cursor = ""
        while True:
            page = self._json(f"/v1/kv/{self.name}?{quorum}&limit=1000{cursor}")
            yield from map(decode_key, page["keys"])
            if not page["more"]:
                return
            cursor = f"&cursor={page['cursor']}"

    def versions(self, key: bytes, quorum: str) -> list[Version]:
        status, headers, body = self._get(f"/v1/kv/{self.name}/{quote(key, safe='')}?{quorum}", (200, 300, 404))
        if status == 300:
            return [Version(b64decode(it["value"]), it.get("expires_at")) for it in json.loads(body)["siblings"]]
        return [Version(body, headers["Dynamo-Expires-At"])] if status == 200 else []

    def _json(self, path: str) -> Any:
        _, _, body = self._get(path, (200,))
        return json.loads(body)

    def _get(self, path: str, expected: tuple[int, ...]) -> tuple[int, Message, bytes]:
        """Asks one node after another, with growing pauses, until one of them can answer."""
        token = os.environ.get("DYNAMO_TOKEN")
        credential = {"Authorization": f"Bearer {token}"} if token else {}
        for attempt in range(self.ATTEMPTS):
            node, *others = self.nodes
            try:
                status, headers, body = fetch(Request(node + path, headers=credential), self.TIMEOUT_SECONDS)
            except (OSError, HTTPException) as error:
                reason = str(error)
            else:
                # A 404 without a context means a wrong path, not an absent key.
                if status in expected and (status != 404 or "Dynamo-Context" in headers):
                    return status, headers, body
                if status == 410:
                    raise ChangesLost(json.loads(body)["detail"])
                reason = f"{status} {body.decode()}"
                if status < 500:
                    break
            self.nodes = [*others, node]
            time.sleep(random.uniform(0, 0.05 * 2**attempt))
        raise RuntimeError(f"cannot get {path}: {reason}")


def fetch(request: Request, timeout: float) -> tuple[int, Message, bytes]:
    try:
        with urlopen(request, timeout=timeout) as response:
            return response.status, response.headers, response.read()
    except HTTPError as error:
        with error:
            return error.code, error.headers, error.read()


def decode_key(key: str | dict[str, str]) -> bytes:
    return key.encode() if isinstance(key, str) else b64decode(key["base64"])


def advance(index: sqlite3.Connection, bucket: Bucket, wait_ms: int) -> bool:
    """Applies one page in one transaction. Returns whether another page is ready."""
    saved = index.execute("SELECT cursor FROM progress").fetchone()
    if saved is None:
        return rebuild(index, bucket)
    try:
        page = bucket.changes(saved[0], wait_ms)
    except ChangesLost as lost:
        print(lost, file=sys.stderr)
        return rebuild(index, bucket)
    quorum = bucket.majority()
    with index:
        for key in page.keys:
            store(index, key, bucket.versions(key, quorum))
        index.execute("REPLACE INTO progress VALUES (1, ?)", [page.cursor])
    return page.more


def rebuild(index: sqlite3.Connection, bucket: Bucket) -> bool:
    """Replaces the whole index. Returns True, because keys may have changed during the listing."""
    # The cursor must precede the listing, so that the feed names whatever the listing misses.
    cursor, quorum = bucket.changes(None).cursor, bucket.majority()
    with index:
        index.execute("DELETE FROM words")
        index.execute("DELETE FROM versions")
        for key in bucket.keys(quorum):
            store(index, key, bucket.versions(key, quorum))
        index.execute("REPLACE INTO progress VALUES (1, ?)", [cursor])
    return True


def store(index: sqlite3.Connection, key: bytes, versions: list[Version]) -> None:
    """Replaces all rows of the key, so a repeated mention does no harm."""
    index.execute("DELETE FROM words WHERE rowid IN (SELECT id FROM versions WHERE key = ?)", [key])
    index.execute("DELETE FROM versions WHERE key = ?", [key])
    for version in versions:
        row = index.execute("INSERT INTO versions (key, expires_at) VALUES (?, ?)", [key, version.expires_at])
        text = version.value.decode(errors="replace")
        index.execute("INSERT INTO words (rowid, text) VALUES (?, ?)", [row.lastrowid, text])


def find(index: sqlite3.Connection, query: str) -> list[bytes]:
    # The feed does not name a key when its value expires, so the search leaves such values out.
    rows = index.execute(
        """SELECT DISTINCT key FROM words JOIN versions ON id = words.rowid
           WHERE words MATCH ? AND (expires_at IS NULL OR expires_at > strftime('%Y-%m-%dT%H:%M:%f'))
           ORDER BY key""",
        [query],
    )
    return [key for (key,) in rows]


def main() -> None:
    parser = argparse.ArgumentParser(description="Keeps a full-text index of a bucket in SQLite.")
    parser.add_argument("index", help="the SQLite file")
    parser.add_argument("bucket", help="a bucket with `changes_ms`")
    parser.add_argument("nodes", nargs="+", help="such as http://127.0.0.1:8101")
    parser.add_argument("--find", metavar="QUERY", help="catch up, print the keys that match, and end")
    options = parser.parse_args()
    bucket = Bucket(options.bucket, options.nodes)
    with closing(sqlite3.connect(options.index)) as index:
        index.executescript(SCHEMA)
        while options.find is None:
            advance(index, bucket, WAIT_MS)
        while advance(index, bucket, 0):
            pass
        for key in find(index, options.find):
            print(key.decode(errors="backslashreplace"))


if __name__ == "__main__":
    main()
