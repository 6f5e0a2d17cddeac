/* Maintains this member's outbound connections to other regions, and what is known about each. */
#include "node/replication/replication_int.h"
#include "base/copy_mark.h"

enum {
    /* How long to keep connecting to a removed region that does not know that it was removed. That
     * region may have removed us as well, which splits the federation in two. Only this connection
     * can detect such a split. */
    FORMER_MS = 7 * 24 * 3600 * 1000,
    /* How long to stay connected to a region that knows it was removed, so that the response to its
     * removal request can be delivered. */
    FAREWELL_MS = 30000,
    /* If a remote member reports that its state is stale, we wait this long before we dial another
     * member of its region. The wait gives the stale member time to decline the requests that we
     * have already forwarded to it, which takes it one tick. The value is below REGION_AWAY_MS, so
     * that we reconnect before the region counts as unreachable. */
    STALE_MS = 2000,
    SILENCE_MS = 10000, /* a silent connection is closed after this, even if TCP is alive */
};

struct remote_region *remote_region_find(const struct replication *r, struct span name)
{
    for (size_t i = 0; i < r->remotes.n; i++)
        if (span_equal(r->remotes.items[i]->name, name))
            return r->remotes.items[i];
    return NULL;
}

bool remote_region_is_alive(const struct replication *r, const struct remote_region *remote)
{
    return remote && remote->had_contact &&
           region_now_ms(r) - remote->last_seen_ms <= REGION_AWAY_MS;
}

struct region_group_progress *
remote_region_find_replication_progress(const struct remote_region *remote, uint32_t group)
{
    for (size_t i = 0; remote && i < remote->groups.n; i++)
        if (remote->groups.items[i].group == group)
            return &remote->groups.items[i];
    return NULL;
}

uint64_t remote_region_last_applied_record(const struct remote_region *remote, uint32_t group,
                                           uint64_t writer_id)
{
    const struct region_group_progress *p = remote_region_find_replication_progress(remote, group);
    return p ? version_vector_get(&p->has, writer_id) : 0;
}

static uint64_t count_unacked(const struct replication *r, struct span name, bool only_overdue,
                              const struct region_record_id *drained_at)
{
    const struct region_table *t = region_active_table(r);
    uint64_t origin = regions_local_writer_id(r->n->machine.regions), count = 0;
    for (size_t i = 0; t && i < t->n_groups; i++) {
        uint32_t group = t->groups[i].id;
        uint64_t stable = version_vector_get(
            region_get_stable_version_vector(r->n->machine.region, group), origin);
        uint64_t has =
            remote_region_last_applied_record(remote_region_find(r, name), group, origin);
        uint64_t written = region_last_applied(r, group, origin),
                 confirmed = has > stable ? has : stable;
        const struct region_group_progress *p =
            remote_region_find_replication_progress(remote_region_find(r, name), group);
        if (only_overdue)
            written = p && p->written_origin == origin ? p->written[0] : 0;
        if (drained_at && drained_at->origin == origin && group == RESERVED_KEYS_GROUP)
            written = drained_at->number;
        if (written > confirmed && region_is_in_replication_group(t, name, group))
            count += written - confirmed;
    }
    return count;
}

uint64_t remote_region_count_unacked_records(const struct replication *r, struct span name)
{
    return count_unacked(r, name, false, NULL);
}

uint64_t remote_region_drain_backlog(const struct replication *r, struct span name,
                                     struct region_record_id drained_at)
{
    return count_unacked(r, name, false, &drained_at);
}

uint64_t remote_region_count_overdue(const struct replication *r, struct span name)
{
    return count_unacked(r, name, true, NULL);
}

static void sample_written(const struct replication *r, struct remote_region *x)
{
    uint64_t origin = regions_local_writer_id(r->n->machine.regions);
    for (size_t i = 0; i < x->groups.n; i++) {
        struct region_group_progress *p = &x->groups.items[i];
        if (region_now_ms(r) - p->sampled_ms < WRITTEN_SAMPLE_MS)
            continue;
        for (size_t k = 0; k + 1 < WRITTEN_SAMPLES; k++)
            p->written[k] = p->written_origin == origin ? p->written[k + 1] : 0;
        p->written[WRITTEN_SAMPLES - 1] = region_last_applied(r, p->group, origin);
        p->written_origin = origin;
        p->sampled_ms = region_now_ms(r);
    }
}

