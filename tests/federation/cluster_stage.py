"""A cluster that is one server for others, and people who number what they write."""

import asyncio
import json
import time
from pathlib import Path
from uuid import uuid4

from people import Meeting, Person
from pykit import rookery
from pykit.redis import Redis
from stage import PATIENCE, Authority, Rookery, Server, Wire

NODES = 3
WRITERS = [f"writer{number}" for number in range(4)]
# 200 messages in a second, for 5 seconds. A node dies after the first one: the others need some seconds to take over.
MESSAGES, PAUSE, DEATH = 250, 0.02, 1
# Seconds after the last message in which a duplicate is still noticed.
DUPLICATE_WINDOW = 1

SETTINGS = """
private_networks = ["127.0.0.0/8"]
[shutdown]
grace_seconds = 0
"""


class Cluster(rookery.Cluster):
    """Nodes that are one server. Others reach it as by a load balancer, at `servers`."""

    def __init__(self, domain: str, folder: Path):
        self.domain, self.redis = domain, Redis(folder)
        super().__init__((Rookery(domain, folder) for _ in range(NODES)), self.redis.rookery_settings())
        self.way = Wire(self.nodes[0].servers).lay_apart()
        self.servers = self.way.port

    def set_up(self, names: list[str], authority: Authority, people: list[str]) -> None:
        self.redis.start()
        for node in self.nodes:
            node.set_up(names, authority, [], SETTINGS)
        self.nodes[0].add_accounts(f"{name}@{self.domain}" for name in people)

    def without(self, node: Rookery) -> list[Rookery]:
        return [other for other in self.nodes if other is not node]

    def kill(self, node: Rookery) -> None:
        """Other servers reach another node from then on."""
        self.way.to = self.without(node)[0].servers
        node.kill()

    def rooms(self) -> list[int]:
        """How many rooms each node has."""
        return [int(node.metrics().split("\nrookery_muc_rooms ")[1].split()[0]) for node in self.nodes]

    def close(self) -> None:
        super().close()
        self.redis.close()

    def with_stream(self, domain: str, direction: str) -> Rookery:
        """The node that has the stream to a domain (`out`), or the one from there (`in`). All nodes have to run."""
        for node in self.nodes:
            own = json.loads(node.ctl("cluster", "status", "--output", "json"))["seen_by"]
            streams = [stream for stream in node.streams(domain) if stream["node"] == own]
            if any(stream["direction"] == direction and stream["address"] for stream in streams):
                return node
        raise AssertionError(f"no node has a stream with {domain}")


class Writer(Person):
    """Somebody who numbers what he writes, and knows what his server has acknowledged (XEP-0198) or sent back."""

    def __init__(self, name: str, server: Server):
        super().__init__(name, server)
        self.register_plugin("xep_0198", {"window": 1})
        self.written = 0
        # Nobody takes a message for one of somebody who had this name before.
        self.mark = uuid4().hex
        self.acknowledged, self.refused = set(), {}
        self.add_event_handler("stanza_acked", self.note_acknowledged)
        self.add_event_handler("message_error", self.note_refused)

    def number(self, identifier: str) -> int:
        return int(identifier.removeprefix(f"{self.mark}-"))

    def note_acknowledged(self, stanza) -> None:
        if stanza.name == "message":
            self.acknowledged.add(self.number(stanza["id"]))

    def note_refused(self, error) -> None:
        self.refused[self.number(error["id"])] = error["error"]["condition"]

    async def write(self, to: str, messages: int, pause: float, kind: str = "chat") -> None:
        for _ in range(messages):
            message = self.make_message(to, f"{self.boundjid.user} {self.written}", mtype=kind)
            message["id"] = f"{self.mark}-{self.written}"
            self.written += 1
            message.send()
            await asyncio.sleep(pause)

    async def is_answered(self) -> None:
        """Waits until his server has said of each message what became of it."""
        while len(self.acknowledged | self.refused.keys()) < self.written:
            self["xep_0198"].request_ack()
            await asyncio.sleep(0.1)

    def fates(self, heard: list[str]) -> dict[str, list[int]]:
        """Of what he has written and got no error for: what somebody who heard all this has not heard, has heard late, or twice."""
        numbers = [int(number) for name, number in map(str.split, heard) if name == self.boundjid.user]
        arrived = list(dict.fromkeys(numbers))
        return {
            "lost": sorted(set(range(self.written)) - self.refused.keys() - set(arrived)),
            "late": [number for before, number in zip(arrived, arrived[1:]) if number < before],
            "twice": [number for number in arrived if numbers.count(number) > 1],
        }


class UnderLoad(Meeting):
    """A test in which people write while nodes die."""

    async def writers(self, *servers: Server) -> list[Writer]:
        """Some people, in turn on these servers."""
        writers = [await Writer(name, servers[number % len(servers)]).enter() for number, name in enumerate(WRITERS)]
        self.people += writers
        return writers

    async def kill_under_load(self, cluster: Cluster, node: Rookery, writers: dict[Writer, str], kind: str = "chat") -> None:
        """Each writes to somebody or a room."""
        writing = asyncio.gather(*(writer.write(to, MESSAGES, PAUSE, kind) for writer, to in writers.items()))
        await asyncio.sleep(DEATH)
        cluster.kill(node)
        await writing
        await asyncio.wait_for(asyncio.gather(*(writer.is_answered() for writer in writers)), PATIENCE)

    async def check(self, senders: dict[Person, list[Writer]]) -> None:
        """Each listener gets the messages of its senders: none is lost, reordered or doubled."""
        heard = {listener: [] for listener in senders}
        # A server acknowledges a message before it delivers it.
        deadline = time.monotonic() + PATIENCE
        for listener, writers in senders.items():
            while time.monotonic() < deadline and any(writer.fates(heard[listener])["lost"] for writer in writers):
                await asyncio.sleep(0.1)
                heard[listener] += all_heard(listener)
        await asyncio.sleep(DUPLICATE_WINDOW)
        for listener, writers in senders.items():
            heard[listener] += all_heard(listener)
            for writer in writers:
                with self.subTest(listener=listener.boundjid, writer=writer.boundjid):
                    self.assertEqual(writer.fates(heard[listener]), {"lost": [], "late": [], "twice": []})


def all_heard(person: Person) -> list[str]:
    """What has been said to somebody, in the order in which it came."""
    heard = (person.heard.get_nowait() for _ in range(person.heard.qsize()))
    return [message["body"] for message in heard if message["type"] in ("chat", "groupchat") and message["body"]]
