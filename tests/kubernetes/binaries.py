"""Builds the server from the working tree, and from the revision that upgrades start from."""

import os
import shutil
import subprocess
from pathlib import Path

from commands import attempt, log, require, run
from settings import REPOSITORY, TOOLS

PREVIOUS = "1ca6625"
BUILD_TIMEOUT = 3600


def build_current() -> Path:
    return _build(REPOSITORY, {})


def build_previous() -> Path:
    binary = TOOLS / f"rookery-{PREVIOUS}"
    if not binary.exists():
        source = TOOLS / f"source-{PREVIOUS}"
        export_previous(source)
        _build(source, {"SOURCE_REVISION": PREVIOUS}).rename(binary)
        shutil.rmtree(source)
    return binary


def export_previous(directory: Path, *paths: str) -> None:
    """Writes the files of the previous revision, or only `paths`, into a directory."""
    known = attempt("git", "-C", REPOSITORY, "cat-file", "-e", f"{PREVIOUS}^{{commit}}").returncode == 0
    require(known, f"the upgrade scenario needs commit {PREVIOUS}; fetch it with: git fetch --unshallow")
    directory.mkdir(parents=True, exist_ok=True)
    archive = directory / "source.tar"
    run("git", "-C", REPOSITORY, "archive", "--output", archive, PREVIOUS, *paths)
    run("tar", "--extract", "--file", archive, "--directory", directory)
    archive.unlink()


def _build(source: Path, environment: dict[str, str]) -> Path:
    require(shutil.which("cargo"), "cargo is missing; install Rust with rustup, or name a built server")
    log(f"building the release binary in {source}")
    command = ["cargo", "build", "--release", "--locked", "--target-dir", "target"]
    result = subprocess.run(command, cwd=source, env=os.environ | environment, timeout=BUILD_TIMEOUT)
    require(result.returncode == 0, f"the server in {source} does not build")
    return source / "target/release/rookery"
