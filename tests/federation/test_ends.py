"""An account or a server ends, and people on another server hear of it."""

import asyncio

from people import Meeting
from stage import LOOPBACK, Authority, Rookery


class Ends(Meeting):
    """capulet.example proves itself by dialback alone, which needs its listener."""

    async def asyncSetUp(self):
        await super().asyncSetUp()
        self.capulet, self.montague, names, authority = self.two_servers()
        self.authority = authority
        self.capulet.set_up(names, authority, ["juliet", "nurse"], LOOPBACK + "\n[shutdown]\ngrace_seconds = 0", is_signed=False)
        self.montague.set_up(names, authority, ["romeo"], LOOPBACK)
        self.juliet, self.romeo = await self.person("juliet", self.capulet), await self.person("romeo", self.montague)

    async def start_again(self, server: Rookery) -> None:
        await asyncio.to_thread(server.kill)
        await asyncio.to_thread(server.start)

    async def test_contacts_here_and_there_lose_an_account_that_is_deleted(self):
        contacts = (self.romeo, await self.person("nurse", self.capulet))
        for contact in contacts:
            await self.befriend(self.juliet, contact)
        await asyncio.to_thread(self.capulet.ctl, "user", "delete", "juliet@capulet.example")
        for contact in contacts:
            await contact.lose("juliet@capulet.example")

    async def test_contacts_see_people_go_when_their_server_ends_rfc6121_s4_5_2(self):
        await self.befriend(self.juliet, self.romeo)
        # Their last presence needs a new stream.
        await asyncio.to_thread(self.capulet.ctl, "s2s", "close", "montague.example")
        self.capulet.child.terminate()
        await self.romeo.miss(self.juliet.boundjid.full)

    async def test_rooms_are_told_at_the_next_login_who_was_lost_in_a_crash_rfc6121_s4_6_3(self):
        room = await self.meet(self.romeo, self.juliet)
        await self.start_again(self.capulet)
        await self.person("juliet", self.capulet)
        await self.romeo.miss(f"{room}/guest")

    async def test_people_of_other_servers_stay_in_a_room_whose_server_crashes(self):
        room = await self.meet(self.romeo, self.juliet)
        await self.start_again(self.montague)
        await self.juliet.miss(f"{room}/host")
        self.juliet.send_message(room, "alone", mtype="groupchat")
        # Her server sends once more what was not acknowledged before the crash.
        while (said := (await self.juliet.hear("groupchat"))["body"]) == "good night":
            pass
        self.assertEqual(said, "alone")

    async def until_closed(self, server: Rookery, domain: str) -> None:
        async with asyncio.timeout(30):
            while await asyncio.to_thread(server.streams, domain):
                await asyncio.sleep(0.1)

    async def test_open_streams_end_when_dialback_is_switched_off(self):
        await self.befriend(self.juliet, self.romeo)
        config = self.montague.config
        config.write_text(config.read_text() + "dialback = false\n")
        await self.until_closed(self.montague, "capulet.example")
        self.juliet.send_message(self.romeo.boundjid.bare, "hist")
        self.assertEqual((await self.juliet.hear())["type"], "error")

    async def test_open_streams_end_when_their_authority_is_removed_rfc6120_s13_7_2_3(self):
        await self.befriend(self.juliet, self.romeo)
        folder = self.capulet.directory / "another"
        folder.mkdir()
        Authority(folder, "another").certificate.replace(self.authority.certificate)
        await self.until_closed(self.capulet, "montague.example")
        # Dialback is still allowed.
        self.romeo.send_message(self.juliet.boundjid.bare, "hist")
        self.assertEqual((await self.juliet.hear())["body"], "hist")

    async def test_dialback_is_switched_off_for_one_domain(self):
        config = self.montague.config
        config.write_text(config.read_text() + 'require_certificate = ["capulet.example"]\n')
        await self.start_again(self.montague)
        for server, other, reason in ((self.capulet, self.montague, "not-authorized"), (self.montague, self.capulet, "dialback is not allowed")):
            self.assertIn(reason, (await asyncio.to_thread(server.check, other.domain)).stderr)
