"""Where expressions stand: rules, dashboards and documents."""

import json
import re
from dataclasses import dataclass
from functools import cache
from pathlib import Path

import yaml
from catalogue import ROOT, Catalogue, listed
from promql import Expression

RULES = tuple(sorted((ROOT / "helm/rookery/rules").glob("*.yaml")))
DASHBOARDS = sorted((ROOT / "helm/rookery/dashboards").glob("*.json"))
DOCUMENTS = sorted(set((ROOT / "docs/operations").rglob("*.md")) - {ROOT / "docs/operations/metrics.md"} | {ROOT / "CHANGELOG.md"})
ALERT_PAGES = ROOT / "docs/operations/alerts"
#: In documents: code that has the name of a metric in it.
CODE = re.compile(r"`([^`]*\b(?:rookery|process)_[a-z0-9_]*[a-z0-9]\b[^`]*)`")
VARIABLES = {"$__rate_interval": "5m", "$__range": "1d"}


@dataclass
class Found:
    """An expression, and where it stands."""

    place: str
    text: str

    def is_mention(self) -> bool:
        """Whether it only names a metric, as documents do."""
        return re.fullmatch(r"[\w:]+(\{.*\})?", self.text) is not None


@cache
def rules(paths: tuple[Path, ...] = RULES) -> list[dict]:
    """The rules in these files, recording and alerting."""
    return [rule for path in paths for group in yaml.safe_load(path.read_text())["groups"] for rule in group["rules"]]


def alerts(paths: tuple[Path, ...] = RULES) -> list[dict]:
    return [rule for rule in rules(paths) if "alert" in rule]


@cache
def catalogue() -> Catalogue:
    """The metrics of the server and what the rules record."""
    known = Catalogue(listed())
    for rule in rules():
        if "record" in rule:
            known.add(rule["record"], Expression(rule["expr"], known).labels)
    return known


def in_rules() -> list[Found]:
    return [Found(rule.get("alert") or rule["record"], rule["expr"]) for rule in rules()]


def panels() -> list[tuple[str, dict]]:
    """All panels that are no rows, with their dashboards."""
    found = []
    for path in DASHBOARDS:
        for panel in json.loads(path.read_text())["panels"]:
            # A folded row has its panels inside.
            found += [(path.stem, each) for each in (panel["panels"] if panel["type"] == "row" else [panel])]
    return found


def in_dashboards() -> list[Found]:
    found = []
    for dashboard, panel in panels():
        for target in panel["targets"]:
            text = target["expr"]
            for variable, value in VARIABLES.items():
                text = text.replace(variable, value)
            found.append(Found(f"{dashboard}: {panel['title']}", text))
    return found


def in_document(path: Path) -> list[Found]:
    found = []
    for number, line in enumerate(path.read_text().splitlines(), 1):
        if line.startswith("|"):
            line = line.replace(r"\|", "|")
        found += [Found(f"{path.relative_to(ROOT)}:{number}", text) for text in CODE.findall(line)]
    return found


def in_documents() -> list[Found]:
    return [found for path in DOCUMENTS for found in in_document(path)]
