/* Encodes and receives the heartbeats ("beats") between regions. In a heartbeat, a region reports
 * which replication records it has applied. These reports decide whether records may be exchanged
 * with that region, and which tombstones can be dropped. */
#include "core/region/repair/sync_int.h"

enum { BEAT_FORMAT = 1 };

bool sync_can_serve_anti_entropy(const struct region_state *s, uint32_t group)
{
    const struct region_table *t = state_table(s);
    const struct group *g = &s->groups[group];
    if (g->voids || s->table->renewing)
        return false;
    if (regions_local_region_is_joining_group(s->table, group))
        return g->applied.n > 0;
    /* If we have just started to share a prefix, we must first replicate the keys that already
     * existed under it. Until then, other regions must not copy our data. Those keys have no
     * replicated version yet, so anti-entropy would not send their history. */
    for (size_t i = 0; i < t->n_rules; i++)
        if (t->rules[i].group == group && region_must_send_existing_keys(s->table, &t->rules[i]))
            return false;
    return true;
}

void region_encode_heartbeat(const struct region_state *s, struct span to, struct buf *out)
{
    struct buf heads;
    buf_u8(out, BEAT_FORMAT);
    buf_u64(out, s ? s->table->origin : 0);
    buf_u64(out, s ? s->table->proof : 0);
    buf_u8(out, s && auth_enabled(s->auth));
    buf_u8(out, s && s->table->drained);
    buf_open(&heads, out->alloc);
    for (size_t i = 0; s && i < state_table(s)->n_groups; i++) {
        uint32_t group = state_table(s)->groups[i].id;
        if (!region_self_is_in_replication_group(s, group) ||
            !region_is_in_replication_group(state_table(s), to, group))
            continue;
        buf_u8(out, (uint8_t)group);
        buf_u8(out, sync_can_serve_anti_entropy(s, group));
        buf_u8(out, region_is_catching_up(s, group));
        buf_reset(&heads);
        region_encode_positions(s, group, false, &heads);
        buf_sized(out, buf_all(&heads));
    }
    buf_close(&heads);
}

/* ---- peers ---- */

struct sync_peer *sync_peer_find(const struct region_sync *sync, struct span name)
{
    for (size_t i = 0; i < sync->peers.n; i++)
        if (span_equal(name_of(&sync->peers.items[i]->name), name))
            return sync->peers.items[i];
    return NULL;
}

/* Creates a struct sync_peer for each region that is new in the region table. The struct is kept
 * after its region is removed, because status requests still report how many of that region's
 * replication records were lost. */
void sync_add_peers_from_table(struct region_sync *sync)
{
    const struct region_state *s = *sync->state;
    for (size_t i = 0; s && i < state_table(s)->n_regions; i++) {
        struct span name = state_table(s)->regions[i].name;
        if (sync_peer_find(sync, name) || span_equal(name, regions_local_name(s->table)))
            continue;
        struct sync_peer *p = mem_zero(sync->alloc, sizeof(*p));
        region_name_copy_from_span(&p->name, name);
        arena_open_small(&p->arena, sync->alloc);
        p->last_seen_ms = sync->now_ms;
        for (size_t group = 0; group <= REGION_GROUPS_MAX; group++)
            buf_open(&p->groups[group].waiting, sync->alloc);
        VEC_PUSH(&sync->peers, sync->alloc, p);
    }
}

void sync_peers_close(struct region_sync *sync)
{
    for (size_t i = 0; i < sync->peers.n; i++) {
        struct sync_peer *p = sync->peers.items[i];
        for (struct peer_group *g = p->groups; g <= p->groups + REGION_GROUPS_MAX; g++) {
            buf_close(&g->waiting);
            version_vector_close(&g->counted, sync->alloc);
            version_vector_close(&g->first, sync->alloc);
            version_vector_close(&g->wrote, sync->alloc);
        }
        arena_close(&p->arena);
        mem_free(sync->alloc, p, sizeof(*p));
    }
    VEC_CLOSE(&sync->peers, sync->alloc);
}

static bool shares_group(const struct region_sync *y, const struct sync_peer *p, uint32_t group)
{
    const struct region_state *s = *y->state;
    return s && p && group <= REGION_GROUPS_MAX && p->groups[group].received &&
           region_self_is_in_replication_group(s, group) &&
           region_is_in_replication_group(state_table(s), name_of(&p->name), group);
}

bool sync_peer_has_same_region_table(const struct region_sync *sync, const struct sync_peer *p,
                                     uint32_t group)
{
    return shares_group(sync, p, group) && sync->now_ms - p->last_seen_ms <= SYNC_SILENT_MS &&
           p->groups[group].heads.epoch == state_table(*sync->state)->epoch;
}

