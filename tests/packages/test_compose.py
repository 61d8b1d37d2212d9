"""The compose files: they follow the specification, and the server accepts what they set."""

import json
import os
import re
import subprocess
import tempfile
import unittest

from program import ROOT, run
from pykit.programs import rookery

FILES = sorted((ROOT / "deploy/compose").glob("*.yaml"))
CHECKER = "compose"
# What the variables in the files stand for.
GIVEN = {"DOMAIN": "example.org", "CONTACT": "mailto:admin@example.org"}


class Compose(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        projects = [path for path in FILES if "\nservices:" in path.read_text()]
        cls.projects = {path: json.loads(run(CHECKER, "-no-interpolation", "-format", "json", path, cwd=path.parent)) for path in projects}

    def services(self):
        """Those that run the server."""
        for path, project in self.projects.items():
            for name, service in project["services"].items():
                if service["image"] == "rookery":
                    with self.subTest(file=path.name, service=name):
                        yield service

    def test_unknown_fields_are_refused(self):
        with tempfile.NamedTemporaryFile("w", suffix=".yaml") as file:
            file.write("services: {one: {image: one, prots: ['80:80']}}")
            file.flush()
            done = subprocess.run([CHECKER, file.name], capture_output=True, text=True, check=False)
        self.assertIn("prots", done.stderr)

    def test_files_that_are_mounted_exist(self):
        for path, project in self.projects.items():
            for name, service in project["services"].items():
                for volume in service.get("volumes", []):
                    if volume["type"] == "bind":
                        with self.subTest(file=path.name, service=name):
                            self.assertTrue(os.path.exists(volume["source"]), volume["source"])

    def test_the_server_accepts_the_settings(self):
        for service in self.services():
            settings = {name: re.sub(r"\$\{(\w+).*?\}", lambda it: GIVEN[it[1]], value) for name, value in service["environment"].items()}
            with tempfile.TemporaryDirectory() as folder:
                run(rookery(), "check-config", cwd=folder, env=settings | {"ROOKERY_DATA_DIR": folder})

    def test_the_health_of_a_server_is_asked_by_a_command_that_it_has(self):
        checks = [service["healthcheck"]["test"] for service in self.services() if "healthcheck" in service]
        self.assertTrue(checks)
        for how, name, *command in checks:
            self.assertEqual((how, name), ("CMD", "rookery"))
            run(rookery(), *command, "--help")
