"""Port picker that never gives two test processes the same port.

All test processes of a user share one counter, in a locked file. The Rust test kit uses the same file.
"""

import fcntl
import os
import random
import socket
import tempfile
from pathlib import Path

from pykit.namespaces import real_uid

#: Below the ephemeral range, so that no outgoing connection takes a port before its server binds it.
PORTS = range(10_000, 30_000)


def free_port(udp: bool = False) -> int:
    """Returns a port that is free on loopback for TCP, and with `udp` for UDP as well."""
    for _ in PORTS:
        port = _next_port()
        if _can_bind(port, socket.SOCK_STREAM) and (not udp or _can_bind(port, socket.SOCK_DGRAM)):
            return port
    raise OSError(f"no port from {PORTS[0]} to {PORTS[-1]} is free")


def _next_port() -> int:
    path = Path(tempfile.gettempdir(), f"rookery-ports-{real_uid()}")
    with open(os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600), "r+b") as counter:
        fcntl.flock(counter, fcntl.LOCK_EX)
        text = counter.read(16).strip()
        port = int(text) if text.isdigit() and int(text) in PORTS else random.choice(PORTS)
        counter.seek(0)
        counter.write(b"%d" % (port + 1 if port + 1 in PORTS else PORTS[0]))
        counter.truncate()
    return port


def _can_bind(port: int, kind: socket.SocketKind) -> bool:
    """Does not listen: a child that is forked meanwhile would inherit the socket and block the port."""
    with socket.socket(type=kind) as probe:
        # For UDP, the option would let the probe share a port that is in use.
        if kind == socket.SOCK_STREAM:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True
