"""Runs a command in namespaces and a cgroup of its own, and removes them afterwards.

The command's parent is the first process of a PID namespace. When it ends, the kernel kills every other process in the
namespace, and their mounts and network devices go with them.
"""

import os
import signal
import subprocess
from collections.abc import Sequence
from pathlib import Path

from commands import Failure, eventually, require
from settings import SUITE, TOOLS

STOP_SIGNALS = (signal.SIGHUP, signal.SIGINT, signal.SIGTERM)

# Machine-wide settings that the kubelet and kube-proxy change unless they are prevented from it.
MACHINE_SETTINGS = [
    Path("/proc/sys/vm/overcommit_memory"),
    Path("/proc/sys/vm/panic_on_oom"),
    Path("/proc/sys/kernel/panic"),
    Path("/proc/sys/kernel/panic_on_oops"),
    Path("/proc/sys/kernel/keys/root_maxkeys"),
    Path("/proc/sys/kernel/keys/root_maxbytes"),
    Path("/proc/sys/net/netfilter/nf_conntrack_max"),
    Path("/proc/sys/net/netfilter/nf_conntrack_buckets"),
    Path("/proc/sys/net/ipv4/ip_forward"),
]


def run(command: Sequence[str | Path], state: Path, timeout: float) -> int:
    """Returns the exit code of the command. `state` is its home directory, and gives the cgroup its unique name."""
    before = {path: path.read_text() for path in MACHINE_SETTINGS if path.exists()}
    cgroup = _cgroup_root() / state.name
    process = None
    try:
        cgroup.mkdir()
        process = subprocess.Popen(
            # The death signal ends the sandbox even if this process gets SIGKILL.
            [
                "setpriv",
                "--pdeathsig=KILL",
                SUITE / "cluster/isolate.sh",
                cgroup,
                "--net",
                SUITE / "sandbox.sh",
                *command,
            ],
            env=_environment(state),
            cwd=state,
            stdin=subprocess.DEVNULL,
            start_new_session=True,
        )
        return process.wait(timeout)
    except subprocess.TimeoutExpired:
        raise Failure(f"the suite did not finish within {timeout} s") from None
    finally:
        for number in STOP_SIGNALS:
            signal.signal(number, signal.SIG_IGN)
        if process:
            process.kill()
            process.wait(60)
        eventually(lambda: _remove_cgroup(cgroup), 60)
        changed = [str(path) for path, value in before.items() if path.read_text() != value]
        require(not changed, f"settings of the machine changed during the run: {', '.join(changed)}")


def _environment(state: Path) -> dict[str, str]:
    """Inherits only PATH, so that no kubeconfig, Helm setting or proxy of the caller is used."""
    tools = [str(TOOLS / directory) for directory in ("conda/bin", "debian/usr/bin", "debian/usr/sbin")]
    return {
        "PATH": os.pathsep.join([*tools, os.environ["PATH"]]),
        "HOME": str(state),
        "KUBECONFIG": str(state / "pki/admin.conf"),
        "LANG": "C.UTF-8",
        "TZ": "UTC",
    }


def _cgroup_root() -> Path:
    for line in Path("/proc/mounts").read_text().splitlines():
        _, mount_point, file_system, *_ = line.split()
        if file_system == "cgroup2":
            return Path(mount_point)
    raise Failure("no cgroup2 file system is mounted")


def _remove_cgroup(cgroup: Path) -> None:
    """Raises `OSError` while a process is left in the cgroup."""
    for directory, _, _ in os.walk(cgroup, topdown=False):
        os.rmdir(directory)
