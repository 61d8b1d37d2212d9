#!/usr/bin/env python3
"""Compares clusters of different sizes with the same number of sessions per node, then kills a node of the last one."""

import argparse
import json
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from node_group import NodeGroup, running_nodes, until

#: The first accounts chat; the others stay almost idle.
CHATTERS = range(360)
#: The HTTP listener would reserve a quarter of the open-file limit.
SETTINGS = {"listener.http.address": ""}


def resident_kib(group: NodeGroup) -> int:
    statuses = (Path(f"/proc/{it.pid}/status").read_text() for it in group.nodes)
    return sum(int(it.partition("VmRSS:")[2].split()[0]) for it in statuses)


def sessions(group: NodeGroup, nodes: range) -> float:
    return sum(group.metric(it, "rookery_sessions") for it in nodes)


def connect(group: NodeGroup, nodes: range, users: range, expected: Callable[[], int]) -> None:
    """Logs the users in, from a source address of their own, and waits until the nodes have the expected sessions."""
    options = f"--rate 1 --seconds 3600 --parallel 128 --source 127.0.1.{len(group.children)}"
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
    first = len(CHATTERS) + node * per_node
    return range(first, first + per_node)


def measure(group: NodeGroup, per_node: int) -> None:
    nodes = range(len(group.nodes))
    total = per_node * len(nodes)
    group.add_accounts(len(CHATTERS) + total)
    empty = resident_kib(group)
    for node in nodes:
        connect(group, range(node, node + 1), users_of(node, per_node), lambda: per_node)
    time.sleep(5)
    print(f"{len(nodes)} nodes, {total} sessions: {(resident_kib(group) - empty) / total:.1f} KiB per session")
    pids = " ".join(f"--pid {it.pid}" for it in group.nodes)
    for load in ["--in-flight 10", "--rate 500"]:
        result = report(group.chat(nodes, CHATTERS, f"{load} --seconds 10 {pids}"))
        cpu = result["server_cpu_ms_per_1000"]
        print(f"  {load}: {result['per_second']:.0f} messages/s, {cpu:.0f} ms of CPU per 1000, {latency(result)}")


def kill_last(group: NodeGroup, per_node: int) -> None:
    survivors = range(len(group.nodes) - 1)
    others = group.chat(survivors, CHATTERS, "--rate 500 --seconds 30")
    time.sleep(4)
    start = time.monotonic()
    group.nodes[-1].kill()

    def expected() -> int:
        return len(group.nodes) * per_node + (len(CHATTERS) if others.poll() is None else 0)

    connect(group, survivors, users_of(len(survivors), per_node), expected)
    print(f"  a node is killed: its users are back after {time.monotonic() - start:.1f} s")
    print(f"  chat of other users meanwhile: {latency(report(others))}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, nargs="+", default=[3, 9])
    parser.add_argument("--sessions", type=int, default=16_668, help="per node; an even number")
    arguments = parser.parse_args()
    for count in arguments.nodes:
        with running_nodes(count, SETTINGS) as group:
            measure(group, arguments.sessions)
            if count == arguments.nodes[-1]:
                kill_last(group, arguments.sessions)


if __name__ == "__main__":
    main()
