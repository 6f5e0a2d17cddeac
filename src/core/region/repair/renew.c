/* A region numbers its replicated writes under a writer id (origin), and needs a new id after
 * events such as a restore or a disk rollback. This file runs on the leader. It detects that a new
 * id is needed, and decides which write is the last under the old one. origin.c applies the
 * resulting Raft commands.
 *
 * After a disk rollback, a home's new writes get new versions, so an If-Match with a reused version
 * fails. Drafts lose their approvals, and drafts and rollouts that are based on a renumbered value
 * must be recreated. Reused IDs are not repaired.
 *
 * A region also assumes a rollback if it cannot verify its own history: another region is further
 * behind than the remembered chain hashes reach, and the leader's outbox lacks those records. */
#include "core/region/repair/sync_int.h"

static bool detect_own_fork(struct region_sync *y, struct peer_group *g, uint32_t group)
{
    const struct region_state *s = *y->state;
    uint64_t own = s->table->origin, has = 0;
    for (size_t i = 0; i < g->heads.n; i++)
        if (g->heads.items[i].origin == own)
            has = g->heads.items[i].ahead.number;
    g->forked_own =
        g->forked_own && sync_find_writer_whose_log_diverged(y, group, &g->heads) == own;
    if (!g->forked_own && has <= version_vector_get(&s->groups[group].applied, own))
        return false;
    region_sync_propose_raft_command(y, (struct region_command){ .kind = REGION_DO_FORKED,
                                                                 .flag = g->forked_own,
                                                                 .group = group,
                                                                 .origin = own,
                                                                 .number = has });
    return true;
}

bool region_sync_peer_is_ahead(const struct region_sync *sync, struct span region)
{
    const struct region_state *s = *sync->state;
    const struct sync_peer *p = sync_peer_find(sync, region);
    for (uint32_t group = 1; s && p && group <= REGION_GROUPS_MAX; group++)
        if (p->groups[group].received && region_self_is_in_replication_group(s, group) &&
            version_vector_get(&p->groups[group].heads.applied, s->table->origin) >
                version_vector_get(&s->groups[group].applied, s->table->origin))
            return true;
    return false;
}

bool region_detect_diverged_history(struct region_sync *sync)
{
    const struct region_state *s = *sync->state;
    const struct region_table *t = state_table(s);
    if (s->table->renewing)
        return false;
    for (size_t i = 0; i < sync->peers.n; i++)
        for (size_t j = 0; j < t->n_groups; j++) {
            struct sync_peer *p = sync->peers.items[i];
            uint32_t group = t->groups[j].id;
            if (p->groups[group].received && region_self_is_in_replication_group(s, group) &&
                detect_own_fork(sync, &p->groups[group], group))
                return true;
        }
    for (const struct region_retired_writer *e = t->ended; e < t->ended + t->n_ended; e++) {
        uint64_t chain = region_applied_chain_hash(s, e->group, e->origin);
        if (region_self_is_in_replication_group(s, e->group) &&
            sync_peer_chain_hash_differs_from_local(
                sync, e->group, e->origin, (struct history_position){ e->last, e->chain })) {
            region_sync_propose_raft_command(sync,
                                             (struct region_command){ .kind = REGION_DO_FORKED,
                                                                      .group = e->group,
                                                                      .origin = e->origin,
                                                                      .chain = chain });
            return true;
        }
    }
    return false;
}

static bool end_is_verified(const struct region_sync *y, const struct region_retired_writer *e)
{
    const struct region_state *s = *y->state;
    uint64_t chain;
    if (e->last <= version_vector_get(region_get_stable_version_vector(s, e->group), e->origin))
        return true;
    /* We lack the final records of the retired writer id e->origin. If the id belongs to another
     * region, that is harmless, because the records will arrive later. If the id is ours, our
     * history could still diverge: until we adopt the new region table, we may write new records
     * that reuse the missing sequence numbers. */
    if (e->last > version_vector_get(region_applied_version_vector(s, e->group), e->origin))
        return e->origin != s->table->origin;
    return sync_lookup_chain_hash(y, e->group, e->origin, e->last, &chain) && chain == e->chain;
}

