/* A certificate of the mesh as a connection's login. The connection ends when it expires or is
 * revoked. */
#include "core/mesh/mesh.h"
#include "node/serve/serve_int.h"

static bool accepts(void *context, struct span certificate)
{
    struct node *n = context;
    return n->parts.doors->mesh_login(n, certificate, NULL) > 0;
}

void listen_trust_mesh(struct node *n, struct span roots)
{
    if (n->state.serve->tls)
        tls_context_mesh(n->state.serve->tls, roots, accepts, n);
    /* Over some seconds, because each connection costs the check of a signature. */
    int64_t at_ms = loop_wall_ms(n->loop);
    for (struct conn *c = n->state.serve->conns; c; c = c->next)
        if (c->from.mesh && c->mesh_until_ms > at_ms) {
            c->mesh_until_ms = at_ms;
            at_ms += 10;
        }
}

bool conn_certify(struct conn *c)
{
    struct node *n = c->node;
    struct buf pem, *user = &c->from.author;
    buf_open(&pem, &n->alloc);
    buf_reset(user);
    c->from.mesh = tls_peer_mesh(c->tls, &pem);
    if (c->from.mesh)
        c->mesh_until_ms = n->parts.doors->mesh_login(n, buf_all(&pem), user);
    else
        tls_peer_name(c->tls, user);
    if (!c->from.mesh && span_starts(buf_all(user), SPAN(MESH_USER)))
        buf_reset(user); /* no other authority can name a service */
    buf_close(&pem);
    return !c->from.mesh || c->mesh_until_ms > 0;
}
