"""A blocking XMPP client that shows each step of SASL, and sends credentials that libraries would refuse or prepare."""

import hmac
import socket
import ssl
import uuid
from base64 import b64encode
from collections.abc import Callable
from datetime import datetime
from typing import Any
from xml.etree.ElementTree import Element, XMLPullParser, tostring

from pykit.processes import TIMEOUT

SASL = "urn:ietf:params:xml:ns:xmpp-sasl"
SASL2 = "urn:xmpp:sasl:2"
FAST = "HT-SHA-256-NONE"


def name(element: Element) -> str:
    return element.tag.rpartition("}")[2]


class Client:
    def __init__(self, jid: str, tls: ssl.SSLContext, secrets: set[str]):
        """Opens a stream. Every credential that crosses it is added to `secrets`."""
        self.jid, self.secrets = jid, secrets
        self.user, self.host = jid.split("@")
        self.agent = uuid.uuid4()
        self.fast_token = self.full_jid = ""
        self.fast_expiry = float("inf")
        self.inbox: list[Element] = []
        self.parser: Any = XMLPullParser(["start", "end"])
        self.depth = 0
        self.socket = tls.wrap_socket(socket.create_connection(("127.0.0.1", 5223), TIMEOUT), server_hostname=self.host)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        namespaces = "xmlns='jabber:client' xmlns:stream='http://etherx.jabber.org/streams'"
        self.send(f"<stream:stream {namespaces} to='{self.host}' version='1.0'>")
        self.mechanisms = {it.text for it in self.receive("features").iter(f"{{{SASL}}}mechanism")}

    def send(self, xml: str) -> None:
        self.socket.sendall(xml.encode())

    def take(self, matches: Callable[[Element], bool]) -> Element:
        """Takes the first matching element out of the inbox, and waits for one if necessary."""
        while (found := next(filter(matches, self.inbox), None)) is None:
            try:
                self._read()
            except OSError as error:
                raise AssertionError(f"{self.jid}: {error}; received {[tostring(it) for it in self.inbox]}") from None
        self.inbox.remove(found)
        return found

    def _read(self) -> None:
        if not (data := self.socket.recv(65536)):
            raise ConnectionError("the server has closed the connection")
        self.parser.feed(data)
        for event, element in self.parser.read_events():
            self.depth += 1 if event == "start" else -1
            if event == "end" and self.depth == 1:
                self.inbox.append(element)

    def receive(self, tag: str, *texts: str) -> Element:
        return self.take(lambda it: name(it) == tag and all(text in tostring(it, "unicode") for text in texts))

    def encode(self, message: bytes) -> str:
        encoded = b64encode(message).decode()
        self.secrets.add(encoded)
        return encoded

    def authenticate(self, mechanism: str, message: bytes) -> str:
        """Logs in with SASL2, binds, and asks for a FAST token. Returns "success" or the failure's condition."""
        fast = "fast" if mechanism == FAST else f"request-token mechanism='{FAST}'"
        self.send(
            f"<authenticate xmlns='{SASL2}' mechanism='{mechanism}'>"
            f"<initial-response>{self.encode(message)}</initial-response><user-agent id='{self.agent}'/>"
            f"<bind xmlns='urn:xmpp:bind:0'/><{fast} xmlns='urn:xmpp:fast:0'/></authenticate>"
        )
        answer = self.take(lambda it: SASL2 in it.tag)
        if name(answer) == "challenge":
            self.send(f"<response xmlns='{SASL2}'>AQ==</response>")
            answer = self.receive("failure")
        if name(answer) == "failure":
            return name(answer[0])
        self.full_jid = answer.findtext("{*}authorization-identifier", "")
        for token in answer.findall("{*}token"):
            self.fast_token = token.attrib["token"]
            self.fast_expiry = datetime.fromisoformat(token.attrib["expiry"]).timestamp()
            self.secrets.add(self.fast_token)
        return name(answer)

    def plain(self, password: str) -> str:
        self.secrets.add(password)
        return self.authenticate("PLAIN", f"\0{self.user}\0{password}".encode())

    def bearer_message(self, token: str) -> bytes:
        self.secrets.add(token)
        return f"n,a={self.jid},\x01auth=Bearer {token}\x01\x01".encode()

    def bearer(self, token: str) -> str:
        return self.authenticate("OAUTHBEARER", self.bearer_message(token))

    def fast(self, earlier: "Client") -> str:
        """Logs in as the same device as `earlier`, with its token."""
        assert earlier.fast_token, f"{self.jid} has no FAST token"
        self.agent = earlier.agent
        proof = hmac.digest(earlier.fast_token.encode(), b"Initiator", "sha256")
        return self.authenticate(FAST, f"{self.user}\0".encode() + proof)

    def request(self, kind: str, payload: str, to: str = "") -> Element:
        identifier = str(uuid.uuid4())
        self.send(f"<iq type='{kind}' id='{identifier}' to='{to or self.jid}'>{payload}</iq>")
        answer = self.receive("iq", identifier)
        assert answer.get("type") == "result", tostring(answer)
        return answer

    def ping(self) -> None:
        self.request("get", "<ping xmlns='urn:xmpp:ping'/>", self.host)

    def message(self, to: str, body: str) -> None:
        self.send(f"<message type='chat' to='{to}'><body>{body}</body></message>")

    def archive(self) -> list[str | None]:
        """The bodies of the archived messages. Bind 2 does not deliver those as offline messages."""
        self.inbox.clear()
        self.request("set", "<query xmlns='urn:xmpp:mam:2'/>")
        return [body.text for it in self.inbox for body in it.findall("{*}result//{*}body")]

    def roster(self) -> dict[str, set[str | None]]:
        """The groups of each contact, by local part."""
        items = self.request("get", "<query xmlns='jabber:iq:roster'/>")[0]
        return {it.attrib["jid"].partition("@")[0]: {group.text for group in it} for it in items}

    def vcard(self, jid: str) -> list[str | None]:
        """The full name and the e-mail address."""
        card = self.request("get", "<vCard xmlns='vcard-temp'/>", jid)
        return [card.findtext(".//{*}FN"), card.findtext(".//{*}USERID")]

    def close(self) -> None:
        self.send("</stream:stream>")
        while self.depth:
            self._read()
