"""People on the servers, and what they do with each other."""

import asyncio
import ssl
import unittest

import slixmpp
from slixmpp.plugins.xep_0084.stanza import MetaData

from names import NameServer, with_services
from pykit.ports import free_port
from stage import PASSWORD, PATIENCE, Authority, Rookery, Server, begin


class Person(slixmpp.ClientXMPP):
    """Somebody who is logged in, and agrees to whoever wants to see him."""

    def __init__(self, name: str, server: Server):
        # The default context would load all authorities of the system.
        super().__init__(f"{name}@{server.domain}/test", PASSWORD, ssl_context=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
        self.heard, self.seen, self.missed = asyncio.Queue(), asyncio.Queue(), asyncio.Queue()
        self.ssl_context.check_hostname = False
        self.ssl_context.verify_mode = ssl.CERT_NONE
        self.add_event_handler("message", self.heard.put_nowait)
        self.add_event_handler("presence_available", self.seen.put_nowait)
        for event in ("presence_unavailable", "groupchat_presence"):
            self.add_event_handler(event, lambda presence: presence["type"] == "unavailable" and self.missed.put_nowait(presence))
        self.register_plugin("xep_0045")
        self.port = server.clients

    async def enter(self) -> "Person":
        begun = self.wait_until("session_start", PATIENCE)
        self.connect("127.0.0.1", self.port)
        await begun
        self.send_presence()
        await self.get_roster()
        return self

    async def hear(self, kind: str | None = None):
        """The next message, or the next one of this type."""
        while True:
            message = await asyncio.wait_for(self.heard.get(), PATIENCE)
            if kind in (None, message["type"]):
                return message

    async def see(self, who: str) -> None:
        while (await asyncio.wait_for(self.seen.get(), PATIENCE))["from"].bare != who:
            pass

    async def miss(self, who: str) -> None:
        """Waits until a session or an occupant is unavailable."""
        while (await asyncio.wait_for(self.missed.get(), PATIENCE))["from"].full != who:
            pass

    async def lose(self, contact: str) -> None:
        """Waits until there is no subscription with a contact."""
        async with asyncio.timeout(PATIENCE):
            while self.client_roster[contact]["subscription"] != "none":
                await asyncio.sleep(0.05)


class Meeting(unittest.IsolatedAsyncioTestCase):
    """A test with people. They leave when it ends."""

    async def asyncSetUp(self):
        # unittest turns on the debug mode, which records a stack trace for every callback.
        asyncio.get_running_loop().set_debug(False)
        self.people = []

    async def asyncTearDown(self):
        for person in self.people:
            await person.disconnect()

    def two_servers(self) -> tuple[Rookery, Rookery, list[str], Authority]:
        """capulet.example and montague.example, not started yet, with their name server and an authority. They end with the test."""
        path, authority = begin(self.addCleanup)
        capulet, montague = (Rookery(f"{name}.example", path) for name in ("capulet", "montague"))
        names = NameServer("127.0.0.1", 0, with_services(capulet, montague))
        for end in (names.close, capulet.kill, montague.kill):
            self.addCleanup(end)
        return capulet, montague, [names.address], authority

    async def person(self, name: str, server: Server) -> Person:
        person = await Person(name, server).enter()
        self.people.append(person)
        return person

    async def talk(self, one: Person, other: Person):
        """Both ways, in order; and each sees the other."""
        for sender, recipient in ((one, other), (other, one)):
            for number in range(100):
                sender.send_message(recipient.boundjid.bare, str(number))
            heard = [(await recipient.hear())["body"] for _ in range(100)]
            self.assertEqual(heard, [str(number) for number in range(100)])
        await self.befriend(one, other)

    async def befriend(self, one: Person, other: Person):
        one.send_presence_subscription(other.boundjid.bare)
        await one.see(other.boundjid.bare)
        await other.see(one.boundjid.bare)

    async def show_avatars(self, one: Person, other: Person):
        """Two contacts publish one each, and each is told of the other's (XEP-0084)."""
        told = {}
        for person in (one, other):
            person.register_plugin("xep_0084")
            person["xep_0163"].register_pep("avatar_metadata", MetaData)
            told[person] = asyncio.Queue()
            person.add_event_handler("avatar_metadata_publish", told[person].put_nowait)
            await person["xep_0115"].update_caps(broadcast=False)
            person.send_presence()
        for owner, contact in ((one, other), (other, one)):
            await owner["xep_0084"].publish_avatar_metadata({"id": owner.boundjid.user, "type": "image/png", "bytes": 1})
            while (event := await asyncio.wait_for(told[contact].get(), PATIENCE))["from"].bare != owner.boundjid.bare:
                pass
            self.assertEqual(event["pubsub_event"]["items"]["item"]["id"], owner.boundjid.user)

    async def get_avatar_at_login(self, owner: Person, contact: Person, server: Server):
        """A contact who was away gets the avatar that was published meanwhile (XEP-0163 §4.3.3)."""
        await contact.disconnect()
        await owner.miss(contact.boundjid.full)
        await owner["xep_0084"].publish_avatar_metadata({"id": "meanwhile", "type": "image/png", "bytes": 1})
        contact, told = Person(contact.boundjid.user, server), asyncio.Queue()
        self.people.append(contact)
        contact.register_plugin("xep_0084")
        contact.add_event_handler("avatar_metadata_publish", told.put_nowait)
        await contact.enter()
        contact["xep_0163"].register_pep("avatar_metadata", MetaData)
        await contact["xep_0115"].update_caps(broadcast=False)
        contact.send_presence()
        while (event := await asyncio.wait_for(told.get(), PATIENCE))["from"].bare != owner.boundjid.bare:
            pass
        self.assertEqual(event["pubsub_event"]["items"]["item"]["id"], "meanwhile")

    async def meet(self, host: Person, guest: Person) -> str:
        """In a room of the host's server, which this gives."""
        room = f"orchard{free_port()}@conference.{host.boundjid.domain}"
        await host["xep_0045"].join_muc_wait(room, "host", timeout=20)
        await host["xep_0045"].set_room_config(room, await host["xep_0045"].get_room_config(room))
        await guest["xep_0045"].join_muc_wait(room, "guest", timeout=20)
        guest.send_message(room, "good night", mtype="groupchat")
        for person in (host, guest):
            while (message := await person.hear("groupchat"))["body"] != "good night":
                pass
            self.assertEqual(message["from"], f"{room}/guest")
        return room
