use strict;
use Net::Jabber::Bot;

my $bot = Net::Jabber::Bot->new(
    server => 'localhost', conference_server => 'conference.localhost', tls => 1,
    username => 'bot', password => 'wherefore', forums_and_responses => {},
);
$bot->SendPersonalMessage('juliet@localhost', 'Net::Jabber::Bot');
$bot->Start;
