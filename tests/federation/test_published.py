"""Domains publish the certificates of their servers (RFC 7673), and nobody else can say which they are."""

import asyncio
from hashlib import sha256

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from certificates import Office, Wanted
from peer import Peer, presenting
from people import Meeting
from signed_names import SignedNames
from stage import LOOPBACK, Rookery, begin

ARRIVES, REFUSED = "arrives", "remote-server-timeout"

# What the certificate of each domain is, what the domain publishes, and what becomes of a message.
OUTCOMES = {
    "key.example": (Wanted(is_self_signed=True), "3 1 1 {key}", ARRIVES),
    "another-key.example": (Wanted(("another-key.example",)), "3 1 1 " + "00" * 32, REFUSED),
    "unknown.example": (Wanted(("unknown.example",)), "9 1 1 {key}", ARRIVES),
    # RFC 7673 §4.1: the name of the machine counts as well if the domain has proved it.
    "machine.example": (Wanted(("host.machine.example",)), None, ARRIVES),
    "nothing.example": (Wanted(is_self_signed=True), None, REFUSED),
    # RFC 7673 §3.1
    "forged.example": (Wanted(("forged.example",)), None, REFUSED),
}


class Published(Meeting):
    """Servers believe certificates alone, or keys as well (XEP-0220)."""

    @classmethod
    def setUpClass(cls):
        path, cls.authority = begin(cls.addClassCleanup)
        cls.office = Office(cls.authority, path)
        cls.names = SignedNames("127.0.0.1", 0, {})
        cls.names.forged = {"forged.example"}
        cls.addClassCleanup(cls.names.close)
        keys = cls.names.write_key(path / "keys")
        cls.servers = [Rookery(f"{name}.example", path) for name in ("capulet", "montague")]
        for server, dialback in zip(cls.servers, ("false", "true")):
            cls.addClassCleanup(server.kill)
            settings = f'{LOOPBACK}\ndnssec = true\ndnssec_keys = "{keys}"\ndialback = {dialback}'
            server.set_up([cls.names.address], cls.authority, ["juliet"], settings)

    async def test_certificates_are_those_that_the_domain_publishes_rfc7673_s4(self):
        heard = {}
        for domain, (wanted, record, _) in OUTCOMES.items():
            file = self.office.issue(domain, wanted)
            peer = Peer(presenting(file, self.office.key, is_server=True))
            self.addCleanup(peer.close)
            await peer.listen()
            self.names.place(domain, peer.port)
            heard[domain] = peer
            if record:
                key = x509.load_pem_x509_certificate(file.read_bytes()).public_key()
                key = key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
                self.names.publish(domain, peer.port, record.format(key=sha256(key).hexdigest()))
        for server, believes_keys in zip(self.servers, (False, True)):
            juliet = await self.person("juliet", server)
            for domain, (_, record, outcome) in OUTCOMES.items():
                with self.subTest(domain, server=server.domain):
                    if believes_keys and domain == "nothing.example":
                        outcome = ARRIVES
                    juliet.send_message(f"romeo@{domain}", "do you love me")
                    if outcome == ARRIVES:
                        self.assertEqual((await heard[domain].hear()).get("to"), f"romeo@{domain}")
                    else:
                        self.assertEqual((await juliet.hear("error"))["error"]["condition"], outcome)

    async def test_an_operator_sees_that_a_certificate_is_none_of_them(self):
        peer = Peer(presenting(self.office.issue("seen", Wanted(("seen.example",))), self.office.key, is_server=True))
        self.addCleanup(peer.close)
        await peer.listen()
        self.names.place("seen.example", peer.port)
        self.names.publish("seen.example", peer.port, "3 1 1 " + "00" * 32)
        checked = await asyncio.to_thread(self.servers[1].check, "seen.example")
        self.assertIn("none of the domain's TLSA records", checked.stderr)
