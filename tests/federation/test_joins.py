"""Many joins at once from another server."""

import signal

from names import NameServer
from others import NAMES, Prosody
from people import Meeting
from slixmpp.xmlstream import ET
from stage import LOOPBACK, Rookery, begin

ROOMS = 120
BODY = "x" * 20_000


def join(person, room: str) -> None:
    presence = person.make_presence(pto=f"{room}/{person.boundjid.user}")
    presence.append(ET.fromstring("<x xmlns='http://jabber.org/protocol/muc'/>"))
    presence.send()


class Joins(Meeting):
    async def test_histories_that_together_exceed_the_queue_all_arrive(self):
        path, authority = begin(self.addCleanup)
        names = NameServer(NAMES, 53, {})
        self.addCleanup(names.close)
        # Unlike Rookery, Prosody does not pace its clients' joins.
        capulet, montague = Rookery("capulet.example", path), Prosody("montague.example", path)
        for server in (capulet, montague):
            self.addCleanup(server.kill)
            for domain in (server.domain, f"conference.{server.domain}"):
                names.place(domain, server.servers, service="xmpp-server")
        settings = f"{LOOPBACK}\nqueue_bytes = {ROOMS * len(BODY) // 2}"
        capulet.set_up([names.address], authority, ["juliet"], settings)
        montague.set_up(authority, ["romeo"], insists=True)
        juliet, romeo = await self.person("juliet", capulet), await self.person("romeo", montague)
        rooms = [f"room{it}@conference.capulet.example" for it in range(ROOMS)]
        unlock = "<query xmlns='http://jabber.org/protocol/muc#owner'><x xmlns='jabber:x:data' type='submit'/></query>"
        for room in rooms:
            join(juliet, room)
            await juliet.make_iq_set(ET.fromstring(unlock), ito=room).send()
            juliet.send_message(room, BODY, mtype="groupchat")
            await juliet.hear("groupchat")
        await romeo["xep_0030"].get_info(rooms[0])
        # The joins collect in the socket, and are read together.
        capulet.child.send_signal(signal.SIGSTOP)
        for room in rooms:
            join(romeo, room)
        await romeo["xep_0030"].get_info(montague.domain)
        capulet.child.send_signal(signal.SIGCONT)
        self.assertCountEqual([(await romeo.hear("groupchat"))["from"].bare for _ in rooms], rooms)
        self.assertRegex(capulet.metrics(), r"\nrookery_s2s_pauses_total [1-9]")
