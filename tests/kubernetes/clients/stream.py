"""An authenticated XMPP stream over direct TLS."""

import asyncio
import base64
import ssl
from collections import deque
from dataclasses import dataclass
from typing import cast
from xml.etree.ElementTree import Element, XMLPullParser, tostring

PORT = 5223
PASSWORD = "correct-horse-battery"
CONNECT_TIMEOUT = 3
# Clients request an acknowledgement with every message, so a connection that is silent for this long is dead.
READ_TIMEOUT = 10


class StreamError(Exception):
    """The server closed the stream or refused a request."""


@dataclass(frozen=True)
class Endpoint:
    address: str
    domain: str
    tls: ssl.SSLContext


def local_name(element: Element) -> str:
    return element.tag.rpartition("}")[2]


class Stream:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer
        self._elements: deque[Element] = deque()

    @classmethod
    async def log_in(cls, endpoint: Endpoint, user: str) -> "Stream":
        async with asyncio.timeout(CONNECT_TIMEOUT):
            pipe = await asyncio.open_connection(
                endpoint.address, PORT, ssl=endpoint.tls, server_hostname=endpoint.domain
            )
        stream = cls(*pipe)
        try:
            await stream._open(endpoint.domain)
            credentials = base64.b64encode(f"\0{user}\0{PASSWORD}".encode()).decode()
            stream.send(f"<auth xmlns='urn:ietf:params:xml:ns:xmpp-sasl' mechanism='PLAIN'>{credentials}</auth>")
            await stream.expect("success")
            await stream._open(endpoint.domain)
        except BaseException:
            stream.abort()
            raise
        return stream

    async def bind(self, resource: str) -> None:
        payload = f"<bind xmlns='urn:ietf:params:xml:ns:xmpp-bind'><resource>{resource}</resource></bind>"
        self.send(f"<iq type='set' id='bind'>{payload}</iq>")
        await self.expect("iq")

    def send(self, xml: str) -> None:
        if not self._writer.is_closing():
            self._writer.write(xml.encode())

    async def receive(self) -> Element:
        while not self._elements:
            async with asyncio.timeout(READ_TIMEOUT):
                data = await self._reader.read(65536)
            if not data:
                raise StreamError("connection closed")
            self._parse(data)
        element = self._elements.popleft()
        if local_name(element) == "error":
            raise StreamError(f"stream error {local_name(element[0])}")
        return element

    async def expect(self, name: str) -> Element:
        element = await self.receive()
        if local_name(element) != name or element.get("type") == "error":
            raise StreamError(f"expected <{name}/>, received {tostring(element, encoding='unicode')}")
        return element

    def close(self) -> None:
        """Ends the session, so that it cannot be resumed."""
        self.send("</stream:stream>")
        self._writer.close()

    def abort(self) -> None:
        self._writer.transport.abort()

    async def _open(self, domain: str) -> None:
        self._parser: XMLPullParser[Element] = XMLPullParser(["start", "end"])
        self._open_elements: list[Element] = []
        namespaces = "xmlns='jabber:client' xmlns:stream='http://etherx.jabber.org/streams'"
        self.send(f"<stream:stream to='{domain}' version='1.0' {namespaces}>")
        await self.expect("features")

    def _parse(self, data: bytes) -> None:
        self._parser.feed(data)
        for event, element in cast(list[tuple[str, Element]], self._parser.read_events()):
            if event == "start":
                self._open_elements.append(element)
                continue
            self._open_elements.pop()
            if len(self._open_elements) == 1:
                self._open_elements[0].remove(element)
                self._elements.append(element)