static int64_t covered_ms(const struct region_sync *y, const struct sync_peer *p, uint32_t group)
{
    const struct peer_group *g = &p->groups[group];
    bool covered = p->timed && shares_group(y, p, group) && !g->forked && !g->comparing &&
                   region_has_applied_version_vector(*y->state, group, &g->heads.applied);
    return covered && p->state_ms > g->covered_ms ? p->state_ms : g->covered_ms;
}

bool sync_is_caught_up_with_peer(const struct region_sync *sync, const struct sync_peer *p,
                                 uint32_t group, int64_t since_ms)
{
    const struct peer_group *g = &p->groups[group];
    int64_t at_ms = covered_ms(sync, p, group);
    return p->timed && sync_peer_has_same_region_table(sync, p, group) && !g->forked &&
           !g->comparing && at_ms && at_ms >= since_ms;
}

/* ---- chain hashes ---- */

bool sync_lookup_chain_hash(const struct region_sync *sync, uint32_t group, uint64_t writer_id,
                            uint64_t record_number, uint64_t *out)
{
    const struct writer_state *row =
        region_find_writer_replication_state(*sync->state, group, writer_id);
    uint64_t applied =
        version_vector_get(region_applied_version_vector(*sync->state, group), writer_id);
    *out = 0;
    if (!row || !record_number)
        return false;
    if (record_number == applied)
        *out = row->chain;
    else if (record_number > applied)
        *out = record_number == row->ahead.number ? row->ahead.chain : 0;
    else if (region_find_chain_hash_at_record(row, record_number))
        *out = region_find_chain_hash_at_record(row, record_number);
    else if (!sync->io.chain(sync->io.context, group, writer_id, record_number, out))
        *out = 0;
    return *out != 0;
}

bool sync_peer_chain_hash_differs_from_local(const struct region_sync *sync, uint32_t group,
                                             uint64_t writer_id, struct history_position tail)
{
    uint64_t chain;
    return tail.chain && sync_lookup_chain_hash(sync, group, writer_id, tail.number, &chain) &&
           chain != tail.chain;
}

/* True if we cannot verify that a peer's copy of a record equals ours, because we no longer have
 * the chain hash up to that record. The record is number `number` of the writer `origin`. A record
 * that all regions have confirmed always counts as verified. */
static bool record_is_unverified(const struct region_sync *y, uint32_t group, uint64_t origin,
                                 uint64_t number)
{
    const struct region_state *s = *y->state;
    uint64_t chain;
    return number > version_vector_get(&s->groups[group].stable, origin) &&
           !sync_lookup_chain_hash(y, group, origin, number, &chain);
}

/* True if a peer's records of the writer `origin` may differ from our copies. `tail` holds the
 * sequence number and chain hash of the peer's last record. That hash is compared with our hash for
 * the same sequence number.
 *
 * We may no longer have that hash. If the writer is this region, the result is then true as a
 * precaution. Our disk may have been rolled back, and no other region could detect that (see
 * BRANCH_UNKNOWN in renew.c). */
static bool may_have_forked(const struct region_sync *y, uint32_t group, uint64_t origin,
                            struct history_position tail)
{
    const struct region_state *s = *y->state;
    return sync_peer_chain_hash_differs_from_local(y, group, origin, tail) ||
           (s->features.disk_rollback && origin == s->table->origin && !s->table->renewing &&
            tail.number < version_vector_get(&s->groups[group].applied, origin) &&
            record_is_unverified(y, group, origin, tail.number));
}

uint64_t sync_find_writer_whose_log_diverged(const struct region_sync *sync, uint32_t group,
                                             const struct replication_positions *positions)
{
    uint64_t origin = 0, own = (*sync->state)->table->origin;
    for (const struct head *h = positions->items;
         h < positions->items + positions->n && origin != own; h++)
        if (may_have_forked(sync, group, h->origin, h->applied) ||
            (h->ahead.number > h->applied.number &&
             may_have_forked(sync, group, h->origin, h->ahead)))
            origin = h->origin;
    return origin;
}

/* ---- receiving beats ---- */

static bool is_copying(const struct region_state *s, const struct sync_peer *p, uint32_t group)
{
    const struct region_table *t = state_table(s);
    for (const struct region_prefix_rule *rule = t->rules; rule < t->rules + t->n_rules; rule++)
        if (rule->group == group && span_equal(rule->founder, name_of(&p->name)) &&
            !region_is_initial_sync_done(s->table, rule))
            return true;
    return false;
}

