"""Errors, retransmissions and load, with SIPp as the proxy."""

from fixture import GatewayTest
from pykit.ports import free_port
from pykit.processes import until
from servers import SIP_DOMAIN, XMPP_DOMAIN, ProxySettings
from sipp import RECEIVE_MESSAGE, Sipp, receive_response, send_message, send_response

ROMEO = f"romeo@{SIP_DOMAIN}"
LOAD_MESSAGES = 300
# Makes SIPp treat a retransmission as a message of its own.
NO_RETRANSMISSION_HANDLING = "-nr"

CONDITIONS = {
    301: "gone",
    302: "redirect",
    400: "bad-request",
    401: "not-authorized",
    403: "forbidden",
    404: "item-not-found",
    405: "feature-not-implemented",
    407: "registration-required",
    408: "remote-server-timeout",
    410: "gone",
    413: "policy-violation",
    415: "not-acceptable",
    480: "recipient-unavailable",
    486: "recipient-unavailable",
    491: "unexpected-request",
    500: "internal-server-error",
    502: "remote-server-not-found",
    503: "internal-server-error",
    504: "remote-server-timeout",
    603: "recipient-unavailable",
    604: "item-not-found",
    606: "not-acceptable",
}


class Scenarios(GatewayTest):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.proxy_port = free_port(udp=True)
        cls.start_server(ProxySettings(cls.proxy_port))

    def play(self, steps, *options, calls=1):
        sipp = Sipp(self.directory)
        self.addCleanup(sipp.kill)
        sipp.start(self.proxy_port, self.server, steps, "-m", str(calls), *options)
        return sipp

    async def check_nothing_bounced(self, juliet):
        await until(lambda: self.server.metric("rookery_sip_queued_messages") == 0, lambda: "messages stay queued")
        juliet.round_trip()
        self.assertEqual(list(juliet.inbox), [])

    async def test_error_responses_become_stanza_errors_rfc7247_s7_2(self):
        juliet = await self.new_user()
        for status, condition in CONDITIONS.items():
            sipp = self.play([RECEIVE_MESSAGE, send_response(status, "Contact: <sip:romeo@mantua.example>")])
            sent = juliet.message(ROMEO, str(status))
            bounce = await juliet.next_message()
            await sipp.succeeds()
            with self.subTest(status=status):
                self.assertEqual((bounce.get("type"), bounce.get("id"), bounce.get("from")), ("error", sent, ROMEO))
                element = bounce.find(f"*/{{urn:ietf:params:xml:ns:xmpp-stanzas}}{condition}")
                self.assertIsNotNone(element, bounce)
                self.assertEqual(element.text, "xmpp:romeo@mantua.example" if status < 400 else None)
                self.assertEqual(bounce.findtext("{*}error/{*}text"), f"SIP {status} Scripted")

    async def test_undeliverable_requests_get_error_responses(self):
        juliet = await self.new_user()
        steps = [
            *(send_message(f"nobody@{XMPP_DOMAIN}", "unknown account", 1), receive_response(404)),
            *(send_message("juliet@verona.example", "unknown domain", 2), receive_response(404)),
            *(send_message(juliet.jid, "unknown type", 3, "image/png"), receive_response(415)),
        ]
        await self.play(steps).succeeds()
        juliet.round_trip()
        self.assertEqual(list(juliet.inbox), [])

    async def test_retransmitted_request_is_delivered_once_rfc3261_s17_2_2(self):
        juliet = await self.new_user()
        first = [send_message(juliet.jid, "first", 1), receive_response(200)]
        second = [send_message(juliet.jid, "second", 2), receive_response(200)]
        await self.play([*first, *first, *first, *second], NO_RETRANSMISSION_HANDLING).succeeds()
        self.assertEqual(
            [(await juliet.next_message()).findtext("{*}body").strip() for _ in range(2)], ["first", "second"]
        )

    async def test_unanswered_request_is_retransmitted_rfc3261_s17_1_2_2(self):
        juliet = await self.new_user()
        # SIPp answers only the second copy, and answers it twice.
        steps = [RECEIVE_MESSAGE, RECEIVE_MESSAGE, send_response(200), send_response(200)]
        sipp = self.play(steps, NO_RETRANSMISSION_HANDLING, calls=2)
        juliet.message(ROMEO, "first")
        juliet.message(ROMEO, "second")
        await sipp.succeeds()
        # The copies of a request are identical, so a SIP client shows it once.
        self.assertEqual([request.body for request in dict.fromkeys(sipp.received())], [b"first", b"second"])
        await self.check_nothing_bounced(juliet)

    async def test_load_from_sip_arrives_once(self):
        juliet = await self.new_user()
        steps = [send_message(juliet.jid, "[call_number]"), receive_response(200)]
        await self.play(steps, "-r", "1000", "-l", "20", calls=LOAD_MESSAGES).succeeds()
        numbers = [int((await juliet.next_message()).findtext("{*}body")) for _ in range(LOAD_MESSAGES)]
        self.assertEqual(sorted(numbers), list(range(1, LOAD_MESSAGES + 1)))
        await self.check_nothing_bounced(juliet)

    async def test_load_to_sip_arrives_once_and_in_order(self):
        juliet = await self.new_user()
        sipp = self.play([RECEIVE_MESSAGE, send_response(200)], calls=LOAD_MESSAGES)
        expected = {f"romeo{it}@{SIP_DOMAIN}": list(range(it, LOAD_MESSAGES, 10)) for it in range(10)}
        for recipient, numbers in expected.items():
            for number in numbers:
                juliet.message(recipient, str(number))
        await sipp.succeeds()
        arrived = {recipient: [] for recipient in expected}
        for request in dict.fromkeys(sipp.received()):
            arrived[request.start_line.split()[1].removeprefix("sip:")].append(int(request.body))
        self.assertEqual(arrived, expected)
        await self.check_nothing_bounced(juliet)
