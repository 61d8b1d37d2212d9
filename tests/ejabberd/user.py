"""A user's session, which can wait until the room has processed its stanzas."""

import time
from contextlib import suppress
from xml.etree.ElementTree import Element

from pykit.client import Client
from pykit.processes import TIMEOUT
from pykit.stream import STREAM_END, name

from ejabberd.servers import HOST, PASSWORD, ROOM, Server

SYNC_RETRY_SECONDS = 0.5


class User(Client):
    has_ended = False
    syncs = answered_syncs = 0

    def __init__(self, server: Server, user: str, resource: str = "phone"):
        """Logs in, and sends no presence."""
        super().__init__(server.ports["c2s_tls"], f"{user}@{HOST}", server.tls)
        self.log_in(PASSWORD, resource, "PLAIN")

    def send(self, xml: str) -> None:
        # The server may have ended the session. The next read finds its stream error.
        with suppress(OSError):
            if not self.has_ended:
                super().send(xml)

    def handle(self, element: Element) -> None:
        identifier = element.get("id", "")
        if identifier.startswith("sync-"):
            self.answered_syncs = max(self.answered_syncs, int(identifier.removeprefix("sync-")))
            return
        if name(element) == "iq" and element.get("type") == "set":
            self.send(f"<iq type='result' id='{identifier}' to='{element.get('from', HOST)}'/>")
        super().handle(element)

    def sync(self) -> None:
        """Makes a round trip through the room. Retries, because ejabberd drops requests to a room that is closing."""
        self.syncs += 1
        deadline = time.monotonic() + TIMEOUT
        while self._awaits_sync():
            assert time.monotonic() < deadline, "the room does not answer"
            query = "<query xmlns='http://jabber.org/protocol/disco#items'/>"
            self.send(f"<iq type='get' id='sync-{self.syncs}' to='{ROOM}'>{query}</iq>")
            while self._awaits_sync() and self.poll(SYNC_RETRY_SECONDS):
                pass

    def _awaits_sync(self) -> bool:
        return not self.close_reason and self.answered_syncs < self.syncs

    def end_stream(self) -> None:
        self.send(STREAM_END)
        self.has_ended = True
