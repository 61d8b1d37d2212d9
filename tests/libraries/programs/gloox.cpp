#include <gloox/client.h>
#include <gloox/connectionlistener.h>
#include <gloox/loghandler.h>
#include <gloox/message.h>

#include <iostream>

using namespace gloox;

struct Bot : ConnectionListener, LogHandler {
    Client client{JID("bot@localhost"), "wherefore"};

    void onConnect() override { client.send(Message(Message::Chat, JID("juliet@localhost"), "gloox")); }
    void onDisconnect(ConnectionError error) override { std::cerr << "disconnected: " << error << '\n'; }
    bool onTLSConnect(const CertInfo &) override { return true; }
    void handleLog(LogLevel, LogArea, const std::string &line) override { std::cerr << line << '\n'; }
};

int main(int argc, char **) {
    Bot bot;
    if (argc > 1) bot.client.setSASLMechanisms(SaslMechPlain);
    bot.client.registerConnectionListener(&bot);
    bot.client.logInstance().registerLogHandler(LogLevelDebug, LogAreaAll, &bot);
    bot.client.connect();
}
