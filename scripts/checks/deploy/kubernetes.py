"""Types the manual's procedures into a real Kubernetes, while clients write: `cargo xtask deploy kubernetes`.

Clients reach the Service by its name over HTTPS. Unless all pods are down, every request must be served.
"""

import json
import os
import shutil
import signal
import ssl
import subprocess
from base64 import b64decode
from functools import partial
from pathlib import Path

import chart
import machine
from commands import PATIENCE_SECONDS, demand, expect, output_of, wait_until
from lab import block, serve, showing_logs, type_in
from machine import ADDRESS, kubectl_get
from node_client import Client
from traffic import Traffic

CLUSTER = Path("/root/cluster")
SERVICE = "dynamo.default.svc"
IN_POD = ["scripts/deploy/dynamo-in-pod.sh", "default", "dynamo"]
# All pods share one small machine.
OWN_VALUES = "localhost/dynamo:first,distinctMachines=false,resources.requests.cpu=0"
SECURITY = "docs/operate/security.md"
S3 = Path("/var/lib/s3")
S3_PORT, S3_KEY, S3_SECRET = 9000, "tester", "a-secret-for-this-check"
EXPORTS = 20
# An export of 5 MB fills every buffer between the pod and its reader.
EXPORTED_OBJECTS, EXPORTED_BYTES = 5000, 1000


def client(token_file: str = "client/http-token", host: str = SERVICE) -> Client:
    return Client(host, (CLUSTER / token_file).read_text().strip(), CLUSTER / "ca/certificate.pem")


def pods() -> dict[str, str]:
    """The id of each node's pod, by name."""
    found = kubectl_get("pods", "--selector=app.kubernetes.io/component=node")["items"]
    return {pod["metadata"]["name"]: pod["metadata"]["uid"] for pod in found}


def host_of(pod: str) -> str:
    return f"{pod}.dynamo-nodes.default.svc"


def install() -> None:
    type_in(block("Kubernetes"), {"REGISTRY/dynamo:TAG": OWN_VALUES})
    wait_until("the Service has its name", lambda: client().http("GET", "/readyz")[0] == 200, pause=1)


def change_files(nodes: int) -> None:
    before = pods()
    type_in(block("Change certificates or tokens"), {"~/cluster 3": f"~/cluster {nodes}"})
    demand(not before.items() & pods().items(), "a pod has kept its old files")


def scale(heading: str) -> None:
    before = pods()
    type_in(block(heading))
    demand(len(before.items() & pods().items()) == 3, "scaling has restarted a pod")


def add_token(nodes: int) -> None:
    type_in(block("Change certificates or tokens", 1))
    change_files(nodes)


def check_token() -> None:
    for pod in pods():
        shop = client("all-pods/shop-token", host_of(pod))
        wait_until(f"{pod} takes the token", partial(finds_nothing, shop), pause=1)


def finds_nothing(reader: Client) -> bool:
    return reader.http("GET", "/v1/kv/carts/none")[0] == 404


def renew(nodes: int, options: str = "") -> None:
    command = f"dynamo-node renew --dir cluster{options}"
    demand(f"`{command}`" in Path(SECURITY).read_text(), f"{SECURITY} lacks `{command}`")
    type_in(f"cd ~; {command}")
    change_files(nodes)


def check_renewal() -> None:
    served = ssl.get_server_certificate((SERVICE, 8100))
    made = [file.read_text() for file in CLUSTER.glob("*/identity/https-certificate.pem")]
    demand(ssl.PEM_cert_to_DER_cert(served) in map(ssl.PEM_cert_to_DER_cert, made), "a pod has an old certificate")


def check_commands() -> None:
    lines = [json.dumps({"key": f"k{it}", "value": "v" * EXPORTED_BYTES}) for it in range(EXPORTED_OBJECTS)]
    output_of(*IN_POD, "import", "large", "-", given="\n".join(lines))
    for number in range(EXPORTS):
        # Every other reader is slow.
        reader = "while read -r line; do echo; done | wc -l" if number % 2 else "wc -l"
        found = type_in(f"{' '.join(IN_POD)} export large | {reader}")
        expect("the lines of an export", int(found), EXPORTED_OBJECTS)
    expect("a short output", output_of(*IN_POD, "get", "carts", "key-0"), "key-0")
    expect("the exit code for an absent key", subprocess.call([*IN_POD, "get", "carts", "none"]), 4)
    chart.demand_refusal("Read-only", *IN_POD, "backup", "/tmp/monday")
    with subprocess.Popen([*IN_POD, "import", "large", "-"], stdin=subprocess.PIPE, start_new_session=True) as waiting:
        wait_until("the command has a pod", command_pods, pause=0.5)
        os.killpg(waiting.pid, signal.SIGINT)
        demand(waiting.wait(PATIENCE_SECONDS) != 0, "an interrupted command ends with 0")
    wait_until("the commands' pods are gone", lambda: not command_pods(), pause=0.5)
    print(f"{EXPORTS} exports are whole")


def command_pods() -> list[str]:
    found = kubectl_get("pods", "--selector=app.kubernetes.io/component=command")["items"]
    return [pod["metadata"]["name"] for pod in found if "deletionTimestamp" not in pod["metadata"]]


