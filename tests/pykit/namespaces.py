"""Linux namespaces for suites whose programs use fixed ports or look for other hosts. Most need no root."""

import ctypes
import os
import subprocess
import sys
from pathlib import Path

from pykit.programs import Missing, require

# The PID namespace ends all programs if the run is interrupted.
UNSHARE = ["unshare", "--map-root-user", "--net", "--pid", "--fork", "--kill-child"]
CLONE_NEWNS = 0x2_0000
CLONE_NEWNET = 0x4000_0000
# linphone drops its dialogs after five seconds unless there is a default route. This one leads nowhere.
NETWORK = b"""link set lo up
address add 192.0.2.1/32 dev lo
route add default dev lo src 192.0.2.1
"""
#: Set inside the namespaces, where every user appears as root.
REAL_UID = "TEST_REAL_UID"
NOBODY = 65534


def real_uid() -> int:
    return int(os.environ.get(REAL_UID, os.getuid()))


def unprivileged(directory: Path) -> list[str]:
    """Returns the command prefix for a program that refuses to run as root, and gives its user the directory."""
    if os.getuid() != 0:
        return []
    if REAL_UID in os.environ:
        return ["unshare", f"--map-user={NOBODY}", f"--map-group={NOBODY}"]
    os.chown(directory, NOBODY, NOBODY)
    return ["setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups"]


def require_support() -> None:
    require(["unshare", "ip"])
    probe = subprocess.run([*UNSHARE, "true"], capture_output=True, text=True)
    if probe.returncode != 0:
        raise Missing(f"the right to create user, network and PID namespaces is missing: {probe.stderr.strip()}")


def require_root() -> None:
    if real_uid() != 0:
        raise Missing("this suite needs root")


def restart_inside(real_root: bool = False) -> None:
    """Restarts this script as root of new namespaces, unless that has happened already."""
    if REAL_UID not in os.environ:
        unshare = [it for it in UNSHARE if not (real_root and it == "--map-root-user")]
        os.execvpe(unshare[0], [*unshare, *sys.orig_argv], os.environ | {REAL_UID: str(os.getuid())})


def enter_private_network() -> None:
    """Moves this process into a new network that has only loopback. Call it after `restart_inside`."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), "cannot create a network namespace")
    subprocess.run(["ip", "-batch", "-"], input=NETWORK, check=True)


def use_hosts_file(path: Path) -> None:
    """Replaces /etc/hosts for this process and its children. Call it after `restart_inside`."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNS) != 0:
        raise OSError(ctypes.get_errno(), "cannot create a mount namespace")
    subprocess.run(["mount", "--make-rprivate", "/"], check=True)
    subprocess.run(["mount", "--bind", path, "/etc/hosts"], check=True)
