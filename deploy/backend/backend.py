#!/usr/bin/env python3
"""An example backend: it lists conversations, registers push tokens, and masks a word.

docs/operations/extending.md has the settings. It needs WEBHOOK_SECRET and API_TOKEN, and reads API_URL and PORT.
"""

import base64
import hmac
import json
import os
import re
import sqlite3
import time
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import urlencode
from urllib.request import Request, urlopen
from xml.dom.minidom import Text, parseString
from xml.sax.saxutils import escape, quoteattr

KEY = base64.b64decode(os.environ["WEBHOOK_SECRET"].removeprefix("whsec_"))
API_URL = os.environ.get("API_URL", "http://127.0.0.1:9091")
RUDE = re.compile(r"\bvillain\b", re.IGNORECASE)

Json = dict[str, Any]

#: For each user, a cursor in the archive and the conversations up to it. This is only a cache: drop
#: a user's entry when you call `clear_history`.
inboxes: dict[str, tuple[str, dict[str, Json]]] = {}


def api(operation: str, **query: object) -> Any:
    headers = {"Authorization": f"Bearer {os.environ['API_TOKEN']}"}
    with urlopen(Request(f"{API_URL}/admin/v1/{operation}?{urlencode(query)}", headers=headers), timeout=5) as answer:
        return json.load(answer)


def sql(statement: str, *values: str) -> list[Any]:
    with closing(sqlite3.connect("push-tokens.sqlite")) as database, database:
        return database.execute(statement, values).fetchall()


def apply(chats: dict[str, Json], message: Json) -> None:
    kind, peer, body = message["kind"], message["peer"], message["body"] or ""
    if kind == "message":
        unread = 0 if message["sent"] else chats.get(peer, {}).get("unread", 0) + 1
        chats[peer] = {"time": message["time"], "body": body, "unread": unread}
    elif kind == "marker" and message["sent"] and peer in chats:
        chats[peer] = chats[peer] | {"unread": 0}
    elif kind in ("correction", "retraction") and peer in chats:
        chats[peer] = chats[peer] | {"body": body if kind == "correction" else ""}


def list_conversations(user: str) -> Json:
    """Reads only the messages behind the cache, which ends where the archive has settled."""
    cursor, cached = inboxes.get(user, ("", {}))
    page: Json = {"next": cursor}
    chats, settled = dict(cached), ""
    while "next" in page:
        page = api("list_messages", jid=user, after=page["next"], limit=1000)
        settled = settled or page["settled"]
        recent = [it for it in page["messages"] if it["cursor"] > settled]
        if old := [it for it in page["messages"] if it["cursor"] <= settled]:
            for message in old:
                apply(chats, message)
            inboxes[user] = old[-1]["cursor"], dict(chats)
        for message in recent:
            apply(chats, message)
    newest = sorted(chats.items(), key=lambda it: it[1]["time"], reverse=True)[:100]
    items = (
        f"<chat jid={quoteattr(peer)} time='{it['time']}' unread='{it['unread']}'>{escape(it['body'][:100])}</chat>"
        for peer, it in newest
    )
    return {"xml": f"<chats xmlns='urn:example:chats'>{''.join(items)}</chats>"}


def register_push_token(user: str, xml: str) -> Json:
    fields = parseString(xml).getElementsByTagName("field")
    values = [
        it for field in fields if field.getAttribute("var") == "token" for it in field.getElementsByTagName("value")
    ]
    if not values or not isinstance(token := values[0].firstChild, Text):
        return {"error": "bad-request", "reason": "The field `token` is missing."}
    sql("INSERT OR REPLACE INTO tokens VALUES (?, ?)", token.data, user)
    if not api("user_exists", jid=user)["exists"]:  # The event `account.deleted` can overtake a request.
        sql("DELETE FROM tokens WHERE user = ?", user)
    return {"xml": "<command xmlns='http://jabber.org/protocol/commands' node='register-push' status='completed'/>"}


def masked(xml: str) -> str | None:
    """Changes only the text of the bodies, so that the message's other payloads stay. `None` if nothing changes."""
    message = parseString(xml)
    bodies = message.getElementsByTagNameNS("*", "body")
    texts = [it for body in bodies for part in (body, *body.getElementsByTagName("*")) for it in part.childNodes]
    rude = [it for it in texts if isinstance(it, Text) and RUDE.search(it.data)]
    for text in rude:
        text.data = RUDE.sub("*******", text.data)
    return message.childNodes[0].toxml() if rude else None


def handle(event: Json, answer: Json) -> None:
    kind, data = event["type"], event["data"]
    user = data.get("from", "").partition("/")[0]
    if kind == "request.iq":
        is_push = data.get("command") == "register-push"
        reply = register_push_token(user, data["xml"]) if is_push else list_conversations(user)
        answer["replies"].append({"id": event["id"], **reply})
    elif kind == "check.message" and (xml := masked(data["xml"])):
        answer["rewrite"].append({"id": event["id"], "xml": xml})
    elif kind == "message.pending":
        for (token,) in sql("SELECT token FROM tokens WHERE user = ?", data["to"].partition("/")[0]):
            print(f"push to {token!r}", flush=True)  # Call FCM or APNs here.
    elif kind == "account.deleted":
        inboxes.pop(data["jid"], None)
        sql("DELETE FROM tokens WHERE user = ?", data["jid"])


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True  # It would delay each answer by 40 ms.

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["content-length"]))
        if not self.is_authentic(body):
            return self.send_error(401)
        answer: Json = {"replies": [], "rewrite": []}
        for event in json.loads(body)["events"]:
            handle(event, answer)
        encoded = json.dumps(answer).encode()
        self.send_response_only(200)
        self.send_header("content-length", str(len(encoded)))
        self.end_headers()
        self.wfile.write(encoded)

    def is_authentic(self, body: bytes) -> bool:
        timestamp = self.headers.get("webhook-timestamp", "0")
        signed = f"{self.headers['webhook-id']}.{timestamp}.".encode() + body
        expected = b"v1," + base64.b64encode(hmac.digest(KEY, signed, "sha256"))
        signatures = self.headers.get("webhook-signature", "").encode().split()
        return any(hmac.compare_digest(it, expected) for it in signatures) and abs(time.time() - int(timestamp)) < 300


if __name__ == "__main__":
    sql("CREATE TABLE IF NOT EXISTS tokens (token TEXT PRIMARY KEY, user TEXT)")
    ThreadingHTTPServer.request_queue_size = 1024
    ThreadingHTTPServer(("127.0.0.1", int(os.environ.get("PORT", "8080"))), Handler).serve_forever()
