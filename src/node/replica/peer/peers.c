/* The peer transport: listeners, TLS setup, the set of connections, and sending frames to
 * members. */
#include "node/host/certificate.h"
#include "node/replica/peer/peers.h"
#include <stdio.h>
#include "base/check.h"
#include "node/replica/replica_int.h"
#include "node/replica/peer/peers_int.h"

/* ---- the timer: closes failed connections, reconnects, and enforces timeouts ---- */

void peers_schedule_tick(struct peers *p, int64_t at_ms)
{
    if (!p->timer.place || at_ms < p->timer.at_ms)
        loop_timer_set(p->n->loop, &p->timer, at_ms);
}

static void check_handshake_timeout(struct peer_in *i, int64_t now_ms)
{
    if (!i->link.broken && i->at_ms <= now_ms)
        link_fail_protocol(&i->link, "it did not say who it is in time");
}

static bool has_incoming(const struct peers *p, uint64_t id)
{
    for (size_t i = 0; i < p->ins.n; i++)
        if (p->ins.items[i]->id == id)
            return true;
    return false;
}

/* Frees the connections that are finished. The outgoing connection to a non-member is kept only
 * while that node is connected to us. */
static void free_closed(struct peers *p)
{
    size_t kept = 0;
    for (size_t i = 0; i < p->ins.n; i++) {
        struct peer_in *in = p->ins.items[i];
        if (in->link.broken) {
            slog(SLOG_DEBUG, "closed a caller", "member=%llx error=%s", (unsigned long long)in->id,
                 slog_quote(in->link.why));
            peer_in_free(in);
        } else {
            p->ins.items[kept++] = in;
        }
    }
    p->ins.n = kept;
    kept = 0;
    for (size_t i = 0; i < p->outs.n; i++) {
        struct peer_out *o = p->outs.items[i];
        if (o->gone || (o->id && !o->member && !has_incoming(p, o->id)))
            peer_out_free(o);
        else
            p->outs.items[kept++] = o;
    }
    p->outs.n = kept;
}

static void schedule_next_tick(struct peers *p)
{
    int64_t now = loop_now_ms(p->n->loop);
    for (size_t i = 0; i < p->ins.n; i++)
        if (p->ins.items[i]->at_ms != INT64_MAX)
            peers_schedule_tick(p, p->ins.items[i]->at_ms);
    for (size_t i = 0; i < p->outs.n; i++) {
        const struct peer_out *o = p->outs.items[i];
        if (o->link.n && o->link.broken)
            peers_schedule_tick(p, now);
        else if (o->state != OUT_UP && o->state != OUT_RESOLVING)
            peers_schedule_tick(p, o->at_ms);
    }
}

/* Callbacks may open and break connections during these loops, so only the cleanup pass frees
 * them. */
static void tick(void *context)
{
    struct peers *p = context;
    int64_t now = loop_now_ms(p->n->loop);
    for (size_t i = 0; i < p->ins.n; i++)
        check_handshake_timeout(p->ins.items[i], now);
    for (size_t i = 0; i < p->outs.n; i++)
        peer_out_tick(p->outs.items[i], now);
    free_closed(p);
    schedule_next_tick(p);
}

/* ---- opening ---- */

static enum err config_error(char *why, const char *what, const char *which)
{
    snprintf(why, PEERS_WHY_MAX, "%s%s%.300s", what, which[0] ? ": " : "", which);
    return ERR_BAD_REQUEST;
}

/* Checks that the peer TLS flags are consistent. A member that accepts remote connections must be
 * able to authenticate its peers. */
static enum err check_tls(const struct params *a, char *why)
{
    int given = !!a->peer_cert_file[0] + !!a->peer_key_file[0] + !!a->peer_trusted_ca_file[0];
    if (!a->peer_cert_file[0] != !a->peer_key_file[0] ||
        (given == 2 && !a->peer_auto_tls && !a->allow_insecure_listen && !a->peer_client_cert_auth))
        return config_error(why,
                            "peer-cert-file, peer-key-file and peer-trusted-ca-file go together: "
                            "give all or none",
                            "");
    if (!a->peer_cert_file[0] && (a->peer_trusted_ca_file[0] || a->peer_client_cert_auth))
        return config_error(
            why,
            "peer-trusted-ca-file and peer-client-cert-auth need peer-cert-file and "
            "peer-key-file",
            "");
    if (a->peer_client_cert_auth && !a->peer_trusted_ca_file[0])
        return config_error(why,
                            "peer-client-cert-auth needs peer-trusted-ca-file: set it to the CA "
                            "that signs your members' certificates",
                            "");
    if (!a->peer_client_cert_file[0] != !a->peer_client_key_file[0])
        return config_error(why, "peer-client-cert-file and peer-client-key-file go together", "");
    return ERR_OK;
}

