#!/usr/bin/env python3
"""Installs the files of `make dist` outside the checkout, and sends messages through them. Needs root."""

import os
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.dont_write_bytecode = True
sys.path += [str(HERE.parent), str(HERE.parents[1])]

from packages.requirements import may_boot_systemd  # noqa: E402
from pykit.programs import postgres_directory  # noqa: E402
from pykit.runner import Suite, main  # noqa: E402
from release import require_files  # noqa: E402

SUITE = Suite(
    HERE,
    programs=["apt-get", "cargo", "helm", "man", "nsenter", "promtool", "runc", "skopeo", "umoci"],
    checks=[require_files, may_boot_systemd, postgres_directory],
)

if __name__ == "__main__":
    # Each test brings its own server, so the runner must not build one.
    os.environ["ROOKERY"] = "/bin/false"
    sys.exit(main(SUITE))
