"""A spam wave against three nodes on PostgreSQL with the public preset, from new local accounts and through Prosody."""

import hashlib
import json
import ssl
import sys
import time
import unittest
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from xml.etree.ElementTree import Element

from names import NameServer, with_services
from others import NAMES, PROSODY, Prosody
from pykit.client import MUC, Client, form
from pykit.postgres import Postgres
from pykit.processes import is_listening, wait_for
from pykit.rookery import Cluster
from pykit.stream import Stream, text
from stage import LOOPBACK, PASSWORD, Rookery, Wire, begin

HOST, OTHER, SPAM = "capulet.example", "montague.example", "conference.spam.example"
FLOODED, LIVELY, PARTY = (f"{it}@conference.{HOST}" for it in ("lobby", "cafe", "party"))
USERS = [f"user{number}@{HOST}" for number in range(50)]
LOCAL_SPAMMERS = [f"spammer{number}@{HOST}" for number in range(50)]
REMOTE_SPAMMERS = [f"spammer{number}@{SPAM}/bot" for number in range(200)]
ABSENT, ORGANISER, NEWCOMER = (f"{it}@{HOST}" for it in ("absent", "organiser", "newcomer"))
# The guests' rejoins and messages after the crash exceed the preset's burst of 80.
GUESTS, WATCHERS, NEW_CONTACTS = 50, 5, 30
TIMEOUT = 120

SETTINGS = f"""{LOOPBACK}
[abuse]
preset = "public"
[shutdown]
grace_seconds = 0
"""


class User(Client):
    """A client whose input is read by `Wave.settle`."""

    def __init__(self, node: Rookery | Prosody, jid: str):
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
        super().__init__(node.ports["c2s"], jid, tls, starttls=True, timeout=TIMEOUT)
        self.node = node
        self.log_in(PASSWORD)
        self.get("<query xmlns='jabber:iq:roster'/>")
        self.send("<presence/>")

    def create(self, room: str, **options: int) -> None:
        self.join(room, self.user)
        submitted = form(f"{MUC}#roomconfig", "muc#roomconfig_", persistentroom=1, **options)
        self.set(f"<query xmlns='{MUC}#owner'>{submitted}</query>", room)

    def errors(self) -> list[str]:
        return [text(it) for it in self.inbox if it.get("type") == "error"]


def wave_of(sender: str, number: int) -> list[str]:
    """One spammer's stanzas. Each has `advert` in its text, and in an id that no other has."""
    nick = f"spammer-{sender.partition('@')[2].partition('.')[0]}-{number}"
    invitation = f"<x xmlns='jabber:x:conference' jid='{FLOODED}' reason='advert'/>"
    link = " https://advert.example" if number % 2 else ""
    stanzas = [("presence", f"to='{FLOODED}/{nick}'", f"<x xmlns='{MUC}'/><status>advert</status>")]
    for turn in range(20):
        # The step has no factor in common with the number of nodes, so each spammer writes to all of them.
        to = (USERS + [ABSENT] * 10)[(number + 7 * turn) % 60]
        stanzas += [
            ("message", f"to='{to}' type='chat'", invitation if turn % 4 == 3 else f"<body>advert {turn}</body>"),
            ("presence", f"to='{to}' type='subscribe'", f"<status>advert{link}</status>"),
        ]
        if turn % 2:
            stanzas.append(("message", f"to='{FLOODED}' type='groupchat'", f"<body>advert {turn}</body>"))
        elif turn % 4:
            stanzas.append(("presence", f"to='{FLOODED}/{nick}'", f"<status>advert {turn}</status>"))
    return [
        f"<{tag} from='{sender}' id='advert-{nick}-{index}' {attributes}>{payload}</{tag}>"
        for index, (tag, attributes, payload) in enumerate(stanzas)
    ]


def spam_in(stanzas: Iterable[Element]) -> set[str]:
    """The ids of the spam that has arrived, even if it has lost its text."""
    return {it.get("id", "") for it in stanzas if it.get("id", "").startswith("advert") and it.get("type") != "error"}


