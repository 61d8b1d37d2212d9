"""The steps and tests that all moves share."""

import asyncio
import ssl

import answers
import scenario as s
import slixmpp
from pykit.client import Refused
from pykit.processes import TIMEOUT
from pykit.stream import text
from servers import Rookery
from user import PASSWORD, User


class Move:
    """Imports a running server, changes its data, and imports it again. A mixin for `TestCase`.

    A subclass has `start_old`, which returns the server, and `sources`, which returns each import's arguments.
    """

    maxDiff = None

    @classmethod
    def setUpClass(cls):
        cls.old = cls.start_old()
        cls.nodes = cls.targets()
        cls.new = cls.nodes[-1]
        cls.links = []
        for step, file_name in ((cls.fill, "first.png"), (cls.change, "zwölf + 1%.png")):
            step(cls.old)
            cls.links.append(s.upload(cls.old, file_name))
            for arguments in cls.sources():
                cls.nodes[0].ctl("import", *arguments)
        cls.export()
        cls.expected = answers.ask(cls.old)
        for node in cls.nodes:
            node.start()
        cls.actual = answers.ask(cls.new)

    fill = staticmethod(s.fill)
    change = staticmethod(s.change)

    @classmethod
    def targets(cls):
        return [Rookery(cls)]

    @classmethod
    def export(cls):
        """Saves other forms of the data, while both servers still have the offline messages."""

    def started_after(self, *commands):
        """Returns another Rookery, on whose empty store the commands have run."""
        server = Rookery(type(self))
        for command in commands:
            server.ctl(*command)
        server.start()
        return server

    def assert_same(self, actual, topics=(), but=()):
        """Compares answers with the old server's. `but` has pairs of a topic and a key."""
        for topic in topics or self.expected:
            with self.subTest(topic):
                old, new = self.expected[topic], actual[topic]
                differing = [key for key in old if old[key] != new[key] and (topic, key) not in but]
                self.assertEqual({key: old[key] for key in differing}, {key: new[key] for key in differing})

    def assert_links_work(self, server):
        for link in self.links:
            self.assertEqual(server.http("GET", link), (200, "image/png", s.FILE), link)

    def test_both_servers_give_the_same_answers(self):
        self.assertEqual(len(self.expected["archive"][s.BOB][1]), 6)
        self.assertEqual(self.expected["requests"][s.ABSENT], {s.ALICE})
        self.assertIn("still away?", str(self.expected["offline"][s.ABSENT]))
        self.assertIn("guess who", str(self.expected["rooms"][s.ANONYMOUS_ROOM]))
        self.assert_same(self.actual)

    def test_a_deleted_account_and_a_replaced_password_do_not_log_in(self):
        for jid in (s.LEAVER, s.RETURNER):
            with self.assertRaisesRegex(Refused, "not-authorized"):
                User(self.new, jid)

    def test_old_links_work(self):
        for node in self.nodes:
            self.assert_links_work(node)

    def test_a_stranger_learns_no_address_in_an_anonymous_room(self):
        with User(self.new, s.STRANGER) as stranger:
            subject = stranger.join(s.ANONYMOUS_ROOM, "Cat")
            stranger.archive(s.ANONYMOUS_ROOM)
            seen = "".join(map(text, [subject, *stranger.inbox]))
        self.assertEqual(seen.count("guess who"), 2, "once in the history, and once in the archive")
        self.assertNotRegex(seen, "alice|bob")

    def test_a_stranger_stays_out_of_closed_rooms_and_nodes(self):
        with User(self.new, s.STRANGER) as stranger:
            for room in (s.MEMBERS_ROOM, s.LOCKED_ROOM):
                self.assertRaises(Refused, stranger.join, room, "Cat")
                self.assertRaises(Refused, stranger.archive, room)
            for owner, node, _ in s.NODES:
                self.assertRaises(Refused, s.publish, stranger, owner, node, "forged")
                if node in ("urn:xmpp:omemo:2:bundles", "news/local"):
                    self.assertEqual(set(answers.items(stranger, owner, node)), {"second", "third"})
                else:
                    self.assertRaises(Refused, answers.items, stranger, owner, node)

    def test_slixmpp_syncs_from_an_old_id(self):
        for room in (None, s.ANONYMOUS_ROOM):
            known = asyncio.run(sync(self.old, room, None))
            with User(self.nodes[0], s.ALICE) as alice:
                if room:
                    alice.join(room, "Owl")
                alice.write(room or s.NEWCOMER, "after the move", kind="groupchat" if room else "chat")
            synced = asyncio.run(sync(self.new, room, known[0][0]))
            self.assertEqual(synced[: len(known) - 1], known[1:])
            self.assertEqual(synced[-1][1], "after the move")


async def sync(server, room, last_id):
    """Pages through Alice's or a room's archive. Returns the id and body of each message after `last_id`."""
    # The default context would load all authorities of the system.
    client = slixmpp.ClientXMPP(s.ALICE, PASSWORD, ssl_context=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
    client.enable_plaintext, client.enable_starttls, client.enable_direct_tls = True, False, False
    client.plugin["feature_mechanisms"].unencrypted_scram = True
    client.register_plugin("xep_0313")
    client.connect("127.0.0.1", server.ports["c2s"])
    await client.wait_until("session_start", TIMEOUT)
    page = {"max": 2} | ({"after": last_id} if last_id else {})
    results = [it["mam_result"] async for it in client.plugin["xep_0313"].iterate(jid=room, rsm=page)]
    await client.disconnect()
    return [(it["id"], it["forwarded"]["stanza"]["body"]) for it in results]
