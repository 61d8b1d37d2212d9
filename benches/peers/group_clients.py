"""MUC/Sub clients with stream management, and a push service, on one event loop."""

import hashlib
import re
import selectors
import ssl
import time
from collections import Counter
from collections.abc import Callable
from xml.etree.ElementTree import Element

import kit
from accounts import HOST
from login_client import LoginClient
from scenarios import Failed

ROOMS = f"conference.{HOST}"
PUSH_DOMAIN = f"push.{HOST}"
PUSH_SECRET = "benchmark"
PUSH_NODE = "device"
MESSAGES_NODE = "urn:xmpp:mucsub:nodes:messages"
SM = "urn:xmpp:sm:3"
ENABLE_PUSH = f"<iq type='set' id='push'><enable xmlns='urn:xmpp:push:0' jid='{PUSH_DOMAIN}' node='{PUSH_NODE}'/></iq>"
IQ = re.compile(rb"<iq(?=[^>]* from=['\"]([^'\"]+))(?=[^>]* id=['\"]([^'\"]+))")
BODY_BYTES = 100
REQUEST_WINDOW = 100
SILENCE_TIMEOUT_SECONDS = 60


class EventLoop:
    def __init__(self) -> None:
        self.selector = selectors.DefaultSelector()
        #: Deliveries and pushes since the start, and the time of the latest of each.
        self.counts: Counter[str] = Counter()
        self.latest: dict[str, float] = {}

    def count(self, event: str, number: int = 1) -> None:
        self.counts[event] += number
        self.latest[event] = time.perf_counter()

    def poll(self, timeout: float) -> bool:
        ready = self.selector.select(timeout)
        for key, _ in ready:
            key.data()
        return bool(ready)

    def run_until(self, what: str, is_done: Callable[[], bool]) -> None:
        while not is_done():
            if not self.poll(SILENCE_TIMEOUT_SECONDS):
                raise Failed(f"timed out waiting for {what}; counted {dict(self.counts)}")

    def run_for(self, seconds: float) -> None:
        deadline = time.monotonic() + seconds
        while (left := deadline - time.monotonic()) > 0:
            self.poll(left)


class PushService(kit.stream.Stream):
    """A component (XEP-0114) that answers each IQ. It uses no XML parser, to leave the CPUs to the server."""

    quick_ack = False

    def __init__(self, loop: EventLoop, port: int):
        super().__init__(port, timeout=SILENCE_TIMEOUT_SECONDS)
        self.loop, self.input = loop, b""
        self.open(f"xmlns='jabber:component:accept' to='{PUSH_DOMAIN}'")
        while self.parser.header is None:
            self.parser.feed(self.read_bytes())
        digest = hashlib.sha1((self.parser.header.attrib["id"] + PUSH_SECRET).encode()).hexdigest()
        self.ask(f"<handshake>{digest}</handshake>", b"<handshake")
        loop.selector.register(self.socket, selectors.EVENT_READ, self.answer)

    def answer(self) -> None:
        complete, _, self.input = (self.input + self.read_bytes()).rpartition(b"</iq>")
        if pushes := complete.count(b"<notification"):
            self.loop.count("pushes", pushes)
        result = f"<iq type='result' from='{PUSH_DOMAIN}' to='%s' id='%s'/>".encode()
        self.socket.sendall(b"".join(result % it for it in IQ.findall(complete)))

    def close(self) -> None:
        self.loop.selector.unregister(self.socket)
        self.socket.close()


