"""Prints the table of steps, and the diagnostics of a failure."""

from contextlib import suppress
from pathlib import Path

from cluster.stores import STORES
from commands import Failure, attempt
from release import Release
from steps import Step

TAIL_LINES = 25
MAX_ANOMALIES = 20
COUNTS = ("acknowledged", "lost", "duplicated", "redelivered", "reordered", "bounced", "resumed", "failed_resumptions")


def print_table(steps: list[Step]) -> None:
    header = ["scenario", "step", "result", "seconds", "start to ready", "longest pause"]
    rows = [header + [name.replace("_", " ") for name in COUNTS], *map(_row, steps)]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    print()
    for row in rows:
        print("  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip())
    print(flush=True)


def print_clients(step: Step) -> None:
    if step.tally:
        _section("disconnects of the clients", "\n".join(f"{n} x {why}" for why, n in step.tally.disconnects.items()))
        _section("first anomalies", "\n".join(step.tally.anomalies[:MAX_ANOMALIES]))


def print_cluster(release: Release | None, logs: Path) -> None:
    _section("nodes", _kubectl("get", "nodes"))
    _section("pods", _kubectl("get", "pods", "--all-namespaces", "--output=wide"))
    if release is None:
        _section("events", _tail(_kubectl("get", "events", "--all-namespaces", "--sort-by=.lastTimestamp")))
        for store in STORES:
            _section(
                f"logs of {store}", _kubectl(f"--namespace={store}", "logs", f"--selector=app={store}", "--prefix")
            )
        for path in sorted(logs.glob("*.log")):
            _section(path.name, _tail(path.read_text(errors="replace"), 5))
        return
    namespace = f"--namespace={release.namespace}"
    _section("events", _tail(_kubectl(namespace, "get", "events", "--sort-by=.lastTimestamp")))
    with suppress(Failure):
        for pod in release.kubectl("get", "pods", "--output=name").split():
            _section(f"log of {pod}", _kubectl(namespace, "logs", pod, f"--tail={TAIL_LINES}"))
        for pod in release.pods():
            status = _kubectl(namespace, "exec", pod, "--", "rookery", "cluster", "status")
            _section(f"cluster status on {pod}", status)


def _row(step: Step) -> list[str]:
    to_ready = " ".join(f"{seconds:.0f}" for seconds in step.seconds_to_ready) or "-"
    row = [step.scenario, step.name, "FAILED" if step.problems else "ok", f"{step.seconds:.0f}", to_ready]
    if step.tally is None:
        return row + ["-"] * (1 + len(COUNTS))
    return [*row, f"{step.tally.longest_pause:.1f}", *(str(getattr(step.tally, name)) for name in COUNTS)]


def _kubectl(*arguments: str) -> str:
    try:
        result = attempt("kubectl", *arguments, timeout=15)
    except Failure as failure:
        return str(failure)
    return result.stdout + result.stderr


def _tail(text: str, lines: int = TAIL_LINES) -> str:
    return "\n".join(text.splitlines()[-lines:])


def _section(title: str, text: str) -> None:
    print(f"--- {title}\n{text.rstrip()}", flush=True)
