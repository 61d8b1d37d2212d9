"""Federation with peers that differ from this server: their limits, certificates, names and spam."""

import asyncio
import ssl
import subprocess
from pathlib import Path
from xml.etree.ElementTree import Element

from certificates import Office, Wanted
from names import SRV, NameServer, message, question
from peer import CONDITION, KEY, PROCEED, SASL, STARTTLS, STREAM, SUCCESS, TLS, Peer, Stream, call, presenting
from people import Meeting, Person
from pykit.ports import free_port
from stage import LOOPBACK, PATIENCE, Rookery, begin, openssl

OURS, SECOND, GUESTS, OPEN_GUESTS = "capulet.example", "second.example", "guests.example", "open-guests.example"
SERVER_FAILURE = 2
SM = "urn:xmpp:sm:3"
SETTINGS = """
{loopback}
block_lists = ["{folder}/blocked"]
[router]
subscription_requests = 5
[[host]]
name = "{second}"
tls = {{ certificate = "{certificate}", key = "{key}" }}
[[host]]
name = "{guests}"
auth = {{ anonymous = true }}
[[host]]
name = "{open_guests}"
auth = {{ anonymous = true, anonymous_federation = true }}
"""
ACME = """
data_dir = "{folder}/acme"
[[host]]
name = "{host}"
[acme]
enabled = true
names = ["conference.{host}"]
[federation]
address = ["127.0.0.1:5269"]
"""


def stream_error(condition: str, text: str = "") -> str:
    namespace = "xmlns='urn:ietf:params:xml:ns:xmpp-streams'"
    return f"<stream:error><{condition} {namespace}/><text {namespace}>{text}</text></stream:error></stream:stream>"


def condition(stanza: Element) -> str:
    return next(it.tag.removeprefix(CONDITION) for it in stanza.iter() if it.tag.startswith(CONDITION))


class FlakyNames(NameServer):
    """Fails or ignores the queries in `failing` and `silent`, which hold pairs of name and record type."""

    def __init__(self):
        super().__init__("127.0.0.1", 0, {})
        self.failing, self.silent = set(), set()

    def reply(self, query, is_datagram):
        if question(query) in self.silent:
            return None
        if question(query) in self.failing:
            return message(query, SERVER_FAILURE, [])
        return super().reply(query, is_datagram)


class StrictPeer(Peer):
    """Knows its domain in one spelling only, and closes the stream over a body above a limit it does not advertise."""

    def __init__(self, context, domain, has_acks):
        super().__init__(context)
        self.domain, self.has_acks = domain, has_acks

    async def serve(self, stream):
        features, count = STARTTLS, 0
        while (element := await stream.hear()) is not None:
            if element.tag == f"{STREAM}stream":
                stream.greet(self.domain, element.get("from"), "id='peer'")
                if element.get("to") != self.domain:
                    stream.say(stream_error("host-unknown"))
                    break
                stream.say(f"<stream:features>{features}</stream:features>")
            elif element.tag == f"{TLS}starttls":
                stream.say(PROCEED)
                await stream.secure(self.context)
                features = self.proof
            elif element.tag == f"{SASL}auth":
                stream.say(SUCCESS)
                stream.begin_anew()
                features = f"<sm xmlns='{SM}'/>" if self.has_acks else ""
            elif element.tag == f"{{{SM}}}enable":
                stream.say(f"<enabled xmlns='{SM}'/>")
            elif element.tag == f"{{{SM}}}r":
                stream.say(f"<a xmlns='{SM}' h='{count}'/>")
            elif len(element.findtext("{jabber:server}body", "")) > 100_000:
                stream.say(stream_error("policy-violation", "XML stanza is too big"))
                while await stream.hear() is not None:
                    pass
                break
            else:
                count += 1
                self.heard.put_nowait(element)
        stream.writer.close()


