"""A client with stream management (XEP-0198), whose session can continue on another connection."""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from xml.etree.ElementTree import Element

from pykit.client import Client, Refused
from pykit.stream import name

SM = "urn:xmpp:sm:3"


@dataclass
class Session:
    id: str
    #: Called with the XML of each stanza that the server acknowledges.
    on_acknowledged: Callable[[str], object]
    received: int = 0
    acknowledged: int = 0
    unacknowledged: deque[str] = field(default_factory=deque)

    def acknowledge(self, count: int) -> None:
        while self.acknowledged < count:
            self.acknowledged += 1
            self.on_acknowledged(self.unacknowledged.popleft())


class ResumableClient(Client):
    """Requests an acknowledgement for each stanza. After `enable` or `resume`, pass `send` one stanza at a time."""

    session: Session | None = None

    def enable(self, on_acknowledged: Callable[[str], object] = lambda _: None) -> Session:
        self.send(f"<enable xmlns='{SM}' resume='true'/>")
        return self._start(Session("", on_acknowledged), "enabled")

    def resume(self, session: Session) -> None:
        """Call this after `authenticate`, instead of `bind`. Sends the unacknowledged stanzas again."""
        self.send(f"<resume xmlns='{SM}' previd='{session.id}' h='{session.received}'/>")
        self._start(session, "resumed")
        super().send("".join(session.unacknowledged))

    def _start(self, session: Session, expected: str) -> Session:
        self._pending = session
        answer = self.take(lambda it: SM in it.tag)
        if name(answer) != expected:
            raise Refused(" ".join(map(name, answer)), answer)
        return session

    def send(self, xml: str) -> None:
        if self.session and xml.startswith(("<message", "<presence", "<iq")):
            self.session.unacknowledged.append(xml)
            xml += f"<r xmlns='{SM}'/>"
        super().send(xml)

    def handle(self, element: Element) -> None:
        tag = name(element)
        if SM in element.tag and not self.session:
            # The count starts here and not in `_start`, because stanzas may follow in the same read.
            self._pending.id = element.get("id", self._pending.id)
            self._pending.acknowledge(int(element.get("h", 0)))
            self.session = None if tag == "failed" else self._pending
        elif self.session and tag == "a":
            self.session.acknowledge(int(element.attrib["h"]))
            return
        elif self.session and tag == "r":
            self.confirm()
            return
        elif self.session and tag in ("message", "presence", "iq"):
            self.session.received += 1
        super().handle(element)

    def confirm(self) -> None:
        """Acknowledges the stanzas received so far."""
        if self.session:
            self.send(f"<a xmlns='{SM}' h='{self.session.received}'/>")
