"""Which certificates of another server prove its domain, and what happens when one does not (RFC 9525, XEP-0178)."""

from xml.etree.ElementTree import Element

from certificates import Office, Wanted
from names import NameServer
from peer import CONDITION, KEY, SASL, Peer, Stream, call, presenting
from people import Meeting, Person
from stage import LOOPBACK, Rookery, begin

# The domain of the other server, what its certificate says, and whether that proves the domain.
CERTIFICATES = [
    ("right.example", Wanted(("other.example", "right.example")), True),
    ("expired.example", Wanted(("expired.example",), begins=-3, ends=-1), False),
    ("early.example", Wanted(("early.example",), begins=1, ends=3), False),
    ("itself.example", Wanted(("itself.example",), is_self_signed=True), False),
    ("another.example", Wanted(("other.example",)), False),
    # RFC 9525 §2: the common name says nothing.
    ("common.example", Wanted(common_name="common.example"), False),
    # RFC 9525 §6.3: an asterisk is one whole label, the first one.
    ("one.below.example", Wanted(("*.below.example",)), True),
    ("below.example", Wanted(("*.below.example",)), False),
    ("two.one.below.example", Wanted(("*.below.example",)), False),
    ("part.below.example", Wanted(("p*.below.example",)), False),
    ("middle.below.example", Wanted(("middle.*.example",)), False),
    ("chain.example", Wanted(("chain.example",), has_intermediate=True, shows_intermediate=True), True),
    ("gap.example", Wanted(("gap.example",), has_intermediate=True), False),
]


class Certificates(Meeting):
    """capulet.example takes dialback as well, verona.example insists on certificates."""

    @classmethod
    def setUpClass(cls):
        path, authority = begin(cls.addClassCleanup)
        cls.office = Office(authority, path)
        cls.names = NameServer("127.0.0.1", 0, {})
        cls.addClassCleanup(cls.names.close)
        cls.capulet, cls.verona = (Rookery(f"{name}.example", path) for name in ("capulet", "verona"))
        for server, more in ((cls.capulet, ""), (cls.verona, "\ndialback = false")):
            cls.addClassCleanup(server.kill)
            server.set_up([cls.names.address], authority, ["juliet"], LOOPBACK + more)

    async def asyncSetUp(self):
        await super().asyncSetUp()
        self.lenient, self.strict = await self.person("juliet", self.capulet), await self.person("juliet", self.verona)

    async def test_a_certificate_proves_what_it_names_and_nothing_else(self):
        for domain, wanted, is_proof in CERTIFICATES:
            with self.subTest(domain):
                certificate = self.office.issue(domain, wanted)
                peer = Peer(presenting(certificate, self.office.key, is_server=True))
                await peer.listen()
                self.names.place(domain, peer.port)
                await self.is_called(peer, domain, is_proof)
                own = presenting(certificate, self.office.key, is_server=False)
                for juliet, server in ((self.lenient, self.capulet), (self.strict, self.verona)):
                    stream, features = await call(server.servers, domain, server.domain, own)
                    await self.calls(stream, features, domain, juliet, is_proof)
                peer.close()

    async def is_called(self, peer: Peer, domain: str, is_proof: bool):
        """The other server is believed, or it is the right one by the DNS, which is enough for one of ours."""
        self.lenient.send_message(f"romeo@{domain}", "by any name")
        self.assertEqual((await peer.hear()).get("from"), str(self.lenient.boundjid))
        self.strict.send_message(f"romeo@{domain}", "by this name")
        if is_proof:
            self.assertEqual((await peer.hear()).get("from"), str(self.strict.boundjid))
        else:
            self.assertEqual((await self.strict.hear())["error"]["condition"], "remote-server-timeout")

    async def calls(self, stream: Stream, features: Element, domain: str, juliet: Person, is_proof: bool):
        """EXTERNAL is for whoever can use it (XEP-0178 §3). All others may send a key (XEP-0220), unless certificates are insisted on."""
        own = juliet.boundjid.domain
        self.assertEqual(features.find(f".//{SASL}mechanism") is not None, is_proof)
        answer = await stream.authenticate(domain, own)
        self.assertEqual(answer.tag, f"{SASL}success" if is_proof else f"{SASL}failure")
        if not is_proof:
            stream.say(f"<db:result from='{domain}' to='{own}'>{KEY}</db:result>")
            answer = await stream.hear()
            if juliet is self.strict:
                self.assertIsNotNone(answer.find(f".//{CONDITION}not-authorized"))
                return
            self.assertEqual(answer.get("type"), "valid")
        stream.say(f"<message from='romeo@{domain}' to='{juliet.boundjid}'><body>it is I</body></message>")
        self.assertEqual((await juliet.hear())["from"], f"romeo@{domain}")
        stream.writer.close()
