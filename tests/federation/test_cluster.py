"""Another server talks with a cluster, and nodes die."""

import asyncio
import time
from xml.etree.ElementTree import Element

from cluster_stage import WRITERS, Cluster, UnderLoad
from names import NameServer, with_services
from people import Person
from pykit.ports import free_port
from stage import LOOPBACK, PASSWORD, PATIENCE, Rookery, Wire, begin

ROMEO, JULIET = "romeo@montague.example", "juliet@capulet.example"


class Nodes(UnderLoad):
    """capulet.example is a cluster, montague.example one server. Nodes that a test has killed are back in the next one."""

    @classmethod
    def setUpClass(cls):
        path, authority = begin(cls.addClassCleanup)
        cls.cluster, cls.montague = Cluster("capulet.example", path), Rookery("montague.example", path)
        cls.wire = Wire(cls.montague.servers).lay_apart()
        names = NameServer("127.0.0.1", 0, with_services(cls.cluster, cls.montague) | {"montague.example": cls.wire.port})
        for end in (names.close, cls.cluster.close, cls.montague.close):
            cls.addClassCleanup(end)
        cls.cluster.set_up([names.address], authority, ["juliet", "nurse", *WRITERS])
        cls.montague.set_up([names.address], authority, ["romeo", *WRITERS], LOOPBACK)

    async def asyncSetUp(self):
        await super().asyncSetUp()
        await asyncio.to_thread(self.cluster.start)

    async def open_room(self, host: Person) -> str:
        room = f"orchard{free_port()}@conference.{host.boundjid.domain}"
        await self.enter_room(host, room)
        await host["xep_0045"].set_room_config(room, await host["xep_0045"].get_room_config(room))
        return room

    async def enter_room(self, person: Person, room: str) -> None:
        await person["xep_0045"].join_muc_wait(room, f"{person.boundjid.user} of {person.boundjid.domain}", timeout=PATIENCE)

    async def test_any_node_lists_and_closes_the_streams_of_all(self):
        juliet, romeo = await self.person("juliet", self.cluster.nodes[0]), await self.person("romeo", self.montague)
        juliet.send_message(ROMEO, "good morrow", mtype="chat")
        await romeo.hear("chat")
        owner = await asyncio.to_thread(self.cluster.with_stream, "montague.example", "out")
        other = self.cluster.without(owner)[0]
        [stream] = [it for it in await asyncio.to_thread(other.streams, "montague.example") if it["direction"] == "out"]
        closed = await asyncio.to_thread(other.ctl, "s2s", "close", "montague.example", "--node", str(stream["node"]))
        self.assertRegex(closed, r"^closing [1-9]")
        juliet.send_message(ROMEO, "good morrow", mtype="chat")
        await romeo.hear("chat")

    async def test_people_on_any_node_talk_with_others_and_see_them(self):
        romeo = await self.person("romeo", self.montague)
        for name, node in zip(("juliet", "nurse"), self.cluster.nodes):
            await self.talk(await self.person(name, node), romeo)

    async def test_people_of_several_nodes_and_servers_meet_in_rooms_of_both(self):
        romeo = await self.person("romeo", self.montague)
        juliet, nurse = await self.person("juliet", self.cluster.nodes[1]), await self.person("nurse", self.cluster.nodes[2])
        for host, guests in ((romeo, (juliet, nurse)), (juliet, (nurse, romeo))):
            room = await self.open_room(host)
            for guest in guests:
                await self.enter_room(guest, room)
            for speaker in (host, *guests):
                speaker.send_message(room, f"{speaker.boundjid.bare} in {room}", mtype="groupchat")
                for person in (host, *guests):
                    while (await person.hear("groupchat"))["body"] != f"{speaker.boundjid.bare} in {room}":
                        pass

    async def test_who_is_blocked_on_another_server_does_not_get_through(self):
        juliet, romeo = await self.person("juliet", self.cluster.nodes[0]), await self.person("romeo", self.montague)
        for one, other in ((juliet, romeo), (romeo, juliet)):
            one.register_plugin("xep_0191")
            await one["xep_0191"].block(other.boundjid.bare)
            other.send_message(one.boundjid.bare, "let me in")
            self.assertEqual((await other.hear("error"))["error"]["condition"], "service-unavailable")
            await one["xep_0191"].unblock(other.boundjid.bare)
            other.send_message(one.boundjid.bare, "at last")
            self.assertEqual((await one.hear())["body"], "at last")

    async def test_every_node_has_a_list_that_a_service_publishes_xep0060(self):
        romeo = await self.person("romeo", self.montague)
        romeo.register_plugin("xep_0060")
        service, reason = "pubsub.montague.example", Element("{urn:xmpp:reporting:1}report", reason="urn:xmpp:reporting:spam")
        await romeo["xep_0060"].create_node(service, "spammers")
        await romeo["xep_0060"].publish(service, "spammers", id="tybalt@montague.example", payload=reason)
        for node in self.cluster.nodes:
            config = node.config
            config.write_text(config.read_text().replace("[federation]", f'[federation]\nblock_list_nodes = ["{service}/spammers"]'))
        await self.are_listed(1)
        await romeo["xep_0060"].publish(service, "spammers", id="sampson@montague.example", payload=reason)
        await self.are_listed(2)

    async def are_listed(self, entries: int) -> None:
        """Waits until each node has so many. One that has missed the list asks for it after a while."""
        deadline = time.monotonic() + 2 * PATIENCE
        for node in self.cluster.nodes:
            while f"rookery_s2s_block_list_entries {entries}\n" not in node.metrics():
                self.assertLess(time.monotonic(), deadline)
                await asyncio.sleep(0.1)

    async def test_contacts_on_another_server_are_told_of_an_avatar(self):
        juliet, romeo = await self.person("juliet", self.cluster.nodes[0]), await self.person("romeo", self.montague)
        await self.befriend(juliet, romeo)
        await self.show_avatars(juliet, romeo)

    async def test_nothing_is_lost_or_reordered_either_way_when_the_node_with_both_streams_dies(self):
        romeo, nurse = await self.person("romeo", self.montague), await self.person("nurse", self.cluster.nodes[0])
        nurse.send_message(ROMEO, "good night")
        await romeo.hear()
        dies = self.cluster.with_stream("montague.example", "out")
        self.cluster.way.to = dies.servers
        self.montague.ctl("s2s", "close", "capulet.example")
        romeo.send_message(nurse.boundjid.bare, "good night")
        await nurse.hear()
        self.assertIs(self.cluster.with_stream("montague.example", "in"), dies)
        juliet = await self.person("juliet", self.cluster.without(dies)[0])
        here, there = await self.writers(*self.cluster.without(dies)), await self.writers(self.montague)
        await self.kill_under_load(self.cluster, dies, dict.fromkeys(here, ROMEO) | dict.fromkeys(there, JULIET))
        await self.check({romeo: here, juliet: there})

    async def test_nothing_overtakes_what_a_node_that_ends_has_not_brought_over_rfc6120_s10_1(self):
        romeo, nurse = await self.person("romeo", self.montague), await self.person("nurse", self.cluster.nodes[0])
        nurse.send_message(ROMEO, "good night")
        await romeo.hear()
        ends = self.cluster.with_stream("montague.example", "out")
        self.cluster.way.to = self.cluster.without(ends)[0].servers
        writers = await self.writers(*self.cluster.without(ends))
        writing = asyncio.gather(*(writer.write(ROMEO, 100, 0.02) for writer in writers))
        await asyncio.sleep(0.5)
        # What the node has for the other server stays in its stream, while the next node could make a new one.
        with self.wire.holding():
            await asyncio.sleep(0.2)
            ends.child.terminate()
            await asyncio.sleep(1)
        await writing
        await asyncio.wait_for(asyncio.gather(*(writer.is_answered() for writer in writers)), PATIENCE)
        await asyncio.to_thread(ends.child.wait)
        await self.check({romeo: writers})

    async def test_contacts_on_another_server_lose_an_account_that_is_deleted_wherever_its_home_is(self):
        romeo = await self.person("romeo", self.montague)
        for node in self.cluster.nodes:
            await asyncio.to_thread(node.ctl, "user", "add", "mercutio@capulet.example", "--password", PASSWORD)
            await self.befriend(await self.person("mercutio", node), romeo)
            await asyncio.to_thread(node.ctl, "user", "delete", "mercutio@capulet.example")
            await romeo.lose("mercutio@capulet.example")

    async def test_a_room_of_another_server_is_told_who_died_with_a_node_rfc6121_s4_6_3(self):
        romeo, dies = await self.person("romeo", self.montague), self.cluster.nodes[2]
        room = await self.meet(romeo, await self.person("juliet", dies))
        self.cluster.kill(dies)
        await romeo.miss(f"{room}/guest")

    async def test_who_is_in_a_room_stays_there_when_its_node_dies(self):
        before, host = self.cluster.rooms(), await self.person("nurse", self.cluster.nodes[0])
        room = await self.open_room(host)
        dies = next(node for node, was, now in zip(self.cluster.nodes, before, self.cluster.rooms()) if now > was)
        writers = await self.writers(self.montague, *self.cluster.without(dies))
        for writer in writers:
            await self.enter_room(writer, room)
        await self.kill_under_load(self.cluster, dies, dict.fromkeys(writers, room), "groupchat")
        await self.check(dict.fromkeys(writers, writers))
