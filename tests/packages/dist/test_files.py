"""The checksums, and the files of a release that hold no server."""

import json
import re
import tempfile
import unittest
from pathlib import Path

from program import run
from release import DIST, FILES, LICENCES, MANUAL, MONITORING, ROOT, VERSION


class Files(unittest.TestCase):
    def unpack(self, archive):
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        run("tar", "--extract", "--file", archive, cwd=folder)
        (top,) = folder.iterdir()
        return top

    def test_every_file_has_its_checksum(self):
        self.assertCountEqual(DIST.iterdir(), [*FILES, DIST / "SHA256SUMS"])
        checked = run("sha256sum", "--check", "--strict", "SHA256SUMS", cwd=DIST).splitlines()
        self.assertCountEqual([line.partition(":")[0] for line in checked], [it.name for it in FILES])

    def test_prometheus_accepts_the_rules_and_they_link_to_pages_of_the_manual(self):
        rules = sorted(self.unpack(MONITORING).glob("rules/*"))
        self.assertEqual([it.name for it in rules], sorted(it.name for it in ROOT.glob("helm/rookery/rules/*")))
        self.assertEqual(run("promtool", "check", "rules", *rules).count("SUCCESS"), len(rules))
        runbooks = {name for it in rules for name in re.findall(r"runbook_url: .*/(\S+)", it.read_text())}
        self.assertIn("RookeryNoNodeServing.md", runbooks)
        self.assertLessEqual(runbooks, {it.name for it in self.unpack(MANUAL).glob("docs/operations/alerts/*")})

    def test_the_dashboards_have_panels(self):
        dashboards = [json.loads(it.read_text()) for it in self.unpack(MONITORING).glob("dashboards/*")]
        self.assertEqual(len(dashboards), len(list(ROOT.glob("helm/rookery/dashboards/*"))))
        for dashboard in dashboards:
            self.assertTrue(dashboard["uid"] and dashboard["panels"], dashboard["title"])

    def test_the_manual_has_an_index_with_all_that_it_refers_to(self):
        site = self.unpack(MANUAL)
        index = (site / "index.html").read_text()
        self.assertIn(f"Rookery {VERSION} manual", index)
        paths = set(re.findall(r'(?:href|src)="([^":#]+)["#]', index))
        self.assertIn("docs/operations/install.html", paths)
        self.assertEqual([it for it in paths if not (site / it).exists()], [])
        (search,) = site.glob("searchindex*.js")
        self.assertIn("SHA256SUMS", search.read_text())

    def test_the_licences_cover_what_is_linked_and_bundled(self):
        text = LICENCES.read_text()
        listed = re.findall(r"(?m)^(\S+)[^|\n]* \| ", text.partition("=" * 80)[0])
        self.assertLessEqual({"tokio", "rustls", "AWS-LC", "jemalloc", "SQLite", "converse.js"}, set(listed))
        self.assertNotIn("proptest", listed)
        # The notices of jemalloc, AWS-LC and converse.js, which are not those of a crate.
        for notice in ["Jason Evans", "The OpenSSL Project", "Mozilla Public License Version 2.0"]:
            self.assertTrue(notice in text, notice)
