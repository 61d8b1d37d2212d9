#!/usr/bin/env python3
"""Offers each server multiples of its closed-loop rate of archived chat, and prints what it delivers.

Needs a release build, and Debian's PostgreSQL, Redis, ejabberd and Prosody. Takes about 20 minutes.
"""

import argparse
import json
import subprocess
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

from accounts import Group
from nodes import ArchivingCluster, ClusterOnPostgres
from postgres import EjabberdOnPostgres, running
from servers import BINARY, ArchivingProsody, ArchivingRookery, Server
from stores import REDIS_DURABILITY, Postgres, announce, replicated_postgres

CLOSED_LOOP = Group("closed", 200, 0)
#: Ten pairs, each of which sends one message a second during the load.
QUIET = Group("quiet", 20, 0)
USERS = 2000

Report = dict[str, Any]


SERVERS: dict[str, Callable[[Path, Postgres], Server]] = {
    "postgres": ClusterOnPostgres,
    "redis": lambda folder, _: ArchivingCluster(folder, []),
    "embedded": lambda folder, _: ArchivingRookery(folder, []),
    "ejabberd": lambda folder, postgres: EjabberdOnPostgres(folder, QUIET, postgres),
    "prosody": lambda folder, _: ArchivingProsody(folder, []),
}


def start_chat(server: Server, group: Group, *arguments: object) -> subprocess.Popen[bytes]:
    command = [str(BINARY), "bench", "chat", "--stream-management", "--json", "-", *group.arguments()]
    command += [*server.bench_arguments("starttls"), *map(str, arguments)]
    return subprocess.Popen(command, stdout=subprocess.PIPE)


def report_of(chat: subprocess.Popen[bytes]) -> Report | None:
    """The report, or None if the server has ended a stream."""
    output = chat.communicate()[0]
    return json.loads(output) if output else None


def peak_memory_mib(pid: int) -> int:
    """The sum of the peak resident sets of a process and its descendants."""
    status = Path(f"/proc/{pid}/status").read_text().splitlines()
    own = sum(int(line.split()[1]) for line in status if line.startswith("VmHWM:")) // 1024
    children = [child for task in Path(f"/proc/{pid}/task").glob("*/children") for child in task.read_text().split()]
    return own + sum(peak_memory_mib(int(child)) for child in children)


def offer(server: Server, group: Group, rate: int, seconds: int) -> list[str]:
    """Offers one load to a freshly started server, and returns the cells of its row."""
    with running(server) as pid:
        quiet_chat = start_chat(server, QUIET, "--rate", 10, "--seconds", seconds + 5, "--warm-up", 0)
        load = report_of(start_chat(server, group, "--rate", rate, "--seconds", seconds, "--settle", 1))
        quiet, memory = report_of(quiet_chat), peak_memory_mib(pid)
    cells = ["disconnected", "", ""]
    if load:
        counts = load["balance"]
        cells = [f"{load['per_second']:.0f}", str(counts["refused"]), str(counts["repeated"] + counts["reordered"])]
    if not quiet:
        latency = "disconnected"
    elif missing := quiet["balance"]["lost"] + quiet["balance"]["refused"]:
        latency = f"{missing} of {quiet['balance']['sent']} missing"
    else:
        latency = f"{quiet['latency_ms']['p99'] / 1000:.2f} s"
    return [*cells, latency, f"{memory} MiB"]


def measure(server: Server, factors: list[float], seconds: int) -> None:
    # Each load has its own accounts, so that it does not get the offline messages of the one before.
    groups = [Group(f"load{number}x", USERS, 0) for number in range(len(factors))]
    server.groups = [CLOSED_LOOP, QUIET, *groups]
    name = server.directory.name.removeprefix("on_")
    server.seed()
    with running(server):
        closed = report_of(start_chat(server, CLOSED_LOOP, "--seconds", 10, "--settle", 2))
    if not closed:
        raise SystemExit(f"{name} fails in the closed loop")
    print(f"| {name} | closed loop | {closed['per_second']:.0f} | | | | |", flush=True)
    for factor, group in zip(factors, groups, strict=True):
        rate = round(closed["per_second"] * factor)
        # A server that keeps up reaches its steady state sooner.
        cells = offer(server, group, rate, seconds if factor >= 1 else seconds // 4)
        print("|", " | ".join([name, f"{rate} ({factor:g}x)", *cells]), "|", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--servers", nargs="+", choices=list(SERVERS), default=list(SERVERS))
    parser.add_argument("--factors", nargs="+", type=float, default=[0.5, 2, 5], help="of the closed-loop rate")
    parser.add_argument("--seconds", type=int, default=60, help="duration of each overload")
    arguments = parser.parse_args()
    if "redis" in arguments.servers:
        announce(REDIS_DURABILITY)
    with replicated_postgres() as postgres, tempfile.TemporaryDirectory() as folder:
        print("| server | offered/s | delivered/s | bounced | repeated or reordered | quiet users, p99 | peak memory |")
        print("|---|---:|---:|---:|---:|---:|---:|")
        for name in arguments.servers:
            server = SERVERS[name](Path(folder) / f"on_{name}", postgres)
            try:
                measure(server, arguments.factors, arguments.seconds)
            finally:
                server.close()


if __name__ == "__main__":
    main()
