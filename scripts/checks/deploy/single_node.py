"""Runs the image as `docker run` does, with its own command and health check: `cargo xtask image --check`."""

from functools import partial

from commands import demand, expect, wait_until
from containers import USER, Container, Engine, Launch, Mount, engine
from node_client import Client

TOKEN = "a-token-for-this-check"
KEY = "/v1/kv/carts/alice"
LICENCES = ["dynamo", "libc6", "libgcc-s1", "libstdc++6", "ca-certificates"]
LINKED_LICENCES = ["rocksdb/LICENSE.Apache", "Roblox Corporation", "tokio/LICENSE"]


def start(docker: Engine, variables: dict[str, str]) -> Container:
    (target,) = docker.config["Volumes"]
    volume = Mount(docker.volume("dynamo", target), target, is_read_only=False)
    return docker.start("node", Launch(variables=variables, mounts=[volume]))


def start_healthy(docker: Engine) -> Container:
    node = start(docker, {"DYNAMO_HTTP_TOKEN": TOKEN})
    wait_until("the health check passes", lambda: node.succeeds(health_check(docker)))
    return node


def health_check(docker: Engine) -> list[str]:
    form, *command = docker.config["Healthcheck"]["Test"]
    expect("the form of a health check without a shell", form, "CMD")
    return list(command)


def check_signals(docker: Engine) -> None:
    """The command is process 1, and repeats a request to a port on which nothing listens."""
    variables = {"AWS_ENDPOINT_URL": "http://127.0.0.1:9", "AWS_ACCESS_KEY_ID": "k", "AWS_SECRET_ACCESS_KEY": "s"}
    for name, code in [("INT", 130), ("TERM", 143)]:
        command = docker.start("command", Launch(["dynamo", "restore", "--check", "s3://b"], variables=variables))
        wait_until("the command has begun", partial(command.has_said, "trying again"))
        command.signal(name)
        expect(f"the exit code after SIG{name}", command.wait(), code)


def check(docker: Engine) -> None:
    expect("the image's user", docker.config["User"], f"{USER}:{USER}")
    for package in LICENCES:
        demand((docker.root / "usr/share/doc" / package / "copyright").is_file(), f"{package} has no licence")
    linked = (docker.root / "usr/share/doc/dynamo/third-party-licences").read_text()
    expect("the missing licences", [name for name in LINKED_LICENCES if name not in linked], [])
    check_signals(docker)
    version = docker.start("command", Launch(entrypoint=["dynamo", "--version"])).finish()
    demand(version.startswith("dynamo "), f"`dynamo --version` prints {version!r}")
    expect("the health check without a node", docker.start("probe", Launch(entrypoint=health_check(docker))).wait(), 1)

    unprotected = start(docker, {})
    demand(unprotected.wait() != 0, "a node without a token ends with 0")
    demand("DYNAMO_HTTP_TOKEN" in unprotected.log.read_text(), "a node without a token does not name the variable")

    node = start_healthy(docker)
    client = Client("127.0.0.1", TOKEN)
    expect("a put", client.http("PUT", KEY, "milk")[0], 204)
    expect("SET", client.redis("SET greeting hello"), "+OK")
    for token, refusal in [(None, "-NOAUTH"), (f"not-{TOKEN}", "-WRONGPASS")]:
        stranger = Client("127.0.0.1", token)
        expect(f"a get with the token {token}", stranger.http("GET", KEY)[0], 401)
        expect(f"GET with the token {token}", stranger.redis("GET greeting").split()[0], refusal)
    node.stop()

    node = start_healthy(docker)
    expect("a get in a new container", client.http("GET", KEY), (200, "milk"))
    expect("GET in a new container", client.redis("GET greeting"), "hello")
    node.stop()
    print("a single node serves only clients with its token, stops cleanly, and finds its data again")


if __name__ == "__main__":
    with engine() as made:
        check(made)
