/* Relays the xDS (ADS) streams of Envoy or gRPC to a cluster member, and fails over to the next
 * member without the client noticing. The relay serves Envoy's TLS secrets itself. While no member
 * responds, it serves all other resources from its cache. */
#include <sys/mman.h>
#include <sys/stat.h>
#include "agent/sidecar/sidecar.h"
#include "base/check.h"
#include "base/format.h"
#include "base/hash.h"
#include "cli/client.h"
#include "cli/connection.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "io/dial/dial.h"
#include "io/process/process.h"
#include "wire/grpc/grpc.h"

#define ADS_PATH "/" XDS_SERVICE "/StreamAggregatedResources"

enum {
    TICK_MS = 200,
    CONNECT_MS = 3000, /* timeout for a member's first response */
    PING_MS = 10000,
    SILENCE_MS = 15000,
    /* Delay before a retry after all members have failed. A random jitter of up to the same length
     * is added. */
    RETRY_MS = 1000,
    /* If no member has responded on a new xDS stream after this time, Envoy gets the cached
     * configuration. */
    CACHE_FALLBACK_MS = 3000,
    /* If the relay is connected to a member that may have no leader, it looks for a better member
     * after this time. */
    LEADERLESS_MS = 30000,
    GRPC_UNIMPLEMENTED = 12,
    MESSAGE_MAX = 64 << 20,
    READ_BYTES = 16384,
};

/* A client's connection to the relay's socket. */
struct guest {
    struct guest *next;
    struct xds_relay *relay;
    int fd;
    struct h2 *h2;
    struct buf out;
    bool broken;
};

/* The relay joins two HTTP/2 streams: one from the local xDS client, and one to a cluster member.
 * This struct holds the state of either one, and is that stream's user data. */
struct side {
    struct link *link;
    struct h2_stream *stream;
    struct grpc_reader reader;
    bool broken;
};

struct subscription {
    struct buf request;  /* the client's last request */
    struct buf response; /* the member's last response, until the client ACKs or NACKs it */
    uint64_t names;      /* hash of the subscribed resource names */
    bool owed;           /* the client waits for a response */
};

/* One xDS stream of a local client, together with the connection that relays it to a cluster
 * member. */
struct link {
    struct link *next;
    struct xds_relay *relay;
    struct side client, member;
    struct h2 *h2; /* connection to the member */
    struct buf node;
    struct subscription subscriptions[XDS_SECRET + 1];
    struct dial *dial;
    struct tls_context *tls;
    /* `at` is the index of the current cluster member; `failures` counts consecutive failures. */
    size_t at, failures;
    bool live; /* the member has responded */
    int64_t began_ms, dial_ms, last_seen_ms, ping_ms, leave_ms;
    char why[TCP_WHY_MAX];
};

static void send_message(struct side *to, struct span message)
{
    if (!to->stream || to->broken)
        return;
    struct buf *out = h2_write_begin(to->stream);
    grpc_message_head(out, message.len);
    buf_span(out, message);
    h2_write_end(to->stream, false);
}

static void replace(struct buf *b, struct span with)
{
    buf_reset(b);
    buf_span(b, with);
}

static struct h2 *open_h2(enum h2_role role, const struct h2_events *events, void *context)
{
    struct h2_limits limits;
    h2_limits_default(&limits);
    limits.ping_gap_ms = 0;
    return h2_open(&cli_heap, role, &limits, events, context);
}

static void side_open(struct link *l, struct side *s, struct h2_stream *stream)
{
    *s = (struct side){ .link = l, .stream = stream };
    grpc_reader_open(&s->reader, &cli_heap);
    h2_stream_set_user(stream, s);
}

static void side_close(struct side *s)
{
    if (s->stream) {
        h2_stream_set_user(s->stream, NULL);
        h2_reset(s->stream, H2_CANCEL);
    }
    if (s->link)
        grpc_reader_close(&s->reader);
    *s = (struct side){ 0 };
}

/* ---- messages ---- */

static struct span secrets_nonce(struct xds_relay *r)
{
    return arena_format_span(&r->turn, "%lld", (long long)r->credentials.generation);
}

