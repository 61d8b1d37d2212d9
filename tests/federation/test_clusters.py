"""Two clusters talk with each other, and nodes die."""

import asyncio

from cluster_stage import WRITERS, Cluster, UnderLoad
from names import NameServer, with_services
from stage import begin


class Clusters(UnderLoad):
    """capulet.example and montague.example."""

    @classmethod
    def setUpClass(cls):
        path, authority = begin(cls.addClassCleanup)
        cls.capulet, cls.montague = (Cluster(f"{name}.example", path) for name in ("capulet", "montague"))
        names = NameServer("127.0.0.1", 0, with_services(cls.capulet, cls.montague))
        for end in (names.close, cls.capulet.close, cls.montague.close):
            cls.addClassCleanup(end)
        for cluster, listener in ((cls.capulet, "juliet"), (cls.montague, "romeo")):
            cluster.set_up([names.address], authority, [listener, *WRITERS])

    async def test_nothing_is_lost_reordered_or_doubled_when_a_node_with_a_stream_dies(self):
        juliet = await self.person("juliet", self.capulet.nodes[0])
        romeo = await self.person("romeo", self.montague.nodes[0])
        await self.talk(juliet, romeo)
        dies = self.capulet.with_stream("montague.example", "out")
        others = self.capulet.without(dies)
        if juliet.port == dies.clients:
            await juliet.disconnect()
            juliet = await self.person("juliet", others[0])
        here, there = await self.writers(*others), await self.writers(*self.montague.nodes)
        to = dict.fromkeys(here, romeo.boundjid.bare) | dict.fromkeys(there, juliet.boundjid.bare)
        await self.kill_under_load(self.capulet, dies, to)
        await self.check({romeo: here, juliet: there})
        await asyncio.to_thread(self.capulet.start)
