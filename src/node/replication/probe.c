/* Tests whether a cluster that is not yet a region is reachable, by sending a HELLO frame without a
 * federation id. The peer always refuses this frame, so nothing changes on either side. But
 * receiving the refusal proves that the mutual TLS handshake has succeeded. */
#include "node/replication/replication_int.h"

enum {
    UNUSED_MS = 3000, /* a probe is closed if its result has not been requested for this long */
    FRESH_MS = 2 * PEER_RETRY_MAX_MS,
};

struct region_ping {
    struct region_conn *line;
    char url[REGION_URL_MAX + 1];
    char error[REGION_FRAME_TEXT_MAX + 1]; /* the last error that was logged */
    int64_t requested_ms, answered_until_ms;
    bool answered; /* the peer has answered on the current connection */
};

bool region_ping_address(struct node *n, struct span url)
{
    struct replication *r = n->state.region;
    struct region_ping *p = NULL;
    if (!r->running || !region_conn_has_local_peer_listener(n) || url.len > REGION_URL_MAX)
        return false;
    for (size_t i = 0; i < r->probes.n; i++)
        if (span_is(url, r->probes.items[i]->url))
            p = r->probes.items[i];
    if (!p) {
        p = mem_zero(&n->alloc, sizeof(*p));
        snprintf(p->url, sizeof(p->url), "%.*s", SPAN_ARG(url));
        p->line = region_conn_open(n, p->url, p);
        VEC_PUSH(&r->probes, &n->alloc, p);
        region_schedule_replication_timer(r, TICK_MS);
    }
    p->requested_ms = region_now_ms(r);
    return region_now_ms(r) < p->answered_until_ms;
}

struct region_ping *region_ping_find_by_conn(const struct replication *r,
                                             const struct region_conn *conn)
{
    for (size_t i = 0; i < r->probes.n; i++)
        if (r->probes.items[i]->line == conn)
            return r->probes.items[i];
    return NULL;
}

struct region_frame_hello region_ping_build_hello_frame(void)
{
    return (struct region_frame_hello){ .version_min = REGION_PROTOCOL_VERSION_MIN,
                                        .version_max = REGION_PROTOCOL_VERSION,
                                        .region = SPAN("probe"),
                                        .wanted = SPAN("probe") };
}

void region_ping_record_reply_and_disconnect(struct replication *r, struct region_ping *p,
                                             const struct region_frame *f)
{
    p->answered = f->type == REGION_FRAME_REFUSE && f->refuse.reason == REGION_REFUSED_FEDERATION;
    if (p->answered)
        p->answered_until_ms = region_now_ms(r) + FRESH_MS;
    region_conn_disconnect(p->line, "the server is not ready");
}

void region_ping_on_disconnect(struct region_ping *p, const char *why)
{
    bool answered = p->answered;
    p->answered = false;
    if (answered)
        return;
    p->answered_until_ms = 0;
    if (strncmp(p->error, why, REGION_FRAME_TEXT_MAX) != 0)
        slog(SLOG_INFO, "waiting for the first member of a new region", "url=%s error=%s",
             slog_quote(p->url), slog_quote(why));
    snprintf(p->error, sizeof(p->error), "%s", why);
}

void region_ping_close_idle_conns(struct replication *r)
{
    for (size_t i = r->probes.n; i-- > 0;) {
        struct region_ping *p = r->probes.items[i];
        if (r->running && region_now_ms(r) - p->requested_ms < UNUSED_MS)
            continue;
        r->probes.items[i] = r->probes.items[--r->probes.n];
        if (p->line)
            region_conn_close(p->line);
        mem_free(&r->n->alloc, p, sizeof(*p));
    }
}
