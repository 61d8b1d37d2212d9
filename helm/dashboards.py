#!/usr/bin/env python3
"""Makes the dashboards for Grafana in `helm/rookery/dashboards` from `helm/dashboards.yaml`.

It needs PyYAML. Run it after each change of that file.
"""

import json
import re
from pathlib import Path

import yaml

HERE = Path(__file__).resolve().parent
OUTPUT = HERE / "rookery/dashboards"
DATASOURCE = {"type": "prometheus", "uid": "${datasource}"}
#: Width and height of a panel; a dashboard is 24 wide.
SIZES = {"stat": (4, 4), "timeseries": (8, 8)}
COLORS = {"warning": "orange", "critical": "red"}
#: A step of Grafana includes its value. Added to a limit, this excludes the limit itself.
EPSILON = 1e-6
METRIC = re.compile(r"(?<![\w:])((?:job:|instance:)?rookery_\w+(?::\w+)?|process_\w+|ALERTS)(?:\{(.*?)\})?")


def choose(expression: str, whole_job: bool) -> str:
    """Adds what was chosen in Grafana to each metric."""
    def selector(match: re.Match) -> str:
        name, matchers = match.groups()
        chosen = ['job="$job"']
        # Alerts and values of a whole job have no instance.
        if not whole_job and not name.startswith(("job:", "ALERTS")):
            chosen.append('instance=~"$instance"')
        return f"{name}{{{','.join([*chosen, *([matchers] if matchers else [])])}}}"
    return METRIC.sub(selector, expression)


def steps(thresholds: dict[str, str]) -> list[dict]:
    """Converts conditions such as `warning: '> 0.8'` into Grafana's ascending steps."""
    limits = []
    for severity, color in COLORS.items():
        if severity in thresholds:
            operator, limit = thresholds[severity].split()
            limits.append((operator, float(limit) + (EPSILON if operator in (">", "<=") else 0), color))
    values, colors = [value for _, value, _ in limits], ["green", *(color for _, _, color in limits)]
    if limits[0][0].startswith("<"):
        values, colors = values[::-1], colors[::-1]
    return [{"color": color, "value": value} for color, value in zip(colors, [None, *values], strict=True)]


def panel(number: int, source: dict, x: int, y: int) -> dict:
    kind = source.get("kind", "timeseries")
    width, height = SIZES[kind]
    made = {
        "id": number,
        "type": kind,
        "title": source["title"],
        "description": source["question"],
        "datasource": DATASOURCE,
        "gridPos": {"x": x, "y": y, "w": width, "h": height},
        "fieldConfig": {"defaults": {"unit": source["unit"], "noValue": "none"}, "overrides": []},
        "targets": [
            {"refId": chr(ord("A") + index), "datasource": DATASOURCE, "expr": choose(expression, source.get("whole_job", False)),
             "legendFormat": legend}
            for index, (legend, expression) in enumerate(source["queries"].items())
        ],
    }
    if kind == "timeseries":
        made["options"] = {"legend": {"displayMode": "list", "placement": "bottom"}, "tooltip": {"mode": "multi", "sort": "desc"}}
    defaults = made["fieldConfig"]["defaults"]
    if "thresholds" in source:
        defaults["thresholds"] = {"mode": "absolute", "steps": steps(source["thresholds"])}
        if kind == "timeseries":
            defaults["custom"] = {"thresholdsStyle": {"mode": "line+area"}}
    elif kind == "stat":
        # Grafana's default is green, and red from 80 on.
        defaults["color"] = {"mode": "fixed", "fixedColor": "text"}
    if kind == "stat":
        # A range query would keep showing the last value from before an outage.
        for target in made["targets"]:
            target.update(instant=True, range=False)
    return made


def panels(rows: dict[str, list[dict]], folded: bool) -> list[dict]:
    """Puts the panels of each row beside and below each other. Folded rows ask for nothing until somebody opens them."""
    made, number, y = [], 0, 0
    for title, sources in rows.items():
        number += 1
        row = {"id": number, "type": "row", "title": title, "collapsed": folded and bool(made), "panels": [],
               "gridPos": {"x": 0, "y": y, "w": 24, "h": 1}}
        x, y, height, inside = 0, y + 1, 0, []
        for source in sources:
            width, own_height = SIZES[source.get("kind", "timeseries")]
            if x + width > 24 or height not in (0, own_height):
                x, y = 0, y + height
            number += 1
            inside.append(panel(number, source, x, y))
            x, height = x + width, own_height
        y += height
        # Grafana wants the panels of a folded row inside of it, and those of an open one behind it.
        if row["collapsed"]:
            row["panels"] = inside
            made.append(row)
        else:
            made += [row, *inside]
    return made


def variable(name: str, query: str, **more: object) -> dict:
    return {"name": name, "type": "query", "datasource": DATASOURCE, "query": query, "definition": query, "refresh": 2, "sort": 1,
            **more}


def dashboard(name: str, source: dict) -> dict:
    return {
        "uid": f"rookery-{name}",
        "title": source["title"],
        "tags": ["rookery"],
        "schemaVersion": 36,
        "editable": True,
        "refresh": "30s",
        "time": {"from": "now-3h", "to": "now"},
        "links": [{"type": "dashboards", "title": "Rookery", "tags": ["rookery"], "includeVars": True, "keepTime": True,
                   "asDropdown": False}],
        "templating": {"list": [
            {"name": "datasource", "type": "datasource", "query": "prometheus"},
            # The recorded series keeps a job selectable while it has no pods.
            variable("job", 'label_values({__name__=~"rookery_build_info|job:rookery_deployment:info"}, job)'),
            variable("instance", 'label_values(rookery_build_info{job="$job"}, instance)',
                     multi=True, includeAll=True, allValue=".*", current={"text": ["All"], "value": ["$__all"]}),
        ]},
        "panels": panels(source["rows"], source.get("folded", False)),
    }


def files() -> dict[Path, str]:
    """All files with what belongs into them."""
    sources = yaml.safe_load((HERE / "dashboards.yaml").read_text())
    return {OUTPUT / f"{name}.json": json.dumps(dashboard(name, source), indent=2) + "\n" for name, source in sources.items()}


if __name__ == "__main__":
    for path, text in files().items():
        path.write_text(text)
