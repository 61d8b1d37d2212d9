"""Each program runs with the settings that docs/operations/software.md lists."""

import asyncio
import json
from pathlib import Path
from urllib.request import urlopen

from pykit.default_server import PASSWORD, DefaultServerTest
from pykit.processes import TIMEOUT, is_listening
from pykit.programs import ROOT

SETTINGS = f"""
[[component]]
name = "irc.localhost"
secret = "{PASSWORD}"
[[component]]
name = "echo.localhost"
secret = "{PASSWORD}"
rosters = "both"
messages = true
requests = ["http://jabber.org/protocol/pubsub", "http://jabber.org/protocol/pubsub#owner", "urn:xmpp:http:upload:0"]
"""

ALERTS = f"""
jid: bot@localhost
password: {PASSWORD}
to_jid: juliet@localhost
listen_address: 127.0.0.1
listen_port: 9199
"""

BIBOUMI = f"""
hostname=irc.localhost
password={PASSWORD}
fixed_irc_server=127.0.0.1
db_name=biboumi.sqlite
identd_port=0
"""

NGIRCD = """
[Global]
Name = irc.example
Info = test
ServerUID = 1
ServerGID = 1
Listen = 127.0.0.1
MotdPhrase = welcome
[Limits]
MaxPenaltyTime = 0
[Options]
DNS = no
Ident = no
PAM = no
"""

SLIDGE = f"""
legacy-module=echo_network
jid=echo.localhost
secret={PASSWORD}
home-dir=.
upload-service=upload.localhost
"""

REGISTRATION = "<query xmlns='jabber:iq:register'><username>juliet</username><password>any</password></query>"


class Bots(DefaultServerTest):
    settings = SETTINGS

    async def test_prometheus_xmpp_alerts(self):
        # Four logins have more refused mechanisms than `auth.failures_per_address` allows failures.
        for login in range(4):
            bot = self.start("prometheus-xmpp-alerts", "--config", "config", config=ALERTS)
            await bot.prints("Session started")
            bot.wait_ready(lambda: is_listening(9199))
            alert = {"status": "firing", "startsAt": "2026-01-01T00:00:00.0Z", "annotations": {"summary": f"#{login}"}}
            urlopen("http://127.0.0.1:9199/alert", json.dumps({"alerts": [alert]}).encode(), TIMEOUT).close()
            message = self.receive("bot@localhost", "FIRING", f"#{login}")
            self.juliet.message(message.get("from"), "help", kind=message.get("type", "normal"))
            self.receive("bot@localhost", "Supported commands")
            bot.kill()

    async def test_biboumi(self):
        # As root, ngircd would switch to a user that the test's namespace does not have.
        unprivileged = ("unshare", "--map-user=1", "--map-group=1")
        ngircd = self.start(*unprivileged, "ngircd", "--nodaemon", "--config", "config", config=NGIRCD)
        await self.start("biboumi", "config", config=BIBOUMI).prints("Authenticated with the XMPP server")
        ngircd.wait_ready(lambda: is_listening(6667))
        reader, romeo = await asyncio.open_connection("127.0.0.1", 6667)
        self.addCleanup(romeo.close)

        async def romeo_receives(text):
            await asyncio.wait_for(reader.readuntil(text.encode()), TIMEOUT)

        romeo.write(b"NICK romeo\r\nUSER romeo 0 * :Romeo\r\n")
        await romeo_receives("welcome")
        for channel in ("#verona", "#café"):
            room = f"{channel}@irc.localhost"
            romeo.write(f"JOIN {channel}\r\n".encode())
            await romeo_receives("End of NAMES")
            self.juliet.join(room, "juliet")
            self.juliet.message(room, "Grüße", kind="groupchat")
            await romeo_receives(f"PRIVMSG {channel} :Grüße")
            romeo.write(f"PRIVMSG {channel} :good night\r\n".encode())
            self.assertEqual(self.receive(room, "good night").get("from"), f"{room}/romeo")

    async def test_slidge(self):
        path, romeo = f"PYTHONPATH={Path(__file__).parent}", "romeo@echo.localhost"
        python = ROOT / "target/slidge/bin/python"
        slidge = self.start("env", path, python, "-B", "-m", "slidge", "--config", "config", config=SLIDGE)
        await slidge.prints("Slidge has successfully started")
        self.juliet.set(REGISTRATION, "echo.localhost")
        await slidge.prints("Login success")

        self.juliet.message(romeo, "hello")
        self.receive(romeo, "Re: hello")
        self.juliet.receive("iq", "jabber:iq:roster", f'jid="{romeo}"', 'subscription="both"')

        self.juliet.message(romeo, "file")
        url = self.receive(romeo, "jabber:x:oob").findtext(".//{jabber:x:oob}url")
        with urlopen(url, timeout=TIMEOUT, context=self.tls) as download:
            self.assertEqual(download.read(), b"a letter")

        self.juliet.set("<enable xmlns='urn:xmpp:carbons:2'/>", "juliet@localhost")
        self.juliet.message(romeo, "mirror")
        self.receive("juliet@localhost", ":sent>", "written in the other app")
        self.juliet.set("<query xmlns='urn:xmpp:mam:2'/>", "juliet@localhost")
        self.receive("juliet@localhost", ":result ", "written in the other app")