static void handle_ack(struct link *l, const struct xds_request *q)
{
    struct xds_relay *r = l->relay;
    struct buf *sent = &l->subscriptions[q->type].response;
    struct xds_response response;
    if (q->rejects) {
        r->rejected++;
        buf_reset(sent);
    } else if (q->type == XDS_SECRET && span_equal(q->nonce, secrets_nonce(r))) {
        r->sidecar->shared->epoch = r->credentials.epoch;
        r->sidecar->shared->until_s = r->credentials.until_s;
    } else if (xds_decode_response(buf_all(sent), &r->turn, &response) &&
               span_equal(response.nonce, q->nonce)) {
        /* The client has acknowledged this response. Cache the response only if the client is
         * Envoy, in which case `admin` is set. The cache can hold the resources of only one xDS
         * stream, and a gRPC client opens several streams with different resources. */
        if (r->sidecar->admin)
            xds_relay_merge_into_cache(r, &response, &q->names);
        buf_reset(sent);
    }
}

static void from_client(struct link *l, struct span message)
{
    struct xds_request q;
    uint64_t names = 1;
    if (!xds_decode_request(message, false, &l->relay->turn, &q) || q.type > XDS_SECRET)
        return;
    struct subscription *s = &l->subscriptions[q.type];
    if (q.node.len)
        replace(&l->node, q.node);
    for (size_t i = 0; i < q.names.n; i++)
        names += hash_bytes(q.names.items[i], 0);
    s->owed |= names != s->names;
    s->names = names;
    handle_ack(l, &q);
    replace(&s->request, message);
    if (q.type != XDS_SECRET)
        send_message(&l->member, message);
}

static void from_member(struct link *l, struct span message)
{
    struct xds_response response;
    if (!xds_decode_response(message, &l->relay->turn, &response) || response.type >= XDS_SECRET)
        return;
    if (l->failures >= 2 * l->relay->sidecar->renewer.n_members)
        SIDECAR_LOG("receiving the configuration from a member again");
    l->live = true;
    l->failures = 0;
    l->subscriptions[response.type].owed = false;
    replace(&l->subscriptions[response.type].response, message);
    send_message(&l->client, message);
}

static struct span secrets_response(struct xds_relay *r, const struct xds_request *q)
{
    const struct tls_credentials *c = &r->credentials;
    struct xds_response response = { .type = XDS_SECRET,
                                     .version = secrets_nonce(r),
                                     .nonce = secrets_nonce(r) };
    for (size_t i = 0; i < q->names.n && c->chain.len; i++)
        xds_list_append(&r->turn, &response.resources,
                        span_is(q->names.items[i], "identity")
                            ? xds_encode_sds_identity_cert(c->chain, c->key, &r->turn)
                            : xds_encode_sds_root_ca(c->roots, c->crl, &r->turn));
    return response.resources.n ? xds_encode_response(&response, &r->turn) : SPAN_NONE;
}

static void respond_locally(struct link *l)
{
    struct xds_relay *r = l->relay;
    bool alone = !l->live && (l->failures >= r->sidecar->renewer.n_members ||
                              loop_now_ms(r->loop) - l->began_ms > CACHE_FALLBACK_MS);
    for (int type = alone ? 0 : XDS_SECRET; type <= XDS_SECRET; type++) {
        struct subscription *s = &l->subscriptions[type];
        struct xds_request q;
        if (!s->owed || !xds_decode_request(buf_all(&s->request), false, &r->turn, &q))
            continue;
        struct span message =
            type == XDS_SECRET ? secrets_response(r, &q) : xds_relay_get_cached_response(r, &q);
        s->owed = false;
        if (message.len)
            send_message(&l->client, message);
    }
}

/* ---- HTTP/2 events of the client's and the member's streams ---- */

static void on_data(void *context, struct h2_stream *s, struct span data)
{
    struct side *side = h2_stream_user(s);
    struct span message;
    (void)context;
    for (bool got = true; got && side && !side->broken;) {
        side->broken =
            grpc_reader_next(&side->reader, &data, MESSAGE_MAX, &message, &got) != ERR_OK;
        if (got && !side->broken)
            (side == &side->link->client ? from_client : from_member)(side->link, message);
    }
}

static void on_trailers(void *context, struct h2_stream *s, const struct http_header *headers,
                        size_t n)
{
    struct link *l = context;
    struct buf text;
    (void)s;
    buf_open(&text, &cli_heap);
    if (grpc_status(headers, n, &text) > 0)
        snprintf(l->why, sizeof(l->why), "%.*s", SPAN_ARG(text));
    buf_close(&text);
}

static void on_response(void *context, struct h2_stream *s, int status,
                        const struct http_header *headers, size_t n)
{
    ((struct link *)context)->member.broken |= status != 200;
    on_trailers(context, s, headers, n);
}

static void on_end(void *context, struct h2_stream *s)
{
    struct side *side = h2_stream_user(s);
    (void)context;
    if (side)
        side->broken = true;
}

