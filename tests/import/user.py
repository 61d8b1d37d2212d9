"""A user's session, with the requests that the scenario needs."""

from pykit.client import PUBSUB, Client, checked
from servers import Server

PASSWORD = "pässword"


class User(Client):
    def __init__(self, server: Server, jid: str, password: str = PASSWORD, register: bool = False):
        """Logs in with the resource `phone`, and sends no presence."""
        super().__init__(server.ports["c2s"], jid)
        if register:
            self.register(f"<username>{self.user}</username><password>{password}</password>")
        self.log_in(password, "phone")
        assert self.salt, f"the server offers no SCRAM: {self.mechanisms}"

    def register(self, fields: str) -> None:
        self.set(f"<query xmlns='jabber:iq:register'>{fields}</query>")

    def pubsub(self, request: str, to: str = "", namespace: str = "") -> None:
        self.set(f"<pubsub xmlns='{PUBSUB}{namespace}'>{request}</pubsub>", to)

    def go_online(self) -> None:
        self.get("<query xmlns='jabber:iq:roster'/>")
        self.send("<presence/>")
        self.receive("presence", f'from="{self.full_jid}"')

    def write(self, to: str, body: str, payload: str = "", kind: str = "chat") -> None:
        """Sends a message, and waits until the server has processed it."""
        identifier = self.message(to, body, payload, kind)
        if kind == "groupchat":
            checked(self.receive("message", identifier))
        self.ping()
