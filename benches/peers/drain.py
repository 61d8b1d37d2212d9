#!/usr/bin/env python3
"""Says how long it takes to drain a node of Rookery, and what its clients notice: three nodes with a Redis, on this machine.

`drain.py SESSIONS` (10 000 if nothing is said): so many clients with stream management are on one node, are written to all the
while, and go on elsewhere when it is drained. `drain.py SESSIONS stop` stops the node with SIGTERM instead.
"""

import json
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from accounts import Group
from nodes import Cluster
from servers import BINARY, listens

SECONDS = "60"
#: A server takes only so many logins at once from one address.
SOURCES = ",".join(f"127.0.0.{last}" for last in range(2, 82))


def main() -> int:
    sessions = int(sys.argv[1]) if len(sys.argv) > 1 else 10_000
    # The first account writes to all others.
    group = Group("traveller", sessions + 1, 0)
    others = Group("other", 100, 0)
    with tempfile.TemporaryDirectory(prefix="drain-") as folder:
        server = Cluster(Path(folder) / "nodes", [group, others])
        try:
            server.seed()
            server.start()
            print(f"delays of others before: {delays(chat(server, others, '6'))}", flush=True)
            return drain(server, group, others, sessions)
        finally:
            server.close()


def chat(server: Cluster, others: Group, seconds: str) -> subprocess.Popen:
    """People on the other nodes, who write to each other 500 times a second."""
    first, _, last = (f"127.0.0.1:{port}" for port in server.clients)
    return subprocess.Popen([BINARY, "bench", "chat", *others.arguments(), "--server", first, "--nodes", last, "--insecure",
                             "--rate", "500", "--seconds", seconds, "--json", "-"], stdout=subprocess.PIPE, text=True)


def delays(chat: subprocess.Popen) -> str:
    output = chat.communicate()[0]
    if not output:
        return "their benchmark failed"
    report = json.loads(output)
    latency = report["latency_ms"]
    return f"p50 {latency['p50']:.1f} ms, p99 {latency['p99']:.1f} ms; {report['balance']}"


def drain(server: Cluster, group: Group, others: Group, sessions: int) -> int:
    first, drained, last = (f"127.0.0.1:{port}" for port in server.clients)
    clients = subprocess.Popen(
        [BINARY, "bench", "travel", *group.arguments(), "--server", drained, "--elsewhere", f"{first},{last}", "--insecure",
         "--stream-management", "--source", SOURCES, "--seconds", SECONDS, "--json", "-"], stdout=subprocess.PIPE, text=True)
    while not server.has_sessions(sessions):
        if clients.poll() is not None:
            sys.exit("the clients have not all logged in")
        time.sleep(1)
    beside = chat(server, others, "15")
    started = time.monotonic()
    if sys.argv[2:] == ["stop"]:
        server.signal(1, signal.SIGTERM)
        while listens(server.peers[1]):
            time.sleep(0.1)
    else:
        server.ask(1, "node", "drain", f"127.0.0.1:{server.peers[1]}")
    took = time.monotonic() - started
    report = json.loads(clients.communicate()[0])
    latency, balance = report["latency_ms"], report["balance"]
    print(f"{sessions} sessions drained in {took:.1f} s; {report['done']} streams resumed, each after p50 {latency['p50']:.0f} ms, "
          f"p99 {latency['p99']:.0f} ms; {balance['sent']} messages acknowledged, {balance['lost']} lost, {balance['repeated']} repeated, "
          f"{balance['reordered']} reordered, {balance['refused']} bounced")
    print(f"delays of others meanwhile: {delays(beside)}")
    return int(clients.returncode != 0 or beside.returncode != 0 or report["done"] < sessions)


if __name__ == "__main__":
    sys.exit(main())