static void on_close(void *context, struct h2_stream *s, uint32_t code)
{
    struct side *side = h2_stream_user(s);
    (void)code;
    if (side)
        side->stream = NULL;
    on_end(context, s);
}

static const struct h2_events events = {
    NULL, on_response, on_data, on_trailers, on_end, on_close
};

/* ---- the connection to the member ---- */

/* Opens the ADS stream and replays the client's subscriptions. A member that knows a Raft leader is
 * preferred, because a partitioned member receives no changes. */
static void subscribe(struct link *l)
{
    struct xds_relay *r = l->relay;
    if (r->sidecar->options->token) {
        buf_reset(&r->token);
        buf_text(&r->token, credentials_token(r->sidecar->options));
    }
    bool choosy = l->failures < r->sidecar->renewer.n_members;
    const struct http_header headers[] = {
        { SPAN(":method"), SPAN("POST") },
        { SPAN(":scheme"), span_text(l->tls ? "https" : "http") },
        { SPAN(":authority"), SPAN("localhost") },
        { SPAN(":path"), SPAN(ADS_PATH) },
        { SPAN("content-type"), SPAN("application/grpc") },
        { SPAN("te"), SPAN("trailers") },
        { SPAN("hasleader"), span_text(choosy ? "true" : "false") },
        { SPAN("token"), buf_all(&r->token) },
    };
    struct span node = buf_all(&l->node);
    l->leave_ms = choosy ? INT64_MAX : loop_now_ms(r->loop) + LEADERLESS_MS;
    l->h2 = open_h2(H2_CLIENT, &events, l);
    l->member.stream = h2_request(
        l->h2, headers, sizeof(headers) / sizeof(*headers) - (l->tls || !r->token.len), false);
    side_open(l, &l->member, l->member.stream);
    for (int type = 0; type < XDS_SERVED; type++) {
        struct xds_request q;
        struct span last = buf_all(&l->subscriptions[type].request);
        if (!last.len || !xds_decode_request(last, false, &r->turn, &q))
            continue;
        send_message(
            &l->member,
            xds_encode_request(
                &(struct xds_request){ .type = q.type, .node = node, .names = q.names }, &r->turn));
        node = SPAN_NONE;
    }
    if (r->n_callers)
        r->report_ms = loop_now_ms(r->loop);
}

static void on_member_event(void *context, const struct dial_event *event)
{
    struct link *l = context;
    l->last_seen_ms = loop_now_ms(l->relay->loop);
    if (event->state == DIAL_OPEN)
        subscribe(l);
    if (event->in.len && l->h2 && !l->member.broken && h2_feed(l->h2, event->in) != ERR_OK)
        l->member.broken = true;
    if (event->state == DIAL_REFUSED || event->state == DIAL_FAILED)
        snprintf(l->why, sizeof(l->why), "%s", event->why);
    l->member.broken |= event->state > DIAL_DATA;
}

static bool dial_member(struct link *l)
{
    const struct cert_renewer *k = &l->relay->sidecar->renewer;
    const char *member = k->members[l->at % k->n_members];
    struct tls_options tls = { .cert_file = k->chain_file,
                               .key_file = k->key_file,
                               .ca_file = k->options->cacert,
                               .client = true,
                               .skip_verify = k->options->insecure_skip_verify };
    struct tcp_address named, found[8];
    bool refused;
    snprintf(l->why, sizeof(l->why), "it does not answer");
    if (tcp_parse(member, &named, NULL) != ERR_OK ||
        (cert_renewer_connects_with_tls(k, member) &&
         tls_context_open(&tls, &l->tls, l->why) != ERR_OK))
        return false;
    if (!named.host[0])
        snprintf(named.host, sizeof(named.host), "127.0.0.1");
    found[0] = named;
    size_t n =
        named.port[0] ? tcp_resolve(&named, found, sizeof(found) / sizeof(*found), l->why) : 1;
    if (!n)
        return false;
    struct dial_options o = { .address = &found[l->at / k->n_members % n],
                              .tls = l->tls,
                              .name = named.port[0] ? named.host : "localhost" };
    l->last_seen_ms = l->ping_ms = loop_now_ms(l->relay->loop);
    l->dial = dial_open(&cli_heap, l->relay->loop, &o, on_member_event, l, &refused, l->why);
    return l->dial != NULL;
}

