/* Manages connections with other regions: the handshake, and dispatching received frames. */
#include "node/replication/replication_int.h"

void region_channel_init_and_register(struct replication *r, struct region_channel *c,
                                      struct span name)
{
    snprintf(c->name, sizeof(c->name), "%.*s", SPAN_ARG(name));
    buf_open(&c->word, &r->n->alloc);
    VEC_PUSH(&r->channels, &r->n->alloc, c);
}

static void channel_down(struct replication *r, struct region_channel *c)
{
    c->up = c->current = c->misses_us = false;
    c->hears_us_ms = 0;
    c->sent_ms = c->word_sent = 0;
    c->word_err = ERR_OK;
    buf_shrink(&c->word, 0);
    replication_sender_close(r, c);
    if (!c->remote)
        return;
    replication_receivers_on_disconnect(r, c->remote);
    forwarded_requests_on_disconnect(r, c);
    if (!c->member)
        region_sync_on_disconnect(r->sync, c->remote->name);
}

void region_channel_remove(struct replication *r, struct region_channel *c)
{
    channel_down(r, c);
    if (c->line)
        region_conn_close(c->line);
    buf_close(&c->word);
    size_t before = r->channels.n;
    for (size_t i = 0; i < r->channels.n; i++)
        if (r->channels.items[i] == c)
            r->channels.items[i] = r->channels.items[--r->channels.n];
    CHECK(r->channels.n + 1 == before);
    if (!c->remote)
        mem_free(&r->n->alloc, c, sizeof(*c));
}

struct region_channel *region_channel_find_by_id(const struct replication *r, uint64_t id)
{
    for (size_t i = 0; i < r->channels.n; i++)
        if (r->channels.items[i]->id == id)
            return r->channels.items[i];
    return NULL;
}

static void send_on(struct replication *r, struct region_conn *l, const struct region_frame *f)
{
    region_frame_encode(f, &r->frame);
    r->n->metrics.region_sent_bytes += r->frame.len;
    region_conn_send(l, buf_all(&r->frame));
    if (f->type == REGION_FRAME_ANSWER) /* the answer may contain a secret */
        mem_wipe(r->frame.data, r->frame.len);
    buf_shrink(&r->frame, KEEP_BYTES);
}

/* Returns the oldest replication protocol version that we accept from a peer. The minimum rises as
 * soon as an upgrade of the region table's format is proposed, because older regions cannot read
 * the new format. */
static uint8_t oldest_version(const struct replication *r)
{
    const struct region_table *next = regions_proposed_table(r->n->machine.regions);
    return regions_all_confirmed_version(r->n->machine.regions) || (next && next->upgraded)
               ? REGION_PROTOCOL_VERSION_UPGRADED
               : REGION_PROTOCOL_VERSION_MIN;
}

void region_channel_drop_if_outdated(const struct replication *r, struct region_channel *c)
{
    if (c->version < oldest_version(r))
        region_conn_disconnect(c->line, "reconnecting with a newer protocol version");
}

void region_channel_send_frame(struct replication *r, struct region_channel *c,
                               const struct region_frame *f)
{
    if (c->version < oldest_version(r))
        /* Drop the frame. The peer is about to be disconnected, because its protocol version is too
         * old. */
        return;
    if (region_conn_queued_bytes(c->line) > PEER_FRAME_MAX + PEER_QUEUE_BYTES_MAX)
        region_conn_disconnect(c->line, "its send queue is full");
    send_on(r, c->line, f);
}

bool region_channel_is_trusted(const struct replication *r, const struct region_channel *c)
{
    const struct region_table *t = region_active_table(r);
    return c->member || (t && t->federation == c->federation &&
                         region_find_index_by_name(t, span_text(c->name)) >= 0 && c->origin &&
                         !region_find_retired_writer_id(t, 0, c->origin) && !standby_mode_is_on(r));
}

/* ---- the handshake ---- */

static void channel_up(struct replication *r, struct region_channel *c)
{
    CHECK(!c->up);
    region_conn_finish_handshake(c->line);
    c->up = true;
    c->id = ++r->last_id;
    c->up_ms = c->last_seen_ms = c->fresh_ms = region_now_ms(r);
    region_heartbeat_send(r, c);
    r->tick_ms = 0;
}

