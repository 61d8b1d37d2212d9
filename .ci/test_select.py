"""Tests of `.ci/select` and its table, in a scratch repository."""

import os
import re
import shutil
import subprocess
import tempfile
import unittest
from fnmatch import fnmatchcase
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
ROWS = [row.split() for row in re.findall(r"^[a-z].*(?:\n .*)*", (ROOT / ".ci/tiers.txt").read_text(), re.MULTILINE)]
HOUR = 3600


class Table(unittest.TestCase):
    files = subprocess.check_output(["git", "ls-files"], cwd=ROOT, text=True).splitlines()

    def test_every_tier_of_the_makefile_has_a_row(self):
        targets = set(re.findall(r"^test-([a-z-]+):", (ROOT / "Makefile").read_text(), re.MULTILINE))
        self.assertEqual({row[0] for row in ROWS}, targets - {"all", "changed", "cluster", "cluster-postgres"})

    def test_every_path_names_a_file(self):
        for tier, _, *paths in ROWS:
            for path in paths:
                self.assertTrue(any(fnmatchcase(file, f"{path}*") for file in self.files), f"{tier}: {path}")

    def test_every_crate_and_suite_calls_for_a_tier(self):
        paths = [path for row in ROWS for path in row[2:]]
        watched = [file for file in self.files if re.match("crates/(?!xtask/)|tests/|helm/|deploy/|proto/|fuzz/", file)]
        self.assertEqual([file for file in watched if not any(fnmatchcase(file, f"{it}*") for it in paths)], [])


class Choice(unittest.TestCase):
    def setUp(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(self.root)}
        self.git("init")
        for name in (".ci/select", "tests/upgrade/previous"):
            (self.root / name).parent.mkdir(parents=True)
            shutil.copy(ROOT / name, self.root / name)
        table = "# comment\nupgrade 1 proto/\none 1 a/\n    b/*.rs\nlong 60 a/\ntwo 1 a/ c/\nthree 1 a/ d/\n"
        self.change(".ci/tiers.txt", table)
        self.change("docs/operations/upgrading.md", "| 0.1.0 | `1234567` | |\n")
        self.first = self.commit(hour=0)

    def git(self, *arguments):
        command = ["git", "-c", "user.name=test", "-c", "user.email=test@example.org", *arguments]
        return subprocess.run(command, cwd=self.root, env=self.environment, check=True, capture_output=True).stdout

    def change(self, name, text="text"):
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        (self.root / name).write_text(text)

    def commit(self, hour):
        self.environment["GIT_COMMITTER_DATE"] = f"{1_700_000_000 + hour * HOUR} +0000"
        self.git("add", ".")
        self.git("commit", "--allow-empty", "--message=change")
        return self.git("rev-parse", "HEAD").decode().strip()

    def select(self, *options, base="", verdict="run"):
        environment = self.environment | {"CI_BASE": base}
        run = subprocess.run([self.root / ".ci/select", *options], env=environment, capture_output=True, check=True)
        rows = [line.split() for line in run.stdout.decode().splitlines()]
        self.assertEqual([row[1] for row in rows], ["upgrade", "one", "long", "two", "three"])
        return [row[1] for row in rows if row[0] == verdict]

    def test_the_limits_take_the_first_two_tiers_that_fit_and_name_the_rest(self):
        self.change("a/file")
        self.assertEqual(self.select(base="HEAD"), ["one", "long", "two", "three"])
        self.assertEqual(self.select("--limited", base="HEAD"), ["one", "two"])
        self.assertEqual(self.select("--limited", base="HEAD", verdict="omitted"), ["long", "three"])

    def test_the_default_base_is_a_day_before_head(self):
        self.change("c/file")
        self.commit(hour=30)
        self.change("d/file")
        self.commit(hour=32)
        self.commit(hour=55)
        self.assertEqual(self.select(), ["three"])
        self.assertEqual(self.select(base=self.first), ["two", "three"])

    def test_a_moved_file_counts_at_both_places(self):
        self.change("b/déjà vu/file.rs")
        base = self.commit(hour=1)
        (self.root / "b").rename(self.root / "d")
        self.commit(hour=2)
        self.assertEqual(self.select(base=base), ["one", "three"])

    def test_other_paths_call_for_no_tier(self):
        self.change("b/README.md")
        self.change("x/a/file")
        self.assertEqual(self.select(base="HEAD"), [])

    def test_a_short_history_counts_every_file_as_changed(self):
        self.change("c/file")
        self.commit(hour=1)
        self.assertEqual(self.select(), ["two"])

    def test_ci_omits_the_upgrade_only_without_the_previous_release(self):
        self.change("proto/file")
        self.assertEqual(self.select("--limited", verdict="omitted"), ["upgrade"])
        self.assertEqual(self.select(), ["upgrade"])
        self.change("docs/operations/upgrading.md", f"| 0.1.0 | `{self.first}` | |\n")
        self.assertEqual(self.select("--limited"), ["upgrade"])

    def test_an_unknown_base_is_an_error(self):
        with self.assertRaises(subprocess.CalledProcessError) as failure:
            self.select(base="no-such-commit")
        self.assertEqual(failure.exception.returncode, 2)


if __name__ == "__main__":
    unittest.main()
