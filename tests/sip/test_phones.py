"""Chat and presence with baresip and linphone, which are registered at Kamailio."""

from fixture import GatewayTest
from kamailio import Kamailio
from phones import Baresip, Linphone
from pykit.certificates import Authority
from pykit.client import Refused, checked
from pykit.processes import until
from servers import SIP_DOMAIN, ProxySettings, Rookery

NON_ASCII = "Grüße, 世界 🌹 <&>"


class TransportTests:
    """The tests that run over each transport between Kamailio and the gateway."""

    transport: str

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.start_server_and_proxy(cls.transport)

    async def check_phone(self, kind):
        juliet = await self.new_user()
        phone = await self.new_phone(kind, juliet)
        await self.check_messages(juliet, phone)
        await self.check_presence(juliet, phone)
        self.assertEqual(self.proxy.transports(juliet.user), {self.transport})
        # linphone's delivery reports are accepted, and not shown.
        self.assertEqual(set(self.proxy.message_statuses(phone.name)), {200})
        juliet.round_trip()
        self.assertEqual(list(juliet.inbox), [])

    async def check_messages(self, juliet, phone):
        await self.check_chat(juliet, phone, NON_ASCII)
        # linphone drops a message whose Call-ID it has seen before, so a thread must not map to one Call-ID.
        texts = ["one", "two", "two", "three"]
        for text in texts:
            juliet.message(phone.jid, text, "<thread>orchard</thread>")
        await phone.receives(texts[-1])
        self.assertEqual(phone.messages(), [NON_ASCII, *texts])

    async def check_presence(self, juliet, phone):
        await juliet.is_asked_by(phone.jid)
        await self.proxy.prints(f"response 200 to NOTIFY from {juliet.user}.")
        self.assertNotEqual(await phone.status(), "Online", "presence was revealed before the approval")
        await self.subscribe_both_ways(juliet, phone)
        for state in ("dnd", "away", "available", "unavailable", "available"):
            juliet.set_state(state)
            await phone.shows(state)
        await juliet.sees(phone.jid, "available")
        phone.go_offline()
        await juliet.sees(phone.jid, "unavailable")

    async def test_chat_and_presence_with_baresip(self):
        await self.check_phone(Baresip)

    async def test_chat_and_presence_with_linphone(self):
        await self.check_phone(Linphone)


class Udp(TransportTests, GatewayTest):
    transport = "udp"

    async def test_linphone_sees_one_sender_for_all_resources(self):
        juliet = await self.new_user()
        phone = await self.new_phone(Linphone, juliet)
        for resource in ("Work Laptop", "Büro", "a/b="):
            session = await self.log_in(juliet.jid, resource=resource)
            session.message(phone.jid, resource)
            await phone.receives(resource)
        self.assertNotIn(";gr=", phone.output())

    async def test_message_to_an_unregistered_user_bounces(self):
        juliet = await self.new_user()
        juliet.message(f"nobody@{SIP_DOMAIN}", "hello")
        self.assertRaisesRegex(Refused, "^item-not-found$", checked, await juliet.next_message())


class Tcp(TransportTests, GatewayTest):
    transport = "tcp"


class Tls(TransportTests, GatewayTest):
    transport = "tls"

    async def check_refused(self, identity):
        proxy = Kamailio(self.directory)
        proxy.enable_tls(identity, self.authority)
        server = Rookery(self.directory, self.authority, ProxySettings(proxy.tls_port, "tls"))
        self.addCleanup(proxy.kill)
        self.addCleanup(server.kill)
        server.start()
        proxy.start(server)
        juliet = await self.new_user(server)
        juliet.message(f"romeo@{SIP_DOMAIN}", "secret")
        bounce = await juliet.next_message()
        self.assertRaisesRegex(Refused, "^internal-server-error$", checked, bounce)
        self.assertIn("SIP 503", bounce.findtext("{*}error/{*}text"))
        await server.prints("cannot connect to the SIP proxy")
        self.assertRegex(server.output(), "cannot connect to the SIP proxy.*certificate")
        self.assertEqual(proxy.transports(juliet.user), set())

    async def test_certificate_for_another_name_is_refused(self):
        await self.check_refused(self.authority.issue("mantua.example"))

    async def test_certificate_of_an_unknown_ca_is_refused(self):
        await self.check_refused(Authority(self.directory).issue(SIP_DOMAIN))


