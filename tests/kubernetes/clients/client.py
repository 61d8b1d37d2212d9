"""A client that sends numbered messages, reconnects, and resumes its stream (XEP-0198)."""

import asyncio
import time
from collections import deque
from dataclasses import dataclass
from xml.etree.ElementTree import Element

from clients.ledger import Ledger
from clients.stream import Endpoint, Stream, StreamError, local_name

SM = "xmlns='urn:xmpp:sm:3'"
SEND_INTERVAL = 0.25
RECONNECT_DELAY = 0.25


@dataclass(frozen=True)
class Unacknowledged:
    xml: str
    message: int | None


class Client:
    """Logs in as `user<index>`. Message ids start with `prefix`, which sets them apart from those of earlier loads."""

    def __init__(self, index: int, recipient: int, endpoint: Endpoint, ledger: Ledger, prefix: str) -> None:
        self._index = index
        self._recipient = f"user{recipient}@{endpoint.domain}"
        self._endpoint = endpoint
        self._ledger = ledger
        self._prefix = prefix
        self._resumption_id: str | None = None
        self._received = 0
        self._acknowledged = 0
        self._unacknowledged: deque[Unacknowledged] = deque()

    async def run(self) -> None:
        """Runs until it is cancelled, and then ends the session."""
        while True:
            stream = None
            try:
                stream = await Stream.log_in(self._endpoint, f"user{self._index}")
                if not await self._resume(stream):
                    await self._start_session(stream)
                await self._exchange(stream)
            except (OSError, StreamError) as error:
                self._ledger.tally.disconnects[str(error) or type(error).__name__] += 1
                if stream:
                    stream.abort()
            except asyncio.CancelledError:
                if stream:
                    stream.send(f"<a {SM} h='{self._received}'/>")
                    stream.close()
                raise
            await asyncio.sleep(RECONNECT_DELAY)

    async def _resume(self, stream: Stream) -> bool:
        if self._resumption_id is None:
            return False
        stream.send(f"<resume {SM} previd='{self._resumption_id}' h='{self._received}'/>")
        answer = await stream.receive()
        if "h" in answer.attrib:
            self._acknowledge(int(answer.attrib["h"]))
        if local_name(answer) != "resumed":
            self._resumption_id = None
            self._ledger.tally.failed_resumptions += 1
            reason = " ".join(local_name(child) for child in answer)
            now = time.strftime("%H:%M:%S", time.gmtime())
            self._ledger.tally.anomalies.append(f"user{self._index} could not resume at {now}: {reason}")
            return False
        self._ledger.tally.resumed += 1
        for stanza in self._unacknowledged:
            stream.send(stanza.xml)
        return True

    async def _start_session(self, stream: Stream) -> None:
        await stream.bind("load")
        stream.send(f"<enable {SM} resume='true'/>")
        self._resumption_id = (await stream.expect("enabled")).attrib["id"]
        self._received = self._acknowledged = 0
        # The old session's messages are not sent again. Every duplicate is therefore the server's.
        self._unacknowledged.clear()
        self._send(stream, "<presence/>", None)

    async def _exchange(self, stream: Stream) -> None:
        sender = asyncio.create_task(self._send_messages(stream))
        try:
            while True:
                self._handle(stream, await stream.receive())
        finally:
            sender.cancel()

    async def _send_messages(self, stream: Stream) -> None:
        while True:
            number = self._ledger.sent(self._index, time.time())
            attributes = f"type='chat' id='{self._prefix}{number}' to='{self._recipient}'"
            self._send(stream, f"<message {attributes}><body>{number}</body></message>", number)
            await asyncio.sleep(SEND_INTERVAL)

    def _send(self, stream: Stream, xml: str, message: int | None) -> None:
        self._unacknowledged.append(Unacknowledged(xml, message))
        stream.send(f"{xml}<r {SM}/>")

    def _handle(self, stream: Stream, element: Element) -> None:
        match local_name(element):
            case "a":
                self._acknowledge(int(element.attrib["h"]))
            case "r":
                stream.send(f"<a {SM} h='{self._received}'/>")
            case "message":
                self._received += 1
                self._record(element)
            case "iq" | "presence":
                self._received += 1

    def _acknowledge(self, count: int) -> None:
        while self._acknowledged < count:
            self._acknowledged += 1
            if (message := self._unacknowledged.popleft().message) is not None:
                self._ledger.acknowledged(message)

    def _record(self, message: Element) -> None:
        if not message.get("id", "").startswith(self._prefix):
            return
        number = int(message.attrib["id"].removeprefix(self._prefix))
        if message.get("type") == "error":
            self._ledger.bounced(number, " ".join(map(local_name, message.iterfind("{jabber:client}error/*"))))
        else:
            stanza_id = message.find("{urn:xmpp:sid:0}stanza-id")
            self._ledger.delivered(number, None if stanza_id is None else stanza_id.get("id"), time.time())
