"""People of several servers talk with each other."""

import asyncio
import socket

from names import NameServer
from people import Meeting
from stage import LOOPBACK, PATIENCE, Rookery, Wire, begin


class Servers(Meeting):
    """capulet.example has a certificate that others trust, montague.example has none. verona.example insists on one, and reaches
    nobody in a private network."""

    @classmethod
    def setUpClass(cls):
        path, authority = begin(cls.addClassCleanup)
        cls.capulet, cls.montague, cls.verona = (Rookery(f"{name}.example", path) for name in ("capulet", "montague", "verona"))
        # It takes connections and says nothing.
        cls.silent = socket.create_server(("127.0.0.1", 0))
        cls.addClassCleanup(cls.silent.close)
        ports = {"silent.example": cls.silent.getsockname()[1]}
        for server in (cls.capulet, cls.montague, cls.verona):
            ports |= {server.domain: server.servers, f"conference.{server.domain}": server.servers}
            cls.addClassCleanup(server.kill)
        cls.wire = Wire(cls.montague.servers)
        ports["montague.example"] = cls.wire.port
        names = NameServer("127.0.0.1", 0, ports)
        cls.addClassCleanup(names.close)
        cls.capulet.set_up([names.address], authority, ["juliet", "nurse"], LOOPBACK)
        cls.montague.set_up([names.address], authority, ["romeo"], LOOPBACK, is_signed=False)
        cls.verona.set_up([names.address], authority, ["escalus"], "dialback = false", stream="max_stanza_bytes = 10000")

    async def asyncSetUp(self):
        await super().asyncSetUp()
        await self.wire.lay()

    async def asyncTearDown(self):
        await super().asyncTearDown()
        self.wire.server.close()
        while self.wire.ends:
            self.wire.cut()
            await asyncio.sleep(0.05)

    async def test_people_of_two_servers_talk_see_each_other_and_meet_in_rooms(self):
        juliet, romeo = await self.person("juliet", self.capulet), await self.person("romeo", self.montague)
        await self.talk(juliet, romeo)
        await self.meet(juliet, romeo)
        await self.meet(romeo, juliet)

    async def test_one_connection_carries_what_both_servers_say_xep0288(self):
        juliet, escalus = await self.person("juliet", self.capulet), await self.person("escalus", self.verona)
        for sender, recipient in ((juliet, escalus), (escalus, juliet)):
            sender.send_message(recipient.boundjid.bare, "hist")
            await recipient.hear()
        streams = await asyncio.to_thread(self.capulet.streams, "verona.example")
        self.assertEqual({stream["direction"] for stream in streams}, {"in", "out"})
        self.assertEqual(len({stream["address"] for stream in streams}), 1, streams)

    async def test_several_domains_share_a_connection_xep0220_s2_6(self):
        juliet, romeo = await self.person("juliet", self.capulet), await self.person("romeo", self.montague)
        juliet.send_message(romeo.boundjid.bare, "hist")
        await self.meet(juliet, romeo)
        streams = await asyncio.to_thread(self.capulet.streams, "montague.example")
        ours = [stream for stream in streams if stream["direction"] == "out"]
        self.assertEqual(len(ours), 2, streams)
        self.assertEqual(len({stream["address"] for stream in ours}), 1, streams)

    async def test_a_domain_answers_that_the_stream_of_another_one_cannot_speak_for(self):
        juliet, romeo = await self.person("juliet", self.capulet), await self.person("romeo", self.montague)
        for server, domain in ((self.capulet, "montague.example"), (self.montague, "capulet.example")):
            await asyncio.to_thread(server.ctl, "s2s", "close", domain)
        for sender, recipient in ((juliet, romeo), (romeo, juliet)):
            sender.send_message(recipient.boundjid.bare, "hist")
            await recipient.hear()
        question = juliet.make_iq_get(queryxmlns="http://jabber.org/protocol/disco#info", ito="conference.montague.example")
        self.assertEqual((await question.send(timeout=10))["type"], "result")

    async def test_what_is_too_large_for_the_other_server_comes_back_and_the_rest_goes_on_xep0478(self):
        juliet, escalus = await self.person("juliet", self.capulet), await self.person("escalus", self.verona)
        refused = asyncio.ensure_future(juliet.wait_until("message_error", PATIENCE))
        juliet.send_message(escalus.boundjid.bare, "x" * 20_000)
        juliet.send_message(escalus.boundjid.bare, "hist")
        self.assertEqual((await refused)["error"].xml[0].tag.partition("}")[2], "policy-violation")
        self.assertEqual((await escalus.hear())["body"], "hist")

    async def test_what_is_large_arrives_from_who_has_proved_himself_by_a_key(self):
        juliet, romeo = await self.person("juliet", self.capulet), await self.person("romeo", self.montague)
        await asyncio.to_thread(self.montague.ctl, "s2s", "close", "capulet.example")
        await asyncio.to_thread(self.capulet.ctl, "s2s", "close", "montague.example")
        romeo.send_message(juliet.boundjid.bare, "x" * 20_000)
        self.assertEqual(len((await juliet.hear())["body"]), 20_000)

    async def test_nothing_is_lost_doubled_or_reordered_when_the_connection_breaks(self):
        nurse, romeo = await self.person("nurse", self.capulet), await self.person("romeo", self.montague)
        heard = {romeo: [], nurse: []}
        for turn in range(5):
            for number in range(200):
                nurse.send_message(romeo.boundjid.bare, str(200 * turn + number))
                romeo.send_message(nurse.boundjid.bare, str(200 * turn + number))
            # Some have arrived, and the rest is on its way.
            for person, numbers in heard.items():
                numbers.append(int((await person.hear())["body"]))
            self.wire.cut()
        for person, numbers in heard.items():
            while len(numbers) < 1000:
                numbers.append(int((await person.hear())["body"]))
            self.assertEqual(numbers, list(range(1000)))
            self.assertTrue(person.heard.empty())

    async def test_what_reaches_no_server_comes_back_with_the_reason(self):
        nurse = await self.person("nurse", self.capulet)
        for domain, condition in (("nowhere.example", "remote-server-not-found"), ("silent.example", "remote-server-timeout")):
            nurse.send_message(f"peter@{domain}", "my fan")
            self.assertEqual((await nurse.hear("error"))["error"]["condition"], condition)

    async def test_who_insists_on_certificates_hears_nobody_else(self):
        nurse, romeo = await self.person("nurse", self.capulet), await self.person("romeo", self.montague)
        escalus = await self.person("escalus", self.verona)
        romeo.send_message(escalus.boundjid.bare, "banished?")
        self.assertEqual((await romeo.hear("error"))["error"]["condition"], "remote-server-timeout")
        nurse.send_message(escalus.boundjid.bare, "help")
        self.assertEqual((await escalus.hear())["from"].bare, nurse.boundjid.bare)

    async def test_an_operator_sees_how_far_a_stream_comes(self):
        montague = await asyncio.to_thread(self.montague.check, "capulet.example")
        capulet = await asyncio.to_thread(self.capulet.check, "verona.example")
        self.assertEqual([montague.returncode, capulet.returncode], [0, 0], montague.stderr + capulet.stderr)
        self.assertIn("by dialback", montague.stdout)
        self.assertIn("by our certificate", capulet.stdout)
        refused = await asyncio.to_thread(self.montague.check, "verona.example")
        self.assertEqual(refused.returncode, 1)
        self.assertIn("refused to authenticate our domain", refused.stderr)

    async def test_nobody_is_looked_for_in_private_networks(self):
        await asyncio.to_thread(self.capulet.ctl, "s2s", "close", "verona.example")
        escalus = await self.person("escalus", self.verona)
        escalus.send_message("juliet@capulet.example", "come")
        self.assertEqual((await escalus.hear("error"))["error"]["condition"], "remote-server-not-found")
