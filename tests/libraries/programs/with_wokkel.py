import sys

from twisted.internet import reactor
from twisted.python import log
from twisted.words.protocols.jabber.jid import JID
from wokkel.client import XMPPClient

log.startLogging(sys.stderr)
client = XMPPClient(JID("bot@localhost"), "wherefore", host="localhost")
client.logTraffic = True
client.send("<message to='juliet@localhost'><body>wokkel</body></message>")
client.startService()
reactor.run()
