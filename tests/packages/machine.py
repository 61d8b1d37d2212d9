"""A throwaway copy of this machine with systemd as PID 1, in namespaces of its own and without a network."""

import contextlib
import os
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

BOOT = Path(__file__).with_name("boot.sh")
NAMESPACES = ["--mount", "--pid", "--net", "--cgroup", "--uts", "--ipc"]
ENVIRONMENT = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "ROOKERY_CONFIG": "/etc/rookery/rookery.toml"}
TIMEOUT_SECONDS = 60


def own_cgroup() -> Path | None:
    """Returns the cgroup v2 directory of this process, if child groups can be created in it."""
    mounts = [line.split() for line in Path("/proc/mounts").read_text().splitlines()]
    roots = [fields[1] for fields in mounts if fields[2] == "cgroup2"]
    groups = [line[3:] for line in Path("/proc/self/cgroup").read_text().splitlines() if line.startswith("0::")]
    if roots and groups and os.access(roots[0] + groups[0], os.W_OK):
        return Path(roots[0] + groups[0])
    return None


class Machine:
    """Runs shell scripts as root in the booted copy."""

    def __init__(self, init_pid: int) -> None:
        self.init_pid = init_pid

    def attempt(self, script: str) -> subprocess.CompletedProcess[str]:
        enter = ["nsenter", f"--target={self.init_pid}", *NAMESPACES, "--root", "--wd"]
        return subprocess.run(
            [*enter, "sh", "-ec", script],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            env=ENVIRONMENT,
            timeout=TIMEOUT_SECONDS,
            check=False,
        )

    def run(self, script: str) -> str:
        """Returns the output of a script that has to succeed."""
        done = self.attempt(script)
        if done.returncode:
            raise AssertionError(f"{script}\nexited with {done.returncode}:\n{done.stdout}{done.stderr}{self.log()}")
        return done.stdout.strip()

    def wait_for(self, condition: str) -> None:
        """Repeats a script until it succeeds."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while self.attempt(condition).returncode:
            if time.monotonic() > deadline:
                raise AssertionError(f"timed out waiting for: {condition}\n{self.log()}")
            time.sleep(0.1)

    def log(self) -> str:
        return self.attempt("systemctl status rookery || true; tail -n 20 /run/services.log").stdout


@contextlib.contextmanager
def booted(*packages: Path) -> Iterator[Machine]:
    """Boots a machine that has these files in /packages, and removes it with all its processes afterwards."""
    cgroup = Path(tempfile.mkdtemp(prefix="rookery-systemd-", dir=own_cgroup()))
    cgroup.chmod(0o755)
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(remove_cgroup, cgroup)
        place = cleanup.enter_context(tempfile.TemporaryDirectory(prefix="rookery-systemd-"))
        join = ["sh", "-ec", 'echo $$ >"$0/cgroup.procs"; exec "$@"', str(cgroup)]
        unshare = ["unshare", *NAMESPACES, "--propagation=private", "--fork", "--kill-child"]
        process = subprocess.Popen([*join, *unshare, BOOT, place, *packages], stdin=subprocess.DEVNULL)
        cleanup.callback(process.wait)
        cleanup.callback(process.kill)
        machine = Machine(wait_for_systemd(process))
        machine.wait_for("systemctl is-active multi-user.target")
        yield machine


def wait_for_systemd(unshare: subprocess.Popen[bytes]) -> int:
    """Returns the pid of systemd. Before it runs, the namespaces still have the real root directory."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while unshare.poll() is None and time.monotonic() < deadline:
        for child in Path(f"/proc/{unshare.pid}/task/{unshare.pid}/children").read_text().split():
            if Path(f"/proc/{child}/comm").read_text().strip() == "systemd":
                return int(child)
        time.sleep(0.05)
    raise AssertionError("systemd did not boot")


def remove_cgroup(cgroup: Path) -> None:
    """Removes a cgroup and its children, once the kernel has ended their processes."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while "populated 1" in (cgroup / "cgroup.events").read_text() and time.monotonic() < deadline:
        time.sleep(0.05)
    for directory, _, _ in os.walk(cgroup, topdown=False):
        os.rmdir(directory)