class Cpim(GatewayTest):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.start_server_and_proxy("udp", "cpim")

    async def check_attempts(self, kind, types, statuses):
        juliet = await self.new_user()
        phone = await self.new_phone(kind, juliet)
        await self.check_chat(juliet, phone, NON_ASCII)
        await self.proxy.prints(f"response 200 to MESSAGE from {juliet.user}.")
        self.assertEqual(self.proxy.message_types(juliet.user), types)
        self.assertEqual(self.proxy.message_statuses(juliet.user), statuses)
        self.assertEqual(phone.messages(), [NON_ASCII])

    async def test_linphone_accepts_cpim(self):
        await self.check_attempts(Linphone, ["message/cpim"], [200])

    async def test_baresip_gets_plain_text_after_415(self):
        await self.check_attempts(Baresip, ["message/cpim", "text/plain"], [415, 200])


PIDF = """<?xml version="1.0" encoding="UTF-8"?>
<presence xmlns="urn:ietf:params:xml:ns:pidf" xmlns:dm="urn:ietf:params:xml:ns:pidf:data-model"
    xmlns:rpid="urn:ietf:params:xml:ns:pidf:rpid" entity="sip:{jid}">
  <tuple id="desk"><status><basic>{basic}</basic></status><note>Grüße</note></tuple>
  <dm:person id="person"><rpid:activities>{activity}</rpid:activities></dm:person>
</presence>"""


class PresenceServer(GatewayTest):
    """Kamailio is the notifier, and the SIP clients send it PUBLISH requests (RFC 3903)."""

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.create_proxy()
        cls.proxy.enable_presence_server()
        # Subscriptions are short, so that a test sees them refreshed.
        cls.start_server(ProxySettings(cls.proxy.port, "tcp"), "subscription_seconds = 4")
        cls.proxy.start(cls.server)

    async def check_publisher(self, kind):
        juliet = await self.new_user()
        phone = await self.new_phone(kind, juliet, publishes=True)
        await self.subscribe_both_ways(juliet, phone)
        phone.go_offline()
        await juliet.sees(phone.jid, "unavailable")

    async def test_baresip_publishes(self):
        await self.check_publisher(Baresip)

    async def test_linphone_publishes(self):
        await self.check_publisher(Linphone)

    async def test_away_busy_and_notes_arrive_across_a_refresh(self):
        # The consoles of baresip and linphone cannot set these states.
        juliet, romeo = await self.new_user(), await self.new_user_agent()
        condition = []

        async def publish(basic, activity=""):
            headers = ["Event: presence", "Expires: 600", "Content-Type: application/pidf+xml", *condition]
            document = PIDF.format(jid=romeo.jid, basic=basic, activity=activity)
            response = await romeo.request("PUBLISH", romeo.jid, headers, document.encode())
            self.assertEqual(response.status, 200)
            condition[:] = [f"SIP-If-Match: {response.header('SIP-ETag')}"]

        juliet.subscribe(romeo.jid)
        await juliet.has_subscription(romeo.jid, "to")
        await publish("open")
        await juliet.sees(romeo.jid, "available")
        self.assertEqual(juliet.presences(romeo.jid)[0].findtext("{*}status"), "Grüße")
        await publish("open", "<rpid:away/>")
        await juliet.sees(romeo.jid, "away")
        await until(
            lambda: self.proxy.output().count(f"request SUBSCRIBE from {juliet.user} ") > 1,
            lambda: self.proxy.describe("got no refresh"),
        )
        await publish("open", "<rpid:busy/>")
        await juliet.sees(romeo.jid, "dnd")
        await publish("closed")
        await juliet.sees(romeo.jid, "unavailable")
