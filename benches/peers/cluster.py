#!/usr/bin/env python3
"""Says what it costs Rookery that people are on different nodes: three of them, with a Redis, on this machine.

The same chat between people on one node and on two, with and without archives, and on two while the homes of their accounts are
on the third: each has an older session there. It takes about three minutes.
"""

import json
import subprocess
import sys
import tempfile
from pathlib import Path

from accounts import Group
from archive import Client
from nodes import ArchivingCluster, Cluster
from servers import BINARY

CHAT = Group("chat", 200, 0)
SECONDS = "6"
#: Messages a second at which delays are compared.
RATES = {Cluster: 5000, ArchivingCluster: 1000}


def main() -> int:
    with tempfile.TemporaryDirectory(prefix="cluster-") as folder:
        for kind, rate in RATES.items():
            server = kind(Path(folder) / kind.name, [CHAT])
            try:
                server.seed()
                server.start()
                measure(server, rate)
            finally:
                server.close()
    return 0


def measure(server: Cluster, rate: int) -> None:
    first, second, _ = (f"127.0.0.1:{port}" for port in server.clients)
    third = server.clients[2]
    archives = "with archives" if server.archives else "without archives"
    compare(server, f"{archives}, on one node", rate, first)
    compare(server, f"{archives}, on two nodes", rate, first, "--nodes", second)
    older = [Client(third, f"{CHAT.prefix}{number}", starttls=True) for number in range(CHAT.count)]
    compare(server, f"{archives}, on two nodes with homes on the third", rate, first, "--nodes", second)
    for client in older:
        client.socket.close()


def compare(server: Cluster, what: str, rate: int, *where: str) -> None:
    full = bench(server, *where, "--in-flight", "10")
    calm = bench(server, *where, "--rate", str(rate))
    print(f"{what}: {full['per_second']:.0f} messages/s, {full['server_cpu_ms_per_1000']:.1f} ms per 1000; at {rate}/s "
          f"p50 {calm['latency_ms']['p50']:.2f} ms, p99 {calm['latency_ms']['p99']:.2f} ms", flush=True)


def bench(server: Cluster, first: str, *load: str) -> dict:
    store = server.redis.pid_arguments()
    done = subprocess.run([BINARY, "bench", "chat", *load, *store, *CHAT.arguments(), "--server", first, "--insecure",
                           "--pid", str(server.process.pid), "--seconds", SECONDS, "--json", "-"],
                          check=True, capture_output=True, text=True)
    return json.loads(done.stdout)


if __name__ == "__main__":
    sys.exit(main())
