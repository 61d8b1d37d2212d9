"""People of this server talk with those of Prosody and of ejabberd, by each kind of stream, whichever server opens it."""

import asyncio
import time

from names import NameServer
from others import NAMES, Ejabberd, Other, Prosody
from people import Meeting
from stage import LOOPBACK, PATIENCE, Authority, Rookery, begin

OURS, THEIRS = ["juliet", "nurse"], ["romeo", "mercutio"]


def close(ours: Rookery, theirs: Other) -> None:
    """Until there is no stream between them: what was still on its way may open another one."""
    deadline = time.monotonic() + PATIENCE
    while any(stream["address"] for stream in ours.streams(theirs.domain)):
        assert time.monotonic() < deadline, f"the streams with {theirs.domain} do not close"
        ours.ctl("s2s", "close", theirs.domain)
        time.sleep(0.2)


class WithAnother:
    """Three pairs of servers, each of which has one way to come together."""

    kind: type[Other]

    @classmethod
    def setUpClass(cls):
        path, authority = begin(cls.addClassCleanup)
        (path / "unknown").mkdir()
        names = NameServer(NAMES, 53, {})
        cls.addClassCleanup(names.close)

        def pair(name: str, by_certificates: bool, is_direct: bool = False) -> tuple[Rookery, Other]:
            ours, theirs = Rookery(f"ours.{name}.example", path), cls.kind(f"theirs.{name}.example", path)
            for server in (ours, theirs):
                cls.addClassCleanup(server.kill)
                port, service = (server.direct, "xmpps-server") if is_direct else (server.servers, "xmpp-server")
                for domain in (server.domain, f"conference.{server.domain}"):
                    names.place(domain, port, service=service)
            settings = f'{LOOPBACK}\ntls_address = ["127.0.0.1:{ours.direct}"]\ndialback = {str(not by_certificates).lower()}'
            ours.set_up([names.address], authority, OURS, settings, is_signed=by_certificates)
            theirs.set_up(authority if by_certificates else Authority(path / "unknown", role="unknown"), THEIRS, insists=by_certificates)
            return ours, theirs

        cls.certificates, cls.keys, cls.direct = pair("certificates", True), pair("keys", False), pair("direct", True, is_direct=True)

    async def do_everything(self, ours: Rookery, theirs: Other):
        """Our server opens the first stream, and then theirs does."""
        for one, other in ((("juliet", ours), ("romeo", theirs)), (("mercutio", theirs), ("nurse", ours))):
            await asyncio.to_thread(close, ours, theirs)
            direction, one = "out" if one[1] is ours else "in", await self.person(*one)
            one.send_message(f"{other[0]}@{other[1].domain}", "for when you are back", mtype="chat")
            # The answer to this comes when the message is there.
            await one["xep_0030"].get_info(other[1].domain, timeout=20)
            streams = await asyncio.to_thread(ours.streams, theirs.domain)
            self.assertIn(direction, [stream["direction"] for stream in streams])
            other = await self.person(*other)
            self.assertEqual((await other.hear())["body"], "for when you are back")
            await self.talk(one, other)
            await self.show_avatars(one, other)
            await self.meet(one, other)
            if direction == "out":
                await self.get_avatar_at_login(one, other, theirs)

    async def test_by_certificates_xep0178(self):
        await self.do_everything(*self.certificates)

    async def test_by_dialback_xep0220(self):
        await self.do_everything(*self.keys)

    async def test_by_tls_from_the_start_xep0368(self):
        await self.do_everything(*self.direct)

    async def test_who_insists_on_certificates_hears_nobody_else(self):
        juliet = await self.person("juliet", self.keys[0])
        juliet.send_message(f"romeo@{self.certificates[1].domain}", "good morrow")
        self.assertEqual((await juliet.hear("error"))["error"]["condition"], "remote-server-timeout")


class WithProsody(WithAnother, Meeting):
    kind = Prosody


class WithEjabberd(WithAnother, Meeting):
    kind = Ejabberd

    async def send_large_message(self, ours: Rookery, theirs: Other):
        """Sends it between two small ones. Returns a queue of bounces, and the ids that arrive."""
        juliet, romeo = await self.person("juliet", ours), await self.person("romeo", theirs)
        bounces = asyncio.Queue()
        juliet.add_event_handler("message_error", bounces.put_nowait)
        for name, size in (("before", 1), ("large", 261_900), ("after", 1)):
            juliet.send_raw(f"<message to='{romeo.boundjid}' id='{name}'><body>{'x' * size}</body></message>")
        arrived = []
        while "after" not in arrived:
            arrived.append((await romeo.hear())["id"])
        return bounces, arrived

    async def test_a_large_message_arrives(self):
        _, arrived = await self.send_large_message(*self.certificates)
        self.assertEqual(arrived, ["before", "large", "after"])

    async def test_only_the_large_message_bounces_when_a_shaper_delays_the_refusal(self):
        started = time.monotonic()
        bounces, arrived = await self.send_large_message(*self.direct)
        self.assertGreater(time.monotonic() - started, 5, "the shaper has no effect")
        self.assertEqual(arrived, ["before", "after"])
        bounce = await asyncio.wait_for(bounces.get(), PATIENCE)
        self.assertEqual(bounce["id"], "large")
        self.assertIn("policy-violation", str(bounce))
