"""The server accepts the configuration that the chart makes, with the files and variables that its pods have."""

import shutil
import subprocess
import tempfile
import tomllib
import unittest
from pathlib import Path

from chart import VALUES, of_kind, pods, render
from pykit.programs import rookery


def configuration(objects):
    """The text of the configuration file."""
    (text,) = [it["data"]["rookery.toml"] for it in of_kind(objects, "ConfigMap") if "rookery.toml" in it.get("data", {})]
    return text


def variables(container):
    """The variables of a container; those from Secrets have some value."""
    known = {"POD_NAME": "chat-rookery-0"}
    for it in container["env"]:
        value = it.get("value", "something")
        known.setdefault(it["name"], value.replace("$(POD_NAME)", known["POD_NAME"]))
    return known


class Config(unittest.TestCase):
    def test_numbers_stay_whole(self):
        settings = tomllib.loads(configuration(render("everything")))
        numbers = [settings["limits"]["connections"], settings["host"][1]["archive_max_messages"]]
        self.assertEqual(repr(numbers), "[1000000, 5000000]")

    def test_numbers_in_a_list_stay_whole(self):
        settings = tomllib.loads(configuration(render("alone", "--set-json=config.listener.pass.range=[20000,20099]")))
        self.assertEqual(repr(settings["listener"]["pass"]["range"]), "[20000, 20099]")

    def test_pods_advertise_their_name_or_their_ip_address(self):
        for arguments, wanted in [
            ([], "$(POD_NAME).chat-rookery-nodes:7280"),
            (["--set=advertise=podIP"], "$(POD_IP):7280"),
            (["--set=advertise=podIP", "--set=listenAddress=[::]"], "[$(POD_IP)]:7280"),
        ]:
            with self.subTest(arguments=arguments):
                environment = pods(render("cluster", *arguments))[1]["containers"][0]["env"]
                at = environment.index({"name": "ROOKERY_CLUSTER_ADVERTISE", "value": wanted})
                # Kubernetes expands only variables that are defined earlier.
                self.assertIn(f"$({environment[at - 1]['name']})", wanted)

    def test_federation_accepts_the_proxy_protocol_only_where_it_is_asked_for(self):
        self.assertNotIn("proxy_protocol", tomllib.loads(configuration(render("everything")))["federation"])
        objects = render("everything", '--set-json=service.federation.proxyProtocolFrom=["192.0.2.0/24"]')
        self.assertEqual(tomllib.loads(configuration(objects))["federation"]["proxy_protocol"], {"trusted": ["192.0.2.0/24"]})

    def test_only_a_change_that_needs_a_restart_restarts_the_pods(self):
        before = render("everything")
        for change, restarts in {
            "config.log.level=debug": False,
            "config.limits.connections=5": False,
            "config.host[1].archive_max_messages=5": False,
            "config.features.vcard.max_bytes=5": False,
            "config.muc.max_occupants=5": False,
            "config.muc.most_occupants=5": False,
            "config.limits.logins_in_progress=50": True,
            "config.host[1].registration=true": False,
            "config.host[1].name=example.com": True,
        }.items():
            with self.subTest(change=change):
                after = render("everything", f"--set={change}")
                self.assertNotEqual(configuration(before), configuration(after))
                templates = [pods(objects)[0]["spec"]["template"] for objects in (before, after)]
                self.assertEqual(templates[0] != templates[1], restarts)

    def test_the_server_accepts_it(self):
        for name in VALUES:
            with self.subTest(profile=name), tempfile.TemporaryDirectory() as folder:
                objects = render(name)
                _, spec = pods(objects)
                text, environment = configuration(objects), variables(spec["containers"][0])
                for mount in spec["containers"][0]["volumeMounts"]:
                    place = Path(folder) / mount["name"]
                    fill(place)
                    text = text.replace(f'"{mount["mountPath"]}/', f'"{place}/')
                    environment = {key: value.replace(f'{mount["mountPath"]}/', f"{place}/") for key, value in environment.items()}
                file = Path(folder) / "rookery.toml"
                file.write_text(text)
                environment["ROOKERY_CONFIG"] = str(file)
                done = subprocess.run(
                    [rookery(), "check-config", file], env=environment, cwd=folder, capture_output=True, text=True, check=False
                )
                self.assertEqual(done.returncode, 0, done.stderr + text)


def fill(place):
    """Makes the files that a Secret may have."""
    place.mkdir()
    names = "subjectAltName=DNS:example.org,DNS:example.net,DNS:rookery-cluster"
    command = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    command += ["-subj", "/CN=sample", "-addext", names, "-keyout", "tls.key", "-out", "tls.crt"]
    subprocess.run(command, cwd=place, check=True, capture_output=True)
    shutil.copy(place / "tls.crt", place / "ca.crt")
    (place / "uri").write_text("postgresql://app:something@rookery-db-rw.xmpp:5432/app")
    (place / "keys").write_text("a key that has at least 32 characters\n")
    (place / "basic").write_text("rookery:something")
    for name in ["password", "sentinel", "irc"]:
        (place / name).write_text("something")
