"""Plays each step of a test on ejabberd and then on Rookery, and compares what the clients receive.

A step's outcome is a list of lines, such as `bob: <message …/>` and `api: 200 0`.
"""

import difflib
import re
import time
import unittest
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, ClassVar

from pykit.processes import POLL_INTERVAL, TIMEOUT, wait_for

from ejabberd.normalise import MUCSUB, NODES, Normaliser, api_answer, is_compared
from ejabberd.servers import HOST, PASSWORD, ROOM, SERVICE, Answer, Ejabberd, Rookery, Server
from ejabberd.user import User

MUC = "http://jabber.org/protocol/muc"
#: A test that has failed continues, to list its other differences.
TIMEOUT_AFTER_FAILURE = 0.5


@dataclass(frozen=True)
class Only:
    """An intended difference: the lines that only one server must produce. `*` stands for any text."""

    ejabberd: Sequence[str] = ()
    rookery: Sequence[str] = ()


SAME = Only()


def _without(lines: list[str], patterns: Sequence[str], server: str) -> list[str]:
    """Removes one line for each pattern. Keeps the order only among a client's stanzas of one kind."""
    rest = sorted(lines, key=lambda it: it.split()[:2])
    for pattern in patterns:
        regex = re.compile(re.escape(pattern).replace(r"\*", ".*"), re.DOTALL)
        if line := next(filter(regex.fullmatch, rest), None):
            rest.remove(line)
        else:
            rest.append(f"missing on {server}: {pattern}")
    return rest


class Side:
    """One server with its clients. A client is named `user` or `user/resource`."""

    def __init__(self, server: Server):
        self.server = server
        self.clients: dict[str, User] = {}
        self.normaliser = Normaliser()

    def login(self, client: str) -> None:
        self.clients[client] = User(self.server, *client.split("/"))
        self.send(client, "<presence/>")

    def logout(self, client: str) -> None:
        with suppress(ConnectionError):
            self.clients.pop(client).close()
        user, _, resource = client.partition("/")
        wait_for(lambda: (resource or "phone") not in self.server.result("user_resources", user=user, host=HOST))

    def send(self, client: str, xml: str) -> None:
        self.clients[client].send(self.normaliser.expand(xml))
        self.clients[client].sync()

    def collect(self) -> list[str]:
        lines = []
        for name, client in self.clients.items():
            client.sync()
            user = name.partition("/")[0]
            lines += [f"{name}: {self.normaliser.stanza(it, user)}" for it in client.inbox if is_compared(it)]
            client.inbox.clear()
        return lines

    def reset(self) -> None:
        """Deletes all rooms, groups and accounts but the administrator's."""
        call = self.server.result
        for room in call("muc_online_rooms", service=SERVICE):
            self.server.call("destroy_room", name=room.partition("@")[0], service=SERVICE)
        wait_for(lambda: not call("muc_online_rooms", service=SERVICE))
        # ejabberd takes 100 ms to close a stream, so all streams close at once.
        for connection in self.clients.values():
            connection.end_stream()
        for client in list(self.clients):
            self.logout(client)
        for group in call("srg_list", host=HOST):
            call("srg_delete", group=group, host=HOST)
        for user in set(call("registered_users", host=HOST)) - {"admin"}:
            call("unregister", user=user, host=HOST)


class Comparison(unittest.TestCase):
    servers: ClassVar[tuple[Ejabberd, Rookery]]

    @classmethod
    def setUpClass(cls) -> None:
        cls.servers = cls.enterClassContext(Ejabberd()), cls.enterClassContext(Rookery())

    def setUp(self) -> None:
        self.sides = [Side(it) for it in self.servers]
        self.differences: list[str] = []
        self.messages = 0
        for side in self.sides:
            self.addCleanup(side.reset)

    def tearDown(self) -> None:
        self.step("the end of the test", lambda side: None)
        if self.differences:
            self.fail("\n".join(["ejabberd (-) and Rookery (+) differ", *self.differences]))

    def step(self, title: str, action: Callable[[Side], Answer | None], only: Only = SAME) -> None:
        """Waits for as many lines from Rookery as ejabberd has produced. A late surplus line fails the next step."""
        reference, subject = self.sides
        theirs = self._play(reference, action, len(only.ejabberd))
        ours = self._play(subject, action, len(theirs) - len(only.ejabberd) + len(only.rookery))
        theirs += self._wait(reference, len(ours) - len(only.rookery) + len(only.ejabberd) - len(theirs))
        theirs, ours = _without(theirs, only.ejabberd, "ejabberd"), _without(ours, only.rookery, "Rookery")
        if theirs != ours:
            changes = list(difflib.unified_diff(theirs, ours, n=0))[2:]
            self.differences += [f"after {title}", *(f"  {it}" for it in changes if not it.startswith("@@"))]

    def _play(self, side: Side, action: Callable[[Side], Answer | None], count: int) -> list[str]:
        answer = action(side)
        lines = ([f"api: {api_answer(answer)}"] if answer else []) + side.collect()
        return lines + self._wait(side, count - len(lines))

    def _wait(self, side: Side, count: int) -> list[str]:
        deadline = time.monotonic() + (TIMEOUT_AFTER_FAILURE if self.differences else TIMEOUT)
        lines: list[str] = []
        while len(lines) < count and time.monotonic() < deadline:
            time.sleep(POLL_INTERVAL)
            lines += side.collect()
        return lines

    def api(self, command: str, only: Only = SAME, /, **arguments: Any) -> None:
        self.step(f"{command} {arguments}", lambda side: side.server.call(command, **arguments), only)

    def register(self, *users: str) -> None:
        for user in users:
            self.api("register", user=user, host=HOST, password=PASSWORD)

    def online(self, *users: str) -> None:
        """Creates accounts, and logs them in."""
        self.register(*users)
        for user in users:
            self.login(user)

    def login(self, client: str, only: Only = SAME) -> None:
        self.step(f"{client} logs in", lambda side: side.login(client), only)

    def logout(self, client: str) -> None:
        self.step(f"{client} logs out", lambda side: side.logout(client))

    def send(self, client: str, xml: str, only: Only = SAME) -> None:
        self.step(f"{client} sends {xml}", lambda side: side.send(client, xml), only)

    def iq(self, client: str, kind: str, payload: str, to: str = ROOM, only: Only = SAME) -> None:
        self.send(client, f"<iq type='{kind}' id='request' to='{to}'>{payload}</iq>", only)

    def write(self, client: str, payload: str = "<body>hello</body>", nick: str = "", only: Only = SAME) -> None:
        """Writes to the room, or privately to `nick`. A test's messages have the ids m1, m2 and so on."""
        self.messages += 1
        address = f"type='chat' to='{ROOM}/{nick}'" if nick else f"type='groupchat' to='{ROOM}'"
        self.send(client, f"<message {address} id='m{self.messages}'>{payload}</message>", only)

    def join(self, client: str, nick: str = "", only: Only = SAME) -> None:
        request = f"<x xmlns='{MUC}'><history maxstanzas='0'/></x>"
        self.send(client, f"<presence to='{ROOM}/{nick or client.title()}'>{request}</presence>", only)

    def subscribe(self, client: str, nodes: str = "messages", to: str = ROOM, only: Only = SAME, **more: str) -> None:
        attributes = "".join(f" {key}='{it}'" for key, it in ({"nick": client.title()} | more).items())
        events = "".join(f"<event node='{NODES}{it}'/>" for it in nodes.split())
        self.iq(client, "set", f"<subscribe xmlns='{MUCSUB}'{attributes}>{events}</subscribe>", to, only)