class Wave(unittest.TestCase):
    def setUp(self) -> None:
        path, authority = begin(self.addCleanup)
        postgres = self.enterContext(Postgres())
        self.cluster = Cluster([Rookery(HOST, path) for _ in range(3)], postgres.rookery_settings())
        self.nodes, self.prosody = self.cluster.nodes, Prosody(OTHER, path)
        names = NameServer(NAMES, 53, with_services(self.prosody) | {SPAM: self.prosody.servers})
        self.balancer = Wire(self.nodes[0].servers).lay_apart()
        for domain in (HOST, f"conference.{HOST}"):
            names.place(domain, self.balancer.port)
        for end in (names.close, self.cluster.close, self.prosody.kill):
            self.addCleanup(end)
        for node in self.nodes:
            node.set_up([names.address], authority, [], SETTINGS)
        self.nodes[0].add_accounts([*USERS, ABSENT, ORGANISER])

        authority.sign(OTHER, self.prosody.directory)
        config = PROSODY.format(**vars(self.prosody), authorities=authority.certificate, insists="false")
        port = self.prosody.ports["component"]
        self.prosody.configure(
            f'{config}Component "{SPAM}"\ncomponent_secret = "secret"\n',
            {"s2s_ports": [self.prosody.servers], "component_ports": [port], "component_interfaces": ["127.0.0.1"]},
        )
        self.prosody.start_with(["romeo"])
        wait_for(lambda: is_listening(port), "Prosody's component port")
        self.component = Stream(port, timeout=TIMEOUT)
        self.addCleanup(self.component.socket.close)
        self.component.open(f"xmlns='jabber:component:accept' to='{SPAM}'")
        while self.component.parser.header is None:
            self.component.read()
        proof = hashlib.sha1(f"{self.component.parser.header.get('id')}secret".encode()).hexdigest()
        self.component.send(f"<handshake>{proof}</handshake>")
        self.component.receive("handshake")
        self.cluster.wait_for_voters()

    def log_in(self, jids: list[str], nodes: list[Rookery] | None = None) -> list[User]:
        nodes = nodes or self.nodes
        with ThreadPoolExecutor(4) as pool:
            users = list(pool.map(lambda it: User(nodes[it[0] % len(nodes)], it[1]), enumerate(jids)))
        for user in users:
            self.addCleanup(user.socket.close)
        return users

    def settle(self, streams: Iterable[Stream], is_done: Callable[[], bool] = lambda: True) -> None:
        """Reads until `is_done`, and then until nothing has come for two seconds."""
        streams, deadline, last = list(streams), time.monotonic() + TIMEOUT, time.monotonic()
        while time.monotonic() < last + 2 or not is_done():
            self.assertLess(time.monotonic(), deadline)
            if [it for it in streams if not it.close_reason and it.poll()]:
                last = time.monotonic()
            else:
                time.sleep(0.02)

    def command(self, *arguments: str) -> dict:
        return json.loads(self.nodes[1].ctl("--output", "json", *arguments))

    def test_the_wave_reaches_almost_nobody_and_ordinary_users_notice_nothing(self) -> None:
        users, (organiser,) = self.log_in(USERS), self.log_in([ORGANISER])
        for user in users:
            user.send(f"<presence to='{ORGANISER}' type='subscribe'/>")
            organiser.receive("presence", "subscribe", user.jid)
            organiser.send(f"<presence to='{user.jid}' type='subscribed'/><presence to='{user.jid}' type='subscribe'/>")
            user.receive("presence", '"subscribe"', ORGANISER)
            user.send(f"<presence to='{ORGANISER}' type='subscribed'/>")
            organiser.receive("presence", '"subscribed"', user.jid)
        for room in (FLOODED, LIVELY):
            organiser.create(room)
        organiser.create(PARTY, membersonly=1)
        for user in users[-WATCHERS:]:
            user.join(FLOODED, user.user)
        romeo = User(self.prosody, f"romeo@{OTHER}")
        self.addCleanup(romeo.socket.close)

        self.nodes[0].ctl("user", "add", NEWCOMER, "--password", PASSWORD)
        time.sleep(1.1)
        start = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        for jid in LOCAL_SPAMMERS:
            self.nodes[0].ctl("user", "add", jid, "--password", PASSWORD)
        spammers, (newcomer,) = self.log_in(LOCAL_SPAMMERS), self.log_in([NEWCOMER])
        ordinary = [*users, organiser, newcomer, romeo]
        sent = self.run_wave(spammers, lambda: self.live(users, organiser, newcomer, romeo))
        self.settle([*ordinary, *spammers])

        self.assertEqual([error for user in ordinary for error in user.errors()], [])
        (absent,) = self.log_in([ABSENT])
        self.settle([absent])
        arrived = spam_in(it for user in [*ordinary, absent] for it in user.inbox)
        print(f"{len(arrived)} of {sent} spam stanzas arrived", file=sys.stderr)
        self.assertLessEqual(len(arrived), sent * 0.05)
        outside_rooms = (
            it for user in [*users, absent] for it in user.inbox if "conference.cap" not in it.get("from", "")
        )
        self.assertEqual([text(it) for it in outside_rooms if "advert" in "".join(it.itertext())], [])
        absent.close()

        self.clean_up(start, spammers)
        self.rejoin_after_crash(users[:GUESTS], organiser)

    def run_wave(self, spammers: list[User], meanwhile: Callable[[], None]) -> int:
        """Sends the wave in turns of one stanza from each spammer, and returns its size."""
        waves = [(it, wave_of(it.full_jid, number)) for number, it in enumerate(spammers)]
        waves += [(self.component, wave_of(it, number)) for number, it in enumerate(REMOTE_SPAMMERS)]

        def flood() -> None:
            for turn in range(len(waves[0][1])):
                for stream, stanzas in waves:
                    stream.send(stanzas[turn])
                while self.component.poll(0.2):
                    self.component.inbox.clear()
            # Prosody has passed everything on when it brings the answer to this.
            for to in (HOST, FLOODED):
                ping = "<ping xmlns='urn:xmpp:ping'/>"
                self.component.send(f"<iq from='{SPAM}' to='{to}' type='get' id='end'>{ping}</iq>")
                self.component.take(lambda it: it.get("id") == "end")

        with ThreadPoolExecutor(1) as pool:
            flooding = pool.submit(flood)
            meanwhile()
            flooding.result()
        return sum(len(stanzas) for _, stanzas in waves)

    def live(self, users: list[User], organiser: User, newcomer: User, romeo: User) -> None:
        """What ordinary users do during the wave. Each step waits for its result."""
        guests = users[:GUESTS]
        for guest in guests:
            guest.join(LIVELY, guest.user)
        for adder in (newcomer, romeo):
            for user in users[:NEW_CONTACTS]:
                adder.send(
                    f"<presence to='{user.jid}' type='subscribe'><status>Hello, please add me</status></presence>"
                )
                adder.message(user.jid, f"this is {adder.user}")
        for number, user in enumerate(users):
            # Clients either invite, or rely on the invitation that comes with a membership (XEP-0045 §9.5).
            if number % 2:
                organiser.send(f"<message to='{PARTY}'><x xmlns='{MUC}#user'><invite to='{user.jid}'/></x></message>")
            else:
                organiser.set(
                    f"<query xmlns='{MUC}#admin'><item jid='{user.jid}' affiliation='member'/></query>", PARTY
                )
        for number, user in enumerate(users):
            user.receive("message", PARTY, "invite")
            user.join(PARTY, user.user)
            for adder in (newcomer, romeo) if number < NEW_CONTACTS else ():
                user.receive("presence", '"subscribe"', adder.jid)
                user.send(f"<presence to='{adder.jid}' type='subscribed'/>")
                user.receive("message", f"this is {adder.user}")
        # Three messages a second, each after a typing notification.
        for number in range(60):
            guest = guests[number % GUESTS]
            typing = "<composing xmlns='http://jabber.org/protocol/chatstates'/>"
            guest.send(f"<message to='{LIVELY}' type='groupchat'>{typing}</message>")
            guest.message(LIVELY, f"remark {number}.", kind="groupchat")
            organiser.receive("message", f"remark {number}.")
            time.sleep(1 / 3)

    def clean_up(self, start: str, spammers: list[User]) -> None:
        """Three commands leave no trace of the wave for a user who was away, or in the room's archive."""
        ban = ("abuse", "ban", SPAM, "--created-after", start)
        preview = self.command(*ban)
        self.assertEqual({it["sender"] for it in preview["senders"]}, {*LOCAL_SPAMMERS, SPAM})
        self.assertEqual(self.command(*ban, "--confirm", preview["confirm"])["bans"], len(LOCAL_SPAMMERS))
        self.command("room", "lockdown", FLOODED, "--erase-minutes", "60")
        self.settle(spammers, lambda: all(it.close_reason for it in spammers))
        absent, organiser = self.log_in([ABSENT, ORGANISER])
        self.settle([absent])
        self.assertEqual([text(it) for it in absent.inbox if "spammer" in text(it)], [])
        self.assertEqual([text(it) for it in organiser.archive(FLOODED) if "advert" in "".join(it.itertext())], [])
        self.assertEqual([it["nick"] for it in self.command("room", "show", FLOODED)["occupants"]], ["organiser"])
        organiser.close()

    def rejoin_after_crash(self, guests: list[User], organiser: User) -> None:
        """Everybody joins again at once: those who have lost their node, and the others too."""
        crashed = next(it for it in self.nodes if it is not organiser.node)
        crashed.kill()
        survivors = [it for it in self.nodes if it is not crashed]
        self.balancer.to = survivors[0].servers
        lost = [it.jid for it in guests if it.node is crashed]
        guests = [it for it in guests if it.node is not crashed] + self.log_in(lost, survivors)
        for guest in guests:
            guest.inbox.clear()
            guest.send(f"<presence to='{LIVELY}/{guest.user}'><x xmlns='{MUC}'/></presence>")
        for guest in guests:
            guest.take(lambda it: it.find("{*}subject") is not None or it.get("type") == "error")
            guest.message(LIVELY, f"{guest.user} is back", kind="groupchat")
            organiser.receive("message", f"{guest.user} is back")
        self.assertEqual([error for guest in guests for error in guest.errors()], [])
