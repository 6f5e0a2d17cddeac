/* Incoming peer connections: admission, and dispatch of the frames that they send. */
#include <stdio.h>
#include "base/check.h"
#include "node/replica/replica_int.h"
#include "node/replica/peer/peers_int.h"

enum { ACCEPT_MAX = 16 }; /* per loop iteration */

void peer_in_free(struct peer_in *i)
{
    if (i->line.link)
        region_conn_on_disconnected(i->p->n, &i->line, i->link.why);
    link_close(&i->link);
    mem_free(&i->p->n->alloc, i, sizeof(*i));
}

static const char *version_advice(const struct peers_options *o, const struct peer_hello *h)
{
    if (!replica_supports_version(h->version_max))
        return "the caller runs a release before 0.5, which is too old for a rolling upgrade: stop "
               "all members, install the new release, and start them; or upgrade all to 0.5 first";
    return h->version_max < o->version_min ? "the caller is too old for this cluster: upgrade it"
                                           : "the called one is too old: upgrade it";
}

/* Sends REFUSE and closes the connection. Both sides log the text, so it says how to fix the
 * problem. */
static void send_refusal(struct peer_in *i, enum peer_refusal reason, const struct peer_hello *h)
{
    struct node *n = i->p->n;
    const struct peers_options *o = &i->p->o;
    struct peer_frame f = { .type = PEER_REFUSE };
    char text[PEER_TEXT_MAX];
    snprintf(text, sizeof(text), "%s", peer_refusal_text(reason));
    if (reason == PEER_REFUSED_VERSION)
        snprintf(text, sizeof(text), "%s: the caller speaks %u to %u, the called one %u to %u; %s",
                 peer_refusal_text(reason), h->version_min, h->version_max, o->version_min,
                 o->version_max, version_advice(o, h));
    slog(SLOG_WARN, "refused a caller", "member=%llx incarnation=%llx reason=%s text=%s",
         (unsigned long long)h->from, (unsigned long long)h->incarnation, peer_refusal_name(reason),
         slog_quote(text));
    f.refuse.reason = (uint8_t)reason;
    f.refuse.text = span_text(text);
    n->metrics.peer_refused[reason]++;
    link_send(&i->link, &f);
    link_flush(&i->link); /* so short a frame fits into the socket buffer */
    link_mark_broken(&i->link, "it was refused");
}

/* Returns the newest protocol version that both sides support, or 0 if there is none. */
static uint8_t negotiate_version(const struct peers *p, uint8_t low, uint8_t high)
{
    uint8_t most = high < p->o.version_max ? high : p->o.version_max;
    return most >= low && most >= p->o.version_min ? most : 0;
}

/* ---- HELLO ---- */

static size_t count_guests(const struct peers *p)
{
    size_t count = 0;
    for (size_t i = 0; i < p->outs.n; i++)
        count += !p->outs.items[i]->member && !p->outs.items[i]->line;
    return count;
}

/* Admits a node that is not in our membership. It may have been added by an entry that we do not
 * have yet (Raft 4.1), or we may have no membership at all. We dial it back at the address that it
 * gives. */
static enum peer_refusal admit_guest(struct peers *p, const struct peer_hello *h)
{
    struct peer_out *o = peer_out_find(p, h->from);
    if (o)
        return peer_out_change_address(o, h->peer_url) ? 0 : PEER_REFUSED_UNKNOWN;
    if (count_guests(p) >= PEER_GUESTS_MAX)
        return PEER_REFUSED_NOT_READY;
    return peer_out_open(p, h->from, h->peer_url) ? 0 : PEER_REFUSED_UNKNOWN;
}

static enum peer_refusal validate_hello(struct peers *p, const struct peer_hello *h)
{
    struct peer_out *o = peer_out_find(p, h->from);
    if (!negotiate_version(p, h->version_min, h->version_max))
        return PEER_REFUSED_VERSION;
    if (h->cluster != p->o.cluster)
        return PEER_REFUSED_CLUSTER;
    if (h->to != p->o.member || h->from == p->o.member || h->from == 0)
        return PEER_REFUSED_MEMBER;
    if (peers_was_removed(p, h->from))
        return PEER_REFUSED_REMOVED;
    if (o && o->member)
        return o->incarnation && o->incarnation != h->incarnation ? PEER_REFUSED_WIPED : 0;
    return admit_guest(p, h);
}

