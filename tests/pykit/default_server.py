"""A server for `localhost` on the default ports, for suites that have a private network."""

import asyncio
import shutil
import ssl
import subprocess
import tempfile
import unittest
from pathlib import Path
from typing import ClassVar
from xml.etree.ElementTree import Element

from pykit.client import Client, checked
from pykit.processes import Process
from pykit.rookery import LOCALHOST, Rookery
from pykit.stream import name, text

PASSWORD = "wherefore"
MOUNTS = 'mount --bind "$0/certs" /etc/ssl/certs && mount --bind "$0/resolv.conf" /etc/resolv.conf && exec "$@"'


class DefaultServerTest(unittest.IsolatedAsyncioTestCase):
    """The server has the accounts `bot` and `juliet`. `self.juliet` is logged in."""

    #: Appended to the configuration.
    settings: ClassVar[str] = ""
    #: The CA, if `settings` replaces the development certificate.
    authority: ClassVar[Path | None] = None
    directory: ClassVar[Path]
    server: ClassVar[Rookery]
    tls: ClassVar[ssl.SSLContext]

    @classmethod
    def setUpClass(cls) -> None:
        cls.directory = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cls.server = cls.enterClassContext(Rookery(cls.directory, LOCALHOST + cls.settings, listeners=None))
        cls.server.add_accounts(["bot@localhost", "juliet@localhost"], PASSWORD)

        authority, certificates = cls.authority or cls.server.development_ca, cls.directory / "certs"
        cls.tls = ssl.create_default_context(cafile=authority)
        certificates.mkdir()
        shutil.copy(authority, certificates / "ca-certificates.crt")
        subprocess.run(["openssl", "rehash", certificates], check=True)
        (cls.directory / "resolv.conf").write_text("nameserver 127.0.0.1\n")

    async def asyncSetUp(self) -> None:
        # unittest turns on the debug mode, which records a stack trace for every callback.
        asyncio.get_running_loop().set_debug(False)
        self.programs: list[Process] = [self.server]
        self.juliet = self.enterContext(Client(self.server.ports["c2s"], "juliet@localhost", self.tls, starttls=True))
        self.juliet.log_in(PASSWORD, "balcony").send("<presence/>")
        self.juliet.get("<query xmlns='jabber:iq:roster'/>")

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

    def receive(self, sender: str, *texts: str) -> Element:
        """Takes Juliet's first message from a bare JID whose XML has all these texts."""

        def matches(stanza: Element) -> bool:
            is_from_sender = name(stanza) == "message" and stanza.get("from", "").partition("/")[0] == sender
            return is_from_sender and all(it in text(stanza) for it in texts)

        try:
            return checked(self.juliet.take(matches))
        except OSError as error:
            for program in self.programs:
                error.add_note(program.describe(f"has exit code {program.child.poll()}"))
            raise
