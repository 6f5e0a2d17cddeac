/* Authenticates a connection by a mesh certificate, and closes it when the certificate expires or
 * is revoked.
 *
 * A member asks for mesh certificates only once it has loaded the CA. On an older TLS connection, a
 * request that needs a login and has no other credential gets a temporary error, and the client is
 * made to reconnect. */
#include "core/mesh/mesh.h"
#include "node/call/call_int.h"

static void on_close_timer(void *context)
{
    net_close_after_flush(context);
}

/* Closes the connection if its mesh certificate has been revoked. Its streams stop receiving
 * changes at once. The socket is closed later by a timer, because the request that revoked the
 * certificate may be using this connection. */
static void close_if_revoked(struct conn *c)
{
    struct node *n = c->node;
    if (!c->from.mesh || c->from.mesh_expiry_ms == BEARER_ENDED ||
        !n->subsystems.hooks->mesh_serial_is_revoked(n, buf_all(&c->from.mesh_serial)))
        return;
    c->from.mesh_expiry_ms = BEARER_ENDED;
    c->mesh_close = (struct loop_timer){ .callback = on_close_timer, .context = &c->net };
    loop_timer_set(n->loop, &c->mesh_close, loop_now_ms(n->loop) + 1);
}

void listen_set_mesh_ca_roots(struct node *n, struct span roots)
{
    bool is_first = roots.len && !n->state.serve->has_mesh_ca;
    n->state.serve->has_mesh_ca = roots.len > 0;
    if (n->state.serve->tls)
        tls_context_request_mesh_client_certs(n->state.serve->tls, roots);
    /* Schedule each connection's mesh certificate to be verified against the new roots. The
     * connections are spaced 10 ms apart, because verifying a signature is slow. */
    int64_t at_ms = loop_wall_ms(n->loop);
    for (struct conn *c = n->state.serve->conns; c; c = c->next) {
        c->from.predates_mesh_ca |= is_first;
        close_if_revoked(c);
        /* Verification of the connection's mesh certificate is scheduled below, for a later time. A
         * request may arrive before then. This flag makes such a request verify the certificate at
         * once. */
        c->from.mesh_changed = c->from.mesh;
        if (c->from.mesh && c->mesh_until_ms > at_ms) {
            c->mesh_until_ms = at_ms;
            at_ms += 10;
        }
    }
    login_on_mesh_ca_changed(n);
}

static bool verify_mesh_certificate(struct conn *c)
{
    buf_reset(&c->from.author);
    buf_reset(&c->from.mesh_serial);
    c->mesh_until_ms = c->node->subsystems.hooks->mesh_authenticate_certificate(
        c->node, buf_all(&c->from.certificate), &c->from);
    if (c->from.mesh_expiry_ms != BEARER_ENDED)
        c->from.mesh_expiry_ms = c->mesh_until_ms;
    return c->mesh_until_ms > 0;
}

bool conn_authenticate_cert(struct conn *c, bool mesh, struct span peer)
{
    struct span name;
    c->from.tls = true;
    c->from.mesh = mesh;
    /* Use the certificate's name as the user name, unless it starts with MESH_USER. Those names
     * belong to mesh services, and only the mesh CA may vouch for them. */
    if (!mesh && span_sized(&peer, SIZE_MAX, &name) && !span_starts(name, SPAN(MESH_USER)))
        buf_span(&c->from.author, name);
    buf_span(&c->from.certificate, peer);
    return !mesh || verify_mesh_certificate(c);
}

int64_t conn_get_client_cert_expiry_ms(struct node *n, struct span der)
{
    return tls_certificate_ends_s(n->state.serve->tls, der) * 1000;
}

void conn_close_all_with_invalid_mesh_certs(struct node *n)
{
    for (struct conn *c = n->state.serve->conns; c; c = c->next) {
        if (c->from.must_reconnect)
            net_send_goaway(&c->net);
        if (c->from.mesh && loop_wall_ms(n->loop) >= c->mesh_until_ms &&
            !verify_mesh_certificate(c))
            net_abort_conn(&c->net);
    }
}