class Interop(Meeting):
    """One server for all tests. Each test has remote domains of its own."""

    @classmethod
    def setUpClass(cls):
        cls.folder, authority = begin(cls.addClassCleanup)
        cls.authority, cls.office = authority, Office(authority, cls.folder)
        cls.names = FlakyNames()
        cls.addClassCleanup(cls.names.close)
        cls.server = Rookery(OURS, cls.folder)
        cls.addClassCleanup(cls.server.kill)
        cls.names.place(OURS, cls.server.servers)
        (cls.folder / "blocked").touch()
        wanted = "subjectAltName=DNS:second.example\nextendedKeyUsage=serverAuth"
        settings = SETTINGS.format(
            loopback=LOOPBACK,
            folder=cls.folder,
            second=SECOND,
            certificate=cls.office.sign(SECOND, cls.office.authority, Wanted(), wanted),
            key=cls.office.key,
            guests=GUESTS,
            open_guests=OPEN_GUESTS,
        )
        cls.server.set_up([cls.names.address], authority, ["juliet", "nurse"], settings)

    def context(self, domain, is_server=False):
        return presenting(self.office.issue(domain, Wanted((domain,))), self.office.key, is_server)

    async def serve(self, domain, peer=None):
        """Starts a peer and publishes it as the server of `domain`."""
        peer = peer or Peer(self.context(domain, is_server=True))
        self.addCleanup(peer.close)
        await peer.listen()
        self.names.place(domain, peer.port)
        return peer

    async def connect(self, domain, to=OURS):
        """Opens an authenticated stream from `domain`."""
        stream, _ = await call(self.server.servers, domain, to, self.context(domain))
        self.addCleanup(stream.writer.close)
        self.assertEqual((await stream.authenticate(domain, to)).tag, f"{SASL}success")
        return stream

    async def guest(self, host):
        """Logs in anonymously. Returns the stream and the full JID."""
        stream = Stream(*await asyncio.open_connection("127.0.0.1", self.server.clients))
        self.addCleanup(stream.writer.close)

        async def exchange(request):
            stream.begin_anew()
            stream.say(f"<stream:stream xmlns='jabber:client' xmlns:stream='{STREAM[1:-1]}' to='{host}' version='1.0'>")
            await stream.hear()
            await stream.hear()
            stream.say(request)
            return await stream.hear()

        await exchange(STARTTLS)
        await stream.secure(self.context(host))
        await exchange(f"<auth xmlns='{SASL[1:-1]}' mechanism='ANONYMOUS'/>")
        bound = await exchange("<iq type='set' id='b'><bind xmlns='urn:ietf:params:xml:ns:xmpp-bind'/></iq>")
        return stream, bound[0][0].text

    async def command(self, *arguments):
        return await asyncio.to_thread(self.server.attempt, *self.server.command_line(*arguments))

    async def logged(self, *words):
        """Waits for a log line with all these words."""
        async with asyncio.timeout(PATIENCE):
            while not any(all(word in line for word in words) for line in self.server.output().splitlines()):
                await asyncio.sleep(0.05)

    async def test_the_header_selects_the_certificate_without_sni_rfc6120_s5_4_3_1(self):
        context = ssl.create_default_context(cafile=self.authority.certificate)
        context.check_hostname, context.verify_flags = False, ssl.VERIFY_DEFAULT
        for host in (OURS, SECOND):
            stream, _ = await call(self.server.servers, "plain.example", host, context)
            self.assertIn(("DNS", host), stream.writer.get_extra_info("peercert")["subjectAltName"])
            stream.writer.close()

    async def test_anonymous_logins_reach_other_servers_only_if_allowed_xep0175(self):
        peer = await self.serve("far.example")
        guest, jid = await self.guest(GUESTS)
        muc = "http://jabber.org/protocol/muc"
        addresses = "<addresses xmlns='http://jabber.org/protocol/address'><address type='to' jid='a@far.example'/>"
        for stanza in (
            "<message to='a@far.example'><body>x</body></message>",
            "<presence to='a@far.example' type='subscribe'/>",
            f"<presence to='room@far.example/nick'><x xmlns='{muc}'/></presence>",
            "<iq to='far.example' type='get' id='1'><ping xmlns='urn:xmpp:ping'/></iq>",
            f"<message to='room@conference.{OURS}'><x xmlns='{muc}#user'><invite to='a@far.example'/></x></message>",
            f"<iq to='room@conference.{OURS}' type='set' id='m'><query xmlns='{muc}#admin'>"
            "<item jid='a@far.example' affiliation='member'/></query></iq>",
            f"<iq to='room@conference.{OURS}' type='set' id='f'><query xmlns='{muc}#owner'>"
            "<x xmlns='jabber:x:data' type='submit'>"
            "<field var='muc#roomconfig_roomadmins'><value>a@far.example</value></field></x></query></iq>",
            f"<iq to='pubsub.{OURS}' type='set' id='s'><pubsub xmlns='http://jabber.org/protocol/pubsub#owner'>"
            "<subscriptions node='n'><subscription jid='a@far.example' subscription='subscribed'/>"
            "</subscriptions></pubsub></iq>",
            f"<message to='{GUESTS}'>{addresses}</addresses><body>x</body></message>",
        ):
            with self.subTest(stanza):
                guest.say(stanza)
                self.assertEqual(condition(await guest.hear()), "not-allowed")
        guest.say("<message to='a@far.example' type='error'><body>x</body></message>")
        remote = await self.connect("far.example", GUESTS)
        remote.say(f"<iq from='far.example' to='{jid}' type='get' id='2'><ping xmlns='urn:xmpp:ping'/></iq>")
        self.assertEqual(condition(await peer.hear()), "service-unavailable")
        allowed, jid = await self.guest(OPEN_GUESTS)
        allowed.say("<message to='a@far.example'><body>x</body></message>")
        self.assertEqual((await peer.hear()).get("from"), jid)

    async def test_a_stanza_over_a_limit_is_answered_counted_and_logged(self):
        peer, juliet = await self.serve("odd.example"), await self.person("juliet", self.server)
        stream = await self.connect("odd.example")
        stream.say(f"<enable xmlns='{SM}'/>")
        await stream.hear()
        for size in (600_000, 300_000):
            stream.say(f"<message from='a@odd.example' to='{juliet.boundjid}'><body>{'x' * size}</body></message>")
        stream.say(f"<r xmlns='{SM}'/>")
        self.assertEqual(condition(await peer.hear()), "policy-violation")
        self.assertEqual(len((await juliet.hear())["body"]), 300_000)
        self.assertEqual((await stream.hear()).get("h"), "2")
        await self.logged("odd.example", "too large")

    async def test_only_the_stanza_that_is_too_large_for_the_peer_bounces(self):
        juliet = await self.person("juliet", self.server)
        bounces = asyncio.Queue()
        juliet.add_event_handler("message_error", bounces.put_nowait)
        for domain, has_acks in (("acks.example", True), ("no-acks.example", False)):
            with self.subTest(domain):
                peer = await self.serve(domain, StrictPeer(self.context(domain, is_server=True), domain, has_acks))
                for number, size in enumerate((1, 20_000, 150_000, 1, 200_000, 1)):
                    juliet.send_raw(f"<message to='a@{domain}' id='{number}'><body>{'x' * size}</body></message>")
                self.assertEqual([(await peer.hear()).get("id") for _ in range(4)], ["0", "1", "3", "5"])
                bounced = {(await asyncio.wait_for(bounces.get(), PATIENCE))["id"] for _ in range(2)}
                self.assertEqual(bounced, {"2", "4"})
                self.assertTrue(bounces.empty() and peer.heard.empty())

    async def test_spam_requests_give_way_and_are_hidden_once_blocked(self):
        async def request(domain, count):
            """Sends requests and a ping. Returns the conditions of the errors that precede the ping's answer."""
            peer, stream = await self.serve(domain), await self.connect(domain)
            for number in range(count):
                stream.say(f"<presence type='subscribe' from='u{number}@{domain}' to='nurse@{OURS}'/>")
            stream.say(f"<iq type='get' id='p' from='{domain}' to='nurse@{OURS}'><ping xmlns='urn:xmpp:ping'/></iq>")
            errors = []
            while (answer := await peer.hear()).get("id") != "p":
                errors.append(condition(answer))
            return errors

        self.assertEqual(await request("spam.example", 6), ["resource-constraint"])
        self.assertEqual(await request("first.example", 1), [])
        (self.folder / "blocked").write_text("spam.example\n")
        peer, stream = await self.serve("probe.spam.example"), await self.connect("probe.spam.example")
        async with asyncio.timeout(PATIENCE):
            while True:
                stream.say(f"<iq type='get' id='p' from='probe.spam.example' to='{OURS}'><a xmlns='urn:a'/></iq>")
                if condition(await peer.hear()) == "policy-violation":
                    break
                await asyncio.sleep(0.2)
        self.assertEqual(await self.pending_requests(), {"u0@first.example"})
        self.assertEqual(await request("later.example", 4), [])
        self.assertEqual(len(await self.pending_requests()), 5)

    async def pending_requests(self):
        """The senders of the requests that nurse gets at login."""
        nurse, senders = Person("nurse", self.server), set()
        nurse.auto_authorize = None
        nurse.add_event_handler("presence_subscribe", lambda request: senders.add(request["from"].bare))
        self.people.append(await nurse.enter())
        await nurse.disconnect()
        return senders

    async def test_a_dns_failure_is_temporary_and_unanswered_lookups_delay_nothing(self):
        juliet, peer = await self.person("juliet", self.server), await self.serve("dns.example")
        for domain, failing in (
            ("srv.example", ("_xmpp-server._tcp.srv.example", SRV)),
            ("a.example", ("a.example", 1)),
        ):
            self.names.failing.add(failing)
            juliet.send_message(f"a@{domain}", "x")
            self.assertEqual((await juliet.hear("error"))["error"]["type"], "wait")
        self.names.place("spare.example", free_port(), priority=9)
        self.names.records["_xmpp-server._tcp.dns.example"] += self.names.records["_xmpp-server._tcp.spare.example"]
        self.names.silent |= {("host.spare.example", 1), ("host.spare.example", 28), ("host.dns.example", 28)}
        self.names.silent.add(("_xmpps-server._tcp.dns.example", SRV))
        # Waiting for any of these takes longer than the server's negotiation timeout of 5 seconds.
        juliet.send_message("a@dns.example", "x")
        self.assertEqual((await peer.hear()).get("to"), "a@dns.example")

    async def test_a_certificate_that_cannot_be_checked_leaves_dialback(self):
        juliet, office = await self.person("juliet", self.server), self.office
        weak, request = self.folder / "weak.key", self.folder / "weak.request"
        openssl("req", "-newkey", "rsa:1024", "-nodes", "-subj", "/CN=x", "-keyout", str(weak), "-out", str(request))
        odd = "subjectAltName=DNS:odd-extension.example\n1.2.3.4=critical,ASN1:NULL"
        version_1 = Path(__file__).parents[2] / "crates/foundation/tls/fixtures/version1.pem"
        for domain, certificate, key in (
            ("version-1.example", version_1, version_1),
            ("odd-extension.example", office.sign("odd", office.authority, Wanted(), odd), office.key),
            ("weak-key.example", self.sign_request(request, "weak-key.example"), weak),
        ):
            for version in (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3):
                with self.subTest(domain=domain, version=version):
                    server, client = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
                    client.check_hostname, client.verify_mode = False, ssl.CERT_NONE
                    for context in (server, client):
                        context.set_ciphers("DEFAULT:@SECLEVEL=0")
                        context.maximum_version = version
                        context.load_cert_chain(certificate, key)
                    self.names.records.pop(f"_xmpp-server._tcp.{domain}", None)
                    await self.command("s2s", "close", domain)
                    await self.serve(domain, Peer(server))
                    stream, _ = await call(self.server.servers, domain, OURS, client)
                    self.assertEqual((await stream.authenticate(domain, OURS)).tag, f"{SASL}failure")
                    stream.say(f"<db:result from='{domain}' to='{OURS}'>{KEY}</db:result>")
                    self.assertEqual((await stream.hear()).get("type"), "valid")
                    stream.say(f"<message from='a@{domain}' to='{juliet.boundjid}'><body>x</body></message>")
                    self.assertEqual((await juliet.hear())["from"].domain, domain)
                    stream.writer.close()
                    await self.logged(domain, "too old or unusual")

    def sign_request(self, request, domain):
        """A certificate of the trusted authority for the key of `request`."""
        extensions, certificate = self.folder / "extensions", self.folder / f"{domain}.pem"
        extensions.write_text(f"subjectAltName=DNS:{domain}")
        signer = ("-CA", str(self.authority.certificate), "-CAkey", str(self.folder / "ca.key"))
        openssl("x509", "-req", "-in", str(request), *signer, "-extfile", str(extensions), "-out", str(certificate))
        return certificate

    async def test_a_peer_that_knows_only_its_punycode_name_gets_answers(self):
        domain = "xn--mller-kva.example"
        peer = await self.serve(domain, StrictPeer(self.context(domain, is_server=True), domain, has_acks=False))
        stream = await self.connect(domain)
        stream.say(f"<iq type='get' id='p' from='a@{domain}/r' to='{OURS}'><ping xmlns='urn:xmpp:ping'/></iq>")
        self.assertEqual((await peer.hear()).get("to"), f"a@{domain}/r")

    async def test_failures_of_incoming_streams_are_logged_with_their_cause(self):
        for domain, to, sent, cause in (
            ("lost.example", "nobody.example", "", "nobody.example is not served here"),
            ("no-tls.example", OURS, "", "without starting TLS"),
            ("bad-tls.example", OURS, STARTTLS, "TLS handshake failed"),
        ):
            stream = Stream(*await asyncio.open_connection("127.0.0.1", self.server.servers))
            stream.greet(domain, to)
            stream.say(sent)
            for _ in range(3 if sent else 2):
                await stream.hear()
            stream.writer.close()
            await self.logged(domain, cause)
        for domain, sent, cause in (
            ("misnamed.example", "</stream:stream>", "the certificate is for other names"),
            ("picky.example", stream_error("not-authorized", "we dislike you"), "we dislike you"),
            ("unlisted.example", f"<db:result from='unlisted.example' to='{OURS}'>x</db:result>", "has no server"),
        ):
            stream, _ = await call(self.server.servers, domain, OURS, self.context("other.example"))
            stream.say(sent)
            await self.logged(domain, cause)
            stream.writer.close()

    async def test_check_config_names_the_services_that_no_certificate_covers(self):
        warnings = (await self.command("check-config")).stderr
        self.assertIn(f"does not name pubsub.{OURS}", warnings)
        self.assertIn(f"{SECOND}.pem does not name conference.{SECOND}", warnings)
        self.assertNotIn(f"does not name conference.{OURS}", warnings)

    async def test_check_config_names_the_services_that_acme_does_not_order(self):
        config = self.folder / "acme.toml"
        config.write_text(ACME.format(folder=self.folder, host=OURS))
        command = [self.server.binary, "check-config", str(config)]
        warnings = (await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True)).stderr
        self.assertIn(f"will not name pubsub.{OURS}", warnings)
        self.assertNotIn(f"conference.{OURS}", warnings)

    async def test_s2s_check_tests_the_way_back(self):
        stranger = await self.serve("checked.example")
        self.names.place(SECOND, self.server.servers)
        self.names.place(f"pubsub.{OURS}", self.server.servers)
        self.names.place(GUESTS, stranger.port)
        for local, status, words in (
            (OURS, 0, f"return path: {OURS} leads to this server"),
            (SECOND, 0, "lacks the extended key usage clientAuth"),
            (f"pubsub.{OURS}", 0, "servers that require a valid certificate cannot reach"),
            (f"conference.{OURS}", 1, f"check the SRV record _xmpp-server._tcp.conference.{OURS}"),
            (GUESTS, 1, "lead to a different server"),
        ):
            with self.subTest(local):
                checked = await self.command("s2s", "check", "checked.example", "--from", local)
                self.assertIn(words, checked.stdout + checked.stderr)
                self.assertEqual(checked.returncode, status)
