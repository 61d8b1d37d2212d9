"""A small program in the place of the server, where only the packing is looked at."""

import subprocess
import tomllib
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]


def small_program(folder: Path, version: str = VERSION) -> Path:
    """A program that says which version it is, and nothing else."""
    path = folder / "rookery"
    path.write_text(f"#!/bin/sh\necho 'rookery {version} (revision 0123456789ab, rustc)'\n")
    path.chmod(0o755)
    return path


def run(*command, cwd=ROOT, env=None) -> str:
    """Runs a command, and returns what it prints; fails with all that it says when it does."""
    done = subprocess.run([str(it) for it in command], capture_output=True, text=True, check=False, cwd=cwd, env=env)
    if done.returncode:
        raise AssertionError(f"{command[0]} ended with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout
