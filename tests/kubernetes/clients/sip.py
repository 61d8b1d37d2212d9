"""A mock SIP proxy that also plays its domain's only user."""

import secrets
import socket
import threading
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from http.client import HTTPMessage, parse_headers
from io import BufferedIOBase, BytesIO

from commands import eventually, require

TIMEOUT = 15
EXPIRES = "Expires: 600"


@dataclass(frozen=True)
class SipMessage:
    start_line: str
    headers: HTTPMessage
    body: str

    @property
    def contact(self) -> str:
        return str(self.headers["Contact"]).strip("<>")


@dataclass
class Dialog:
    """The mock's side of a dialog, or of a single request. `local` and `remote` are its `From` and `To` headers."""

    call_id: str
    local: str
    remote: str
    target: str
    sequence: int = 0


class SipProxy:
    """Answers every request with 200. `route` maps a Request-URI to the gateway's address."""

    def __init__(self, address: str, transport: str, route: Callable[[str], tuple[str, int]]) -> None:
        self.transport = transport
        self.domain = f"{transport}.example.net"
        self.user = f"romeo@{self.domain}"
        self._route = route
        self._received: list[SipMessage] = []
        self._tag = secrets.token_hex(4)
        self._socket = socket.socket(type=socket.SOCK_DGRAM if transport == "udp" else socket.SOCK_STREAM)
        self._socket.bind((address, 0))
        self.address = f"{address}:{self._socket.getsockname()[1]}"
        self._contact = f"Contact: <sip:romeo@{self.address};transport={transport}>"
        if transport == "tcp":
            self._socket.listen()
        _spawn(self._serve_datagrams if transport == "udp" else self._accept)

    def new_dialog(self, jid: str) -> Dialog:
        return Dialog(secrets.token_hex(8), f"<sip:{self.user}>;tag={self._tag}", f"<sip:{jid}>", f"sip:{jid}")

    def accepted_dialog(self, subscribe: SipMessage) -> Dialog:
        headers = subscribe.headers
        return Dialog(headers["Call-ID"], self._tagged(headers["To"]), headers["From"], subscribe.contact)

    def request(self, method: str, dialog: Dialog, *headers: str, body: str = "") -> None:
        """Sends a request, requires the response 200, and updates the dialog from it."""
        dialog.sequence += 1
        branch = f"z9hG4bK{secrets.token_hex(8)}"
        lines = [
            f"{method} {dialog.target} SIP/2.0",
            f"Via: SIP/2.0/{self.transport.upper()} {self.address};rport;branch={branch}",
            "Max-Forwards: 70",
            f"From: {dialog.local}",
            f"To: {dialog.remote}",
            f"Call-ID: {dialog.call_id}",
            f"CSeq: {dialog.sequence} {method}",
            *([] if method == "MESSAGE" else [self._contact]),
        ]
        data, gateway = _serialise([*lines, *headers], body), self._route(dialog.target)
        if self.transport == "udp":
            response = self._transact_udp(data, gateway, branch)
        else:
            # The Service picks a pod for each connection, so the requests reach different pods.
            with socket.create_connection(gateway, TIMEOUT) as connection, connection.makefile("rb") as stream:
                connection.sendall(data)
                response = _read(stream)
        require(response.start_line.split()[1] == "200", f"{method} over {self.transport}: {response.start_line}")
        dialog.remote = response.headers["To"]
        if "Contact" in response.headers:
            dialog.target = response.contact

    def expect(self, method: str, text: str = "") -> SipMessage:
        """Waits for a request with `text` in its body, and returns the latest one."""

        def matches() -> list[SipMessage]:
            return [each for each in self._received if each.start_line.startswith(method) and text in each.body]

        eventually(lambda: require(matches(), f"no {method} with {text!r} over {self.transport}"), TIMEOUT)
        return matches()[-1]

    def _transact_udp(self, data: bytes, gateway: tuple[str, int], branch: str) -> SipMessage:
        def responses() -> list[SipMessage]:
            return [each for each in self._received if branch in each.headers["Via"]]

        def retransmit() -> None:
            if not responses():
                self._socket.sendto(data, gateway)
            require(responses(), f"no response over udp to {data.splitlines()[0].decode()}")

        eventually(retransmit, TIMEOUT)
        return responses()[0]

    def _serve_datagrams(self) -> None:
        while True:
            data, source = self._socket.recvfrom(65535)
            message = _read(BytesIO(data))
            if not message.start_line.startswith("SIP/"):
                self._socket.sendto(self._response(message), source)
            self._received.append(message)

    def _accept(self) -> None:
        while True:
            _spawn(self._serve_connection, self._socket.accept()[0])

    def _serve_connection(self, connection: socket.socket) -> None:
        with suppress(OSError), connection, connection.makefile("rb") as stream:
            while True:
                request = _read(stream)
                connection.sendall(self._response(request))
                self._received.append(request)

    def _response(self, request: SipMessage) -> bytes:
        lines = [f"{name}: {request.headers[name]}" for name in ("Via", "From", "Call-ID", "CSeq")]
        if request.start_line.startswith("SUBSCRIBE"):
            lines += [self._contact, EXPIRES]
        return _serialise(["SIP/2.0 200 OK", f"To: {self._tagged(request.headers['To'])}", *lines])

    def _tagged(self, header: str) -> str:
        return header if ";tag=" in header else f"{header};tag={self._tag}"


def _spawn(function: Callable[..., None], *arguments: object) -> None:
    threading.Thread(target=function, args=arguments, daemon=True).start()


def _serialise(lines: list[str], body: str = "") -> bytes:
    return "\r\n".join([*lines, f"Content-Length: {len(body.encode())}", "", body]).encode()


def _read(stream: BufferedIOBase) -> SipMessage:
    start_line = stream.readline().decode().strip()
    if not start_line:
        raise ConnectionError("the gateway closed the connection")
    headers = parse_headers(stream)
    return SipMessage(start_line, headers, stream.read(int(headers["Content-Length"])).decode())
