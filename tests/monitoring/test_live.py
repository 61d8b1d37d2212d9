"""A real Prometheus gets an answer to every question from real servers, and no alert fires while they are well."""

import math
import unittest

from live import Probe, Prometheus, cluster, server, talk
from promql import Expression
from pykit.postgres import Postgres
from pykit.processes import wait_for
from sources import catalogue, in_dashboards, in_documents, in_rules, rules

COMPONENT = '[[component]]\nname = "irc.example.org"\nsecret = "only for this test"\n'

#: Panels that show nothing while all is well, or before there is a snapshot or a backup.
QUIET = {"overview: Alerts", "node: Failing readiness gates", "cluster: Unreachable nodes", "cluster: Drain deadline", "cluster: Snapshot age",
         "overview: Time since the store went back", "overview: Backup age"}
#: Alerts whose condition holds on a machine that is merely busy.
NEED_A_FAST_MACHINE = "RookeryMessagesSlow|RookeryOverloaded|RookeryNodeSlow|RookeryAtCapacity|RookeryProbesLost"


class Live(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        alone = cls.enterClassContext(server(COMPONENT))
        nodes = cls.enterClassContext(cluster(cls.enterClassContext(Postgres()))).nodes
        cls.setup = Prometheus()
        cls.addClassCleanup(cls.setup.close)
        probe = cls.enterClassContext(Probe(alone, alone.address("c2s")))
        cls.setup.watch({"alone": [alone], "cluster": nodes}, {"alone": probe})
        talk(alone)
        talk(nodes[0])
        wait_for(lambda: cls.setup.ask('ALERTS{alertname="RookeryServiceDegraded"}'), "the absent component to count as a fault")
        cls.setup.freeze()

    def test_all_rules_and_documents_get_an_answer(self):
        for found in in_rules() + in_documents():
            if "…" not in found.text:
                with self.subTest(found.place):
                    self.setup.ask(found.text)

    def test_all_panels_show_something(self):
        empty = set()
        for found in in_dashboards():
            chosen = [found.text.replace("$job", job).replace("$instance", ".*") for job in ("alone", "cluster")]
            if not any([self.setup.ask(text) for text in chosen]):
                empty.add(found.place)
        self.assertEqual(empty, QUIET)

    def test_all_series_that_are_asked_for_exist(self):
        missing = set()
        for found in in_rules() + in_dashboards():
            for selector in Expression(found.text, catalogue()).selectors:
                fixed = [f'{label}{sign}"{value}"' for label, sign, value in selector.matchers if not value.startswith("$")]
                series = f"{selector.name}{{{','.join(fixed)}}}"
                if selector.name != "ALERTS" and not self.setup.ask(series):
                    missing.add(series)
        self.assertEqual(missing, set())

    def test_the_rules_tell_how_logins_and_messages_are(self):
        for record in ("job:rookery_logins_failed:ratio5m", "job:rookery_messages_slow:ratio5m"):
            values = {each["metric"]["job"]: float(each["value"][1]) for each in self.setup.ask(record)}
            self.assertEqual(set(values), {"alone", "cluster"})
            self.assertFalse(any(math.isnan(value) for value in values.values()), values)
        self.assertTrue(all(self.setup.ask(rule["record"]) for rule in rules() if "record" in rule))

    def test_the_rules_count_the_serving_nodes(self):
        values = {each["metric"]["job"]: each["value"][1] for each in self.setup.ask("job:rookery_nodes:serving")}
        self.assertEqual(values, {"alone": "1", "cluster": "3"})

    def test_no_alert_fires(self):
        self.assertEqual(self.setup.ask('ALERTS{alertstate="firing"}'), [])

    def test_only_the_absent_component_has_an_alert_pending(self):
        # Most alerts wait for minutes, so they could not fire during this test.
        pending = self.setup.ask(f'ALERTS{{alertstate="pending",alertname!~"{NEED_A_FAST_MACHINE}"}}')
        self.assertEqual({(each["metric"]["alertname"], each["metric"]["job"]) for each in pending},
                         {("RookeryComponentAway", "alone"), ("RookeryServiceDegraded", "alone")})


if __name__ == "__main__":
    unittest.main()
