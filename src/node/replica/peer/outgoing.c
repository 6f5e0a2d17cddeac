/* Outgoing peer connections: dialing, reconnecting with backoff, and the handshake. */
#include <stdio.h>
#include "base/backoff.h"
#include "base/check.h"
#include "base/crc.h"
#include "node/host/certificate.h"
#include "node/replica/replica_int.h"
#include "node/replica/peer/peers_int.h"

/* A DNS lookup in progress. It may outlive the peer_out that started it. */
struct naming {
    struct job job;
    struct peers *p;
    struct peer_out *out; /* NULL if the lookup was abandoned */
    struct tcp_address address, found[OUT_FOUND_MAX];
    size_t n_found;
    char why[TCP_WHY_MAX];
};

struct peer_out *peer_out_find(const struct peers *p, uint64_t id)
{
    for (size_t i = 0; i < p->outs.n; i++)
        if (p->outs.items[i]->id == id && !p->outs.items[i]->gone && !p->outs.items[i]->line)
            return p->outs.items[i];
    return NULL;
}

/* ---- opening and closing ---- */

static void hang_up(struct peer_out *o)
{
    if (o->state == OUT_CONNECTING) {
        loop_unwatch(o->p->n->loop, o->fd);
        tcp_close(o->fd);
    }
    if (o->naming)
        o->naming->out = NULL;
    o->naming = NULL;
    link_close(&o->link);
    o->state = OUT_WAITING;
}

static void schedule_dial(struct peer_out *o, int64_t at_ms)
{
    o->state = OUT_WAITING;
    o->at_ms = at_ms;
    peers_schedule_tick(o->p, at_ms);
}

static bool set_address(struct peer_out *o, struct span url)
{
    if (url.len > PEER_URL_MAX || memchr(url.data, 0, url.len))
        return false;
    memcpy(o->url, url.data, url.len);
    o->url[url.len] = 0;
    return tcp_parse(o->url, &o->address, NULL) == ERR_OK && o->address.host[0];
}

struct peer_out *peer_out_open(struct peers *p, uint64_t id, struct span url)
{
    struct peer_out *o = mem_zero(&p->n->alloc, sizeof(*o));
    o->p = p;
    o->id = id;
    o->again_ms = PEER_RETRY_FIRST_MS;
    if (!set_address(o, url)) {
        mem_free(&p->n->alloc, o, sizeof(*o));
        return NULL;
    }
    VEC_PUSH(&p->outs, &p->n->alloc, o);
    schedule_dial(o, loop_now_ms(p->n->loop));
    return o;
}

void peer_out_free(struct peer_out *o)
{
    hang_up(o);
    if (o->line)
        mem_free(&o->p->n->alloc, o->line, sizeof(*o->line));
    mem_free(&o->p->n->alloc, o, sizeof(*o));
}

bool peer_out_change_address(struct peer_out *o, struct span url)
{
    struct peer_out to = { .id = o->id };
    if (span_is(url, o->url))
        return true;
    if (!set_address(&to, url))
        return false;
    memcpy(o->url, to.url, sizeof(o->url));
    if (o->member && !o->former.host[0])
        o->former = o->address;
    o->fallback = false;
    o->address = to.address;
    o->n_found = o->next_found = 0;
    o->again_ms = PEER_RETRY_FIRST_MS;
    if (o->state == OUT_UP || o->state == OUT_GREETING) {
        link_flush(&o->link); /* The member may await the result of proposing this change. */
        link_mark_broken(&o->link, "its address has changed");
    } else {
        hang_up(o);
        schedule_dial(o, loop_now_ms(o->p->n->loop));
    }
    return true;
}

bool peer_out_set_next_address(struct peer_out *o, struct span url)
{
    struct peer_out to = { .id = o->id };
    if (!set_address(&to, url))
        return false;
    memcpy(o->url, to.url, sizeof(o->url));
    o->address = to.address;
    o->n_found = o->next_found = 0;
    return true;
}

/* ---- members that are not at their address in the membership ---- */

void peer_out_set_advertised(struct peer_out *o, struct span url)
{
    struct peer_out to = { .id = o->id };
    bool specific = set_address(&to, url) && !strchr(to.url, ',') &&
                    strcmp(to.address.host, "0.0.0.0") != 0 && strcmp(to.address.host, "::") != 0;
    o->advertised = specific ? to.address : (struct tcp_address){ 0 };
}

