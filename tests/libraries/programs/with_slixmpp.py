import slixmpp

client = slixmpp.ClientXMPP("bot@localhost", "wherefore")
client.add_event_handler("session_start", lambda _: client.send_message("juliet@localhost", "slixmpp"))
client.connect()
client.loop.run_forever()
