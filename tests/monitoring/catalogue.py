"""The metrics that a server has, as `rookery metrics list` tells them, and those that the recording rules add."""

import json
import subprocess
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from pykit.programs import rookery

ROOT = Path(__file__).resolve().parents[2]
#: Labels that Prometheus gives to everything that it scrapes, or that its configuration adds.
TARGET_LABELS = {"namespace", "job", "instance", "pod"}
STEPS = ["login", "message", "room", "upload"]


@dataclass
class Metric:
    """A name that an expression may hold. A label without values may have any."""

    kind: str
    labels: dict[str, list[str]]


class Catalogue:
    """All names that expressions may hold."""

    def __init__(self, listed: list[dict]):
        self.of_server = {each["name"]: Metric(each["type"], each["labels"]) for each in listed}
        alerts = {"alertname": [], "alertstate": [], "severity": []}
        self.others = {"up": Metric("gauge", {}), "ALERTS": Metric("gauge", alerts),
                       # Recorded by the chart, or by the operator.
                       "job:rookery_nodes:expected": Metric("gauge", {}),
                       "job:rookery_backup_max_age:seconds": Metric("gauge", {}),
                       # Exported by `rookery check probe`.
                       "rookery_probe_success": Metric("gauge", {"step": STEPS}),
                       "rookery_probe_steps_total": Metric("counter", {"step": STEPS, "result": ["ok", "failed"]}),
                       "rookery_probe_duration_seconds_bucket": Metric("counter", {"step": STEPS, "le": []}),
                       "rookery_probe_last_round_timestamp_seconds": Metric("gauge", {})}

    def add(self, name: str, labels: set[str]) -> None:
        """Adds what a recording rule makes."""
        self.others[name] = Metric("gauge", {label: [] for label in labels})

    def find(self, name: str) -> Metric | None:
        """The metric of this name, which may be a part of a histogram."""
        known = self.of_server.get(name) or self.others.get(name)
        base, _, part = name.rpartition("_")
        histogram = self.of_server.get(base)
        if known or part not in ("bucket", "count", "sum") or histogram is None or histogram.kind != "histogram":
            return known
        return Metric("counter", {**histogram.labels, "le": []} if part == "bucket" else histogram.labels)

    def base(self, name: str) -> str:
        """The name by which the server lists a metric."""
        return name if name in self.of_server else name.rpartition("_")[0]


@cache
def listed() -> list[dict]:
    """What the server lists."""
    output = subprocess.run([rookery(), "metrics", "list", "--format", "json"], check=True, capture_output=True).stdout
    return json.loads(output)
