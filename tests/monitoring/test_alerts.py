"""Each alert fires when it has to, stays silent otherwise, and has its page."""

import re
import subprocess
import tempfile
import unittest
from collections import Counter
from pathlib import Path

import yaml
from promql import Expression
from sources import ALERT_PAGES, RULES, alerts, catalogue, rules

CASES = yaml.safe_load(Path(__file__).with_name("alerts.yaml").read_text())
HEADINGS = ["## Meaning", "## Impact", "## Diagnosis", "## Mitigation"]
#: The series that a case has to name in full.
DEFAULTS = {"job": "xmpp", "instance": "a:9091"}


def name(alert: dict) -> str:
    """The name, with the severity if several alerts have it."""
    several = Counter(each["alert"] for each in alerts())[alert["alert"]] > 1
    return f"{alert['alert']} {alert['labels']['severity']}" if several else alert["alert"]


def series(text: str) -> str:
    """A series with the labels that it lacks."""
    metric, _, labels = text.rstrip("}").partition("{")
    missing = [f'{label}="{value}"' for label, value in DEFAULTS.items() if not re.search(rf"\b{label}=", labels)]
    return f"{metric}{{{','.join(missing + [labels] * bool(labels))}}}"


def inputs(rule: dict) -> list[dict]:
    """The recording rules that a rule reads, directly or through others."""
    names = set(re.findall(r"[\w:]+", rule["expr"]))
    direct = [each for each in rules() if each.get("record") in names and each is not rule]
    return direct + [indirect for each in direct for indirect in inputs(each)]


def case(alert: dict, kind: str) -> dict:
    """A test for promtool."""
    given = CASES[name(alert)]
    wanted = f'alertname="{alert["alert"]}",severity="{alert["labels"]["severity"]}"'
    samples = [{"labels": "{}", "value": 1}] if kind == "fires" else []
    return {
        "name": f"{name(alert)}: {kind}",
        "interval": "1m",
        "input_series": [{"series": series(text), "values": str(values)} for text, values in given[kind].items()],
        "promql_expr_test": [{
            "expr": f'count(ALERTS{{{wanted},alertstate="firing"}})', "eval_time": given["after"], "exp_samples": samples,
        }],
    }


class Alerts(unittest.TestCase):
    maxDiff = None

    def test_each_has_a_case(self):
        self.assertEqual(sorted(CASES), sorted(name(alert) for alert in alerts()))

    def test_cases_have_series_that_exist(self):
        problems = [f"{alert}: {problem}" for alert, given in CASES.items() for kind in ("fires", "silent")
                    for text in given[kind] for problem in Expression(text, catalogue()).check() if "is a counter" not in problem]
        self.assertEqual(problems, [])

    def test_they_fire_when_they_have_to(self):
        with tempfile.TemporaryDirectory() as folder:
            files = []
            for number, alert in enumerate(alerts()):
                # Evaluating all rules for each case would take several times as long.
                needed = [rule for rule in rules() if rule in inputs(alert)] + [alert]
                rule_file = Path(folder, f"rules-{number}.yaml")
                rule_file.write_text(yaml.safe_dump({"groups": [{"name": "needed", "rules": needed}]}))
                tests = [case(alert, kind) for kind in ("fires", "silent")]
                files.append(Path(folder, f"{name(alert)}.yaml"))
                files[-1].write_text(yaml.safe_dump({"rule_files": [str(rule_file)], "evaluation_interval": "1m", "tests": tests}))
            done = subprocess.run(["promtool", "test", "rules", *files], capture_output=True, text=True, check=False)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    def test_their_texts_name_labels_that_they_have(self):
        for alert in alerts():
            labels = set(re.findall(r"\$labels\.(\w+)", str(alert["annotations"])))
            self.assertLessEqual(labels, Expression(alert["expr"], catalogue()).labels, alert["alert"])

    def test_their_texts_name_the_pod_or_else_the_instance(self):
        (rule,) = [alert for alert in alerts() if alert["alert"] == "RookeryRaftStopped"]
        targets = {"rookery-0": {"instance": "10.0.0.1:9091", "pod": "rookery-0"}, "b:9091": {"instance": "b:9091"}}
        given = [{"series": "rookery_raft_fatal{" + ",".join(f'{label}="{value}"' for label, value in labels.items()) + "}", "values": "1"}
                 for labels in targets.values()]
        expected = [{"exp_labels": labels | rule["labels"],
                     "exp_annotations": rule["annotations"] | {"description": f"{shown} cannot write its Raft log."}}
                    for shown, labels in targets.items()]
        test = {"interval": "1m", "input_series": given,
                "alert_rule_test": [{"eval_time": "0m", "alertname": rule["alert"], "exp_alerts": expected}]}
        with tempfile.TemporaryDirectory() as folder:
            path = Path(folder, "test.yaml")
            path.write_text(yaml.safe_dump({"rule_files": [str(each) for each in RULES], "tests": [test]}))
            done = subprocess.run(["promtool", "test", "rules", path], capture_output=True, text=True, check=False)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    def test_they_have_all_that_people_need(self):
        for alert in alerts():
            with self.subTest(alert["alert"]):
                self.assertTrue(alert["alert"].startswith("Rookery"))
                self.assertIn(alert["labels"]["severity"], ("critical", "warning"))
                self.assertEqual(set(alert["annotations"]), {"summary", "description", "runbook_url"})
                self.assertEqual(alert["annotations"]["runbook_url"], f"https://runbooks.example.com/rookery/{alert['alert']}.md")


class Pages(unittest.TestCase):
    def test_each_alert_has_a_page(self):
        pages = {path.stem for path in ALERT_PAGES.glob("*.md")} - {"README"}
        self.assertEqual(pages, {alert["alert"] for alert in alerts()})

    def test_pages_have_their_headings(self):
        for path in ALERT_PAGES.glob("Rookery*.md"):
            with self.subTest(path.name):
                lines = path.read_text().splitlines()
                self.assertEqual(lines[0], f"# {path.stem}")
                self.assertEqual([line for line in lines if line.startswith("## ")], HEADINGS)

    def test_the_index_has_all(self):
        rows = {}
        for alert in alerts():
            severities, _ = rows.setdefault(alert["alert"], ([], alert["annotations"]["summary"]))
            severities.append(alert["labels"]["severity"])
        expected = [f"| [{alert}]({alert}.md) | {', '.join(severities)} | {summary} |" for alert, (severities, summary) in rows.items()]
        found = [line for line in (ALERT_PAGES / "README.md").read_text().splitlines() if line.startswith("| [")]
        self.assertEqual(sorted(found), sorted(expected))


if __name__ == "__main__":
    unittest.main()