static void on_hello(struct peer_in *i, const struct peer_hello *h)
{
    struct peers *p = i->p;
    const struct peers_events *e = p->o.events;
    struct peer_frame f = { .type = PEER_WELCOME };
    enum peer_refusal reason = validate_hello(p, h);
    if (reason) {
        send_refusal(i, reason, h);
        return;
    }
    for (size_t k = 0; k < p->ins.n; k++) /* a reconnect means the old connection is dead */
        if (p->ins.items[k]->id == h->from)
            link_mark_broken(&p->ins.items[k]->link, "it has called again");
    i->id = h->from;
    i->unpinned = h->incarnation;
    i->at_ms = INT64_MAX;
    i->link.member = h->from;
    f.welcome.version = negotiate_version(p, h->version_min, h->version_max);
    link_set_version(&i->link, f.welcome.version);
    i->link.frame_max = PEER_FRAME_MAX;
    f.welcome.incarnation = p->o.incarnation;
    link_send(&i->link, &f);
    link_flush(&i->link);
    /* The peer is up, so retry our own connection to it now. */
    struct peer_out *o = peer_out_find(p, h->from);
    CHECK(o != NULL);
    peer_out_set_advertised(o, h->peer_url);
    if (o->state == OUT_WAITING && !o->refused) {
        o->at_ms = loop_now_ms(p->n->loop);
        peers_schedule_tick(p, o->at_ms);
    }
    if (e->hello)
        e->hello(p->n, h->from, o->incarnation);
}

/* Pins the caller's incarnation at its first frame, which shows that it has accepted ours. A member
 * of an earlier restore hangs up after WELCOME, and must not take the place of the real member.
 * Returns false if another incarnation was pinned since HELLO. */
static bool pin_incarnation(struct peer_in *i)
{
    const struct peers_events *e = i->p->o.events;
    struct peer_out *o = i->unpinned ? peer_out_find(i->p, i->id) : NULL;
    if (o && o->member && o->incarnation && o->incarnation != i->unpinned)
        return false;
    if (o && !o->incarnation) {
        o->incarnation = i->unpinned;
        if (e->hello)
            e->hello(i->p->n, i->id, o->incarnation);
    }
    i->unpinned = 0;
    return true;
}

/* ---- JOIN ---- */

bool peers_same_address(const struct tcp_address *a, struct span url)
{
    char text[PEER_URL_MAX + 1];
    struct tcp_address b;
    snprintf(text, sizeof(text), "%.*s", SPAN_ARG(url));
    return tcp_parse(text, &b, NULL) == ERR_OK && strcmp(a->host, b.host) == 0 &&
           strcmp(a->port, b.port) == 0;
}

/* Tells a machine that joined with a token to ask again, while it is being added. */
static bool defer_admitted_join(struct peer_in *i, const struct peer_join *j)
{
    const struct peers_events *e = i->p->o.events;
    const char *text = e->admit ? e->admit(i->p->n, j->peer_url) : NULL;
    struct peer_frame f = { .type = PEER_REFUSE };
    if (!text)
        return false;
    f.refuse.reason = PEER_REFUSED_NOT_READY;
    f.refuse.text = span_text(text);
    i->p->n->metrics.peer_refused[f.refuse.reason]++;
    link_send(&i->link, &f);
    link_flush(&i->link);
    return true;
}

