"""Runs the services of the compose file as containers, twice: `cargo xtask deploy compose`."""

import json
import os
from typing import Any

from containers import DEPLOY, Container, Engine, Launch, Mount, demand, engine, output_of, wait_until
from network import Network
from node_client import Client

TOKEN = "a-token-for-this-check"
KEY = "/v1/kv/carts/alice"


class Project:
    def __init__(self, docker: Engine) -> None:
        self.docker, self.network = docker, Network(docker.directory)
        words = ["docker-compose", f"--file={DEPLOY}/compose.yaml", "--profile=*", "config", "--format=json"]
        self.services: dict[str, Any] = json.loads(output_of(*words))["services"]
        self.nodes = [name for name, service in self.services.items() if "depends_on" in service]

    def start(self, name: str, arguments: list[str] | None = None) -> Container:
        service = self.services[name]
        mounts = [self.network.resolver]
        for it in service["volumes"]:
            source = self.docker.volume(it["source"], it["target"]) / it["volume"].get("subpath", "")
            mounts.append(Mount(source, it["target"], it.get("read_only", False)))
        variables = {name: value for name, value in service.get("environment", {}).items() if value is not None}
        launch = Launch(service["entrypoint"], arguments or service["command"], variables, mounts)
        launch.network = self.network.attach(name)
        return self.docker.start(name, launch)

    def up(self) -> list[Container]:
        self.start("init").finish()
        nodes = [self.start(name) for name in self.nodes]
        health_check = self.docker.config["Healthcheck"]["Test"][1:]
        wait_until("all nodes are healthy", lambda: all(node.succeeds(health_check) for node in nodes))
        return nodes

    def down(self, nodes: list[Container]) -> None:
        for name, node in zip(self.nodes, nodes, strict=True):
            node.stop()
            self.network.detach(name)


def check(docker: Engine) -> None:
    os.environ["DYNAMO_HTTP_TOKEN"] = TOKEN
    project = Project(docker)
    nodes = project.up()
    answer = Client(project.network.addresses["node-1"], TOKEN).http("PUT", f"{KEY}?w=3", "milk")
    demand(answer[0] == 204, f"a put on all nodes answers {answer}")
    # A second `up` runs `init` beside the nodes.
    project.start("init").finish()
    project.down(nodes)

    nodes = project.up()
    for name in project.nodes:
        client = Client(project.network.addresses[name], TOKEN)
        answer = client.http("GET", f"{KEY}?r=3")
        demand(answer == (200, "milk"), f"{name} answers {answer} after `down` and `up`")
        demand(client.redis("PING") == "+PONG", f"{name} does not serve Redis clients")
    print(project.start("dynamo", ["cluster", "health"]).finish(), end="")
    project.down(nodes)
    print("three nodes start from the compose file, and find their data again at new addresses")


if __name__ == "__main__":
    with engine() as made:
        check(made)
