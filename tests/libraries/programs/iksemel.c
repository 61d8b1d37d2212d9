#include <iksemel.h>
#include <stdio.h>

static iksparser *stream;

/* iksemel leaves the order of the negotiation to its caller. */
static int on_element(void *data, int type, iks *element) {
    if (type == IKS_NODE_START) return IKS_OK;
    fprintf(stderr, "%s\n", iks_string(NULL, element));
    if (iks_strcmp(iks_name(element), "success") == 0) return iks_send_header(stream, "localhost");
    if (iks_strcmp(iks_name(element), "iq") == 0)
        return iks_send(stream, iks_make_msg(IKS_TYPE_CHAT, "juliet@localhost", "iksemel"));
    int features = iks_stream_features(element);
    if (features & IKS_STREAM_STARTTLS) return iks_start_tls(stream);
    if (features & IKS_STREAM_SASL_PLAIN) return iks_start_sasl(stream, IKS_SASL_PLAIN, "bot", "wherefore");
    if (!(features & IKS_STREAM_BIND)) return IKS_HOOK;
    iks *bind = iks_make_resource_bind(iks_id_new(iks_parser_stack(stream), "bot@localhost/test"));
    iks_insert_attrib(bind, "id", "bind");
    return iks_send(stream, bind);
}

int main(void) {
    stream = iks_stream_new(IKS_NS_CLIENT, NULL, on_element);
    int status = iks_connect_tcp(stream, "localhost", IKS_JABBER_PORT);
    while (status == IKS_OK) status = iks_recv(stream, -1);
    return status;
}