static void on_join(struct peer_in *i, const struct peer_join *j)
{
    struct peers *p = i->p;
    struct peer_hello as = { .version_min = j->version_min,
                             .version_max = j->version_max,
                             .incarnation = j->incarnation };
    struct peer_frame f = { .type = PEER_JOINED };
    struct peer_out *found = NULL;
    const struct peers_events *e = p->o.events;
    bool current = p->members_known && (!e->current || e->current(p->n));
    for (size_t k = 0; current && k < p->outs.n; k++) {
        struct peer_out *o = p->outs.items[k];
        if (o->member && !o->gone && peers_same_address(&o->address, j->peer_url))
            found = o;
    }
    if (!negotiate_version(p, j->version_min, j->version_max)) {
        send_refusal(i, PEER_REFUSED_VERSION, &as);
    } else if (current && defer_admitted_join(i, j)) {
        link_mark_broken(&i->link, "it is being added");
    } else if (!found) {
        send_refusal(i, current ? PEER_REFUSED_UNKNOWN : PEER_REFUSED_NOT_READY, &as);
    } else if (found->incarnation && found->incarnation != j->incarnation) {
        send_refusal(i, PEER_REFUSED_WIPED, &as);
    } else {
        f.joined = (struct peer_joined){ p->o.cluster, found->id };
        link_send(&i->link, &f);
        link_flush(&i->link);
        link_mark_broken(&i->link, "it was told who it is");
    }
}

/* A node that has no member id yet listens only to answer AUTO_JOIN. Callers repeat their requests
 * and log the answers, so neither kind of refusal is logged here. */
static void answer_and_close(struct peer_in *i, const struct peer_frame *f)
{
    struct peer_frame answer = { .type = PEER_REFUSE };
    answer.refuse.reason = PEER_REFUSED_NOT_READY;
    answer.refuse.text = SPAN("its data directory is empty, and it has no member id yet");
    if (f->type == PEER_AUTO_JOIN)
        answer = auto_join_handle_request(i->p->n, &f->auto_join);
    if (answer.type == PEER_REFUSE)
        i->p->n->metrics.peer_refused[answer.refuse.reason]++;
    link_send(&i->link, &answer);
    link_flush(&i->link);
    link_mark_broken(&i->link, "it was answered");
}

/* ---- other regions ---- */

static void on_region(struct peer_in *i, const struct peer_frame *f)
{
    if (!i->line.link)
        i->line = (struct region_conn){ .link = &i->link };
    region_conn_on_frame(i->p->n, &i->line, f);
    if (i->link.frame_max > PEER_GREETING_MAX)
        i->at_ms = INT64_MAX; /* accepted: no handshake timeout any more */
}

/* ---- frames ---- */

static void on_frame(void *owner, const struct peer_frame *f)
{
    struct peer_in *i = owner;
    struct peers *p = i->p;
    const struct raft_message *m = &f->raft.message;
    if (!p->o.member || (!i->id && !i->line.link && f->type == PEER_AUTO_JOIN))
        answer_and_close(i, f);
    else if (i->line.link || (!i->id && f->type == PEER_REGION))
        on_region(i, f);
    else if (!i->id && f->type == PEER_HELLO)
        on_hello(i, &f->hello);
    else if (!i->id && f->type == PEER_JOIN)
        on_join(i, &f->join);
    else if (!i->id || f->type < PEER_RAFT || f->type == PEER_AUTO_JOIN)
        link_fail_protocol(&i->link, "it sent what does not belong here");
    else if (f->type == PEER_RAFT && (m->from != i->id || m->to != p->o.member))
        link_fail_protocol(&i->link, "it speaks for another member, or to another");
    else if (!pin_incarnation(i))
        link_fail_protocol(&i->link, "its data directory is not the one that it began with");
    else if (p->o.events->frame)
        p->o.events->frame(p->n, i->id, f);
}

void peer_in_accept(void *context, int listener, int events)
{
    struct peer_listener *d = context;
    struct peers *p = d->p;
    CHECK(events != 0 && listener == d->fd);
    for (int k = 0; k < ACCEPT_MAX; k++) {
        int fd = tcp_accept(listener);
        if (fd == -2) {
            d->paused = true;
            loop_change(p->n->loop, listener, 0);
        }
        if (fd < 0)
            return;
        if (p->ins.n >= PEER_CALLERS_MAX) {
            p->n->metrics.peer_errors++;
            tcp_close(fd);
            continue;
        }
        struct peer_in *i = mem_zero(&p->n->alloc, sizeof(*i));
        i->p = p;
        i->at_ms = loop_now_ms(p->n->loop) + p->o.greeting_ms;
        VEC_PUSH(&p->ins, &p->n->alloc, i);
        peers_schedule_tick(p, i->at_ms);
        link_open(&i->link, p->n, fd, d->tls ? tls_open(p->server_tls, NULL) : NULL, i, on_frame);
    }
}
