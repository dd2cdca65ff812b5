"""A shopping cart that two devices change at the same time. Needs Python 3.10.

    python3 cart.py 127.0.0.1:8101 127.0.0.1:8102
    SSL_CERT_FILE=ca.pem python3 cart.py https://10.0.0.1:8100 https://10.0.0.2:8100

A cart is a set of lines: `+ ID ITEM` for each addition, and `- ID ITEM` once it is removed. The
union of two carts loses no addition and brings no removed item back.

`Bucket` knows nothing of carts: copy it. `Names` adds a conditional write.
"""

import json
import os
import random
import ssl
import sys
import time
from base64 import b64decode
from contextlib import closing
from http.client import HTTPConnection, HTTPException, HTTPResponse, HTTPSConnection
from urllib.parse import quote
from uuid import uuid4

Cart = frozenset[str]


def main() -> None:
    nodes = sys.argv[1:] or ["127.0.0.1:8101", "127.0.0.1:8102"]
    carts = Bucket("carts", nodes)
    key = f"customer/{uuid4()}"
    versions, context = carts.get(key)
    carts.put(key, encode(add(add(merge(versions), "eggs"), "milk")), context)

    # A phone and a tablet read the same cart. Then each of them writes, unaware of the other.
    versions, context = carts.get(key)
    cart = merge(versions)
    carts.put(key, encode(add(cart, "bread")), context)
    carts.put(key, encode(remove(cart, "milk")), context)

    # Neither write covers the other, so the bucket keeps both versions.
    versions, context = carts.get(key)
    for version in versions:
        print("side by side:", *items(merge([version])))

    # This context covers both versions, so the merged cart replaces them.
    carts.put(key, encode(merge(versions)), context)
    versions, _ = carts.get(key)
    for version in versions:
        print("merged:", *items(merge([version])))

    # Two customers want the same user name, and only the first gets it.
    names, name = Names(":names", nodes), f"ada-{uuid4()}"
    if not names.claim(name, key) or names.claim(name, f"customer/{uuid4()}"):
        raise RuntimeError(f"{name} does not belong to the first customer alone")


def merge(versions: list[str]) -> Cart:
    return Cart(filter(None, "\n".join(versions).split("\n")))


def encode(cart: Cart) -> str:
    return "\n".join(sorted(cart))


def add(cart: Cart, item: str) -> Cart:
    return cart | {f"+ {uuid4()} {item}"}


def remove(cart: Cart, item: str) -> Cart:
    return cart | {"-" + line[1:] for line in cart if item_of(line) == item}


def items(cart: Cart) -> list[str]:
    return sorted(item_of(line) for line in cart if line[0] == "+" and "-" + line[1:] not in cart)


def item_of(line: str) -> str:
    return line.split(" ", 2)[2]


class Bucket:
    """Reads and writes the text values of one bucket, through any of the nodes."""

    ATTEMPTS = 6
    TIMEOUT_SECONDS = 5  # A node answers within 2 seconds, if only to say that it failed.

    def __init__(self, name: str, nodes: list[str]) -> None:
        self.name = name
        self.nodes = nodes
        self._tls = ssl.create_default_context()

    def get(self, key: str) -> tuple[list[str], str]:
        """Returns every version of the value, and the context that covers them all."""
        response, body = self._request("GET", key, {})
        context = response.headers["Dynamo-Context"]
        if response.status == 200:
            return [body.decode()], context
        if response.status == 300:
            siblings = json.loads(body)["siblings"]
            return [b64decode(sibling["value"]).decode() for sibling in siblings], context
        if response.status == 404:
            return [], context
        raise RuntimeError(f"cannot get {key}: {response.status} {body.decode()}")

    def put(self, key: str, value: str, context: str) -> None:
        """Replaces the versions that the context covers, and no others."""
        # All attempts carry the same Idempotency-Key, so that they write one version.
        headers = {
            "Content-Type": "text/plain; charset=utf-8",
            "Dynamo-Context": context,
            "Idempotency-Key": str(uuid4()),
        }
        response, body = self._request("PUT", key, headers, value.encode())
        if response.status != 204:
            raise RuntimeError(f"cannot put {key}: {response.status} {body.decode()}")

    def _request(
        self, method: str, key: str, headers: dict[str, str], value: bytes | None = None
    ) -> tuple[HTTPResponse, bytes]:
        """Asks one node after another, with growing pauses, until one of them can answer."""
        path = f"/v1/kv/{self.name}/{quote(key, safe='')}"
        if token := os.environ.get("DYNAMO_TOKEN"):
            headers = {**headers, "Authorization": f"Bearer {token}"}
        attempt = 1
        while True:
            node, *others = self.nodes
            # The node need not look for earlier attempts of a first one.
            headers = {**headers, "Dynamo-Attempt": str(attempt)}
            try:
                with closing(self._connect(node)) as connection:
                    connection.request(method, path, value, headers)
                    response = connection.getresponse()
                    body = response.read()
                if response.status not in (503, 504) or attempt == self.ATTEMPTS:
                    return response, body
            except (OSError, HTTPException):
                if attempt == self.ATTEMPTS:
                    raise
            # This node goes to the end of the list, and later requests begin with the next one.
            self.nodes = [*others, node]
            time.sleep(random.uniform(0, 0.05 * 2**attempt))
            attempt += 1

    def _connect(self, node: str) -> HTTPConnection:
        if node.startswith("https://"):
            return HTTPSConnection(node.removeprefix("https://"), timeout=self.TIMEOUT_SECONDS, context=self._tls)
        return HTTPConnection(node.removeprefix("http://"), timeout=self.TIMEOUT_SECONDS)


class Names(Bucket):
    """Gives each name to one owner, for good. The bucket must be linearizable."""

    ATTEMPTS = 10  # After a node dies, requests can fail for about three seconds.

    def claim(self, name: str, owner: str) -> bool:
        """Returns whether the name now belongs to this owner."""
        response, body = self._request("PUT", name, {"If-None-Match": "*"}, owner.encode())
        if response.status == 204:
            return True
        if response.status == 412:
            # The name is taken, perhaps by an attempt of ours whose answer was lost.
            owners, _ = self.get(name)
            return owners == [owner]
        raise RuntimeError(f"cannot claim {name}: {response.status} {body.decode()}")


if __name__ == "__main__":
    main()
