"""The autoscaler's objects, and the number of pods across upgrades."""

import json
import shutil
import tempfile
import tomllib
import unittest
from pathlib import Path

from chart import SOURCE, notes, of_kind, render, template

# `helm template` cannot query a cluster. This chart takes the installed StatefulSet from `global.installed` instead.
_folder = tempfile.TemporaryDirectory(prefix="rookery-chart-")
CONNECTED = Path(_folder.name) / "rookery"
shutil.copytree(SOURCE, CONNECTED)
(CONNECTED / "templates/_installed-statefulset.tpl").write_text(
    '{{- define "rookery.installedStatefulSet" }}{{ toJson .Values.global.installed }}{{ end }}'
)
sizes = CONNECTED / "templates/_autoscaling.tpl"
sizes.write_text(sizes.read_text().replace('lookup "apps/v1" "StatefulSet" .Release.Namespace ""', "true"))

ON = "--set=autoscaling.enabled=true"


def only(objects, kind):
    (found,) = [it for it in of_kind(objects, kind) if "dashboard" not in it["metadata"]["name"]]
    return found


def upgrade(before, pods, *arguments):
    """The objects after an upgrade of a release that has this many pods."""
    installed = only(before, "StatefulSet")
    installed["spec"]["replicas"] = pods
    return render("postgres", f"--set-json=global.installed={json.dumps(installed)}", *arguments, chart=CONNECTED)


def replicas(objects):
    return only(objects, "StatefulSet")["spec"].get("replicas")


class Autoscaling(unittest.TestCase):
    def test_no_upgrade_changes_the_autoscalers_number_of_pods(self):
        release = upgrade(render("postgres"), 3, ON)
        self.assertEqual(replicas(release), 3)
        release = upgrade(release, 6, ON, "--set=replicaCount=4")
        self.assertEqual(replicas(release), 6)
        for _ in range(2):
            release = upgrade(release, 6, "--set=replicaCount=4")
            self.assertEqual((replicas(release), only(release, "ConfigMap")["data"]["cluster-size"]), (6, "6"))

    def test_a_new_replica_count_applies_after_autoscaling(self):
        release = upgrade(upgrade(render("postgres", ON), 6), 6, "--set=replicaCount=5")
        self.assertEqual(replicas(release), 5)
        self.assertEqual(replicas(upgrade(release, 5)), 3)

    def test_an_install_names_a_number_to_which_a_rollback_can_return(self):
        self.assertEqual(replicas(render("postgres", ON, "--set-json=global.installed={}", chart=CONNECTED)), 3)

    def test_a_render_without_a_cluster_leaves_the_number_to_the_autoscaler(self):
        self.assertIsNone(replicas(render("postgres", ON)))
        self.assertEqual(replicas(upgrade(render("postgres", ON), 0, ON)), 3)

    def test_it_turns_rebalancing_on_unless_the_configuration_says_otherwise(self):
        for arguments, expected in [
            ((), None),
            ((ON,), True),
            ((ON, "--set=config.cluster.auto_rebalance=false"), False),
        ]:
            settings = tomllib.loads(only(render("postgres", *arguments), "ConfigMap")["data"]["rookery.toml"])
            self.assertEqual(settings["cluster"].get("auto_rebalance"), expected)

    def test_a_server_without_the_setting_does_not_get_it(self):
        old = render("postgres", ON, "--set=image.tag=0.2.0")
        for objects in [old, upgrade(old, 3, ON)]:
            self.assertNotIn("auto_rebalance", only(objects, "ConfigMap")["data"]["rookery.toml"])
        again = upgrade(upgrade(old, 3, ON), 3, ON)
        self.assertIn("auto_rebalance", only(again, "ConfigMap")["data"]["rookery.toml"])

    def test_only_scale_down_removes_pods_and_uses_the_api(self):
        for is_on in [False, True]:
            objects = render("postgres", ON, f"--set=autoscaling.scaleDown={json.dumps(is_on)}")
            down = only(objects, "HorizontalPodAutoscaler")["spec"]["behavior"]["scaleDown"]
            self.assertEqual(
                down.get("policies"), [{"type": "Pods", "value": 1, "periodSeconds": 330}] if is_on else None
            )
            self.assertEqual(down.get("selectPolicy"), None if is_on else "Disabled")
            self.assertEqual(
                only(objects, "StatefulSet")["spec"]["template"]["spec"]["automountServiceAccountToken"], is_on
            )
            self.assertEqual(len(of_kind(objects, "Role", "RoleBinding")), 2 * is_on)
        self.assertEqual(template("postgres").stdout, template("postgres", "--set=autoscaling.scaleDown=false").stdout)

    def test_cpu_alone_needs_no_adapter_and_no_prometheus(self):
        cpu = (ON, "--set=autoscaling.signals={cpu}")
        metrics = only(render("postgres", *cpu), "HorizontalPodAutoscaler")["spec"]["metrics"]
        self.assertEqual([it["type"] for it in metrics], ["ContainerResource"])
        triggers = only(render("postgres", *cpu, "--set=autoscaling.kind=keda"), "ScaledObject")["spec"]["triggers"]
        self.assertEqual([it["type"] for it in triggers], ["cpu"])

    def test_a_release_without_signals_scales_on_connections(self):
        self.assertEqual(template("bucket", "--set=autoscaling.signals=null").stdout, template("bucket").stdout)

    def test_unsafe_values_are_refused(self):
        for argument, message in {
            "autoscaling.minReplicas=2": "at least 3 with scaleDown",
            "autoscaling.maxReplicas=2": "at least minReplicas",
            "autoscaling.signals={cpu},resources.requests.cpu=null": "percentage of it",
        }.items():
            self.assertIn(message, template("postgres", ON, f"--set={argument}").stderr)

    def test_the_notes_name_the_connections_that_the_most_pods_need(self):
        self.assertIn("max_connections to at least 140", notes("postgres", ON))
        arguments = "--set=autoscaling.maxReplicas=20,config.store.postgres.read_connections=3"
        self.assertIn("max_connections to at least 220", notes("postgres", ON, arguments))
