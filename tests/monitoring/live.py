"""A server that is alone, a cluster with PostgreSQL, and a Prometheus that watches them: all on loopback, for one test."""

import contextlib
import itertools
import json
import os
import random
import shutil
import signal
import socket
import subprocess
import tempfile
import time
import urllib.error
import urllib.parse
import urllib.request
from pathlib import Path

import yaml
from catalogue import program
from sources import RULES

CLUSTER = 3
PORTS = itertools.count(random.randrange(20_000))


class Failed(Exception):
    """Something did not come up; the text says what, with the end of its log."""


def free_port() -> int:
    """One that nobody listens on. It is below those that the system gives to connections, and is not given twice."""
    while True:
        port = 10_000 + next(PORTS) % 20_000
        with socket.socket() as trial, contextlib.suppress(OSError):
            trial.bind(("127.0.0.1", port))
            return port


def get(port: int, path: str) -> str:
    with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=10) as answer:
        return answer.read().decode()


class Setup:
    """The processes, in a folder of their own."""

    def __init__(self, folder: Path):
        self.folder = folder
        self.processes: list[subprocess.Popen] = []
        self.prometheus = free_port()
        self.cleanups = contextlib.ExitStack()

    def start(self, name: str, command: list, port: int, path: str) -> None:
        """Starts a program and waits until it answers."""
        log = self.folder / f"{name}.log"
        with log.open("w") as output:
            process = subprocess.Popen([str(part) for part in command], stdout=output, stderr=subprocess.STDOUT, cwd=self.folder)
        self.processes.append(process)
        end = time.monotonic() + 30
        while time.monotonic() < end and process.poll() is None:
            try:
                get(port, path)
                return
            except (OSError, urllib.error.HTTPError):
                time.sleep(0.1)
        raise Failed(f"{name} did not come up:\n{log.read_text()[-2000:]}")

    def rookery(self, name: str, more: str = "") -> tuple[int, int]:
        """Starts a server; returns its ports for clients and for metrics."""
        clients, metrics = free_port(), free_port()
        listeners = {"c2s": clients, "c2s_tls": free_port(), "component": free_port(), "http": free_port(), "relay": free_port(),
                     "ops": metrics}
        settings = f'data_dir = "{self.folder / name}"\n[[host]]\nname = "localhost"\n{more}'
        for listener, port in listeners.items():
            settings += f'[listener.{listener}]\naddress = ["127.0.0.1:{port}"]\n'
        path = self.folder / f"{name}.toml"
        path.write_text(settings)
        self.start(name, [program(), "--config", path, "serve"], metrics, "/readyz")
        return clients, metrics

    def run(self, name: str, *command: str, given: str | None = None) -> str:
        """Runs a command of a server."""
        done = subprocess.run([program(), "--config", self.folder / f"{name}.toml", *command], input=given, capture_output=True, text=True,
                              check=False)
        if done.returncode:
            raise Failed(f"rookery {' '.join(command)}: {done.stderr or done.stdout}")
        return done.stdout

    def talk(self, name: str, clients: int) -> None:
        """Has some accounts of a server log in and send messages."""
        users = ["--users", "10"]
        self.run(name, "user", "import", "-", given=self.run(name, "bench", *users, "accounts"))
        self.run(name, "bench", *users, "--server", f"127.0.0.1:{clients}", "--insecure", "--warm-up", "1", "--seconds", "3", "--settle", "1",
                 "chat", "--rate", "100")

    def watch(self, jobs: dict[str, list[int]]) -> None:
        """Starts a Prometheus for the servers at these ports."""
        declared = self.folder / "expected.yaml"
        expected = [{"record": "job:rookery_nodes:expected", "expr": f"vector({len(ports)})", "labels": {"job": job}}
                    for job, ports in jobs.items()]
        declared.write_text(yaml.safe_dump({"groups": [{"name": "expected", "rules": expected}]}))
        settings = {
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": [str(path) for path in (*RULES, declared)],
            "scrape_configs": [{"job_name": job, "static_configs": [{"targets": [f"127.0.0.1:{port}" for port in ports]}]}
                               for job, ports in jobs.items()],
        }
        path = self.folder / "prometheus.yaml"
        path.write_text(yaml.safe_dump(settings))
        self.start("prometheus", ["prometheus", f"--config.file={path}", f"--storage.tsdb.path={self.folder / 'prometheus'}",
                                  f"--web.listen-address=127.0.0.1:{self.prometheus}"], self.prometheus, "/-/ready")
        end = time.monotonic() + 30
        while len(self.ask("up == 1")) < sum(len(ports) for ports in jobs.values()):
            if time.monotonic() > end:
                raise Failed("Prometheus does not reach all servers")
            time.sleep(0.2)

    def ask(self, expression: str) -> list[dict]:
        """What Prometheus answers."""
        query = urllib.parse.urlencode({"query": expression})
        try:
            return json.loads(get(self.prometheus, f"/api/v1/query?{query}"))["data"]["result"]
        except urllib.error.HTTPError as error:
            raise Failed(f"{expression}: {error.read().decode()}") from error

    def end(self) -> None:
        """Ends everything at once; nothing of it is needed any more."""
        for process in self.processes:
            process.kill()
            process.wait()
        self.cleanups.close()

    def postgres(self) -> int:
        """Starts a PostgreSQL, which refuses to run as root; returns its port."""
        port, data = free_port(), self.cleanups.enter_context(tempfile.TemporaryDirectory())
        programs, user = max(Path("/usr/lib/postgresql").glob("*/bin")), "nobody" if os.getuid() == 0 else os.getuid()
        shutil.chown(data, user)
        subprocess.run([programs / "initdb", "--no-sync", "--username=rookery", "--encoding=UTF8", "--locale=C", data],
                       user=user, cwd="/", check=True, capture_output=True)
        command = [programs / "postgres", "-D", data, "-p", str(port), "-k", ""]
        server = self.cleanups.enter_context(subprocess.Popen(command, user=user, cwd="/", stderr=subprocess.DEVNULL))
        self.cleanups.callback(server.send_signal, signal.SIGQUIT)
        return port


def cluster(setup: Setup) -> list[tuple[int, int]]:
    """Starts nodes that share a PostgreSQL."""
    postgres, first = setup.postgres(), free_port()
    nodes = []
    for number in range(CLUSTER):
        listen = free_port() if number else first
        tls = setup.folder / "node-0/tls"
        certificate = f'[tls]\ncertificate = "{tls}/certificate.pem"\nkey = "{tls}/key.pem"\n' if number else ""
        nodes.append(setup.rookery(f"node-{number}", f"""
[store]
kind = "postgres"
[store.postgres]
url = "postgresql://rookery@127.0.0.1:{postgres}/postgres"
durability = "restart"
[cluster]
listen = "127.0.0.1:{listen}"
peers = ["127.0.0.1:{first}"]
[shutdown]
grace_seconds = 0
{certificate}"""))
    return nodes
