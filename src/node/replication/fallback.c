/* Fallback connections to the other members of a remote region. They are opened on demand, and
 * carry only the forwarded requests that the member on the main connection cannot serve. The main
 * connection stays open, so replication and other requests are not interrupted. */
#include "node/replication/replication_int.h"

enum { IDLE_MS = 60000 }; /* an unused connection is closed after this time */

struct fallback {
    struct region_channel channel; /* must be first; it is not in region.channels */
    char url[REGION_URL_MAX + 1];
    bool connecting; /* the first attempt to connect has no result yet */
    int64_t needed_ms, sent_ms;
};

static struct fallback *find_or_open(struct replication *r, struct span region, struct span url)
{
    for (size_t i = 0; i < r->fallbacks.n; i++) {
        struct fallback *b = r->fallbacks.items[i];
        if (span_is(region, b->channel.name) && span_is(url, b->url))
            return b;
    }
    struct fallback *b = mem_zero(&r->n->alloc, sizeof(*b));
    snprintf(b->channel.name, sizeof(b->channel.name), "%.*s", SPAN_ARG(region));
    snprintf(b->url, sizeof(b->url), "%.*s", SPAN_ARG(url));
    b->channel.is_fallback = true;
    b->channel.line = region_conn_open(r->n, b->url, &b->channel);
    b->connecting = b->channel.line != NULL;
    VEC_PUSH(&r->fallbacks, &r->n->alloc, b);
    return b;
}

struct region_channel *region_fallback_pick_untried(struct replication *r,
                                                    const struct region_info *region,
                                                    uint32_t *tried_mask, int64_t deadline_ms,
                                                    bool *connecting)
{
    *connecting = false;
    for (size_t i = 0; i < region->n_urls; i++) {
        if (*tried_mask >> i & 1)
            continue;
        struct fallback *b = find_or_open(r, region->name, region->urls[i]);
        b->needed_ms = deadline_ms > b->needed_ms ? deadline_ms : b->needed_ms;
        *connecting |= b->connecting;
        /* Use the connection only if the peer reports the writer id (`origin`) of the region's
         * active cluster. Otherwise the request could go to a standby cluster, such as one restored
         * from a backup. */
        if (b->channel.current && b->channel.origin == region->origin &&
            region_conn_queued_bytes(b->channel.line) < PEER_QUEUE_BYTES_MAX) {
            *tried_mask |= UINT32_C(1) << i;
            return &b->channel;
        }
    }
    return NULL;
}

/* Sends a heartbeat whose only purpose is to carry our writer ID. The peer needs the ID to verify
 * that we are our region's active cluster, and refuses our requests until then. Setting the age to
 * REGION_NEVER_MS makes the peer ignore the heartbeat's other fields. */
static void send_heartbeat(struct replication *r, struct fallback *b)
{
    struct region_frame_heartbeat h = {
        .age_ms = REGION_NEVER_MS,
        .origin = standby_mode_is_on(r) ? 0 : regions_local_writer_id(r->n->machine.regions)
    };
    b->sent_ms = region_now_ms(r);
    region_channel_send_frame(r, &b->channel,
                              &(struct region_frame){ REGION_FRAME_HEARTBEAT, .heartbeat = h });
}

void region_fallback_conn_receive_frame(struct replication *r, struct region_channel *c,
                                        const struct region_frame *f)
{
    CHECK(c->is_fallback);
    struct fallback *b = (struct fallback *)c;
    c->last_seen_ms = region_now_ms(r);
    if (!c->up &&
        (f->type != REGION_FRAME_WELCOME || f->welcome.version < REGION_PROTOCOL_VERSION_MIN ||
         f->welcome.version > REGION_PROTOCOL_VERSION)) {
        region_conn_disconnect(c->line, "it refused the connection");
    } else if (!c->up) {
        region_conn_finish_handshake(c->line);
        c->up = true;
        c->id = ++r->last_id;
        c->version = f->welcome.version;
        send_heartbeat(r, b);
    } else if (f->type == REGION_FRAME_HEARTBEAT) {
        b->connecting = false;
        c->origin = f->heartbeat.origin;
        c->current = f->heartbeat.age_ms <= REGION_AWAY_MS && !f->heartbeat.drills;
    } else if (f->type == REGION_FRAME_ANSWER) {
        region_on_forwarded_response(r, c->id, &f->answer);
    }
}

void region_fallback_conn_mark_disconnected(struct replication *r, struct region_channel *c)
{
    CHECK(c->is_fallback);
    c->up = c->current = ((struct fallback *)c)->connecting = false;
    forwarded_requests_on_disconnect(r, c);
}

static void close_at(struct replication *r, size_t at)
{
    struct fallback *b = r->fallbacks.items[at];
    r->fallbacks.items[at] = r->fallbacks.items[--r->fallbacks.n];
    region_fallback_conn_mark_disconnected(r, &b->channel);
    if (b->channel.line)
        region_conn_close(b->channel.line);
    mem_free(&r->n->alloc, b, sizeof(*b));
}

void region_fallback_check_idle(struct replication *r)
{
    int64_t now = region_now_ms(r);
    for (size_t i = r->fallbacks.n; i-- > 0;) {
        struct fallback *b = r->fallbacks.items[i];
        struct region_channel *c = &b->channel;
        if (now - b->needed_ms > IDLE_MS || (c->up && c->federation != region_federation_id(r))) {
            close_at(r, i);
        } else if (c->up && now - c->last_seen_ms > REGION_AWAY_MS &&
                   !region_conn_has_partial_frame(c->line)) {
            region_conn_disconnect(c->line, "the member is silent");
        } else if (c->up && now - b->sent_ms >= HEARTBEAT_MS) {
            region_channel_drop_if_outdated(r, c);
            send_heartbeat(r, b);
        }
    }
}

void region_close_fallback_connections(struct replication *r)
{
    while (r->fallbacks.n)
        close_at(r, 0);
    VEC_CLOSE(&r->fallbacks, &r->n->alloc);
}
