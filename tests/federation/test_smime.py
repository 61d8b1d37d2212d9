"""S/MIME objects (RFC 3923) still verify and decrypt with OpenSSL after they have crossed to or from Prosody."""

import asyncio
import subprocess
from xml.sax.saxutils import escape

from names import NameServer
from others import NAMES, Prosody
from people import Meeting
from slixmpp.xmlstream.handler import Callback
from slixmpp.xmlstream.matcher import MatchXPath
from stage import LOOPBACK, PATIENCE, Rookery, begin

E2E = "urn:ietf:params:xml:ns:xmpp-e2e"

# The signature covers the line ends, the trailing blanks, and characters that XML must escape.
CONTENT = (
    "Content-Type: message/cpim\r\n\r\n"
    "From: <im:sender@example.org>\r\nTo: <im:recipient@example.org>\r\n\r\n"
    "Content-Type: text/plain; charset=utf-8\r\n\r\n"
    "Grüße <&> ]]> 🌹  \r\n\r\n\tWherefore art thou?\r\n"
).encode()


def cms(*arguments, data):
    done = subprocess.run(["openssl", "cms", *arguments], input=data, capture_output=True)
    assert done.returncode == 0, done.stderr
    return done.stdout


class SmimeWithProsody(Meeting):
    @classmethod
    def setUpClass(cls):
        path, cls.authority = begin(cls.addClassCleanup)
        names = NameServer(NAMES, 53, {})
        cls.addClassCleanup(names.close)
        cls.rookery, cls.prosody = Rookery("capulet.example", path), Prosody("montague.example", path)
        for server in (cls.rookery, cls.prosody):
            cls.addClassCleanup(server.kill)
            names.place(server.domain, server.servers)
        cls.rookery.set_up([names.address], cls.authority, ["juliet"], LOOPBACK)
        cls.prosody.set_up(cls.authority, ["romeo"], insists=True)
        cls.authority.sign("user.example", path)
        cls.certificate, cls.key = path / "certificate.pem", path / "key.pem"

    async def check_direction(self, sender, recipient):
        inbox = asyncio.Queue()
        recipient.register_handler(
            Callback("e2e", MatchXPath(f"{{jabber:client}}message/{{{E2E}}}e2e"), inbox.put_nowait)
        )

        async def transfer(entity, escapes):
            wrapper = f"<e2e xmlns='{E2E}'>{escape(entity.decode(), escapes)}</e2e>"
            sender.send_raw(f"<message to='{recipient.boundjid}' type='chat'>{wrapper}</message>")
            return (await asyncio.wait_for(inbox.get(), PATIENCE)).xml.findtext(f"{{{E2E}}}e2e").encode()

        def verify(entity):
            # Without -binary, OpenSSL restores the CRLF line ends that an XML parser has turned into LF.
            return cms("-verify", "-CAfile", self.authority.certificate, data=entity)

        signed = cms("-sign", "-binary", "-crlfeol", "-signer", self.certificate, "-inkey", self.key, data=CONTENT)
        encrypted = cms("-encrypt", "-binary", "-crlfeol", "-aes128", self.certificate, data=signed)
        for escapes in ({}, {"\r": "&#13;"}):
            with self.subTest(sender=sender.boundjid, escapes=escapes):
                self.assertEqual(verify(await transfer(signed, escapes)), CONTENT)
                decrypted = cms("-decrypt", "-inkey", self.key, data=await transfer(encrypted, escapes))
                self.assertEqual(verify(decrypted), CONTENT)

    async def test_signed_and_encrypted_objects_cross_in_both_directions(self):
        juliet, romeo = await self.person("juliet", self.rookery), await self.person("romeo", self.prosody)
        await self.check_direction(juliet, romeo)
        await self.check_direction(romeo, juliet)
