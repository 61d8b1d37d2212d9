#!/usr/bin/env python3
"""Tests the container image, the Debian package and the compose files. Needs root."""

import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.dont_write_bytecode = True
sys.path.append(str(HERE.parent))

from pykit.runner import Suite, main  # noqa: E402
from requirements import compose_go, may_boot_systemd  # noqa: E402

SUITE = Suite(
    HERE,
    programs=["apt-get", "dpkg", "git", "mount", "nsenter", "runuser", "setpriv", "systemd-analyze", "umoci"],
    checks=[compose_go, may_boot_systemd],
    jobs=2,
    slow_classes=["test_systemd.Systemd"],
)

if __name__ == "__main__":
    sys.exit(main(SUITE))