static enum err open_tls(struct peers *p, char *why)
{
    struct params *a = &p->n->params;
    char tls_why[TLS_WHY_MAX];
    enum err e = check_tls(a, why);
    bool own = e == ERR_OK && a->peer_auto_tls && !a->peer_cert_file[0];
    if (own && !certificate_ensure_self_signed(a, "peer", a->listen_peers, a->peer_cert_file,
                                               a->peer_key_file))
        return config_error(why, "TLS between members", "no certificate can be made");
    if (e != ERR_OK || !a->peer_cert_file[0])
        return e;
    struct tls_options o = { .refuses_pki = true,
                             .cert_file = a->peer_cert_file,
                             .key_file = a->peer_key_file,
                             .ca_file = a->peer_trusted_ca_file,
                             .crl_file = a->peer_crl_file,
                             .allowed_cn = a->peer_cert_allowed_cn,
                             .allowed_hostname = a->peer_cert_allowed_hostname,
                             .ciphers = a->cipher_suites,
                             .version_min = a->tls_min_version,
                             .version_max = a->tls_max_version };
    e = tls_context_open(&o, &p->server_tls, tls_why);
    o.client = true;
    o.skip_verify = a->peer_auto_tls && !a->peer_trusted_ca_file[0];
    if (a->peer_client_cert_file[0]) {
        o.cert_file = a->peer_client_cert_file;
        o.key_file = a->peer_client_key_file;
    }
    if (e == ERR_OK)
        e = tls_context_open(&o, &p->client_tls, tls_why);
    return e == ERR_OK ? e : config_error(why, "TLS between members", tls_why);
}

void peers_measure_certificates(const struct node *n, struct gauges *g)
{
    const struct peers *p = n->state.replica->peers;
    if (!p)
        return;
    g->peer_certificate_end_seconds = (double)tls_context_cert_expiry_s(p->server_tls);
    g->peer_ca_end_seconds = (double)tls_context_ca_expiry_s(p->server_tls);
    if (tls_context_is_outdated(p->server_tls) || tls_context_is_outdated(p->client_tls))
        g->tls_reload_failing = 1;
    if (n->params.peer_client_cert_file[0])
        g->peer_client_certificate_end_seconds = (double)tls_context_cert_expiry_s(p->client_tls);
}

void peers_tick(struct node *n)
{
    if (!n->state.replica->peers)
        return;
    certificate_reload_if_changed(n, n->state.replica->peers->server_tls, "members");
    certificate_reload_if_changed(n, n->state.replica->peers->client_tls, "members");
    for (size_t i = 0; i < n->state.replica->peers->n_listeners; i++) {
        struct peer_listener *d = &n->state.replica->peers->listeners[i];
        if (d->paused)
            loop_change(n->loop, d->fd, LOOP_READ);
        d->paused = false;
    }
}

static enum err listen_at(struct peers *p, const struct tcp_address *at, char *why)
{
    struct peer_listener *d = &p->listeners[p->n_listeners];
    enum err e = tcp_listen(at, &d->fd, why);
    if (e != ERR_OK)
        return e;
    p->n_listeners++;
    loop_watch(p->n->loop, d->fd, LOOP_READ, peer_in_accept, d);
    slog(SLOG_INFO, "listening for members", "host=%s port=%u tls=%s", slog_quote(at->host),
         tcp_port(d->fd), d->tls ? "true" : "false");
    return ERR_OK;
}

static void resolve_own_name(struct job *job)
{
    struct own_name *w = (struct own_name *)job;
    char why[TCP_WHY_MAX];
    w->n_found = tcp_resolve(&w->address, w->found, OUT_FOUND_MAX, why);
}

static void on_own_name_resolved(struct job *job)
{
    struct own_name *w = (struct own_name *)job;
    char why[TCP_WHY_MAX];
    for (size_t i = 0; i < w->n_found; i++)
        if (listen_at(w->p, &w->found[i], why) == ERR_OK)
            return;
    loop_timer_set(w->p->n->loop, &w->timer, loop_now_ms(w->p->n->loop) + OWN_NAME_RETRY_MS);
}

