"""One machine of Kubernetes in the lab: containerd, the kubelet, the controllers, a Service proxy and DNS."""

import json
import os
import tarfile
from pathlib import Path
from typing import Any

from commands import attempt, output_of, wait_until
from lab import IMAGE, serve, type_in

# The addresses exist only in the lab.
ADDRESS, PODS = "10.200.0.1", "10.200.0.0/24"
HOME = Path("/var/lib/kubernetes")
KUBECONFIG = Path("/root/.kube/config")
TOKEN = "a-token-for-this-lab"
PAUSE_IMAGE = "localhost/pause:1"
# More than any check claims.
VOLUMES = 16

CONTAINERD = f"""version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{PAUSE_IMAGE}"
restrict_oom_score_adj = true
disable_cgroup = true
disable_apparmor = true
disable_hugetlb_controller = true
cni.bin_dir = "/usr/lib/cni"
"""
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "containerRuntimeEndpoint": "unix:///run/containerd/containerd.sock",
    "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
    "clusterDNS": [ADDRESS],
    "clusterDomain": "cluster.local",
    "resolvConf": "",
    # With these, the kubelet needs no cgroups of its own, and changes nothing of the host.
    "featureGates": {"KubeletInUserNamespace": True},
    "cgroupsPerQOS": False,
    "enforceNodeAllocatable": [],
    "failSwapOn": False,
    "oomScoreAdj": 0,
    "maxOpenFiles": 10000,
    "evictionHard": {"memory.available": "0%"},
    "imageGCHighThresholdPercent": 100,
    "localStorageCapacityIsolation": False,
}
# The kubelet insists on the memory controller, and on three parameters of the kernel. In its own mounts it sees
# the former without being able to write, and plain files with the values that it wants.
KUBELET_MOUNTS = """mount --make-private /sys/fs/cgroup
mount --mkdir --types=cgroup --options=memory cgroup /sys/fs/cgroup/memory
mount --options=remount,bind,ro /sys/fs/cgroup/memory
mount --make-rprivate /proc
for wanted in vm/overcommit_memory=1 kernel/panic=10 kernel/panic_on_oops=1; do
    file=$(mktemp) && echo "${wanted#*=}" > "$file" && mount --bind "$file" "/proc/sys/${wanted%=*}"
done
exec "$@"
"""
# As in a cluster of kubeadm, answers are cached for 30 s.
COREFILE = f""".:53 {{
    bind {ADDRESS}
    kubernetes cluster.local {{
        kubeconfig {KUBECONFIG} lab
        ttl 30
    }}
    cache 30
}}
"""


def write(path: Path, content: object) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(content if isinstance(content, str) else json.dumps(content))
    return path


def kubectl_get(*words: str) -> Any:
    return json.loads(output_of("kubectl", "get", *words, "--output=json"))


def succeeds(*words: str) -> bool:
    return attempt(*words).returncode == 0


def start_network() -> None:
    type_in(f"""ip link add cni0 address 02:00:00:00:00:01 up type bridge
        ip address add {ADDRESS}/24 dev cni0
        ip route add default dev cni0
        echo 1 > /proc/sys/net/ipv4/ip_forward""")
    ipam = {"type": "host-local", "subnet": PODS, "routes": [{"dst": "0.0.0.0/0"}]}
    bridge = {"type": "bridge", "bridge": "cni0", "isGateway": True, "hairpinMode": True, "ipam": ipam}
    write(Path("/etc/cni/net.d/lab.conflist"), {"cniVersion": "1.0.0", "name": "lab", "plugins": [bridge]})
    write(Path("/etc/resolv.conf"), f"nameserver {ADDRESS}\nsearch cluster.local\noptions ndots:5\n")


