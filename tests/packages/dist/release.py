"""The files of a release, and a message that shows that a server works."""

import contextlib
import ctypes
import re
import ssl
import tomllib
from collections.abc import Iterator
from pathlib import Path

from pykit.client import Client
from pykit.programs import ROOT, Missing
from pykit.server import PASSWORD

VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
DIST = ROOT / "target/dist"
ARCHIVE = DIST / f"rookery-{VERSION}-linux-x86_64.tar.gz"
PACKAGE = DIST / f"rookery_{VERSION}_amd64.deb"
IMAGE = DIST / f"rookery-{VERSION}-image.tar"
CHART = DIST / f"rookery-{VERSION}.tgz"
MONITORING = DIST / f"rookery-{VERSION}-monitoring.tar.gz"
MANUAL = DIST / f"rookery-{VERSION}-manual.tar.gz"
LICENCES = DIST / "THIRD-PARTY-LICENSES.txt"
FILES = [ARCHIVE, PACKAGE, IMAGE, CHART, MONITORING, MANUAL, LICENCES]

CONFIG = '[[host]]\nname = "example.org"\n'
ALICE, BOB = ACCOUNTS = ["alice@example.org", "bob@example.org"]


def require_files() -> None:
    if not DIST.is_dir():
        raise Missing(f"{DIST} is missing; build it with: make dist")


def documented(containing: str, page: str = "docs/operations/install.md") -> str:
    """Returns the one block of shell commands on a page that has this text."""
    blocks: list[str] = re.findall(r"```sh\n(.*?)```", (ROOT / page).read_text(), re.DOTALL)
    (block,) = [it for it in blocks if containing in it]
    return block


def send_message(ca: Path, alices_port: int = 5223, bobs_port: int = 5223) -> None:
    """Logs both accounts in over TLS, and fails unless Bob receives Alice's message."""
    tls = ssl.create_default_context(cafile=ca)
    with Client(alices_port, ALICE, tls).log_in(PASSWORD) as alice, Client(bobs_port, BOB, tls).log_in(PASSWORD) as bob:
        alice.message(bob.full_jid, "hello from a release")
        bob.receive("message", "hello from a release")


@contextlib.contextmanager
def network_of(pid: int) -> Iterator[None]:
    """Moves this thread into the network namespace of a process, for the duration of the block."""

    def enter(descriptor: int) -> None:
        if ctypes.CDLL(None, use_errno=True).setns(descriptor, 0) != 0:
            raise OSError(ctypes.get_errno(), "cannot enter a network namespace")

    with open("/proc/self/ns/net") as own, open(f"/proc/{pid}/ns/net") as other:
        enter(other.fileno())
        try:
            yield
        finally:
            enter(own.fileno())
