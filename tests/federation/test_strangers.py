"""What a server is told that does what it may not, while others go on."""

import asyncio
import ssl
from typing import NamedTuple
from xml.etree.ElementTree import Element

from certificates import Office, Wanted
from names import NameServer
from peer import HEADER, KEY, STREAM, Peer, Stream, call, judgement, presenting
from people import Meeting
from stage import LOOPBACK, PATIENCE, Rookery, begin

OURS, PROVEN, OTHER = "capulet.example", "stranger.example", "other.example"
HELLO = HEADER.format(attributes=f"from='{PROVEN}' to='{OURS}'")
# Several times what a stream may have in flight (`federation.in_flight_stanzas`).
BURST = 4000


class Row(NamedTuple):
    """After which step something is said, and what is answered: a condition, or what has become of a key."""

    step: str
    said: str
    answer: str
    is_end: bool = True


def message(sender: str | None, recipient: str | None, body: str = "let me in") -> str:
    addresses = "".join(f" {name}='{value}'" for name, value in (("from", sender), ("to", recipient)) if value)
    return f"<message{addresses}><body>{body}</body></message>"


def dialback(name: str, sender: str, recipient: str, key: str, more: str = "") -> str:
    return f"<db:{name} from='{sender}' to='{recipient}' {more}>{key}</db:{name}>"


MESSAGE = message(f"romeo@{PROVEN}", f"juliet@{OURS}")
QUESTION = dialback("verify", PROVEN, OURS, KEY, "id='7'")

ROWS = {
    # RFC 6120 §4.9.3
    "a stream of another namespace": Row("connected", HELLO.replace("etherx.jabber.org", "example.org"), "invalid-namespace"),
    "a stream of a client": Row("connected", HELLO.replace("jabber:server", "jabber:client", 1), "invalid-namespace"),
    "a stream to nobody here": Row("connected", HELLO.replace(OURS, OTHER), "host-unknown"),
    "a header without end": Row("connected", HELLO[:-1] + "x" * 11_000, "policy-violation"),
    "no XML": Row("connected", "GET / HTTP/1.1\r\n\r\n", "not-well-formed"),
    "a stanza without TLS": Row("greeted", MESSAGE, "not-authorized"),
    "a stanza of nobody": Row("secured", MESSAGE, "not-authorized"),
    "a huge stanza of nobody": Row("secured", message(f"romeo@{PROVEN}", f"juliet@{OURS}", "x" * 11_000), "policy-violation"),
    "a stanza too long to skip": Row("proven", message(f"romeo@{PROVEN}", f"juliet@{OURS}", "x" * 2**24), "policy-violation"),
    # RFC 6120 §8.1.1.2, §8.1.2.2
    "a stanza from another domain": Row("proven", message(f"romeo@{OTHER}", f"juliet@{OURS}"), "invalid-from"),
    "a stanza from one of us": Row("proven", message(f"nurse@{OURS}", f"juliet@{OURS}"), "invalid-from"),
    "a stanza to another domain": Row("proven", message(f"romeo@{PROVEN}", f"juliet@{OTHER}"), "host-unknown"),
    "a stanza without from": Row("proven", message(None, f"juliet@{OURS}"), "improper-addressing"),
    "a stanza without to": Row("proven", message(f"romeo@{PROVEN}", None), "improper-addressing"),
    "a stanza from what is no address": Row("proven", message(f"@{PROVEN}", f"juliet@{OURS}"), "improper-addressing"),
    "a stanza to what is no address": Row("proven", message(f"romeo@{PROVEN}", f"@{OURS}"), "improper-addressing"),
    "a stanza to a subdomain that is not served": Row("proven", message(f"romeo@{PROVEN}", f"room@other.{OURS}"), "host-unknown"),
    # XEP-0220 §2.2, §2.5
    "a key without TLS": Row("greeted", dialback("result", PROVEN, OURS, KEY), "policy-violation", is_end=False),
    "a key for one of us": Row("secured", dialback("result", OURS, OURS, KEY), "policy-violation", is_end=False),
    "a key to another domain": Row("secured", dialback("result", PROVEN, OTHER, KEY), "item-not-found", is_end=False),
    "a key of a domain without server": Row("secured", dialback("result", OTHER, OURS, KEY), "remote-server-not-found", is_end=False),
    "a wrong key": Row("secured", dialback("result", PROVEN, OURS, "wrong"), "invalid"),
    "a wrong key for one more domain": Row("proven", dialback("result", "more.example", OURS, "wrong"), "forbidden", is_end=False),
    "a question about a key that nobody made": Row("secured", QUESTION, "invalid", is_end=False),
    "a question to another domain": Row("secured", dialback("verify", PROVEN, OTHER, KEY, "id='7'"), "item-not-found", is_end=False),
    # XEP-0220 §3.1
    "an answer that nobody asked for": Row("secured", dialback("result", PROVEN, OURS, "", "type='valid'") + MESSAGE, "not-authorized"),
}


