"""A user's device. It keeps its FAST token, and sends credentials that libraries would refuse or prepare."""

import hmac
import ssl
import uuid
from base64 import b64encode
from datetime import datetime

from pykit.client import Client, Refused

FAST = "HT-SHA-256-NONE"


class User(Client):
    def __init__(self, port: int, jid: str, tls: ssl.SSLContext, secrets: set[str]):
        """Opens a stream. Every credential that crosses it is added to `secrets`."""
        super().__init__(port, jid, tls)
        self.secrets = secrets
        self.agent = uuid.uuid4()
        self.fast_token = ""
        self.fast_expiry = float("inf")

    def encode(self, message: bytes) -> str:
        encoded = b64encode(message).decode()
        self.secrets.add(encoded)
        return encoded

    def attempt(self, mechanism: str, message: bytes) -> str:
        """Logs in with SASL2, binds, and asks for a FAST token. Returns "success" or the failure's condition."""
        fast = "fast" if mechanism == FAST else f"request-token mechanism='{FAST}'"
        inline = f"<user-agent id='{self.agent}'/><{fast} xmlns='urn:xmpp:fast:0'/>"
        self.encode(message)
        try:
            answer = self.log_in_sasl2(mechanism, message, inline)
        except Refused as refusal:
            return str(refusal)
        for token in answer.findall("{*}token"):
            self.fast_token = token.attrib["token"]
            self.fast_expiry = datetime.fromisoformat(token.attrib["expiry"]).timestamp()
            self.secrets.add(self.fast_token)
        return "success"

    def plain(self, password: str) -> str:
        self.secrets.add(password)
        return self.attempt("PLAIN", f"\0{self.user}\0{password}".encode())

    def bearer_message(self, token: str) -> bytes:
        self.secrets.add(token)
        return f"n,a={self.jid},\x01auth=Bearer {token}\x01\x01".encode()

    def bearer(self, token: str) -> str:
        return self.attempt("OAUTHBEARER", self.bearer_message(token))

    def fast(self, earlier: "User") -> str:
        """Logs in as the same device as `earlier`, with its token."""
        assert earlier.fast_token, f"{self.jid} has no FAST token"
        self.agent = earlier.agent
        proof = hmac.digest(earlier.fast_token.encode(), b"Initiator", "sha256")
        return self.attempt(FAST, f"{self.user}\0".encode() + proof)

    def archived_bodies(self) -> list[str | None]:
        """The bodies of the archived messages. Bind 2 does not deliver those as offline messages."""
        return [body.text for it in self.archive() for body in it.findall(".//{*}body")]

    def roster(self) -> dict[str, set[str | None]]:
        """The groups of each contact, by local part."""
        items = self.get("<query xmlns='jabber:iq:roster'/>")[0]
        return {it.attrib["jid"].partition("@")[0]: {group.text for group in it} for it in items}

    def vcard(self, jid: str) -> list[str | None]:
        """The full name and the e-mail address."""
        card = self.get("<vCard xmlns='vcard-temp'/>", jid)
        return [card.findtext(".//{*}FN"), card.findtext(".//{*}USERID")]
