#!/usr/bin/env python3
"""Says what messages between two servers cost, beside ejabberd and Prosody among themselves, and what it costs Rookery to write to
thousands of servers once. Run it as root: the peers ask a name server of this script's. It takes about two minutes.
"""

import asyncio
import logging
import os
import sys
import tempfile
import time
from pathlib import Path

TESTS = Path(__file__).resolve().parents[2] / "tests/federation"
sys.path.insert(0, str(TESTS))
sys.path.append(str(TESTS.parent))

from names import A, SRV, NameServer, question, wire  # noqa: E402
from others import NAMES, Ejabberd, Prosody  # noqa: E402
from peer import Peer, presenting  # noqa: E402
from pykit import client  # noqa: E402
from pykit.programs import rookery  # noqa: E402
from stage import LOOPBACK, PASSWORD, Authority, Rookery, Server  # noqa: E402

IN_FLIGHT = 100
MESSAGES = 50_000
DOMAINS = 10_000
TICKS = os.sysconf("SC_CLK_TCK")

# Erlang's defaults, not the test kit's single scheduler.
Ejabberd.flags = ()


class Client(client.Client):
    """Somebody who is logged in. He reads no more of what he gets than he has to."""

    quick_ack = False

    def __init__(self, name: str, server: Server):
        tls = presenting(server.directory / "certificate.pem", server.directory / "key.pem", is_server=False)
        super().__init__(server.clients, f"{name}@{server.domain}", tls, starttls=True)
        self.log_in(PASSWORD, "bench", "PLAIN")
        self.send("<presence/>")

    def hear(self, messages: int) -> None:
        """Waits until so many messages have come."""
        rest = b""
        while messages:
            piece = rest + self.read_bytes()
            messages -= piece.count(b"</message>")
            rest = piece[-9:] if not piece.endswith(b"</message>") else b""


def spent(server: Server) -> float:
    """Processor time, in seconds."""
    fields = Path(f"/proc/{server.child.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / TICKS


def memory(server: Server) -> float:
    """What is resident, in MiB."""
    pages = int(Path(f"/proc/{server.child.pid}/statm").read_text().split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE") / 2**20


def chat(one: Server, other: Server) -> None:
    """From one server to the other, so many messages at a time."""
    juliet, romeo = Client("juliet", one), Client("romeo", other)
    batch = (f"<message to='{romeo.full_jid}' type='chat'><body>{'x' * 60}</body></message>" * IN_FLIGHT).encode()

    def exchange(messages: int) -> None:
        for _ in range(messages // IN_FLIGHT):
            juliet.socket.sendall(batch)
            romeo.hear(IN_FLIGHT)

    exchange(MESSAGES // 10)
    began, before = time.monotonic(), spent(one) + spent(other)
    exchange(MESSAGES)
    took, cost = time.monotonic() - began, spent(one) + spent(other) - before
    print(f"{type(one).__name__.lower()}: {MESSAGES / took:.0f} messages/s, {1e6 * cost / MESSAGES:.1f} ms of processor time for 1000",
          flush=True)


class Everybody(NameServer):
    """Knows all domains below `many.example`, which are at one place."""

    def reply(self, query: bytes, is_datagram: bool) -> bytes | None:
        name, _ = question(query)
        if name.startswith("_xmpp-server._tcp.") and name.endswith(".many.example"):
            self.records.setdefault(name, [(SRV, bytes(4) + self.port.to_bytes(2, "big") + wire("host.many.example"))])
        return super().reply(query, is_datagram)


async def domains(one: Server, names: Everybody) -> None:
    """A message to somebody in each of many domains."""
    peer = Peer(presenting(one.directory / "certificate.pem", one.directory / "key.pem", is_server=True))
    await peer.listen()
    names.port = peer.port
    names.records["host.many.example"] = [(A, b"\x7f\0\0\1")]
    juliet = Client("juliet", one)
    began, cost, size = time.monotonic(), spent(one), memory(one)
    for first in range(0, DOMAINS, IN_FLIGHT):
        for number in range(first, first + IN_FLIGHT):
            juliet.send(f"<message to='romeo@{number}.many.example' type='chat'><body>x</body></message>")
        for _ in range(IN_FLIGHT):
            await peer.hear()
    took, cost, size = time.monotonic() - began, spent(one) - cost, memory(one) - size
    print(f"{DOMAINS} domains: {took:.1f} s, {1000 * cost / DOMAINS:.2f} ms of processor time and {1024 * size / DOMAINS:.0f} KiB for each")


async def main() -> None:
    with tempfile.TemporaryDirectory(prefix="federation-") as folder:
        path = Path(folder)
        authority = Authority(path)
        pairs = [[kind(f"{kind.__name__.lower()}{number}.example", path) for number in (1, 2)] for kind in (Rookery, Prosody, Ejabberd)]
        ports = {server.domain: server.servers for pair in pairs for server in pair}
        names = Everybody(NAMES, 53, ports)
        try:
            for pair in pairs:
                for server, person in zip(pair, ("juliet", "romeo"), strict=True):
                    if isinstance(server, Rookery):
                        server.set_up([names.address], authority, [person], LOOPBACK + "\nservers = 20000")
                    else:
                        server.set_up(authority, [person], insists=True)
                chat(*pair)
                if isinstance(pair[0], Rookery):
                    await domains(pair[0], names)
                for server in pair:
                    server.kill()
        finally:
            for pair in pairs:
                for server in pair:
                    server.kill()
            names.close()


if __name__ == "__main__":
    # Streams that are idle for long end with an error, which is of no interest here.
    logging.getLogger("asyncio").setLevel(logging.CRITICAL)
    print(f"{rookery()}, ejabberd and Prosody, each with another one of its kind; {IN_FLIGHT} messages in flight")
    asyncio.run(main())