def start_s3() -> None:
    """MinIO, with a certificate of no public authority."""
    (S3 / "data/backups").mkdir(parents=True)
    type_in(
        f"openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=s3 -addext subjectAltName=IP:{ADDRESS} "
        f"-keyout {S3}/private.key -out {S3}/public.crt"
    )
    variables = [f"MINIO_ROOT_USER={S3_KEY}", f"MINIO_ROOT_PASSWORD={S3_SECRET}", "MINIO_UPDATE=off"]
    options = [f"--certs-dir={S3}", f"--address={ADDRESS}:{S3_PORT}"]
    serve("s3", "env", *variables, "MINIO_BROWSER=off", "minio", "server", *options, S3 / "data")


def schedule_backups(more: str = "") -> None:
    filled_in = {
        "KEY_ID=…": f"KEY_ID={S3_KEY} --from-literal=AWS_ENDPOINT_URL=https://{ADDRESS}:{S3_PORT}",
        "ACCESS_KEY=…": f"ACCESS_KEY={S3_SECRET}",
        "0 3 * * *": "* * * * *",
        "backup.secret=s3-keys": f"backup.secret=s3-keys --set-file backup.authority={S3}/public.crt {more}",
    }
    type_in(block("Backups to S3"), filled_in)


def jobs(condition: str) -> list[str]:
    found = [job for job in kubectl_get("jobs")["items"] if "conditions" in job["status"]]
    return [
        job["metadata"]["name"] for job in found if any(it["type"] == condition for it in job["status"]["conditions"])
    ]


def back_up() -> str:
    """The first Job cannot start, because it names a volume that does not exist. Returns a later one."""
    start_s3()
    absent = "backup.volumes[0].name=absent,backup.volumes[0].persistentVolumeClaim.claimName=absent"
    schedule_backups(f"--set {absent},backup.deadlineSeconds=5")
    wait_until("the first Job fails", lambda: jobs("Failed"), pause=1)
    output_of("kubectl", "delete", "secret", "s3-keys")
    schedule_backups("--set-json backup.volumes=[] --set backup.deadlineSeconds=300")
    wait_until("a backup succeeds", lambda: jobs("Complete"), pause=1)
    return jobs("Complete")[0]


def uninstall() -> None:
    output_of("helm", "uninstall", "dynamo", "--wait")
    output_of("kubectl", "delete", "pvc,secret,job", "--all")
    shutil.rmtree(CLUSTER)


def grow_from_one_pod() -> None:
    type_in(block("Begin with one pod"), {"REGISTRY/dynamo:TAG": OWN_VALUES})
    output_of(*IN_POD, "put", "carts", "first", "first")
    commit = "--join dynamo-1 --join dynamo-2 --replication 3"
    type_in(block("Scale up"), {"~/cluster 4": "~/cluster 3", "replicas=4": "replicas=3", "--join dynamo-3": commit})
    output_of(*IN_POD, "cluster", "wait")
    type_in(block("A lost volume"), {"data-dynamo-1": "data-dynamo-0", "pod dynamo-1": "pod dynamo-0"})
    read_all(["first"], "after one pod has grown to three, and lost its volume")


def restore(job: str, keys: list[str]) -> None:
    uninstall()
    install()
    expect("a get in the new cluster", client().http("GET", f"/v1/kv/carts/{keys[0]}")[0], 404)
    schedule_backups()
    type_in(block("Restore"), {"JOB": job})
    demand(not output_of("kubectl", "get", "cronjobs", "--output=name").strip(), "the restore leaves the schedule on")
    read_all(keys, "after the restore")


def read_all(keys: list[str], when: str) -> None:
    exported = [json.loads(line) for line in output_of(*IN_POD, "export", "carts").splitlines()]
    lost = set(keys) - {line["key"] for line in exported if b64decode(line["value_base64"]).decode() == line["key"]}
    demand(not lost, f"{len(lost)} acknowledged keys are missing {when}, such as {sorted(lost)[:5]}")
    print(f"all {len(keys)} acknowledged keys are there {when}")


def check() -> None:
    machine.start()
    chart.check()
    install()
    traffic = Traffic(client())
    traffic.judge("install")
    check_commands()
    chart.demand_refusal(
        "no files for dynamo-3", "helm", "upgrade", "dynamo", chart.CHART, "--reuse-values", "--set=replicas=4"
    )
    type_in(block("Upgrade"), {"REGISTRY/dynamo:NEW": "localhost/dynamo:next"})
    traffic.judge("upgrade")
    add_token(3)
    traffic.judge("a new token")
    for heading in ["Scale up", "Scale down", "Scale up"]:
        scale(heading)
        traffic.judge(heading.lower())
    check_token()
    chart.demand_refusal("cannot leave out", "scripts/deploy/secrets.sh", "default", "dynamo", str(CLUSTER), "3")
    renew(4)
    check_renewal()
    traffic.judge("renewal")
    for step in ["introduce", "switch", "retire"]:
        renew(4, f" --authority {step}")
        traffic.judge(f"authority: {step}")
    type_in(block("A lost volume"))
    traffic.judge("a lost volume")
    saved = list(traffic.acknowledged)
    job = back_up()
    traffic.judge("backup")
    # This comes last: for two minutes afterwards, the kernel may lead a new connection to an old address.
    output_of("kubectl", "delete", "pods", "--selector=app.kubernetes.io/component=node")
    # DNS gives the old addresses for a while.
    wait_until("the cluster is whole", lambda: machine.succeeds(*IN_POD, "cluster", "wait"))
    wait_until("the Service has a pod", lambda: client().http("GET", "/readyz")[0] == 200, pause=1)
    traffic.judge("new addresses for all at once", is_outage=True)
    traffic.stop()
    read_all(traffic.acknowledged, "at the end")
    restore(job, saved)
    uninstall()
    grow_from_one_pod()


if __name__ == "__main__":
    with showing_logs():
        check()
