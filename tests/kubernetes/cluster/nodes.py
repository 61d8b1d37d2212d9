"""Kubernetes nodes, each in namespaces of its own, and the faults that scenarios inject into them."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from string import Template

from commands import eventually, require, run
from settings import SUITE, TOOLS, Settings

from cluster.api import ADDRESS, Api, ready_condition
from cluster.control_plane import ControlPlane

ZONES = ("zone-a", "zone-b", "zone-c")

DROP_ALL_PACKETS = """table inet silence {
    chain incoming { type filter hook prerouting priority -400; iifname eth0 drop; }
    chain outgoing { type filter hook postrouting priority 400; oifname eth0 drop; }
}
"""


@dataclass(frozen=True)
class Node:
    number: int

    @property
    def name(self) -> str:
        return f"node-{self.number}"

    @property
    def zone(self) -> str:
        return ZONES[(self.number - 1) % len(ZONES)]

    @property
    def address(self) -> str:
        return f"10.77.0.{10 + self.number}"

    @property
    def pod_network(self) -> str:
        return f"10.78.{self.number}.0/24"

    @property
    def enter_network(self) -> tuple[str, str]:
        """The prefix of a command that runs in this node's network namespace."""
        return ("nsenter", f"--net=/run/netns/{self.name}")

    def is_ready(self, api: Api) -> bool:
        return ready_condition(api.get(f"/api/v1/nodes/{self.name}")) is not None

    @contextmanager
    def silenced(self) -> Iterator[None]:
        """Drops all packets to and from the node. Its processes keep running, and no connection is reset."""
        run(*self.enter_network, "nft", "--file", "-", stdin=DROP_ALL_PACKETS)
        try:
            yield
        finally:
            run(*self.enter_network, "nft", "delete table inet silence")


@contextmanager
def cordoned(nodes: list[Node]) -> Iterator[None]:
    names = [node.name for node in nodes]
    run("kubectl", "cordon", *names)
    try:
        yield
    finally:
        run("kubectl", "uncordon", *names)


def start(count: int, control_plane: ControlPlane, settings: Settings) -> list[Node]:
    nodes = [Node(number) for number in range(1, count + 1)]
    for node in nodes:
        _connect(node, [other for other in nodes if other != node])
        directory = _configure(node, control_plane, settings)
        cgroup = Path("/sys/fs/cgroup", node.name)
        cgroup.mkdir()
        control_plane.spawn(
            node.name,
            *(*node.enter_network, SUITE / "cluster/isolate.sh", cgroup, "--keep-net", SUITE / "cluster/node.sh"),
            *(node.name, node.address, node.zone, directory, settings.images, settings.logs),
        )
    eventually(lambda: require(all(node.is_ready(control_plane.api) for node in nodes), "a node is not ready"), 180)

    kubeconfig = control_plane.kubeconfig("kube-proxy", "/CN=system:kube-proxy")
    for node in nodes:
        control_plane.spawn(f"{node.name}-kube-proxy", *node.enter_network, *_kube_proxy(node, kubeconfig))
    # The clients' load balancer. It only borrows a node's name, so it works while any node is down.
    control_plane.spawn("clients-kube-proxy", *_kube_proxy(nodes[0], kubeconfig))
    return nodes


def _connect(node: Node, others: list[Node]) -> None:
    outside = [
        f"netns add {node.name}",
        f"link add {node.name} type veth peer name eth0 netns {node.name}",
        f"link set {node.name} master cluster up",
        f"route add {node.pod_network} via {node.address}",
    ]
    inside = [
        "link set lo up",
        f"address add {node.address}/24 dev eth0",
        "link set eth0 up",
        "route add 10.96.0.0/16 dev eth0",
        *(f"route add {other.pod_network} via {other.address}" for other in others),
    ]
    run("ip", "-batch", "-", stdin="\n".join(outside) + "\n")
    run(*node.enter_network, "ip", "-batch", "-", stdin="\n".join(inside) + "\n")


def _configure(node: Node, control_plane: ControlPlane, settings: Settings) -> Path:
    directory = settings.state / node.name
    (directory / "cni").mkdir(parents=True)
    addresses = {"type": "host-local", "subnet": node.pod_network, "routes": [{"dst": "10.0.0.0/8"}]}
    network = {"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "ptp", "ipam": addresses}]}
    (directory / "cni/pods.conflist").write_text(json.dumps(network))
    for name in ("containerd.toml", "kubelet.yaml"):
        text = Template((SUITE / "cluster" / name).read_text()).substitute(
            directory=directory,
            cni_plugins=TOOLS / "debian/usr/lib/cni",
            authority=control_plane.authority.certificate,
            control_plane=ADDRESS,
        )
        (directory / name).write_text(text)
    kubeconfig = control_plane.kubeconfig(node.name, f"/O=system:nodes/CN=system:node:{node.name}")
    kubeconfig.rename(directory / "kubelet.conf")
    return directory


def _kube_proxy(node: Node, kubeconfig: Path) -> list[str]:
    return [
        "kube-proxy",
        f"--kubeconfig={kubeconfig}",
        f"--hostname-override={node.name}",
        "--proxy-mode=nftables",
        "--cluster-cidr=10.78.0.0/16",
        # Zero leaves the kernel's setting unchanged.
        "--oom-score-adj=0",
        "--conntrack-max-per-core=0",
        "--conntrack-tcp-timeout-close-wait=0",
        "--conntrack-tcp-timeout-established=0",
    ]
