"""The values: each does something, stands in the schema and in README.md, and wrong ones are refused in words."""

import json
import sys
import tomllib
import unittest

import jsonschema
import yaml

from chart import ROOT, SOURCE, VALUES, helm, notes, pods, render, template

sys.path.insert(0, str(ROOT / "helm"))
import readme
import schema

SCHEMA = json.loads((SOURCE / "values.schema.json").read_text())
# A value for each kind of list and map that Kubernetes or the chart accepts.
SAMPLES = {
    "texts": ["192.0.2.0/24"],
    "labels": {"sample": "sample"},
    "objects": [{"name": "sample"}],
    "config": {"host": [{"name": "sample"}]},
}
# Values that have an effect only with a particular content.
SPECIAL = {
    ("patches",): [[{"kind": "StatefulSet", "merge": {"spec": {"replicas": 77}}}]],
    ("configCheck", "skipPaths"): [["/etc/rookery/tls"]],
    ("autoscaling", "signals"): [["cpu"]],
    ("backup", "keep"): [{"daily": 77}],
    ("extraEnvFrom",): [[{"secretRef": {"name": "sample"}}]],
}


def leaves(group, path=()):
    """The path and the schema of each value that is not a group of others."""
    for name, below in group["properties"].items():
        if below.get("additionalProperties") is False:
            yield from leaves(below, (*path, name))
        elif name != "global":
            yield (*path, name), below


def others(leaf):
    """Values that a schema allows, at least one of which is not what is set."""
    if "$ref" in leaf:
        return [SAMPLES[leaf["$ref"].rsplit("/", 1)[1]]]
    if "enum" in leaf:
        return leaf["enum"]
    return {
        "boolean": [True, False],
        "integer": [77],
        "string": ["sample"],
        "array": [[77]],
        "object": [{"sample": {"sample": "1"}}],
    }[leaf["type"]]


