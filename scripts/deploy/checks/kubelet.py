"""Starts the pods of rendered manifests as containers, with their mounts, variables and probes."""

import base64
import os
import re
import shutil
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from chart import NAMESPACE, RELEASE
from containers import USER, Container, Engine, Launch, Mount, demand
from network import Network
from node_client import Client

RESOLVER_OPTIONS = f"search {NAMESPACE}.svc.cluster.local svc.cluster.local cluster.local\noptions ndots:5\n"


@dataclass
class Pod:
    container: Container
    specification: Any
    host_name: str
    address: str

    def passes(self, probe: str) -> bool:
        self.container.demand_alive()
        request = self.specification[probe]["httpGet"]
        (port,) = [it["containerPort"] for it in self.specification["ports"] if it["name"] == request["port"]]
        return (
            Client(self.address, uses_tls=request["scheme"] == "HTTPS").http("GET", request["path"], port=port)[0]
            == 200
        )


class Kubelet:
    def __init__(self, engine: Engine) -> None:
        self.engine, self.network = engine, Network(engine.directory, RESOLVER_OPTIONS)
        self.objects: dict[tuple[str, str], Any] = {}
        self.nodes: dict[int, Pod] = {}

    def start_node(self, ordinal: int) -> None:
        """Starts a pod of the StatefulSet. As in Kubernetes, each start has a new address."""
        nodes = self.objects["StatefulSet", RELEASE]["spec"]
        service = self.objects["Service", nodes["serviceName"]]["spec"]
        demand(service["publishNotReadyAddresses"], "a pod has no name until it is ready")
        name = f"{RELEASE}-{ordinal}"
        claims = {it["metadata"]["name"]: self.claim(ordinal) for it in nodes["volumeClaimTemplates"]}
        host_name = f"{name}.{nodes['serviceName']}.{NAMESPACE}.svc.cluster.local"
        self.nodes[ordinal] = self.start(name, host_name, nodes["template"]["spec"], claims, [])

    def stop_node(self, ordinal: int) -> None:
        pod = self.nodes.pop(ordinal)
        pod.container.stop()
        self.network.detach(pod.host_name)

    def claim(self, ordinal: int) -> Path:
        """A new disk belongs to root. fsGroup lets the pod's group write to it."""
        path = self.engine.directory / f"claim-{ordinal}"
        if not path.exists():
            (path / "lost+found").mkdir(parents=True)
            os.chown(path, 0, USER)
            path.chmod(0o2775)
        return path

    def delete_claim(self, ordinal: int) -> None:
        shutil.rmtree(self.claim(ordinal))

    def run(self, name: str, pod: Any, arguments: list[str]) -> str:
        """Runs a pod to its successful end, and returns its output."""
        started = self.start(name, name, pod, {}, arguments)
        printed = started.container.finish()
        self.network.detach(started.host_name)
        return printed

    def start(self, name: str, host_name: str, pod: Any, claims: dict[str, Path], arguments: list[str]) -> Pod:
        (container,) = pod["containers"]
        context = pod["securityContext"]
        demand(context["runAsUser"] == context["fsGroup"] == USER, f"{name} has another user than the image")
        variables = self.variables(name, container)

        def expand(text: str) -> str:
            return re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], text)

        namespace = self.network.attach(host_name)
        volumes = claims | {it["name"]: self.volume(f"{namespace}-{it['name']}", it) for it in pod["volumes"]}
        mounts = [self.network.resolver]
        for it in container["volumeMounts"]:
            source = volumes[it["name"]] / expand(it.get("subPathExpr", ""))
            demand(source.exists(), f"{name} mounts {source.name}, which its volume lacks")
            mounts.append(Mount(source, it["mountPath"], it.get("readOnly", False)))
        arguments = arguments or [expand(it) for it in container["args"]]
        launch = Launch(container.get("command"), arguments, variables, mounts, namespace)
        return Pod(self.engine.start(name, launch), container, host_name, self.network.addresses[host_name])

    def variables(self, name: str, container: Any) -> dict[str, str]:
        fields = {"metadata.name": name, "metadata.labels['batch.kubernetes.io/job-name']": name}
        variables: dict[str, str] = {}
        for it in container.get("envFrom", []):
            variables |= {key: value.decode() for key, value in self.secret(it["secretRef"]["name"]).items()}
        for it in container.get("env", []):
            variables[it["name"]] = it["value"] if "value" in it else fields[it["valueFrom"]["fieldRef"]["fieldPath"]]
        return variables

    def volume(self, name: str, volume: Any) -> Path:
        if "emptyDir" in volume:
            return self.engine.folder(name)
        source, folder = volume["secret"], self.engine.directory / name
        files = self.secret(source["secretName"])
        for item in source.get("items", [{"key": key, "path": key} for key in files]):
            path = folder / item["path"]
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(files[item["key"]])
            os.chown(path, 0, USER)
            path.chmod(source["defaultMode"])
        return folder

    def secret(self, name: str) -> dict[str, bytes]:
        return {key: base64.b64decode(value) for key, value in self.objects["Secret", name]["data"].items()}
