"""Linux namespaces for suites whose programs use fixed ports or look for other hosts. They need no root."""

import ctypes
import os
import subprocess
import sys

from pykit.programs import Missing, require

# The PID namespace ends all programs if the run is interrupted.
UNSHARE = ["unshare", "--map-root-user", "--net", "--pid", "--fork", "--kill-child"]
CLONE_NEWNET = 0x4000_0000
# linphone drops its dialogs after five seconds unless there is a default route. This one leads nowhere.
NETWORK = b"""link set lo up
address add 192.0.2.1/32 dev lo
route add default dev lo src 192.0.2.1
"""
#: Set inside the namespaces, where every user appears as root.
REAL_UID = "TEST_REAL_UID"


def real_uid() -> int:
    return int(os.environ.get(REAL_UID, os.getuid()))


def require_support() -> None:
    require(["unshare", "ip"])
    probe = subprocess.run([*UNSHARE, "true"], capture_output=True, text=True)
    if probe.returncode != 0:
        raise Missing(f"the right to create user, network and PID namespaces is missing: {probe.stderr.strip()}")


def restart_inside() -> None:
    """Restarts this script as root of new namespaces, unless that has happened already."""
    if REAL_UID not in os.environ:
        os.execvpe(UNSHARE[0], [*UNSHARE, *sys.orig_argv], os.environ | {REAL_UID: str(os.getuid())})


def enter_private_network() -> None:
    """Moves this process into a new network that has only loopback. Call it after `restart_inside`."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), "cannot create a network namespace")
    subprocess.run(["ip", "-batch", "-"], input=NETWORK, check=True)
