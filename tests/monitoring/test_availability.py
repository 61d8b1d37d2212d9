"""Outages and routine operations, as Prometheus sees them, against the plain rules and those that the chart renders."""

import subprocess
import tempfile
import unittest
from collections import defaultdict
from functools import cache
from pathlib import Path

import yaml
from catalogue import ROOT
from promql import Expression
from sources import RULES, catalogue, rules

NAMESPACE = "chat"
STATES = {"s": "starting", "j": "joining", "S": "serving", "n": "serving", "d": "draining"}
#: The groups with the alerts about nodes, in order of evaluation. Leaving the others out saves time.
GROUPS = ["rookery-release", "rookery-availability", "rookery-server", "rookery-cluster"]


@cache
def rendered(release, *settings):
    """Returns the objects of a release with three pods, a PodMonitor and rules."""
    values = [ROOT / "helm/rookery/values-ha.yaml", ROOT / "tests/chart/profiles/cluster.yaml"]
    command = ["helm", "template", release, ROOT / "helm/rookery", f"--namespace={NAMESPACE}"]
    command += [f"--values={path}" for path in values] + [f"--set={setting}" for setting in settings]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise AssertionError(done.stderr)
    return [each for each in yaml.load_all(done.stdout, yaml.CSafeLoader) if each]


def chart(release="rookery", *settings):
    """Returns the rule groups of a release."""
    specs = [each["spec"] for each in rendered(release, *settings) if each["kind"] == "PrometheusRule"]
    return [group for spec in specs for group in spec["groups"]]


@cache
def plain():
    return [group for path in RULES for group in yaml.safe_load(path.read_text())["groups"]]


def rules_of(groups):
    return [rule for group in groups for rule in group["rules"]]