uint64_t region_sync_find_diverged(const struct region_sync *sync, struct span gossip)
{
    struct region_table t, next;
    struct arena arena;
    uint64_t groups = 0;
    arena_open_small(&arena, sync->alloc);
    if (*sync->state && regions_gossip_decode_tables(gossip, &arena, &t, &next))
        for (size_t i = 0; i < t.n_ended; i++)
            if (!end_is_verified(sync, &t.ended[i]))
                groups |= UINT64_C(1) << t.ended[i].group;
    arena_close(&arena);
    return groups;
}

bool region_table_would_resurrect(const struct region_sync *sync, struct span gossip)
{
    const struct region_state *s = *sync->state;
    struct region_table t, next;
    struct arena arena;
    bool loses = false;
    arena_open_small(&arena, sync->alloc);
    bool readable = s && regions_gossip_decode_tables(gossip, &arena, &t, &next);
    for (size_t i = 0; readable && !loses && i < s->rows.n; i++) {
        const struct writer_state *row = &s->rows.items[i];
        const struct region_retired_writer *e =
            region_find_retired_writer_id(&t, row->group, row->origin);
        /* This check looks for deleted keys that could reappear. That cannot happen in a
         * replication group without prefixes. So skip the group if it has none in both our region
         * table and the received one. */
        if (e && sync_replication_group_has_no_prefixes(&t, row->group) &&
            sync_replication_group_has_no_prefixes(state_table(s), row->group))
            continue;
        loses = !row->fate && region_find_index_by_writer_id(&t, row->origin) < 0 &&
                row->forgotten > (e ? e->last : 0);
    }
    arena_close(&arena);
    return loses;
}

/* Proposes that this region start writing its replication records under a new id, as it must after
 * a restore or a disk rollback. b->endings says where the records of the old id end. */
static void propose_origin(struct region_sync *y, const struct bisection *b)
{
    const struct region_state *s = *y->state;
    struct region_command c = { .kind = REGION_DO_ORIGIN, .number = b->version };
    if (s->table->renewing == REGION_END_RESTAMPED) {
        enum restamp_step step = clock_correction_decide_next_step(y, b->endings, &c.chain);
        if (step == RESTAMP_CANCEL)
            region_sync_propose_raft_command(
                y,
                (struct region_command){ .kind = REGION_DO_CANCEL_RESTAMP, .number = b->version });
        if (step != RESTAMP_SWITCH)
            return;
        c.origin = y->restamp.hlc;
    }
    region_encode_final_positions_of_writer(s, b->endings, sync_get_scratch_buffer(y));
    c.bytes = buf_all(&y->bytes);
    region_sync_propose_raft_command(y, c);
}

/* ---- choosing which of two diverged histories survives ---- */

static struct history_position own_tail(const struct region_sync *y, uint32_t group)
{
    const struct region_state *s = *y->state;
    return (
        struct history_position){ version_vector_get(&s->groups[group].applied, s->table->origin),
                                  region_applied_chain_hash(s, group, s->table->origin) };
}

/* The result of comparing two copies of this region's replication records: ours and another
 * region's. BRANCH_OURS means that they match, and BRANCH_OTHER that they differ. BRANCH_UNKNOWN
 * means that a fork was detected, but we no longer have the chain hash that is needed to compare
 * them. */
enum branch { BRANCH_OURS, BRANCH_OTHER, BRANCH_UNKNOWN };

static enum branch branch_of(const struct region_sync *y, const struct report *r)
{
    const struct region_state *s = *y->state;
    uint64_t origin = s->table->origin, chain;
    if (r->tail.number > own_tail(y, r->group).number ||
        sync_peer_chain_hash_differs_from_local(y, r->group, origin, r->tail))
        return BRANCH_OTHER;
    bool unknown = s->table->renewing == REGION_END_FORKED &&
                   r->tail.number > version_vector_get(&s->groups[r->group].stable, origin) &&
                   !sync_lookup_chain_hash(y, r->group, origin, r->tail.number, &chain);
    return unknown ? BRANCH_UNKNOWN : BRANCH_OURS;
}

