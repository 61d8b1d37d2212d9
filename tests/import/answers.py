"""Asks a server for all that the scenario has stored, and drops what servers may word differently."""

from collections import defaultdict
from collections.abc import Callable
from datetime import datetime
from typing import Any
from xml.etree.ElementTree import Element

import scenario as s
from pykit.client import MUC, PUBSUB, Refused
from servers import HOST, Server
from user import User

#: By topic, and then by account, room or node.
Answers = dict[str, dict[str, Any]]

REFUSED = "refused"
ACCOUNTS = (s.ALICE, s.BOB, s.ABSENT, s.STRANGER, s.NEWCOMER, s.RETURNER, s.MOBILE, *s.OLD_NAMES)
ROOM_FEATURES = {f"muc_{it}" for it in ("public", "persistent", "membersonly", "semianonymous", "passwordprotected")}


def tree(element: Element) -> object:
    return element.tag, element.attrib, element.text, [(tree(it), it.tail) for it in element]


def _payloads(parent: Element) -> list[object]:
    return [tree(it) for it in parent.iter("{urn:example:data}data") if len(it)]


def _message(message: Element, delayed: Element) -> dict[str, object]:
    stamps = [datetime.fromisoformat(it.attrib["stamp"]) for it in delayed.findall("{urn:xmpp:delay}delay")]
    return {it: message.get(it) for it in ("from", "type", "id")} | {
        "body": message.findtext(".//{*}body"),
        "payloads": _payloads(message),
        "time": [it.isoformat(timespec="milliseconds") for it in stamps],
    }


def archive(user: User, to: str = "", **filters: str) -> list[dict[str, object]]:
    return [
        _message(message, result[0]) | {"archive id": result.get("id")}
        for result in user.archive(to, **filters)
        for message in result[0].findall("{*}message")
    ]


def roster(user: User) -> object:
    return {
        it.get("jid"): (it.get("name"), it.get("subscription", "none"), it.get("ask"), {group.text for group in it})
        for it in user.get("<query xmlns='jabber:iq:roster'/>")[0]
    }


def items(user: User, owner: str, node: str) -> object:
    answer = user.get(f"<pubsub xmlns='{PUBSUB}'><items node='{node}'/></pubsub>", owner)
    return {it.get("id"): _payloads(it) for it in answer.findall(".//{*}item")}


def _preferences(user: User) -> object:
    answer = user.get("<prefs xmlns='urn:xmpp:mam:2'/>")[0]
    return answer.get("default"), {(group.tag, jid.text) for group in answer for jid in group}


def _vcard(user: User) -> object:
    return user.get("<vCard xmlns='vcard-temp'/>").findtext(".//{*}FN") or REFUSED


def _private_xml(user: User) -> object:
    return _payloads(user.get("<query xmlns='jabber:iq:private'><data xmlns='urn:example:data'/></query>"))


def _privacy_list(user: User) -> object:
    return tree(user.get("<query xmlns='jabber:iq:privacy'><list name='quiet'/></query>")[0])


def _room(owner: User, room: str) -> object:
    info = owner.get("<query xmlns='http://jabber.org/protocol/disco#info'/>", room)[0]
    lists = {
        kind: {it.get("jid") for it in owner.get(f"<query xmlns='{MUC}#admin'>{item}</query>", room)[0]}
        for kind in ("owner", "admin", "member", "outcast")
        for item in [f"<item affiliation='{kind}'/>"]
    }
    return lists | {
        "name": [it.get("name") for it in info.findall("{*}identity")],
        "features": ROOM_FEATURES & {it.get("var") for it in info},
        "subject": owner.join(room, "Owl", s.ROOM_PASSWORD * (room == s.LOCKED_ROOM)).findtext("{*}subject"),
        "archive": archive(owner, room),
    }


def _pending(user: User) -> tuple[object, object]:
    """Takes the offline messages, and lists the subscription requests."""
    user.go_online()
    # A server may send them after the presence, but not after a later message.
    user.write(f"{user.jid}/phone", "end of the queue", "<no-store xmlns='urn:xmpp:hints'/>")
    user.receive("message", "end of the queue")
    messages = [it for it in user.inbox if it.find(".//{*}body") is not None]
    return (
        # ejabberd stamps a message's offline copy later than its archived one.
        [_message(it, it) | {"time": it.find("{urn:xmpp:delay}delay") is not None} for it in messages],
        {it.get("from", "").partition("/")[0] for it in user.inbox if it.get("type") == "subscribe"},
    )


def _attempt(question: Callable[..., object], *arguments: object) -> object:
    try:
        return question(*arguments)
    except Refused:
        return REFUSED


QUESTIONS: dict[str, Callable[[User], object]] = {
    "login": lambda user: (user.jid.casefold(), user.host == HOST and user.salt),
    "roster": roster,
    "vcard": _vcard,
    "private XML": _private_xml,
    "block list": lambda user: {it.get("jid") for it in user.get("<blocklist xmlns='urn:xmpp:blocking'/>")[0]},
    "privacy list": _privacy_list,
    "preferences": _preferences,
    "archive": lambda user: (archive(user), archive(user, **{"with": s.BOB if user.jid == s.ALICE else s.ALICE})),
}


def ask(server: Server) -> Answers:
    """This consumes the offline messages."""
    answers: Answers = defaultdict(dict)
    for jid in ACCOUNTS:
        with User(server, jid, s.password(jid)) as user:
            answers["offline"][jid], answers["requests"][jid] = _pending(user)
            for topic, question in QUESTIONS.items():
                answers[topic][jid] = _attempt(question, user)
            for owner, node, _ in s.NODES if jid in (s.ALICE, s.BOB, s.STRANGER) else []:
                answers["PEP" if owner == s.ALICE else "pubsub"][f"{node} for {jid}"] = _attempt(
                    items, user, owner, node
                )
    with User(server, s.ALICE) as alice:
        answers["rooms"] = {room: _attempt(_room, alice, room) for room in s.ROOMS}
    with User(server, s.STRANGER) as stranger:
        answers["archive for outsiders"] = {s.ANONYMOUS_ROOM: _attempt(archive, stranger, s.ANONYMOUS_ROOM)}
    return dict(answers)
