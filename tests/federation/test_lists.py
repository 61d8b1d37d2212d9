"""Whom a server talks with changes while it runs."""

import asyncio
import time
from hashlib import sha256
from xml.etree.ElementTree import Element

from people import Meeting, Person
from stage import LOOPBACK, PATIENCE

SETTINGS = LOOPBACK + """
block_lists = ["{list}"]
{denied}
[features.strangers]
messages = "refuse"
[features.reports]
forward_to = ["juliet@capulet.example"]
"""


class Lists(Meeting):
    """juliet's server has a list, and lets no strangers write."""

    async def asyncSetUp(self):
        await super().asyncSetUp()
        self.capulet, self.montague, names, authority = self.two_servers()
        self.list = self.capulet.directory / "blocked"
        self.list.write_text("# nobody\n")
        self.settings = SETTINGS.format(list=self.list, denied="deny = []")
        self.capulet.set_up(names, authority, ["juliet"], self.settings)
        self.montague.set_up(names, authority, ["romeo"], LOOPBACK)

    async def says(self, sender: Person, recipient: Person) -> str | None:
        """Nothing when a message arrives, else why it does not."""
        sender.send_message(recipient.boundjid.bare, "good morrow", mtype="chat")
        ways = [asyncio.create_task(recipient.hear("chat")), asyncio.create_task(sender.hear("error"))]
        done, rest = await asyncio.wait(ways, return_when=asyncio.FIRST_COMPLETED)
        for way in rest:
            way.cancel()
        message = done.pop().result()
        # slixmpp does not know all conditions.
        return message["error"].xml[0].tag.partition("}")[2] if message["type"] == "error" else None

    async def until(self, outcome: str | None, sender: Person, recipient: Person) -> None:
        deadline = time.monotonic() + PATIENCE
        while await self.says(sender, recipient) != outcome:
            self.assertLess(time.monotonic(), deadline)
            await asyncio.sleep(0.3)

    async def test_strangers_lists_and_denied_domains_are_refused_as_soon_as_the_files_say_so(self):
        juliet, romeo = await self.person("juliet", self.capulet), await self.person("romeo", self.montague)
        self.assertEqual(await self.says(romeo, juliet), "policy-violation")
        await juliet.update_roster(romeo.boundjid.bare)
        self.assertIsNone(await self.says(romeo, juliet))
        self.list.write_text("romeo@montague.example\n")
        await self.until("policy-violation", romeo, juliet)
        self.list.write_text("")
        await self.until(None, romeo, juliet)
        config = self.capulet.config
        config.write_text(config.read_text().replace("deny = []", 'deny = ["montague.example"]'))
        await self.until("remote-server-not-found", juliet, romeo)

    async def test_who_was_written_to_or_is_in_the_same_room_is_no_stranger(self):
        juliet, romeo = await self.person("juliet", self.capulet), await self.person("romeo", self.montague)
        room = await self.meet(romeo, juliet)
        romeo.send_message(f"{room}/guest", "hist", mtype="chat")
        self.assertEqual((await juliet.hear("chat"))["body"], "hist")
        self.assertEqual(await self.says(romeo, juliet), "policy-violation")
        self.assertIsNone(await self.says(juliet, romeo))
        self.assertIsNone(await self.says(romeo, juliet))

    async def test_a_report_reaches_the_operators_of_the_reported_account_xep0377_s5(self):
        juliet, romeo = await self.person("juliet", self.capulet), await self.person("romeo", self.montague)
        romeo.send_raw("<iq type='set' id='r'><block xmlns='urn:xmpp:blocking'><item jid='tybalt@capulet.example'>"
                       "<report xmlns='urn:xmpp:reporting:1' reason='urn:xmpp:reporting:spam'><report-origin/></report></item></block></iq>")
        self.assertEqual((await juliet.hear())["body"], "montague.example reports tybalt@capulet.example: urn:xmpp:reporting:spam")

    async def test_a_list_holds_that_a_service_publishes_xep0060(self):
        juliet, romeo = await self.person("juliet", self.capulet), await self.person("romeo", self.montague)
        await juliet.update_roster(romeo.boundjid.bare)
        self.assertIsNone(await self.says(romeo, juliet))
        romeo.register_plugin("xep_0060")
        service, lists = "pubsub.montague.example", romeo["xep_0060"]
        await lists.create_node(service, "spammers")
        reason = Element("{urn:xmpp:reporting:1}report", reason="urn:xmpp:reporting:spam")
        named = sha256(romeo.boundjid.bare.encode()).hexdigest()
        await lists.publish(service, "spammers", id=named, payload=reason)
        config = self.capulet.config
        config.write_text(config.read_text().replace("deny = []", f'block_list_nodes = ["{service}/spammers"]'))
        await self.until("policy-violation", romeo, juliet)
        await lists.retract(service, "spammers", named, notify=True)
        await self.until(None, romeo, juliet)
        await lists.publish(service, "spammers", id="montague.example", payload=reason)
        await self.until("policy-violation", romeo, juliet)

    async def test_who_tries_out_accounts_is_refused(self):
        juliet, romeo = await self.person("juliet", self.capulet), await self.person("romeo", self.montague)
        await juliet.update_roster(romeo.boundjid.bare)
        for number in range(51):
            self.assertIsNone(await self.says(romeo, juliet))
            romeo.send_message(f"guess{number}@capulet.example", "are you there", mtype="chat")
            self.assertEqual((await romeo.hear("error"))["error"]["condition"], "service-unavailable")
        await self.until("policy-violation", romeo, juliet)

    async def test_an_operator_sees_and_ends_streams(self):
        juliet, romeo = await self.person("juliet", self.capulet), await self.person("romeo", self.montague)
        self.assertIsNone(await self.says(juliet, romeo))
        listed = await asyncio.to_thread(self.capulet.ctl, "s2s", "list", "montague.example")
        self.assertRegex(listed, r"montague.example +out +0 +127.0.0.1:\d+ +capulet.example")
        closed = await asyncio.to_thread(self.capulet.ctl, "s2s", "close", "montague.example")
        self.assertRegex(closed, r"^closing (1 stream|2 streams)")
        self.assertIsNone(await self.says(juliet, romeo))
