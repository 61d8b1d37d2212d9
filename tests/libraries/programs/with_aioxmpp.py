import asyncio

import aioxmpp


async def main() -> None:
    peer = ("localhost", 5222, aioxmpp.connector.STARTTLSConnector())
    security = aioxmpp.make_security_layer("wherefore")
    client = aioxmpp.PresenceManagedClient(aioxmpp.JID.fromstr("bot@localhost"), security, override_peer=[peer])
    async with client.connected():
        message = aioxmpp.Message(aioxmpp.MessageType.CHAT, to=aioxmpp.JID.fromstr("juliet@localhost"))
        message.body[None] = "aioxmpp"
        await client.send(message)


asyncio.run(main())