class Values(unittest.TestCase):
    def test_each_value_does_something(self):
        # A sample that the schema refuses would look like a change, although no template reads it.
        unchecked = "--skip-schema-validation"
        # Most values show in the first profile, which saves runs of Helm.
        before = {profile: template(profile, unchecked).stdout for profile in dict.fromkeys(["everything", *VALUES])}
        self.assertTrue(all(before.values()))
        for path, leaf in leaves(SCHEMA):
            with self.subTest(value=".".join(path)):
                arguments = [f"--set-json={'.'.join(path)}={json.dumps(value)}" for value in SPECIAL.get(path) or others(leaf)]
                # A template that refuses a value reads it, too.
                changes = (template(it, unchecked, argument).stdout != before[it] for it in before for argument in arguments)
                self.assertTrue(any(changes))

    def test_the_schema_has_the_values_that_there_are(self):
        values = yaml.safe_load((SOURCE / "values.yaml").read_text())
        for path, _ in leaves(SCHEMA):
            below = values
            for name in path:
                self.assertIn(name, below, path)
                below = below[name]
        documented = {name for name, _, _ in self.rows()}
        self.assertEqual(documented, {".".join(path) for path, _ in leaves(SCHEMA)})

    def rows(self):
        text = (SOURCE / "values.yaml").read_text()
        return readme.rows(yaml.compose(text), text.splitlines())

    def test_the_schema_has_the_settings_of_the_server(self):
        self.assertEqual(schema.SCHEMA.read_text(), schema.schema(), "run helm/schema.py")
        self.assertEqual(schema.LIVE.read_text(), schema.live_settings(), "run helm/schema.py")
        example = tomllib.loads((ROOT / "deploy/config/rookery.example.toml").read_text())
        jsonschema.validate({"config": example}, SCHEMA)

    def test_the_readme_has_the_values_that_there_are(self):
        self.assertEqual(readme.README.read_text(), readme.readme(), "run helm/readme.py")

    def test_the_chart_is_for_this_version_of_the_server(self):
        chart = yaml.safe_load((SOURCE / "Chart.yaml").read_text())
        cargo = tomllib.loads((ROOT / "Cargo.toml").read_text())
        self.assertEqual(chart["appVersion"], cargo["workspace"]["package"]["version"])

    def test_what_is_risky_is_said(self):
        for profile, warnings in {"cluster": 1, "everything": 0, "development": 2}.items():
            with self.subTest(profile=profile):
                files = [f"--values={path}" for path in VALUES[profile]]
                done = helm("install", "chat", SOURCE, "--dry-run=client", *files)
                self.assertIn("rookery user add NAME@", done.stdout, done.stderr)
                self.assertEqual(done.stdout.count("WARNING"), warnings)

    def test_notes_warn_of_an_unguarded_update_and_of_too_many_connections(self):
        for argument, warning in {
            "updateGuard.enabled=false": "even while another one is down",
            "autoscaling.connectionsPerPod=50000": "at about 21032 connections",
        }.items():
            with self.subTest(argument):
                self.assertNotIn(warning, notes("bucket"))
                self.assertIn(warning, notes("bucket", f"--set={argument}"))

    def test_values_that_older_releases_lack_have_their_defaults(self):
        # `helm upgrade --reuse-values` renders with the values.yaml of the installed chart.
        added = ["advertise", "updateGuard", "serviceAccount", "service.federation.proxyProtocolFrom"]
        added += ["metrics.prometheusRule.runbookBaseUrl", "networkPolicy.sipFrom", "directories"]
        added += ["enabled", "configCheck", "nameOverride", "commonAnnotations", "patches", "ipFamilyPolicy", "ipFamilies", "assignedIds"]
        added += ["updateStrategy", "minReadySeconds", "revisionHistoryLimit", "startupProbe", "livenessProbe", "readinessProbe"]
        added += ["podSecurityContext", "securityContext", "topologySpreadConstraints", "dnsConfig", "hostAliases", "extraEnvFrom"]
        added += ["backup.keep", "backup.deadlineSeconds", "backup.maxAgeHours", "backup.podLabels", "storeKey.key", "service.xmpp.nodePorts"]
        added += ["changeStoreTo", "autoscaling.cpuPercent", "autoscaling.behavior"]
        absent = [f"--set={it}=null" for it in added]
        for profile in VALUES:
            with self.subTest(profile=profile):
                self.assertEqual(template(profile, *absent).stdout, template(profile).stdout)
                self.assertEqual(notes(profile, *absent), notes(profile))

    def test_a_release_from_before_buckets_for_backups_can_be_upgraded(self):
        absent = "--set=backup.bucket=null,restore=null,storeKey=null"
        for profile in ["alone", "everything"]:
            self.assertEqual(template(profile, absent).stdout, template(profile).stdout)

    def test_a_release_from_before_postgresql_can_be_upgraded(self):
        self.assertEqual(template("cluster", "--set=postgres=null").stdout, template("cluster").stdout)

    def test_the_rollback_values_delay_the_start(self):
        _, spec = pods(render("cluster", f"--values={SOURCE / 'values-rollback.yaml'}"))
        self.assertEqual([it["command"] for it in spec["initContainers"]], [["sleep", "40"]])

    def test_contradictions_are_refused(self):
        for profile, argument, message in [
            ("alone", "config.host=[]", "config.host: name the domains"),
            ("alone", "replicaCount=2", "more than one pod"),
            ("alone", "autoscaling.enabled=true", "more than one pod"),
            ("alone", 'config.store.kind="redis"', "set the Redis addresses"),
            ("alone", 'config.store.kind="postgres"', "a Secret with the connection URL"),
            ("postgres", 'postgres.passwordKey="password"', "a Secret with the connection URL"),
            ("cluster", "clusterTls.certManager=false", "a certificate to trust each other"),
            ("alone", 'ingress.className="nginx"', "source addresses of the Ingress"),
            ("everything", 'service.http.tlsProxiesFrom=["10.0.0.0/8"]', "set only one of them"),
            ("everything", "listeners.https=false", "needs the HTTPS listener"),
            ("alone", "backup.enabled=true", "set the volume for the backups"),
            ("development", 'backup={"enabled": true, "bucket": {"name": "backups"}}', "a backup needs"),
            ("alone", 'restore.from="latest"', "set the volume for the backups"),
            ("everything", 'backup.bucket.name="backups"', "either a bucket or the volume"),
            ("postgres", "backup.uploads=true", "no shared storage for uploads"),
            ("everything", "backup.keep.daily=0", "backup/keep/daily"),
            ("cluster", "config.cluster.failure_timeout_seconds=60", "failure_timeout_seconds"),
            ("alone", "service.xmpp.nodePorts.c2s=30222", "the ports are xmpp-client, xmpps-client"),
            ("development", "service.xmpp.nodePorts.xmpp-client=30222", "a ClusterIP Service has none"),
            ("everything", 'backup.schedules={"every-night": "@daily"}', "every-night"),
            ("cluster", "terminationGracePeriodSeconds=264", "set at least 265"),
            ("alone", "config.shutdown.timeout_seconds=60", "set at least 75"),
            ("alone", "config.archive.max_age=5", "max_age"),
            ("alone", 'serviceAccount.annotations={"role": "chat"}', "set serviceAccount.create"),
            ("cluster", 'advertise="ip"', "advertise"),
            ("alone", "replicaCont=1", "replicaCont"),
            ("alone", 'service.xmpp.typ="ClusterIP"', "typ"),
            ("alone", 'service.xmpp.type="ExternalName"', "service/xmpp/type"),
        ]:
            with self.subTest(argument):
                done = template(profile, f"--set-json={argument}")
                self.assertNotEqual(done.returncode, 0)
                self.assertIn(message, done.stderr)

    def test_the_shutdown_timeout_fits_into_a_short_grace_period(self):
        self.assertIn("timeout_seconds = 20\n", template("alone", "--set=terminationGracePeriodSeconds=35").stdout)
