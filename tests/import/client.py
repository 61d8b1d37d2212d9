"""A blocking XMPP client. Like many real ones, it tries only the strongest SCRAM mechanism on offer."""

import hashlib
import hmac
import socket
from base64 import b64decode, b64encode
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Self
from uuid import uuid4
from xml.etree.ElementTree import Element, XMLPullParser, tostring

from directory.client import SASL, name
from pykit.processes import TIMEOUT
from servers import Server

PASSWORD = "pässword"
MUC = "http://jabber.org/protocol/muc"
PUBSUB = "http://jabber.org/protocol/pubsub"


class Refused(Exception):
    """The server answered with an error. The argument is its condition."""


def text(element: Element) -> str:
    return tostring(element, "unicode")


def form(kind: str, prefix: str = "", **values: object) -> str:
    fields = "".join(f"<field var='{prefix}{var}'><value>{value}</value></field>" for var, value in values.items())
    header = f"<field var='FORM_TYPE' type='hidden'><value>{kind}</value></field>"
    return f"<x xmlns='jabber:x:data' type='submit'>{header}{fields}</x>"


class Client:
    def __init__(self, server: Server, jid: str, password: str = PASSWORD, register: bool = False):
        """Logs in with the resource `phone`, and sends no presence."""
        user, self.host = jid.split("@")
        self.inbox: list[Element] = []
        self.socket = socket.create_connection(("127.0.0.1", server.client_port), TIMEOUT)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        offered = text(self._open_stream())
        if register:
            self.register(f"<username>{user}</username><password>{password}</password>")
        self._scram(next(it for it in ("512", "256", "1") if f">SCRAM-SHA-{it}<" in offered), user, password)
        self._open_stream()
        bound = self.set("<bind xmlns='urn:ietf:params:xml:ns:xmpp-bind'><resource>phone</resource></bind>")
        self.jid = bound.findtext(".//{*}jid", "").removesuffix("/phone")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        with self.socket, suppress(ConnectionError):
            self.send("</stream:stream>")
            while self.depth > 0:
                self._read()

    def _open_stream(self) -> Element:
        self.parser: Any = XMLPullParser(["start", "end"])
        self.depth = 0
        namespaces = "xmlns='jabber:client' xmlns:stream='http://etherx.jabber.org/streams'"
        self.send(f"<stream:stream {namespaces} to='{self.host}' version='1.0'>")
        return self.receive("features")

    def _sasl(self, tag: str, message: str, attributes: str = "") -> str:
        self.send(f"<{tag} xmlns='{SASL}' {attributes}>{b64encode(message.encode()).decode()}</{tag}>")
        answer = self.take(lambda it: SASL in it.tag)
        if name(answer) == "failure":
            self.socket.close()
            raise Refused(name(answer[0]))
        return b64decode(answer.text or "").decode()

    def _scram(self, bits: str, user: str, password: str) -> None:
        digest, first = f"sha{bits}", f"n={user},r={uuid4().hex}"
        challenge = self._sasl("auth", f"n,,{first}", f"mechanism='SCRAM-SHA-{bits}'")
        fields = dict(it.split("=", 1) for it in challenge.split(","))
        self.salt = fields["s"]
        salted = hashlib.pbkdf2_hmac(digest, password.encode(), b64decode(self.salt), int(fields["i"]))
        key, final = hmac.digest(salted, b"Client Key", digest), f"c=biws,r={fields['r']}"
        exchange = f"{first},{challenge},{final}".encode()
        signature = hmac.digest(hashlib.new(digest, key).digest(), exchange, digest)
        proof = bytes(a ^ b for a, b in zip(key, signature, strict=True))
        verifier = b64decode(self._sasl("response", f"{final},p={b64encode(proof).decode()}").removeprefix("v="))
        assert verifier == hmac.digest(hmac.digest(salted, b"Server Key", digest), exchange, digest)

    def _read(self) -> None:
        # The old servers use Nagle's algorithm, so a delayed ACK would add 40 ms to each step.
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
        if not (data := self.socket.recv(65536)):
            raise ConnectionError("the server has closed the connection")
        self.parser.feed(data)
        for event, element in self.parser.read_events():
            self.depth += 1 if event == "start" else -1
            if event == "end" and self.depth == 1:
                self.inbox.append(element)

    def send(self, xml: str) -> None:
        self.socket.sendall(xml.encode())

    def take(self, matches: Callable[[Element], bool]) -> Element:
        """Takes the first matching element out of the inbox, and waits for one if necessary."""
        while (found := next(filter(matches, self.inbox), None)) is None:
            try:
                self._read()
            except OSError as error:
                raise AssertionError(f"{error}; received {[text(it) for it in self.inbox]}") from None
        self.inbox.remove(found)
        return found

    def receive(self, tag: str, content: str = "") -> Element:
        return self.take(lambda it: name(it) == tag and content in text(it))

    def _request(self, kind: str, payload: str, to: str) -> Element:
        identifier, address = uuid4().hex, to and f"to='{to}'"
        self.send(f"<iq type='{kind}' id='{identifier}' {address}>{payload}</iq>")
        return self._check(self.take(lambda it: it.get("id") == identifier))

    def _check(self, answer: Element) -> Element:
        for condition in answer.findall("{*}error/{urn:ietf:params:xml:ns:xmpp-stanzas}*"):
            raise Refused(name(condition))
        return answer

    def get(self, payload: str, to: str = "") -> Element:
        return self._request("get", payload, to)

    def set(self, payload: str, to: str = "") -> Element:
        return self._request("set", payload, to)

    def register(self, fields: str) -> None:
        self.set(f"<query xmlns='jabber:iq:register'>{fields}</query>")

    def pubsub(self, request: str, to: str = "", namespace: str = "") -> None:
        self.set(f"<pubsub xmlns='{PUBSUB}{namespace}'>{request}</pubsub>", to)

    def sync(self) -> None:
        self.get("<ping xmlns='urn:xmpp:ping'/>", self.host)

    def go_online(self) -> None:
        self.get("<query xmlns='jabber:iq:roster'/>")
        self.send("<presence/>")
        self.receive("presence", f'from="{self.jid}/phone"')

    def write(self, to: str, body: str, payload: str = "", kind: str = "chat") -> None:
        identifier = uuid4().hex
        self.send(f"<message to='{to}' type='{kind}' id='{identifier}'><body>{body}</body>{payload}</message>")
        if kind == "groupchat":
            self._check(self.receive("message", identifier))
        self.sync()

    def join(self, room: str, nick: str, password: str = "") -> Element:
        """Returns the message with the subject. The history stays in the inbox."""
        secret = password and f"<password>{password}</password>"
        self.send(f"<presence to='{room}/{nick}'><x xmlns='{MUC}'>{secret}</x></presence>")
        self._check(self.receive("presence", f'from="{room}/{nick}"'))
        return self.take(lambda it: it.get("from", "").startswith(room) and it.find("{*}subject") is not None)

    def archive(self, to: str = "", **filters: str) -> list[Element]:
        """Returns the `<result/>` elements of the first page."""
        start, page = len(self.inbox), "<set xmlns='http://jabber.org/protocol/rsm'><max>50</max></set>"
        self.set(f"<query xmlns='urn:xmpp:mam:2'>{form('urn:xmpp:mam:2', **filters)}{page}</query>", to)
        return [result for it in self.inbox[start:] for result in it.findall("{urn:xmpp:mam:2}result")]
