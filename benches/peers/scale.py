#!/usr/bin/env python3
"""Compares clusters of different sizes with the same number of sessions per node, then kills a node of the last one.

Nodes that share CPUs slow each other down. So the baseline for one cluster of nine is three clusters of three."""

import argparse
import itertools
import json
import os
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from node_group import NodeGroup, running_nodes
from servers import until

#: Accounts per node that chat; the others stay almost idle.
CHATTERS = 288
#: The HTTP listener would reserve a quarter of the open-file limit.
SETTINGS = {"listener.http.address": ""}
#: One address has too few ports for all clients.
SOURCES = (f"127.0.2.{it}" for it in itertools.count(1))


def resident_kib(group: NodeGroup) -> int:
    statuses = (Path(f"/proc/{it.child.pid}/status").read_text() for it in group.nodes)
    return sum(int(it.partition("VmRSS:")[2].split()[0]) for it in statuses)


def cpu_seconds(group: NodeGroup) -> float:
    stats = (Path(f"/proc/{it.child.pid}/stat").read_text().split() for it in group.nodes)
    return sum(int(it[13]) + int(it[14]) for it in stats) / os.sysconf("SC_CLK_TCK")


def chat(group: NodeGroup, nodes: range, users: range, options: str) -> subprocess.Popen[bytes]:
    """Chats between every two nodes."""
    return group.chat(itertools.chain.from_iterable(itertools.permutations(nodes, 2)), users, options)


def chatters(group: NodeGroup, per_node: int) -> range:
    return range(len(group.nodes) * per_node, len(group.nodes) * (per_node + CHATTERS))


def sessions(group: NodeGroup, nodes: range) -> float:
    return sum(group.nodes[it].metric("rookery_sessions") for it in nodes)


def connect(group: NodeGroup, nodes: range, users: range, expected: Callable[[], int]) -> None:
    """Logs the users in, from a source address of their own, and waits until the nodes have the expected sessions."""
    options = f"--rate 1 --seconds 3600 --parallel 128 --source {next(SOURCES)}"
    generator = group.chat(nodes, users, options)
    until("logins", lambda: generator.poll() is not None or sessions(group, nodes) >= expected(), 300)
    if generator.returncode is not None:
        raise SystemExit("some users could not log in")


def report(generator: subprocess.Popen[bytes]) -> dict[str, Any]:
    result: dict[str, Any] = json.loads(generator.communicate()[0])
    if generator.returncode:
        raise SystemExit(f"the chat failed: {result['balance']}")
    return result


def latency(result: dict[str, Any]) -> str:
    return ", ".join(f"{it} {result['latency_ms'][it]:.1f} ms" for it in ["p50", "p99", "max"])


def users_of(node: int, per_node: int) -> range:
    return range(node * per_node, (node + 1) * per_node)


def fill(group: NodeGroup, per_node: int) -> None:
    count = len(group.nodes)
    total = per_node * count
    group.add_accounts(total + count * CHATTERS)
    empty, before = resident_kib(group), cpu_seconds(group)
    for node in range(count):
        connect(group, range(node, node + 1), users_of(node, per_node), lambda: per_node)
    login = (cpu_seconds(group) - before) * 1000 / total
    time.sleep(5)
    memory = (resident_kib(group) - empty) / total
    print(f"  {total} sessions: {memory:.1f} KiB and {login:.2f} ms of CPU each")


def run_load(groups: list[NodeGroup], per_node: int, load: str, span: int) -> None:
    """Loads all clusters at once, with one generator for every three nodes. Each generator uses `span` nodes."""
    generators = []
    for group in groups:
        pids = " ".join(f"--pid {it.child.pid}" for it in group.nodes)
        for node in range(0, len(group.nodes), 3):
            users = chatters(group, per_node)[node * CHATTERS : (node + 3) * CHATTERS]
            nodes = range(len(group.nodes))[node // span * span :][:span]
            generators.append(chat(group, nodes, users, f"{load} --warm-up 4 --seconds 15 {pids}"))
    results = [report(it) for it in generators]
    rate = sum(it["per_second"] for it in results)
    cpu = sum(it["server_cpu_ms_per_1000"] * it["per_second"] for it in results) / rate
    cpu *= len(groups) / len(generators)  # Each generator has counted its whole cluster.
    print(f"  {load} among {span} nodes: {rate:.0f} messages/s, {cpu:.0f} ms of CPU per 1000, {latency(results[0])}")


def measure(groups: list[NodeGroup], per_node: int) -> None:
    count = len(groups[0].nodes)
    before = cpu_seconds(groups[0])
    time.sleep(10)
    print(f"  idle: {(cpu_seconds(groups[0]) - before) * 10 / count:.1f} % of a CPU per node")
    for load in ["--in-flight 10", "--in-flight 1", "--rate 180"]:
        # Chat among three nodes separates the cost of a larger cluster from that of more links in use.
        for span in sorted({3, count}):
            run_load(groups, per_node, load, span)


def kill_last(group: NodeGroup, per_node: int) -> None:
    survivors = range(len(group.nodes) - 1)
    others = chat(group, survivors, chatters(group, per_node)[CHATTERS:], "--rate 500 --seconds 60")
    until("chat", lambda: sessions(group, survivors) >= len(survivors) * (per_node + CHATTERS))
    time.sleep(3)
    start = time.monotonic()
    group.nodes[-1].kill()

    def expected() -> int:
        return len(group.nodes) * per_node + (len(survivors) * CHATTERS if others.poll() is None else 0)

    connect(group, survivors, users_of(len(survivors), per_node), expected)
    print(f"  a node is killed: its users are back after {time.monotonic() - start:.1f} s")
    print(f"  chat of other users meanwhile: {latency(report(others))}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, nargs="+", default=[3, 9], choices=[3, 6, 9, 12])
    parser.add_argument("--sessions", type=int, default=16_668, help="per node; an even number")
    arguments = parser.parse_args()
    for count in arguments.nodes:
        with ExitStack() as stack:
            copies = max(arguments.nodes) // count
            print(f"{copies} x {count} nodes")
            groups = [stack.enter_context(running_nodes(count, SETTINGS)) for _ in range(copies)]
            for group in groups:
                fill(group, arguments.sessions)
            measure(groups, arguments.sessions)
            if count == arguments.nodes[-1]:
                kill_last(groups[0], arguments.sessions)


if __name__ == "__main__":
    main()
