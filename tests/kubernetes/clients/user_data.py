"""Writes every kind of data that a client can store, and reads it back."""

import http.client
import socket
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from urllib.parse import urlsplit
from xml.etree.ElementTree import Element

from commands import Failure, require
from pykit import stream
from pykit.client import MAM, MUC, PUBSUB, Client

from clients.endpoint import Endpoint, time_limit

USERS = ("alice", "bob", "carol")
HTTPS_PORT = 443
TIMEOUT = 120
FILE = b"uploaded text"

UPLOAD = "urn:xmpp:http:upload:0"
# `{domain}` stands for the server's domain in all XML and addresses of this module.
ALICE = "alice@{domain}"
ROOM = "team@conference.{domain}"
SERVICE = "pubsub.{domain}"


@dataclass(frozen=True)
class Record:
    """Data that Alice sets with one IQ, and reads with another, whose answer contains `expected`."""

    name: str
    to: str
    write: str
    read: str
    expected: str


def _query(name: str, to: str, namespace: str, content: str, expected: str, selector: str = "") -> Record:
    start = f"<query xmlns='{namespace}'>"
    return Record(name, to, f"{start}{content}</query>", f"{start}{selector}</query>", expected)


def _vcard(name: str, to: str, text: str) -> Record:
    return Record(
        name, to, f"<vCard xmlns='vcard-temp'><DESC>{text}</DESC></vCard>", "<vCard xmlns='vcard-temp'/>", text
    )


def _item(name: str, to: str, node: str, payload: str, expected: str) -> Record:
    publish = f"<pubsub xmlns='{PUBSUB}'><publish node='{node}'><item id='{ROOM}'>{payload}</item></publish></pubsub>"
    return Record(name, to, publish, f"<pubsub xmlns='{PUBSUB}'><items node='{node}'/></pubsub>", expected)


ROOM_FORM = (
    "<x xmlns='jabber:x:data' type='submit'>"
    "<field var='muc#roomconfig_persistentroom'><value>1</value></field>"
    "<field var='muc#roomconfig_roomname'><value>The team</value></field></x>"
)
NOTE = "<note xmlns='urn:example'>{}</note>"
RECORDS = (
    _query("roster", ALICE, "jabber:iq:roster", "<item jid='bob@{domain}' name='Bobby'/>", "Bobby"),
    _vcard("vCard", ALICE, "own card"),
    _query("private XML", ALICE, "jabber:iq:private", NOTE.format("private text"), "private text", NOTE.format("")),
    Record(
        "block list",
        ALICE,
        "<block xmlns='urn:xmpp:blocking'><item jid='spammer@remote.invalid'/></block>",
        "<blocklist xmlns='urn:xmpp:blocking'/>",
        "spammer@",
    ),
    Record(
        "archive preferences",
        ALICE,
        f"<prefs xmlns='{MAM}' default='always'><never><jid>unarchived@remote.invalid</jid></never></prefs>",
        f"<prefs xmlns='{MAM}'/>",
        "unarchived@",
    ),
    _item("PEP item", ALICE, "diary", NOTE.format("diary text"), "diary text"),
    _item("bookmark", ALICE, "urn:xmpp:bookmarks:1", "<conference xmlns='urn:xmpp:bookmarks:1' name='Work'/>", "Work"),
    _item("pubsub item", SERVICE, "news", NOTE.format("news text"), "news text"),
    Record(
        "pubsub subscription",
        SERVICE,
        f"<pubsub xmlns='{PUBSUB}'><subscribe node='news' jid='{ALICE}'/></pubsub>",
        f"<pubsub xmlns='{PUBSUB}'><subscriptions/></pubsub>",
        '"subscribed"',
    ),
    _query("room configuration", ROOM, f"{MUC}#owner", ROOM_FORM, "The team"),
    _query(
        "room affiliation",
        ROOM,
        f"{MUC}#admin",
        "<item jid='bob@{domain}' affiliation='member'/>",
        "bob@",
        "<item affiliation='member'/>",
    ),
    _vcard("room vCard", ROOM, "room card"),
)


class Session:
    def __init__(self, client: Client) -> None:
        self._client = client
        self.received = ""
        """The XML of all stanzas since the last request began."""

    def send(self, xml: str) -> None:
        self._client.send(self._expand(xml))

    def request(self, kind: str, to: str, payload: str) -> Element:
        """Sends an IQ and returns its answer, which may be an error."""
        answer = self._client.request(kind, self._expand(payload), self._expand(to))
        self.received = "".join(map(stream.text, [*self._client.inbox, answer]))
        self._client.inbox.clear()
        return answer

    def perform(self, kind: str, to: str, payload: str) -> Element:
        answer = self.request(kind, to, payload)
        require(answer.get("type") == "result", f"{payload} was refused: {self.received}")
        return answer

    def sees(self, text: str) -> bool:
        """Whether a stanza with this text has arrived, or arrives before the stream falls silent."""
        try:
            while text not in self.received:
                self.received += stream.text(self._client.take())
        except TimeoutError:
            return False
        return True

    def _expand(self, xml: str) -> str:
        return xml.replace("{domain}", self._client.host)


