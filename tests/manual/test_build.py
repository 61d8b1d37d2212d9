"""What the build accepts and refuses, in a small repository of its own."""

import json
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

from pykit.programs import ROOT

OPENAPI = "docs/operations/administration.openapi.json"
MAP = """# Documentation

## Start
- [Administration](operations/administration.md): commands
- [Backend](operations/backend.md): examples
- [HTTP API](operations/administration.openapi.json): operations
"""


class Build(unittest.TestCase):
    def setUp(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.site = self.root / "site"
        shutil.copytree(ROOT / "deploy/manual", self.root / "deploy/manual")
        for path in ["Cargo.toml", OPENAPI]:
            self.write(path, (ROOT / path).read_text())
        self.write("README.md", "# Rookery\n")
        self.write("docs/README.md", MAP)
        self.write("docs/operations/administration.md", "# Administration\n")
        self.write_page("")

    def write(self, path, text):
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / path).write_text(text)

    def write_page(self, text):
        self.write("docs/operations/backend.md", f"# Backend\n\n{text}\n")

    def build(self):
        return subprocess.run([self.root / "deploy/manual/build", self.site], capture_output=True, text=True)

    def assert_builds(self):
        result = self.build()
        self.assertEqual((result.returncode, result.stderr), (0, ""))

    def assert_fails(self, message):
        result = self.build()
        self.assertEqual(result.returncode, 1)
        self.assertIn(message, result.stderr)
        self.assertFalse((self.site / "index.html").exists())

    def test_a_broken_link_fails(self):
        self.write_page("See [this](missing.md).")
        self.assert_fails("docs/operations/backend.md:3: the link to docs/operations/missing.md is broken")

    def test_a_broken_anchor_fails(self):
        self.write_page("See [this](administration.md#missing).")
        self.assert_fails("administration.html#missing")

    def test_an_unlisted_page_fails_even_if_another_page_links_to_it(self):
        self.write("docs/operations/new.md", "# New\n")
        self.write_page("See [this](new.md).")
        self.assert_fails("docs/operations/new.md is not in the book")

    def test_text_that_would_vanish_fails(self):
        for text, message in [
            ("Run it on <node>.", "backend.md:3: <node> would vanish"),
            ("The server sends <a/>.", "backend.md:3: <a/> would vanish"),
            ("| a | b |\n|---|---|\n| `x|y` | z |", "backend.md:5: the row has too many cells"),
        ]:
            with self.subTest(text):
                self.write_page(text)
                self.assert_fails(message)

    def test_a_warning_of_mdbook_fails(self):
        self.write_page("[^note]: Nothing refers to this footnote.")
        self.assert_fails("WARN")

    def test_links_that_leave_the_book_are_not_dead(self):
        self.write("crates/lib.rs", "")
        self.write("crates/schema.sql", "SELECT 1;")
        self.write_page("[Code](../../crates/lib.rs), [schema](../../crates/schema.sql), [map](../README.md), `[a](b)`")
        self.assert_builds()
        page = (self.site / "docs/operations/backend.html").read_text()
        self.assertIn("Code (<code>crates/lib.rs</code>)", page)
        self.assertIn("<code>[a](b)</code>", page)
        self.assertEqual((self.site / "crates/schema.sql").read_text(), "SELECT 1;")

    def test_the_api_reference_escapes_text_and_marks_deprecations(self):
        document = json.loads((self.root / OPENAPI).read_text())
        body = document["paths"]["/admin/v1/add_user"]["post"]["requestBody"]["content"]["application/json"]["schema"]
        body["properties"]["old"] = {"type": "string", "deprecated": True, "description": "<b> | *c* &lt; `<d>|e`"}
        self.write(OPENAPI, json.dumps(document))
        self.assert_builds()
        cell = "<td><strong>Deprecated.</strong> &lt;b&gt; | *c* &amp;lt; <code>&lt;d&gt;|e</code></td>"
        self.assertIn(cell, (self.site / "docs/api/accounts.html").read_text())

    def test_only_an_earlier_manual_is_replaced(self):
        self.write("site/notes.txt", "")
        self.assert_fails("is neither an empty directory nor an earlier manual")
        (self.site / "notes.txt").unlink()
        self.assert_builds()
        self.write("site/removed.html", "")
        self.assert_builds()
        self.assertFalse((self.site / "removed.html").exists())
