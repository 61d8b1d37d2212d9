"""The webhook check of stanzas from Prosody and from a scripted peer."""

import asyncio
import base64
import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from certificates import Office, Wanted
from names import NameServer, with_services
from others import NAMES
from peer import Peer, call, presenting
from people import Meeting
from spam_stage import Publisher, condition, refusal, until
from stage import LOOPBACK, PATIENCE, Rookery, begin

OURS, THEIRS, SM = "capulet.example", "montague.example", "urn:xmpp:sm:3"
TYBALT = f"tybalt@{THEIRS}"
SETTINGS = """
{loopback}
in_flight_stanzas = 100
[[host]]
name = "second.example"
contact.abuse = ["xmpp:abuse@second.example"]
[features.strangers]
messages = "{strangers}"
[webhooks]
secret = "whsec_{secret}"
[webhooks.check]
url = "http://127.0.0.1:{port}/"
incoming = true
bodies = true
timeout_milliseconds = 3000
on_failure = "refuse"
"""


class CheckService(ThreadingHTTPServer):
    """Refuses checks with the word "spam", and holds those with "slow" until `is_open` is set."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.checks, self.is_open = [], threading.Event()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def of(self, sender: str) -> list[dict]:
        return [it for it in self.checks if it["from"].startswith(sender)]


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        checks = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["events"]
        self.server.checks += [it["data"] for it in checks]
        if any("slow" in it["data"]["xml"] for it in checks):
            self.server.is_open.wait(PATIENCE)
        answer = json.dumps({"refuse": [{"id": it["id"]} for it in checks if "spam" in it["data"]["xml"]]}).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer)

    def log_message(self, *_):
        pass


class Checked(Meeting):
    strangers = "accept"

    @classmethod
    def setUpClass(cls):
        path, authority = begin(cls.addClassCleanup)
        cls.capulet, cls.montague = Rookery(OURS, path), Publisher(THEIRS, path)
        cls.service, cls.office = CheckService(), Office(authority, path)
        places = with_services(cls.capulet, cls.montague) | {"second.example": cls.capulet.servers}
        cls.names = names = NameServer(NAMES, 53, places)
        for end in (names.close, cls.service.shutdown, cls.capulet.kill, cls.montague.kill):
            cls.addClassCleanup(end)
        cls.montague.set_up(authority, ["romeo", "tybalt"])
        secret, port = base64.b64encode(bytes(32)).decode(), cls.service.server_port
        settings = SETTINGS.format(loopback=LOOPBACK, strangers=cls.strangers, secret=secret, port=port)
        cls.capulet.set_up([names.address], authority, ["juliet", "nurse", "paris", "peter"], settings)

    def setUp(self):
        self.service.checks.clear()
        self.service.is_open.clear()
        self.addCleanup(self.service.is_open.set)

    async def connect(self):
        context = presenting(self.office.issue("peer.example", Wanted(("peer.example",))), self.office.key, False)
        stream, _ = await call(self.capulet.servers, "peer.example", OURS, context)
        self.addCleanup(stream.writer.close)
        await stream.authenticate("peer.example", OURS)
        return stream

    async def until_held(self, count):
        async def held():
            return self.capulet.metric("rookery_s2s_check_queue_stanzas")

        await until(held, count)


def message(sender: str, body: object) -> str:
    return f"<message type='chat' from='{sender}@peer.example' to='peter@{OURS}'><body>{body}</body></message>"


class Incoming(Checked):
    async def test_all_text_of_a_stranger_and_a_bare_request_are_checked(self):
        juliet, tybalt = await self.person("juliet", self.capulet), await self.person("tybalt", self.montague)
        juliet.roster.auto_authorize = None
        to = f"to='juliet@{OURS}'"
        tybalt.send_raw(
            f"<presence {to}><status>spam</status></presence>"
            f"<presence {to} type='subscribe'/>"
            f"<message {to}><x xmlns='jabber:x:conference' jid='a@b' reason='spam'/></message>"
            f"<message {to} type='chat'><body>spam</body></message>"
            f"<message {to} type='chat'><body>hello</body></message>"
        )
        self.assertEqual((await juliet.hear())["body"], "hello")
        self.assertEqual(condition(await tybalt.hear("error")), "policy-violation")
        checks = self.service.of(TYBALT)
        self.assertEqual([(it["stranger"], it["address"]) for it in checks], [("true", "127.0.0.1")] * 5)
        seen = [juliet.seen.get_nowait()["from"].bare for _ in range(juliet.seen.qsize())]
        self.assertNotIn(TYBALT, seen)

    async def test_contacts_gateways_and_the_abuse_address_are_not_checked(self):
        nurse, paris = [await self.person(name, self.capulet) for name in ("nurse", "paris")]
        tybalt = await self.person("tybalt", self.montague)
        for person, contact in ((nurse, TYBALT), (paris, THEIRS)):
            await person.update_roster(contact)
            tybalt.send_message(person.boundjid.bare, "spam", mtype="chat")
            self.assertEqual((await person.hear())["body"], "spam")
        for name, error in (("abuse", "service-unavailable"), ("other", "policy-violation")):
            tybalt.send_message(f"{name}@second.example", "spam", mtype="chat")
            self.assertEqual(condition(await tybalt.hear("error")), error)
        messages = [it["to"] for it in self.service.of(TYBALT) if "message_type" in it]
        self.assertEqual(messages, ["other@second.example"])

    async def test_the_nicknames_and_messages_of_remote_occupants_are_checked(self):
        juliet, tybalt = await self.person("juliet", self.capulet), await self.person("tybalt", self.montague)
        room = await self.meet(juliet, tybalt)
        tybalt.send_raw(
            f"<presence to='{room}/spam'/>"
            f"<iq type='set' id='s' to='{room}'><subscribe xmlns='urn:xmpp:mucsub:0' nick='spam'/></iq>"
        )
        for body in ("spam", "last"):
            tybalt.send_message(room, body, mtype="groupchat")
        last = await juliet.hear("groupchat")
        self.assertEqual((last["from"], last["body"]), (f"{room}/guest", "last"))
        self.assertEqual(condition(await tybalt.hear("error")), "policy-violation")
        checks = [it for it in self.service.of(TYBALT) if it["to"].startswith(room)]
        self.assertEqual((checks[0]["to"], sum("spam" in it["xml"] for it in checks)), (f"{room}/guest", 3))
        tybalt.send_presence(pto=f"{room}/guest", ptype="unavailable", pstatus="spam")
        self.assertEqual((await asyncio.wait_for(juliet.missed.get(), PATIENCE))["status"], "")

    async def test_of_a_remote_room_only_invitations_are_checked(self):
        juliet, nurse = [await self.person(name, self.capulet) for name in ("juliet", "nurse")]
        romeo = await self.person("romeo", self.montague)
        room = await self.meet(romeo, juliet)
        for to, kind in ((room, "groupchat"), (f"{room}/guest", "chat")):
            romeo.send_message(to, "spam", mtype=kind)
            self.assertEqual((await juliet.hear(kind))["body"], "spam")
        self.assertEqual(self.service.of(room), [])
        for reason in ("spam", "welcome"):
            romeo["xep_0045"].invite(room, nurse.boundjid.bare, reason)
        self.assertIn("welcome", str(await nurse.hear()))
        self.assertEqual(len(self.service.of(room)), 2)

    async def test_nothing_that_a_remote_room_may_have_delivered_bounces(self):
        peer = Peer(presenting(self.office.issue("peer.example", Wanted(("peer.example",))), self.office.key, True))
        self.addCleanup(peer.close)
        await peer.listen()
        self.names.place("peer.example", peer.port)
        stream, ends = await self.connect(), f"from='room@peer.example/spam' to='peter@{OURS}'"
        stream.say(
            f"<message {ends}><x xmlns='http://jabber.org/protocol/muc#user'><invite/></x></message>"
            f"<message {ends}><event xmlns='http://jabber.org/protocol/pubsub#event'/><body>a</body></message>"
            f"<presence {ends}><status>a</status></presence>"
            f"<presence {ends} type='subscribe' id='last'/>"
        )
        self.assertEqual((await peer.hear()).get("id"), "last")
        self.assertEqual(len(self.service.of("room@peer.example")), 4)

    async def test_a_slow_check_holds_only_its_sender_and_the_acknowledgement_xep0198_s4(self):
        peter, stream = await self.person("peter", self.capulet), await self.connect()
        stream.say(f"<enable xmlns='{SM}'/>")
        await stream.hear()
        bodies = ["slow", *map(str, range(50))]
        stream.say("".join(message("a", it) for it in bodies) + message("b", "other") + f"<r xmlns='{SM}'/>")
        acknowledged = asyncio.create_task(stream.hear())
        self.assertEqual((await peter.hear())["body"], "other")
        await asyncio.sleep(0.2)
        self.assertFalse(acknowledged.done())
        self.service.is_open.set()
        self.assertEqual([(await peter.hear())["body"] for _ in bodies], bodies)
        self.assertEqual((await acknowledged).get("h"), "52")

    async def test_a_flood_waits_in_its_socket_and_loses_nothing(self):
        peter, stream = await self.person("peter", self.capulet), await self.connect()
        bodies = ["slow", *map(str, range(400))]
        stream.say("".join(message("a", it) for it in bodies))
        await asyncio.sleep(0.5)
        self.assertIn(self.capulet.metric("rookery_s2s_check_queue_stanzas"), range(100, 164))
        self.service.is_open.set()
        self.assertEqual([(await peter.hear())["body"] for _ in bodies], bodies)
        await self.until_held(0)

    async def test_a_resumption_waits_for_the_check_xep0198_s5(self):
        peter, first, second = await self.person("peter", self.capulet), await self.connect(), await self.connect()
        first.say(f"<enable xmlns='{SM}' resume='true'/>" + message("a", "slow"))
        stream_id = (await first.hear()).get("id")
        await self.until_held(1)
        second.say(f"<resume xmlns='{SM}' h='0' previd='{stream_id}'/>")
        resumed = asyncio.create_task(second.hear())
        await asyncio.sleep(2.3)
        self.assertFalse(resumed.done())
        self.service.is_open.set()
        self.assertEqual(((await resumed).get("h"), (await peter.hear())["body"]), ("1", "slow"))


class Correspondents(Checked):
    strangers = "refuse"

    async def test_the_reply_of_an_address_that_the_user_wrote_to_is_not_checked(self):
        juliet, tybalt = await self.person("juliet", self.capulet), await self.person("tybalt", self.montague)
        juliet.send_message(TYBALT, "hello", mtype="chat")
        await tybalt.hear()
        await refusal(juliet, OURS)
        tybalt.send_message(juliet.boundjid.bare, "spam", mtype="chat")
        self.assertEqual(((await juliet.hear())["body"], self.service.of(TYBALT)), ("spam", []))


class Stopping(Checked):
    async def test_a_node_that_stops_delivers_the_stanzas_that_it_holds(self):
        stream = await self.connect()
        stream.say(message("a", "slow"))
        await self.until_held(1)
        stopped = asyncio.create_task(self.capulet.stop())
        await asyncio.sleep(2)
        self.service.is_open.set()
        await stopped
        self.capulet.start()
        self.assertEqual((await (await self.person("peter", self.capulet)).hear())["body"], "slow")
