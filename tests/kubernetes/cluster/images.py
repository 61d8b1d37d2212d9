"""Builds the image archives that the nodes import. No image is pulled."""

import json
import re
import shutil
import tempfile
from pathlib import Path

from commands import require, run
from settings import REPOSITORY, SUITE, TOOLS

CURRENT_TAG = "test"
PREVIOUS_TAG = "previous"
BUSYBOX = "busybox:test"


def build_all(archives: Path, servers: dict[str, Path]) -> None:
    """Builds the pause, BusyBox and Redis images, and one image of the server for each tag in `servers`."""
    archives.mkdir()
    with tempfile.TemporaryDirectory(dir=archives.parent) as directory:
        scratch = Path(directory)
        _archive(_pause(scratch / "pause"), "pause:test", archives)
        _archive(_busybox(scratch / "busybox"), BUSYBOX, archives)
        _archive(_redis(scratch / "redis"), "redis:test", archives)
        for tag, binary in servers.items():
            _archive(_server(scratch / tag, binary), f"rookery:{tag}", archives)


def _pause(directory: Path) -> Path:
    (directory / "root/bin").mkdir(parents=True)
    run("cc", "-static", SUITE / "cluster/pause.c", "-o", directory / "root/bin/pause")
    return _image_from_root(directory, "pause")


def _busybox(directory: Path) -> Path:
    (directory / "root/bin").mkdir(parents=True)
    shutil.copy(TOOLS / "debian/bin/busybox", directory / "root/bin")
    (directory / "root/bin/sleep").symlink_to("busybox")
    return _image_from_root(directory, "busybox")


def _redis(directory: Path) -> Path:
    root = directory / "root"
    (root / "bin").mkdir(parents=True)
    shutil.copy(TOOLS / "debian/bin/busybox", root / "bin")
    for name in ("redis-server", "redis-cli"):
        program = shutil.which(name) or ""
        require(program, f"{name} is missing; install it with: .ci/setup kubernetes")
        shutil.copy(program, root / "bin")
        run("cp", "--dereference", "--parents", *re.findall(r"/\S+", run("ldd", program)), root)
    return _image_from_root(directory, "redis-server")


def _server(directory: Path, binary: Path) -> Path:
    directory.mkdir()
    run("strip", "-o", directory / "rookery", binary)
    version = run(directory / "rookery", "version").strip()
    print(f"  {binary}: {version}", flush=True)
    run(REPOSITORY / "deploy/image/build", directory / "rookery", directory / "image", timeout=300)
    return directory / "image"


def _image_from_root(directory: Path, entrypoint: str) -> Path:
    layout = directory / "image"
    image = ("--image", f"{layout}:latest")
    run("chmod", "-R", "a+rX", directory / "root")
    run("umoci", "init", "--layout", layout)
    run("umoci", "new", *image)
    run("umoci", "insert", *image, directory / "root", "/")
    run("umoci", "config", *image, "--config.env=PATH=/bin", f"--config.entrypoint=/bin/{entrypoint}")
    run("umoci", "gc", "--layout", layout)
    return layout


def _archive(layout: Path, name: str, archives: Path) -> None:
    index = json.loads((layout / "index.json").read_text())
    # `ctr images import` reads the name from this annotation.
    index["manifests"][0]["annotations"] = {"io.containerd.image.name": f"localhost/{name}"}
    (layout / "index.json").write_text(json.dumps(index))
    run("tar", "--create", "--directory", layout, "--file", archives / f"{name.replace(':', '-')}.tar", ".")
