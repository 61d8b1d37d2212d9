#!/usr/bin/env python3
"""Measures how long senders wait for acknowledgements when one of three nodes freezes or is cut off, and whether busy
CPUs cause a failover. Needs root and nft, because it cuts nodes off in a network namespace of its own."""

import argparse
import ctypes
import os
import signal
import statistics
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

from accounts import HOST
from archive import Client
from node_group import NodeGroup, running_nodes

CLONE_NEWNET = 0x40000000
FIRST_GROUP_ID = 60000
SENDERS = 12
SM = "xmlns='urn:xmpp:sm:3'"


def cut_off(group: NodeGroup, node: int) -> None:
    rules = f"meta skgid {FIRST_GROUP_ID + node} drop; tcp dport {group.peers[node]} drop;"
    subprocess.run(
        ["nft", f"table ip cut {{ chain out {{ type filter hook output priority 0; {rules} }}; }}"], check=True
    )


def stall(group: NodeGroup, node: int, fault: str) -> list[float]:
    """Returns each sender's wait for the acknowledgement of a message to a user of the failed node."""
    group.add_accounts(2 * SENDERS)
    places = [node] * SENDERS + [(node + 1 + it % 2) % 3 for it in range(SENDERS)]
    clients = [Client(group.clients[place], f"user{number}", starttls=True) for number, place in enumerate(places)]
    for client in clients:
        client.socket.settimeout(60)
        client.ask(f"<presence/><enable {SM}/>", b"<enabled")

    def send(number: int, count: int) -> float:
        start = time.monotonic()
        message = f"<message type='chat' to='user{number}@{HOST}'><body>hello</body></message><r {SM}/>"
        sender = clients[SENDERS + number]
        answer = sender.ask(message, f"h='{count}'".encode()).decode()
        if "type='error'" in answer:
            raise SystemExit(f"a message was refused: {answer}")
        return time.monotonic() - start

    with ThreadPoolExecutor(SENDERS) as pool:
        list(pool.map(send, range(SENDERS), [1] * SENDERS))
        if fault == "frozen":
            group.nodes[node].child.send_signal(signal.SIGSTOP)
        else:
            cut_off(group, node)
        return list(pool.map(send, range(SENDERS), [2] * SENDERS))


def overload(group: NodeGroup, seconds: int) -> str:
    """Saturates the cluster with chat, beside eight busy loops per CPU."""
    group.add_accounts(200)
    for _ in range(8 * len(os.sched_getaffinity(0))):
        group.spawn("sh", "-c", "while :; do :; done")
    generator = group.chat(range(3), range(200), f"--seconds {seconds} --settle 30")
    generator.communicate()
    logs = "".join(it.output() for it in group.nodes)
    lost, dead = logs.count("lease lost"), logs.count("node declared dead")
    return f"{lost} leases lost, {dead} nodes declared dead, generator's exit code {generator.returncode}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--timeouts", nargs="+", default=["5", "15"], help="values of cluster.failure_timeout_seconds")
    parser.add_argument("--busy-seconds", type=int, default=60, help="0 skips the overload")
    arguments = parser.parse_args()
    if ctypes.CDLL(None).unshare(CLONE_NEWNET) != 0:
        raise SystemExit("cannot create a network namespace: run as root")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    for timeout in arguments.timeouts:
        settings = {"cluster.failure_timeout_seconds": timeout}
        for fault in ["frozen", "cut off"]:
            for node, role in [(2, "follower"), (0, "leader")]:
                with running_nodes(3, settings, FIRST_GROUP_ID) as group:
                    waits = stall(group, node, fault)
                    subprocess.run(["nft", "flush ruleset"], check=True)
                print(f"{timeout} s, {role} {fault}: median {statistics.median(waits):.1f} s, max {max(waits):.1f} s")
        if arguments.busy_seconds:
            with running_nodes(3, settings) as group:
                print(f"{timeout} s, busy CPUs: {overload(group, arguments.busy_seconds)}")


if __name__ == "__main__":
    main()
