#!/usr/bin/env python3
"""Tests rooms and directory accounts with the data that release 0.2.0 wrote. RELEASE_0_2_0 names that binary."""

import os
import subprocess
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.dont_write_bytecode = True
sys.path.append(str(HERE.parent))

from pykit.programs import Missing  # noqa: E402
from pykit.runner import Suite, main  # noqa: E402


def build_previous() -> None:
    for variable, version in (("RELEASE_0_2_0", ["0.2.0"]), ("PREVIOUS_ROOKERY", [])):
        if not os.environ.get(variable):
            build = subprocess.run([HERE / "previous", "build", *version], stdout=subprocess.PIPE, text=True)
            if build.returncode != 0:
                raise Missing(f"the release for {variable} does not build")
            os.environ[variable] = build.stdout.strip()


SUITE = Suite(HERE, programs=["ldapmodify", "mount", "openssl", "slapd"], checks=[build_previous], private_network=True)

if __name__ == "__main__":
    sys.exit(main(SUITE))
