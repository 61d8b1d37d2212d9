"""Builds the server from the working tree, and fetches the previous release, which upgrades start from."""

import shutil
import subprocess
from pathlib import Path

from commands import log, require, run
from settings import REPOSITORY

PREVIOUS = REPOSITORY / "tests/upgrade/previous"
BUILD_TIMEOUT = 3600


def build_current() -> Path:
    require(shutil.which("cargo"), "cargo is missing; install Rust with rustup, or name a built server")
    log("building the release binary")
    _build("cargo", "build", "--release", "--locked", "--target-dir", "target")
    return REPOSITORY / "target/release/rookery"


def build_previous() -> Path:
    log("building the previous release")
    return REPOSITORY / _build(PREVIOUS, "build").strip()


def export_previous(directory: Path, path: str) -> None:
    """Writes a folder of the previous release below `directory`."""
    directory.mkdir(parents=True)
    archive = directory / "source.tar"
    run("git", "-C", REPOSITORY, "archive", "--output", archive, run(PREVIOUS, "revision").strip(), path)
    run("tar", "--extract", "--file", archive, "--directory", directory)
    archive.unlink()


def _build(*command: str | Path) -> str:
    """Shows the progress of a build, and returns its standard output."""
    result = subprocess.run(command, cwd=REPOSITORY, stdout=subprocess.PIPE, text=True, timeout=BUILD_TIMEOUT)
    require(result.returncode == 0, "the server does not build")
    return result.stdout
