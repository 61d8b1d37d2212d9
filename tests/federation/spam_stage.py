"""A Prosody with a pubsub service, and the steps that the tests of the spam defences share."""

import asyncio
import json
import time
from collections.abc import Awaitable, Callable
from typing import Any
from xml.etree.ElementTree import Element

from others import PROSODY, Prosody
from people import Person
from slixmpp.xmlstream.handler import Callback
from slixmpp.xmlstream.matcher import MatcherId
from stage import PATIENCE, Authority, Rookery

PUBSUB = "http://jabber.org/protocol/pubsub"


class Publisher(Prosody):
    """Its first account may create pubsub nodes. Its service domains authenticate by dialback."""

    def set_up(self, authority: Authority, people: list[str], insists: bool = False) -> None:
        authority.sign(self.domain, self.directory)
        config = PROSODY.format(**vars(self), authorities=authority.certificate, insists=str(insists).lower())
        settings = {"s2s_ports": [self.servers], "certificates": "certs", "admins": [f"{people[0]}@{self.domain}"]}
        self.configure(f'{config}Component "pubsub.{self.domain}" "pubsub"\n', settings)
        self.start_with(people)


async def create_list(owner: Person, node: str, *entries: str) -> Any:
    """Creates a node on the owner's pubsub service. Returns slixmpp's pubsub plugin."""
    owner.register_plugin("xep_0060")
    await owner["xep_0060"].create_node(f"pubsub.{owner.boundjid.domain}", node)
    for entry in entries:
        await add_entry(owner, node, entry)
    return owner["xep_0060"]


async def add_entry(owner: Person, node: str, entry: str) -> None:
    reason = Element("{urn:xmpp:reporting:1}report", reason="urn:xmpp:reporting:spam")
    await owner["xep_0060"].publish(f"pubsub.{owner.boundjid.domain}", node, id=entry, payload=reason)


async def refusal(sender: Person, domain: str) -> str | None:
    """The condition with which a server refuses a ping; None if it answers."""
    answered: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
    # slixmpp's own wait fails on a condition that it does not know.
    request = sender.new_id()
    sender.register_handler(Callback(request, MatcherId(request), answered.set_result, once=True))
    sender.send_raw(f"<iq type='get' id='{request}' to='{domain}'><ping xmlns='urn:xmpp:ping'/></iq>")
    answer = await asyncio.wait_for(answered, PATIENCE)
    return condition(answer) if answer["type"] == "error" else None


def condition(stanza: Any) -> str:
    """slixmpp does not know all conditions."""
    return str(stanza["error"].xml[0].tag.partition("}")[2])


async def until(probe: Callable[[], Awaitable[object]], expected: object) -> None:
    deadline = time.monotonic() + 2 * PATIENCE
    while (found := await probe()) != expected:
        assert time.monotonic() < deadline, f"{found!r} instead of {expected!r}"
        await asyncio.sleep(0.2)


async def until_entries(count: int, *nodes: Rookery) -> None:
    async def entries() -> set[float]:
        return {node.metric("rookery_s2s_block_list_entries") for node in nodes}

    await until(entries, {count})


async def until_health(node: Rookery, problem: str | None) -> None:
    """Waits until `rookery node health` shows this problem of the lists, or with None until they are well."""

    async def state() -> object:
        services = json.loads(await asyncio.to_thread(node.ctl, "--output", "json", "node", "health"))["services"]
        details = [it["detail"] for it in services if it["service"] == "spam_lists" and it["state"] == "degraded"]
        return problem if problem and any(problem in it for it in details) else details or None

    await until(state, problem)
