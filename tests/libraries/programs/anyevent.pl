use strict;
use AnyEvent;
use AnyEvent::XMPP::Client;

my $client = AnyEvent::XMPP::Client->new;
$client->add_account('bot@localhost', 'wherefore', 'localhost', 5222);
$client->reg_cb(
    session_ready => sub { $client->send_message('AnyEvent::XMPP', 'juliet@localhost', undef, 'chat') },
    error => sub { warn $_[2]->string },
    disconnect => sub { warn "@_" },
);
$client->start;
AnyEvent->condvar->recv;
