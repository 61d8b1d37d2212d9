"""The image under runc, as the packaged chart configures it."""

import json
import os
import subprocess
import tempfile
import unittest
from pathlib import Path

import yaml
from program import run
from pykit.processes import wait_for
from pykit.server import PASSWORD
from release import ACCOUNTS, ARCHIVE, CHART, IMAGE, LICENCES, VERSION, documented, network_of, send_message


class Container(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="rookery-dist-")))

    def unpack_image(self, source):
        """Returns a runtime bundle."""
        run("skopeo", "copy", source, "oci:image:latest", cwd=self.folder)
        run("umoci", "unpack", "--image", "image:latest", "bundle", cwd=self.folder)
        return self.folder / "bundle"

    def render_chart(self):
        """Returns the objects of one pod, by kind."""
        values = ["--no-hooks", "--set=config.host[0].name=example.org"]
        objects = yaml.safe_load_all(run("helm", "template", "chat", CHART, *values, cwd=self.folder))
        return {it["kind"]: it for it in objects if it}

    def test_in_dockers_format_it_has_its_name_and_the_binary_of_the_archive(self):
        root = self.unpack_image(f"docker-archive:{IMAGE}:localhost/rookery:{VERSION}") / "rootfs"
        run("tar", "--extract", "--strip-components=1", "--file", ARCHIVE, cwd=self.folder)
        run("cmp", self.folder / "bin/rookery", root / "usr/local/bin/rookery")
        run("cmp", LICENCES, root / "usr/share/doc/rookery" / LICENCES.name)

    def test_the_unpacked_chart_has_what_the_manuals_commands_name(self):
        (self.folder / CHART.name).symlink_to(CHART)
        run("sh", "-ec", f"skopeo() {{ :; }}\n{documented(CHART.name)}", cwd=self.folder)
        self.assertIn(f"oci-archive:{IMAGE.name} ", documented(CHART.name))
        chart = self.folder / "helm/rookery"
        self.assertTrue(os.access(chart / "rookery-job", os.X_OK))
        values = [f"--values={chart}/values-{it}.yaml" for it in ("ha", "cloudnativepg")]
        profile = Path(__file__).parents[2] / "chart/profiles/postgres.yaml"
        self.assertIn("kind: PrometheusRule", run("helm", "template", "chat", chart, *values, f"--values={profile}"))

    def test_the_charts_pod_delivers_a_message(self):
        bundle = self.unpack_image(f"oci-archive:{IMAGE}")
        objects = self.render_chart()
        pod = objects["StatefulSet"]["spec"]["template"]["spec"]
        (container,) = pod["containers"]
        self.assertEqual(container["image"], f"rookery:{VERSION}")

        # Does what the kubelet would do with the pod.
        volumes = {name: self.folder / name for name in ("data", "config")}
        for volume in volumes.values():
            volume.mkdir()
        os.chown(volumes["data"], pod["securityContext"]["runAsUser"], pod["securityContext"]["runAsGroup"])
        (volumes["config"] / "rookery.toml").write_text(objects["ConfigMap"]["data"]["rookery.toml"])
        spec = json.loads((bundle / "config.json").read_text())
        spec["root"]["readonly"] = True
        spec["process"] |= {"terminal": False, "capabilities": {}}
        spec["process"]["env"] += [f"{it['name']}={it['value']}" for it in container["env"]]
        spec["linux"]["sysctl"] = {it["name"]: it["value"] for it in pod["securityContext"]["sysctls"]}
        spec["mounts"] += [
            {"destination": it["mountPath"], "source": str(volumes[it["name"]]), "options": ["bind"]}
            for it in container["volumeMounts"]
        ]
        (bundle / "config.json").write_text(json.dumps(spec))

        runc, name, log = ["runc", "--root", self.folder / "runc"], self.folder.name, self.folder / "log"
        with log.open("w") as output:
            command = [*runc, "run", "--bundle", bundle, name]
            server = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        self.addCleanup(server.wait)
        self.addCleanup(subprocess.run, [*runc, "delete", "--force", name], check=True)

        def is_ready():
            self.assertIsNone(server.poll(), log.read_text())
            return '"ready"' in log.read_text()

        wait_for(is_ready, "the server in the container")
        for account in ACCOUNTS:
            run(*runc, "exec", name, "rookery", "user", "add", account, "--password", PASSWORD)
        with network_of(json.loads(run(*runc, "state", name))["pid"]):
            send_message(volumes["data"] / "data/tls/ca.pem")
        run(*runc, "kill", name, "TERM")
        self.assertEqual(server.wait(60), 0, log.read_text())
