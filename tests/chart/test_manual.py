"""The manual's Helm commands keep the values of an installation, and its database example keeps acknowledged writes."""

import re
import shlex
import sys
import tomllib
import unittest
from functools import cache

import yaml
from chart import ROOT, SOURCE, VALUES, helm, notes, pods
from test_config import configuration

sys.path.append(str(ROOT / "tests/kubernetes"))
import manual

PAGES = [ROOT / "README.md", *SOURCE.glob("*.md"), *ROOT.glob("docs/**/*.md")]
PLACEHOLDERS = {"COUNT": "5", "SIZE": "9Gi"}
CLUSTERS = ["postgres", "cluster"]


def documented(text):
    """The installs and upgrades of a text, whether in a code block or in a sentence."""
    inline = re.findall(r"`(helm [^`]* helm/rookery[^`]*)`", text)
    commands = manual.commands(text) + [" ".join(it.split()) for it in inline]
    return [it for it in commands if re.match(r"helm .*\b(install|upgrade) ", it)]


def value_options(command, profile):
    """The values that a command renders with, for a release that was installed with the files of a profile."""
    for placeholder, value in PLACEHOLDERS.items():
        command = command.replace(placeholder, value)
    words = shlex.split(command, comments=True)
    # A site that moves to PostgreSQL takes Redis out of its values.yaml.
    site = "postgres" if "changeStoreTo=postgres" in words else profile
    files = {"values.yaml": VALUES[site][-1:], "rookery-values.yaml": VALUES[profile]}
    options = []
    if {"--reuse-values", "--reset-then-reuse-values"} & set(words):
        options += [f"--values={path}" for path in VALUES[profile]]
    for word, value in re.findall(r"(?m)^(--values|-f|--set[a-z-]*)[\n=](.*)", "\n".join(words)):
        if word.startswith("--set"):
            options.append(f"{word}={value}")
        else:
            options += [f"--values={path}" for path in files.get(value, [ROOT / value])]
    return options


@cache
def outcome(*options):
    """The kind of store, the number of pods and the objects that these values give."""
    done = helm("template", "rookery", SOURCE, "--no-hooks", "--set=backup.bucket.name=backups", *options)
    if done.returncode != 0:
        raise AssertionError(done.stderr)
    objects = [it for it in yaml.load_all(done.stdout, yaml.CSafeLoader) if it]
    kind = tomllib.loads(configuration(objects)).get("store", {}).get("kind", "embedded")
    return kind, pods(objects)[0]["spec"]["replicas"], {(it["kind"], it["metadata"]["name"]) for it in objects}


class Manual(unittest.TestCase):
    def test_upgrades_and_recoveries_keep_the_store_and_the_pods(self):
        texts = {page: page.read_text() for page in PAGES} | {"NOTES.txt": notes("postgres")}
        commands = [
            (page, command)
            for page, text in texts.items()
            for command in documented(text)
            if " upgrade " in command or "restore.from" in command or page == manual.RECOVERY
        ]
        self.assertLessEqual({manual.RECOVERY, manual.README, "NOTES.txt"}, {page for page, _ in commands})
        for profile in CLUSTERS:
            kind, replicas, objects = outcome(*[f"--values={path}" for path in VALUES[profile]])
            for page, command in commands:
                with self.subTest(page=page, command=command, profile=profile):
                    options = value_options(command, profile)
                    named = dict(it.split("=", 2)[1:] for it in options if it.startswith("--set="))
                    wanted = (named.get("changeStoreTo") or kind, int(named.get("replicaCount", replicas)))
                    after = outcome(*options)
                    self.assertEqual(after[:2], wanted)
                    self.assertEqual(objects - after[2], set())

    def test_installs_of_a_cluster_have_the_store_that_the_page_names(self):
        for page, heading, profile, kind in [
            (manual.README, "With PostgreSQL", "postgres", "postgres"),
            (manual.README, "With Redis", "cluster", "redis"),
            (ROOT / "docs/operations/install.md", "Kubernetes", "postgres", "postgres"),
        ]:
            with self.subTest(page=page, heading=heading):
                (command,) = manual.Section(page, heading).commands("helm install")
                self.assertEqual(outcome(*value_options(command, profile))[:2], (kind, 3))

    def test_a_restore_waits_for_its_result(self):
        # Without --wait, Helm does not see the init container that restores the embedded store.
        for page in PAGES:
            for command in documented(page.read_text()):
                if re.search(r"restore\.from=\S", command):
                    self.assertIn("--wait", command, page)

    def test_the_cloudnativepg_example_promotes_only_a_standby_with_every_commit(self):
        (manifest,) = re.findall(r"```yaml\n(apiVersion: postgresql.cnpg.io.*?)```", manual.README.read_text(), re.S)
        spec = yaml.safe_load(manifest)["spec"]
        synchronous = spec["postgresql"]["synchronous"]
        self.assertEqual((synchronous["dataDurability"], synchronous["failoverQuorum"]), ("required", True))
        self.assertEqual(spec["managed"]["roles"], [{"name": "app", "login": True, "inRoles": ["pg_monitor"]}])
