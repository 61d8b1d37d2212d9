"""A blocking XMPP client that keeps every stanza as the server sent it."""

import socket
import time
from base64 import b64encode
from contextlib import suppress
from typing import Any
from xml.etree.ElementTree import Element, XMLPullParser, tostring

from directory.client import SASL, name
from pykit.processes import TIMEOUT

from ejabberd.servers import HOST, PASSWORD, ROOM, Server

SYNC_RETRY_SECONDS = 0.5


class Client:
    def __init__(self, server: Server, user: str, resource: str = "phone"):
        """Logs in, and sends no presence."""
        connection = socket.create_connection(("127.0.0.1", server.client_port), TIMEOUT)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket = server.tls.wrap_socket(connection, server_hostname=HOST)
        self.inbox: list[Element] = []
        self.is_open = True
        self.has_ended = False
        self.syncs = self.answered_syncs = 0
        self._open_stream()
        credentials = b64encode(f"\0{user}\0{PASSWORD}".encode()).decode()
        self._negotiate(f"<auth xmlns='{SASL}' mechanism='PLAIN'>{credentials}</auth>", "success")
        self._open_stream()
        bind = f"<bind xmlns='urn:ietf:params:xml:ns:xmpp-bind'><resource>{resource}</resource></bind>"
        self._negotiate(f"<iq type='set' id='bind'>{bind}</iq>", "iq")

    def _open_stream(self) -> None:
        self.parser: Any = XMLPullParser(["start", "end"])
        self.depth = 0
        namespaces = "xmlns='jabber:client' xmlns:stream='http://etherx.jabber.org/streams'"
        self._negotiate(f"<stream:stream {namespaces} to='{HOST}' version='1.0'>", "features")

    def _negotiate(self, xml: str, expected: str) -> None:
        self.send(xml)
        answer = self.receive()
        assert name(answer) == expected, tostring(answer)

    def send(self, xml: str) -> None:
        if self.has_ended:
            return
        # The server may have ended the session. The next read finds its stream error.
        with suppress(OSError):
            self.socket.sendall(xml.encode())

    def receive(self) -> Element:
        while not self.inbox:
            assert self.is_open, "the server has closed the stream"
            self._read(TIMEOUT)
        return self.inbox.pop(0)

    def _read(self, timeout: float) -> None:
        self.socket.settimeout(timeout)
        # ejabberd uses Nagle's algorithm, so a delayed ACK would add 40 ms to each step.
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
        data = b""
        with suppress(ConnectionError):
            data = self.socket.recv(65536)
        self.is_open = bool(data)
        self.parser.feed(data)
        for event, element in self.parser.read_events():
            self.depth += 1 if event == "start" else -1
            self.is_open = self.depth > 0
            if event == "end" and self.depth == 1:
                self._accept(element)

    def _accept(self, stanza: Element) -> None:
        identifier = stanza.get("id", "")
        if identifier.startswith("sync-"):
            self.answered_syncs = max(self.answered_syncs, int(identifier.removeprefix("sync-")))
            return
        if name(stanza) == "iq" and stanza.get("type") == "set":
            self.send(f"<iq type='result' id='{identifier}' to='{stanza.get('from', HOST)}'/>")
        self.inbox.append(stanza)

    def sync(self) -> None:
        """Makes a round trip through the room. Retries, because ejabberd drops requests to a room that is closing."""
        self.syncs += 1
        deadline = time.monotonic() + TIMEOUT
        while self.is_open and self.answered_syncs < self.syncs:
            assert time.monotonic() < deadline, "the room does not answer"
            query = "<query xmlns='http://jabber.org/protocol/disco#items'/>"
            self.send(f"<iq type='get' id='sync-{self.syncs}' to='{ROOM}'>{query}</iq>")
            with suppress(TimeoutError):
                while self.is_open and self.answered_syncs < self.syncs:
                    self._read(SYNC_RETRY_SECONDS)

    def end_stream(self) -> None:
        self.send("</stream:stream>")
        self.has_ended = True

    def close(self) -> None:
        self.end_stream()
        while self.is_open:
            self._read(TIMEOUT)
        self.socket.close()