static void on_own_name_timer(void *context)
{
    struct own_name *w = context;
    w->job = (struct job){ .run = resolve_own_name, .done = on_own_name_resolved };
    thread_submit(w->p->names, &w->job);
}

/* The name of a new pod appears in DNS only after the pod has started, and may lead to the address
 * of its predecessor until then. */
static void wait_for_own_name(struct peers *p, const struct tcp_address *at, const char *why)
{
    struct own_name *w = &p->own_name;
    slog(SLOG_WARN, "waiting until this member's host name resolves to an address of this machine",
         "error=%s", slog_quote(why));
    *w = (struct own_name){ .p = p, .address = *at };
    w->timer = (struct loop_timer){ .callback = on_own_name_timer, .context = w };
    on_own_name_timer(w);
}

static enum err open_listener(struct peers *p, const char *text, char *why)
{
    const struct params *a = &p->n->params;
    struct tcp_address at;
    char tcp_why[TCP_WHY_MAX];
    struct peer_listener *d = &p->listeners[p->n_listeners];
    *d = (struct peer_listener){ .p = p,
                                 .tls = certificate_url_uses_tls(text, p->server_tls != NULL) };
    bool asks = d->tls && a->peer_trusted_ca_file[0];
    if (p->n_listeners == PEER_LISTENERS_MAX - 1)
        return config_error(why, "listen-peers: too many addresses", text);
    if (tcp_parse(text, &at, NULL) != ERR_OK)
        return config_error(why, "listen-peers: not host:port", text);
    if (d->tls && !p->server_tls)
        return config_error(why, "listen-peers: https needs peer-cert-file and peer-key-file",
                            text);
    if (!asks && !a->allow_insecure_listen && !tcp_is_loopback(&at))
        return config_error(
            why,
            "listen-peers: not a loopback address, and members are not asked for "
            "certificates; give peer-cert-file, peer-key-file and peer-trusted-ca-file, "
            "or allow-insecure-listen",
            text);
    if (!p->o.member && !p->o.auto_join)
        return ERR_OK; /* it listens once it has joined */
    enum err e = listen_at(p, &at, tcp_why);
    if (e == ERR_NOT_FOUND && p->o.waits_for_name && !strchr(a->listen_peers, ','))
        wait_for_own_name(p, &at, tcp_why);
    else if (e != ERR_OK)
        return config_error(why, "cannot listen for members", tcp_why);
    return ERR_OK;
}

static enum err open_listeners(struct peers *p, char *why)
{
    char list[PARAM_TEXT_MAX], *rest = list;
    enum err e = ERR_OK;
    snprintf(list, sizeof(list), "%s", p->n->params.listen_peers);
    for (char *one; e == ERR_OK && (one = strsep(&rest, ",")) != NULL;)
        e = open_listener(p, one, why);
    return e;
}

enum err peers_open(struct node *n, const struct peers_options *o, char *why)
{
    CHECK(!n->state.replica->peers && o->events && o->peer_url);
    if (strlen(o->peer_url) > PEER_URL_MAX)
        return config_error(why, "the address that other members shall call is too long", "");
    struct peers *p = mem_zero(&n->alloc, sizeof(*p));
    p->n = n;
    p->o = *o;
    p->o.greeting_ms = o->greeting_ms ? o->greeting_ms : PEER_GREETING_MS;
    p->o.silence_ms = o->silence_ms ? o->silence_ms : PEER_SILENCE_MS;
    p->o.again_max_ms = o->again_max_ms ? o->again_max_ms : PEER_RETRY_MAX_MS;
    p->o.version_min = o->version_max ? o->version_min : PEER_VERSION_MIN;
    p->o.version_max = o->version_max ? o->version_max : PEER_VERSION;
    snprintf(p->peer_url, sizeof(p->peer_url), "%s", o->peer_url);
    p->timer.callback = tick;
    p->timer.context = p;
    p->names = thread_pool_open(&n->alloc, n->loop, "confman-names", THREAD_NORMAL, 1);
    arena_open(&p->arena, &n->alloc);
    buf_open(&p->clear, &n->alloc);
    n->state.replica->peers = p;
    enum err e = open_tls(p, why);
    if (e == ERR_OK && (o->member || o->auto_join || n->params.listen_peers[0]))
        e = open_listeners(p, why);
    if (e != ERR_OK)
        peers_close(n);
    return e;
}

