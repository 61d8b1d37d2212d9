#!/usr/bin/env python3
"""Compares a node's stop or drain with fresh logins of its users, on three nodes and PostgreSQL.

The users receive messages all the while, and resume on the other two nodes. ROOKERY names another binary to measure.
"""

import argparse
import json
import math
import os
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from accounts import Group
from nodes import ClusterOnPostgres
from servers import BINARY, listens
from stores import replicated_postgres

#: A server takes only so many logins at once from one address.
SOURCES = ",".join(f"127.0.0.{last}" for last in range(2, 82))
#: A cluster's database is named after its folder.
DATABASE = "nodes"


class ClusterWithoutHttp(ClusterOnPostgres):
    """The HTTP listener would reserve a quarter of the open-file limit."""

    def node(self, number: int, plain: bool = False) -> dict[str, str]:
        return super().node(number, plain) | {"listener.http.address": ""}


@contextmanager
def bench(cluster: ClusterOnPostgres, users: Group, *options: str) -> Iterator[subprocess.Popen[str]]:
    command = [str(cluster.binary), "bench", *options, *users.arguments(), "--insecure", "--stream-management"]
    command += ["--source", SOURCES, "--parallel", "600", "--json", "-"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def report_of(process: subprocess.Popen[str]) -> dict[str, Any]:
    output = process.communicate()[0]
    if not output:
        raise SystemExit("the clients failed")
    return dict(json.loads(output))


def empty_node(cluster: ClusterOnPostgres, how: str) -> float:
    """Stops or drains the second node, and returns how many seconds that took."""
    started = time.monotonic()
    if how == "stop":
        cluster.signal(1, signal.SIGTERM)
        while listens(cluster.peers[1]):
            time.sleep(0.1)
    else:
        cluster.ask(1, "node", "drain")
    return time.monotonic() - started


def logins_under_load(cluster: ClusterOnPostgres, arguments: argparse.Namespace) -> float:
    """Times fresh logins beside the same messages. Each resumption begins with a login, so this is a drain's floor."""
    users, readers = Group("fresh", arguments.sessions, 0), Group("reader", arguments.sessions + 1, 0)
    cluster.import_accounts([users, readers])
    first, _, last = (f"127.0.0.1:{port}" for port in cluster.clients)
    load = ["--rate", str(arguments.rate), "--warm-up", "0", "--seconds", "600"]
    load += ["--server", first, "--nodes", last, "--elsewhere", first]
    with bench(cluster, readers, "travel", *load) as messages:
        # The readers' own logins must not count. The messages begin after them.
        query = "SELECT 1 FROM rookery.logs WHERE localpart = 'reader1' AND archived_rows > 0"
        while messages.poll() is None and not cluster.postgres.sql(DATABASE, query):
            time.sleep(0.5)
        with bench(cluster, users, "login", "--server", first, "--nodes", last) as clients:
            seconds = float(report_of(clients)["seconds"])
        if messages.poll() is not None:
            raise SystemExit("the messages ended before the logins")
    return seconds


def measure(cluster: ClusterOnPostgres, arguments: argparse.Namespace) -> None:
    # The first account writes to all others.
    users = Group("user", arguments.sessions + 1, 0)
    cluster.import_accounts([users])
    first, leaving, last = (f"127.0.0.1:{port}" for port in cluster.clients)
    with bench(cluster, users, "login", "--server", leaving, "--nodes", f"{first},{last}") as clients:
        logins = report_of(clients)["seconds"]
    seconds = arguments.seconds or math.ceil(logins * 4 + 5)
    load = ["--rate", str(arguments.rate), "--warm-up", "0", "--seconds", str(seconds), "--settle", "3"]
    with bench(cluster, users, "travel", "--server", leaving, "--elsewhere", f"{first},{last}", *load) as clients:
        while clients.poll() is None and not cluster.has_sessions(arguments.sessions):
            time.sleep(0.5)
        # Let the last logins and the initial presence finish.
        time.sleep(1 + logins / 2)
        total = empty_node(cluster, arguments.how)
        report = report_of(clients)
    away = report["latency_ms"] or {"p50": math.nan, "p99": math.nan}
    print(
        f"{arguments.how} of {arguments.sessions} sessions at {arguments.rate} messages/s: "
        f"fresh logins {logins:.1f} s; away p50 {away['p50']:.0f} ms, p99 {away['p99']:.0f} ms; "
        f"total {total:.1f} s ({total / logins:.2f} times the logins); {report['done']} resumed; {report['balance']}"
    )
    if clients.returncode != 0 or report["done"] < arguments.sessions:
        raise SystemExit(f"sessions or messages are missing after {seconds} s of load; see --seconds")
    loaded = logins_under_load(cluster, arguments)
    print(f"fresh logins beside the messages {loaded:.1f} s; the {arguments.how} took {total / loaded:.2f} times that")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sessions", type=int, nargs="?", default=6000)
    parser.add_argument("how", choices=["drain", "stop"], nargs="?", default="drain")
    parser.add_argument("--rate", type=int, default=1000, help="messages per second")
    parser.add_argument("--seconds", type=int, help="duration of the load; by default 5 plus 4 times the logins'")
    arguments = parser.parse_args()
    with (
        replicated_postgres() as postgres,
        tempfile.TemporaryDirectory(prefix="drain-") as folder,
        closing(ClusterWithoutHttp(Path(folder) / DATABASE, postgres)) as cluster,
    ):
        cluster.use(Path(os.environ.get("ROOKERY", BINARY)))
        cluster.start_seeded()
        try:
            measure(cluster, arguments)
        finally:
            cluster.kill()


if __name__ == "__main__":
    main()
