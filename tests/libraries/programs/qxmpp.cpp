#include <QCoreApplication>
#include <QXmppClient.h>

int main(int argc, char **argv) {
    QCoreApplication application(argc, argv);
    QXmppClient client;
    client.logger()->setLoggingType(QXmppLogger::StdoutLogging);
    QObject::connect(&client, &QXmppClient::connected, [&] { client.sendMessage("juliet@localhost", "QXmpp"); });
    client.connectToServer("bot@localhost", "wherefore");
    return application.exec();
}
