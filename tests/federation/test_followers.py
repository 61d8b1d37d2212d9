"""MUC/Sub and push notifications for rooms on another server."""

import asyncio
import signal

from people import Meeting, Person
from slixmpp.exceptions import IqError
from slixmpp.xmlstream import ET
from slixmpp.xmlstream.handler import Callback
from slixmpp.xmlstream.matcher import MatchXPath
from stage import LOOPBACK, PATIENCE, Rookery

MESSAGES = "urn:xmpp:mucsub:nodes:messages"
PUBSUB = "http://jabber.org/protocol/pubsub"
MAM = "urn:xmpp:mam:2"
BODY = ".//{jabber:client}body"


class App(Person):
    """A client that collects MUC/Sub wrappers, archive results, and the notifications of a push service."""

    def __init__(self, name: str, server: Rookery):
        super().__init__(name, server)
        self.wrappers = self.collect(f"message/{{{PUBSUB}#event}}event")
        self.results = self.collect(f"message/{{{MAM}}}result")
        self.pushes = self.collect(f"iq/{{{PUBSUB}}}pubsub")

    def collect(self, path: str) -> asyncio.Queue:
        queue = asyncio.Queue()
        self.register_handler(Callback(path, MatchXPath("{jabber:client}" + path), queue.put_nowait))
        return queue

    async def request(self, to: str | None, payload: str) -> None:
        await self.make_iq_set(ET.fromstring(payload), ito=to).send(timeout=PATIENCE)

    async def subscribe(self, room: str) -> None:
        event = f"<event node='{MESSAGES}'/>"
        await self.request(
            room, f"<subscribe xmlns='urn:xmpp:mucsub:0' nick='{self.boundjid.user}'>{event}</subscribe>"
        )

    async def enable_push(self, service: Person) -> None:
        await self.request(None, f"<enable xmlns='urn:xmpp:push:0' jid='{service.boundjid}' node='phone'/>")

    async def next_text(self) -> str | None:
        return (await asyncio.wait_for(self.wrappers.get(), PATIENCE)).xml.findtext(BODY)

    async def next_push(self) -> str:
        push = await asyncio.wait_for(self.pushes.get(), PATIENCE)
        return push["from"].bare


class Followers(Meeting):
    async def app(self, name: str, server: Rookery) -> App:
        app = await App(name, server).enter()
        self.people.append(app)
        return app

    async def asyncSetUp(self):
        await super().asyncSetUp()
        self.capulet, self.montague, names, authority = self.two_servers()
        self.capulet.set_up(names, authority, ["juliet"], LOOPBACK)
        self.montague.set_up(names, authority, ["romeo", "service"], LOOPBACK)
        self.juliet = await self.app("juliet", self.capulet)
        self.service = await self.app("service", self.montague)

    async def test_a_subscriber_on_another_server_reads_writes_and_is_woken_until_it_is_banned(self):
        room = "hall@conference.capulet.example"
        juliet, romeo = self.juliet, await self.app("romeo", self.montague)
        await juliet.subscribe(room)
        await romeo.subscribe(room)
        await romeo.enable_push(self.service)
        for sender, text in ((juliet, "one"), (romeo, "two")):
            sender.send_message(room, text, mtype="groupchat")
            self.assertEqual([await juliet.next_text(), await romeo.next_text()], [text, text])
        await romeo.disconnect()

        typing = juliet.make_message(room, mtype="groupchat")
        typing.append(ET.fromstring("<composing xmlns='http://jabber.org/protocol/chatstates'/>"))
        typing.send()
        juliet.send_message(room, "three", mtype="groupchat")
        self.assertEqual(await self.service.next_push(), "romeo@montague.example")
        romeo = await self.app("romeo", self.montague)
        self.assertEqual(await romeo.next_text(), "three")
        await romeo.request(None, f"<query xmlns='{MAM}'/>")
        archived = [romeo.results.get_nowait().xml.findtext(BODY) for _ in range(romeo.results.qsize())]
        self.assertEqual(archived, ["one", "two", "three"])

        await juliet["xep_0045"].set_affiliation(room, "outcast", jid=romeo.boundjid.bare)
        juliet.send_message(room, "secret", mtype="groupchat")
        await juliet["xep_0045"].set_affiliation(room, "none", jid=romeo.boundjid.bare)
        await romeo.subscribe(room)
        juliet.send_message(room, "four", mtype="groupchat")
        self.assertEqual(await romeo.next_text(), "four")

    async def test_another_server_archives_only_what_the_room_archives_xep0334_s4_1(self):
        room = "hall@conference.capulet.example"
        juliet, romeo = self.juliet, await self.app("romeo", self.montague)
        await juliet.subscribe(room)
        await romeo.subscribe(room)
        juliet.send_message(room, "kept", mtype="groupchat")
        form = "<x xmlns='jabber:x:data' type='submit'><field var='mam'><value>0</value></field></x>"
        await juliet.request(room, f"<query xmlns='http://jabber.org/protocol/muc#owner'>{form}</query>")
        juliet.send_message(room, "passing", mtype="groupchat")
        self.assertEqual([await romeo.next_text(), await romeo.next_text()], ["kept", "passing"])
        await romeo.request(None, f"<query xmlns='{MAM}'/>")
        self.assertEqual(
            [romeo.results.get_nowait().xml.findtext(BODY) for _ in range(romeo.results.qsize())], ["kept"]
        )

    async def test_a_subscription_ends_with_its_account_on_another_server(self):
        room = "hall@conference.capulet.example"
        juliet, romeo = self.juliet, await self.app("romeo", self.montague)
        await juliet.subscribe(room)
        await romeo.subscribe(room)
        await romeo.disconnect()
        self.montague.ctl("user", "delete", romeo.boundjid.bare)
        juliet.send_message(room, "anybody there?", mtype="groupchat")
        query = ET.fromstring("<subscriptions xmlns='urn:xmpp:mucsub:0'/>")
        async with asyncio.timeout(PATIENCE):
            while len((await juliet.make_iq_get(ito=room).append(query).send(timeout=PATIENCE)).xml[0]) != 1:
                await asyncio.sleep(0.05)

    async def test_a_phone_is_woken_when_its_session_expires_in_a_room_on_another_server_xep0357_s7(self):
        romeo = await self.app("romeo", self.montague)
        await romeo.enable_push(self.service)
        room = await self.meet(self.juliet, romeo)
        romeo.send_raw("<enable xmlns='urn:xmpp:sm:3' resume='true' max='1'/>")
        await romeo.get_roster()
        romeo.abort()
        await self.juliet.miss(f"{room}/guest")
        self.assertEqual(await self.service.next_push(), "romeo@montague.example")


