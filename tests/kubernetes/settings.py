"""Paths and options of one run of the suite."""

from dataclasses import dataclass
from pathlib import Path

SUITE = Path(__file__).resolve().parent
REPOSITORY = SUITE.parent.parent
CHART = REPOSITORY / "helm/rookery"
TOOLS = REPOSITORY / "target/kubernetes"


@dataclass(frozen=True)
class Settings:
    """What `run.py` passes to `suite.py`, which runs in the sandbox."""

    plan: dict[str, list[str]]
    """The scenarios to run on each store."""
    parallel: bool
    repeat: int
    clients: int
    helm_values: list[str]
    state: Path
    logs: Path

    @property
    def images(self) -> Path:
        return self.state / "images"

    @property
    def volumes(self) -> Path:
        return self.state / "volumes"

    @property
    def previous_chart(self) -> Path:
        return self.state / "previous/helm/rookery"