class Subscriber:
    """An available session that joins no room, and confirms stanzas when the server asks (XEP-0198)."""

    def __init__(self, loop: EventLoop, port: int, user: str):
        self.loop, self.user = loop, user
        self.stream = LoginClient(port, user)
        self.socket = self.stream.socket
        self.sent = self.acknowledged = self.unanswered = 0
        self.acknowledged_at = self.delivered_at = 0.0
        self.received: Counter[str] = Counter()
        self.bodies: set[str] = set()
        self.is_closed = False
        loop.selector.register(self.socket, selectors.EVENT_READ, self.read)
        self.write(f"<enable xmlns='{SM}' resume='true'/><presence/>", stanzas=1)

    def write(self, text: str, stanzas: int = 0) -> None:
        self.sent += stanzas
        self.socket.settimeout(SILENCE_TIMEOUT_SECONDS)
        self.socket.sendall(text.encode())
        self.socket.setblocking(False)

    def request(self, *iqs: str) -> None:
        for iq in iqs:
            self.loop.run_until("IQ results", lambda: self.unanswered < REQUEST_WINDOW)
            self.unanswered += 1
            self.write(iq, stanzas=1)

    def await_results(self) -> None:
        self.loop.run_until(f"the IQ results of {self.user}", lambda: not self.unanswered)

    def await_messages(self, count: int) -> None:
        what = f"the presence and {count} messages of {self.user}"
        self.loop.run_until(what, lambda: self.received["presence"] > 0 and len(self.bodies) >= count)

    def create_groups(self, groups: dict[str, list[str]]) -> None:
        """Creates each room by subscribing to it, and subscribes the other members as its owner."""
        self.request(*(subscription(room, self.user) for room in groups))
        self.await_results()
        for room, members in groups.items():
            self.request(*(subscription(room, it, f"jid='{it}@{HOST}'") for it in members if it != self.user))
        self.await_results()

    def post(self, room: str) -> None:
        unique = str(time.time_ns())
        body = f"<body>{unique.ljust(BODY_BYTES, 'x')}</body>"
        message = f"<message type='groupchat' to='{room}@{ROOMS}' id='{unique}'>{body}</message>"
        self.write(f"{message}<r xmlns='{SM}'/>", stanzas=1)

    def read(self) -> None:
        try:
            self.stream.read()
        except ssl.SSLWantReadError:
            return
        while self.stream.inbox:
            self.handle(self.stream.inbox.pop(0))
        if self.stream.close_reason:
            if not self.stream.parser.has_ended:
                raise Failed(f"{self.user} was disconnected")
            self.loop.selector.unregister(self.socket)
            self.socket.close()

    def handle(self, element: Element) -> None:
        name = kit.stream.name(element)
        if name in ("error", "failed") or element.get("type") == "error":
            raise Failed(f"{self.user} received {kit.stream.text(element)}")
        if name in ("message", "presence", "iq"):
            self.received[name] += 1
        if name == "r" and not self.is_closed:
            self.confirm()
        elif name == "a" and int(element.attrib["h"]) > self.acknowledged:
            self.acknowledged, self.acknowledged_at = int(element.attrib["h"]), time.perf_counter()
        elif name == "iq" and element.get("type") == "result":
            self.unanswered -= 1
        elif body := element.findtext("{*}event/{*}items/{*}item/{*}message/{*}body"):
            if body in self.bodies:
                raise Failed(f"{self.user} received a message twice")
            self.bodies.add(body)
            self.delivered_at = time.perf_counter()
            self.loop.count("deliveries")

    def confirm(self) -> None:
        self.write(f"<a xmlns='{SM}' h='{self.received.total()}'/>")


def subscription(room: str, nick: str, attributes: str = "") -> str:
    return (
        f"<iq type='set' to='{room}@{ROOMS}' id='{room}-{nick}'>"
        f"<subscribe xmlns='urn:xmpp:mucsub:0' nick='{nick}' {attributes}><event node='{MESSAGES_NODE}'/></subscribe>"
        "</iq>"
    )


def log_out(*clients: Subscriber) -> None:
    for client in clients:
        client.confirm()
        client.write("</stream:stream>")
        client.is_closed = True
    clients[0].loop.run_until("the streams to close", lambda: all(it.stream.close_reason for it in clients))
