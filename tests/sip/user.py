"""An XMPP user, who tracks subscriptions and presence. The inbox keeps only messages."""

import ssl
from collections.abc import Callable
from xml.etree.ElementTree import Element

from pykit.client import Client
from pykit.processes import until
from pykit.server import PASSWORD
from pykit.stream import name, text
from servers import Rookery


def sender(stanza: Element) -> str:
    return stanza.get("from", "").partition("/")[0]


class XmppUser(Client):
    def __init__(self, server: Rookery, jid: str, resource: str):
        """Logs in, and goes online."""
        self.subscription_requests: set[str] = set()
        self.subscriptions: dict[str, str | None] = {}
        #: The last presence of each available device, by full JID.
        self.devices: dict[str, Element] = {}
        tls = ssl.create_default_context(cafile=server.authority.certificate)
        super().__init__(server.ports["c2s"], jid, tls, starttls=True)
        self.log_in(PASSWORD, resource)
        self.round_trip()
        self.set_state("available")
        self.round_trip()

    def handle(self, element: Element) -> None:
        for item in element.findall("{jabber:iq:roster}query/{*}item"):
            self.subscriptions[item.attrib["jid"]] = item.get("subscription")
        kind = name(element), element.get("type")
        if kind == ("presence", None):
            self.devices[element.attrib["from"]] = element
        elif kind == ("presence", "unavailable"):
            self.devices.pop(element.attrib["from"], None)
        elif kind == ("presence", "subscribe"):
            self.subscription_requests.add(sender(element))
        elif kind[0] != "presence" and kind != ("iq", "set"):
            super().handle(element)

    async def _until(self, condition: Callable[[], object], failure: Callable[[], str]) -> None:
        """Reads the stream without blocking the SIP user agents, which share the event loop."""

        def holds() -> object:
            while not self.close_reason and self.poll():
                pass
            return condition()

        await until(holds, failure)

    def round_trip(self) -> None:
        """Requests the roster, and so waits until the server has processed the stanzas sent so far."""
        self.get("<query xmlns='jabber:iq:roster'/>")

    def set_state(self, state: str) -> None:
        """`state` is `available`, `unavailable`, or the text of a `<show/>` element."""
        plain = {"available": "<presence/>", "unavailable": "<presence type='unavailable'/>"}
        self.send(plain.get(state, f"<presence><show>{state}</show></presence>"))

    async def next_message(self) -> Element:
        await self._until(lambda: self.inbox, lambda: f"{self.jid} received no message")
        return self.inbox.pop(0)

    def subscribe(self, contact: str) -> None:
        self.send(f"<presence to='{contact}' type='subscribe'/>")

    async def is_asked_by(self, contact: str) -> None:
        await self._until(lambda: contact in self.subscription_requests, lambda: f"no request from {contact}")

    async def approve(self, contact: str) -> None:
        await self.is_asked_by(contact)
        self.send(f"<presence to='{contact}' type='subscribed'/>")

    async def has_subscription(self, contact: str, expected: str) -> None:
        await self._until(lambda: self.subscriptions.get(contact) == expected, lambda: f"roster: {self.subscriptions}")

    def presences(self, contact: str) -> list[Element]:
        return [presence for presence in self.devices.values() if sender(presence) == contact]

    async def sees(self, contact: str, state: str) -> None:
        """Waits until the contact has one device in this state, or none if the state is `unavailable`."""
        expected = [] if state == "unavailable" else [state]
        await self._until(
            lambda: [presence.findtext("{*}show", "available") for presence in self.presences(contact)] == expected,
            lambda: f"{contact} is not {state}: {list(map(text, self.presences(contact)))}",
        )
