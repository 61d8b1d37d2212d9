"""Each program logs in as `bot`, and sends its library's name to `juliet`."""

import os
import subprocess
import tempfile
from pathlib import Path

from pykit.default_server import DefaultServerTest

PROGRAMS = Path(__file__).parent / "programs"
#: Debian's interpreters, which find Debian's libraries.
INTERPRETERS = {".pl": "/usr/bin/perl", ".py": "/usr/bin/python3", ".rb": "/usr/bin/ruby"}


class LibraryTest(DefaultServerTest):
    async def check(self, library, *command):
        self.start(*command)
        self.assertEqual(self.receive("bot@localhost", f">{library}<").findtext("{*}body"), library)

    async def check_script(self, library, file):
        await self.check(library, INTERPRETERS[Path(file).suffix], PROGRAMS / file, library)

    async def check_compiled(self, library, file, *packages, arguments=()):
        flags = subprocess.check_output(["pkg-config", "--cflags", "--libs", *packages], text=True).split()
        compiler, binary = "cc" if file.endswith(".c") else "c++", self.directory / library
        subprocess.run([compiler, "-fPIC", "-o", binary, PROGRAMS / file, *flags], check=True)
        await self.check(library, binary, *arguments)


class Defaults(LibraryTest):
    async def test_go_xmpp(self):
        binary, debian = self.directory / "go-xmpp", {"GO111MODULE": "off", "GOPATH": "/usr/share/gocode"}
        subprocess.run(["go", "build", "-o", binary, PROGRAMS / "go_xmpp.go"], env=os.environ | debian, check=True)
        await self.check("go-xmpp", binary)

    async def test_strophe_js(self):
        # The debugging port keeps the browser open after the page has loaded.
        options = ("--headless", "--no-sandbox", "--remote-debugging-port=0", "--enable-logging=stderr")
        await self.check("Strophe.js", "chromium", *options, PROGRAMS / "strophe.html")

    async def test_libstrophe(self):
        await self.check_compiled("libstrophe", "libstrophe.c", "libstrophe")

    async def test_loudmouth(self):
        await self.check_compiled("Loudmouth", "loudmouth.c", "loudmouth-1.0")

    async def test_qxmpp(self):
        await self.check_compiled("QXmpp", "qxmpp.cpp", "qxmpp", "Qt5Network", "Qt5Xml")

    async def test_net_xmpp(self):
        await self.check_script("Net::XMPP", "net_xmpp.pl")

    async def test_net_jabber(self):
        await self.check_script("Net::Jabber", "net_xmpp.pl")

    async def test_net_jabber_bot(self):
        await self.check_script("Net::Jabber::Bot", "net_jabber_bot.pl")

    async def test_net_jabber_loudmouth(self):
        await self.check_script("Net::Jabber::Loudmouth", "loudmouth.pl")

    async def test_anyevent_xmpp(self):
        await self.check_script("AnyEvent::XMPP", "anyevent.pl")

    async def test_xmpp4r(self):
        await self.check_script("xmpp4r", "xmpp4r.rb")

    async def test_aioxmpp(self):
        await self.check_script("aioxmpp", "with_aioxmpp.py")

    async def test_nbxmpp(self):
        await self.check_script("nbxmpp", "with_nbxmpp.py")

    async def test_slixmpp(self):
        await self.check_script("slixmpp", "with_slixmpp.py")

    async def test_wokkel(self):
        await self.check_script("wokkel", "with_wokkel.py")

    async def test_gloox_with_plain(self):
        await self.check_compiled("gloox", "gloox.cpp", "gloox", arguments=["plain"])


class WithoutChannelBinding(LibraryTest):
    settings = "[host.auth]\nchannel_binding = false"

    async def test_gloox(self):
        await self.check_compiled("gloox", "gloox.cpp", "gloox")


class WithRsaCertificate(LibraryTest):
    """Debian's iksemel refuses P-256, the curve of the development certificate."""

    @classmethod
    def setUpClass(cls):
        directory = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cls.authority, key = directory / "certificate.pem", directory / "key.pem"
        request = "openssl req -x509 -nodes -newkey rsa:2048 -subj /CN=localhost -addext subjectAltName=DNS:localhost"
        subprocess.run([*request.split(), "-keyout", key, "-out", cls.authority], check=True, capture_output=True)
        cls.settings = f'[tls]\ncertificate = "{cls.authority}"\nkey = "{key}"'
        super().setUpClass()

    async def test_iksemel(self):
        await self.check_compiled("iksemel", "iksemel.c", "iksemel")
