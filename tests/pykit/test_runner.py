"""The runner fails a suite whenever a test did not run and pass."""

import os
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

TESTS = Path(__file__).resolve().parents[1]
RUN = """
import pathlib, sys
from pykit.runner import Suite, main
sys.exit(main(Suite(pathlib.Path.cwd(), jobs=2, {options})))
"""
PASSING = "class Passing(unittest.TestCase):\n def test_it(self): pass\n"


def run(source, options="", server=sys.executable):
    """Runs a suite with one module. Returns the exit code and the output."""
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "test_sample.py").write_text(f"import os, unittest\n{source}")
        done = subprocess.run(
            [sys.executable, "-B", "-c", RUN.format(options=options)],
            cwd=directory,
            env=os.environ | {"PYTHONPATH": str(TESTS), "ROOKERY": server},
            capture_output=True,
            text=True,
        )
    return done.returncode, done.stdout + done.stderr


class Runner(unittest.TestCase):
    def check_fails(self, outcome, *texts):
        code, output = outcome
        self.assertEqual(code, 1, output)
        for text in texts:
            self.assertIn(text, output)

    def test_a_passing_suite_passes(self):
        code, output = run(PASSING)
        self.assertEqual(code, 0, output)
        self.assertIn("test_sample.Passing.test_it", output)

    def test_every_other_outcome_fails_and_the_remaining_tests_run(self):
        for body, text in {
            "def test_it(self): self.fail('wrong')": "AssertionError: wrong",
            "def test_it(self):\n  with self.subTest(): self.fail('wrong')": "AssertionError: wrong",
            "def test_it(self): self.skipTest('no tool')": "SKIPPED",
            "@unittest.expectedFailure\n def test_it(self): self.fail()": "expected failure",
            "def test_it(self): os._exit(0)": "before it reported",
            "setUpClass = classmethod(lambda _: 1 / 0)\n def test_it(self): pass": "ZeroDivisionError",
        }.items():
            with self.subTest(body):
                source = f"class Other(unittest.TestCase):\n {body}\n{PASSING}"
                self.check_fails(run(source), text, "test_sample.Passing ok")

    def test_a_suite_without_tests_fails(self):
        self.check_fails(run(""), "no test ran")

    def test_missing_requirements_are_named(self):
        self.check_fails(run(f"import no_such_package\n{PASSING}"), "no_such_package")
        self.check_fails(run(PASSING, "programs=['sh', 'no-such-a', 'no-such-b']"), ": no-such-a, no-such-b")
        self.check_fails(run(PASSING, server="/no/such/rookery"), "/no/such/rookery", "ROOKERY")
