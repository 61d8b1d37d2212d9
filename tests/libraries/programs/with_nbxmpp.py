import logging

from gi.repository import GLib
from nbxmpp.client import Client
from nbxmpp.protocol import Message

logging.basicConfig(level=logging.INFO)
client = Client()
client.set_domain("localhost")
client.set_username("bot")
client.set_resource("test")
client.set_password("wherefore")
client.subscribe("connected", lambda *_: client.send_stanza(Message("juliet@localhost", body="nbxmpp")))
client.connect()
GLib.MainLoop().run()