static bool is_calling(const struct peer_out *o)
{
    for (size_t i = 0; i < o->p->ins.n; i++)
        if (o->p->ins.items[i]->id == o->id && !o->p->ins.items[i]->link.broken)
            return true;
    return false;
}

/* The leader may have moved in an entry that we lack. Only the leader's own claim is followed,
 * because another caller could be a stray copy of a data directory. If we have seen its address
 * change and lack no entry, it is the claim that is outdated. */
static bool is_moved_leader(const struct peer_out *o)
{
    const struct replica *r = o->p->n->state.replica;
    return o->advertised.host[0] && o->id == r->update.leader &&
           !peers_same_address(&o->advertised, span_text(o->url)) &&
           (!o->former.host[0] || raft_cluster_commit(r->raft) > r->update.commit_index);
}

static bool quorum_needs_every_voter(const struct cluster *c)
{
    size_t voters = 0;
    for (size_t i = 0; i < c->n; i++)
        voters += (c->members[i].votes & RAFT_VOTER) != 0;
    return voters <= 2;
}

/* Switches to another address of a member that reaches us but that we cannot reach. A previous
 * address hides a wrong one until we restart, so it is used only if the wrong one could not be
 * corrected otherwise. */
static bool begin_fallback(struct peer_out *o)
{
    if (!o->member || o->fallback || !is_calling(o))
        return false;
    bool moved = is_moved_leader(o);
    if (!moved && !quorum_needs_every_voter(&o->p->n->state.replica->cluster))
        return false;
    const struct tcp_address *other = moved ? &o->advertised : &o->former;
    if (!other->host[0] || peers_same_address(other, span_text(o->url)))
        return false;
    o->address = *other;
    o->n_found = o->next_found = 0;
    o->fallback = true;
    return true;
}

static void end_fallback(struct peer_out *o)
{
    if (!o->fallback)
        return;
    enum err e = tcp_parse(o->url, &o->address, NULL);
    CHECK(e == ERR_OK);
    o->n_found = o->next_found = 0;
    o->fallback = false;
}

/* ---- failures ---- */

/* Reconnects with exponential backoff. Up to half of the delay is subtracted as jitter, so that
 * members do not dial in lockstep. */
static void schedule_redial(struct peer_out *o)
{
    struct node *n = o->p->n;
    uint64_t less = prng_below(&n->state.replica->prng, (uint64_t)o->again_ms / 2 + 1);
    schedule_dial(o, loop_now_ms(n->loop) + o->again_ms - (int64_t)less);
    o->again_ms = backoff_nth_delay_ms(1, o->again_ms, o->p->o.again_max_ms);
}

static void report_lost(struct peer_out *o, bool refused)
{
    const struct peers_events *e = o->p->o.events;
    if (e->lost && o->id && !o->gone)
        e->lost(o->p->n, o->id, refused);
}

static void on_connect_failed(struct peer_out *o, bool refused, const char *why)
{
    if (!o->logged && !o->refused && !o->line)
        slog(SLOG_WARN, "a member cannot be reached", "member=%llx url=%s error=%s",
             (unsigned long long)o->id, slog_quote(o->url), slog_quote(why));
    o->logged = true;
    o->all_refused = o->all_refused && refused;
    if (o->next_found < o->n_found || begin_fallback(o)) { /* there are other addresses */
        schedule_dial(o, loop_now_ms(o->p->n->loop));
        return;
    }
    end_fallback(o);
    schedule_redial(o);
    if (o->line)
        region_conn_on_disconnected(o->p->n, o->line, why);
    else if (o->all_refused)
        report_lost(o, true);
}

/* Handles the loss of an established connection. Reconnects at once if it had been up for a
 * while. */
static void on_connection_lost(struct peer_out *o, const char *why)
{
    struct node *n = o->p->n;
    n->metrics.peer_lost++;
    if (!o->line)
        slog(SLOG_INFO, "lost the connection to a member", "member=%llx error=%s",
             (unsigned long long)o->id, slog_quote(why));
    end_fallback(o);
    o->next_found = 0;
    if (loop_now_ms(n->loop) - o->up_ms >= o->p->o.again_max_ms && !o->refused) {
        o->again_ms = PEER_RETRY_FIRST_MS;
        schedule_dial(o, loop_now_ms(n->loop));
    } else {
        schedule_redial(o);
    }
    if (o->line)
        region_conn_on_disconnected(n, o->line, why);
    report_lost(o, false);
}

/* ---- the handshake ---- */

void peer_out_mark_up(struct peer_out *o)
{
    o->state = OUT_UP;
    o->up_ms = loop_now_ms(o->p->n->loop);
}