bool sync_replication_group_has_no_prefixes(const struct region_table *t, uint32_t group)
{
    for (const struct region_prefix_rule *rule = t->rules; rule < t->rules + t->n_rules; rule++)
        if (rule->group == group)
            return false;
    return !t->target.prefix.len || t->target.group != group;
}

/* Remembers the number of the last record that the peer has written. If the peer is later removed
 * from the federation, this number shows how many of its writes were lost.
 *
 * The number is reset to 0 for a replication group that has no prefixes left. Its records no longer
 * matter, because its former prefixes were copied to another group or are no longer shared. */
static void track_written(struct region_sync *y, struct sync_peer *p, uint32_t group)
{
    const struct region_table *t = state_table(*y->state);
    struct peer_group *g = &p->groups[group];
    uint64_t wrote = version_vector_get(&g->heads.applied, p->origin);
    if (region_find_index_by_writer_id(t, p->origin) < 0)
        return;
    if (g->heads.epoch == t->epoch && sync_replication_group_has_no_prefixes(t, group)) {
        version_vector_set(&g->wrote, y->alloc, p->origin, 0);
    } else if (wrote > version_vector_get(&g->wrote, p->origin)) {
        version_vector_set(&g->wrote, y->alloc, p->origin, wrote);
        g->copying_origin = is_copying(*y->state, p, group) ? p->origin : 0;
    }
}

static void receive_group_heads(struct region_sync *y, struct sync_peer *p, struct decoder *in)
{
    uint32_t group = decoder_read_bounded_u8(in, REGION_GROUPS_MAX);
    struct peer_group *g = &p->groups[group];
    g->source = decoder_read_bounded_u8(in, 1);
    g->comparing = decoder_read_bounded_u8(in, 1);
    struct span bytes = decoder_read_length_prefixed(in, INT32_MAX);
    in->bad = in->bad || !group || g->received ||
              !replication_positions_decode(bytes, &p->arena, &g->heads);
    g->received = !in->bad;
    if (g->received && g->first_epoch != g->heads.epoch) {
        g->first_epoch = g->heads.epoch;
        version_vector_copy(&g->first, y->alloc, &g->heads.applied);
    }
    if (!shares_group(y, p, group))
        return;
    uint64_t fork = sync_find_writer_whose_log_diverged(y, group, &g->heads);
    g->forked = fork != 0;
    g->forked_own = fork && fork == (*y->state)->table->origin;
    track_written(y, p, group);
    /* If the peer's disk may have been rolled back, the peer may have lost replication records that
     * it reported as applied, so forget those reports. There are three signs of a rollback: the
     * peer is running anti-entropy, its records differ from ours, or it reports fewer records than
     * before. */
    if (g->comparing || g->forked || !version_vector_dominates(&g->heads.applied, &g->counted)) {
        g->counted_epoch = g->counted.n = 0;
        buf_reset(&g->waiting);
    } else if (!g->waiting.len ||
               region_has_applied_version_vector(*y->state, group, &g->heads.applied)) {
        buf_reset(&g->waiting);
        buf_span(&g->waiting, bytes);
    }
}

enum err region_sync_on_heartbeat(struct region_sync *sync, struct span from, struct span beat,
                                  int64_t now_ms)
{
    sync->now_ms = now_ms;
    sync_add_peers_from_table(sync);
    struct sync_peer *p = sync_peer_find(sync, from);
    if (!p)
        return ERR_OK;
    for (uint32_t group = 0; group <= REGION_GROUPS_MAX; group++) {
        p->groups[group].covered_ms = covered_ms(sync, p, group);
        p->groups[group].received = p->groups[group].forked = p->groups[group].forked_own = false;
    }
    p->timed = false;
    arena_reset(&p->arena);
    struct decoder in = { .rest = arena_copy(&p->arena, beat) };
    if (decoder_read_bounded_u8(&in, BEAT_FORMAT) != BEAT_FORMAT)
        return ERR_CORRUPT;
    p->origin = decoder_read_u64(&in);
    p->proof = decoder_read_u64(&in);
    p->auth = decoder_read_bounded_u8(&in, 1);
    p->drained = decoder_read_bounded_u8(&in, 1);
    while (in.rest.len && !in.bad)
        receive_group_heads(sync, p, &in);
    p->last_seen_ms = now_ms;
    return in.bad ? ERR_CORRUPT : ERR_OK;
}