class Backlog(Meeting):
    """montague.example takes the messages of a room slowly, or not at all."""

    ROOM = "hall@conference.capulet.example"

    async def subscribe(self, count: int, sender_settings: str = "") -> list[App]:
        self.capulet, self.montague, names, authority = self.two_servers()
        users = [f"user{number}" for number in range(count)]
        self.capulet.set_up(names, authority, ["juliet"], f"{LOOPBACK}\n{sender_settings}")
        self.montague.set_up(names, authority, users, LOOPBACK)
        self.juliet = await App("juliet", self.capulet).enter()
        subscribers = [await App(it, self.montague).enter() for it in users]
        self.people += [self.juliet, *subscribers]
        for it in self.people:
            await it.subscribe(self.ROOM)
        return subscribers

    async def say(self, numbers: range) -> None:
        for number in numbers:
            self.juliet.send_message(self.ROOM, str(number), mtype="groupchat")
        for _ in numbers:
            await self.juliet.next_text()

    async def assert_hears(self, subscriber: App, numbers: range) -> None:
        self.assertEqual([await subscriber.next_text() for _ in numbers], list(map(str, numbers)))

    async def until_behind(self, count: int) -> None:
        async with asyncio.timeout(PATIENCE):
            while self.capulet.metric("rookery_muc_remote_subscribers_behind") != count:
                await asyncio.sleep(0.05)

    async def test_a_burst_beyond_the_federation_queue_arrives_once_and_in_order(self):
        subscribers = await self.subscribe(20, "queue_stanzas = 1500")
        self.montague.child.send_signal(signal.SIGSTOP)
        await self.say(range(200))
        self.montague.child.send_signal(signal.SIGCONT)
        await self.say(range(200, 220))
        for it in subscribers:
            await self.assert_hears(it, range(220))
        await self.until_behind(0)
        await self.say(range(1))
        for it in subscribers:
            await self.assert_hears(it, range(1))

    async def test_bounced_messages_survive_a_restart_and_reach_only_those_who_may_still_read(self):
        _, banned = await self.subscribe(2)
        await self.montague.stop()
        # A server that was reachable is retried for a minute before stanzas bounce.
        await self.capulet.stop()
        self.capulet.start()
        self.juliet = await App("juliet", self.capulet).enter()
        await self.say(range(30))
        await self.until_behind(2)
        for affiliation in ("outcast", "none"):
            await self.juliet["xep_0045"].set_affiliation(self.ROOM, affiliation, jid=banned.boundjid.bare)
        await self.capulet.stop()
        self.montague.start()
        self.capulet.start()
        self.people = [await App(it, self.montague).enter() for it in ("user0", "user1")]
        await self.assert_hears(self.people[0], range(30))
        await self.until_behind(0)
        await self.people[1].request(None, f"<query xmlns='{MAM}'/>")
        self.assertEqual(self.people[1].results.qsize(), 0)


class LargeAnswers(Meeting):
    async def test_a_result_that_exceeds_the_queue_becomes_an_error_rfc6120_s8_2_3(self):
        capulet, montague, names, authority = self.two_servers()
        capulet.set_up(names, authority, ["juliet"], LOOPBACK)
        montague.set_up(names, authority, ["romeo"], f"{LOOPBACK}\nqueue_bytes = 100000")
        juliet, romeo = await self.person("juliet", capulet), await self.person("romeo", montague)
        card = ET.fromstring(f"<vCard xmlns='vcard-temp'><DESC>{'x' * 60000}</DESC></vCard>")
        await romeo.make_iq_set(card).send(timeout=PATIENCE)
        # The results wait in the queue until the stream in the other direction is open.
        requests = [juliet.make_iq_get(ito=romeo.boundjid.bare) for _ in range(8)]
        sent = [it.append(ET.fromstring("<vCard xmlns='vcard-temp'/>")).send(timeout=PATIENCE) for it in requests]
        answers = await asyncio.gather(*sent, return_exceptions=True)
        kinds = {it.condition if isinstance(it, IqError) else type(it).__name__ for it in answers}
        self.assertLessEqual(kinds, {"Iq", "resource-constraint"})
