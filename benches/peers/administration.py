#!/usr/bin/env python3
"""Times administrative operations with a million accounts, and with 10,000 hosts, on each store."""

import argparse
import base64
import http.client
import json
import random
import socket
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import kit
from nodes import COPY_ACCOUNT
from postgres import running
from servers import ArchivingRookery
from stores import Postgres

IMPORT_BATCH = 512
#: Imported SCRAM keys, which need no hashing.
KEYS = "SCRAM-SHA-1$4096:c2FsdA==${0}:{0}".format(base64.b64encode(bytes(20)).decode())


class AdministeredRookery(ArchivingRookery):
    def __init__(self, directory: Path, store: dict[str, str]):
        super().__init__(directory, [])
        self.store = store

    def keys(self, plain: bool) -> dict[str, str]:
        return super().keys(plain) | self.store

    def call(self, path: str, **fields: object) -> dict[str, Any]:
        """Runs an operation through the local socket, once the server has started."""
        for _ in range(100):
            connection = http.client.HTTPConnection("localhost")
            with socket.socket(socket.AF_UNIX) as connection.sock:
                connection.sock.connect(str(self.directory / "data/admin.sock"))
                method, body = ("POST", json.dumps(fields)) if fields else ("GET", None)
                connection.request(method, f"/admin/v1/{path}", body)
                response = connection.getresponse()
                answer: dict[str, Any] = json.load(response)
            if response.status == 200:
                return answer
            if "start" not in answer["reason"]:
                break
            time.sleep(0.05)
        raise SystemExit(f"{path}: {answer}")

    def milliseconds(self, path: str, **fields: object) -> float:
        start = time.perf_counter()
        self.call(path, **fields)
        return (time.perf_counter() - start) * 1000


@contextmanager
def store_settings(kind: str) -> Iterator[dict[str, str]]:
    """Starts an empty store, and yields the settings that select it."""
    if kind == "embedded":
        yield {}
        return
    with Postgres() if kind == "postgres" else kit.redis.Redis() as store:
        yield {key: str(value) for key, value in store.rookery_settings().items()}


def many_accounts(server: AdministeredRookery, count: int) -> None:
    def import_batch(first: int) -> None:
        numbers = range(first, min(count, first + IMPORT_BATCH))
        answer = server.call("import_users", users=[{"jid": f"u{it}@localhost", "password": KEYS} for it in numbers])
        if any(answer["refused"]):
            raise SystemExit(f"import refused: {set(answer['refused'])}")

    with running(server), ThreadPoolExecutor(2) as pool:
        if url := server.store.get("store.postgres.url"):
            import_batch(0)
            # Importing a million accounts into PostgreSQL would take several minutes.
            copy = COPY_ACCOUNT.format(prefix="u", last=count - 1)
            subprocess.run(["psql", "-Xq", url, "--command", copy], check=True)
        else:
            list(pool.map(import_batch, range(0, count, IMPORT_BATCH)))
        numbers = random.Random(1).choices(range(1, 1000), k=200)
        for name, path in [("search", "search_users?query=u"), ("page", "list_users?host=localhost&after=u")]:
            centiles = statistics.quantiles([server.milliseconds(f"{path}{it}") for it in numbers], n=100)
            print(f"  {count} accounts: {name}: p50 {centiles[49]:.1f} ms, p99 {centiles[98]:.1f} ms", flush=True)


def many_hosts(server: AdministeredRookery, count: int) -> None:
    """Each host gets a copy of one wildcard certificate, which the server stores and parses separately."""
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=hosts -keyout -"
    command = [*request.split(), "-addext", "subjectAltName=DNS:*.hosts.example"]
    pem = subprocess.run(command, check=True, capture_output=True, text=True).stdout
    key, _, certificate = pem.partition("-----BEGIN CERTIFICATE")
    files = {"key": key, "certificate": f"-----BEGIN CERTIFICATE{certificate}"}

    def add(number: int) -> float:
        return server.milliseconds("add_host", host=f"h{number}.hosts.example", **files)

    for hosts in [0, count]:
        start = time.perf_counter()
        with running(server) as pid, ThreadPoolExecutor(64) as pool:
            if len(server.call("list_hosts")["hosts"]) != hosts + 1:
                raise SystemExit("some hosts are missing")
            started = time.perf_counter() - start
            server.call("add_user", jid="gone@localhost", password="benchmark")
            deletion = server.milliseconds("delete_user", jid="gone@localhost")
            resident = int(Path(f"/proc/{pid}/status").read_text().partition("VmRSS:")[2].split()[0])
            print(
                f"  {hosts} stored hosts: start {started:.2f} s, {resident / 1024:.0f} MiB, "
                f"add one {add(hosts):.0f} ms, delete an account {deletion:.0f} ms",
                flush=True,
            )
            if hosts == 0:
                start = time.perf_counter()
                list(pool.map(add, range(1, count)))
                print(f"  adding {count} hosts, 64 at a time: {time.perf_counter() - start:.0f} s", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--stores", nargs="+", default=["embedded", "postgres", "redis"])
    parser.add_argument("--accounts", type=int, default=1_000_000, help="0 skips this part")
    parser.add_argument("--hosts", type=int, default=10_000, help="0 skips this part")
    arguments = parser.parse_args()
    for kind in arguments.stores:
        print(kind, flush=True)
        for measure, count in [(many_hosts, arguments.hosts), (many_accounts, arguments.accounts)]:
            if count:
                with store_settings(kind) as store, tempfile.TemporaryDirectory() as folder:
                    measure(AdministeredRookery(Path(folder) / "rookery", store), count)


if __name__ == "__main__":
    main()
