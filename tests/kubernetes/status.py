"""Compares `rookery cluster status` and `rookery cluster check` with the pods that Kubernetes reports."""

import json

from cluster.api import Object
from commands import eventually, require
from release import Release

TIMEOUT = 30
MAX_VOTERS = 5
CHECK_FOUND_PROBLEMS = 3


def read(release: Release, pod: str) -> Object:
    result = release.rookery(pod, "cluster", "status", "--json")
    require(result.returncode == 0, f"cluster status on {pod} exited with {result.returncode}: {result.stderr}")
    status: Object = json.loads(result.stdout)
    return status


def verify(release: Release, serving: dict[str, Object], down: int, sessions: int | None) -> None:
    """Waits until each pod in `serving` reports exactly these pods as serving, and `down` other members as down."""

    def check() -> None:
        statuses = {name: read(release, name) for name in serving}
        for name, status in statuses.items():
            problem = _discrepancy(status, serving, down, sessions)
            require(problem is None, f"cluster status on {name}: {problem}: {json.dumps(status)}")
        views = {(status["id"], status["leader"]) for status in statuses.values()}
        require(len(views) == 1, f"the pods disagree on cluster id and leader: {views}")

        expected = 0 if len(serving) >= 3 and down == 0 else CHECK_FOUND_PROBLEMS
        result = release.rookery(min(serving), "cluster", "check")
        require(result.returncode == expected, f"cluster check exited with {result.returncode}: {result.stderr}")

    eventually(check, TIMEOUT)


def _discrepancy(status: Object, pods: dict[str, Object], down: int, sessions: int | None) -> str | None:
    members = status["nodes"]
    serving = [member for member in members if member["state"] == "serving" and member["applied"] is not None]
    serving_voters = sum(member["votes"] for member in serving)
    if sorted(_pod_name(member["address"], pods) for member in serving) != sorted(pods):
        return f"the serving members are not {sorted(pods)}"
    if [member["state"] for member in members if member not in serving] != ["down"] * down:
        return f"expected {down} members that are down, and no others"
    if status["leader"] not in [member["id"] for member in serving]:
        return "no serving member leads"
    if 2 * serving_voters <= sum(member["votes"] for member in members):
        return "the serving voters are no majority"
    if len(pods) % 2 == 1 and serving_voters != min(len(pods), MAX_VOTERS):
        return f"only {serving_voters} serving members vote"
    if sessions is not None and sum(member["sessions"] for member in members) != sessions:
        return f"expected {sessions} sessions"
    return None


def _pod_name(address: str, pods: dict[str, Object]) -> str:
    """Maps an advertised address, which is a pod's IP address or DNS name, to the pod."""
    host = address.rpartition(":")[0]
    by_address = {pod["status"].get("podIP"): name for name, pod in pods.items()}
    return by_address.get(host, host.partition(".")[0])