static const struct report *furthest_report(const struct region_sync *y, uint32_t group,
                                            enum branch branch)
{
    const struct regions *t = (*y->state)->table;
    const struct report *best = NULL;
    for (size_t i = 0; i < t->reports.n; i++) {
        const struct report *r = &t->reports.items[i];
        if (r->group == group && branch_of(y, r) == branch &&
            (!best || r->tail.number > best->tail.number))
            best = r;
    }
    return best;
}

/* Picks the next region to query in the search for the point where our history forked. Only one
 * branch of the forked history survives, and the region must have that branch. It does if the last
 * record that it has reported is also the last record of that branch.
 *
 * Candidates are tried from index `from` of regions.reports on. Returns false if none is left. */
static bool query_next_region(struct region_sync *y, struct bisection *b, size_t from)
{
    const struct regions *t = (*y->state)->table;
    struct history_position last = b->endings[b->group].last;
    for (b->report = from; b->report < t->reports.n; b->report++) {
        const struct report *r = &t->reports.items[b->report];
        if (r->group == b->group && r->tail.number == last.number && r->tail.chain == last.chain) {
            b->low = b->common;
            sync_abandon_request_and_set_peer(
                y, sync_peer_find(y, t->next.table.regions[r->place].name));
            return true;
        }
    }
    return false;
}

/* Starts a binary search, in one replication group, for the point at which our history forked. From
 * that point on, the records that we have under our writer id differ from those that the other
 * regions received from us.
 *
 * Their version of those records is kept, and ours is discarded. That loses less data than the
 * reverse: we can send our discarded writes again, but the other regions could not resend theirs,
 * because a region can resend only its own writes. */
static void begin_group(struct region_sync *y, struct bisection *b)
{
    const struct regions *t = (*y->state)->table;
    const struct report *other = furthest_report(y, b->group, BRANCH_OTHER);
    if (!other)
        other = furthest_report(y, b->group, BRANCH_UNKNOWN);
    struct history_position mine = own_tail(y, b->group), *last = &b->endings[b->group].last;
    *last = other ? other->tail : mine;
    if (!other && t->renewing == REGION_END_RESTAMPED) {
        const struct report *taken = furthest_report(y, b->group, BRANCH_OURS);
        *last = taken ? taken->tail : (struct history_position){ 0 };
    }
    b->high = last->number < mine.number ? last->number : mine.number;
    b->low = b->common = other ? 0 : b->high;
    b->begun = true;
    b->diverged = false;
    sync_abandon_request_and_set_peer(y, NULL);
    if (other)
        query_next_region(y, b, 0);
}

static void end_group(struct region_sync *y, struct bisection *b)
{
    const struct regions *t = (*y->state)->table;
    struct writer_final_position *e = &b->endings[b->group];
    e->common = (struct history_position){ b->common, e->last.chain };
    e->uncertain = b->high > b->common ? b->high : 0;
    /* Any nonzero e->uncertain keeps the replication group marked as holding discarded writes.
     * After a fork, the group of users and roles needs that mark, because its discarded writes are
     * not resent (reissue.c).
     *
     * As a side effect, the discarded records with numbers up to e->uncertain become conflicts. So
     * use the smallest nonzero value, 1. */
    if (!e->uncertain && b->group == AUTH_GROUP && t->renewing == REGION_END_FORKED &&
        regions_all_confirmed_version(t))
        e->uncertain = 1;
    if (b->common != e->last.number)
        sync_lookup_chain_hash(y, b->group, t->origin, b->common, &e->common.chain);
    if (own_tail(y, b->group).number > b->common)
        e->rewinds =
            UINT32_C(1) << region_find_index_by_name(&t->next.table, regions_local_name(t));
    bool unknown_survives = !furthest_report(y, b->group, BRANCH_OTHER);
    for (size_t i = 0; i < t->reports.n; i++) {
        const struct report *r = &t->reports.items[i];
        if (r->group != b->group || r->tail.number <= b->common)
            continue;
        enum branch branch = branch_of(y, r);
        if (branch == BRANCH_OURS || (branch == BRANCH_UNKNOWN && !unknown_survives))
            e->rewinds |= UINT32_C(1) << r->place;
    }
    b->group++;
    b->begun = false;
}

