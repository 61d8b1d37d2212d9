require 'xmpp4r'

Jabber.debug = true
client = Jabber::Client.new(Jabber::JID.new('bot@localhost'))
client.connect('localhost')
client.auth('wherefore')
client.send(Jabber::Message.new('juliet@localhost', 'xmpp4r'))
sleep
