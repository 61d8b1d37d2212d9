#!/usr/bin/env python3
"""Says how long rooms pause when the node that has them is drained, and when it is killed: three nodes of Rookery with a Redis, on this machine.

In 100 rooms of 10, in each of which one speaks again when everybody has his last message; all are on the two other nodes. It takes about
two minutes.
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
from servers import BINARY

ROOMS, SIZE = 100, 10
SETTLE, WARM_UP, SECONDS = 5, 5, 30


def main() -> int:
    group = Group("occupant", ROOMS * SIZE, 0)
    for ending in ["drained", "killed"]:
        with tempfile.TemporaryDirectory(prefix="rooms-") as folder:
            server = Cluster(Path(folder) / "nodes", [group])
            try:
                server.seed()
                server.start()
                time.sleep(10)
                talk(server, group, ending)
            finally:
                server.close()
    return 0


def talk(server: Cluster, group: Group, ending: str) -> None:
    first, _, last = (f"127.0.0.1:{port}" for port in server.clients)
    bench = subprocess.Popen(
        [BINARY, "bench", "rooms", "--size", str(SIZE), *group.arguments(), "--server", first, "--nodes", last, "--insecure",
         "--settle", str(SETTLE), "--warm-up", str(WARM_UP), "--seconds", str(SECONDS), "--json", "-"],
        stdout=subprocess.PIPE, text=True)
    while not rooms(server):
        time.sleep(0.2)
    time.sleep(WARM_UP + 8)
    if ending == "drained":
        server.ask(1, "node", "drain", f"127.0.0.1:{server.peers[1]}")
    else:
        server.signal(1, signal.SIGKILL)
    report = json.loads(bench.communicate()[0])
    pauses, balance = report["pauses_ms"], report["balance"]
    print(f"a node is {ending}: longest pause of each of {ROOMS} rooms p50 {pauses['p50']:.0f} ms, p99 {pauses['p99']:.0f} ms; "
          f"{balance['sent']} messages, {balance['lost']} lost, {balance['repeated']} repeated, {balance['reordered']} reordered",
          flush=True)


def rooms(server: Cluster) -> str:
    return server.ask(0, "room", "list")


if __name__ == "__main__":
    sys.exit(main())