enum err region_sync_on_relayed_heartbeat(struct region_sync *sync, struct span from,
                                          struct span beat, int64_t now_ms)
{
    struct sync_peer *p = sync_peer_find(sync, from);
    if (!p)
        return ERR_OK;
    int64_t last_seen_ms = p->last_seen_ms;
    enum err err = region_sync_on_heartbeat(sync, from, beat, now_ms);
    p->last_seen_ms = last_seen_ms;
    return err;
}

void region_sync_set_time_of_peer_heartbeat(struct region_sync *sync, struct span region,
                                            int64_t peer_state_as_of_ms)
{
    struct sync_peer *p = sync_peer_find(sync, region);
    if (!p)
        return;
    p->timed = true;
    p->state_ms = peer_state_as_of_ms;
}

/* ---- streams ---- */

bool region_sync_may_send_records_to(const struct region_sync *sync, struct span region,
                                     uint32_t group)
{
    const struct sync_peer *p = sync_peer_find(sync, region);
    return shares_group(sync, p, group) && !p->groups[group].forked;
}

/* True if we may accept replication records from the peer region.
 *
 * We refuse them if the peer's heartbeat suggests that our disk was rolled back. For example, the
 * heartbeat may say that every region, including ours, has confirmed a record that we do not have.
 * After a rollback we may be missing deletions, and the other regions may already have dropped the
 * tombstones for them. */
bool region_sync_may_accept_records_from(const struct region_sync *sync, struct span region,
                                         uint32_t group)
{
    const struct region_state *s = *sync->state;
    if (!region_sync_may_send_records_to(sync, region, group) || !region_may_apply_remote(s, group))
        return false;
    const struct replication_positions *h = &sync_peer_find(sync, region)->groups[group].heads;
    uint64_t own = s->table->origin;
    return region_has_applied_version_vector(s, group, &h->stable) &&
           version_vector_get(&h->applied, own) <=
               version_vector_get(&s->groups[group].applied, own);
}

void region_sync_mark_peer_log_unavailable(struct region_sync *sync, struct span region,
                                           uint32_t group)
{
    struct sync_peer *p = sync_peer_find(sync, region);
    if (shares_group(sync, p, group))
        p->groups[group].gone = true;
}

void region_sync_set_rtt(struct region_sync *sync, struct span region, int64_t rtt_ms)
{
    struct sync_peer *p = sync_peer_find(sync, region);
    if (p)
        p->rtt_ms = rtt_ms;
}

struct region_peer_status region_sync_get_peer_status(const struct region_sync *sync,
                                                      struct span region)
{
    const struct region_state *s = *sync->state;
    const struct sync_peer *p = sync_peer_find(sync, region);
    if (!p || !s)
        return (struct region_peer_status){ 0 };
    struct region_peer_status out = { .clock_ahead = p->clock_ahead,
                                      .auth = p->auth,
                                      .drained = p->drained,
                                      .other_seal = p->proof && s->table->proof &&
                                                    p->proof != s->table->proof };
    for (size_t group = 1; group <= REGION_GROUPS_MAX; group++) {
        out.forked = out.forked || p->groups[group].forked;
        out.differs = out.differs || (p->groups[group].differs && p->groups[group].received);
    }
    for (size_t i = 0; i < state_table(s)->n_ended; i++) {
        const struct region_retired_writer *e = &state_table(s)->ended[i];
        uint64_t wrote = version_vector_get(&p->groups[e->group].wrote, e->origin);
        /* Do not count records that were discarded because histories had diverged (e->rewinds).
         * Those writes are not lost, because their region has sent them again under a new writer
         * id. */
        if (e->rewinds || wrote <= e->last)
            continue;
        out.counts_copies |= p->groups[e->group].copying_origin == e->origin;
        if (e->why <= REGION_END_EXPELLED)
            out.left_behind += wrote - e->last;
        else
            out.lost += wrote - e->last;
    }
    return out;
}

/* ---- the stable vector: records that every region has ---- */

/* True if we cannot verify that a peer's records are identical to ours. `theirs` is the peer's
 * version vector. For each writer on which the peer is behind us, we need our chain hash at the
 * peer's last record, and we may have dropped that hash.
 *
 * The stable vector must not advance to an unverified record, because anti-entropy assumes that
 * stable records are identical in all regions. */
static bool has_unverified_position(const struct region_sync *y, uint32_t group,
                                    const struct version_vector *theirs)
{
    const struct group *g = &(*y->state)->groups[group];
    for (size_t i = 0; i < theirs->n; i++) {
        struct region_record_id dot = theirs->items[i];
        if (dot.number < version_vector_get(&g->applied, dot.origin) &&
            record_is_unverified(y, group, dot.origin, dot.number))
            return true;
    }
    return false;
}

