"""Whatever the DNS says of another server, a message arrives there or comes back."""

import asyncio
import socket
import struct
from xml.etree.ElementTree import Element

from certificates import Office, Wanted
from names import A, NO_ERROR, SRV, NameServer, message, question, wire
from peer import Peer, presenting
from people import Meeting, Person
from stage import LOOPBACK, Rookery, begin

SERVER_FAILURE = 2
# Where a server is that no record of type SRV names (RFC 6120 §3.2.2).
BARE, PORT = "127.0.0.10", 5269
ARRIVES = "arrives"

# What becomes of a message to each domain.
OUTCOMES = {
    # RFC 2782: the next one is tried, by priority, then among equals.
    "closed-first.example": ARRIVES,
    "closed-equals.example": ARRIVES,
    "frozen-first.example": ARRIVES,
    "hollow-first.example": ARRIVES,
    "closed.example": "remote-server-timeout",
    "alias.example": ARRIVES,
    "host-alias.example": ARRIVES,
    # RFC 1035 §4.2.1: what is cut off is asked for again by TCP.
    "long.example": ARRIVES,
    # RFC 6120 §3.2.2: without any record of type SRV, the domain itself is the machine.
    "bare.example": ARRIVES,
    # RFC 6120 §3.2.1, rule 9: the same where the DNS has no answer about such records.
    "half.example": ARRIVES,
    # RFC 6120 §3.2.1: there is no such service.
    "no-service.example": "remote-server-not-found",
    "nowhere.example": "remote-server-not-found",
    # XEP-0368: it has TLS from the start; or says that it has not, and then only another record of type SRV counts.
    "direct.example": ARRIVES,
    "not-direct.example": ARRIVES,
    "neither.example": "remote-server-not-found",
    # Records of another name say nothing.
    "lying.example": "remote-server-not-found",
}


class Odd(NameServer):
    """Does to some domains what name servers do when they are ill."""

    def reply(self, query: bytes, is_datagram: bool) -> bytes | None:
        name, kind = question(query)
        domain = ".".join(name.split(".")[-2:])
        if domain == "silent.example":
            return None
        if domain == "failing.example" or (domain == "half.example" and kind == SRV):
            return message(query, SERVER_FAILURE, [])
        if domain == "long.example" and is_datagram:
            return message(query, NO_ERROR, [], is_truncated=True)
        if domain == "lying.example":
            return message(query, NO_ERROR, self.find(name.replace("lying", "long"), kind))
        return super().reply(query, is_datagram)


