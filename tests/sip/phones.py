"""baresip and linphone, driven through their consoles. Each has one XMPP user as its contact."""

import asyncio
import re
import time
from abc import ABC, abstractmethod
from pathlib import Path
from typing import ClassVar

from kamailio import Kamailio
from pykit.ports import free_port
from pykit.processes import POLL_INTERVAL, TIMEOUT, Process, until
from servers import SIP_DOMAIN

BARESIP_CONFIG = """
sip_listen 127.0.0.1:{port}
net_interface 127.0.0.1
module_path /usr/lib/baresip/modules
module stdio.so
module g711.so
module_tmp account.so
module_app contact.so
module_app menu.so
module_app presence.so
"""

LINPHONE_CONFIG = """
[sip]
sip_port={port}
sip_tcp_port=0
sip_tls_port=0
bind_address=127.0.0.1
use_ipv6=0
guess_hostname=0
contact=sip:{phone.jid}
default_proxy=0
[proxy_0]
reg_proxy=<sip:127.0.0.1:{phone.proxy.port}>
reg_route=<sip:127.0.0.1:{phone.proxy.port};lr>
reg_identity=sip:{phone.jid}
reg_sendregister=1
publish={publishes}
[friend_0]
url=<sip:{phone.contact}>
pol=accept
subscribe=1
"""


class Phone(Process, ABC):
    """A SIP client that registers at Kamailio, subscribes to its contact, and approves the contact's subscription."""

    #: The client's words for the XMPP states `available`, `away`, `dnd` and `unavailable`.
    STATUS_NAMES: ClassVar[dict[str, str]]

    def __init__(self, parent: Path, name: str, proxy: Kamailio, contact: str):
        super().__init__(parent)
        self.name, self.jid, self.proxy, self.contact = name, f"{name}@{SIP_DOMAIN}", proxy, contact

    @abstractmethod
    async def start(self, publishes: bool = False) -> None:
        """Registers and goes online. With `publishes`, the client sends its presence to the presence server."""

    @abstractmethod
    def send(self, text: str) -> None:
        """Sends a message to the contact."""

    @abstractmethod
    def messages(self) -> list[str]:
        """The texts of the messages from the contact."""

    @abstractmethod
    async def status(self) -> str | None:
        """The status that the client shows for the contact."""

    @abstractmethod
    def go_offline(self) -> None: ...

    def enter(self, command: str) -> None:
        assert self.child.stdin
        self.child.stdin.write(f"{command}\n".encode())
        self.child.stdin.flush()

    async def shows(self, state: str) -> None:
        deadline = time.monotonic() + TIMEOUT
        while (status := await self.status()) != self.STATUS_NAMES[state]:
            if time.monotonic() > deadline:
                raise AssertionError(self.describe(f"shows {status} instead of {state}"))
            await asyncio.sleep(POLL_INTERVAL)

    async def receives(self, text: str) -> None:
        await until(lambda: text in self.messages(), lambda: self.describe(f"did not receive {text!r}"))


class Baresip(Phone):
    STATUS_NAMES: ClassVar = {"available": "Online", "away": "Offline", "dnd": "Busy", "unavailable": "Offline"}

    async def start(self, publishes: bool = False) -> None:
        self.write("config", BARESIP_CONFIG.format(port=free_port(udp=True)))
        options = f'outbound="sip:127.0.0.1:{self.proxy.port}";regint=600;pubint={600 if publishes else 0}'
        self.write("accounts", f"<sip:{self.jid}>;{options}\n")
        self.write("contacts", f"<sip:{self.contact}>;presence=p2p\n")
        self.spawn("stdbuf", "-o0", "baresip", "-4", "-f", str(self.directory))
        await self.prints("[1 binding]")
        self.go_online()

    def output(self) -> str:
        """Omits colours, and the echo, which repeats a command for each of its characters."""
        return re.sub(r"(?m)^/.*\n|\x1b\[[\d;]*m", "", super().output())

    def send(self, text: str) -> None:
        self.enter(f"/message {text}")

    def messages(self) -> list[str]:
        return re.findall(rf'sip:{self.contact}\S*: "(.*)"', self.output())

    async def status(self) -> str | None:
        def listed() -> list[str]:
            return re.findall(rf"(?m)^[> ]+(\w+) +<sip:{self.contact}>", self.output())

        before = len(listed())
        self.enter("/contacts")
        await until(lambda: len(listed()) > before, lambda: self.describe("did not list its contacts"))
        return listed()[-1]

    def go_online(self) -> None:
        self.enter("/presence_online")

    def go_offline(self) -> None:
        self.enter("/presence_offline")


class Linphone(Phone):
    STATUS_NAMES: ClassVar = {"available": "Online", "away": "Away", "dnd": "Busy", "unavailable": "Offline"}

    async def start(self, publishes: bool = False) -> None:
        (self.directory / ".local/share/linphone").mkdir(parents=True)
        config = self.write(
            "config", LINPHONE_CONFIG.format(phone=self, port=free_port(udp=True), publishes=int(publishes))
        )
        self.spawn("stdbuf", "-o0", "linphonec", "-c", config)
        await self.proxy.prints(f"registered {self.name}.")

    def send(self, text: str) -> None:
        self.enter(f"chat sip:{self.contact} {text}")

    def messages(self) -> list[str]:
        return re.findall(rf"Message received from <?sip:{self.contact}\S*: (.*)", self.output())

    async def status(self) -> str | None:
        changes = re.findall(r"Friend .* is (.+)", self.output())
        return changes[-1] if changes else None

    def go_offline(self) -> None:
        """Quits, because the console has no command that sets a status."""
        self.enter("quit")
