"""Shops in two sites while the network between them is cut. `cargo xtask shop` starts the cluster and runs this.

Each site gets its own process of shop.py. One browser visits both, as if a load balancer sent it here and there.
"""

import argparse
import json
import os
import re
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any
from urllib.parse import urlencode
from urllib.request import HTTPCookieProcessor, ProxyHandler, build_opener

# Only a failing tour waits this long.
PATIENCE_SECONDS = 60

browser = build_opener(HTTPCookieProcessor(), ProxyHandler({}))


def fetch(url: str, form: dict[str, str] | None = None) -> str:
    body = None if form is None else urlencode(form).encode()
    with browser.open(url, body, PATIENCE_SECONDS) as answer:
        return str(answer.read().decode())


def wait_until(what: str, holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not holds():
        if time.monotonic() > deadline:
            sys.exit(f"gave up waiting until {what}")
        time.sleep(0.1)


class Site:
    """A shop that uses one node of its site."""

    def __init__(self, stack: ExitStack, node: dict[str, Any]) -> None:
        self.name = f"site {node['site']}"
        # The shop inherits a listening socket, so requests simply wait until it has started.
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        self.url = f"http://127.0.0.1:{listener.getsockname()[1]}"
        serve = (
            "import logging, shop, werkzeug.serving; logging.getLogger('werkzeug').setLevel('ERROR');"
            f"werkzeug.serving.make_server('127.0.0.1', 0, shop.app, fd={listener.fileno()}).serve_forever()"
        )
        shop = subprocess.Popen(
            ["setpriv", "--pdeathsig=KILL", sys.executable, "-B", "-c", serve],
            cwd=Path(__file__).parent,
            env={**os.environ, "REDIS_URL": f"redis://{node['redis']}"},
            pass_fds=[listener.fileno()],
        )
        stack.enter_context(shop)
        stack.callback(shop.kill)

    def click(self, action: str, what: str, **form: str) -> None:
        fetch(f"{self.url}/{action}", form)
        print(f"  {self.name}: Alice {what}")

    def cart(self) -> str:
        return ", ".join(re.findall("<li>(.*?)</li>", fetch(self.url)))

    def must_show(self, expected: str) -> None:
        found = self.cart()
        print(f"  {self.name} shows: {found}")
        if found != expected:
            sys.exit(f"{self.name} should show: {expected}")


def count_reached(node: dict[str, Any]) -> int:
    """How many members a node reaches, itself included."""
    return sum(member["reachable"] for member in json.loads(fetch(f"http://{node['http']}/v1/cluster"))["members"])


def tour(stack: ExitStack, cluster: Callable[..., str]) -> None:
    nodes = json.loads(cluster("status", "--json"))["nodes"]
    wait_until("all nodes are connected", lambda: all(count_reached(node) == len(nodes) for node in nodes))
    one, two = (Site(stack, next(node for node in nodes if node["site"] == site)) for site in (1, 2))

    print("Two sites are connected.")
    one.click("login", "logs in", user="alice", password="wonderland")
    one.click("add/milk", "adds milk")
    one.click("add/tea", "adds tea")
    wait_until("site 2 has the cart", lambda: two.cart() == "1 milk, 1 tea")
    two.must_show("1 milk, 1 tea")

    cluster("cut")
    wait_until("the nodes notice the cut", lambda: all(count_reached(node) < len(nodes) for node in nodes))
    print("The network between the sites is cut.")
    one.click("add/bread", "adds bread")
    one.click("add/milk", "adds milk")
    one.click("remove/tea", "removes the tea")
    two.click("add/eggs", "adds eggs")
    two.click("add/milk", "adds milk")
    one.must_show("1 bread, 2 milk")
    two.must_show("1 eggs, 2 milk, 1 tea")

    cluster("heal")
    print("The network is healed.")
    merged = "1 bread, 1 eggs, 3 milk"
    wait_until(f"both sites show {merged}", lambda: one.cart() == two.cart() == merged)
    one.must_show(merged)
    two.must_show(merged)

    two.click("logout", "logs out")
    wait_until("site 1 asks for a login", lambda: "Log in" in fetch(one.url))
    print(f"  {one.name} asks for a login")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("cluster", nargs=argparse.REMAINDER, help="the command line of `cargo xtask cluster`")
    command = parser.parse_args().cluster
    with ExitStack() as stack:
        tour(stack, lambda *words: subprocess.check_output([*command, *words], text=True))


if __name__ == "__main__":
    main()
