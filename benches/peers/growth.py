#!/usr/bin/env python3
"""Grows one cluster on PostgreSQL and shrinks it again. At each size, measures an idle node and a login."""

import argparse
import os
import signal
import ssl
import statistics
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

import kit
from servers import BINARY, until
from stores import Postgres

#: After a change of size, connections and timers need this long to calm down.
SETTLE_SECONDS = 40
PERIODS = 3
PERIOD_SECONDS = 10
LOGINS = 31
PASSWORD = "correct-horse-battery"

Node = kit.rookery.Rookery


def cpu_seconds(node: Node) -> float:
    """From the scheduler, which counts nanoseconds."""
    threads = Path(f"/proc/{node.child.pid}/task").glob("*/schedstat")
    return sum(int(it.read_text().split()[0]) for it in threads) / 1e9


def idle_percent(nodes: list[Node]) -> list[float]:
    before = [cpu_seconds(it) for it in nodes]
    time.sleep(PERIOD_SECONDS)
    return [(cpu_seconds(it) - earlier) * 100 / PERIOD_SECONDS for it, earlier in zip(nodes, before, strict=True)]


def login_ms(node: Node) -> float:
    tls = ssl.create_default_context(cafile=node.development_ca)
    began = time.monotonic()
    with kit.client.Client(node.ports["c2s_tls"], "user@localhost", tls).log_in(PASSWORD, "", "PLAIN"):
        return (time.monotonic() - began) * 1000


def measure(nodes: list[Node], postgres: Postgres, took: float) -> None:
    time.sleep(SETTLE_SECONDS)
    periods = [idle_percent(nodes) for _ in range(PERIODS)]
    mean = statistics.median(statistics.mean(it) for it in periods)
    most = statistics.median(max(it) for it in periods)
    [[connections]] = postgres.sql("postgres", "SELECT count(*) FROM pg_stat_activity WHERE datname = 'growth'")
    login = statistics.median(login_ms(nodes[it % len(nodes)]) for it in range(LOGINS))
    print(f"| {len(nodes)} | {took:.0f} | {mean:.2f} | {most:.2f} | {login:.0f} | {connections} |", flush=True)


def remove(node: Node, nodes: list[Node]) -> None:
    nodes[0].ctl("node", "decommission", node.address("cluster"), "--yes")
    os.kill(node.child.pid, signal.SIGTERM)
    until("a node's exit", lambda: not node.is_running())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, nargs="+", default=[3, 9, 30, 9, 3], help="the sizes, in order")
    parser.add_argument("--binary", type=Path, default=BINARY)
    arguments = parser.parse_args()
    print("| nodes | seconds to get there | idle CPU, mean % | busiest node % | login, ms | database connections |")
    with ExitStack() as stack:
        parent = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="growth-")))
        postgres = stack.enter_context(Postgres())
        store = {"store.kind": "postgres", "store.postgres.url": postgres.create_for_rookery("growth")}
        nodes: list[Node] = []
        for count in arguments.nodes:
            began = time.monotonic()
            while len(nodes) < count:
                nodes.append(node := Node(parent, binary=arguments.binary))
                stack.callback(node.close)
                node.override(store | {"store.postgres.durability": "restart", "auth.iterations": 4096})
                node.override({"cluster.listen": node.address("cluster"), "cluster.peers": nodes[0].address("cluster")})
                node.start()
                if len(nodes) == 1:
                    node.add_accounts(["user@localhost"], PASSWORD)
            while len(nodes) > count:
                remove(nodes.pop(), nodes)
            measure(nodes, postgres, time.monotonic() - began)


if __name__ == "__main__":
    main()
