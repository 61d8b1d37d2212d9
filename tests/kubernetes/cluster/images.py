"""Builds the image archives that the nodes import. No image is pulled."""

import json
import re
import shutil
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from commands import run
from settings import REPOSITORY, SUITE, TOOLS

from cluster import stores

CURRENT_TAG = "test"
PREVIOUS_TAG = "previous"


def build_all(archives: Path, servers: dict[str, Path], store_programs: dict[str, Path]) -> None:
    """Builds the pause image, one image of the server for each tag in `servers`, and one image for each store.

    Every node imports the files in `archives`, and those in the folder that has its name.
    """
    (archives / stores.NODE).mkdir(parents=True)
    with tempfile.TemporaryDirectory(dir=archives.parent) as directory, ThreadPoolExecutor() as executor:
        scratch = Path(directory)
        for_all = {f"rookery:{tag}": executor.submit(_server, scratch / tag, path) for tag, path in servers.items()}
        for_all["pause:test"] = executor.submit(_pause, scratch / "pause")
        for name, program in store_programs.items():
            layout = {"postgres": _postgres, "redis": _redis}[name](scratch / name, program)
            _archive(layout, f"{name}:test", archives / stores.NODE)
        for name, build in for_all.items():
            _archive(build.result(), name, archives)


def _pause(directory: Path) -> Path:
    (directory / "root/bin").mkdir(parents=True)
    run("cc", "-static", SUITE / "cluster/pause.c", "-o", directory / "root/bin/pause")
    return _image_from_root(directory, "--config.entrypoint=/bin/pause")


def _postgres(directory: Path, programs: Path) -> Path:
    """Keeps the paths of the installation, because the programs find their files by them."""
    root = _root_with_shell(directory)
    share, modules = map(Path, run(programs / "pg_config", "--sharedir", "--pkglibdir").splitlines())
    binaries = [programs / name for name in ("initdb", "pg_basebackup", "postgres", "psql")]
    binaries += [modules / f"{name}.so" for name in ("dict_snowball", "libpqwalreceiver", "plpgsql")]
    run("cp", "--recursive", "--dereference", "--parents", share, *binaries, *_libraries(*binaries), root)
    (root / "etc").mkdir(exist_ok=True)
    (root / "etc/passwd").write_text("postgres:x:65534:65534::/data:/bin/sh\n")
    # After SIGTERM, PostgreSQL would wait for its clients to disconnect.
    return _image_from_root(directory, f"--config.env=PATH={programs}:/bin", "--config.stopsignal=SIGINT")


def _redis(directory: Path, server: Path) -> Path:
    root = _root_with_shell(directory)
    client = shutil.which("redis-cli") or "redis-cli"
    shutil.copy(server, root / "bin/redis-server")
    shutil.copy(client, root / "bin")
    run("cp", "--dereference", "--parents", *_libraries(server, client), root)
    return _image_from_root(directory, "--config.env=PATH=/bin")


def _root_with_shell(directory: Path) -> Path:
    root = directory / "root"
    (root / "bin").mkdir(parents=True)
    shutil.copy(TOOLS / "debian/bin/busybox", root / "bin")
    (root / "bin/sh").symlink_to("busybox")
    return root


def _libraries(*binaries: str | Path) -> set[str]:
    return set(re.findall(r"(/\S+) \(0x", run("ldd", *binaries)))


def _server(directory: Path, binary: Path) -> Path:
    directory.mkdir()
    run("strip", "-o", directory / "rookery", binary)
    version = run(directory / "rookery", "version").strip()
    print(f"  {binary}: {version}", flush=True)
    run(REPOSITORY / "deploy/image/build", directory / "rookery", directory / "image", timeout=300)
    return directory / "image"


def _image_from_root(directory: Path, *options: str) -> Path:
    layout = directory / "image"
    image = ("--image", f"{layout}:latest")
    run("chmod", "-R", "a+rX", directory / "root")
    run("umoci", "init", "--layout", layout)
    run("umoci", "new", *image)
    run("umoci", "insert", *image, directory / "root", "/")
    run("umoci", "config", *image, *options)
    run("umoci", "gc", "--layout", layout)
    return layout


def _archive(layout: Path, name: str, archives: Path) -> None:
    index = json.loads((layout / "index.json").read_text())
    # `ctr images import` reads the name from this annotation.
    index["manifests"][0]["annotations"] = {"io.containerd.image.name": f"localhost/{name}"}
    (layout / "index.json").write_text(json.dumps(index))
    run("tar", "--create", "--directory", layout, "--file", archives / f"{name.replace(':', '-')}.tar", ".")
