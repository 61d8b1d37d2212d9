"""The image: the same each time, small, without rights, and the server runs from it as in a pod."""

import json
import os
import shutil
import subprocess
import tempfile
import unittest
import urllib.request
from pathlib import Path

from program import ROOT, VERSION, run, small_program
from pykit.programs import rookery

VOLUME = "/var/lib/rookery"
# Runs a command in a root where only the volume can be written to, as `readOnlyRootFilesystem` has it.
ENTER = """
root=$1 volume=$2 uid=$3 gid=$4 directory=$5; shift 5
mount --bind "$root" "$root"
mount --bind "$volume" "$root/var/lib/rookery"
mount -t proc proc "$root/proc"
mount -o remount,bind,ro "$root"
exec unshare --root="$root" --wd="$directory" --setgid="$gid" --setuid="$uid" "$@"
"""


class Image(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        folder = tempfile.TemporaryDirectory(prefix="rookery-image-")
        cls.addClassCleanup(folder.cleanup)
        cls.folder = Path(folder.name)
        small = small_program(cls.folder)
        cls.digests = [run("deploy/image/build", small, cls.folder / name).split()[1] for name in ("first", "second")]
        run("umoci", "unpack", "--image", cls.folder / "first:latest", cls.folder / "bundle")
        cls.root = cls.folder / "bundle/rootfs"
        # What a runtime gets to see.
        cls.config = json.loads((cls.folder / "bundle/config.json").read_text())

    def test_the_same_program_gives_the_same_image(self):
        self.assertEqual(*self.digests)

    def test_a_folder_that_is_not_an_image_is_not_deleted(self):
        folder = self.folder / "letters"
        folder.mkdir()
        (folder / "letter").touch()
        build = ROOT / "deploy/image/build"
        done = subprocess.run([build, "rookery", "letters"], cwd=self.folder, capture_output=True, text=True, check=False)
        self.assertEqual(done.returncode, 1, done.stderr)
        self.assertIn(f"{folder} exists and is not an image", done.stderr)
        self.assertTrue((folder / "letter").exists())

    def test_it_says_what_it_is(self):
        labels = self.config["annotations"]
        self.assertEqual(labels["org.opencontainers.image.version"], VERSION)
        self.assertEqual(labels["org.opencontainers.image.revision"], "0123456789ab")
        self.assertEqual(self.config["process"]["user"], {"uid": 10001, "gid": 10001})
        self.assertIn(VOLUME, [it["destination"] for it in self.config["mounts"]])

    def test_it_has_little_beside_the_server(self):
        files = [it for it in self.root.rglob("*") if it.is_file() and not it.is_symlink()]
        self.assertLess(sum(it.stat().st_size for it in files), 8 << 20)
        programs = [it.name for it in files if os.access(it, os.X_OK) and ".so" not in it.name]
        self.assertEqual(programs, ["rookery"])

    def enter(self, *command):
        """Starts a command in the image, as its user and with a volume."""
        process = self.config["process"]
        environment = dict(it.split("=", 1) for it in process["env"])
        environment |= {f"ROOKERY_LISTENER_{it}_ADDRESS": "127.0.0.1:0" for it in ["C2S", "C2S_TLS", "HTTP", "RELAY", "OPS"]}
        environment["PATH"] += f":{os.environ['PATH']}"
        place = [self.root, self.folder / "volume", process["user"]["uid"], process["user"]["gid"], process["cwd"]]
        enter = ["unshare", "--mount", "sh", "-ec", ENTER, "sh", *map(str, place), *command]
        return subprocess.Popen(enter, env=environment, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)

    def test_the_server_runs_from_it(self):
        shutil.copy(rookery(), self.root / "usr/local/bin/rookery")
        (self.root / "proc").mkdir()
        # Docker gives a new volume the files of the image, too.
        run("cp", "--archive", f"{self.root}{VOLUME}", self.folder / "volume")
        server = self.enter(*self.config["process"]["args"])
        self.addCleanup(server.communicate)
        self.addCleanup(server.kill)
        said = []
        while line := server.stdout.readline():
            said.append(line)
            if line.split()[:1] == ["metrics"]:
                break
        self.assertTrue(line, f"the server has ended: {''.join(said)}")
        with urllib.request.urlopen(line.split()[1].replace("/metrics", "/readyz"), timeout=10) as answer:
            self.assertEqual(answer.status, 200)
        command = self.enter("rookery", "user", "list")
        self.assertIn("alice@localhost", command.communicate()[0])
        server.terminate()
        self.assertEqual(server.wait(60), 0)
        owners = {it.stat().st_uid for it in (self.folder / "volume").rglob("*")}
        self.assertEqual(owners, {10001})
