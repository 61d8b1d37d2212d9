"""Child processes and waiting for conditions."""

import asyncio
import os
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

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


def wait_for(condition: Callable[[], object], what: str = "a condition", timeout: float = TIMEOUT) -> None:
    """The blocking form of `until`."""
    deadline = time.monotonic() + timeout
    while not condition():
        if time.monotonic() > deadline:
            raise AssertionError(f"timed out waiting for {what}")
        time.sleep(POLL_INTERVAL)


class Process:
    """A program with a directory of its own, which holds its configuration and its output."""

    stop_signal = signal.SIGTERM
    #: Limits `run` and `attempt`.
    command_timeout: float | None = None

    def __init__(self, parent: Path | None = None):
        self.directory = Path(tempfile.mkdtemp(prefix=f"{type(self).__name__.lower()}-", dir=parent))
        self.log = self.directory / "output"
        self.child: subprocess.Popen[bytes]
        #: Variables for `spawn` and `run`.
        self.environment = {"HOME": str(self.directory), "LC_ALL": "C.UTF-8"}
        #: A command that `spawn` puts before the program, such as `taskset -c 0`. It must `exec` the program.
        self.prefix: Sequence[str] = ()
        #: Further arguments of `Popen`. The program must lead a process group.
        self.spawn_options: dict[str, Any] = {"start_new_session": True}

    def write(self, name: str, text: str) -> str:
        """Writes a file into the directory, and returns its path."""
        (self.directory / name).write_text(text)
        return str(self.directory / name)

    def spawn(self, *command: str | Path) -> None:
        with self.log.open("ab") as log:
            self.child = subprocess.Popen(
                [*self.prefix, *command],
                cwd=self.directory,
                env=os.environ | self.environment,
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                **self.spawn_options,
            )

    def attempt(self, *command: str | Path, stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Runs another command in the directory, and returns its result, whatever its exit code is."""
        options: dict[str, Any] = {"cwd": self.directory, "env": os.environ | self.environment, "encoding": "utf-8"}
        return subprocess.run(command, input=stdin, capture_output=True, timeout=self.command_timeout, **options)

    def run(self, *command: str | Path, stdin: str = "") -> str:
        """Runs a command that must succeed, and returns its standard output."""
        done = self.attempt(*command, stdin=stdin)
        if done.returncode != 0:
            raise AssertionError(f"{command} ended with {done.returncode}:\n{done.stdout}{done.stderr}")
        return done.stdout

    def is_running(self) -> bool:
        return hasattr(self, "child") and self.child.poll() is None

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
        self.child.send_signal(self.stop_signal)
        return await self.exits()

    def shut_down(self, timeout: float = TIMEOUT) -> int:
        """The blocking form of `stop`."""
        self.child.send_signal(self.stop_signal)
        try:
            return self.child.wait(timeout)
        finally:
            self.kill()

    def kill(self) -> None:
        """Kills the program and its children, if it runs."""
        if not hasattr(self, "child"):
            return
        if self.child.poll() is None:
            os.killpg(self.child.pid, signal.SIGKILL)
            self.child.wait()
        if self.child.stdin:
            self.child.stdin.close()

    def close(self) -> None:
        """Kills the program, and removes its directory."""
        self.kill()
        shutil.rmtree(self.directory, ignore_errors=True)