static void disconnect_member(struct link *l)
{
    side_close(&l->member);
    if (l->h2)
        h2_close(l->h2);
    l->h2 = NULL;
    if (l->dial)
        dial_close(l->dial);
    if (l->tls)
        tls_context_close(l->tls);
    l->dial = NULL;
    l->tls = NULL;
    l->live = false;
}

static void next_member(struct link *l)
{
    size_t rounds = 2 * l->relay->sidecar->renewer.n_members;
    l->failures += !l->live;
    disconnect_member(l);
    l->at++;
    if (l->failures == rounds)
        SIDECAR_LOG("no member is sending the configuration, so the last one stays in effect: %s",
                    l->why);
    l->dial_ms = loop_now_ms(l->relay->loop) +
                 (l->failures >= rounds ? RETRY_MS + (int64_t)(loop_random() % RETRY_MS) : 1);
}

static void maintain_member(struct link *l)
{
    int64_t now = loop_now_ms(l->relay->loop);
    struct side *m = &l->member;
    if (!l->dial && l->node.len && now >= l->dial_ms)
        m->broken = !dial_member(l);
    if (m->broken || (l->live && now > l->leave_ms) ||
        (l->dial && now - l->last_seen_ms > (l->live ? SILENCE_MS : CONNECT_MS)))
        next_member(l);
    if (!l->h2)
        return;
    if (l->live)
        l->relay->current_s = loop_wall_ms(l->relay->loop) / 1000;
    if (now - l->ping_ms >= PING_MS) {
        l->ping_ms = now;
        h2_ping(l->h2);
    }
    h2_output(l->h2, &l->relay->out, SIZE_MAX);
    if (l->relay->out.len)
        dial_send(l->dial, buf_all(&l->relay->out));
    buf_reset(&l->relay->out);
}

/* ---- clients ---- */

static void link_open(void *context, struct h2_stream *s, const struct http_request *head)
{
    struct xds_relay *r = ((struct guest *)context)->relay;
    if (!span_is(head->path, ADS_PATH)) {
        grpc_finish(s, false, GRPC_UNIMPLEMENTED, "the relay serves only " ADS_PATH);
        return;
    }
    struct link *l = mem_zero(&cli_heap, sizeof(*l));
    *l = (struct link){ .next = r->links,
                        .relay = r,
                        .at = r->sidecar->renewer.member,
                        .began_ms = loop_now_ms(r->loop) };
    r->links = l;
    side_open(l, &l->client, s);
    buf_open(&l->node, &cli_heap);
    for (int type = 0; type <= XDS_SECRET; type++) {
        buf_open(&l->subscriptions[type].request, &cli_heap);
        buf_open(&l->subscriptions[type].response, &cli_heap);
    }
    grpc_respond(s);
}

static void link_close(struct link *l)
{
    disconnect_member(l);
    side_close(&l->client);
    buf_close(&l->node);
    for (int type = 0; type <= XDS_SECRET; type++) {
        buf_close(&l->subscriptions[type].request);
        buf_close(&l->subscriptions[type].response);
    }
    mem_free(&cli_heap, l, sizeof(*l));
}

static void on_guest_ready(void *context, int fd, int ready)
{
    struct guest *g = context;
    uint8_t bytes[READ_BYTES];
    long n = (ready & LOOP_READ) ? tcp_read(fd, bytes, sizeof(bytes)) : TCP_AGAIN;
    /* Refill the client's allowance of HTTP/2 stream resets at every read, instead of once a
     * second. This exempts the local xDS client from that rate limit. */
    h2_second(g->h2);
    if (n != TCP_AGAIN && (n <= 0 || h2_feed(g->h2, span_of(bytes, (size_t)n)) != ERR_OK))
        g->broken = true;
}

static void guest_open(void *context, int listener, int ready)
{
    static const struct h2_events served = {
        .on_request = link_open, .on_data = on_data, .on_end = on_end, .on_close = on_close
    };
    struct xds_relay *r = context;
    int fd = tcp_accept(listener);
    (void)ready;
    if (fd < 0)
        return;
    struct guest *g = mem_zero(&cli_heap, sizeof(*g));
    *g = (struct guest){
        .next = r->guests, .relay = r, .fd = fd, .h2 = open_h2(H2_SERVER, &served, g)
    };
    r->guests = g;
    buf_open(&g->out, &cli_heap);
    loop_watch(r->loop, fd, LOOP_READ, on_guest_ready, g);
}