/* ---- connecting ---- */

static const struct region_info *info_of(const struct replication *r, struct span name)
{
    const struct region_table *tables[] = { regions_proposed_table(r->n->machine.regions),
                                            region_active_table(r) };
    for (size_t i = 0; i < 2; i++) {
        int at = tables[i] ? region_find_index_by_name(tables[i], name) : -1;
        if (at >= 0)
            return &tables[i]->regions[at];
    }
    return NULL;
}

static void dial(struct replication *r, struct remote_region *x, struct span url)
{
    struct region_channel *c = &x->channel;
    snprintf(x->url, sizeof(x->url), "%.*s", SPAN_ARG(url));
    if (node_is_copy(r->n) && !c->member)
        snprintf(x->error, sizeof(x->error), "this cluster is a test copy, and calls no region");
    else if (r->n->params.data_dir_is_copied && !c->member)
        snprintf(x->error, sizeof(x->error), COPIED_DIR "; see confman doctor");
    else if (!region_conn_has_local_peer_listener(r->n))
        snprintf(x->error, sizeof(x->error), "this member was started without --listen-peers");
    else if (c->line ? !region_conn_set_address(c->line, x->url)
                     : !(c->line = region_conn_open(r->n, x->url, c)))
        snprintf(x->error, sizeof(x->error), "%s is not host:port", x->url);
}

static void dial_next_url(struct replication *r, struct remote_region *x)
{
    const struct region_info *info = x->channel.member ? NULL : info_of(r, x->name);
    if (info && info->n_urls)
        dial(r, x, info->urls[x->next_url++ % info->n_urls]);
}

void remote_region_on_disconnect(struct replication *r, struct remote_region *remote,
                                 const char *why)
{
    if (!remote->error[0] && !remote->channel.member)
        slog(SLOG_WARN, "no connection to a region", "region=%s url=%s error=%s",
             remote->channel.name, slog_quote(remote->url), slog_quote(why));
    if (strcmp(why, region_refusal_reason_to_text(remote->refusal)) != 0)
        remote->refusal = 0;
    if (span_starts(span_text(why), span_text(remote->url)))
        snprintf(remote->error, sizeof(remote->error), "%s", why);
    else
        snprintf(remote->error, sizeof(remote->error), "%s: %s", remote->url, why);
    dial_next_url(r, remote);
}

static struct remote_region *remote_open(struct replication *r, struct span name)
{
    struct remote_region *x = mem_zero(&r->n->alloc, sizeof(*x));
    x->channel.remote = x;
    region_channel_init_and_register(r, &x->channel, name);
    x->name = span_text(x->channel.name);
    x->last_seen_ms = region_now_ms(r);
    /* Start at an address that depends on the member id, to spread our members over the region's
     * addresses. */
    x->next_url = (size_t)(r->n->header.member_id % REGION_URLS_MAX);
    return x;
}

static void remote_close(struct replication *r, struct remote_region *x)
{
    region_channel_remove(r, &x->channel);
    for (size_t i = 0; i < x->groups.n; i++)
        version_vector_close(&x->groups.items[i].has, &r->n->alloc);
    VEC_CLOSE(&x->groups, &r->n->alloc);
    mem_free(&r->n->alloc, x, sizeof(*x));
}

static void dial_regions_of(struct replication *r, const struct region_table *t)
{
    for (size_t i = 0; t && i < t->n_regions; i++) {
        struct span name = t->regions[i].name;
        struct remote_region *x = remote_region_find(r, name);
        if (span_equal(name, region_own_name(r)))
            continue;
        if (!x) {
            x = remote_open(r, name);
            VEC_PUSH(&r->remotes, &r->n->alloc, x);
        }
        if (t == region_active_table(r))
            x->listed_ms = region_now_ms(r);
        if (!x->channel.line)
            dial_next_url(r, x);
    }
}

