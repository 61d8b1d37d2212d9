"""Signed and encrypted objects (RFC 3923) still verify and decrypt with OpenSSL at the far end of every path."""

from dataclasses import dataclass
from xml.sax.saxutils import escape

from fixture import GatewayTest
from pykit.ports import free_port
from servers import ProxySettings, three_nodes
from smime import CONTENT, Smime
from user_agent import SipMessage

E2E = "urn:ietf:params:xml:ns:xmpp-e2e"


@dataclass(frozen=True)
class Sample:
    entity: bytes
    is_encrypted: bool
    #: Whether carriage returns are sent as `&#13;`. The server's XML parser drops raw ones.
    escapes_line_ends: bool

    def stanza(self, to):
        text = escape(self.entity.decode(), {"\r": "&#13;"} if self.escapes_line_ends else {})
        return f"<message to='{to}' type='chat'><e2e xmlns='{E2E}'>{text}</e2e></message>"


class SmimeTest(GatewayTest):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.smime = Smime(cls.authority)
        cls.signed = cls.smime.sign()
        cls.encrypted = cls.smime.encrypt(cls.signed)
        cls.samples = [
            Sample(entity, entity is cls.encrypted, escapes_line_ends)
            for entity in (cls.signed, cls.encrypted)
            for escapes_line_ends in (False, True)
        ]

    async def send_samples(self, sender, to):
        for sample in self.samples:
            sender.send(sample.stanza(to))
        sender.round_trip()

    def wrapped_entity(self, message):
        wrapper = message.find(f".//{{{E2E}}}e2e")
        self.assertIsNotNone(wrapper, message)
        return wrapper.text.encode()

    def check_entity(self, entity, is_encrypted, restores_line_ends=False):
        signed = self.smime.decrypt(entity) if is_encrypted else entity
        self.assertEqual(self.smime.verify(signed, restores_line_ends and not is_encrypted), CONTENT)

    async def check_samples_arrive(self, recipient, inside="."):
        """`inside` is the path of an element that each message must have."""
        for sample in self.samples:
            message = await recipient.next_message()
            self.assertIsNotNone(message.find(inside), message)
            entity = self.wrapped_entity(message)
            self.assertEqual(entity, sample.entity if sample.escapes_line_ends else sample.entity.replace(b"\r", b""))
            self.check_entity(entity, sample.is_encrypted, restores_line_ends=not sample.escapes_line_ends)


