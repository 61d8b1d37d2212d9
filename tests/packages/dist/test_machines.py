"""The package and the archive, installed with the manual's commands; and the binary on the oldest glibc."""

import shlex
import tempfile
import unittest
from pathlib import Path

from machine import booted
from program import run
from pykit.postgres import Postgres
from pykit.rookery import Cluster, Rookery
from pykit.server import PASSWORD
from release import ACCOUNTS, ARCHIVE, BOB, CONFIG, LICENCES, PACKAGE, ROOT, documented, network_of, send_message

GLIBC = "2.28"
TOOLCHAIN = ROOT / "target/toolchain"
EDITOR = 'editor() { sed -i s/localhost/example.org/ "$1"; }'


class Systemd(unittest.TestCase):
    def install_and_chat(self, file, prefix):
        with booted(file) as machine:
            machine.run(f"cd /packages\n{documented(file.name)}")
            path = f"PATH={prefix}/bin:$PATH"
            machine.run(f"{path}; {EDITOR}; echo {PASSWORD} | {{\n{documented('editor ')}}}")
            machine.run(f"{path}; echo {PASSWORD} | rookery user add {BOB}")
            with network_of(machine.init_pid):
                send_message(Path(f"/proc/{machine.init_pid}/root/var/lib/rookery/tls/ca.pem"))

            machine.run("systemctl reload rookery")
            self.assertEqual(machine.run("stat -c '%U:%G %a' /etc/rookery/rookery.toml"), "root:rookery 640")
            self.assertIn("check-config", machine.run(f"{path}; man rookery"))
            self.assertIn("password", machine.run(f"{path}; man rookery-user-add"))
            machine.run(f"bash -ec '. {prefix}/share/bash-completion/completions/rookery; complete -p rookery'")
            machine.run(f"cd {prefix}/share; test -s zsh/*/_rookery; test -s fish/vendor_completions.d/rookery.fish")
            machine.run(f"cd {prefix}/share/doc/rookery; test -s {LICENCES.name}; test -s examples/rookery.toml")

    def test_the_package(self):
        self.assertIn(f"libc6 (>= {GLIBC})", run("dpkg-deb", "--field", PACKAGE, "Depends"))
        self.install_and_chat(PACKAGE, "/usr")

    def test_the_archive(self):
        self.install_and_chat(ARCHIVE, "/usr/local")


class OldestGlibc(unittest.TestCase):
    def test_three_nodes_on_postgres_deliver_a_message(self):
        self.assertIn(f"glibc {GLIBC} or later", (ROOT / "docs/operations/install.md").read_text())
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        run("tar", "--extract", "--strip-components=1", "--file", ARCHIVE, cwd=folder)
        old = TOOLCHAIN / "x86_64-conda-linux-gnu/sysroot/lib64"
        command = [old / "ld-linux-x86-64.so.2", "--library-path", f"{old}:{TOOLCHAIN}/lib", folder / "bin/rookery"]
        binary = folder / "on-old-glibc"
        binary.write_text(f'#!/bin/sh\nexec {shlex.join(map(str, command))} "$@"\n')
        binary.chmod(0o755)

        postgres = self.enterContext(Postgres())
        store = dict(postgres.rookery_settings())
        # With a name, the server needs glibc's resolver.
        store["store.postgres.url"] = postgres.url("postgres").replace("127.0.0.1", "localhost")
        with Cluster([Rookery(config=CONFIG, binary=binary) for _ in range(3)], store) as cluster:
            first, second, third = cluster.nodes
            first.add_accounts(ACCOUNTS)
            # Each node has made its own CA.
            authorities = folder / "ca.pem"
            authorities.write_text(second.development_ca.read_text() + third.development_ca.read_text())
            send_message(authorities, second.ports["c2s_tls"], third.ports["c2s_tls"])
            libraries = Path(f"/proc/{first.child.pid}/maps").read_text()
            self.assertIn(f"/libc-{GLIBC}.so", libraries)
            self.assertIn(f"/libnss_files-{GLIBC}.so", libraries)
