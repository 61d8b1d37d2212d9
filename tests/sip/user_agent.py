"""A minimal SIP user agent over UDP, for requests that baresip, linphone and SIPp cannot send or show."""

import asyncio
import socket
from dataclasses import dataclass
from uuid import uuid4

from pykit.processes import TIMEOUT
from servers import SIP_DOMAIN


@dataclass(frozen=True)
class SipMessage:
    """A request or a response."""

    start_line: str
    header_lines: tuple[str, ...]
    body: bytes

    @classmethod
    def parse(cls, data: bytes) -> "SipMessage":
        head, _, body = data.partition(b"\r\n\r\n")
        start_line, *header_lines = head.decode().split("\r\n")
        return cls(start_line, tuple(header_lines), body)

    @property
    def status(self) -> int:
        return int(self.start_line.split()[1])

    def lines(self, *names: str) -> list[str]:
        wanted = [name.lower() for name in names]
        return [line for line in self.header_lines if line.partition(":")[0].lower() in wanted]

    def header(self, name: str) -> str:
        return self.lines(name)[0].partition(":")[2].strip()

    def entity(self) -> bytes:
        """The body as a MIME entity, with its content headers."""
        return "\r\n".join([*self.lines("Content-Type", "Content-Transfer-Encoding"), "", ""]).encode() + self.body


class UserAgent:
    """Handles one transaction at a time, and does not retransmit."""

    def __init__(self, name: str, proxy_port: int):
        self.name, self.jid = name, f"{name}@{SIP_DOMAIN}"
        self.socket = socket.socket(type=socket.SOCK_DGRAM)
        self.socket.connect(("127.0.0.1", proxy_port))
        self.socket.setblocking(False)
        self.address = f"127.0.0.1:{self.socket.getsockname()[1]}"
        self.seen: set[bytes] = set()

    def close(self) -> None:
        self.socket.close()

    def send(self, lines: list[str], body: bytes = b"") -> None:
        self.socket.send("\r\n".join([*lines, f"Content-Length: {len(body)}", "", ""]).encode() + body)

    async def receive(self) -> SipMessage:
        """The next message that is not a retransmission."""
        async with asyncio.timeout(TIMEOUT):
            while (data := await asyncio.get_running_loop().sock_recv(self.socket, 65535)) in self.seen:
                pass
        self.seen.add(data)
        return SipMessage.parse(data)

    async def request(self, method: str, to: str, headers: list[str], body: bytes = b"") -> SipMessage:
        """Sends a request, and returns its final response."""
        unique = uuid4().hex
        lines = [
            f"{method} sip:{to} SIP/2.0",
            f"Via: SIP/2.0/UDP {self.address};branch=z9hG4bK{unique}",
            "Max-Forwards: 70",
            f"From: <sip:{self.jid}>;tag={unique}",
            f"To: <sip:{to}>",
            f"Call-ID: {unique}",
            f"CSeq: 1 {method}",
        ]
        self.send(lines + headers, body)
        while (response := await self.receive()).status < 200:
            pass
        return response

    async def register(self) -> None:
        response = await self.request("REGISTER", self.jid, [f"Contact: <sip:{self.name}@{self.address}>"])
        assert response.status == 200, response

    async def accept(self) -> SipMessage:
        """Answers the next request with 200, and returns it."""
        request = await self.receive()
        to = f"To: {request.header('To')};tag={uuid4().hex}"
        self.send(["SIP/2.0 200 OK", *request.lines("Via", "From", "Call-ID", "CSeq"), to])
        return request
