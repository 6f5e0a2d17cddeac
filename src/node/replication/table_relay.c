/* Relays region table gossip and replication progress reports (beats) between two regions whose
 * direct link is down.
 *
 * A frame goes from the sending region's leader to a third region, then to a member of the
 * receiving region, and on to that member's leader. Nothing is acknowledged, because gossip
 * tolerates loss and delay. Of the gossip, only proposed table changes and their confirmations are
 * relayed. A table that has taken effect needs no relay, because the third region sends it in its
 * own gossip. */
#include "node/replication/replication_int.h"

static bool can_relay(const struct remote_region *x)
{
    return x && x->channel.current && x->channel.version >= REGION_PROTOCOL_VERSION_TABLE_RELAY;
}

static void send_to(struct replication *r, struct remote_region *x,
                    const struct region_frame_table_relay *f)
{
    if (can_relay(x) && region_conn_queued_bytes(x->channel.line) < PEER_QUEUE_BYTES_MAX)
        region_channel_send_frame(
            r, &x->channel, &(struct region_frame){ REGION_FRAME_TABLE_RELAY, .table_relay = *f });
}

void region_relay_gossip(struct replication *r)
{
    if (!r->term || region_partition_drill_is_active(r) ||
        region_get_local_member_staleness_ms(r->n) > REGION_AWAY_MS)
        return;
    for (size_t i = 0; i < r->remotes.n; i++) {
        const struct remote_region *x = r->remotes.items[i];
        struct remote_region *via =
            remote_region_is_alive(r, x) ? NULL : region_find_nearest_relay_region(r, x->name, 0);
        if (!via)
            continue;
        buf_reset(&r->scratch);
        regions_gossip_encode(r->n->machine.regions, x->name, &r->scratch);
        size_t len = r->scratch.len;
        region_encode_heartbeat(r->n->machine.region, x->name, &r->scratch);
        send_to(r, via,
                &(struct region_frame_table_relay){ region_own_name(r), x->name, r->state,
                                                    span_of(r->scratch.data, len),
                                                    span_from(buf_all(&r->scratch), len) });
    }
}

static void receive(struct replication *r, const struct region_frame_table_relay *f)
{
    const struct regions *regions = r->n->machine.regions;
    struct remote_region *x = remote_region_find(r, f->from);
    struct region_table now, next;
    bool is_new;
    if (!x || remote_region_is_alive(r, x) ||
        !regions_gossip_decode_tables(f->gossip, &r->n->turn, &now, &next) ||
        now.epoch != region_active_table(r)->epoch ||
        region_find_index_by_writer_id(&now, regions_local_writer_id(regions)) < 0 ||
        regions_gossip_validate(regions, f->gossip, &r->n->turn, &is_new) != ERR_OK ||
        region_sync_on_relayed_heartbeat(r->sync, x->name, f->beat, region_now_ms(r)) != ERR_OK)
        return;
    x->relayed_ms = region_now_ms(r);
    x->epoch = now.epoch;
    x->state = f->state;
    struct region_command gossip = { .kind = REGION_DO_GOSSIP, .bytes = f->gossip };
    /* The result is ignored: if the proposal fails, the next frame brings the same gossip again. */
    if (is_new)
        region_propose_with_fingerprint(r, gossip, region_federation_id(r), NULL);
}

void region_on_relayed_gossip_frame(struct replication *r, const struct region_channel *c,
                                    const struct region_frame_table_relay *f)
{
    if (!region_active_table(r) || !c->current || !region_channel_is_trusted(r, c) ||
        region_partition_drill_is_active(r))
        return;
    bool arrived = span_equal(f->to, region_own_name(r));
    if (arrived && r->term)
        receive(r, f);
    else if (arrived && !c->member)
        send_to(r, r->leader, f);
    else if (!c->member && span_is(f->from, c->name))
        send_to(r, remote_region_find(r, f->to), f);
}

bool region_has_route(const struct replication *r, const struct remote_region *remote)
{
    if (!remote || remote_region_is_alive(r, remote))
        return remote != NULL;
    /* A follower gets here only in a dry run. Only the leader receives relayed frames, so a
     * follower cannot know whether they are arriving. It just checks that some third region could
     * act as a relay. */
    if (!r->term)
        return can_relay(region_find_nearest_relay_region(r, remote->name, 0));
    return remote->relayed_ms && region_now_ms(r) - remote->relayed_ms <= REGION_AWAY_MS;
}

static bool is_listed(const struct region_change *c, struct span name)
{
    for (size_t i = 0; i < c->n_names; i++)
        if (span_equal(c->names[i], name))
            return true;
    return !c->n_names;
}

bool region_is_reachable_for_table_change(const struct replication *r,
                                          const struct remote_region *remote,
                                          const struct region_change *c)
{
    const struct region_table *t = region_active_table(r);
    if (remote_region_is_alive(r, remote) || !region_has_route(r, remote) || !c->prefix.len)
        return region_has_route(r, remote);
    const struct region_prefix_rule *rule = region_get_prefix_rule(t, c->prefix);
    uint32_t groups = 0;
    if (rule && region_is_in_replication_group(t, remote->name, rule->group))
        groups = UINT32_C(1) << (region_group_find(t, rule->group) - t->groups);
    const struct remote_region *via = region_find_nearest_relay_region(r, remote->name, groups);
    return via && (is_listed(c, via->name) || !is_listed(c, remote->name));
}
