"""A day's load under the real autoscaler."""

import json
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace

import status
from clients.endpoint import PASSWORD
from clients.load import Load
from cluster import monitoring, nodes
from cluster.api import Object
from commands import eventually, log, require, run
from context import Context
from release import HA, NAME, TIMEOUT_PER_POD, Release
from settings import CHART
from steps import Expect

NIGHT_CLIENTS = 90
SEND_INTERVAL = 6
ORDERLY = Expect(longest_away=2)
SIX_ON_THREE_NODES = "spread.nodes=preferred"
AUTOSCALING = (
    "autoscaling.enabled=true",
    "autoscaling.maxReplicas=6",
    f"autoscaling.connectionsPerPod={NIGHT_CLIENTS // 2 + 1}",
    "autoscaling.behavior.scaleUp.stabilizationWindowSeconds=30",
    "autoscaling.behavior.scaleDown.stabilizationWindowSeconds=45",
    "autoscaling.behavior.scaleDown.policies[0].type=Pods",
    "autoscaling.behavior.scaleDown.policies[0].value=1",
    "autoscaling.behavior.scaleDown.policies[0].periodSeconds=100",
    "config.cluster.rebalance_wait_seconds=3",
)


def up_and_down(context: Context) -> None:
    """Triples the load and lets it fall again, while the autoscaler goes from 3 pods to 6 and back."""
    release = context.install(HA, SIX_ON_THREE_NODES)
    users = range(context.settings.clients, 3 * NIGHT_CLIENTS)
    release.import_accounts("".join(f"user{it}@{HA.domain} {PASSWORD}\n" for it in users))
    context.stop_load()
    context.start_load(Load(release.endpoint, NIGHT_CLIENTS, interval=SEND_INTERVAL))
    with _watched(release):
        with context.step("autoscaling on", ORDERLY):
            release.upgrade(*AUTOSCALING)
            _settle(release, 3)
        with ExitStack() as day:
            peak = Load(release.endpoint, 2 * NIGHT_CLIENTS, first=NIGHT_CLIENTS, interval=SEND_INTERVAL)
            day.callback(peak.stop)
            with context.step("the load triples", replace(ORDERLY, pods=6, available=3), peak):
                _settle(release, 6)
            with context.step("helm upgrade", replace(ORDERLY, pods=6, available=6), peak):
                release.upgrade()
                _settle(release, 6)
        for pods in (5, 4, 3):
            with context.step(f"down to {pods} pods", replace(ORDERLY, pods=pods, available=pods)):
                _settle(release, pods)
    _after_the_day(context, release)


def _after_the_day(context: Context, release: Release) -> None:
    four = replace(ORDERLY, pods=4, available=3)
    with context.step("a pod returns to its old volume", four):
        release.upgrade("autoscaling.minReplicas=4")
        release.wait_for_pods(4)
    with context.step("a pod that cannot start stays a member", four):
        members = _members(release)
        with nodes.cordoned(context.nodes):
            release.kubectl("delete", "pod", f"{NAME}-3", timeout=120)
            time.sleep(30)
            require(_members(release) == members, "the pod is no member any more")
        release.wait_for_pods(4)
    with context.step("autoscaling off", four):
        release.upgrade("autoscaling.enabled=false")
        release.wait_for_pods(4, 4 * TIMEOUT_PER_POD)


def _addresses(release: Release) -> dict[str, str]:
    return {name: pod["status"]["podIP"] for name, pod in release.pods().items() if "podIP" in pod["status"]}


def _members(release: Release) -> list[int]:
    return [it["id"] for it in status.read(release, f"{NAME}-0")["nodes"]]


def _settle(release: Release, pods: int) -> None:
    """Waits for this many pods and members, each within 20% of the mean."""
    release.wait_for_pods(pods, 3 * TIMEOUT_PER_POD)

    def require_even() -> None:
        counts = [it["sessions"] for it in status.read(release, f"{NAME}-0")["nodes"]]
        mean = sum(counts) / pods
        require(len(counts) == pods and all(abs(it - mean) <= mean / 5 for it in counts), f"sessions: {counts}")
        log(f"sessions: {counts}")

    eventually(require_even, 120)


def _rules(release: Release) -> list[Object]:
    """The groups of rules that the chart makes for the release under the autoscaler."""
    values = release.directory / "installed.json"
    values.write_text(release.helm("get", "values", NAME, "--output=json"))
    settings = ",".join([*AUTOSCALING, "metrics.podMonitor.enabled=true", "metrics.prometheusRule.enabled=true"])
    only = "--show-only=templates/prometheusrules.yaml"
    text = release.helm("template", NAME, CHART, f"--values={values}", f"--set={settings}", only)
    specs = run("kubectl", "patch", "--local", "-f-", "--type=merge", "-p{}", '-ojsonpath={.spec}{"\\n"}', stdin=text)
    return [group for line in specs.splitlines() for group in json.loads(line)["groups"]]


@contextmanager
def _watched(release: Release) -> Iterator[None]:
    """Serves the autoscaler's metric, and requires that no alert fires."""
    labels = {"namespace": release.namespace, "job": f"{release.namespace}/{NAME}"}
    with (
        monitoring.metrics_adapter(release.namespace, lambda: _addresses(release), release.client_authority),
        monitoring.prometheus(release.directory / "prometheus", labels, _rules(release), lambda: _addresses(release)),
    ):
        yield
        require(bool(monitoring.query("job:rookery_nodes:serving == 3")), "the rules do not see the pods")
        fired = monitoring.query('max by (alertname) (max_over_time(ALERTS{alertstate="firing"}[1h]))')
        require(not fired, f"alerts fired: {[it['metric']['alertname'] for it in fired]}")
