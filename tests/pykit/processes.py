"""Child processes and waiting for conditions."""

import asyncio
import os
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

TIMEOUT = 30
POLL_INTERVAL = 0.02
LOG_TAIL_CHARACTERS = 3000


def is_listening(port: int, host: str = "127.0.0.1") -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((host, port)) == 0


async def until(condition: Callable[[], object], failure: Callable[[], str]) -> None:
    """Waits until `condition` holds. On timeout, fails the test with the text from `failure`."""
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        if time.monotonic() > deadline:
            raise AssertionError(failure())
        await asyncio.sleep(POLL_INTERVAL)


class Process:
    """A program with a directory of its own, which holds its configuration and its output."""

    def __init__(self, parent: Path):
        self.directory = Path(tempfile.mkdtemp(prefix=f"{type(self).__name__.lower()}-", dir=parent))
        self.log = self.directory / "output"
        self.child: subprocess.Popen[bytes]

    def write(self, name: str, text: str) -> str:
        """Writes a file into the directory, and returns its path."""
        (self.directory / name).write_text(text)
        return str(self.directory / name)

    def spawn(self, *command: str) -> None:
        with self.log.open("ab") as log:
            self.child = subprocess.Popen(
                command,
                cwd=self.directory,
                env=os.environ | {"HOME": str(self.directory), "LC_ALL": "C.UTF-8"},
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def output(self) -> str:
        return self.log.read_text(errors="replace")

    def describe(self, problem: str) -> str:
        return f"{type(self).__name__} {problem}; its output ends with:\n{self.output()[-LOG_TAIL_CHARACTERS:]}"

    def wait_ready(self, is_ready: Callable[[], bool], timeout: float = TIMEOUT) -> None:
        deadline = time.monotonic() + timeout
        while not is_ready():
            if self.child.poll() is not None or time.monotonic() > deadline:
                raise RuntimeError(self.describe("did not start"))
            time.sleep(POLL_INTERVAL)

    async def prints(self, text: str) -> None:
        await until(lambda: text in self.output(), lambda: self.describe(f"did not print {text!r}"))

    async def exits(self) -> int:
        await until(lambda: self.child.poll() is not None, lambda: self.describe("did not exit"))
        self.kill()
        return self.child.returncode

    async def stop(self) -> int:
        """Stops the program gracefully, and returns its exit code."""
        self.child.terminate()
        return await self.exits()

    def kill(self) -> None:
        """Kills the program and its children, if it runs."""
        if not hasattr(self, "child"):
            return
        if self.child.poll() is None:
            os.killpg(self.child.pid, signal.SIGKILL)
            self.child.wait()
        if self.child.stdin:
            self.child.stdin.close()