static void on_up(struct node *n, struct region_conn *l)
{
    struct replication *r = n->state.region;
    if (region_ping_find_by_conn(r, l)) {
        send_on(
            r, l,
            &(struct region_frame){ REGION_FRAME_HELLO, .hello = region_ping_build_hello_frame() });
        return;
    }
    struct region_channel *c = l->owner;
    if (!c)
        return;
    c->federation = region_federation_id(r);
    struct region_frame_hello h = { .version_min = oldest_version(r),
                                    .version_max = REGION_PROTOCOL_VERSION,
                                    .federation = c->federation,
                                    .region = region_own_name(r),
                                    .wanted = span_text(c->name),
                                    .cluster = n->header.cluster_id,
                                    .member = n->header.member_id };
    send_on(r, l, &(struct region_frame){ REGION_FRAME_HELLO, .hello = h });
}

static enum region_refusal validate_hello(const struct replication *r,
                                          const struct region_frame_hello *h)
{
    const struct node *n = r->n;
    if (transfer_is_loading_snapshot(n) || n->state.stopping ||
        !machine_supports(&n->machine, FEATURE_FLOOR) ||
        ((node_is_copy(n) || n->params.data_dir_is_copied) && h->cluster != n->header.cluster_id))
        return REGION_REFUSED_NOT_READY;
    if (h->version_min > REGION_PROTOCOL_VERSION || h->version_max < oldest_version(r))
        return REGION_REFUSED_VERSION;
    if (!h->federation || (region_federation_id(r) && h->federation != region_federation_id(r)))
        return REGION_REFUSED_FEDERATION;
    if (!region_name_is_valid(h->region) ||
        (region_own_name(r).len && !span_equal(h->wanted, region_own_name(r))))
        return REGION_REFUSED_REGION;
    bool ours = h->cluster == n->header.cluster_id && cluster_find_member(n, h->member);
    return span_equal(h->region, h->wanted) && !ours ? REGION_REFUSED_REGION : 0;
}

static void on_hello(struct replication *r, struct region_conn *l,
                     const struct region_frame_hello *h)
{
    enum region_refusal reason = validate_hello(r, h);
    if (reason) {
        struct region_frame_refuse no = { (uint8_t)reason,
                                          span_text(region_refusal_reason_to_text(reason)) };
        send_on(r, l, &(struct region_frame){ REGION_FRAME_REFUSE, .refuse = no });
        region_conn_flush(l);
        region_conn_disconnect(l, "it was refused");
        return;
    }
    struct region_channel *c = l->owner = mem_zero(&r->n->alloc, sizeof(*c));
    c->line = l;
    c->federation = h->federation;
    c->member = span_equal(h->region, h->wanted) ? h->member : 0;
    region_channel_init_and_register(r, c, h->region);
    c->version =
        h->version_max < REGION_PROTOCOL_VERSION ? h->version_max : REGION_PROTOCOL_VERSION;
    send_on(r, l, &(struct region_frame){ REGION_FRAME_WELCOME, .welcome = { c->version } });
    channel_up(r, c);
}

static bool on_hello_reply(struct replication *r, struct remote_region *x,
                           const struct region_frame *f)
{
    if (f->type == REGION_FRAME_REFUSE) {
        x->refusal = f->refuse.reason;
        region_conn_disconnect(x->channel.line, region_refusal_reason_to_text(x->refusal));
        return true;
    }
    if (f->type != REGION_FRAME_WELCOME || f->welcome.version < REGION_PROTOCOL_VERSION_MIN ||
        f->welcome.version > REGION_PROTOCOL_VERSION)
        return false;
    x->channel.version = f->welcome.version;
    if (!x->channel.member)
        slog(SLOG_INFO, "connected to a region", "region=%s url=%s", x->channel.name,
             slog_quote(x->url));
    x->refusal = 0;
    x->error[0] = 0;
    channel_up(r, &x->channel);
    return true;
}

/* ---- frames ---- */

static bool dispatch_outbound(struct replication *r, struct remote_region *x,
                              const struct region_frame *f)
{
    switch ((int)f->type) {
    case REGION_FRAME_BATCH:
        replication_receiver_on_batch(r, x, &f->batch);
        return true;
    case REGION_FRAME_GONE:
        replication_receiver_on_records_missing(r, x, f->gone.id);
        return true;
    case REGION_FRAME_ANSWER:
        region_on_forwarded_response(r, x->channel.id, &f->answer);
        return true;
    case REGION_FRAME_VOTE:
        global_quorum_on_vote_frame(r, x, &f->vote);
        return true;
    case REGION_FRAME_REPLY:
        region_sync_on_anti_entropy_reply(r->sync, x->name, f->reply.bytes);
        r->sync_due = true;
        return true;
    default:
        return false;
    }
}

