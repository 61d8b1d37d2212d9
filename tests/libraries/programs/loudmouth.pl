use strict;
use Net::Jabber::Loudmouth;

my $connection = Net::Jabber::Loudmouth::Connection->new('localhost');
# The binding has no STARTTLS.
$connection->set_port(5223);
$connection->set_ssl(Net::Jabber::Loudmouth::SSL->new(sub { 'continue' }));
$connection->open_and_block;
$connection->authenticate_and_block('bot', 'wherefore', 'test');
my $message = Net::Jabber::Loudmouth::Message->new('juliet@localhost', 'message');
$message->get_node->add_child('body', 'Net::Jabber::Loudmouth');
$connection->send($message);
Glib::MainLoop->new->run;