class Names(Meeting):
    """The server of capulet.example asks one name server. The first one of montague.example says nothing."""

    @classmethod
    def setUpClass(cls):
        path, authority = begin(cls.addClassCleanup)
        office = Office(authority, path)
        cls.context = presenting(office.issue("any", Wanted()), office.key, is_server=True)
        cls.context.set_alpn_protocols(["xmpp-server"])
        cls.names = Odd("127.0.0.1", 0, {})
        cls.addClassCleanup(cls.names.close)
        dead = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        dead.bind(("127.0.0.1", 0))
        cls.addClassCleanup(dead.close)
        cls.capulet, cls.montague = (Rookery(f"{name}.example", path) for name in ("capulet", "montague"))
        direct, silent = f'\ntls_address = ["127.0.0.1:{cls.montague.direct}"]', "127.0.0.1:%d" % dead.getsockname()[1]
        for server, names, more in ((cls.capulet, [], ""), (cls.montague, [silent], direct)):
            cls.addClassCleanup(server.kill)
            server.set_up([*names, cls.names.address], authority, ["juliet"], LOOPBACK + more)

    async def asyncSetUp(self):
        await super().asyncSetUp()
        self.peer, self.direct = Peer(self.context), Peer(self.context, is_direct=True)
        for peer in (self.peer, self.direct):
            self.addCleanup(peer.close)
        self.names.records.clear()
        await self.peer.listen()
        await self.direct.listen()
        hollow = await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0)
        self.addCleanup(hollow.close)
        self.publish(self.peer.port, self.direct.port, hollow.sockets[0].getsockname()[1])
        await self.peer.listen(PORT, BARE)

    def publish(self, port: int, direct: int, hollow: int):
        """Has the name server know the domains. A hollow port takes connections and ends them, as a load balancer does without a server."""
        names, nothing, bare = self.names, [(SRV, struct.pack(">HHH", 0, 0, 0) + wire("."))], [(A, socket.inet_aton(BARE))]
        closed, frozen = self.closed(), self.frozen()
        for domain, dead in (("closed-first", closed), ("frozen-first", frozen), ("hollow-first", hollow)):
            names.place(f"{domain}.example", dead, priority=1)
            names.place(f"{domain}.example", port, priority=2)
        for weight in (50, 40, 30, 20):
            names.place("closed-equals.example", closed, weight=weight)
        names.place("closed-equals.example", port, weight=10)
        names.place("closed.example", closed)
        names.place("long.example", port)
        names.aliases["_xmpp-server._tcp.alias.example"] = "_xmpp-server._tcp.closed-first.example"
        names.place("host-alias.example", port)
        del names.records["host.host-alias.example"]
        names.aliases["host.host-alias.example"] = "host.closed.example"
        names.place("direct.example", direct, service="xmpps-server")
        names.place("not-direct.example", port)
        names.records |= {"bare.example": bare, "half.example": bare, "no-service.example": bare, "neither.example": bare,
                          "_xmpp-server._tcp.no-service.example": nothing, "_xmpps-server._tcp.neither.example": nothing,
                          "_xmpps-server._tcp.not-direct.example": nothing}

    def closed(self) -> int:
        """A port that refuses connections."""
        bound = socket.socket()
        bound.bind(("127.0.0.1", 0))
        self.addCleanup(bound.close)
        return bound.getsockname()[1]

    def frozen(self) -> int:
        """A port that answers nobody: others already wait there, and are not accepted."""
        listener, *waiting = (socket.socket() for _ in range(3))
        listener.bind(("127.0.0.1", 0))
        listener.listen(0)
        for one in waiting:
            one.setblocking(False)
            one.connect_ex(listener.getsockname())
        for one in (listener, *waiting):
            self.addCleanup(one.close)
        return listener.getsockname()[1]

    async def outcomes(self, juliet: Person, domains: list[str]) -> dict[str, str]:
        """What becomes of one message to each domain, all sent at once."""
        self.peer.heard = self.direct.heard = juliet.heard
        for domain in domains:
            juliet.send_message(f"romeo@{domain}", "where art thou")
        found = {}
        for _ in domains:
            stanza = await self.peer.hear()
            if isinstance(stanza, Element):
                found[stanza.get("to").partition("@")[2]] = ARRIVES
            else:
                found[stanza["from"].domain] = stanza["error"]["condition"]
        return found

    async def test_a_message_arrives_or_comes_back_whatever_the_dns_says(self):
        juliet = await self.person("juliet", self.capulet)
        self.assertEqual(await self.outcomes(juliet, list(OUTCOMES)), OUTCOMES)

    async def test_a_message_comes_back_when_the_dns_does_not_answer(self):
        juliet = await self.person("juliet", self.capulet)
        outcomes = await self.outcomes(juliet, ["silent.example", "failing.example"])
        self.assertEqual(len(outcomes), 2)
        self.assertNotIn(ARRIVES, outcomes.values())

    async def test_a_name_server_that_says_nothing_is_passed_over(self):
        juliet = await self.person("juliet", self.montague)
        for domain in ("closed-first.example", "long.example"):
            with self.subTest(domain):
                self.assertEqual(await self.outcomes(juliet, [domain]), {domain: ARRIVES})

    async def test_tls_from_the_start_names_domain_and_protocol_xep0368_s3(self):
        told = []
        self.context.sni_callback = lambda session, name, _: told.append((session, name))
        self.names.place("told.example", self.direct.port, service="xmpps-server")
        juliet = await self.person("juliet", self.capulet)
        self.assertEqual(await self.outcomes(juliet, ["told.example"]), {"told.example": ARRIVES})
        self.assertEqual([(session.selected_alpn_protocol(), name) for session, name in told], [("xmpp-server", "told.example")])

    async def test_two_of_this_server_begin_with_tls(self):
        self.names.place("montague.example", self.montague.direct, service="xmpps-server")
        juliet, namesake = await self.person("juliet", self.capulet), await self.person("juliet", self.montague)
        juliet.send_message(namesake.boundjid.bare, "hello")
        self.assertEqual((await namesake.hear())["from"], juliet.boundjid)
