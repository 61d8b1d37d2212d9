"""The example backend, with the settings that the manual gives for it."""

import re
import ssl
import sys
import unittest
from base64 import b64encode
from pathlib import Path

from pykit.client import Client, Refused, form
from pykit.postgres import Postgres
from pykit.processes import is_listening, wait_for
from pykit.rookery import LOCALHOST, Cluster, Rookery
from pykit.server import PASSWORD, Server
from pykit.stream import name

ROOT = Path(__file__).resolve().parents[2]
SECRET = "whsec_" + b64encode(b"twenty-four bytes, or more").decode()
CHATS = "<chats xmlns='urn:example:chats'/>"
MESSAGES = "<event node='urn:xmpp:mucsub:nodes:messages'/>"
ROOM = "hall@conference.localhost"


class Backend(Server):
    def command_line(self) -> list[str | Path]:
        return ["env", "-C", self.directory, sys.executable, ROOT / "deploy/backend/backend.py"]

    def is_ready(self) -> bool:
        return is_listening(self.ports["http"])


class Example(unittest.TestCase):
    def setUp(self) -> None:
        self.backend = Backend()
        self.addCleanup(self.backend.close)
        manual = (ROOT / "docs/operations/extending.md").read_text().partition("## The example")[2]
        settings = re.search("```toml\n(.*?)```", manual, re.DOTALL)[1].replace("8080", str(self.backend.ports["http"]))
        settings = settings.replace("/etc/rookery/webhook-secret", str(self.backend.write("secret", SECRET)))
        settings += f"timeout_milliseconds = 3000\n[shutdown]\ngrace_seconds = 0\n{LOCALHOST}"
        store = self.enterContext(Postgres()).rookery_settings()
        cluster = self.enterContext(Cluster([Rookery(config=settings) for _ in range(3)], store))
        cluster.wait_for_voters()
        self.nodes = cluster.nodes
        self.nodes[0].add_accounts(f"{it}@localhost" for it in ("romeo", "juliet", "nurse"))
        self.backend.environment |= {
            "WEBHOOK_SECRET": SECRET,
            "API_TOKEN": self.nodes[0].token("admin"),
            "API_URL": f"http://{self.nodes[0].address('ops')}",
            "PORT": str(self.backend.ports["http"]),
        }
        self.backend.start()

    def connect(self, node: int, user: str) -> Client:
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
        client = Client(self.nodes[node].ports["c2s_tls"], f"{user}@localhost", tls)
        self.addCleanup(client.socket.close)
        return client

    def online(self, node: int, user: str) -> Client:
        client = self.connect(node, user).log_in(PASSWORD)
        client.send("<presence/>")
        return client

    def chats(self, client: Client) -> list[tuple[str, str, str]]:
        return [(it.get("jid"), it.get("unread"), it.text) for it in client.get(CHATS)[0]]

    def test_conversations_push_tokens_and_masked_words(self) -> None:
        romeo, juliet, nurse = (self.online(*it) for it in enumerate(("romeo", "juliet", "nurse")))
        self.assertEqual(self.chats(juliet), [])
        for client in (juliet, nurse):
            client.set(f"<subscribe xmlns='urn:xmpp:mucsub:0' nick='{client.user}'>{MESSAGES}</subscribe>", ROOM)
        for sender, to, text in ((romeo, juliet.jid, "one"), (nurse, ROOM, "all"), (romeo, juliet.jid, "<Villain>")):
            last = sender.message(to, text, kind="groupchat" if to == ROOM else "chat")
            juliet.receive("message", last)
        self.assertEqual(self.chats(juliet), [(romeo.jid, "2", "<*******>"), (ROOM, "1", "all")])
        self.assertEqual(self.chats(romeo), [(juliet.jid, "0", "<*******>")])
        juliet.send(
            f"<message to='{romeo.jid}' type='chat'><displayed xmlns='urn:xmpp:chat-markers:0' id='{last}'/></message>"
        )
        self.assertEqual([it[1] for it in self.chats(juliet)], ["0", "1"])

        command = (
            "<command xmlns='http://jabber.org/protocol/commands' node='register-push' action='execute'>{}</command>"
        )
        self.assertRaisesRegex(Refused, "bad-request", nurse.set, command.format(""), "localhost")
        nurse.set(command.format(form("push", token="phone-1")), "localhost")
        nurse.close()
        romeo.message(nurse.jid, "wake up")
        wait_for(lambda: "push to 'phone-1'" in self.backend.log.read_text(), "the push")

        self.backend.kill()
        self.assertRaisesRegex(Refused, "resource-constraint", self.chats, juliet)
        self.backend.start()
        self.assertEqual([it[1] for it in self.chats(juliet)], ["0", "1"])

        retract = f"<retract xmlns='urn:xmpp:message-retract:1' id='{last}'/>"
        romeo.send(f"<message to='{juliet.jid}' type='chat' id='undo'>{retract}</message>")
        juliet.receive("message", "undo")
        self.assertIn((romeo.jid, "0", None), self.chats(juliet))

    def test_each_request_is_answered_once_through_a_drain(self) -> None:
        juliet = self.connect(1, "juliet").log_in(PASSWORD)
        juliet.send("<enable xmlns='urn:xmpp:sm:3' resume='true'/>")
        stream = juliet.receive("enabled").get("id")
        requests = [f"<iq type='{('get', 'set')[it % 2]}' id='r{it}'>{CHATS}</iq>" for it in range(300)]
        juliet.send("".join(requests))
        answers = [juliet.receive("iq")]
        self.nodes[1].ctl("node", "drain")
        while not juliet.close_reason:
            juliet.read()
        answers += [it for it in juliet.inbox if name(it) == "iq"]

        juliet = self.connect(2, "juliet")
        juliet.authenticate(PASSWORD)
        juliet.send(f"<resume xmlns='urn:xmpp:sm:3' h='{len(answers)}' previd='{stream}'/>")
        handled = int(juliet.receive("resumed").get("h"))
        juliet.send("".join(requests[handled:]))
        answers += [juliet.receive("iq") for _ in range(len(requests) - len(answers))]
        juliet.ping()
        self.assertEqual([it for it in juliet.inbox if name(it) == "iq"], [])
        self.assertCountEqual(
            [(it.get("id"), it.get("type")) for it in answers], [(f"r{it}", "result") for it in range(300)]
        )
