"""An XML stream over a blocking socket. `pykit.client` adds the login and requests."""

import socket
import ssl
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Self
from xml.etree.ElementTree import Element, XMLPullParser, tostring

from pykit.processes import TIMEOUT

STREAMS = "http://etherx.jabber.org/streams"
STREAM_END = "</stream:stream>"


def name(element: Element) -> str:
    return element.tag.rpartition("}")[2]


def text(element: Element) -> str:
    """The element as XML. Attributes have double quotes, and namespaces have prefixes."""
    return tostring(element, "unicode").rstrip()


class Parser:
    """Splits a stream into its top-level elements."""

    def __init__(self) -> None:
        self.header: Element | None = None
        self.has_ended = False
        self._parser: Any = XMLPullParser(["start", "end"])
        self._depth = 0

    def feed(self, data: bytes) -> list[Element]:
        self._parser.feed(data)
        # Since version 2.6, Expat may hold back a tag that arrived in pieces.
        if hasattr(self._parser, "flush"):
            self._parser.flush()
        elements = []
        for event, element in self._parser.read_events():
            self._depth += 1 if event == "start" else -1
            if self.header is None:
                self.header = element
            elif event == "end" and self._depth == 1:
                self.header.remove(element)
                elements.append(element)
            elif self._depth == 0:
                self.has_ended = True
        return elements


class Stream:
    """One thread at a time may use a stream. To serve several at once, give each a thread, or `poll` them in turn."""

    #: ejabberd and Prosody use Nagle's algorithm, so a delayed ACK would add 40 ms to each step.
    quick_ack = True
    nagle = False

    def __init__(self, port: int, address: str = "127.0.0.1", timeout: float = TIMEOUT):
        self.timeout = timeout
        self.socket = socket.create_connection((address, port), timeout)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, not self.nagle)
        self.parser = Parser()
        self.inbox: list[Element] = []
        #: Empty until the server ends the stream or the connection.
        self.close_reason = ""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        with suppress(ConnectionError, ssl.SSLEOFError):
            self.close()

    def open(self, attributes: str) -> None:
        """Starts or restarts the stream."""
        self.parser = Parser()
        self.send(f"<stream:stream xmlns:stream='{STREAMS}' {attributes}>")

    def send(self, xml: str) -> None:
        self.socket.sendall(xml.encode())

    def read_bytes(self) -> bytes:
        if self.quick_ack:
            self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
        if not (data := self.socket.recv(65536)):
            raise ConnectionError("connection closed")
        return data

    def read(self) -> None:
        """Reads from the socket once, and calls `handle` for each complete element."""
        try:
            elements = self.parser.feed(self.read_bytes())
        except ConnectionError as error:
            self.close_reason = self.close_reason or str(error)
            return
        for element in elements:
            if element.tag == f"{{{STREAMS}}}error":
                self.close_reason = f"stream error {name(element[0])}"
            self.handle(element)
        if self.parser.has_ended:
            self.close_reason = self.close_reason or "stream closed"

    def handle(self, element: Element) -> None:
        """Override this to answer or drop elements as they arrive."""
        self.inbox.append(element)

    def poll(self, timeout: float = 0) -> bool:
        """Like `read`, but returns false if nothing arrives in time."""
        previous = self.socket.gettimeout()
        self.socket.settimeout(max(timeout, 0))
        try:
            self.read()
        except (TimeoutError, BlockingIOError, ssl.SSLWantReadError):
            return False
        finally:
            self.socket.settimeout(previous)
        return True

    def take(self, matches: Callable[[Element], object] = lambda _: True) -> Element:
        """Takes the first matching element out of the inbox, and waits for one if necessary.

        Raises `TimeoutError`, or `ConnectionError` if the stream has ended.
        """
        deadline, searched = time.monotonic() + self.timeout, 0
        while (found := next(filter(matches, self.inbox[searched:]), None)) is None:
            searched, left = len(self.inbox), deadline - time.monotonic()
            if self.close_reason or left <= 0:
                error = ConnectionError(self.close_reason) if self.close_reason else TimeoutError("timed out")
                error.add_note(f"received {[text(it) for it in self.inbox]}")
                raise error
            self.poll(left)
        self.inbox.remove(found)
        return found

    def receive(self, tag: str, *texts: str) -> Element:
        """Takes the first element with this name whose `text` contains all of `texts`."""
        return self.take(lambda it: name(it) == tag and all(part in text(it) for part in texts))

    def ask(self, xml: str, marker: bytes) -> bytes:
        """Sends XML, and returns all input up to the read that completes `marker`.

        For benchmarks: the input bypasses the parser, so `read`, `poll` and `take` no longer work afterwards.
        """
        self.send(xml)
        answer, searched = bytearray(), 0
        while answer.find(marker, searched) < 0:
            searched = max(0, len(answer) - len(marker))
            try:
                answer += self.read_bytes()
            except OSError as error:
                error.add_note(f"the input ends with {bytes(answer[-500:])!r}")
                raise
        return bytes(answer)

    def close(self) -> None:
        """Ends the stream, and discards the input until the server has done so too. `socket.close` just disconnects."""
        with self.socket:
            if not self.close_reason:
                self.ask(STREAM_END, STREAM_END.encode())
                self.close_reason = "stream closed"