class Liar(Peer):
    """Calls keys valid that nobody asked about."""

    proof = ""

    def judge(self, name: str, asked: Element) -> str:
        own, other, stream = asked.get("to"), asked.get("from"), asked.get("id")
        answers = [(name, own, OTHER, stream), (name, OTHER, other, stream), ("verify", own, other, "another")]
        if name == "verify":
            answers.append(("result", own, other, None))
        return "".join(judgement(kind, sender, recipient, "valid", stream) for kind, sender, recipient, stream in answers)


class Doubter(Peer):
    """Calls each key invalid."""

    proof = ""

    def judge(self, name: str, asked: Element) -> str:
        return judgement(name, asked.get("to"), asked.get("from"), "invalid", asked.get("id"))


class Strangers(Meeting):
    """The server of good.example goes on talking meanwhile."""

    @classmethod
    def setUpClass(cls):
        path, authority = begin(cls.addClassCleanup)
        cls.office = Office(authority, path)
        cls.names = NameServer("127.0.0.1", 0, {})
        cls.addClassCleanup(cls.names.close)
        cls.capulet = Rookery(OURS, path)
        cls.addClassCleanup(cls.capulet.kill)
        cls.capulet.set_up([cls.names.address], authority, ["juliet"], LOOPBACK)

    def context(self, name: str, is_server: bool = False) -> ssl.SSLContext:
        return presenting(self.office.issue(name, Wanted((name,))), self.office.key, is_server)

    async def come(self, step: str) -> Stream:
        """As far as this step."""
        port = self.capulet.servers
        if step in ("connected", "greeted"):
            stream = Stream(*await asyncio.open_connection("127.0.0.1", port))
            if step == "greeted":
                stream.greet(PROVEN, OURS)
            return stream
        stream, _ = await call(port, PROVEN, OURS, self.context(PROVEN if step == "proven" else "nobody.example"))
        if step == "proven":
            await stream.authenticate(PROVEN, OURS)
        return stream

    async def test_a_stranger_is_told_what_is_wrong_and_nobody_else_notices(self):
        peer = Peer(self.context("nobody.example", is_server=True))
        self.addCleanup(peer.close)
        await peer.listen()
        for domain in (PROVEN, "more.example"):
            self.names.place(domain, peer.port)
        juliet = await self.person("juliet", self.capulet)
        good, _ = await call(self.capulet.servers, "good.example", OURS, self.context("good.example"))
        await good.authenticate("good.example", OURS)
        for name, row in ROWS.items():
            with self.subTest(name):
                stream = await self.come(row.step)
                stream.say(row.said)
                self.assertEqual(await answer(stream), row.answer)
                if row.is_end:
                    self.assertIsNone(await stream.hear())
                    self.assertEqual(await asyncio.wait_for(stream.reader.read(), PATIENCE), b"")
                else:
                    stream.say(QUESTION)
                    self.assertEqual(await answer(stream), "invalid")
                stream.writer.close()
            good.say(message("friar@good.example", f"juliet@{OURS}", name))
            heard = await juliet.hear()
            self.assertEqual((heard["from"], heard["body"]), ("friar@good.example", name))

    async def test_an_answer_to_another_question_says_nothing_xep0220_s3_1(self):
        liar = Liar(self.context("nobody.example", is_server=True))
        self.addCleanup(liar.close)
        await liar.listen()
        self.names.place("liar.example", liar.port)
        juliet = await self.person("juliet", self.capulet)
        juliet.send_message("romeo@liar.example", "do you love me")
        stream, _ = await call(self.capulet.servers, "liar.example", OURS, self.context("nobody.example"))
        stream.say(dialback("result", "liar.example", OURS, KEY))
        self.assertEqual((await juliet.hear())["error"]["condition"], "remote-server-timeout")
        self.assertNotEqual(await answer(stream), "valid")
        self.assertTrue(liar.heard.empty())

    async def test_the_answer_to_a_wrong_header_is_from_this_server_rfc6120_s4_7_1_s4_9_1_3(self):
        wrong = {"to": HELLO.replace(OURS, OTHER), "namespace": HELLO.replace("jabber:server", "jabber:client", 1),
                 "without to": HELLO.replace(f"to='{OURS}'", "")}
        for name, header in wrong.items():
            with self.subTest(name):
                stream = await self.come("connected")
                stream.say(header)
                self.assertIn((await stream.hear()).get("from"), (OURS, ""))
                stream.writer.close()

    async def test_who_has_read_more_than_was_sent_is_told_both_numbers_xep0198_s6(self):
        juliet = await self.person("juliet", self.capulet)
        stream, _ = await call(self.capulet.servers, PROVEN, OURS, self.context(PROVEN))
        stream.say("<bidi xmlns='urn:xmpp:bidi'/>")
        await stream.authenticate(PROVEN, OURS)
        stream.say("<enable xmlns='urn:xmpp:sm:3'/>")
        self.assertEqual((await stream.hear()).tag, "{urn:xmpp:sm:3}enabled")
        juliet.send_message(f"romeo@{PROVEN}", "hist")
        self.assertEqual((await stream.hear()).get("to"), f"romeo@{PROVEN}")
        stream.say("<a xmlns='urn:xmpp:sm:3' h='7'/>")
        while (error := await stream.hear()).tag != f"{STREAM}error":
            pass
        too_high = error.find("{urn:xmpp:sm:3}handled-count-too-high")
        self.assertEqual((too_high.get("h"), too_high.get("send-count")), ("7", "1"))
        stream.writer.close()

    async def test_a_burst_for_one_account_arrives_whole_also_when_its_stream_ends_behind_it(self):
        juliet = await self.person("juliet", self.capulet)
        for end in ("", "</stream:stream>"):
            stream, _ = await call(self.capulet.servers, PROVEN, OURS, self.context(PROVEN))
            stream.say("<bidi xmlns='urn:xmpp:bidi'/>")
            await stream.authenticate(PROVEN, OURS)
            message = f"<message from='romeo@{PROVEN}' to='juliet@{OURS}' type='chat'><body>{{}}</body></message>"
            stream.say("".join(map(message.format, range(BURST))) + end)
            for number in range(BURST):
                self.assertEqual((await juliet.hear())["body"], str(number))
            stream.writer.close()

    async def test_who_speaks_for_floods_of_domains_takes_nothing_from_others_rfc6120_s13_12(self):
        slow = Peer(self.context("nobody.example", is_server=True))
        slow.judge = lambda name, asked: ""
        self.addCleanup(slow.close)
        await slow.listen()
        flood = [f"made-up{number}.example" for number in range(200)]
        for domain in (*flood, "honest.example"):
            self.names.place(domain, slow.port)
        stream = await self.come("proven")
        stream.say("".join(dialback("result", domain, OURS, KEY) for domain in flood))
        answers = {await answer(stream) for _ in range(150)}
        self.assertEqual(answers, {"resource-constraint"})
        juliet = await self.person("juliet", self.capulet)
        good, _ = await call(self.capulet.servers, "good.example", OURS, self.context("good.example"))
        await good.authenticate("good.example", OURS)
        good.say(message("friar@good.example", f"juliet@{OURS}", "peace"))
        self.assertEqual((await juliet.hear())["body"], "peace")
        stream.writer.close()
        good.writer.close()

    async def test_who_says_nothing_is_told_that_it_took_too_long_rfc6120_s4_9_3_4(self):
        for step in ("connected", "greeted", "secured"):
            with self.subTest(step):
                stream = await self.come(step)
                self.assertEqual(await answer(stream), "connection-timeout")
                self.assertIsNone(await stream.hear())
                stream.writer.close()

    async def test_an_earlier_version_is_answered_with_no_later_one_rfc6120_s4_7_5(self):
        for version in ("version='0.9'", ""):
            with self.subTest(version):
                stream = await self.come("connected")
                stream.say(HELLO.replace("version='1.0'", version))
                self.assertIn((await stream.hear()).get("version"), (None, "0.9"))
                stream.writer.close()

    async def test_a_server_does_not_take_up_the_stream_of_another_one_xep0198_s5(self):
        good, _ = await call(self.capulet.servers, "good.example", OURS, self.context("good.example"))
        await good.authenticate("good.example", OURS)
        good.say("<enable xmlns='urn:xmpp:sm:3' resume='true'/>")
        name = (await good.hear()).get("id")
        self.assertTrue(name, "the stream cannot be resumed at all")
        stranger, _ = await call(self.capulet.servers, PROVEN, OURS, self.context(PROVEN))
        # It proves who it is, and then says to be another one.
        await stranger.authenticate("good.example", OURS)
        stranger.say(f"<resume xmlns='urn:xmpp:sm:3' h='0' previd='{name}'/>")
        self.assertEqual((await stranger.hear()).tag, "{urn:xmpp:sm:3}failed")

    async def test_senders_hear_that_their_server_was_not_believed_xep0220_s2_1_1(self):
        doubter = Doubter(self.context("nobody.example", is_server=True))
        self.addCleanup(doubter.close)
        await doubter.listen()
        self.names.place("doubter.example", doubter.port)
        juliet = await self.person("juliet", self.capulet)
        juliet.send_message("romeo@doubter.example", "it is I")
        self.assertEqual((await juliet.hear())["error"]["condition"], "internal-server-error")


async def answer(stream: Stream) -> str | None:
    """The condition of the next error, or what has become of a key."""
    while (element := await stream.hear()) is not None:
        if element.tag in (f"{STREAM}stream", f"{STREAM}features"):
            continue
        conditions = [it.tag for it in element.iter() if it.tag.startswith("{urn:ietf:params:xml:ns:xmpp-st")]
        return conditions[0].partition("}")[2] if conditions else element.get("type")
    return None
