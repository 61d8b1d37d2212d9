"""Runs the tests of one class in a forked process, and sends a report to the runner."""

import multiprocessing
import os
import time
import unittest
from dataclasses import dataclass, field
from multiprocessing.connection import Connection

from pykit import namespaces


@dataclass
class Report:
    name: str
    #: Seconds by test id, without the set-up of the class.
    durations: dict[str, float] = field(default_factory=dict)
    problems: list[str] = field(default_factory=list)
    seconds: float = 0
    #: Includes the child processes that the tests have waited for.
    cpu_seconds: float = 0


class TimedResult(unittest.TestResult):
    def __init__(self) -> None:
        super().__init__()
        self.durations: dict[str, float] = {}
        self._started = time.monotonic()

    def startTest(self, test: unittest.TestCase) -> None:
        super().startTest(test)
        self._started = time.monotonic()

    def stopTest(self, test: unittest.TestCase) -> None:
        super().stopTest(test)
        self.durations[test.id()] = time.monotonic() - self._started

    def problems(self) -> list[str]:
        """Describes every outcome other than a pass."""
        outcomes = {
            "FAILED": self.failures + self.errors,
            "SKIPPED, which counts as a failure": self.skipped,
            "MARKED as an expected failure": self.expectedFailures + [(it, "") for it in self.unexpectedSuccesses],
        }
        return [f"{outcome}: {test.id()}\n{text}" for outcome, tests in outcomes.items() for test, text in tests]


class Worker:
    def __init__(self, name: str, tests: list[unittest.TestCase], private_network: bool) -> None:
        self._name = name
        self.pipe, sender = multiprocessing.Pipe(duplex=False)
        # A fork saves each worker the imports.
        fork = multiprocessing.get_context("fork")
        self._process = fork.Process(target=_run, args=(name, tests, private_network, sender))
        self._process.start()
        sender.close()

    def finish(self) -> Report:
        """Waits for the report and for the end of the process."""
        with self.pipe:
            try:
                report: Report | None = self.pipe.recv()
            except EOFError:
                report = None
        self._process.join()
        crash = f"FAILED: {self._name}\nits process ended with {self._process.exitcode} before it reported"
        return report or Report(self._name, problems=[crash])


def _run(name: str, tests: list[unittest.TestCase], private_network: bool, pipe: Connection) -> None:
    if private_network:
        namespaces.enter_private_network()
    started, result = time.monotonic(), TimedResult()
    unittest.TestSuite(tests).run(result)
    cpu_seconds = sum(os.times()[:4])
    pipe.send(Report(name, result.durations, result.problems(), time.monotonic() - started, cpu_seconds))
