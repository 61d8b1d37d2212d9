"""An XMPP client that records the messages and the presence that it receives."""

import ssl
from collections import deque
from typing import Any

import slixmpp
from pykit.processes import TIMEOUT, until
from servers import PASSWORD, Rookery
from slixmpp.xmlstream.handler import Callback
from slixmpp.xmlstream.matcher import MatchXPath


class XmppUser:
    def __init__(self, jid: str, resource: str):
        self.jid, self.name = jid, jid.partition("@")[0]
        self.inbox: deque[Any] = deque()
        self.subscription_requests: set[str] = set()
        #: The last presence of each available device, by full JID.
        self.devices: dict[Any, Any] = {}
        # The default context would load all authorities of the system.
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.client = slixmpp.ClientXMPP(f"{jid}/{resource}", PASSWORD, ssl_context=tls)
        self.client.enable_direct_tls = False
        self.client.auto_authorize, self.client.auto_subscribe = None, False
        # slixmpp's `message` event omits messages without a body.
        self.client.register_handler(Callback("inbox", MatchXPath("{jabber:client}message"), self.inbox.append))
        self.client.add_event_handler("presence", self.record_presence)

    def record_presence(self, presence: Any) -> None:
        kind = presence.xml.get("type")
        if kind is None:
            self.devices[presence["from"]] = presence
        elif kind == "unavailable":
            self.devices.pop(presence["from"], None)
        elif kind == "subscribe":
            self.subscription_requests.add(presence["from"].bare)

    async def log_in(self, server: Rookery) -> None:
        self.client.ssl_context.load_verify_locations(server.authority.certificate)
        self.client.connect("127.0.0.1", server.c2s_port)
        await self.client.wait_until("session_start", TIMEOUT)
        await self.client.get_roster(timeout=TIMEOUT)
        self.set_state("available")
        await self.round_trip()

    async def log_out(self) -> None:
        self.client.cancel_connection_attempt()
        await self.client.disconnect()

    async def request(self, kind: str, payload: str) -> None:
        """Sends an IQ to the user's account, and waits for its result."""
        iq = self.client.make_iq(id=self.client.new_id(), itype=kind)
        iq.append(slixmpp.ET.fromstring(payload))
        await iq.send(timeout=TIMEOUT)

    async def round_trip(self) -> None:
        """Waits until the server has processed the stanzas sent so far."""
        await self.request("get", "<query xmlns='jabber:iq:roster'/>")

    def set_state(self, state: str) -> None:
        """`state` is `available`, `unavailable`, or the text of a `<show/>` element."""
        self.client.send_presence(ptype=state)

    def send(self, to: str, text: str, thread: str | None = None) -> str:
        """Sends a chat message, and returns its id."""
        message = self.client.make_message(to, text, mtype="chat")
        if thread:
            message["thread"] = thread
        message.send()
        return str(message["id"])

    async def receive(self) -> Any:
        """The next message stanza, of any type."""
        await until(lambda: self.inbox, lambda: f"{self.jid} received no message")
        return self.inbox.popleft()

    def subscribe(self, contact: str) -> None:
        self.client.send_presence(pto=contact, ptype="subscribe")

    async def is_asked_by(self, contact: str) -> None:
        await until(lambda: contact in self.subscription_requests, lambda: f"no subscription request from {contact}")

    async def approve(self, contact: str) -> None:
        await self.is_asked_by(contact)
        self.client.send_presence(pto=contact, ptype="subscribed")

    async def has_subscription(self, contact: str, expected: str) -> None:
        item = self.client.client_roster[contact]
        await until(lambda: item["subscription"] == expected, lambda: f"the roster has {item}, not {expected}")

    def presences(self, contact: str) -> list[Any]:
        return [presence for device, presence in self.devices.items() if device.bare == contact]

    async def sees(self, contact: str, state: str) -> None:
        """Waits until the contact has one device in this state, or none if the state is `unavailable`."""
        expected = [] if state == "unavailable" else [state]
        await until(
            lambda: [presence["type"] for presence in self.presences(contact)] == expected,
            lambda: f"{contact} is not {state}: {self.presences(contact)}",
        )
