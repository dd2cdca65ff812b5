"""Validates the compose file and the chart: `cargo xtask deploy validate`.

A real API server of Kubernetes judges the chart. It has no controllers and no kubelet, so it runs no pod.
"""

import json
import os
import subprocess
from pathlib import Path

import chart
from chart import CHART, IMAGE, NAMESPACE, RELEASE
from containers import DEPLOY, Engine, attempt, demand, engine, output_of, wait_until

TOKEN = "a-token-for-this-check"
KUBECTL = ["kubectl", f"--namespace={NAMESPACE}"]
DRY_RUN = [*KUBECTL, "apply", "--dry-run=server", "--validate=strict", "--warnings-as-errors", "--filename=-"]
# Takes the other branch of each condition in the templates.
ALL_OPTIONS = [
    chart.BACKUPS,
    "--set=https=true,distinctMachines=false,storage.className=fast,imagePullSecrets[0].name=registry",
    "--set=nodeSelector.disk=ssd,tolerations[0].operator=Exists,podAnnotations.team=shop",
    '--set-json=settings={"limits.requests_max": 1000000, "log.format": "json", "writes.distinct_zones": true}',
]


def start_api_server(directory: Path) -> None:
    (directory / "tokens").write_text(f"{TOKEN},operator,1,system:masters\n")
    # Any key serves for service accounts, and the cluster's files have one.
    identity = directory / "cluster/client/identity"
    api_server = [
        "kube-apiserver",
        "--etcd-servers=http://127.0.0.1:2379",
        "--bind-address=127.0.0.1",
        "--advertise-address=127.0.0.1",
        "--endpoint-reconciler-type=none",
        "--service-cluster-ip-range=10.96.0.0/24",
        f"--cert-dir={directory}",
        f"--token-auth-file={directory}/tokens",
        "--service-account-issuer=check",
        f"--service-account-key-file={identity}/certificate.pem",
        f"--service-account-signing-key-file={identity}/key.pem",
    ]
    log = directory / "servers.log"
    with log.open("wb") as file:
        etcd = ["etcd", f"--data-dir={directory}/etcd", "--listen-client-urls=http://127.0.0.1:2379"]
        etcd += ["--advertise-client-urls=http://127.0.0.1:2379", "--listen-peer-urls=http://127.0.0.1:2380"]
        servers = [subprocess.Popen(words, stdout=file, stderr=file) for words in [etcd, api_server]]
    cluster = {"server": "https://127.0.0.1:6443", "certificate-authority": f"{directory}/apiserver.crt"}
    config = {
        "clusters": [{"name": "check", "cluster": cluster}],
        "users": [{"name": "check", "user": {"token": TOKEN}}],
        "contexts": [{"name": "check", "context": {"cluster": "check", "user": "check"}}],
        "current-context": "check",
    }
    (directory / "kubeconfig").write_text(json.dumps(config))
    os.environ["KUBECONFIG"] = str(directory / "kubeconfig")

    def is_ready() -> bool:
        demand(all(it.poll() is None for it in servers), f"a server has ended:\n{log.read_text()}")
        return attempt("kubectl", "get", "--raw=/readyz").returncode == 0

    wait_until("the API server is ready", is_ready)


def demand_refusal(ended: subprocess.CompletedProcess[str], reason: str) -> None:
    demand(ended.returncode != 0 and reason in ended.stderr, f"no refusal that names {reason!r}: {ended}")


def check_command_pod() -> None:
    """No kubelet starts the pod, so the script waits, and its pod can be read."""
    name = f"{RELEASE}-command"
    words = [str(DEPLOY / "dynamo-in-pod.sh"), NAMESPACE, RELEASE, "cluster", "--json"]
    script = subprocess.Popen(words, stdin=subprocess.DEVNULL)

    def has_pod() -> bool:
        demand(script.poll() is None, "dynamo-in-pod.sh has ended without a pod")
        return attempt(*KUBECTL, "get", "pod", name).returncode == 0

    wait_until("the command has a pod", has_pod)
    (container,) = json.loads(output_of(*KUBECTL, "get", "pod", name, "--output=json"))["spec"]["containers"]
    script.kill()
    script.wait()
    found = [container["image"], *container["command"], *container["args"]]
    demand(found == ["localhost/dynamo", "dynamo", "cluster", "--json"], f"the command's pod runs {found}")


def check(made: Engine) -> None:
    output_of("docker-compose", f"--file={DEPLOY}/compose.yaml", "--profile=*", "config", "--quiet")
    for options in [[], ALL_OPTIONS]:
        output_of("helm", "lint", "--strict", CHART, IMAGE, *options)
    demand_refusal(attempt("helm", "template", CHART), "`image` is missing")
    demand_refusal(attempt("helm", "template", CHART, IMAGE, "--set=replica=4"), "replica")
    demand('value: "1000000"' in chart.render(*ALL_OPTIONS), "a large setting is not written as a whole number")
    print("docker-compose and `helm lint` accept the files")

    secrets = chart.secrets(made, 3)
    start_api_server(made.directory)
    output_of("kubectl", "create", "namespace", NAMESPACE)
    levels = [f"pod-security.kubernetes.io/{mode}=restricted" for mode in ["enforce", "warn"]]
    output_of("kubectl", "label", "namespace", NAMESPACE, *levels)
    output_of(*KUBECTL, "create", "serviceaccount", "default")
    for options in [[], ALL_OPTIONS]:
        output_of(*DRY_RUN, given=chart.render(*options))
    demand_refusal(attempt(*DRY_RUN, given=chart.render().replace("subPathExpr", "subPathExp")), "subPathExp")
    print("the API server accepts all objects strictly, under the pod security standard `restricted`")

    apply = ["kubectl", "apply", "--server-side", "--filename=-"]
    output_of(*apply, given=secrets)
    release = [RELEASE, str(CHART), f"--namespace={NAMESPACE}"]
    output_of("helm", "install", *release, IMAGE)
    check_command_pod()
    upgrade = ["helm", "upgrade", *release, "--reuse-values"]
    demand_refusal(attempt(*upgrade, "--set=replicas=4"), f"no files for {RELEASE}-3")
    output_of(*apply, given=chart.secrets(made, 4))
    for option in ["--set=replicas=4", "--set=image=localhost/dynamo:next", chart.BACKUPS, "--set=replicas=3"]:
        output_of(*upgrade, option)
    output_of(*apply, given=chart.secrets(made, 3))
    demand(f"{RELEASE}-3." not in output_of(*KUBECTL, "describe", "secret", f"{RELEASE}-nodes"), "a removed key stays")
    output_of("helm", "uninstall", RELEASE, f"--namespace={NAMESPACE}")
    print("Helm installs, scales, upgrades and uninstalls the chart")


if __name__ == "__main__":
    with engine() as started:
        check(started)
