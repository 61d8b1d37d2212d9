"""Canonical text for stanzas and API answers. Whatever no rule here removes must be equal on both servers."""

import json
import re
from typing import Any
from xml.etree.ElementTree import Element

from pykit.stream import name

from ejabberd.servers import HOST, ROOM, SERVICE, Answer

MUCSUB = "urn:xmpp:mucsub:0"
NODES = "urn:xmpp:mucsub:nodes:"
#: The ids that the tests choose.
OWN_ID = re.compile(r"m\d+|request")
TIMESTAMP = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z")
#: Client libraries parse only whole seconds and microseconds.
API_TIMESTAMP = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{6})?Z")
IGNORED_ELEMENTS = {
    # Only ejabberd has this predecessor of <stanza-id/>.
    "{urn:xmpp:mam:tmp}archived",
    # ejabberd 23.01 lacks XEP-0421.
    "{urn:xmpp:occupant-id:0}occupant-id",
    "{urn:ietf:params:xml:ns:xmpp-stanzas}text",
    "{urn:ietf:params:xml:ns:xmpp-streams}text",
}
#: Optional attributes, as (element, attribute).
IGNORED_ATTRIBUTES = {("error", "by"), ("field", "label"), ("field", "type"), ("first", "index"), ("query", "ver")}
#: JSON members of which only the type is compared.
VOLATILE_MEMBERS = {"message", "node", "port", "uptime"}


def is_compared(stanza: Element) -> bool:
    """Leaves out presence and a room's notices to its occupants, which the conformance scenes cover."""
    if OWN_ID.fullmatch(stanza.get("id", "")) or stanza.get("type") == "error":
        return True
    if name(stanza) == "message" and SERVICE in stanza.get("from", ""):
        return any(name(it) in ("event", "body", "result") or it.tag == "{jabber:x:conference}x" for it in stanza)
    return name(stanza) != "presence"


class Normaliser:
    """Replaces archive ids with labels that keep their relations: `[bob:m1]` is message m1 in Bob's archive."""

    def __init__(self) -> None:
        #: The first id that was seen for each label.
        self.archive_ids: dict[str, str] = {}

    def expand(self, xml: str) -> str:
        """Replaces labels with this server's ids."""
        return re.sub(r"\[\w+:m\d+]", lambda it: self.archive_ids.get(it[0], "unknown"), xml)

    def stanza(self, stanza: Element, user: str) -> str:
        _prune(stanza)
        _prune_archive_answer(stanza)
        _prune_push(stanza, user)
        queried = stanza.get("from", user)
        for element in stanza.iter():
            if name(element) == "result":
                self._learn(queried, element.attrib["id"], element)
            for it in element.findall("{*}stanza-id"):
                self._learn(it.attrib["by"], it.attrib["id"], element)
        for element in stanza.iter():
            if "id" in element.attrib and not OWN_ID.fullmatch(element.attrib["id"]):
                archive = queried if name(element) == "result" else element.get("by", ROOM)
                element.set("id", self._label(archive, element.attrib["id"]))
            if name(element) in ("first", "last"):
                element.text = self._label(queried, element.text)
        return TIMESTAMP.sub("TIME", _serialise(stanza, "jabber:client"))

    def _learn(self, archive: str, archive_id: str, container: Element) -> None:
        for element in container.iter():
            if OWN_ID.fullmatch(element.get("id", "")):
                self.archive_ids.setdefault(f"[{archive.partition('@')[0]}:{element.get('id')}]", archive_id)

    def _label(self, archive: str, archive_id: str | None) -> str:
        prefix = f"[{archive.partition('@')[0]}:"
        labels = (label for label, it in self.archive_ids.items() if it == archive_id and label.startswith(prefix))
        return next(labels, "ID")


def _prune(element: Element) -> None:
    children = [it for it in element if it.tag not in IGNORED_ELEMENTS]
    if element.get("type") == "error":
        # An error may repeat the request.
        children = element.findall("{*}error")
    elif element.tag == "{http://jabber.org/protocol/disco#info}query":
        children = [it for it in children if it.get("var") == MUCSUB]
    elif name(element) == "delay":
        element.text = None
    for items in element.findall("{*}event/{*}items"):
        if items.get("node") not in (f"{NODES}messages", f"{NODES}subject"):
            # Only ejabberd archives these events, which has a test of its own.
            children = [it for it in children if name(it) != "stanza-id"]
    element.attrib.pop("{http://www.w3.org/XML/1998/namespace}lang", None)
    element.attrib = {key: it for key, it in element.items() if (name(element), key) not in IGNORED_ATTRIBUTES}
    element[:] = children
    for child in children:
        _prune(child)


def _prune_archive_answer(stanza: Element) -> None:
    """Removes the optional parts of XEP-0313 that only ejabberd sends."""
    for fin in stanza.findall("{*}fin[@complete='false']"):
        del fin.attrib["complete"]
    for page in stanza.findall("{*}fin/{*}set"):
        # The answer to a query for the count alone keeps it.
        if len(page) > 1 or page.findtext("{*}count") == "0":
            page[:] = [it for it in page if name(it) != "count"]
    for delay in stanza.findall("{*}result/{*}forwarded/{*}delay"):
        delay.attrib.pop("from", None)
    for message in stanza.findall("{*}result/{*}forwarded/{*}message"):
        message[:] = [it for it in message if name(it) != "stanza-id" and it.find("{*}item[@jid]") is None]


def _prune_push(stanza: Element, user: str) -> None:
    """A roster push needs no sender. Rookery sends a notification from the account, not the host, and with a count."""
    if stanza.find("{jabber:iq:roster}query") is not None:
        stanza.attrib.setdefault("from", f"{user}@{HOST}")
    for summary in stanza.findall(".//{urn:xmpp:push:0}notification/{*}x"):
        stanza.set("from", stanza.attrib["from"].rpartition("@")[2])
        summary[:] = [it for it in summary if it.get("var") != "message-count"]


def _serialise(element: Element, parent_namespace: str) -> str:
    """Sorts attributes and children."""
    namespace, tag = element.tag[1:].split("}")
    start = tag if namespace == parent_namespace else f"{tag} xmlns='{namespace}'"
    start += "".join(f" {key}='{it}'" for key, it in sorted(element.items()))
    content = (element.text or "") + "".join(sorted(_serialise(it, namespace) for it in element))
    return f"<{start}>{content}</{tag}>" if content else f"<{start}/>"


def api_answer(answer: Answer) -> str:
    """Sorts lists, and keeps an error's status, shape and code without its wording."""
    status, body = answer
    body = "str" if status != 200 and isinstance(body, str) else _canonical(body)
    return API_TIMESTAMP.sub("TIME", f"{status} {json.dumps(body, ensure_ascii=False)}")


def _canonical(value: Any) -> Any:
    if isinstance(value, list):
        return sorted(map(_canonical, value), key=json.dumps)
    if isinstance(value, dict):
        members = sorted(value.items())
        return {key: type(it).__name__ if key in VOLATILE_MEMBERS else _canonical(it) for key, it in members}
    return value
