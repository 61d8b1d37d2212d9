"""The built site, opened from file://. Every step in the browser fails on a console error or a request to a host."""

import html
import json
import re
import subprocess
import tempfile
import unittest
from pathlib import Path

from pykit.programs import ROOT, find

PHONE = 390
RESULTS = "[...document.querySelectorAll('#mdbook-searchresults a')].map((link) => link.pathname + link.hash)"

# A query, and a place that must be among its first three results.
SEARCHES = {
    "commit_interval_ms": "configuration/reference.html#storepostgres",
    "store.postgres.commit_interval_ms": "configuration/reference.html#storepostgres",
    "ROOKERY_STORE_POSTGRES_URL": "configuration/reference.html#storepostgres",
    "rookery_abuse_reports_total": "operations/metrics.html",
    "abuse_reports": "operations/metrics.html",
    "RookeryStoreDown": "alerts/RookeryStoreDown.html",
    "restore": "operations/backup.html",
    "how to restore a backup": "operations/backup.html",
    "LDAP": "configuration/reference.html#directoryldap",
    "rooms": "operations/rooms.html",
    "XEP-0198": "protocol/support.html",
    "POST /admin/v1/ban_user": "api/accounts.html#ban_user",
    "runbookBaseUrl": "helm/rookery/README.html",
}


def text_of(markup):
    return " ".join(html.unescape(re.sub(r"<[^>]*>", "", markup.replace("</td>", " "))).split())


class Site(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.site = Path(cls.enterClassContext(tempfile.TemporaryDirectory())).resolve()
        subprocess.run([ROOT / "deploy/manual/build", cls.site], check=True, stdout=subprocess.DEVNULL)
        cls.pages = {str(file.relative_to(cls.site)): file.read_text() for file in cls.site.rglob("*.html")}
        command = ["node", Path(__file__).with_name("browser.mjs"), find("chromium")]
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        cls.browser = cls.enterClassContext(process)

    def step(self, *step):
        print(json.dumps(step), file=self.browser.stdin, flush=True)
        result = json.loads(self.browser.stdout.readline())
        self.assertEqual(result["problems"], [], step)
        return result["value"]

    def open(self, page, width=1280):
        self.step("open", f"{self.site.as_uri()}/{page}", width)

    def search(self, query):
        self.step("evaluate", "document.querySelector('#mdbook-searchbar').select()")
        self.step("type", query)
        header = "document.querySelector('#mdbook-searchresults-header').innerText"
        self.step("wait", f"""{header}.includes("'{query}'")""")
        return self.step("evaluate", RESULTS)

    def test_search_finds_what_operators_look_for(self):
        self.open("docs/README.html")
        self.step("click", "#mdbook-search-toggle")
        for query, place in SEARCHES.items():
            with self.subTest(query):
                self.assertIn(place, " ".join(self.search(query)[:3]))
        self.assertEqual(self.search("xylophone"), [])

    def test_a_result_opens_at_its_table_row(self):
        self.open("docs/README.html?search=rookery_sessions_behind")
        self.step("click", "#mdbook-searchresults a[href*='metrics.html']")
        middle = "document.elementFromPoint(innerWidth / 2, innerHeight / 2)?.closest('tr')"
        self.step("wait", f"{middle}?.cells[0].innerText === 'rookery_sessions_behind'")

    def test_the_search_index_is_small(self):
        (index,) = self.site.glob("searchindex*.js")
        self.assertLess(index.stat().st_size, 2_000_000)

    def test_every_diagram_is_drawn_in_both_themes(self):
        counts = {page: markup.count('class="language-mermaid"') for page, markup in self.pages.items()}
        self.assertGreater(counts["index.html"], 0)
        styles = "[...document.querySelectorAll('.diagram > svg > style')].map((style) => style.textContent)"
        for page in filter(counts.get, counts):
            self.open(page)
            # Mermaid's text colours.
            for theme, colour in [("navy", "fill:#ccc"), ("light", "fill:#333")]:
                with self.subTest(page=page, theme=theme):
                    self.step("evaluate", f"document.querySelector('#mdbook-theme-{theme}').click()")
                    drawn = f"{styles}.filter((style) => style.split('}}')[0].includes('{colour}')).length"
                    self.step("wait", f"{drawn} === {counts[page]}")

    def test_wide_tables_fit_a_phone(self):
        for page in ["docs/configuration/reference.html", "docs/operations/metrics.html", "helm/rookery/README.html"]:
            with self.subTest(page):
                self.open(page, PHONE)
                widths = "[...document.querySelectorAll('table.prose')].map((table) => table.scrollWidth)"
                self.assertLess(max(self.step("evaluate", widths)), PHONE)

    def test_no_page_loads_anything_from_a_host(self):
        for page, markup in self.pages.items():
            self.assertEqual(re.findall(r'(?:\ssrc|<link [^>]*href)="(?:\w+:)?//[^"]*', markup), [], page)

    def test_every_api_operation_has_an_entry(self):
        reference = "".join(markup for page, markup in self.pages.items() if page.startswith("docs/api/"))
        sections = re.findall(r'<h2 id="(\w+)">(.*?)(?=<h2|</main>)', reference, re.DOTALL)
        entries = {name: text_of(markup) for name, markup in sections}
        document = json.loads((ROOT / "docs/operations/administration.openapi.json").read_text())
        for path, methods in document["paths"].items():
            for method, operation in methods.items():
                entry = entries[operation["operationId"]]
                self.assertIn(f"{method.upper()} {path}", entry)
                self.assertIn("Needs the role", entry)
                fields = {parameter["name"]: parameter["schema"] for parameter in operation.get("parameters", [])}
                if body := operation.get("requestBody"):
                    fields |= body["content"]["application/json"]["schema"].get("properties", {})
                for name, field in fields.items():
                    self.assertIn(f" {name} ", entry)
                    self.assertIn(" ".join(field.get("description", "").replace("`", "").split()), entry)
        self.assertIn("users[].password string (password), required", entries["import_users"])
        self.assertIn("One of stanzas, bytes, deliveries, errors. Default: stanzas.", entries["top"])
        self.assertIn("ban.reason", entries["show_user"])
        self.assertIn("account_exists The account exists already.", entries["errors"])

    def test_the_runbooks_keep_the_names_that_alerts_link_to(self):
        runbooks = [file.relative_to(ROOT) for file in ROOT.glob("docs/operations/alerts/Rookery*.md")]
        self.assertTrue(runbooks)
        for runbook in runbooks:
            self.assertTrue((self.site / runbook).is_file(), runbook)
            self.assertIn(f'href="{runbook.with_suffix(".html")}"', self.pages["toc.html"])