static void flush_guests(struct xds_relay *r)
{
    for (struct guest **at = &r->guests, *g; (g = *at) != NULL;) {
        h2_output(g->h2, &g->out, SIZE_MAX);
        long n = g->out.len ? tcp_write(g->fd, buf_all(&g->out)) : 0;
        if (n > 0)
            buf_consume(&g->out, (size_t)n);
        if (!g->broken && n != TCP_GONE) {
            loop_change(r->loop, g->fd, LOOP_READ | (g->out.len ? LOOP_WRITE : 0));
            at = &g->next;
            continue;
        }
        *at = g->next;
        h2_close(g->h2);
        loop_unwatch(r->loop, g->fd);
        tcp_close(g->fd);
        buf_close(&g->out);
        mem_free(&cli_heap, g, sizeof(*g));
    }
}

/* ---- the relay process ---- */

static bool on_iteration(void *context)
{
    struct xds_relay *r = context;
    for (struct link **at = &r->links, *l; (l = *at) != NULL;) {
        if (l->client.broken) {
            *at = l->next;
            link_close(l);
            continue;
        }
        maintain_member(l);
        respond_locally(l);
        at = &l->next;
    }
    flush_guests(r);
    arena_reset(&r->turn);
    return false;
}

static void tick(void *context)
{
    struct xds_relay *r = context;
    int64_t now = loop_now_ms(r->loop);
    if (r->credentials.generation < r->sidecar->shared->generation || !r->credentials.chain.len) {
        arena_reset(&r->memory);
        sidecar_load_tls_credentials(r->sidecar->renewer.dir, &r->memory, &r->credentials);
        for (struct link *l = r->links; l; l = l->next)
            l->subscriptions[XDS_SECRET].owed = true;
    }
    if (r->save_ms && now >= r->save_ms)
        xds_relay_save_cache(r);
    if (r->report_ms && now >= r->report_ms && r->links && r->links->live)
        send_message(&r->links->member, xds_relay_encode_inbound_request_counts(r));
    loop_timer_set(r->loop, &r->tick, now + TICK_MS);
}

static void on_signal(void *context, int number)
{
    (void)number;
    loop_stop(context);
}

static int relay_run(void *sidecar)
{
    struct sidecar *s = sidecar;
    struct xds_relay r = { .sidecar = s,
                           .loop = loop_open(&cli_heap),
                           .tick = { .callback = tick, .context = &r } };
    arena_open(&r.turn, &cli_heap);
    arena_open(&r.memory, &s->renewer.wiping);
    buf_open(&r.token, &cli_heap);
    buf_open(&r.out, &cli_heap);
    buf_open(&r.log, &cli_heap);
    if (!s->options->token)
        login_find_saved_token(s->options, s->options->endpoint, &r.token);
    xds_relay_load_cache(&r);
    loop_on_signal(r.loop, on_signal, r.loop);
    loop_watch(r.loop, s->xds_fd, LOOP_READ, guest_open, &r);
    if (s->app)
        loop_watch(r.loop, s->callers_fd, LOOP_READ, xds_relay_read_envoy_access_log, &r);
    if (option_text_if_declared(s->options, "status"))
        loop_watch(r.loop, s->status_fd, LOOP_READ, xds_relay_accept_status_conn, &r);
    tick(&r);
    loop_run(r.loop, on_iteration, &r, 0);
    xds_relay_save_cache(&r);
    return EXIT_DONE;
}

/* ---- functions called by the supervisor ---- */

static int listen_at(const char *address, int *fd)
{
    struct tcp_address a;
    char why[TCP_WHY_MAX] = "it is not HOST:PORT";
    if (tcp_parse(address, &a, NULL) != ERR_OK || tcp_listen(&a, fd, why) != ERR_OK)
        return cli_error(EXIT_USAGE, "cannot listen at %s: %s", address, why);
    return EXIT_DONE;
}

int xds_relay_open_listeners(struct sidecar *s, const char *dir)
{
    s->shared =
        mmap(NULL, sizeof(*s->shared), PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    CHECK(s->shared != MAP_FAILED);
    mode_t before = umask(0077);
    int status = listen_at(arena_format(s->arena, "unix:%s/xds.sock", dir), &s->xds_fd);
    umask(before);
    return status == EXIT_DONE && option_text_if_declared(s->options, "status")
               ? listen_at(option_text_if_declared(s->options, "status"), &s->status_fd)
               : status;
}

void xds_relay_ensure_running(struct sidecar *s, int *process)
{
    s->shared->generation = s->renewer.held.generation;
    if (*process)
        return;
    cert_renewer_disconnect(&s->renewer);
    if (process_fork(relay_run, s, process) != ERR_OK)
        *process = 0;
}
