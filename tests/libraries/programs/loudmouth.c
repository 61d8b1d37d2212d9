#include <loudmouth/loudmouth.h>

static void on_login(LmConnection *connection, gboolean success, gpointer data) {
    g_assert(success);
    LmMessage *message = lm_message_new("juliet@localhost", LM_MESSAGE_TYPE_MESSAGE);
    lm_message_node_add_child(message->node, "body", "Loudmouth");
    lm_connection_send(connection, message, NULL);
}

static void on_open(LmConnection *connection, gboolean success, gpointer data) {
    g_assert(success);
    lm_connection_authenticate(connection, "bot", "wherefore", "test", on_login, NULL, NULL, NULL);
}

int main(void) {
    LmConnection *connection = lm_connection_new("localhost");
    LmSSL *tls = lm_ssl_new(NULL, NULL, NULL, NULL);
    lm_ssl_use_starttls(tls, TRUE, TRUE);
    lm_connection_set_ssl(connection, tls);
    lm_connection_set_jid(connection, "bot@localhost");
    lm_connection_open(connection, on_open, NULL, NULL, NULL);
    g_main_loop_run(g_main_loop_new(NULL, FALSE));
}
