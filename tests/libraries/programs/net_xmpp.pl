# The argument is Net::XMPP or Net::Jabber, which have the same interface.
use strict;
use Module::Load;

my $library = shift;
load $library;
my $client = "${library}::Client"->new;
$client->Connect(hostname => 'localhost', tls => 1, ssl_ca_path => '/etc/ssl/certs') or die 'cannot connect';
my @result = $client->AuthSend(username => 'bot', password => 'wherefore', resource => 'test');
die "@result" unless $result[0] eq 'ok';
$client->MessageSend(to => 'juliet@localhost', type => 'chat', body => $library);
1 while defined $client->Process;