def pods(*timelines, release="rookery", members=3, tolerance=None):
    """Returns the series of pods. A timeline has one character per scrape.

    s, j, d: starting, joining, draining. S: serving. n: in the state `serving`, but not ready.
    x: the scrape fails. -: the pod is absent or Pending, so it is no target.
    A pod has a new address after `-` or `d`, and a new process after those and after `x`.
    """
    found = defaultdict(dict)
    for ordinal, timeline in enumerate(timelines):
        address, started, previous = 0, 0, "-"
        for step, state in enumerate(timeline):
            if previous == "-" or (previous == "d" and state != "d"):
                address = started = step
            elif previous == "x":
                started = step
            previous = state
            if state == "-":
                continue
            target = f'namespace="{NAMESPACE}",job="{NAMESPACE}/{release}",pod="{release}-{ordinal}"'
            target += f',instance="10.0.{ordinal}.{address}:9091"'
            serving = sum(each[step] == "S" for each in timelines)
            # Only the leader reports the tolerance; the rules take the maximum.
            spare = max(serving - members // 2 - 1, 0) if tolerance is None else tolerance
            for name, value in sample(state, started, members, spare).items():
                metric, _, labels = name.partition(" ")
                found[f"{metric}{{{target},{labels}}}"][step] = value
    return {name: notation(values) for name, values in found.items()}


def sample(state, started, members, tolerance):
    if state == "x":
        return {"up": 0}
    return {
        "up": 1,
        "rookery_build_info": 1,
        "process_start_time_seconds": started,
        'rookery_ready gate="cluster"': int(state in "Sd"),
        'rookery_raft_members role="voter"': members,
        "rookery_raft_failure_tolerance": tolerance,
        "rookery_cluster_lease_held": int(state in "Sd"),
        **{f'rookery_lifecycle_state state="{name}"': int(name == STATES[state]) for name in STATES.values()},
    }


def notation(values):
    """Writes samples for promtool, with the staleness markers that Prometheus adds where a series ends."""
    steps = range(max(values) + 2)
    return " ".join(str(values.get(step, "stale" if step - 1 in values else "_")) for step in steps)


def peers_down(observers, peers, minutes):
    """Returns the series in which the pods with the ordinals `observers` see those in `peers` as down."""
    return {
        f'rookery_cluster_peer_state{{namespace="{NAMESPACE}",job="{NAMESPACE}/rookery",instance="{observer}",'
        f'peer="rookery-{peer}",state="down"}}': f"1x{minutes}"
        for observer in observers
        for peer in peers
    }


def statefulset(values):
    """Returns the series of kube-state-metrics."""
    return {f'kube_statefulset_replicas{{namespace="{NAMESPACE}",statefulset="rookery",job="ksm"}}': values}


def rolling_restart(replicas, step, rounds=1):
    """Returns timelines in which one pod after the other goes through `step`, with no scrape that sees all serve."""
    total = replicas * len(step)
    offsets = [ordinal * len(step) for ordinal in range(replicas)]
    return ["SSS" + ("S" * at + step).ljust(total, "S") * rounds + "S" * 20 for at in offsets]


class Scenario(unittest.TestCase):
    groups = tuple(GROUPS)

    def check(self, groups, series, minutes, expected, interval=1):
        """Asserts that exactly the expected alerts ever fired, and that they still fire at the end.

        `expected` has an alert's name, or (name, release), once for each instance of the alert.
        """
        counts = defaultdict(int)
        for each in expected:
            counts[(f"Rookery{each}", "rookery") if isinstance(each, str) else (f"Rookery{each[0]}", each[1])] += 1
        samples = [
            {"labels": f'{{alertname="{name}",job="{NAMESPACE}/{release}"}}', "value": count}
            for (name, release), count in counts.items()
        ]
        firing = 'ALERTS{alertstate="firing"}'
        checks = [
            {"expr": f"count by (alertname, job) ({vector})", "eval_time": f"{minutes}m", "exp_samples": samples}
            for vector in (firing, f"last_over_time({firing}[{minutes}m])")
        ]
        given = [{"series": name, "values": values} for name, values in series.items()]
        test = {"interval": f"{interval}m", "input_series": given, "promql_expr_test": checks}
        with tempfile.TemporaryDirectory() as folder:
            # Numbered, because promtool identifies a group by its name alone.
            used = [group for name in self.groups for group in groups if group["name"] == name]
            used = [group | {"name": str(number)} for number, group in enumerate(used)]
            Path(folder, "rules.yaml").write_text(yaml.dump({"groups": used}, Dumper=yaml.CSafeDumper))
            suite = {
                "rule_files": ["rules.yaml"],
                "evaluation_interval": f"{interval}m",
                "group_eval_order": [group["name"] for group in used],
                "tests": [test],
            }
            Path(folder, "test.yaml").write_text(yaml.dump(suite, Dumper=yaml.CSafeDumper))
            command = ["promtool", "test", "rules", "test.yaml"]
            done = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    def check_both(self, timelines, expected, **options):
        for name, groups in {"plain": plain(), "chart": chart()}.items():
            with self.subTest(name):
                self.check(groups, pods(*timelines, **options), len(timelines[0]) - 1, expected)


class Faults(Scenario):
    def test_all_pods_are_gone(self):
        self.check_both(["SSS" + "-" * 20] * 3, ["NoNodeServing"])

    def test_all_pods_are_gone_for_three_days(self):
        for groups in (plain(), chart()):
            self.check(groups, pods("S", "S", "S"), 3 * 1440, ["NoNodeServing"], interval=120)

    def test_a_static_target_is_down_for_longer_than_a_week(self):
        self.check(plain(), pods("S" + "x" * 20, members=1), 20 * 720, ["NoNodeServing", "Down"], interval=720)

    def test_the_pods_never_start(self):
        self.check(chart(), {}, 5, ["NoNodeServing"])
        self.check(chart(), {}, 10 * 1440, ["NoNodeServing"], interval=720)

    def test_the_pods_crash_before_their_first_scrape(self):
        self.check(chart(), pods(*["x" * 6] * 3), 5, ["NoNodeServing", *["Down"] * 3])

    def test_the_statefulset_is_scaled_to_zero(self):
        self.check(chart(), pods(*["SSS"] * 3) | statefulset("3x2 0+0x10"), 10, ["NoNodeServing"])

    def test_processes_run_and_none_serves(self):
        self.check_both(["SSSnnnnn"] * 3, ["NoNodeServing", *["NodeCutOff"] * 3])
        self.check_both(["jjjjj"] * 3, ["NoNodeServing"])

    def test_one_pod_is_pending(self):
        self.check_both(["S" * 20, "S" * 20, "SSS" + "-" * 17], ["NodesMissing", "NoNodeToSpare"])

    def test_a_pod_fails_after_a_scale_down(self):
        series = pods(*["S" * 8] * 2, members=5) | peers_down([0, 1], [2, 3, 4], 7)
        self.check(chart(), series, 7, ["PeerDown"] * 3)

    def test_a_link_fails_after_a_scale_down(self):
        series = pods(*["S" * 8] * 3, members=4) | peers_down([0, 1, 2], [3], 7) | peers_down([0], [1], 7)
        reached = dict.fromkeys(peers_down([2], [1], 7), "0+0x7")
        self.check(chart(), series | reached, 7, ["PeerDown"])

    def test_the_pods_of_a_scale_up_are_pending(self):
        self.check(chart(), pods("S" * 13, members=1), 12, ["NodesMissing"])
        self.check(chart(), pods(*["S" * 13] * 3) | statefulset("5x12"), 12, ["NodesMissing"])

    def test_a_pod_is_stuck(self):
        for state, more in {"s": ["NotReady"], "j": ["NotReady"], "d": []}.items():
            timelines = ["S" * 20, "S" * 20, "SSd" + state * 17]
            self.check_both(timelines, ["NodeStuck", "NodesMissing", "NoNodeToSpare", *more])

    def test_a_pod_crashes_again_and_again(self):
        self.check_both(["S" * 20, "S" * 20, "SSSx" * 5], ["CrashLooping"])

    def test_a_pod_fails_to_join_again_and_again(self):
        timelines = ["S" * 20, "S" * 20, "jjx" * 6 + "jj"]
        self.check_both(timelines, ["CrashLooping", "NodesMissing", "NoNodeToSpare"])

    def test_the_only_pod_alternates_between_starting_and_down(self):
        self.check(plain(), pods("Ssxsxs", members=1), 5, ["NoNodeServing"])


class Routine(Scenario):
    def test_a_slow_rolling_restart(self):
        self.check_both(rolling_restart(3, "dddd-xj"), [])

    def test_a_slow_rolling_restart_of_nine_pods(self):
        series = pods(*rolling_restart(9, "ddddj"), members=9)
        self.check(chart("rookery", "replicaCount=9"), series, 60, [])

    def test_ten_rolling_restarts(self):
        self.check_both(rolling_restart(3, "d", rounds=10), [])

    def test_the_restart_of_a_single_pod(self):
        self.check(chart("rookery", "replicaCount=1"), pods("SSSd-s" + "S" * 15, members=1), 20, [])

    def test_a_scale_up_that_waits_for_machines(self):
        self.check_both(["S" * 25, *["-----xjj" + "S" * 17] * 2], [])

    def test_a_scale_down(self):
        timelines = ["S" * 30] * 3 + ["SSSddddd" + "-" * 22] * 2
        self.check_both(timelines, [])
        # With `kubectl scale`, the release still has five replicas.
        self.check(chart("rookery", "replicaCount=5"), pods(*timelines) | statefulset("5x7 3x22"), 29, [])

    def test_a_scale_down_without_decommissioning(self):
        self.check(chart(), pods(*["S" * 20] * 3, members=5, tolerance=1) | peers_down([0, 1, 2], [3, 4], 19), 19, [])
        self.check(chart("rookery", "replicaCount=1"), pods("S" * 20) | peers_down([0], [1, 2], 19), 19, [])

    def test_a_release_without_replicas(self):
        self.check(chart("rookery", "replicaCount=0"), pods("SSd"), 20, [])

    def test_autoscaling_expects_its_minimum(self):
        groups = chart("rookery", "replicaCount=1", "autoscaling.enabled=true")
        self.check(groups, pods(*["S" * 13] * 4, members=4), 12, [])
        self.check(groups, pods(*["S" * 13] * 2, members=2), 12, ["NodesMissing"])

    def test_with_scale_down_the_leader_tells_how_many_pods_to_expect(self):
        groups = chart("rookery", "autoscaling.enabled=true")
        leader = f'rookery_cluster_intended_nodes{{namespace="{NAMESPACE}",job="{NAMESPACE}/rookery"}}'
        series = pods(*["S" * 20] * 4, members=5, tolerance=1) | peers_down([0, 1, 2, 3], [4], 19)
        self.check(groups, series | {leader: "4x19"}, 19, [])
        self.check(groups, series | {leader: "5x19"}, 19, ["NodesMissing", "PeerDown"])


class Releases(Scenario):
    def test_a_healthy_release_does_not_mask_another(self):
        series = pods(*["S" * 20] * 3, release="rookery-b") | pods(*["SSS" + "-" * 17] * 3)
        self.check(chart() + chart("rookery-b"), series, 19, ["NoNodeServing"])
        self.check(plain(), series, 19, ["NoNodeServing"])

    def test_a_release_ignores_the_faults_of_another(self):
        series = pods(*["S" * 20] * 3) | pods("x" * 20, "n" * 20, "jjx" * 6 + "jj", release="rookery-b")
        self.check(chart(), series, 19, [])

    def test_every_metric_is_restricted_to_the_release(self):
        scope = {("namespace", "=", NAMESPACE), ("job", "=", f"{NAMESPACE}/rookery")}
        for rule in rules_of(group for group in chart() if group["name"] != "rookery-release"):
            for selector in Expression(rule["expr"], catalogue()).selectors:
                # `up` is always joined with a series of the release.
                if selector.name != "up":
                    self.assertLessEqual(scope, set(selector.matchers), rule["expr"])

    def test_the_pod_monitor_sets_that_job(self):
        (monitor,) = [each for each in rendered("rookery") if each["kind"] == "PodMonitor"]
        (relabeling,) = monitor["spec"]["podMetricsEndpoints"][0]["relabelings"]
        self.assertEqual((relabeling["targetLabel"], relabeling["replacement"]), ("job", f"{NAMESPACE}/rookery"))

    def test_without_the_pod_monitor_the_rules_are_the_plain_ones(self):
        # null removes the value, as `--reuse-values` does for a release that is older than it.
        groups = chart("rookery", "metrics.podMonitor.enabled=false", "metrics.prometheusRule.runbookBaseUrl=null")
        self.assertEqual(rules_of(groups), rules())

    def test_the_base_of_the_runbooks_can_be_set(self):
        for base in ("https://wiki.example.org/xmpp", "https://wiki.example.org/xmpp/"):
            for rule in rules_of(chart("rookery", f"metrics.prometheusRule.runbookBaseUrl={base}")):
                if "alert" in rule:
                    url = rule["annotations"]["runbook_url"]
                    self.assertEqual(url, f"https://wiki.example.org/xmpp/{rule['alert']}.md")
