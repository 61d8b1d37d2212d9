"""Gajim's library reads the redirection to a sign-up page."""

from pykit.default_server import DefaultServerTest

URL = "https://example.org/join?a=1&b=2"
#: Asks for the form as Gajim's account wizard does. Debian's interpreter runs it, because that finds Debian's library.
PROGRAM = """
import sys
from gi.repository import GLib
from nbxmpp.client import Client
from nbxmpp.const import Mode

def on_form(task):
    form = task.finish()
    with open(sys.argv[1], "w") as file:
        print(form.oob_url, form.form, form.fields_form, file=file)
    loop.quit()

loop, client = GLib.MainLoop(), Client()
client.set_domain("localhost")
client.set_mode(Mode.REGISTER)
client.subscribe("connected", lambda *_: client.get_module("Register").request_register_form(callback=on_form))
client.subscribe("disconnected", lambda *_: loop.quit())
client.connect()
loop.run()
"""


class Redirection(DefaultServerTest):
    settings = f'[abuse.signup]\nurl = "{URL}"'

    async def test_nbxmpp_gets_the_url_and_no_form(self):
        result = self.directory / "result"
        program = self.start("/usr/bin/python3", "-c", PROGRAM, str(result))
        program.child.wait(60)
        self.assertEqual(result.read_text().split(), [URL, "None", "None"])