static void dial_leader(struct replication *r, uint64_t id)
{
    const struct member *m =
        id && id != r->n->header.member_id ? cluster_find_member(r->n, id) : NULL;
    if (r->leader && (!m || r->leader->channel.member != id)) {
        remote_close(r, r->leader);
        r->leader = NULL;
    }
    if (!m || r->leader)
        return;
    r->leader = remote_open(r, region_own_name(r));
    r->leader->channel.member = id;
    dial(r, r->leader, m->info.peer_url);
}

static bool is_still_needed(const struct replication *r, const struct remote_region *x)
{
    bool knows = x->state == REGION_REPORTED_OUT || x->refusal == REGION_REFUSED_FEDERATION;
    return info_of(r, x->name) ||
           (x->listed_ms && region_now_ms(r) - x->listed_ms < (knows ? FAREWELL_MS : FORMER_MS));
}

static void check_connection(struct replication *r, struct region_channel *c)
{
    const struct region_info *info = c->remote && !c->member ? info_of(r, c->remote->name) : NULL;
    bool listed = !info;
    int64_t patience_ms = c->origin && c->last_seen_ms > c->fresh_ms ? STALE_MS : REGION_AWAY_MS;
    region_channel_drop_if_outdated(r, c);
    for (size_t i = 0; info && i < info->n_urls; i++)
        listed |= span_is(info->urls[i], c->remote->url);
    if (!listed)
        region_conn_disconnect(c->line, "the region's addresses have changed");
    else if (info && info->n_urls > 1 && region_now_ms(r) - c->fresh_ms > patience_ms &&
             !region_conn_has_partial_frame(c->line))
        region_conn_disconnect(c->line, "the member is silent, or has lost touch with its leader");
    else if (region_now_ms(r) - c->last_seen_ms > SILENCE_MS &&
             !region_conn_has_partial_frame(c->line))
        region_conn_disconnect(c->line, "the member is silent");
}

void remote_regions_tick(struct replication *r)
{
    region_fallback_check_idle(r);
    dial_regions_of(r, region_active_table(r));
    dial_regions_of(r, regions_proposed_table(r->n->machine.regions));
    dial_leader(r, region_federation_id(r) ? replica_leader_id(r->n) : 0);
    for (size_t i = r->remotes.n; i-- > 0;) {
        struct remote_region *x = r->remotes.items[i];
        sample_written(r, x);
        if (is_still_needed(r, x))
            continue;
        r->remotes.items[i] = r->remotes.items[--r->remotes.n];
        remote_close(r, x);
    }
    for (size_t i = 0; i < r->channels.n; i++)
        if (r->channels.items[i]->up)
            check_connection(r, r->channels.items[i]);
}

void remote_regions_close(struct replication *r)
{
    dial_leader(r, 0);
    region_close_fallback_connections(r);
    while (r->remotes.n)
        remote_close(r, r->remotes.items[--r->remotes.n]);
    VEC_CLOSE(&r->remotes, &r->n->alloc);
}

/* ---- for other modules ---- */

int64_t region_ms_since_heartbeat(const struct node *n, struct span name)
{
    const struct replication *r = n->state.region;
    const struct remote_region *x = remote_region_find(r, name);
    return x ? region_now_ms(r) - x->last_seen_ms : 0;
}

int64_t region_staleness_ms(const struct node *n, struct span source_region, uint32_t group)
{
    const struct replication *r = n->state.region;
    const struct region_group_progress *p =
        remote_region_find_replication_progress(remote_region_find(r, source_region), group);
    if (span_equal(source_region, region_own_name(r)))
        return 0;
    return p && p->complete_ms ? region_now_ms(r) - p->complete_ms : REGION_NEVER_MS;
}

int64_t region_round_trip_us(const struct node *n, struct span name)
{
    const struct remote_region *x = remote_region_find(n->state.region, name);
    return x && x->channel.up ? region_conn_round_trip_us(x->channel.line) : -1;
}
