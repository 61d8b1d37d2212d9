"""The README's `cargo install`, which compiles the last commit in a checkout of cargo's own."""

import os
import tempfile
import unittest
from pathlib import Path

from program import run
from pykit.rookery import Rookery
from release import ACCOUNTS, CONFIG, ROOT, documented, send_message


class CargoInstall(unittest.TestCase):
    def test_it_installs_only_the_server_which_delivers_a_message(self):
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        # Without optimisation, it takes a fraction of the time of a second release build.
        profile = {"OPT_LEVEL": "0", "LTO": "off", "CODEGEN_UNITS": "16"}
        environment = os.environ | {f"CARGO_PROFILE_RELEASE_{key}": value for key, value in profile.items()}
        environment |= {"CARGO_INSTALL_ROOT": str(folder), "CARGO_TARGET_DIR": str(ROOT / "target/install")}
        revision = run("git", "rev-parse", "--short=12", "HEAD").strip()
        run("sh", "-ec", documented("cargo install", "README.md"), env=environment)

        binary = folder / "bin/rookery"
        self.assertEqual(list(binary.parent.iterdir()), [binary])
        self.assertIn(revision, run(binary, "version"))
        with Rookery(config=CONFIG, binary=binary) as server:
            server.add_accounts(ACCOUNTS)
            send_message(server.development_ca, server.ports["c2s_tls"], server.ports["c2s_tls"])
