"""The probe's Deployment, and how Prometheus finds it."""

import subprocess
import unittest

from chart import of_kind, render, template
from pykit.programs import rookery

ON = ("--set=probe.enabled=true", "--set=probe.accountsSecret=accounts")


class Probe(unittest.TestCase):
    def test_it_is_off_by_default_and_needs_accounts(self):
        self.assertEqual(of_kind(render("postgres"), "Deployment"), [])
        self.assertIn("probe.accountsSecret", template("postgres", ON[0]).stderr)

    def test_the_binary_knows_its_arguments(self):
        more = ("--set=probe.server=xmpp.example.org:5222", "--set=probe.args={--skip=upload}")
        (deployment,) = of_kind(render("postgres", *ON, *more), "Deployment")
        pod = deployment["spec"]["template"]["spec"]
        self.assertEqual(pod["restartPolicy"], "Always")
        done = subprocess.run([rookery(), *pod["containers"][0]["args"]], capture_output=True, text=True, check=False)
        self.assertIn("/etc/rookery/accounts/accounts", done.stderr)
        self.assertNotIn("Usage", done.stderr)

    def test_no_service_selects_it_and_its_metrics_get_the_servers_job(self):
        objects = render("postgres", *ON, "--set=metrics.podMonitor.enabled=true")
        (deployment,) = of_kind(objects, "Deployment")
        labels = deployment["spec"]["template"]["metadata"]["labels"].items()
        self.assertFalse([it for it in of_kind(objects, "Service") if it["spec"]["selector"].items() <= labels])
        monitors = {
            it["spec"]["selector"]["matchLabels"].items() <= labels: it for it in of_kind(objects, "PodMonitor")
        }
        (own,), (servers,) = (monitors[it]["spec"]["podMetricsEndpoints"] for it in (True, False))
        self.assertEqual(own["metricRelabelings"], servers["relabelings"])


if __name__ == "__main__":
    unittest.main()
