"""A client that checks its roster and waits for the presence of a whole group."""

import re
import ssl
from contextlib import suppress

import kit
from accounts import HOST, PASSWORD
from scenarios import Failed

TIMEOUT_SECONDS = 30
AVAILABLE = re.compile(rb"<presence(?![^>]* type=)[^>]* from=['\"]([^@]+)@[^>]*>")
TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
TLS.check_hostname = False
TLS.verify_mode = ssl.CERT_NONE
# With the default groups of OpenSSL 3.0, a login takes this client three times as much CPU time.
TLS.set_ecdh_curve("prime256v1")


class LoginClient(kit.client.Client):
    """A bound session over STARTTLS. It logs in with SCRAM-SHA-1."""

    def __init__(self, port: int, user: str):
        super().__init__(port, f"{user}@{HOST}", TLS, starttls=True, timeout=TIMEOUT_SECONDS)
        self.log_in(PASSWORD, mechanism="SCRAM-SHA-1")

    def read_bytes(self) -> bytes:
        data = self.socket.recv(65536)
        if not data or data.endswith((b"</failure>", b"</error></iq>", b"</stream:error></stream:stream>")):
            raise Failed(f"{self.user} was refused or disconnected: {data[-300:]!r}")
        return data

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
                data = data.rpartition(b">")[2] + self.read_bytes()
                missing.difference_update(AVAILABLE.findall(data))
        except TimeoutError as error:
            raise Failed(f"{self.user} lacks the presence of {len(missing)} of {len(senders)} users") from error

    def discard_input(self) -> None:
        self.socket.setblocking(False)
        with suppress(ssl.SSLWantReadError):
            while True:
                self.read_bytes()
        self.socket.settimeout(TIMEOUT_SECONDS)
