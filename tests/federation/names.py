"""A name server that knows where the servers of the tests are, all on loopback."""

import socket
import socketserver
import struct
import threading

from pykit.ports import free_port

A, CNAME, SRV = 1, 5, 33
NO_ERROR, NO_SUCH_NAME = 0, 3


class NameServer:
    """Answers until it is closed. `ports`: where the server of each domain listens."""

    def __init__(self, address: str, port: int, ports: dict[str, int]):
        self.records: dict[str, list[tuple[int, bytes]]] = {}
        self.aliases: dict[str, str] = {}
        for domain, at in ports.items():
            self.place(domain, at)
        # Both have the same port.
        self.listeners = [Streams((address, port or free_port(udp=True)), Stream)]
        at = self.listeners[0].server_address
        self.listeners.append(socketserver.ThreadingUDPServer(at, Datagram))
        self.address = f"{at[0]}:{at[1]}"
        for listener in self.listeners:
            listener.names = self
            threading.Thread(target=listener.serve_forever, args=[0.05], daemon=True).start()

    def place(self, domain: str, port: int, priority: int = 0, weight: int = 0, service: str = "xmpp-server") -> None:
        """One more place where the server of a domain listens."""
        host = f"host.{domain}"
        place = struct.pack(">HHH", priority, weight, port) + wire(host)
        self.records.setdefault(f"_{service}._tcp.{domain}", []).append((SRV, place))
        self.records[host] = [(A, socket.inet_aton("127.0.0.1"))]

    def reply(self, query: bytes, is_datagram: bool) -> bytes | None:
        name, kind = question(query)
        code = NO_ERROR if name in self.records or name in self.aliases else NO_SUCH_NAME
        return message(query, code, self.find(name, kind))

    def find(self, name: str, kind: int) -> list[bytes]:
        """The records of a name, behind the alias that leads to them."""
        if alias := self.aliases.get(name):
            return [record(name, CNAME, wire(alias)), *self.find(alias, kind)]
        return [record(name, kind, data) for own, data in self.records.get(name, []) if own == kind]

    def close(self) -> None:
        for listener in self.listeners:
            listener.shutdown()
            listener.server_close()


class Streams(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True


class Stream(socketserver.StreamRequestHandler):
    """Each message follows its length (RFC 1035 §4.2.2)."""

    def handle(self) -> None:
        while length := self.rfile.read(2):
            reply = self.server.names.reply(self.rfile.read(int.from_bytes(length, "big")), is_datagram=False)
            if reply is not None:
                self.wfile.write(len(reply).to_bytes(2, "big") + reply)


class Datagram(socketserver.BaseRequestHandler):
    def handle(self) -> None:
        query, listener = self.request
        reply = self.server.names.reply(query, is_datagram=True)
        if reply is not None:
            listener.sendto(reply, self.client_address)


def question(query: bytes) -> tuple[str, int]:
    """The name and the kind of records that are asked for."""
    labels, at = [], 12
    while length := query[at]:
        labels.append(query[at + 1:at + 1 + length].decode().lower())
        at += 1 + length
    return ".".join(labels), struct.unpack(">H", query[at + 1:at + 3])[0]


def message(query: bytes, code: int, records: list[bytes], is_truncated: bool = False) -> bytes:
    """Answers a query."""
    flags = 0x8580 | code | (0x0200 if is_truncated else 0)
    header = query[:2] + struct.pack(">HHHHH", flags, 1, len(records), 0, 0)
    end = query.index(b"\0", 12) + 5
    return header + query[12:end] + b"".join(records)


def record(name: str, kind: int, data: bytes) -> bytes:
    return wire(name) + struct.pack(">HHIH", kind, 1, 60, len(data)) + data


def wire(name: str) -> bytes:
    return b"".join(bytes([len(label)]) + label.encode() for label in name.split(".") if label) + b"\0"


def with_services(*servers) -> dict[str, int]:
    """Where the domains of these servers are, with those for rooms and nodes."""
    services = ("", "conference.", "pubsub.")
    return {f"{service}{server.domain}": server.servers for server in servers for service in services}
