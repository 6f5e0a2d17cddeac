/* Connections to members of other regions, built on the peer transport. */
#include "node/replica/lines.h"
#include "base/check.h"
#include "node/replica/peers_int.h"

void lines_set_callbacks(struct node *n, const struct lines_events *events)
{
    n->state.replica->lines = events;
}

bool lines_have_listener(const struct node *n)
{
    return n->state.replica->peers && n->state.replica->peers->n_doors;
}

/* ---- outgoing connections ---- */

struct line *line_open(struct node *n, const char *url, void *owner)
{
    struct peers *p = n->state.replica->peers;
    CHECK(p);
    struct peer_out *o = peer_out_open(p, 0, span_text(url));
    if (!o)
        return NULL;
    o->line = mem_zero(&n->alloc, sizeof(*o->line));
    *o->line = (struct line){ .owner = owner, .link = &o->link, .out = o };
    return o->line;
}

bool line_set_address(struct line *l, const char *url)
{
    return peer_out_set_next_address(l->out, span_text(url));
}

void line_close(struct line *l)
{
    l->owner = NULL;
    if (l->out) {
        l->out->gone = true;
        if (l->link->n)
            link_break(l->link, "it is not wanted any more");
        peers_schedule_tick(l->out->p, loop_now_ms(l->out->p->n->loop));
    } else {
        link_break(l->link, "it is not wanted any more");
    }
}

/* ---- connections in either direction ---- */

void line_accept(struct line *l)
{
    l->link->frame_max = PEER_FRAME_MAX;
    if (l->out)
        peer_out_mark_up(l->out);
}

void line_send(struct line *l, struct span frame)
{
    if (l->link->n && !l->link->broken)
        link_send(l->link, &(struct peer_frame){ PEER_REGION, .region = { frame } });
}

void line_flush(struct line *l)
{
    if (l->link->n && link_queued(l->link))
        link_write(l->link);
}

size_t line_queued(const struct line *l)
{
    return link_queued(l->link);
}

bool line_receiving(const struct line *l)
{
    const struct link *k = l->link;
    return k->n && k->reader.part.len && !k->reader.taken &&
           loop_now_ms(k->n->loop) - k->read_ms < PEER_SILENCE_MS;
}

void line_disconnect(struct line *l, const char *why)
{
    if (l->link->n)
        link_break(l->link, why);
}

int64_t line_round_trip_us(const struct line *l)
{
    return l->link->n ? tcp_round_trip_us(l->link->fd) : -1;
}

/* ---- events from the peer transport ---- */

void lines_on_connected(struct peer_out *o)
{
    struct node *n = o->p->n;
    if (n->state.replica->lines)
        n->state.replica->lines->up(n, o->line);
}

void lines_on_frame(struct node *n, struct line *l, const struct peer_frame *f)
{
    const struct lines_events *e = n->state.replica->lines;
    if (f->type != PEER_REGION)
        link_protocol_error(l->link, "it sent what only members may send");
    else if (!e)
        link_break(l->link, "nobody speaks with other regions here");
    else
        e->frame(n, l, f->region.frame);
}

void lines_on_disconnected(struct node *n, struct line *l, const char *why)
{
    if (n->state.replica->lines && (l->owner || !l->out))
        n->state.replica->lines->down(n, l, why);
}
