"""The runner of the Python suites. A suite passes only if it ran tests, and all of them passed: a skip fails it."""

import argparse
import os
import sys
import time
import unittest
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from multiprocessing.connection import wait
from pathlib import Path

from pykit import namespaces, programs
from pykit.worker import Report, Worker

SLOWEST_TESTS = 5

Classes = dict[str, list[unittest.TestCase]]


@dataclass(frozen=True)
class Suite:
    directory: Path
    #: Programs that must be on the PATH.
    programs: Sequence[str] = ()
    #: Further requirements. Each raises `Missing` if it is not met.
    checks: Sequence[Callable[[], object]] = ()
    #: The number of test classes that run at the same time.
    jobs: int = 1
    #: Classes (`module.Class`) that start first, because they take longest.
    slow_classes: Sequence[str] = ()
    #: Whether each class gets a network of its own, with only loopback.
    private_network: bool = False
    #: Whether the suite needs the machine's root. A user namespace has only one user id.
    real_root: bool = False


def main(suite: Suite) -> int:
    """Runs a suite with the options on the command line, and returns the exit code."""
    arguments = _parse_arguments(suite)
    name = suite.directory.name
    programs.extend_path()
    if missing := _unmet_requirements(suite):
        print(*(f"{name}: FAILED: {message}" for message in missing), sep="\n", file=sys.stderr)
        return 1
    # The server is built by now, and the tests talk only to this machine.
    os.environ["no_proxy"] = "*"
    if suite.private_network:
        namespaces.restart_inside(suite.real_root)

    started = time.monotonic()
    reports = []
    for report in _run(_discover(suite, arguments.patterns), arguments.jobs, suite.private_network):
        _print_class(name, report, arguments.verbose)
        reports.append(report)
    return 0 if _print_summary(name, reports, time.monotonic() - started) else 1


def _parse_arguments(suite: Suite) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=sys.modules["__main__"].__doc__,
        epilog="The variable ROOKERY names the server binary. Without it, the server is built first.",
    )
    add = parser.add_argument
    add("-k", dest="patterns", action="append", default=[], metavar="TEXT", help="run only tests with TEXT in their id")
    add("-j", "--jobs", type=int, default=suite.jobs, help="test classes that run at the same time (%(default)s)")
    add("-v", "--verbose", action="store_true", help="list every test with its duration")
    arguments = parser.parse_args()
    if arguments.jobs < 1:
        parser.error("--jobs must be at least 1")
    return arguments


def _unmet_requirements(suite: Suite) -> list[str]:
    checks: list[Callable[[], object]] = [partial(programs.require, suite.programs), *suite.checks]
    if suite.private_network:
        checks.append(namespaces.require_support)
    if suite.real_root:
        checks.append(namespaces.require_root)
    # The server comes last, so that nobody waits for a build only to learn that a tool is missing.
    return _failed(checks) or _failed([programs.rookery])


def _failed(checks: Sequence[Callable[[], object]]) -> list[str]:
    messages = []
    for check in checks:
        try:
            check()
        except programs.Missing as missing:
            messages.append(str(missing))
    return messages


def _discover(suite: Suite, patterns: list[str]) -> Classes:
    """Groups the tests by class. A module that cannot be imported becomes a failing test."""
    loader = unittest.TestLoader()
    loader.testNamePatterns = [f"*{pattern}*" for pattern in patterns] or None
    classes: Classes = {name: [] for name in suite.slow_classes}
    for test in _flatten(loader.discover(str(suite.directory))):
        classes.setdefault(f"{type(test).__module__}.{type(test).__name__}", []).append(test)
    return {name: tests for name, tests in classes.items() if tests}


def _flatten(tests: unittest.TestSuite) -> Iterator[unittest.TestCase]:
    for test in tests:
        if isinstance(test, unittest.TestSuite):
            yield from _flatten(test)
        else:
            yield test


def _run(classes: Classes, jobs: int, private_network: bool) -> Iterator[Report]:
    queue = list(classes.items())
    running: list[Worker] = []
    while queue or running:
        while queue and len(running) < jobs:
            running.append(Worker(*queue.pop(0), private_network))
        ready = wait([worker.pipe for worker in running])
        for worker in [worker for worker in running if worker.pipe in ready]:
            running.remove(worker)
            yield worker.finish()


def _print_class(suite: str, report: Report, verbose: bool) -> None:
    verdict = "FAILED" if report.problems else "ok"
    times = f"{report.seconds:.1f} s, {report.cpu_seconds:.1f} s of CPU time"
    lines = [f"{suite}: {report.name} {verdict} ({len(report.durations)} tests, {times})"]
    if verbose:
        lines += [f"{seconds:7.1f} s  {test}" for test, seconds in report.durations.items()]
    print(*lines, *report.problems, sep="\n", flush=True)


def _print_summary(suite: str, reports: list[Report], seconds: float) -> bool:
    """Returns whether the suite has passed."""
    durations = [(duration, test) for report in reports for test, duration in report.durations.items()]
    problems = [problem.partition("\n")[0] for report in reports for problem in report.problems]
    if not durations:
        problems.append("FAILED: no test ran")
    lines = [f"{duration:7.1f} s  {test}" for duration, test in sorted(durations, reverse=True)[:SLOWEST_TESTS]]
    print(f"{suite}: slowest tests:", *lines, *problems, sep="\n")
    times = f"{seconds:.0f} s, {sum(report.cpu_seconds for report in reports):.0f} s of CPU time"
    print(f"{suite}: {'FAILED' if problems else 'passed'} ({len(durations)} tests, {times})", flush=True)
    return not problems
