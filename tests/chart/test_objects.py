"""What Kubernetes gets: it is valid, restricted, and nothing is open that should not be."""

import json
import unittest

import kubernetes_validate
import yaml

from chart import CHART, DASHBOARD, RULE, SOURCE, VALUES, all_pods, helm, network_policy, of_kind, pods, render, render_hooks, template

KUBERNETES = ["1.30", "1.33", "1.37"]
# Kinds that operators bring along, which the schemas of Kubernetes do not know.
CUSTOM = {"Certificate", "Issuer", "PodMonitor", "PrometheusRule", "ScaledObject", "TCPRoute", "TLSRoute"}
PUBLIC_PORTS = [5222, 5223, 443, 5280, 5269]
PRIVATE_PORTS = {5347, 7280, 9091}


class Objects(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.profiles = {name: render(name) for name in VALUES}

    def test_lint_finds_nothing(self):
        for name, files in {"nothing": [], **VALUES}.items():
            with self.subTest(profile=name):
                done = helm("lint", "--strict", CHART, *[f"--values={path}" for path in files])
                self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    def test_kubernetes_knows_every_field(self):
        for name, objects in self.profiles.items():
            with self.subTest(profile=name):
                for it in objects + render_hooks(name):
                    if it["kind"] in CUSTOM:
                        continue
                    for version in KUBERNETES:
                        kubernetes_validate.validate(it, version, strict=True)

    def test_rendering_again_gives_the_same(self):
        for name in VALUES:
            with self.subTest(profile=name):
                self.assertEqual(template(name).stdout, template(name).stdout)

    def test_names_are_unique_and_short_enough(self):
        release = "a-release-with-a-name-as-long-as-helm-lets-it-be-1234"
        for name in VALUES:
            with self.subTest(profile=name):
                objects = render(name, release=release) + render_hooks(name, release=release)
                names = [(it["kind"], it["metadata"]["name"]) for it in objects]
                self.assertEqual(len(names), len(set(names)))
                # The names of admission policies include the namespace, and may have 253 characters.
                self.assertLessEqual(max(len(name) for kind, name in names if "AdmissionPolicy" not in kind), 63)
                # Kubernetes adds a hash of ten characters and a dash for a label.
                workload, _ = pods(objects)
                self.assertLessEqual(len(workload["metadata"]["name"]), 52)

    def test_selectors_match_the_pods(self):
        for name, objects in self.profiles.items():
            with self.subTest(profile=name):
                workload, spec = pods(objects)
                labels = workload["spec"]["template"]["metadata"]["labels"].items()
                selectors = [it["spec"]["selector"] for it in of_kind(objects, "Service")]
                selectors += [
                    it["spec"]["selector"]["matchLabels"]
                    for it in of_kind(objects, "StatefulSet", "PodDisruptionBudget", "PodMonitor")
                ]
                selectors += [network_policy(objects)["spec"]["podSelector"]["matchLabels"]]
                selectors += [it["labelSelector"]["matchLabels"] for it in spec["topologySpreadConstraints"]]
                for probe in of_kind(objects, "Deployment"):
                    own = probe["spec"]["template"]["metadata"]["labels"].items()
                    self.assertLessEqual(probe["spec"]["selector"]["matchLabels"].items(), own)
                    # Only the probe's PodMonitor selects its pod, and it selects no server.
                    (monitor,) = [it for it in selectors if it.items() <= own]
                    self.assertFalse(monitor.items() <= labels)
                    selectors.remove(monitor)
                for selector in selectors:
                    self.assertTrue(selector and selector.items() <= labels, selector)

    def test_pods_are_restricted(self):
        for name, objects in self.profiles.items():
            with self.subTest(profile=name):
                for spec in all_pods(objects + render_hooks(name)):
                    self.check_restricted(spec)

    def check_restricted(self, spec):
        self.assertFalse(spec["automountServiceAccountToken"])
        self.assertFalse(spec["enableServiceLinks"])
        self.assertFalse({"hostNetwork", "hostPID", "hostIPC"} & spec.keys())
        self.assertEqual(spec["securityContext"]["seccompProfile"], {"type": "RuntimeDefault"})
        self.assertTrue(spec["securityContext"]["runAsNonRoot"])
        self.assertEqual(spec["securityContext"]["runAsUser"], 10001)
        for container in spec["containers"]:
            context = container["securityContext"]
            self.assertEqual(context["capabilities"], {"drop": ["ALL"]})
            self.assertFalse(context["allowPrivilegeEscalation"])
            self.assertTrue(context["readOnlyRootFilesystem"])

    def test_private_ports_are_in_no_public_service(self):
        for name, objects in self.profiles.items():
            with self.subTest(profile=name):
                _, spec = pods(objects)
                ports = {it["name"]: it["containerPort"] for it in spec["containers"][0]["ports"]}
                for service in of_kind(objects, "Service"):
                    targets = {ports.get(it["targetPort"]) or int(it["targetPort"]) for it in service["spec"].get("ports", [])}
                    if service["metadata"]["name"].endswith(("-xmpp", "-http", "-federation", "-sip")):
                        self.assertFalse(targets & PRIVATE_PORTS)
                    else:
                        self.assertEqual(service["spec"].get("type", "ClusterIP"), "ClusterIP")
                        self.assertLessEqual(targets, PRIVATE_PORTS)

    def test_only_clients_come_from_everywhere(self):
        for name, objects in self.profiles.items():
            with self.subTest(profile=name):
                policy = network_policy(objects)
                for rule in policy["spec"]["ingress"]:
                    self.assertTrue(rule["ports"])
                    if not rule.get("from"):
                        (port,) = rule["ports"]
                        self.assertIn(port["port"], PUBLIC_PORTS)

    def test_nobody_is_no_everybody(self):
        arguments = ["--set-json=networkPolicy.opsFrom=[]", "--set-json=networkPolicy.componentFrom=[]"]
        policy = network_policy(render("everything", *arguments))
        ports = [port["port"] for rule in policy["spec"]["ingress"] for port in rule["ports"]]
        self.assertEqual(ports, [5222, 5223, 443, 5269, 5060, 5060, 5061, 7280])

    def test_pods_reach_the_collector_of_traces(self):
        for endpoint, port in {"http://tempo:4318": 4318, "https://192.0.2.7": 443}.items():
            arguments = ["--set=config.tracing.enabled=true", f"--set=config.tracing.endpoint={endpoint}"]
            policy = network_policy(render("everything", *arguments))
            self.assertEqual({"ports": [{"port": port}]}, policy["spec"]["egress"][-1])

    def test_pods_are_evicted_one_after_the_other(self):
        for name, objects in self.profiles.items():
            with self.subTest(profile=name):
                (budget,) = of_kind(objects, "PodDisruptionBudget")
                self.assertEqual(budget["spec"]["maxUnavailable"], 1)

    def test_mounts_have_volumes(self):
        for name, objects in self.profiles.items():
            with self.subTest(profile=name):
                workload, server = pods(objects)
                claims = [it["metadata"]["name"] for it in workload["spec"].get("volumeClaimTemplates", [])]
                for spec in all_pods(objects + render_hooks(name)):
                    volumes = [it["name"] for it in spec["volumes"]] + (claims if spec == server else [])
                    mounts = [it["name"] for it in spec["containers"][0]["volumeMounts"]]
                    self.assertEqual(sorted(volumes), sorted(mounts))

    def test_backups_of_the_embedded_store_read_the_volume_of_the_pod_beside_it(self):
        objects = render("alone", "--set=backup.enabled=true,backup.bucket.name=backups")
        workload, server = pods(objects)
        first = f"{workload['metadata']['name']}-0"
        jobs = of_kind(objects, "CronJob")
        self.assertEqual([it["metadata"]["name"].rsplit("-", 1)[1] for it in jobs], ["daily", "monthly", "weekly"])
        for job in jobs:
            template = job["spec"]["jobTemplate"]["spec"]["template"]
            (apart,) = template["spec"]["affinity"]["podAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
            self.assertEqual(apart["labelSelector"]["matchLabels"], {"statefulset.kubernetes.io/pod-name": first})
            claims = [it["persistentVolumeClaim"]["claimName"] for it in template["spec"]["volumes"] if it["name"] == "data"]
            self.assertEqual(claims, [f"data-{first}"])
            for service in of_kind(objects, "Service"):
                self.assertFalse(service["spec"]["selector"].items() <= template["metadata"]["labels"].items())

    def test_an_ingress_leads_to_http_without_tls(self):
        objects = self.profiles["bucket"]
        _, spec = pods(objects)
        (ingress,) = of_kind(objects, "Ingress")
        backend = ingress["spec"]["rules"][0]["http"]["paths"][0]["backend"]["service"]
        (service,) = [it for it in of_kind(objects, "Service") if it["metadata"]["name"] == backend["name"]]
        targets = {it["name"]: it["targetPort"] for it in service["spec"]["ports"]}
        ports = {it["name"]: it["containerPort"] for it in spec["containers"][0]["ports"]}
        self.assertEqual(ports[targets[backend["port"]["name"]]], 5280)
        self.assertNotIn(443, ports.values())

    def test_routes_lead_to_services(self):
        objects = self.profiles["everything"]
        services = {
            (it["metadata"]["name"], port["port"])
            for it in of_kind(objects, "Service")
            for port in it["spec"].get("ports", [])
        }
        routes = of_kind(objects, "TCPRoute", "TLSRoute")
        self.assertEqual(len(routes), 3)
        for route in routes:
            (backend,) = route["spec"]["rules"][0]["backendRefs"]
            self.assertIn((backend["name"], backend["port"]), services)

    def test_routes_have_the_newest_version_that_is_served(self):
        for served, wanted in [
            ([], ["v1", "v1", "v1"]),
            (["v1/TCPRoute", "v1alpha2/TCPRoute", "v1/TLSRoute", "v1alpha2/TLSRoute"], ["v1", "v1", "v1"]),
            (["v1alpha2/TCPRoute", "v1/TLSRoute"], ["v1alpha2", "v1", "v1"]),
            (["v1alpha2/TCPRoute", "v1alpha2/TLSRoute", "v1alpha3/TLSRoute"], ["v1alpha2", "v1alpha3", "v1alpha3"]),
            (["v1/Gateway", "v1alpha2/TCPRoute", "v1alpha2/TLSRoute"], ["v1alpha2", "v1alpha2", "v1alpha2"]),
        ]:
            with self.subTest(served=served):
                objects = render("everything", *[f"--api-versions=gateway.networking.k8s.io/{it}" for it in served])
                routes = of_kind(objects, "TCPRoute") + of_kind(objects, "TLSRoute")
                self.assertEqual([it["apiVersion"].split("/")[1] for it in routes], wanted)

    def test_a_wildcard_name_renders(self):
        wildcard = '--set-json=tls.dnsNames=["*.example.org"]'
        (ingress,) = of_kind(render("bucket", wildcard), "Ingress")
        self.assertEqual([it["host"] for it in ingress["spec"]["rules"]], ["example.org", "*.example.org"])
        for route in of_kind(render("everything", wildcard), "TLSRoute"):
            self.assertIn("*.example.org", route["spec"]["hostnames"])

    def test_names_that_look_like_numbers_stay_text(self):
        values = ["fullnameOverride", "serviceAccountName", "priorityClassName", "persistence.storageClass", "persistence.size"]
        values += ["tls.existingSecret", "clusterTls.existingSecret", "redis.existingSecret", "uploads.bucketSecret"]
        values += ["uploads.existingClaim", "ingress.className", "service.xmpp.loadBalancerClass", "config.host[0].name"]
        values += ["tests.accountsSecret", "tests.caKey", "config.cluster.tls.name", "storeKey.existingSecret", "restore.from"]
        arguments = ["--namespace=4711", "--set=serviceAccount.create=true", "--set=backup.enabled=true"]
        arguments += ["--set=backup.destination.emptyDir.medium=Memory", *[f"--set-string={it}=4711" for it in values]]
        # Without the Secrets, the chart renders Certificates.
        for more in [[], ["--set-string=tls.existingSecret=,clusterTls.existingSecret=,tls.issuerRef.name=issuer"]]:
            done = template("bucket", *arguments, *more, release="4711")
            self.assertEqual(done.returncode, 0, done.stderr)
            for it in filter(None, yaml.safe_load_all(done.stdout)):
                self.assertNotRegex(json.dumps(it), r"[ \[]4711[,}\]]")

    def test_the_autoscaling_target_fits_the_memory(self):
        for profile, arguments, wanted in [
            ("bucket", [], "12000"),
            ("bucket", ["--set=resources.limits.memory=512Mi"], "5200"),
            ("bucket", ["--set=resources.limits.memory=1.5G"], "17300"),
            ("bucket", ["--set=resources.limits=null"], "50000"),
            ("bucket", ["--set=autoscaling.connectionsPerPod=1000000"], "1000000"),
            ("cluster", ["--set=autoscaling.enabled=true"], "50000"),
        ]:
            with self.subTest(profile=profile, arguments=arguments):
                (scaler,) = of_kind(render(profile, *arguments), "HorizontalPodAutoscaler")
                self.assertEqual(scaler["spec"]["metrics"][0]["pods"]["target"]["averageValue"], wanted)
        (scaler,) = of_kind(render("everything"), "ScaledObject")
        self.assertEqual(scaler["spec"]["triggers"][0]["metadata"]["threshold"], "12000")

    def test_rules_and_dashboards_pass_unchanged(self):
        text = template("everything").stdout
        for line in (RULE + DASHBOARD).splitlines():
            self.assertIn(line, text)
        objects = self.profiles["everything"]
        rules = {it["metadata"]["name"]: it["spec"] for it in of_kind(objects, "PrometheusRule")}
        self.assertEqual(rules["chat-rookery-sample"]["groups"][0]["name"], "sample")
        maps = {it["metadata"]["name"]: it for it in of_kind(objects, "ConfigMap")}
        dashboard = maps["chat-rookery-dashboard-sample"]
        self.assertEqual(json.loads(dashboard["data"]["sample.json"])["title"], "Sample")
        self.assertEqual(dashboard["metadata"]["labels"]["grafana_dashboard"], "1")

    def test_the_chart_renders_as_it_is(self):
        self.assertTrue(render("everything", chart=SOURCE))