static bool dispatch_inbound(struct replication *r, struct region_channel *c,
                             const struct region_frame *f)
{
    switch ((int)f->type) {
    case REGION_FRAME_SUBSCRIBE:
    case REGION_FRAME_CREDIT:
    case REGION_FRAME_QUESTION:
        replication_sender_dispatch(r, c, f);
        return true;
    case REGION_FRAME_POLL:
        global_quorum_on_vote_request_frame(r, c, &f->poll);
        return true;
    case REGION_FRAME_TABLE_RELAY:
        region_on_relayed_gossip_frame(r, c, &f->table_relay);
        return true;
    case REGION_FRAME_RELAY:
        return region_on_relayed_request_frame(r, c, &f->relay);
    case REGION_FRAME_REQUEST:
        region_on_forwarded_request(r, c, &f->request);
        return true;
    default:
        return false;
    }
}

static bool dispatch(struct replication *r, struct region_channel *c, const struct region_frame *f)
{
    if (!c->up)
        return on_hello_reply(r, c->remote, f);
    if (region_federation_id(r) && c->federation != region_federation_id(r))
        return false; /* this cluster has joined another federation since the handshake */
    switch ((int)f->type) {
    case REGION_FRAME_HEARTBEAT:
        region_heartbeat_on_frame(r, c, &f->heartbeat);
        return true;
    case REGION_FRAME_VECTOR:
        region_on_version_vector_frame(r, c, &f->vector);
        return true;
    case REGION_FRAME_PROGRESS:
        region_on_replication_progress_frame(r, c, &f->progress);
        return true;
    case REGION_FRAME_CONFLICTS:
        region_on_conflicts_frame(r, c, &f->conflicts);
        return true;
    case REGION_FRAME_LEASE:
        home_lease_grant_if_request_is_valid(r, c, &f->lease);
        return true;
    case REGION_FRAME_GRANT:
        home_lease_record_grant_from_region(r, c, &f->grant);
        return true;
    case REGION_FRAME_TABLE:
        buf_reset(&c->word);
        buf_span(&c->word, f->table.word);
        c->word_due = true;
        return true;
    default:
        return c->remote ? dispatch_outbound(r, c->remote, f) : dispatch_inbound(r, c, f);
    }
}

static void on_frame(struct node *n, struct region_conn *l, struct span bytes)
{
    struct replication *r = n->state.region;
    struct region_ping *probe = region_ping_find_by_conn(r, l);
    struct region_frame f;
    n->metrics.region_received_bytes += bytes.len;
    if (region_frame_decode(bytes, &f) != ERR_OK)
        region_conn_disconnect(l, "it sent a malformed frame");
    else if (probe)
        region_ping_record_reply_and_disconnect(r, probe, &f);
    else if (!l->owner && f.type == REGION_FRAME_HELLO)
        on_hello(r, l, &f.hello);
    else if (l->owner && ((struct region_channel *)l->owner)->is_fallback)
        region_fallback_conn_receive_frame(r, l->owner, &f);
    else if (!l->owner || !dispatch(r, l->owner, &f))
        region_conn_disconnect(l, "it sent an unexpected frame");
    region_schedule_replication_timer(r, 0);
}

static void on_down(struct node *n, struct region_conn *l, const char *why)
{
    struct replication *r = n->state.region;
    struct region_ping *probe = region_ping_find_by_conn(r, l);
    struct region_channel *c = probe ? NULL : l->owner;
    if (probe) {
        region_ping_on_disconnect(probe, why);
    } else if (c && c->is_fallback) {
        region_fallback_conn_mark_disconnected(r, c);
    } else if (c && c->remote) {
        channel_down(r, c);
        remote_region_on_disconnect(r, c->remote, why);
    } else if (c) {
        c->line = NULL;
        region_channel_remove(r, c);
    }
}

const struct region_conn_callbacks channel_events = { on_up, on_frame, on_down };