class OneServer(SmimeTest):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.create_proxy()
        cls.start_server(ProxySettings(cls.proxy.port, "tcp", max_message_bytes=10_000))
        cls.proxy.start(cls.server)

    def test_openssl_refuses_changed_content(self):
        # Shows that the checks of the other tests can fail.
        for changed in (self.signed.replace(b"  \r\n", b"\r\n"), self.signed.replace(b"\r\n\t", b"\n\t")):
            with self.assertRaisesRegex(AssertionError, "Verification failure"):
                self.smime.verify(changed)

    async def test_live_delivery(self):
        sender, recipient = await self.new_user(), await self.new_user()
        await self.send_samples(sender, recipient.jid)
        await self.check_samples_arrive(recipient)

    async def test_offline_storage(self):
        sender, account = await self.new_user(), self.new_account()
        await self.send_samples(sender, account)
        await self.check_samples_arrive(await self.log_in(account), "{urn:xmpp:delay}delay")

    async def test_archive_xep0313(self):
        sender, recipient = await self.new_user(), await self.new_user()
        await self.send_samples(sender, recipient.jid)
        await self.check_samples_arrive(recipient)
        for user in (sender, recipient):
            user.set("<query xmlns='urn:xmpp:mam:2'/>")
            self.assertEqual(len(user.inbox), len(self.samples))
            await self.check_samples_arrive(user, "{urn:xmpp:mam:2}result")

    async def test_carbons_xep0280(self):
        sender, recipient = await self.new_user(), await self.new_user()
        copies = {}
        for direction, user in (("sent", sender), ("received", recipient)):
            copies[direction] = await self.log_in(user.jid, resource="garden")
            copies[direction].set("<enable xmlns='urn:xmpp:carbons:2'/>")
        await self.send_samples(sender, recipient.full_jid)
        for direction, user in copies.items():
            await self.check_samples_arrive(user, f"{{urn:xmpp:carbons:2}}{direction}")

    async def test_gateway_to_sip_s8(self):
        juliet, romeo = await self.new_user(), await self.new_user_agent()
        for sample in self.samples:
            juliet.send(sample.stanza(romeo.jid))
            self.check_entity((await romeo.accept()).entity(), sample.is_encrypted)

    async def send_from_sip(self, romeo, to, entity):
        parts = SipMessage.parse(b"no start line\r\n" + entity)
        headers = parts.lines("Content-Type", "Content-Transfer-Encoding")
        response = await romeo.request("MESSAGE", to, headers, parts.body)
        self.assertEqual(response.status, 200, response)

    async def check_from_sip(self, entity, is_encrypted):
        juliet, romeo = await self.new_user(), await self.new_user_agent()
        await self.send_from_sip(romeo, juliet.jid, entity)
        self.check_entity(self.wrapped_entity(await juliet.next_message()), is_encrypted)

    async def test_gateway_from_sip_signed_s8(self):
        await self.check_from_sip(self.signed, is_encrypted=False)

    async def test_gateway_from_sip_encrypted_s8(self):
        await self.check_from_sip(self.encrypted, is_encrypted=True)

    async def test_gateway_from_sip_with_a_binary_body(self):
        head = b"Content-Type: application/pkcs7-mime; smime-type=enveloped-data; name=smime.p7m\r\n\r\n"
        await self.check_from_sip(head + self.smime.encrypt(self.signed, "-outform", "DER"), is_encrypted=True)

    async def test_gateway_from_sip_with_a_binary_signature(self):
        lines = [
            b'Content-Type: multipart/signed; protocol="application/pkcs7-signature"; micalg=sha-256; boundary=part',
            *(b"", b"--part", CONTENT, b"--part"),
            *(b"Content-Type: application/pkcs7-signature", b"Content-Transfer-Encoding: binary", b""),
            *(self.smime.sign("-outform", "DER"), b"--part--", b""),
        ]
        await self.check_from_sip(b"\r\n".join(lines), is_encrypted=False)

    async def test_gateway_from_sip_to_offline_storage_and_the_archive(self):
        account, romeo = self.new_account(), await self.new_user_agent()
        await self.send_from_sip(romeo, account, self.signed)
        juliet = await self.log_in(account)
        self.check_entity(self.wrapped_entity(await juliet.next_message()), is_encrypted=False)
        juliet.set("<query xmlns='urn:xmpp:mam:2'/>")
        self.assertEqual(len(juliet.inbox), 1, "the message is not in the archive")
        self.check_entity(self.wrapped_entity(await juliet.next_message()), is_encrypted=False)

    async def test_gateway_from_sip_to_carbons(self):
        juliet, romeo = await self.new_user(), await self.new_user_agent()
        other = await self.log_in(juliet.jid, resource="garden")
        # With a negative priority, a session gets only copies.
        other.send("<presence><priority>-1</priority></presence>")
        other.set("<enable xmlns='urn:xmpp:carbons:2'/>")
        await self.send_from_sip(romeo, juliet.jid, self.signed)
        self.check_entity(self.wrapped_entity(await other.next_message()), is_encrypted=False)


class ThreeNodes(SmimeTest):
    async def test_delivery_to_another_node(self):
        nodes = self.enterContext(three_nodes(self.directory, self.authority, ProxySettings(free_port(udp=True))))
        sender, recipient = await self.new_user(nodes[1]), await self.new_user(nodes[2])
        await self.send_samples(sender, recipient.jid)
        await self.check_samples_arrive(recipient)