void peers_close(struct node *n)
{
    struct peers *p = n->state.replica->peers;
    if (!p)
        return;
    for (size_t i = 0; i < p->outs.n; i++)
        peer_out_free(p->outs.items[i]);
    for (size_t i = 0; i < p->ins.n; i++)
        peer_in_free(p->ins.items[i]);
    thread_drain(p->names); /* completes the pending lookups */
    thread_close(p->names);
    for (size_t i = 0; i < p->n_listeners; i++) {
        loop_unwatch(n->loop, p->listeners[i].fd);
        tcp_unlisten(p->listeners[i].fd);
    }
    loop_timer_clear(n->loop, &p->timer);
    loop_timer_clear(n->loop, &p->own_name.timer);
    if (p->server_tls)
        tls_context_close(p->server_tls);
    if (p->client_tls)
        tls_context_close(p->client_tls);
    VEC_CLOSE(&p->outs, &n->alloc);
    VEC_CLOSE(&p->ins, &n->alloc);
    arena_close(&p->arena);
    buf_close(&p->clear);
    mem_free(&n->alloc, p, sizeof(*p));
    n->state.replica->peers = NULL;
}

/* ---- members ---- */

bool peers_was_removed(const struct peers *p, uint64_t id)
{
    for (size_t i = 0; i < REMOVED_MAX; i++)
        if (p->removed[i] == id)
            return true;
    return false;
}

static void forget_removal(struct peers *p, uint64_t id)
{
    for (size_t i = 0; i < REMOVED_MAX; i++)
        if (p->removed[i] == id)
            p->removed[i] = 0;
}

static void remove_member(struct peers *p, struct peer_out *o)
{
    slog(SLOG_INFO, "a member was removed", "member=%llx", (unsigned long long)o->id);
    p->removed[p->removed_n++ % REMOVED_MAX] = o->id;
    o->gone = true;
    for (size_t i = 0; i < p->ins.n; i++)
        if (p->ins.items[i]->id == o->id)
            link_mark_broken(&p->ins.items[i]->link, "it was removed");
    peers_schedule_tick(p, loop_now_ms(p->n->loop));
}

static void add_or_update_member(struct peers *p, const struct raft_member *m)
{
    struct peer_info info;
    struct peer_out *o = peer_out_find(p, m->id);
    forget_removal(p, m->id);
    enum err e = peer_info_decode(m->info, &info);
    if (e == ERR_OK && o)
        e = peer_out_change_address(o, info.peer_url) ? ERR_OK : ERR_BAD_REQUEST;
    else if (e == ERR_OK && (o = peer_out_open(p, m->id, info.peer_url)) == NULL)
        e = ERR_BAD_REQUEST;
    if (o)
        o->member = true;
    if (e == ERR_OK)
        o->incarnation = info.incarnation ? info.incarnation : o->incarnation;
    else
        slog(SLOG_ERROR, "the address of a member cannot be used", "member=%llx error=%s",
             (unsigned long long)m->id, slog_quote(err_text(e)));
}

/* Without --advertise-peer, HELLO frames carry our address in the membership. */
static void update_own_address(struct peers *p, const struct raft_member *self)
{
    struct peer_info info;
    if (!p->n->params.advertise_peer[0] && peer_info_decode(self->info, &info) == ERR_OK &&
        info.peer_url.len)
        snprintf(p->peer_url, sizeof(p->peer_url), "%.*s", SPAN_ARG(info.peer_url));
}

static bool is_among(const struct raft_member *members, size_t count, uint64_t id)
{
    for (size_t i = 0; i < count; i++)
        if (members[i].id == id)
            return true;
    return false;
}

void peers_set_members(struct node *n, const struct raft_member *members, size_t count, bool all)
{
    struct peers *p = n->state.replica->peers;
    if (!p)
        return;
    p->members_known = count > 0;
    for (size_t i = 0; i < count; i++)
        if (members[i].id != p->o.member)
            add_or_update_member(p, &members[i]);
        else
            update_own_address(p, &members[i]);
    for (size_t i = 0; all && i < p->outs.n; i++) {
        struct peer_out *o = p->outs.items[i];
        if (o->member && !o->gone && !is_among(members, count, o->id))
            remove_member(p, o);
    }
}