def start_containerd() -> None:
    serve("containerd", "containerd", "--config", write(HOME / "containerd.toml", CONTAINERD))
    wait_until("containerd serves", lambda: succeeds("ctr", "version"))
    # The process that holds a pod's namespaces is busybox's `sleep`.
    layer = HOME / "pause/layer.tar"
    layer.parent.mkdir()
    with tarfile.open(layer, "w") as archive:
        archive.add("/usr/bin/busybox", "sleep")
    files = {"type": "layers", "diff_ids": [f"sha256:{output_of('sha256sum', layer).split()[0]}"]}
    architecture = output_of("dpkg", "--print-architecture").strip()
    config = {"os": "linux", "architecture": architecture, "rootfs": files, "config": {"Cmd": ["/sleep", "inf"]}}
    write(layer.with_name("config.json"), config)
    write(
        layer.with_name("manifest.json"), [{"Config": "config.json", "RepoTags": [PAUSE_IMAGE], "Layers": [layer.name]}]
    )
    type_in(f"tar --create --directory={layer.parent} . | ctr --namespace=k8s.io images import -")
    output_of("ctr", "--namespace=k8s.io", "images", "import", IMAGE)
    output_of("ctr", "--namespace=k8s.io", "images", "tag", "localhost/dynamo:latest", "localhost/dynamo:first")
    output_of("ctr", "--namespace=k8s.io", "images", "tag", "localhost/dynamo:latest", "localhost/dynamo:next")
    # The operator's machine gets the image's own `dynamo-node`.
    (HOME / "image").mkdir()
    output_of("ctr", "--namespace=k8s.io", "images", "mount", "localhost/dynamo:latest", HOME / "image")
    os.symlink(HOME / "image/usr/bin/dynamo-node", "/usr/local/bin/dynamo-node")


def start_control_plane() -> None:
    key = HOME / "accounts.pem"
    output_of("openssl", "genrsa", "-out", key, "2048")
    server = {"server": "https://127.0.0.1:6443", "insecure-skip-tls-verify": True}
    config = {
        "clusters": [{"name": "lab", "cluster": server}],
        "users": [{"name": "lab", "user": {"token": TOKEN}}],
        "contexts": [{"name": "lab", "context": {"cluster": "lab", "user": "lab"}}],
        "current-context": "lab",
    }
    write(KUBECONFIG, config).chmod(0o600)
    serve("etcd", "etcd", f"--data-dir={HOME}/etcd")
    serve(
        "api-server",
        "kube-apiserver",
        "--etcd-servers=http://127.0.0.1:2379",
        "--bind-address=127.0.0.1",
        f"--advertise-address={ADDRESS}",
        "--endpoint-reconciler-type=none",
        "--service-cluster-ip-range=10.96.0.0/24",
        "--kubelet-preferred-address-types=InternalIP",
        f"--cert-dir={HOME}",
        f"--token-auth-file={write(HOME / 'tokens', f'{TOKEN},operator,1,system:masters')}",
        "--service-account-issuer=lab",
        f"--service-account-key-file={key}",
        f"--service-account-signing-key-file={key}",
    )
    wait_until("the API server is ready", lambda: succeeds("kubectl", "get", "--raw=/readyz"), pause=1)
    alone = [f"--kubeconfig={KUBECONFIG}", "--leader-elect=false", "--secure-port=0"]
    serve("controllers", "kube-controller-manager", *alone, f"--service-account-private-key-file={key}")
    serve("scheduler", "kube-scheduler", *alone)


def start_node() -> None:
    config = f"--kubeconfig={KUBECONFIG}"
    untouched = ["max-per-core", "tcp-timeout-established", "tcp-timeout-close-wait"]
    options = [f"--conntrack-{name}=0" for name in untouched]
    serve("proxy", "kube-proxy", config, f"--cluster-cidr={PODS}", "--oom-score-adj=0", *options)
    kubelet = ["kubelet", config, f"--config={write(HOME / 'kubelet.json', KUBELET)}", f"--node-ip={ADDRESS}"]
    serve("kubelet", "unshare", "--mount", "--propagation=unchanged", "sh", "-ec", KUBELET_MOUNTS, "sh", *kubelet)
    serve("dns", "coredns", "-conf", write(HOME / "Corefile", COREFILE))
    wait_until("the node is ready", lambda: succeeds("kubectl", "wait", "node/lab", "--for=condition=Ready"), pause=1)


def make_volumes() -> None:
    """Each belongs to root and has a `lost+found`, like a new disk."""
    here = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["lab"]}]}
    items = []
    for number in range(VOLUMES):
        folder = HOME / f"volume-{number}"
        (folder / "lost+found").mkdir(mode=0o700, parents=True)
        spec = {
            "capacity": {"storage": "10Gi"},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": str(folder)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [here]}},
        }
        items.append({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": folder.name}, "spec": spec})
    output_of(
        "kubectl", "create", "--filename=-", given=json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
    )


def start() -> None:
    HOME.mkdir()
    start_network()
    start_containerd()
    start_control_plane()
    start_node()
    make_volumes()
    output_of("kubectl", "label", "namespace", "default", "pod-security.kubernetes.io/enforce=restricted")
