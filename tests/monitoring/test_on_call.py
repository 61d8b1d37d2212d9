"""`top`, the limits of senders, traces and look-ups of messages, on three nodes with PostgreSQL."""

import contextlib
import json
import ssl
import time
import unittest
from contextlib import ExitStack
from uuid import uuid4

from live import cluster
from outages import COMPONENT, answer_requests, connect_component
from pykit.client import Client
from pykit.postgres import Postgres
from pykit.processes import wait_for
from pykit.resumption import ResumableClient
from pykit.server import PASSWORD

SHOP = "shop.example"


class OnCall(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(
            cluster(cls.enterClassContext(Postgres()), "privacy_lists = true\n" + COMPONENT)
        )
        cls.nodes = cls.cluster.nodes
        cls.cluster.wait_for_voters()
        cls.nodes[0].ctl("host", "add", SHOP)
        cls.tokens = {
            role: json.loads(
                cls.nodes[0].ctl("--output", "json", "token", "create", role, "--role", role, "--host", SHOP)
            )["token"]
            for role in ("viewer", "support", "admin")
        }

    def account(self, host="localhost"):
        jid = f"user{uuid4().hex[:8]}@{host}"
        self.nodes[0].add_accounts([jid])
        return jid

    def log_in(self, node, jid, kind=Client):
        tls = ssl.create_default_context()
        tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
        client = self.enterContext(kind(self.nodes[node].ports["c2s_tls"], jid, tls).log_in(PASSWORD))
        if kind is ResumableClient:
            client.enable()
        client.send("<presence/>")
        client.ping()
        return client

    def ask(self, *arguments):
        return json.loads(self.nodes[2].ctl("--output", "json", *arguments))

    def as_tenant(self, role, path, body=None):
        headers = {"Authorization": f"Bearer {self.tokens[role]}", "Content-Type": "application/json"}
        response = self.nodes[1].request(
            "ops", "POST" if body else "GET", f"/admin/v1/{path}", body and json.dumps(body).encode(), headers
        )
        return response.status, json.loads(response.body)

    def test_top_adds_up_the_nodes_and_shows_a_tenant_only_its_own(self):
        bot, reader, room = self.account(SHOP), self.account(), f"{uuid4().hex}@conference.localhost"
        listener = self.log_in(2, reader)
        listener.join(room, "reader")
        listener.set(
            "<query xmlns='http://jabber.org/protocol/muc#owner'><x xmlns='jabber:x:data' type='submit'/></query>", room
        )
        before = sum(it.metric("rookery_host_messages_total", host=SHOP) for it in self.nodes)
        for node in (0, 1):
            client = self.log_in(node, bot)
            for number in range(500):
                client.message(reader, str(number))
            client.request("get", "<query xmlns='urn:example:unknown'/>", SHOP)
        client.join(room, "bot")
        client.message(room, "to all", kind="groupchat")
        listener.receive("message", "to all")
        top = self.ask("top")
        self.assertEqual(
            (top["accounts"][0]["name"], top["accounts"][0]["errors"], top["hosts"][0]["name"]), (bot, 2, SHOP)
        )
        self.assertEqual(top["accounts"][0]["stanzas"], 2 * 503 + 2)
        self.assertGreaterEqual(top["accounts"][0]["deliveries"], 1002)
        self.assertGreaterEqual(top["addresses"][0]["stanzas"], 1008)
        self.assertIn(room, [it["name"] for it in top["rooms"] if it["deliveries"] >= 2])
        wait_for(lambda: sum(it.metric("rookery_host_messages_total", host=SHOP) for it in self.nodes) - before >= 1001)

        status, own = self.as_tenant("viewer", "top")
        self.assertEqual((status, own["rooms"], [it["name"] for it in own["hosts"]]), (200, [], [SHOP]))
        self.assertNotIn("localhost", json.dumps(own))
        self.assertEqual(self.as_tenant("viewer", "top?host=localhost")[0], 403)
        self.nodes[0].ctl("user", "delete", bot)
        self.assertNotIn(bot, json.dumps(self.ask("top")))

    def seconds_for(self, sender, recipient, count):
        began = time.monotonic()
        identifiers = [sender.message(recipient.full_jid, "hello") for _ in range(count)]
        arrived = [recipient.receive("message", "hello").get("id") for _ in range(count)]
        self.assertEqual(arrived, identifiers)
        return time.monotonic() - began

    def test_a_limit_delays_its_sender_on_every_node_and_after_a_restart(self):
        for host, limited in (("localhost", None), (SHOP, SHOP)):
            bot = self.account(host)
            self.nodes[0].ctl("sender", "limit", limited or bot, "10")
            if not limited:
                self.nodes[1].shut_down()
                self.cluster.start()
            sender, recipient = self.log_in(1, bot), self.log_in(0, self.account())
            self.assertGreater(self.seconds_for(sender, recipient, 40), 2.5)
            self.nodes[0].ctl("sender", "release", limited or bot)
            pauses = self.nodes[1].metric("rookery_sender_limit_pauses_total")
            self.seconds_for(sender, recipient, 40)
            self.assertEqual(self.nodes[1].metric("rookery_sender_limit_pauses_total"), pauses)

    def test_a_tenant_limits_only_its_own_accounts_and_keeps_the_providers_limits(self):
        own, other = self.account(SHOP), self.account()

        def limit(sender):
            return self.as_tenant("support", "limit_sender", {"sender": sender, "stanzas_per_second": 99})[0]

        self.assertEqual(
            [limit(it) for it in (own, other, "127.0.0.1", "remote.example", SHOP)], [200, 403, 403, 403, 403]
        )
        self.nodes[0].ctl("sender", "limit", own, "1")
        self.assertEqual((limit(own), self.as_tenant("admin", "release_sender", {"sender": own})[0]), (403, 403))
        self.nodes[0].ctl("user", "delete", own)
        self.assertEqual(self.ask("sender", "list")["limits"], [])

    def test_a_blocked_address_is_disconnected_and_refused(self):
        user = self.account()
        client = self.log_in(1, user)
        self.nodes[0].ctl("sender", "block", "127.0.0.1")
        with ExitStack() as stack:
            stack.callback(self.nodes[0].ctl, "sender", "release", "127.0.0.1")
            client.send("<presence/>")
            with self.assertRaisesRegex(Exception, "policy-violation"):
                client.ping()
            self.assertRaises(OSError, self.log_in, 2, user)
        self.log_in(2, user)

    def test_a_trace_has_the_fate_of_each_message(self):
        bob, alice, spammer = self.account(), self.log_in(0, self.account()), self.log_in(0, self.account(SHOP))
        service = connect_component(self.nodes[0], self.enterContext(ExitStack()))
        for traced in (bob, spammer.jid):
            self.nodes[0].ctl("trace", "start", traced)

        def rows(account=bob):
            return self.ask("trace", "show", account)["stanzas"]

        def expect(identifier, *fates, account=bob):
            own = lambda: [it["fate"] for it in rows(account) if it["id"] == identifier and it["fate"]]  # noqa: E731
            with contextlib.suppress(AssertionError):
                wait_for(lambda: own()[: len(fates)] == list(fates))
            self.assertEqual(own()[: len(fates)], list(fates), rows(account))

        phone = self.log_in(1, bob, ResumableClient)
        phone.set(f"<block xmlns='urn:xmpp:blocking'><item jid='{spammer.jid}'/></block>")
        phone.set("<enable xmlns='urn:xmpp:push:0' jid='push.localhost' node='phone'/>")
        blocked = spammer.message(bob, "secret")
        expect(blocked, "filtered", "refused")
        expect(blocked, "refused", account=spammer.jid)
        self.assertIn("the block list of the recipient", [it["reason"] for it in rows()])
        self.assertNotIn("block", json.dumps(rows(spammer.jid)))
        deny = f"<item type='jid' value='{alice.jid}' action='deny' order='1'/>"
        phone.set(f"<query xmlns='jabber:iq:privacy'><list name='quiet'>{deny}</list></query>")
        phone.set("<query xmlns='jabber:iq:privacy'><active name='quiet'/></query>")
        expect(alice.message(bob, "secret"), "filtered", "refused")
        phone.set("<query xmlns='jabber:iq:privacy'><active/></query>")
        live = alice.message(bob, "secret")
        expect(live, "unconfirmed")
        phone.receive("message", "secret")
        phone.confirm()
        expect(live, "confirmed")
        expect(alice.message(f"{bob}/gone", "secret", kind="headline"), "dropped")
        phone.send("</stream:stream>")
        wait_for(lambda: not self.ask("session", "list", bob)["sessions"])
        stored = alice.message(bob, "secret")
        expect(stored, "stored", "pushed")
        wait_for(lambda: answer_requests(service, "result") or "push_taken" in [it["fate"] for it in rows()])
        self.log_in(2, bob)
        expect(stored, "stored", "pushed", "written")
        self.assertNotIn("secret", json.dumps(rows()))

    def test_support_finds_envelopes_but_no_content_and_is_audited(self):
        bob, alice, carol = self.account(SHOP), self.log_in(0, self.account()), self.log_in(1, self.account())
        with self.log_in(1, bob) as client:
            sent = client.message(alice.jid, "secret")
            delivered = [alice.message(bob, "secret") for _ in range(600)]
            client.take(lambda it: it.get("id") == delivered[-1])
            client.ping()
        wait_for(lambda: not self.ask("session", "list", bob)["sessions"])
        waiting = [carol.message(bob, "secret", hint) for hint in ("", "<no-permanent-store xmlns='urn:xmpp:hints'/>")]
        carol.ping()

        def find(*arguments):
            found = self.ask("message", "find", bob, *arguments)["messages"]
            return [(it["id"], it["direction"], it["delivery"]) for it in found]

        expected = [
            (sent, "sent", None),
            *((it, "received", "archived") for it in delivered),
            *((it, "received", "waiting") for it in waiting),
        ]
        wait_for(lambda: set(find()) == set(expected), "all messages, with their confirmations")
        self.assertEqual(len(find()), len(expected))
        self.assertEqual(find("--peer", carol.jid), expected[:-3:-1])
        self.assertEqual(find("--id", delivered[3]), [expected[4]])
        self.assertEqual(find("--until", "2020-01-01T00:00:00Z"), [])
        status, answer = self.as_tenant("support", f"find_messages?jid={bob}&limit=5")
        self.assertEqual((status, len(answer["messages"])), (200, 5))
        self.assertNotIn("secret", json.dumps(answer))
        self.assertEqual(self.as_tenant("viewer", f"find_messages?jid={bob}")[0], 403)
        self.assertEqual(self.as_tenant("support", f"find_messages?jid={alice.jid}")[0], 403)
        entries = self.as_tenant("admin", "list_audit_entries")[1]["entries"]
        self.assertEqual(
            [it["outcome"] for it in entries if it["operation"] == "find_messages"], ["forbidden", "forbidden", "done"]
        )
        self.assertEqual({it["token_host"] for it in entries}, {SHOP})


if __name__ == "__main__":
    unittest.main()