/* Returns the next record number to compare in the binary search for the point where two histories
 * diverge. The highest number is compared first, which ends the search at once if nothing was
 * written after the disk rollback. */
static uint64_t next_probe(const struct bisection *b, uint64_t serial)
{
    return serial == 1 ? b->high : b->low + (b->high - b->low + 1) / 2;
}

/* Runs one step of the binary search for the last record on which this region and a peer agree. The
 * step compares the two regions' chain hashes at one record. If either region has dropped that
 * hash, the search moves on to later records, whose hashes are more likely to exist.
 *
 * After a restore from a backup, there is little to compare: we have only the hash of the backup's
 * last record. We then assume that the peer agrees with the whole backup, unless it reports a
 * different hash for that record. */
static void narrow_bisection(struct region_sync *y, struct bisection *b)
{
    const struct region_state *s = *y->state;
    uint64_t number = next_probe(b, y->exchange.serial), theirs = decoder_read_u64(&y->exchange.in),
             ours;
    uint64_t stable = version_vector_get(&s->groups[b->group].stable, s->table->origin);
    bool known = sync_lookup_chain_hash(y, b->group, s->table->origin, number, &ours) && theirs;
    if (known && ours != theirs) {
        b->high = number - 1;
        b->diverged = true;
        return;
    }
    b->low = number;
    if (known || number <= stable || (s->table->renewing == REGION_END_RESTORED && !b->diverged))
        b->common = number;
    else if (stable > b->common)
        b->common = stable;
}

static void bisect(struct region_sync *y, struct bisection *b)
{
    struct exchange *x = &y->exchange;
    while (b->group <= REGION_GROUPS_MAX) {
        if (!b->begun)
            begin_group(y, b);
        if (x->answered == MESSAGE_CHAIN)
            narrow_bisection(y, b);
        if (b->low == b->high) {
            if (b->common == b->high || !query_next_region(y, b, b->report + 1))
                end_group(y, b);
            continue;
        }
        if (!x->peer || (x->answered && x->answered != MESSAGE_CHAIN))
            break;
        struct buf *q = sync_begin_request_to_peer(y, MESSAGE_CHAIN);
        buf_u8(q, (uint8_t)b->group);
        buf_u64(q, (*y->state)->table->origin);
        buf_varint(q, next_probe(b, x->serial));
        sync_send_request_to_peer(y);
        return;
    }
    if (b->group > REGION_GROUPS_MAX)
        propose_origin(y, b);
    b->version = 0;
    y->duty_ms = y->now_ms + SYNC_RETRY_MS;
}

bool region_continue_switch_to_new_writer_id(struct region_sync *sync)
{
    const struct regions *t = (*sync->state)->table;
    struct bisection *b = &sync->bisection;
    anti_entropy_close(sync);
    if (t->reissuing)
        return region_continue_rereplicating_entries(sync);
    region_stop_rereplicating_entries(sync);
    if (!regions_proposed_table(t))
        sync_propose_region_table_change(sync,
                                         (struct region_change){ .kind = REGION_CHANGE_RENEW });
    if (!region_writer_id_is_acked(t) || sync->exchange.waits || sync->now_ms < sync->duty_ms)
        return false;
    if (b->version != t->version)
        *b = (struct bisection){ .version = t->version, .group = 1 };
    bisect(sync, b);
    return false;
}