def write(endpoint: Endpoint, https_address: str) -> str:
    """Stores the data of `USERS`. Returns the link of an uploaded file."""
    slot = _write(endpoint)
    put, get = slot.find(f".//{{{UPLOAD}}}put"), slot.find(f".//{{{UPLOAD}}}get")
    assert put is not None and get is not None
    headers = {header.attrib["name"]: header.text or "" for header in put}
    status, _ = _https(endpoint, https_address, put.attrib["url"], FILE, headers)
    require(status == 201, f"the upload was answered with {status}")
    require(_https(endpoint, https_address, get.attrib["url"]) == (200, FILE), "the new upload cannot be downloaded")
    return get.attrib["url"]


def missing(endpoint: Endpoint, https_address: str, link: str) -> list[str]:
    """Names the data of `write` that the server lacks. It consumes the offline message, so it works once."""
    names = _missing(endpoint)
    status, body = _https(endpoint, https_address, link)
    return names if (status, body) == (200, FILE) else [*names, f"uploaded file (status {status})"]


@time_limit(TIMEOUT)
def _write(endpoint: Endpoint) -> Element:
    with _session(endpoint, "alice") as alice:
        alice.send(f"<presence to='{ROOM}/alice'><x xmlns='{MUC}'/></presence>")
        require(alice.sees('code="201"'), f"the room was not created: {alice.received}")
        for record in RECORDS:
            alice.perform("set", record.to, record.write)
        for content, text in (("subject", "room subject"), ("body", "room text")):
            alice.send(f"<message type='groupchat' to='{ROOM}'><{content}>{text}</{content}></message>")
            require(alice.sees(text), f"the room did not reflect the {content}: {alice.received}")

        alice.send("<message type='chat' to='bob@{domain}'><body>offline text</body></message>")
        alice.send("<presence type='subscribe' to='bob@{domain}'/><presence type='subscribe' to='carol@{domain}'/>")
        # Stanzas to one recipient keep their order, so the answer, even an error, follows the writes.
        for contact in ("bob@{domain}", "carol@{domain}"):
            alice.request("get", contact, "<ping xmlns='urn:xmpp:ping'/>")
        with _session(endpoint, "carol") as carol:
            carol.send(f"<presence type='subscribed' to='{ALICE}'/>")
            carol.request("get", ALICE, "<ping xmlns='urn:xmpp:ping'/>")

        return alice.perform("get", "{domain}", f"<request xmlns='{UPLOAD}' filename='a.txt' size='{len(FILE)}'/>")


@time_limit(TIMEOUT)
def _missing(endpoint: Endpoint) -> list[str]:
    found = {}
    with _session(endpoint, "alice") as alice:
        for record in RECORDS:
            answer = alice.request("get", record.to, record.read)
            found[record.name] = answer.get("type") == "result" and record.expected in alice.received
        alice.request("get", ALICE, "<query xmlns='jabber:iq:roster'/>")
        found["presence subscription"] = 'subscription="to"' in alice.received
        for name, to, text in (("archive", ALICE, "offline text"), ("room archive", ROOM, "room text")):
            alice.request("set", to, f"<query xmlns='{MAM}'/>")
            found[name] = text in alice.received
        alice.send(f"<presence to='{ROOM}/alice'><x xmlns='{MUC}'/></presence>")
        found["room subject"] = alice.sees("room subject")
    with _session(endpoint, "bob") as bob:
        bob.send("<presence/>")
        found["offline message"] = bob.sees("offline text")
        found["subscription request"] = bob.sees('type="subscribe"')
    return [name for name, is_there in found.items() if not is_there]


@contextmanager
def _session(endpoint: Endpoint, user: str) -> Iterator[Session]:
    with endpoint.session(user, "drill") as client:
        yield Session(client)


def _https(
    endpoint: Endpoint, address: str, url: str, body: bytes | None = None, headers: dict[str, str] | None = None
) -> tuple[int, bytes]:
    """Sends a GET, or a PUT with `body`, to `address` instead of the URL's host, which no DNS server knows."""
    parts = urlsplit(url)
    try:
        with closing(http.client.HTTPConnection(parts.netloc)) as connection:
            plain = socket.create_connection((address, HTTPS_PORT), timeout=20)
            connection.sock = endpoint.tls.wrap_socket(plain, server_hostname=parts.hostname)
            target = parts._replace(scheme="", netloc="").geturl()
            connection.request("PUT" if body else "GET", target, body, headers or {})
            response = connection.getresponse()
            return response.status, response.read()
    except (OSError, http.client.HTTPException) as error:
        raise Failure(f"{url}: {error!r}") from None
