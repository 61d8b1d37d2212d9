"""Chat and presence continue after a restart or the loss of a node, without any action by SIP users."""

import asyncio

from fixture import GatewayTest
from phones import Baresip, Linphone
from pykit.processes import until
from servers import ProxySettings, three_nodes


class FailoverTest(GatewayTest):
    async def connect_phones(self, juliet):
        phones = await asyncio.gather(self.new_phone(Baresip, juliet), self.new_phone(Linphone, juliet))
        for phone in phones:
            await self.subscribe_both_ways(juliet, phone)
            await self.check_chat(juliet, phone, "before")
        return phones

    async def check_phones(self, juliet, phones):
        for phone in phones:
            await self.check_chat(juliet, phone, "after")
        for state in ("dnd", "available"):
            juliet.set_state(state)
            for phone in phones:
                await phone.shows(state)
        baresip, linphone = phones
        for phone in phones:
            await juliet.sees(phone.jid, "available")
        baresip.go_offline()
        await juliet.sees(baresip.jid, "unavailable")
        baresip.go_online()
        await juliet.sees(baresip.jid, "available")
        linphone.go_offline()
        await juliet.sees(linphone.jid, "unavailable")


class Restart(FailoverTest):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.start_server_and_proxy("tcp")

    async def test_chat_and_presence_continue_after_a_restart(self):
        juliet = await self.new_user()
        phones = await self.connect_phones(juliet)
        self.assertEqual(await self.server.stop(), 0)
        self.server.start()
        await self.check_phones(await self.log_in(juliet.jid), phones)


class NodeLoss(FailoverTest):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.create_proxy()

    def setUp(self):
        self.nodes = self.enterContext(
            three_nodes(self.directory, self.authority, ProxySettings(self.proxy.port, "tcp"))
        )
        self.addCleanup(self.proxy.kill)
        self.proxy.start(self.nodes[0])

    async def gateway_node(self, nodes):
        """The one node that has the subscriptions."""

        def holders():
            return [node for node in nodes if node.metric("rookery_sip_subscriptions") > 0]

        await until(lambda: len(holders()) == 1, lambda: f"{len(holders())} nodes have subscriptions")
        return holders()[0]

    async def check_loss(self, end_node):
        nodes = self.nodes
        juliet = await self.new_user(nodes[0])
        phones = await self.connect_phones(juliet)
        lost = await self.gateway_node(nodes)
        survivors = [node for node in nodes if node is not lost]
        if lost is nodes[0]:
            juliet.close()
            juliet = await self.log_in(juliet.jid, survivors[0])
        # Every node accepts requests. Kamailio is left routing to a survivor.
        for number, node in enumerate([lost, *survivors]):
            self.assertTrue(self.proxy.route_to(node))
            await self.check_chat(juliet, phones[0], f"through node {number}")
        for phone in phones:
            await juliet.sees(phone.jid, "available")
            await phone.shows("available")

        await end_node(lost)
        await self.check_phones(juliet, phones)
        await self.gateway_node(survivors)

    async def test_chat_and_presence_continue_after_the_gateway_node_stops(self):
        async def stop(node):
            self.assertEqual(await node.stop(), 0)

        await self.check_loss(stop)

    async def test_chat_and_presence_continue_after_the_gateway_node_is_killed(self):
        async def kill(node):
            node.kill()

        await self.check_loss(kill)
