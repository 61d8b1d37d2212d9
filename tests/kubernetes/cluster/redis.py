"""The Redis that clustered releases use."""

from commands import eventually, require, run
from settings import SUITE

PASSWORD = "test-password"
KUBECTL = ("kubectl", "--namespace=redis")


def install() -> None:
    run("kubectl", "apply", "--filename", SUITE / "cluster/redis.yaml")
    _wait_for_replicas()


def restart() -> None:
    """Restarts the replicas and then the primary, each in place and from its append-only file."""
    run(*KUBECTL, "rollout", "restart", "statefulset/redis")
    _wait_for_replicas()


def erase() -> None:
    _command("flushall")


def _wait_for_replicas() -> None:
    run(*KUBECTL, "rollout", "status", "statefulset/redis", "--timeout=120s", timeout=130)
    eventually(lambda: require(_command("info", "replication").count("state=online") == 2, "Redis lacks a replica"), 60)


def _command(*arguments: str) -> str:
    return run(*KUBECTL, "exec", "redis-0", "--", "redis-cli", "-e", *arguments)
