"""The base class of the tests: servers that last for a test class, and users who last for one test."""

import asyncio
import itertools
import tempfile
import unittest
from pathlib import Path
from typing import ClassVar, TypeVar

from kamailio import Kamailio
from phones import Phone
from pykit.certificates import Authority
from servers import SIP_DOMAIN, XMPP_DOMAIN, ProxySettings, Rookery
from user import XmppUser, sender
from user_agent import UserAgent

PhoneT = TypeVar("PhoneT", bound=Phone)
USER_NUMBERS = itertools.count(1)


class GatewayTest(unittest.IsolatedAsyncioTestCase):
    directory: ClassVar[Path]
    authority: ClassVar[Authority]
    server: ClassVar[Rookery]
    proxy: ClassVar[Kamailio]

    @classmethod
    def setUpClass(cls) -> None:
        cls.directory = Path(cls.enterClassContext(tempfile.TemporaryDirectory(prefix="sip-")))
        cls.authority = Authority(cls.directory)

    async def asyncSetUp(self) -> None:
        # unittest turns on the debug mode, which records a stack trace for every callback.
        asyncio.get_running_loop().set_debug(False)

    @classmethod
    def start_server(cls, proxy: ProxySettings, more_config: str = "") -> None:
        cls.server = cls.enterClassContext(Rookery(cls.directory, cls.authority, proxy, more_config))

    @classmethod
    def create_proxy(cls) -> None:
        cls.proxy = Kamailio(cls.directory)
        cls.addClassCleanup(cls.proxy.kill)

    @classmethod
    def start_server_and_proxy(cls, transport: str, message_format: str = "text") -> None:
        cls.create_proxy()
        if transport == "tls":
            cls.proxy.enable_tls(cls.authority.issue(SIP_DOMAIN), cls.authority)
        port = cls.proxy.tls_port if transport == "tls" else cls.proxy.port
        cls.start_server(ProxySettings(port, transport, message_format))
        cls.proxy.start(cls.server)

    def new_account(self, server: Rookery | None = None) -> str:
        jid = f"juliet{next(USER_NUMBERS)}@{XMPP_DOMAIN}"
        (server or self.server).add_accounts([jid])
        return jid

    async def log_in(self, jid: str, server: Rookery | None = None, resource: str = "balcony") -> XmppUser:
        return self.enterContext(XmppUser(server or self.server, jid, resource))

    async def new_user(self, server: Rookery | None = None) -> XmppUser:
        return await self.log_in(self.new_account(server), server)

    async def new_phone(self, kind: type[PhoneT], contact: XmppUser, publishes: bool = False) -> PhoneT:
        phone = kind(self.directory, f"romeo{next(USER_NUMBERS)}", self.proxy, contact.jid)
        self.addCleanup(phone.kill)
        await phone.start(publishes)
        return phone

    async def new_user_agent(self) -> UserAgent:
        agent = UserAgent(f"romeo{next(USER_NUMBERS)}", self.proxy.port)
        self.addCleanup(agent.close)
        await agent.register()
        return agent

    async def check_chat(self, user: XmppUser, phone: Phone, text: str) -> None:
        """Sends one message in each direction."""
        user.message(phone.jid, text)
        phone.send(f"Re: {text}")
        await phone.receives(text)
        message = await user.next_message()
        self.assertEqual((sender(message), message.findtext("{*}body")), (phone.jid, f"Re: {text}"))

    async def subscribe_both_ways(self, user: XmppUser, phone: Phone) -> None:
        user.subscribe(phone.jid)
        await user.approve(phone.jid)
        await user.has_subscription(phone.jid, "both")
        await user.sees(phone.jid, "available")
        await phone.shows("available")
