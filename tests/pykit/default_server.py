"""A server for `localhost` on the default ports, for suites that have a private network."""

import asyncio
import shutil
import ssl
import subprocess
import tempfile
import unittest
from pathlib import Path
from typing import Any, ClassVar

import slixmpp
from slixmpp.xmlstream.handler import Callback
from slixmpp.xmlstream.matcher import MatchXPath

from pykit.processes import TIMEOUT, Process, until
from pykit.programs import rookery

PASSWORD = "wherefore"
MOUNTS = 'mount --bind "$0/certs" /etc/ssl/certs && mount --bind "$0/resolv.conf" /etc/resolv.conf && exec "$@"'


class DefaultServerTest(unittest.IsolatedAsyncioTestCase):
    """The server has the accounts `bot` and `juliet`. `self.juliet` is logged in."""

    #: Appended to the configuration.
    settings: ClassVar[str] = ""
    #: The CA, if `settings` replaces the development certificate.
    authority: ClassVar[Path | None] = None
    directory: ClassVar[Path]
    server: ClassVar[Process]
    tls: ClassVar[ssl.SSLContext]

    @classmethod
    def setUpClass(cls) -> None:
        cls.directory = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cls.server = Process(cls.directory)
        cls.addClassCleanup(cls.server.kill)
        config = f'data_dir = "{cls.directory}/data"\n[[host]]\nname = "localhost"\n{cls.settings}'
        command = [str(rookery()), "--config", cls.server.write("rookery.toml", config)]
        cls.server.spawn(*command)
        cls.server.wait_ready(lambda: " ready " in cls.server.output())
        for jid in ("bot@localhost", "juliet@localhost"):
            subprocess.run([*command, "user", "add", jid], input=PASSWORD.encode(), check=True, capture_output=True)

        authority, certificates = cls.authority or cls.directory / "data/tls/ca.pem", cls.directory / "certs"
        cls.tls = ssl.create_default_context(cafile=authority)
        certificates.mkdir()
        shutil.copy(authority, certificates / "ca-certificates.crt")
        subprocess.run(["openssl", "rehash", certificates], check=True)
        (cls.directory / "resolv.conf").write_text("nameserver 127.0.0.1\n")

    async def asyncSetUp(self) -> None:
        # unittest turns on the debug mode, which records a stack trace for every callback.
        asyncio.get_running_loop().set_debug(False)
        self.programs = [self.server]
        self.inbox: list[Any] = []
        self.juliet = slixmpp.ClientXMPP("juliet@localhost/balcony", PASSWORD, ssl_context=self.tls)
        self.juliet.enable_direct_tls = False
        self.juliet.register_handler(Callback("inbox", MatchXPath("{jabber:client}message"), self.inbox.append))
        self.juliet.connect("127.0.0.1", 5222)
        await self.juliet.wait_until("session_start", TIMEOUT)
        self.juliet.send_presence()
        await self.juliet.get_roster(timeout=TIMEOUT)

    async def asyncTearDown(self) -> None:
        await self.juliet.disconnect()

    def start(self, *command: str, config: str = "") -> Process:
        """Runs a program until the test ends, beside a file named `config`.

        In its mount namespace, the system trusts only the server's CA, and DNS queries fail at once.
        """
        program = Process(self.directory)
        self.programs.append(program)
        self.addCleanup(program.kill)
        program.write("config", config)
        isolated = ("unshare", "--mount", "sh", "-c", MOUNTS, str(self.directory))
        program.spawn(*isolated, "env", "--unset=SSL_CERT_FILE", "--unset=SSL_CERT_DIR", *command)
        return program

    async def request(self, to: str, payload: str) -> None:
        """Sends an IQ set from Juliet, and waits for its result."""
        await self.juliet.make_iq_set(slixmpp.ET.fromstring(payload), ito=to).send(timeout=TIMEOUT)

    async def receive(self, sender: str, *texts: str) -> Any:
        """Takes Juliet's first message from a bare JID whose XML has all these texts."""

        def matches() -> list[Any]:
            return [it for it in self.inbox if it["from"].bare == sender and all(text in str(it) for text in texts)]

        def failure() -> str:
            outputs = "\n".join(program.describe(f"has exit code {program.child.poll()}") for program in self.programs)
            return f"no message from {sender} with {texts} in {self.inbox}\n{outputs}"

        await until(matches, failure)
        message = matches()[0]
        self.inbox.remove(message)
        self.assertNotEqual(message["type"], "error", message)
        return message
