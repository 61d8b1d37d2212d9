#include <strophe.h>

static void on_event(xmpp_conn_t *connection, xmpp_conn_event_t event, int code, xmpp_stream_error_t *error, void *context) {
    if (event != XMPP_CONN_CONNECT) return;
    xmpp_stanza_t *message = xmpp_message_new(context, "chat", "juliet@localhost", NULL);
    xmpp_message_set_body(message, "libstrophe");
    xmpp_send(connection, message);
}

int main(void) {
    xmpp_initialize();
    xmpp_ctx_t *context = xmpp_ctx_new(NULL, xmpp_get_default_logger(XMPP_LEVEL_DEBUG));
    xmpp_conn_t *connection = xmpp_conn_new(context);
    xmpp_conn_set_jid(connection, "bot@localhost");
    xmpp_conn_set_pass(connection, "wherefore");
    xmpp_connect_client(connection, NULL, 0, on_event, context);
    xmpp_run(context);
}
