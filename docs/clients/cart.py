"""A shopping cart that two devices change at the same time. Needs the library in scripts/sdk/python.

    python3 cart.py 127.0.0.1:8101 127.0.0.1:8102
    SSL_CERT_FILE=ca.pem python3 cart.py https://10.0.0.1:8100 https://10.0.0.2:8100

A cart is a set of lines: `+ ID ITEM` for each addition, and `- ID ITEM` once it is removed. The
union of two carts loses no addition and brings no removed item back.
"""

import os
import sys
from uuid import uuid4

from dynamo_client import Client, Codec

Cart = frozenset[str]
LINES = Codec[Cart](
    "text/plain; charset=utf-8",
    encode=lambda cart: "\n".join(sorted(cart)).encode(),
    decode=lambda stored: Cart(stored.decode().splitlines()),
)


def main(db: Client) -> None:
    carts = db.bucket("carts", LINES, merge=merge)
    key = f"customer/{uuid4()}"
    carts.update(key, lambda cart: add(add(cart, "eggs"), "milk"), default=Cart())

    # A phone and a tablet read the same cart. Then each of them writes, unaware of the other.
    entry = carts.get(key)
    cart = entry.value or Cart()
    carts.put(key, add(cart, "bread"), context=entry.context)
    carts.put(key, remove(cart, "milk"), context=entry.context)
    for sibling in carts.get(key).siblings:
        print("side by side:", *items(sibling))

    # The next update merges the siblings and replaces them.
    print("merged:", *items(carts.update(key, lambda cart: cart)))


def merge(siblings: list[Cart]) -> Cart:
    return Cart().union(*siblings)


def add(cart: Cart, item: str) -> Cart:
    return cart | {f"+ {uuid4()} {item}"}


def remove(cart: Cart, item: str) -> Cart:
    return cart | {"-" + line[1:] for line in cart if item_of(line) == item}


def items(cart: Cart) -> list[str]:
    return sorted(item_of(line) for line in cart if line[0] == "+" and "-" + line[1:] not in cart)


def item_of(line: str) -> str:
    return line.split(" ", 2)[2]


if __name__ == "__main__":
    with Client(sys.argv[1:] or ["127.0.0.1:8101", "127.0.0.1:8102"], token=os.environ.get("DYNAMO_TOKEN")) as client:
        main(client)