static void on_welcome(struct peer_out *o, const struct peer_welcome *w)
{
    struct node *n = o->p->n;
    const struct peers_events *e = o->p->o.events;
    if (w->version < o->p->o.version_min || w->version > o->p->o.version_max) {
        link_fail_protocol(&o->link, "it has chosen a version that we do not know");
        return;
    }
    if (o->incarnation && o->incarnation != w->incarnation) {
        link_fail_protocol(&o->link, "its data directory is not the one that it began with");
        return;
    }
    link_set_version(&o->link, w->version);
    slog(SLOG_INFO, "connected to a member", "member=%llx url=%s version=%u",
         (unsigned long long)o->id, slog_quote(o->url), w->version);
    if (o->fallback)
        slog(SLOG_WARN, "a member was reached at another address than the one in the member list",
             "member=%llx host=%s port=%s", (unsigned long long)o->id, slog_quote(o->address.host),
             o->address.port);
    else
        o->former.host[0] = 0;
    n->metrics.peer_connects++;
    if (!o->incarnation)
        o->incarnation = w->incarnation;
    o->state = OUT_UP;
    o->up_ms = loop_now_ms(n->loop);
    o->logged = false;
    o->refused = 0;
    if (e->hello)
        e->hello(n, o->id, w->incarnation);
}

static void on_refuse(struct peer_out *o, const struct peer_refuse *r)
{
    const struct peers_events *e = o->p->o.events;
    char text[PEER_TEXT_MAX + 1];
    memcpy(text, r->text.data, r->text.len);
    text[r->text.len] = 0;
    uint32_t sum = crc32c(0, r->text.data, r->text.len);
    bool expected =
        o->p->o.auto_join && (r->reason == PEER_REFUSED_NEW || r->reason == PEER_REFUSED_NOT_READY);
    /* A server that waits to be added gets one reason code, and the cause is in the text. */
    bool changed = o->refused != r->reason || (!o->id && sum != o->refused_text);
    if (expected && sum != o->refused_text)
        slog(SLOG_INFO, "auto-join: a member has answered", "url=%s text=%s", slog_quote(o->url),
             slog_quote(text));
    else if (!expected && changed)
        slog(SLOG_WARN, "a member has refused us", "member=%llx url=%s reason=%s text=%s",
             (unsigned long long)o->id, slog_quote(o->url), peer_refusal_name(r->reason),
             slog_quote(text));
    o->refused = r->reason;
    o->refused_text = sum;
    /* A join request that came too early keeps its growing delay, which starts short. */
    if (o->id || r->reason != PEER_REFUSED_NOT_READY)
        o->again_ms = o->p->o.again_max_ms;
    link_mark_broken(&o->link, "we were refused");
    if (e->refused)
        e->refused(o->p->n, o->id, r->reason, r->text);
}

static void on_joined(struct peer_out *o, const struct peer_joined *j)
{
    const struct peers_events *e = o->p->o.events;
    o->gone = true;
    link_mark_broken(&o->link, "it has told us");
    if (e->joined)
        e->joined(o->p->n, j->cluster, j->member);
}

static void on_frame(void *owner, const struct peer_frame *f)
{
    struct peer_out *o = owner;
    if (o->line)
        region_conn_on_frame(o->p->n, o->line, f);
    else if (f->type == PEER_REFUSE)
        on_refuse(o, &f->refuse);
    else if (f->type == PEER_WELCOME && o->state == OUT_GREETING && o->id)
        on_welcome(o, &f->welcome);
    else if (f->type == PEER_JOINED && o->state == OUT_GREETING && !o->id)
        on_joined(o, &f->joined);
    else
        link_fail_protocol(&o->link, "it sent what only a caller may send");
}

