"""A client that sends numbered messages, reconnects, and resumes its stream (XEP-0198)."""

import threading
import time
from contextlib import suppress
from dataclasses import dataclass, field
from xml.etree.ElementTree import Element, fromstring

from pykit.client import Refused
from pykit.resumption import ResumableClient, Session
from pykit.stream import name

from clients.endpoint import PASSWORD, READ_TIMEOUT, Endpoint
from clients.ledger import Ledger

SEND_INTERVAL = 0.25
RECONNECT_DELAY = 0.25


@dataclass(frozen=True)
class Shared:
    """The state that the threads of a load share."""

    endpoint: Endpoint
    #: Starts each message id, which sets them apart from those of earlier loads.
    prefix: str
    ledger: Ledger
    first_user: int
    send_interval: float
    ledger_lock: threading.Lock = field(default_factory=threading.Lock)
    stop: threading.Event = field(default_factory=threading.Event)


class Client:
    """Logs in as the load's user with this index."""

    def __init__(self, index: int, recipient: int, shared: Shared) -> None:
        self._index = index
        self._recipient = f"user{shared.first_user + recipient}@{shared.endpoint.domain}"
        self._shared = shared
        self._ledger = shared.ledger
        self._session: Session | None = None
        self._away_since: float | None = None

    def run(self) -> None:
        """Runs until the load stops, and then ends the session."""
        while not self._shared.stop.is_set():
            try:
                self._connect()
            except (OSError, Refused) as error:
                self._away_since = self._away_since or time.monotonic()
                with self._shared.ledger_lock:
                    self._ledger.tally.disconnects[str(error) or type(error).__name__] += 1
                self._shared.stop.wait(RECONNECT_DELAY)

    def _connect(self) -> None:
        stream = self._shared.endpoint.connect(f"user{self._shared.first_user + self._index}")
        with stream.socket:
            try:
                stream.authenticate(PASSWORD, "PLAIN")
                if not self._resume(stream):
                    # The old session's messages are not sent again. Every duplicate is therefore the server's.
                    stream.bind("load")
                    self._session = stream.enable(self._acknowledged)
                    stream.send("<presence/>")
                self._away_since = None
                self._exchange(stream)
            finally:
                self._record(stream.inbox)
            with suppress(OSError):
                stream.confirm()
                stream.close()

    def _resume(self, stream: ResumableClient) -> bool:
        if self._session is None:
            return False
        try:
            stream.resume(self._session)
        except Refused as reason:
            self._session = None
            now = time.strftime("%H:%M:%S", time.gmtime())
            with self._shared.ledger_lock:
                self._ledger.tally.failed_resumptions += 1
                self._ledger.tally.anomalies.append(f"user{self._index} could not resume at {now}: {reason}")
            return False
        with self._shared.ledger_lock:
            tally, now_back = self._ledger.tally, time.monotonic()
            tally.resumed += 1
            tally.longest_away = max(tally.longest_away, now_back - (self._away_since or now_back))
        return True

    def _exchange(self, stream: ResumableClient) -> None:
        next_send = last_read = time.monotonic()
        while not self._shared.stop.is_set():
            if stream.close_reason:
                raise ConnectionError(stream.close_reason)
            if (now := time.monotonic()) > last_read + READ_TIMEOUT:
                raise TimeoutError
            if now >= next_send:
                with self._shared.ledger_lock:
                    number = self._ledger.sent(self._index, time.time())
                attributes = f"type='chat' id='{self._shared.prefix}{number}' to='{self._recipient}'"
                stream.send(f"<message {attributes}><body>{number}</body></message>")
                next_send = now + self._shared.send_interval
            self._record(stream.inbox)
            if stream.poll(next_send - now):
                last_read = time.monotonic()

    def _acknowledged(self, xml: str) -> None:
        if number := fromstring(xml).findtext("body"):
            with self._shared.ledger_lock:
                self._ledger.acknowledged(int(number))

    def _record(self, inbox: list[Element]) -> None:
        """Empties the inbox into the ledger."""
        with self._shared.ledger_lock:
            for message in inbox:
                if name(message) != "message" or not message.get("id", "").startswith(self._shared.prefix):
                    continue
                number = int(message.attrib["id"].removeprefix(self._shared.prefix))
                if message.get("type") == "error":
                    self._ledger.bounced(number, " ".join(map(name, message.iterfind("{jabber:client}error/*"))))
                else:
                    stanza_id = message.find("{urn:xmpp:sid:0}stanza-id")
                    self._ledger.delivered(number, None if stanza_id is None else stanza_id.get("id"), time.time())
        inbox.clear()
