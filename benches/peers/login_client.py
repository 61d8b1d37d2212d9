"""A client that checks its roster and waits for the presence of a whole group."""

import functools
import hashlib
import hmac
import re
import secrets
import socket
import ssl
from base64 import b64decode, b64encode
from contextlib import suppress

from accounts import HOST, PASSWORD
from scenarios import Failed

TIMEOUT_SECONDS = 30
STREAM = (
    f"<stream:stream to='{HOST}' version='1.0' xmlns='jabber:client' xmlns:stream='http://etherx.jabber.org/streams'>"
)
AVAILABLE = re.compile(rb"<presence(?![^>]* type=)[^>]* from=['\"]([^@]+)@[^>]*>")
TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
TLS.check_hostname = False
TLS.verify_mode = ssl.CERT_NONE
# With the default groups of OpenSSL 3.0, a login takes this client three times as much CPU time.
TLS.set_ecdh_curve("prime256v1")


@functools.cache
def client_key(salt: str, iterations: int) -> bytes:
    salted = hashlib.pbkdf2_hmac("sha1", PASSWORD.encode(), b64decode(salt), iterations)
    return hmac.digest(salted, b"Client Key", "sha1")


class LoginClient:
    """A bound session over STARTTLS. It logs in with SCRAM-SHA-1."""

    def __init__(self, port: int, user: str):
        self.user = user
        self.socket = socket.create_connection(("127.0.0.1", port), TIMEOUT_SECONDS)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.ask(STREAM, b"</stream:features>")
        self.ask("<starttls xmlns='urn:ietf:params:xml:ns:xmpp-tls'/>", b"<proceed")
        self.socket = TLS.wrap_socket(self.socket, server_hostname=HOST)
        self.ask(STREAM, b"</stream:features>")
        self.scram()
        self.ask(STREAM, b"</stream:features>")
        self.ask("<iq type='set' id='bind'><bind xmlns='urn:ietf:params:xml:ns:xmpp-bind'/></iq>", b"</jid>")

    def sasl(self, name: str, data: str, end: bytes, attributes: str = "") -> bytes:
        encoded = b64encode(data.encode()).decode()
        return self.ask(f"<{name} xmlns='urn:ietf:params:xml:ns:xmpp-sasl' {attributes}>{encoded}</{name}>", end)

    def scram(self) -> None:
        first = f"n={self.user},r={secrets.token_hex(12)}"
        answer = self.sasl("auth", f"n,,{first}", b"</challenge>", "mechanism='SCRAM-SHA-1'")
        challenge = b64decode(re.sub(rb"<[^>]*>", b"", answer)).decode()
        fields = dict(it.split("=", 1) for it in challenge.split(","))
        key, final = client_key(fields["s"], int(fields["i"])), f"c=biws,r={fields['r']}"
        signature = hmac.digest(hashlib.sha1(key).digest(), f"{first},{challenge},{final}".encode(), "sha1")
        proof = bytes(a ^ b for a, b in zip(key, signature, strict=True))
        self.sasl("response", f"{final},p={b64encode(proof).decode()}", b"<success")

    def receive(self) -> bytes:
        data = self.socket.recv(65536)
        if not data or data.endswith((b"</failure>", b"</error></iq>", b"</stream:error></stream:stream>")):
            raise Failed(f"{self.user} was refused or disconnected: {data[-300:]!r}")
        return data

    def ask(self, text: str, end: bytes) -> bytes:
        self.socket.sendall(text.encode())
        answer, searched = bytearray(), 0
        while answer.find(end, searched) < 0:
            searched = max(0, len(answer) - len(end))
            answer += self.receive()
        return bytes(answer)

    def fetch_roster(self, contacts: int) -> None:
        roster = self.ask("<iq type='get' id='roster'><query xmlns='jabber:iq:roster'/></iq>", b"</iq>")
        if (count := roster.count(b"<item ")) != contacts:
            raise Failed(f"{self.user} has {count} contacts instead of {contacts}")

    def send_presence(self) -> None:
        self.socket.sendall(b"<presence/>")

    def await_presence(self, senders: list["LoginClient"]) -> None:
        missing, data = {it.user.encode() for it in senders}, b""
        try:
            while missing:
                data = data.rpartition(b">")[2] + self.receive()
                missing.difference_update(AVAILABLE.findall(data))
        except TimeoutError as error:
            raise Failed(f"{self.user} lacks the presence of {len(missing)} of {len(senders)} users") from error

    def discard_input(self) -> None:
        self.socket.setblocking(False)
        with suppress(ssl.SSLWantReadError):
            while True:
                self.receive()
        self.socket.settimeout(TIMEOUT_SECONDS)

    def close(self) -> None:
        self.ask("</stream:stream>", b"</stream:stream>")
        self.socket.close()
