"""Types the commands of the README and the manual into a real Docker: `cargo xtask deploy docker`."""

import os
import re
from collections.abc import Callable
from pathlib import Path

from commands import attempt, demand, expect, output_of, wait_until
from lab import IMAGE, block, serve, showing_logs, type_in
from node_client import Client

TOKEN = "a-token-for-this-check"
OWN_TOKEN = {"$(openssl rand -hex 16)": TOKEN}
KEY = "/v1/kv/carts/alice"
BASE_IMAGE = "docker.io/library/rust:1.100-bookworm"
BASE_VARIABLES = "PATH=/cargo/bin:/usr/sbin:/usr/bin CARGO_HOME=/cargo RUSTUP_HOME=/rustup CARGO_NET_OFFLINE=true"
BUILD_SECONDS_MAX = 2 * 3600


def provide_image() -> None:
    if IMAGE.exists():
        output_of("docker", "load", f"--input={IMAGE}")
        return
    files = "tar --create --directory=/given/base . --directory=/given/rust cargo/bin cargo/registry rustup"
    type_in(f"{files} | docker import --change 'ENV {BASE_VARIABLES}' - {BASE_IMAGE}")
    type_in(block("Containers"), {"docker build": "docker build --build-arg PROFILE=release"}, BUILD_SECONDS_MAX)
    print("Docker has built the image")


def wait_for_health(container: str) -> None:
    words = ["docker", "inspect", "--format={{.State.Health.Status}}", container]
    wait_until("the node is healthy", lambda: output_of(*words).strip() == "healthy", pause=0.5)


def single_node() -> None:
    client = Client("127.0.0.1", TOKEN)
    _, start = block("A single node", 1, "README.md").split("\n", 1)
    container = type_in(start, OWN_TOKEN).strip()
    wait_for_health(container)
    expect("SET", client.redis("SET greeting hello"), "+OK")
    output_of("docker", "rm", "--force", container)

    type_in(block("Try it"), OWN_TOKEN)
    expect("a get", client.http("GET", KEY), (200, "milk"))
    expect("GET in a new container", client.redis("GET greeting"), "hello")
    type_in(block("Back up a single node"), {"sudo ": ""})
    demand(Path("/srv/backups/monday/manifest.ndjson").is_file(), "the backup has no manifest")
    output_of("docker", "stop", "dynamo")
    expect("the exit code after a stop", output_of("docker", "wait", "dynamo").strip(), "0")
    print("a single node serves, finds its data again, is backed up, and stops cleanly")


def grown_node() -> None:
    os.environ["TOKEN"] = TOKEN
    client = Client("127.0.0.1", TOKEN)
    compose = ["docker", "compose", "--file=scripts/deploy/compose.yaml", "--file=scripts/deploy/compose.grow.yaml"]
    print(type_in(block("Grow a single node")), end="")
    output_of(*compose, "down")
    output_of("env", f"DYNAMO_HTTP_TOKEN={TOKEN}", *compose, "up", "--wait")
    expect("a get of three copies", client.http("GET", f"{KEY}?r=3"), (200, "milk"))
    output_of(*compose, "stop", "node-1")
    expect("a get without the first node", client.http("GET", KEY, port=8102), (200, "milk"))
    output_of(*compose, "down")
    print("the single node grows to three copies, and the two new nodes serve its data without it")


def three_nodes() -> None:
    os.environ["TOKEN"] = TOKEN
    client = Client("127.0.0.1", TOKEN)
    type_in(block("Three nodes"))
    expect("a put on all nodes", client.http("PUT", f"{KEY}?w=3", "tea", port=8101)[0], 204)
    output_of("docker", "compose", "--file=scripts/deploy/compose.yaml", "down")
    print(type_in(block("Three nodes")), end="")
    for port in (8101, 8102, 8103):
        expect("a get after `down` and `up`", client.http("GET", f"{KEY}?r=3", port=port), (200, "tea"))
    print("three nodes start from the compose file, and find their data again")


def behind_nginx() -> None:
    """The proxy of the manual stands before the three nodes, in an nginx that compresses everything."""
    proxy = re.sub(r"10\.0\.0\.(\d):8100", r"127.0.0.1:810\1", block("Behind nginx", page="docs/operate/proxy.md"))
    Path("/run/nginx.conf").write_text(f"events {{}} http {{ gzip on; gzip_types *; gzip_min_length 0; {proxy} }}")
    Path("/var/log/nginx").mkdir()
    Path("/var/lib/nginx").mkdir()
    serve("nginx", "nginx", "-c", "/run/nginx.conf", "-e", "stderr", "-g", "daemon off;")
    wait_until("nginx serves", lambda: Client("127.0.0.1").http("GET", "/readyz", port=8080)[0] == 200)
    curl = ["curl", "--silent", "--fail", "--compressed", "--oauth2-bearer", TOKEN, "127.0.0.1:8080/v1/kv/:users/a"]
    output_of(*curl, "--request", "PUT", "--data", "first")
    tag = output_of(*curl, "--output", "/dev/null", "--write-out", "%header{etag}")
    demand(tag, "a get through nginx has no ETag")
    output_of(*curl, "--request", "PUT", "--data", "second", "--header", f"If-Match: {tag}")
    print("a compare-and-set passes through nginx")


def rolling_restart(control: Callable[[str, int], None], port: int = 8080) -> None:
    """Requests through nginx succeed while each node is stopped in turn. `control` stops or starts a node."""
    client = Client("127.0.0.1", TOKEN)
    for node in (1, 2, 3):
        control("stop", node)
        # Linearizable writes come first, so that one of them finds the stopped node before nginx avoids it.
        for bucket in (":users", "carts"):
            paths = [f"/v1/kv/{bucket}/restart-{node}-{number}" for number in range(6)]
            for path in paths:
                expect(f"a put without node {node}", client.http("PUT", path, "tea", port), (204, ""))
            for path in paths:
                expect(f"a get without node {node}", client.http("GET", path, port=port), (200, "tea"))
        control("start", node)
    print("no request through nginx fails during a rolling restart")


def control_container(action: str, node: int) -> None:
    compose = ["docker", "compose", "--file=scripts/deploy/compose.yaml"]
    container = output_of(*compose, "ps", "--all", "--quiet", f"node-{node}").strip()
    output_of("docker", action, container)
    if action == "start":
        output_of(*compose, "run", "--rm", "dynamo", "cluster", "wait")


if __name__ == "__main__":
    with showing_logs():
        serve("dockerd", "dockerd")
        wait_until("Docker serves", lambda: attempt("docker", "info").returncode == 0, pause=0.5)
        provide_image()
        single_node()
        grown_node()
        three_nodes()
        behind_nginx()
        rolling_restart(control_container)