static void raise_to(struct version_vector *v, struct alloc *alloc, const struct version_vector *to)
{
    for (size_t i = 0; i < to->n; i++)
        if (version_vector_get(v, to->items[i].origin) < to->items[i].number)
            version_vector_set(v, alloc, to->items[i].origin, to->items[i].number);
}

static void lower_to(struct version_vector *v, struct alloc *alloc, const struct version_vector *to)
{
    for (size_t i = v->n; i-- > 0;) {
        uint64_t limit = version_vector_get(to, v->items[i].origin);
        if (limit < v->items[i].number)
            version_vector_set(v, alloc, v->items[i].origin, limit);
    }
}

/* Updates g->counted, the version vector that says which writes the peer region has applied. It
 * decides which tombstones can be dropped.
 *
 * A new vector from the peer's heartbeat is first kept in g->waiting. It is copied to g->counted
 * only when this region has applied all of those writes too. Otherwise we could drop a tombstone
 * while one of the writes is still on its way here, and that write could bring the deleted key
 * back. */
static void count_pending_heads(struct region_sync *y, struct peer_group *g, uint32_t group)
{
    const struct region_state *s = *y->state;
    struct arena arena;
    struct replication_positions h;
    arena_open_small(&arena, y->alloc);
    bool good = replication_positions_decode(buf_all(&g->waiting), &arena, &h) &&
                h.epoch == state_table(s)->epoch;
    bool arrived = good && region_has_applied_version_vector(s, group, &h.applied);
    if (arrived && !sync_find_writer_whose_log_diverged(y, group, &h) &&
        !has_unverified_position(y, group, &h.applied)) {
        version_vector_copy(&g->counted, y->alloc, &h.applied);
        g->counted_epoch = h.epoch;
        if (group == AUTH_GROUP)
            raise_to(&y->enforced, y->alloc, &h.stable);
    }
    if (!good || arrived || !version_vector_dominates(&g->heads.applied, &h.applied))
        buf_reset(&g->waiting);
    arena_close(&arena);
}

/* Lowers each item of the version vector `v` to what every other region of the group has applied.
 * Returns false if some region has not reported its progress since the region table last
 * changed. */
static bool lower_to_peer_minimum(struct region_sync *y, uint32_t group, struct version_vector *v)
{
    const struct region_table *t = state_table(*y->state);
    bool all = true;
    for (size_t i = 0; i < y->peers.n; i++) {
        struct peer_group *g = &y->peers.items[i]->groups[group];
        if (!region_is_in_replication_group(t, name_of(&y->peers.items[i]->name), group))
            continue;
        if (g->received && g->waiting.len)
            count_pending_heads(y, g, group);
        all = all && g->counted_epoch == t->epoch;
        lower_to(v, y->alloc, &g->counted);
    }
    /* `v` will become the stable vector, and the revocation markers that it covers can then be
     * dropped. After a forced move of the home region, we must keep the markers that the home has
     * not enforced yet, in case this region becomes the home. So lower `v` to y->enforced, which
     * covers the enforced ones.
     *
     * Do not lower it if all markers are already enforced. y->enforced advances only while there is
     * a home region, so `v` could otherwise stay low forever. */
    if (group == AUTH_GROUP && !revocation_is_enforced_by_local_region(*y->state) &&
        regions_get_key_version_range_index((*y->state)->table, REGION_OWN_RULE) &&
        !version_vector_dominates(&(*y->state)->groups[group].stable, v) &&
        revocation_is_home_enforcement_pending(*y->state, &y->enforced))
        lower_to(v, y->alloc, &y->enforced);
    return all;
}

void region_sync_propose_stable(struct region_sync *sync, uint32_t group)
{
    const struct region_state *s = *sync->state;
    const struct group *g = &s->groups[group];
    struct version_vector v = { 0 };
    if (!region_self_is_in_replication_group(s, group) || region_is_catching_up(s, group) ||
        anti_entropy_repair_group(sync) == group)
        return;
    version_vector_copy(&v, sync->alloc, &g->applied);
    if (lower_to_peer_minimum(sync, group, &v) &&
        (g->unswept || !version_vector_dominates(&g->stable, &v))) {
        version_vector_encode(&v, sync_get_scratch_buffer(sync));
        region_sync_propose_raft_command(sync,
                                         (struct region_command){ .kind = REGION_DO_STABLE,
                                                                  .group = group,
                                                                  .number = s->table->version,
                                                                  .bytes = buf_all(&sync->bytes) });
    }
    version_vector_close(&v, sync->alloc);
}