void peers_remove_guest(struct node *n, uint64_t id)
{
    struct peers *p = n->state.replica->peers;
    struct peer_out *o = peer_out_find(p, id);
    if (p->members_known && o && !o->member && !o->gone)
        remove_member(p, o);
}

enum err peers_request_join(struct node *n, const char *url)
{
    CHECK(n->state.replica->peers && !n->state.replica->peers->o.member);
    return peer_out_open(n->state.replica->peers, 0, span_text(url)) ? ERR_OK : ERR_BAD_REQUEST;
}

/* ---- sending ---- */

static bool is_up(const struct peer_out *o)
{
    return o && o->state == OUT_UP && !o->link.broken;
}

bool peers_send(struct node *n, uint64_t to, const struct peer_frame *f)
{
    struct peer_out *o =
        n->state.replica->peers ? peer_out_find(n->state.replica->peers, to) : NULL;
    bool up = is_up(o);
    bool full = up && link_queued_bytes(&o->link) > PEER_QUEUE_BYTES_MAX;
    if (full) {
        n->metrics.peer_queue_full++;
        link_mark_broken(&o->link, "too much waits for it");
    }
    if (!up || full) {
        n->metrics.peer_frames_dropped++;
        if (o)
            metric_find_or_add_peer(&n->metrics, to)->sent_failures++;
        return false;
    }
    link_send(&o->link, f);
    return true;
}

void peers_flush(struct node *n)
{
    struct peers *p = n->state.replica->peers;
    if (!p)
        return;
    for (size_t i = 0; i < p->outs.n; i++)
        if (link_queued_bytes(&p->outs.items[i]->link))
            link_flush(&p->outs.items[i]->link);
    for (size_t i = 0; i < p->ins.n; i++)
        if (link_queued_bytes(&p->ins.items[i]->link))
            link_flush(&p->ins.items[i]->link);
}

void peers_record_round_trips(struct node *n)
{
    for (size_t i = 0; n->state.replica->peers && i < n->state.replica->peers->outs.n; i++) {
        const struct peer_out *o = n->state.replica->peers->outs.items[i];
        int64_t us = is_up(o) && o->id ? tcp_round_trip_us(o->link.fd) : -1;
        if (us >= 0)
            histogram_add(&metric_find_or_add_peer(&n->metrics, o->id)->round_trip, us);
    }
}

/* ---- status ---- */

bool peers_connected(const struct node *n, uint64_t id)
{
    return n->state.replica->peers && is_up(peer_out_find(n->state.replica->peers, id));
}

bool peers_uses_fallback(const struct node *n, uint64_t id)
{
    return peers_connected(n, id) && peer_out_find(n->state.replica->peers, id)->fallback;
}

unsigned peers_protocol_version(const struct node *n, uint64_t id)
{
    const struct peer_out *o =
        n->state.replica->peers ? peer_out_find(n->state.replica->peers, id) : NULL;
    return is_up(o) ? o->link.reader.version : 0;
}

void peers_raise_min_version(struct node *n, unsigned version)
{
    struct peers *p = n->state.replica->peers;
    if (p && version > p->o.version_min && version <= p->o.version_max)
        p->o.version_min = (uint8_t)version;
}

size_t peers_queued_bytes(const struct node *n, uint64_t id)
{
    const struct peer_out *o =
        n->state.replica->peers ? peer_out_find(n->state.replica->peers, id) : NULL;
    return o ? link_queued_bytes(&o->link) : 0;
}

size_t peers_connected_count(const struct node *n)
{
    size_t count = 0;
    for (size_t i = 0; n->state.replica->peers && i < n->state.replica->peers->outs.n; i++)
        count += !n->state.replica->peers->outs.items[i]->line &&
                 is_up(n->state.replica->peers->outs.items[i]);
    return count;
}

size_t peers_refusing_count(const struct node *n, unsigned reason)
{
    const struct peers *p = n->state.replica->peers;
    size_t count = 0;
    for (size_t i = 0; p && i < p->outs.n; i++)
        count += p->outs.items[i]->member && p->outs.items[i]->refused == reason;
    return count;
}

uint16_t peers_listen_port(const struct node *n)
{
    return n->state.replica->peers && n->state.replica->peers->n_listeners
               ? tcp_port(n->state.replica->peers->listeners[0].fd)
               : 0;
}
