"""What the suite needs besides programs on the PATH."""

import os
import subprocess

from machine import NAMESPACES, own_cgroup
from pykit.programs import Missing, find


def compose_go() -> None:
    # Debian's package mailcap installs another program of this name, which edits its argument.
    if find("compose").resolve().name == "run-mailcap":
        raise Missing("the program compose on the PATH is mailcap's, not that of compose-go")


def may_boot_systemd() -> None:
    if os.geteuid() != 0:
        raise Missing("root is required to install the package and to run the image")
    probe = subprocess.run([find("unshare"), *NAMESPACES, "--fork", "true"], capture_output=True, text=True)
    if probe.returncode != 0:
        raise Missing(f"the right to create namespaces (CAP_SYS_ADMIN) is missing: {probe.stderr.strip()}")
    if own_cgroup() is None:
        raise Missing("a writable cgroup v2 hierarchy is required to boot systemd")