static void start_handshake(struct peer_out *o)
{
    struct peers *p = o->p;
    struct peer_frame f = { .type = o->id ? PEER_HELLO : PEER_JOIN };
    struct span url = span_text(p->peer_url);
    if (o->id)
        f.hello = (struct peer_hello){ p->o.version_min,
                                       p->o.version_max,
                                       p->o.cluster,
                                       p->o.member,
                                       o->id,
                                       p->o.incarnation,
                                       url };
    else if (p->o.auto_join)
        f = (struct peer_frame){ .type = PEER_AUTO_JOIN,
                                 .auto_join = {
                                     p->o.cluster, p->o.incarnation, span_text(p->n->params.name),
                                     url, span_text(o->url), auto_join_cluster_token_hash(p->n) } };
    else
        f.join = (struct peer_join){ p->o.version_min, p->o.version_max, p->o.incarnation, url };
    bool secure = p->client_tls && certificate_url_uses_tls(o->url, true);
    /* A Unix socket has no host. */
    const char *host = o->address.port[0] ? o->address.host : "localhost";
    struct tls *tls = secure ? tls_open(p->client_tls, host) : NULL;
    o->state = OUT_GREETING;
    o->at_ms = loop_now_ms(p->n->loop) + p->o.greeting_ms;
    peers_schedule_tick(p, o->at_ms);
    link_open(&o->link, p->n, o->fd, tls, o, on_frame);
    o->link.member = o->id;
    if (o->line)
        region_conn_on_connected(o);
    else
        link_send(&o->link, &f);
    link_flush(&o->link);
}

/* ---- dialing ---- */

static void on_connect_done(void *context, int fd, int events)
{
    struct peer_out *o = context;
    char why[TCP_WHY_MAX];
    bool refused;
    CHECK(events && o->state == OUT_CONNECTING && o->fd == fd);
    loop_unwatch(o->p->n->loop, fd);
    if (tcp_connect_done(fd, &refused, why) == ERR_OK) {
        start_handshake(o);
        return;
    }
    tcp_close(fd);
    o->state = OUT_WAITING;
    on_connect_failed(o, refused, why);
}

static void lookup_run(struct job *job)
{
    struct naming *w = (struct naming *)job;
    w->n_found = tcp_resolve(&w->address, w->found, OUT_FOUND_MAX, w->why);
}

static void lookup_done(struct job *job)
{
    struct naming *w = (struct naming *)job;
    struct peer_out *o = w->out;
    if (o) {
        o->naming = NULL;
        o->next_found = 0;
        o->n_found = w->n_found;
        memcpy(o->found, w->found, sizeof(o->found));
        if (w->n_found)
            schedule_dial(o, loop_now_ms(w->p->n->loop));
        else
            on_connect_failed(o, false, w->why);
    }
    mem_free(&w->p->n->alloc, w, sizeof(*w));
}

static void start_lookup(struct peer_out *o)
{
    struct peers *p = o->p;
    struct naming *w = mem_zero(&p->n->alloc, sizeof(*w));
    w->job = (struct job){ .run = lookup_run, .done = lookup_done };
    w->p = p;
    w->out = o;
    w->address = o->address;
    o->naming = w;
    o->state = OUT_RESOLVING;
    thread_submit(p->names, &w->job);
}

/* Dials the next address. The host name is resolved again once all its addresses have been
 * tried. */
static void dial(struct peer_out *o)
{
    struct node *n = o->p->n;
    char why[TCP_WHY_MAX] = "it has no address";
    bool refused;
    if (o->next_found == 0)
        o->all_refused = o->all_refused || !o->fallback;
    else if (o->next_found == o->n_found)
        o->next_found = o->n_found = 0;
    const struct tcp_address *a = o->n_found ? &o->found[o->next_found++] : &o->address;
    enum err e = tcp_connect_start(a, &o->fd, &refused, why);
    if (e == ERR_NOT_FOUND && a == &o->address) {
        start_lookup(o);
        return;
    }
    n->metrics.peer_calls++;
    if (e != ERR_OK) {
        on_connect_failed(o, refused, why);
        return;
    }
    o->state = OUT_CONNECTING;
    o->at_ms = loop_now_ms(n->loop) + o->p->o.greeting_ms;
    peers_schedule_tick(o->p, o->at_ms);
    loop_watch(n->loop, o->fd, LOOP_WRITE, on_connect_done, o);
}

void peer_out_tick(struct peer_out *o, int64_t now_ms)
{
    if (o->gone)
        return;
    if (o->link.n && o->link.broken) {
        bool up = o->state == OUT_UP;
        char why[TLS_WHY_MAX]; /* copied, because hang_up frees the TLS session's text */
        snprintf(why, sizeof(why), "%s", o->link.why);
        hang_up(o);
        if (up)
            on_connection_lost(o, why);
        else
            on_connect_failed(o, false, why);
        return;
    }
    if (o->at_ms > now_ms)
        return;
    if (o->state == OUT_WAITING) {
        dial(o);
    } else if (o->state == OUT_CONNECTING || o->state == OUT_GREETING) {
        hang_up(o);
        on_connect_failed(o, false, "it did not answer in time");
    }
}
