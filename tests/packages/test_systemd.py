"""The Debian package under a real systemd: starts, restarts, reloads, stops and file permissions."""

import os
import tempfile
import time
import unittest
from pathlib import Path

from machine import booted
from program import run
from pykit.programs import rookery

CONFIG = "/etc/rookery/rookery.toml"
BASE = 'data_dir = "/var/lib/rookery"\n[[host]]\nname = "localhost"\n'
REDIS_IS_DOWN = """
[store]
kind = "redis"
[store.redis]
urls = ["redis://127.0.0.1:6379"]
[cluster]
listen = "127.0.0.1:7280"
peers = ["127.0.0.1:7280"]
"""


class Systemd(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        folder = cls.enterClassContext(tempfile.TemporaryDirectory(prefix="rookery-systemd-"))
        environment = os.environ | {"DPKG_DEB_COMPRESSOR_TYPE": "none"}
        package = Path(run("deploy/debian/package", rookery(), folder, env=environment).strip())
        cls.machine = cls.enterClassContext(booted(package))
        cls.machine.run("dpkg --no-triggers --install /packages/*.deb; mkdir /etc/systemd/system/rookery.service.d")

    def tearDown(self):
        self.machine.run("systemctl stop rookery; systemctl reset-failed")

    def configure(self, settings="", service=""):
        """Writes the configuration, and a drop-in that shortens the unit's timers."""
        self.machine.run(f"cat >{CONFIG} <<'END'\n{BASE}{settings}\nEND")
        self.machine.run(f"printf '[Service]\n{service}\n' >/etc/systemd/system/rookery.service.d/test.conf")
        self.machine.run("systemctl daemon-reload")

    def show(self, name):
        return self.machine.run(f"systemctl show --value --property={name} rookery")

    def write_as_the_server(self, directory):
        """Creates a file as the server's user, in the server's view of the file system."""
        enter = f"nsenter --target={self.show('MainPID')} --mount setpriv --reuid=rookery --regid=rookery --init-groups"
        return self.machine.attempt(f"{enter} touch {directory}/probe").returncode == 0

    def test_it_starts_reloads_and_takes_commands(self):
        self.configure()
        self.machine.run("echo a-long-password | rookery user add before@localhost")
        self.machine.run("systemctl enable --now rookery")
        self.machine.run("echo a-long-password | runuser -u rookery -- rookery user add after@localhost")
        self.assertTrue(self.write_as_the_server("/var/lib/rookery/uploads"))
        self.assertNotEqual(self.machine.attempt(f"runuser -u nobody -- cat {CONFIG}").returncode, 0)
        pid = self.show("MainPID")
        self.machine.run("rm -f /bin/kill; systemctl reload rookery")
        self.machine.wait_for("grep 'certificates reloaded' /run/services.log")
        self.configure("no_such_key = 1")
        self.assertNotEqual(self.machine.attempt("systemctl reload rookery").returncode, 0)
        self.assertEqual((self.show("ActiveState"), self.show("MainPID")), ("active", pid))

    def test_a_wrong_configuration_is_not_restarted(self):
        self.configure("no_such_key = 1", "RestartSec=10ms")
        self.assertNotEqual(self.machine.attempt("systemctl start rookery").returncode, 0)
        self.assertEqual([self.show(name) for name in ("SubState", "ExecMainStatus")], ["failed", "2"])

    def test_another_upload_directory_needs_a_drop_in_and_the_log_says_so(self):
        self.machine.run("install --directory --owner=rookery /srv/files")
        self.configure('[uploads]\ndirectory = "/srv/files"')
        self.machine.run("systemctl start rookery; grep '/srv/files is not writable.*ReadWritePaths' /run/services.log")
        self.configure('[uploads]\ndirectory = "/srv/files"', "ReadWritePaths=/srv/files")
        self.machine.run("systemctl restart rookery")
        self.assertTrue(self.write_as_the_server("/srv/files"))

    def test_the_upload_directory_of_the_manual_is_writable(self):
        self.machine.run("install --directory --owner=rookery --group=rookery --mode=700 /mnt/files")
        self.configure('[uploads]\ndirectory = "/mnt/files"\nshared = true')
        self.machine.run("systemctl start rookery")
        self.assertTrue(self.write_as_the_server("/mnt/files"))

    def test_exit_code_1_is_restarted_without_limit(self):
        self.configure(service="RestartSec=10ms\nExecStart=\nExecStart=/bin/false")
        self.machine.run("systemctl start --no-block rookery")
        self.machine.wait_for('[ "$(systemctl show --value --property=NRestarts rookery)" -gt 10 ]')

    def test_a_start_outlasts_its_timeout_and_says_why(self):
        # The server first extends the timeout after a wait of 5 seconds.
        self.configure(REDIS_IS_DOWN, "TimeoutStartSec=12")
        self.machine.run("systemctl start --no-block rookery")
        time.sleep(13)
        self.assertEqual([self.show(name) for name in ("SubState", "NRestarts")], ["start", "0"])
        self.assertIn("waiting for", self.show("StatusText"))

    def test_a_stop_outlasts_its_timeout(self):
        self.configure("[shutdown]\ngrace_seconds = 3", "TimeoutStopSec=2")
        # The grace period applies only if /readyz was requested.
        self.machine.run("systemctl start rookery; rookery check ready")
        started = time.monotonic()
        self.machine.run("systemctl stop rookery")
        self.assertGreater(time.monotonic() - started, 3)
        self.assertEqual(self.show("Result"), "success")
