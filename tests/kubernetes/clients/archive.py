"""Reads an account's message archive (XEP-0313)."""

import asyncio

from commands import Failure

from clients.stream import Endpoint, Stream, StreamError, local_name

TIMEOUT = 60
MAM = "urn:xmpp:mam:2"
RSM = "http://jabber.org/protocol/rsm"


def message_ids(endpoint: Endpoint, user: str) -> set[str]:
    """Returns the `id` attributes of all archived messages."""
    try:
        return asyncio.run(asyncio.wait_for(_read(endpoint, user), TIMEOUT))
    except (OSError, StreamError) as error:
        raise Failure(f"cannot read the archive of {user}: {error!r}") from None


async def _read(endpoint: Endpoint, user: str) -> set[str]:
    stream = await Stream.log_in(endpoint, user)
    try:
        await stream.bind("archive")
        ids: set[str] = set()
        after = ""
        while True:
            page = f"<set xmlns='{RSM}'><max>250</max>{after}</set>"
            stream.send(f"<iq type='set' id='page'><query xmlns='{MAM}'>{page}</query></iq>")
            while local_name(element := await stream.receive()) != "iq":
                ids.update(message.get("id", "") for message in element.iterfind(".//{jabber:client}message"))
            end = element.find(f"{{{MAM}}}fin")
            if end is None:
                raise StreamError("the query was refused")
            if end.get("complete") == "true":
                return ids
            after = f"<after>{end.findtext(f'.//{{{RSM}}}last')}</after>"
    finally:
        stream.close()
