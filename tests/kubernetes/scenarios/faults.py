"""Takes pods, volumes, nodes and the store away from a three-pod release."""

from contextlib import ExitStack

import status
from cluster import stores
from cluster.nodes import cordoned
from commands import eventually, require
from context import Context
from release import NAME, Release
from steps import Expect

# The node controller needs 50 s to notice a silent node.
NODE_TIMEOUT = 90


def delete_all_pods(context: Context) -> None:
    """Deletes all pods at once."""
    release = context.three_pods()
    with context.step("delete all pods", Expect(available=0, outage=True)):
        release.kubectl("delete", "pods", *release.pods(), timeout=120)
        release.wait_for_pods(3)


def delete_volume(context: Context) -> None:
    """Deletes a pod with its volume. It must join as a new member that replaces the old one."""
    release = context.three_pods()
    before = _member_ids(release)
    with context.step("delete a volume", Expect()):
        release.kubectl("delete", "persistentvolumeclaim", f"data-{NAME}-0", "--wait=false")
        release.kubectl("delete", "pod", f"{NAME}-0", timeout=90)
        release.wait_for_pods(3, timeout=90)
    require(len(_member_ids(release) - before) == 1, "the pod did not join as a new member")


def drain_node(context: Context) -> None:
    """Runs `kubectl drain`. The pod must continue on another node of its zone."""
    release = context.three_pods()
    pod = _victim(context, release)
    node = context.node_of(pod)
    with cordoned([node]), context.step("drain a node", Expect()):
        release.kubectl("drain", node.name, "--delete-emptydir-data", "--timeout=90s", timeout=100)
        release.wait_for_pods(3)
        require(context.node_of(pod) != node, f"{pod} is still on {node.name}")


def silent_node(context: Context) -> None:
    """Drops all packets of a node until Kubernetes notices, and then reconnects it."""
    release = context.three_pods()
    pod = _victim(context, release)
    node = context.node_of(pod)
    with ExitStack() as fault:
        with context.step("silence a node", Expect(pods=2, down=1, outage=True, crash=True, unreachable=pod)):
            fault.enter_context(node.silenced())
            eventually(lambda: require(not node.is_ready(context.api), f"{node.name} is still ready"), NODE_TIMEOUT)
        with context.step("reconnect the node", Expect(crash=True)):
            fault.close()
            release.wait_for_pods(3, timeout=NODE_TIMEOUT)


def restart_store(context: Context) -> None:
    """Restarts the replicas of the store, and then its primary."""
    release = context.three_pods()
    with context.step("restart the store", Expect(available=0, outage=True, bounces=True)):
        context.store.restart()
        release.wait_for_pods(3)


def _member_ids(release: Release) -> set[int]:
    return {member["id"] for member in status.read(release, f"{NAME}-1")["nodes"]}


def _victim(context: Context, release: Release) -> str:
    """Picks a pod that does not share its node with the store, preferring the leader."""
    candidates = [pod for pod in release.pods() if context.node_of(pod).name != stores.NODE]
    for pod in candidates:
        view = status.read(release, pod)
        if view["leader"] == view["seen_by"]:
            return pod
    return candidates[0]
