"""Takes the chart's pods through an operator's events while clients work: `cargo xtask deploy pods`.

Requests may fail, but no get may miss an acknowledged key. Each start of a pod has a new address.
"""

import os
import subprocess

import chart
from chart import RELEASE
from containers import Engine, demand, engine, output_of, wait_until
from kubelet import Kubelet
from network import GATEWAY
from node_client import Client
from traffic import Traffic

# Writes in each state of the cluster: enough to reach many partitions.
WRITES = 100
# Each refused get may take the whole timeout of 2 s.
REFUSED_GETS = 10
S3_PORT = 9000
S3_KEY, S3_SECRET = "tester", "a-secret-for-this-check"


class Trial:
    def __init__(self, made: Engine) -> None:
        self.engine, self.kubelet = made, Kubelet(made)
        self.install(3)
        self.start(0, 1, 2)
        token = (made.directory / "cluster/client/http-token").read_text().strip()
        self.traffic = Traffic(token, lambda: [pod.address for pod in list(self.kubelet.nodes.values())])
        self.traffic.wait_for_writes(WRITES)
        self.traffic.judge("install")

    def install(self, replicas: int, *options: str) -> None:
        self.kubelet.objects |= chart.objects(chart.secrets(self.engine, replicas))
        self.kubelet.objects |= chart.objects(chart.render(f"--set=replicas={replicas}", chart.BACKUPS, *options))

    def start(self, *ordinals: int, probe: str = "readinessProbe") -> None:
        for ordinal in ordinals:
            self.kubelet.start_node(ordinal)
        self.wait_for(probe)

    def wait_for(self, probe: str) -> None:
        pods = self.kubelet.nodes.values()
        wait_until(f"all pods pass the {probe}", lambda: all(pod.passes(probe) for pod in pods))

    def dynamo(self, *arguments: str) -> str:
        name = f"{RELEASE}-command"
        return self.kubelet.run(name, self.kubelet.objects["PodTemplate", name]["template"]["spec"], list(arguments))

    def read_all(self, keys: list[str], why: str) -> None:
        pods = list(self.kubelet.nodes.values())
        statuses = [self.traffic.read(pods[at % len(pods)].address, key) for at, key in enumerate(keys)]
        demand(set(statuses) <= {200}, f"{len(keys) - statuses.count(200)} of {len(keys)} gets fail {why}")

    def roll(self) -> None:
        """As a StatefulSet does, this stops the next pod as soon as the previous one is ready."""
        missed: list[str] = []
        for ordinal in sorted(self.kubelet.nodes, reverse=True):
            self.kubelet.stop_node(ordinal)
            self.read_all(missed, "although the restarted pod was ready")
            missed = self.traffic.wait_for_writes(WRITES)
            self.start(ordinal)
        self.traffic.judge("rolling restart")

    def move_all(self) -> None:
        for ordinal in range(3):
            self.kubelet.stop_node(ordinal)
        self.start(0, 1, 2)
        self.traffic.wait_for_writes(WRITES)
        self.traffic.judge("new addresses for all at once")

    def lose_volume(self) -> None:
        """Only pods 0 and 1 have some keys. Then pod 0 is down, and pod 1 returns with an empty volume."""
        self.kubelet.stop_node(2)
        keys = self.traffic.wait_for_writes(WRITES)
        self.kubelet.stop_node(0)
        self.kubelet.stop_node(1)
        self.kubelet.delete_claim(1)
        self.start(1, 2, probe="livenessProbe")
        intact = Client(self.kubelet.nodes[2].address)
        wait_until("the intact node serves", lambda: intact.http("GET", "/readyz")[0] == 200)
        for pod in self.kubelet.nodes.values():
            for key in keys[-REFUSED_GETS:]:
                self.traffic.read(pod.address, key)
        self.traffic.judge("a lost volume while another pod is down")
        demand(not self.kubelet.nodes[1].passes("readinessProbe"), "a pod is ready before it can have refilled")

        self.start(0)
        self.kubelet.stop_node(0)
        self.read_all(keys, "although the refilled pod was ready")
        self.start(0)
        self.traffic.judge("refill, and a restart of the next pod")

    def scale_up(self) -> None:
        template = self.kubelet.objects["StatefulSet", RELEASE]["spec"]["template"]
        self.install(4)
        demand(template == self.kubelet.objects["StatefulSet", RELEASE]["spec"]["template"], "scaling restarts pods")
        self.start(3, probe="livenessProbe")
        wait_until("the fourth node is known", lambda: "joining" in self.dynamo("cluster"))
        self.traffic.wait_for_writes(WRITES)
        print(f"the fourth pod is ready before it joins: {self.kubelet.nodes[3].passes('readinessProbe')}")
        self.traffic.judge("a fourth pod")
        # An operator's script may repeat the join, during its transfers and after them.
        for repeats in (2, 1):
            for _ in range(repeats):
                self.dynamo("cluster", "commit", "--yes", f"--join={RELEASE}-3")
            self.dynamo("transfers", "--watch")
        self.wait_for("readinessProbe")
        self.traffic.judge("its join")

    def scale_down(self) -> None:
        self.dynamo("cluster", "commit", "--yes", f"--leave={RELEASE}-3")
        self.dynamo("transfers", "--watch")
        wait_until("the fourth node is removed", lambda: "removed" in self.dynamo("cluster"))
        demand(self.kubelet.nodes[3].passes("livenessProbe"), "a removed node would be restarted again and again")
        self.kubelet.stop_node(3)
        self.kubelet.delete_claim(3)
        self.install(3)
        self.traffic.judge("its leave")

    def back_up(self) -> None:
        store = self.engine.directory / "s3"
        (store / "backups").mkdir(parents=True)
        variables = {"MINIO_ROOT_USER": S3_KEY, "MINIO_ROOT_PASSWORD": S3_SECRET, "MINIO_UPDATE": "off"}
        words = ["minio", "server", "--quiet", f"--address={GATEWAY}:{S3_PORT}", str(store)]
        server = subprocess.Popen(words, env=os.environ | variables | {"MINIO_BROWSER": "off"})
        wait_until("S3 serves", lambda: Client(GATEWAY).http("GET", "/minio/health/cluster", port=S3_PORT)[0] == 200)
        keys = [f"AWS_ACCESS_KEY_ID={S3_KEY}", f"AWS_SECRET_ACCESS_KEY={S3_SECRET}"]
        keys.append(f"AWS_ENDPOINT_URL=http://{GATEWAY}:{S3_PORT}")
        create = ["kubectl", "create", "secret", "generic", "s3-keys", "--dry-run=client", "--output=yaml"]
        self.kubelet.objects |= chart.objects(output_of(*create, *[f"--from-literal={it}" for it in keys]))
        job = self.kubelet.objects["CronJob", f"{RELEASE}-backup"]["spec"]["jobTemplate"]["spec"]
        print(self.kubelet.run("first-job", job["template"]["spec"], []), end="")
        demand((store / "backups/shop/first-job").is_dir(), "the backup is not in the folder of its Job")
        server.terminate()
        server.wait()

    def read_everything(self) -> None:
        self.traffic.stop()
        self.read_all(self.traffic.acknowledged, "at the end")
        self.traffic.judge("all acknowledged keys")

    def turn_on_https(self) -> None:
        self.install(3, "--set=https=true")
        for ordinal in range(3):
            self.kubelet.stop_node(ordinal)
            self.start(ordinal)
        answer = Client(self.kubelet.nodes[0].address).http("GET", "/v1/cluster")
        demand("https-required" in answer[1], f"a request in clear is answered with {answer}")
        print("with `https`, the pods pass their probes and refuse requests in clear")


if __name__ == "__main__":
    with engine() as started:
        trial = Trial(started)
        trial.roll()
        trial.move_all()
        trial.lose_volume()
        trial.scale_up()
        trial.scale_down()
        trial.back_up()
        trial.read_everything()
        trial.turn_on_https()
