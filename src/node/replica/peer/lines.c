/* Connections to members of other regions, built on the peer transport. */
#include "node/replica/peer/lines.h"
#include "base/check.h"
#include "node/replica/peer/peers_int.h"

void region_conn_set_callbacks(struct node *n, const struct region_conn_callbacks *events)
{
    CHECK(!events || !n->state.replica->lines);
    n->state.replica->lines = events;
}

bool region_conn_has_local_peer_listener(const struct node *n)
{
    return n->state.replica->peers && n->state.replica->peers->n_listeners;
}

/* ---- outgoing connections ---- */

struct region_conn *region_conn_open(struct node *n, const char *url, void *owner)
{
    struct peers *p = n->state.replica->peers;
    CHECK(p);
    struct peer_out *o = peer_out_open(p, 0, span_text(url));
    if (!o)
        return NULL;
    o->line = mem_zero(&n->alloc, sizeof(*o->line));
    *o->line = (struct region_conn){ .owner = owner, .link = &o->link, .out = o };
    return o->line;
}

bool region_conn_set_address(struct region_conn *conn, const char *url)
{
    return peer_out_set_next_address(conn->out, span_text(url));
}

void region_conn_close(struct region_conn *conn)
{
    conn->owner = NULL;
    if (conn->out) {
        conn->out->gone = true;
        if (conn->link->n)
            link_mark_broken(conn->link, "the connection is no longer needed");
        peers_schedule_tick(conn->out->p, loop_now_ms(conn->out->p->n->loop));
    } else {
        link_mark_broken(conn->link, "the connection is no longer needed");
    }
}

/* ---- connections in either direction ---- */

void region_conn_finish_handshake(struct region_conn *conn)
{
    conn->link->frame_max = PEER_FRAME_MAX;
    if (conn->out)
        peer_out_mark_up(conn->out);
}

void region_conn_send(struct region_conn *conn, struct span frame)
{
    if (conn->link->n && !conn->link->broken)
        link_send(conn->link, &(struct peer_frame){ PEER_REGION, .region = { frame } });
}

void region_conn_flush(struct region_conn *conn)
{
    if (conn->link->n && link_queued_bytes(conn->link))
        link_flush(conn->link);
}

size_t region_conn_queued_bytes(const struct region_conn *conn)
{
    return link_queued_bytes(conn->link);
}

bool region_conn_has_partial_frame(const struct region_conn *conn)
{
    const struct link *k = conn->link;
    return k->n && k->reader.part.len && !k->reader.taken &&
           loop_now_ms(k->n->loop) - k->read_ms < PEER_SILENCE_MS;
}

void region_conn_disconnect(struct region_conn *conn, const char *why)
{
    if (conn->link->n)
        link_mark_broken(conn->link, why);
}

int64_t region_conn_round_trip_us(const struct region_conn *conn)
{
    return conn->link->n ? tcp_round_trip_us(conn->link->fd) : -1;
}

/* ---- events from the peer transport ---- */

void region_conn_on_connected(struct peer_out *o)
{
    struct node *n = o->p->n;
    if (n->state.replica->lines)
        n->state.replica->lines->up(n, o->line);
}

void region_conn_on_frame(struct node *n, struct region_conn *l, const struct peer_frame *f)
{
    const struct region_conn_callbacks *e = n->state.replica->lines;
    if (f->type != PEER_REGION)
        link_fail_protocol(l->link, "it sent a frame that only members may send");
    else if (!e)
        link_mark_broken(l->link, "this member does not replicate between regions");
    else
        e->frame(n, l, f->region.frame);
}

void region_conn_on_disconnected(struct node *n, struct region_conn *l, const char *why)
{
    if (n->state.replica->lines && (l->owner || !l->out))
        n->state.replica->lines->down(n, l, why);
}
