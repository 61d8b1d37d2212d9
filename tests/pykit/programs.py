"""Finds the server binary and the outside programs that the tests run."""

import os
import re
import shutil
import subprocess
from collections.abc import Iterable
from functools import cache
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
DEBIAN_POSTGRES = Path("/usr/lib/postgresql")


class Missing(Exception):
    """A program or a privilege that a suite needs is missing. The message names it."""


def extend_path() -> None:
    """Appends the folders that only root usually searches, and the one that `.ci/setup` installs tools into."""
    os.environ["PATH"] = os.pathsep.join([*os.get_exec_path(), "/usr/sbin", "/sbin", str(ROOT / "target/tools")])


def find(name: str) -> Path:
    """Returns a program on the PATH. Symlinks stay, because some programs act on the name that they are called by."""
    if path := shutil.which(name):
        return Path(path).absolute()
    raise Missing(f"the program {name} is not on the PATH")


def require(names: Iterable[str]) -> None:
    if missing := [name for name in names if not shutil.which(name)]:
        raise Missing(f"these programs are not on the PATH: {', '.join(missing)}")


@cache
def rookery() -> Path:
    """Returns the server binary that ROOKERY names. Without that variable, builds the working tree."""
    if not os.environ.get("ROOKERY"):
        build = subprocess.run([ROOT / ".ci/build"], cwd=ROOT, stdout=subprocess.PIPE, text=True)
        if build.returncode != 0:
            raise Missing("the server does not build: .ci/build failed")
        os.environ["ROOKERY"] = str(ROOT / build.stdout.strip())
    return _executable(Path(os.environ["ROOKERY"]), "ROOKERY")


def redis_server() -> Path:
    if named := os.environ.get("TEST_REDIS"):
        return _executable(Path(shutil.which(named) or named), "TEST_REDIS")
    return find("redis-server")


def postgres_directory() -> Path:
    """Returns the directory with `initdb`, `postgres` and the other programs of PostgreSQL."""
    if named := os.environ.get("TEST_POSTGRES"):
        return _executable(Path(named, "initdb"), "TEST_POSTGRES").parent
    if initdb := shutil.which("initdb"):
        return Path(initdb).resolve().parent
    if installed := list(DEBIAN_POSTGRES.glob("*/bin/initdb")):
        return max(installed, key=lambda path: [int(number) for number in re.findall(r"\d+", str(path))]).parent
    raise Missing(f"PostgreSQL is missing: initdb is not on the PATH or in {DEBIAN_POSTGRES}; see TEST_POSTGRES")


def ejabberd_libraries(version: str = "") -> Path:
    """Returns the directory with the Erlang applications of Debian's ejabberd."""
    for application in Path("/usr/lib").glob(f"*/ejabberd-{version}*"):
        return application.parent
    raise Missing(f"ejabberd is missing: there is no /usr/lib/*/ejabberd-{version}*")


def _executable(path: Path, variable: str) -> Path:
    if not (path.is_file() and os.access(path, os.X_OK)):
        raise Missing(f"{path} is not an executable file; check the variable {variable}")
    return path.absolute()
