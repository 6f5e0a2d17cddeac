/* Gives new timestamps to the writes that this region made while its clock was ahead (a "restamp").
 *
 * The true times of these writes are unknown, so they must not win over concurrent writes of other
 * regions. They therefore get the lowest timestamps that are safe:
 *
 * 1. The region stops writing. Its leader determines the "floor", an upper bound for the timestamps
 *    of all valid writes that the region had seen.
 * 2. The region applies everything that the others have written so far, so that any write still to
 *    come is above the floor. A write that loses to one of ours is saved (hidden.c). If the region
 *    cannot catch up, the restamp is cancelled, because step 3 could override a missing write.
 * 3. Our writes are replicated again in their original order, with timestamps just above the floor.
 *    A write that had won only because of its wrong timestamp becomes a conflict instead.
 *
 * The history keeps the wrong times, and the policy first-writer still compares those. A session
 * that had seen the original writes gets session_lost once. */
#include "core/region/repair/sync_int.h"

/* ---- the floor ---- */

/* True if some other region has reported, in its last heartbeat, that it has applied the
 * replication record `dot`. The same heartbeat gives the highest timestamp that the region has
 * seen, which is then an upper limit for the record's timestamp. */
static bool is_reported(const struct region_sync *y, uint32_t group, struct region_record_id dot)
{
    for (size_t i = 0; i < y->peers.n; i++) {
        const struct peer_group *g = &y->peers.items[i]->groups[group];
        if (g->received && version_vector_get(&g->heads.applied, dot.origin) >= dot.number)
            return true;
    }
    return false;
}

uint64_t region_sync_max_replicated_hlc(const struct region_sync *sync)
{
    const struct region_state *s = *sync->state;
    uint64_t floor = 0;
    for (size_t i = 0; i < sync->peers.n; i++)
        for (uint32_t group = 1; group <= REGION_GROUPS_MAX; group++) {
            const struct sync_peer *p = sync->peers.items[i];
            if (p->groups[group].received && p->groups[group].heads.last_hlc > floor &&
                region_is_in_replication_group(state_table(s), name_of(&p->name), group))
                floor = p->groups[group].heads.last_hlc;
        }
    return floor;
}

/* True if this region has applied all replication records that the peer region `p` had at
 * `since_ms`.
 *
 * We do not require that the peer has finished catching up itself, because waiting for that could
 * deadlock. The peer may need to copy data from this region, and refuses to do so while this
 * region's timestamps are in the future. */
static bool has_records_of(const struct region_sync *y, const struct sync_peer *p, uint32_t group,
                           int64_t since_ms)
{
    const struct peer_group *g = &p->groups[group];
    if (!g->comparing)
        return sync_is_caught_up_with_peer(y, p, group, since_ms);
    return p->timed && p->state_ms >= since_ms && !g->forked &&
           sync_peer_has_same_region_table(y, p, group) &&
           region_has_applied_version_vector(*y->state, group, &g->heads.applied);
}

/* True if we have applied everything that the other regions had at `since_ms`. */
static bool is_caught_up(const struct region_sync *y, int64_t since_ms)
{
    const struct region_state *s = *y->state;
    for (size_t i = 0; i < y->peers.n; i++)
        for (uint32_t group = 1; group <= REGION_GROUPS_MAX; group++)
            if (region_self_is_in_replication_group(s, group) &&
                region_is_in_replication_group(state_table(s), name_of(&y->peers.items[i]->name),
                                               group) &&
                !has_records_of(y, y->peers.items[i], group, since_ms))
                return false;
    return true;
}

static bool is_shared_with_a_peer(const struct region_sync *y, uint32_t group)
{
    const struct region_state *s = *y->state;
    for (size_t i = 0; i < y->peers.n; i++)
        if (region_is_in_replication_group(state_table(s), name_of(&y->peers.items[i]->name),
                                           group))
            return region_self_is_in_replication_group(s, group);
    return false;
}

/* True if `origin` is another region's current writer id, and that region is not catching up. A
 * region that is catching up may have lost some of its own writes. */
static bool is_intact_writer(const struct region_sync *y, uint32_t group, uint64_t origin)
{
    const struct region_table *t = state_table(*y->state);
    int at = region_find_index_by_writer_id(t, origin);
    const struct sync_peer *p = at < 0 ? NULL : sync_peer_find(y, t->regions[at].name);
    return p && !p->groups[group].comparing;
}

/* A clock correction needs an upper bound for all valid timestamps. Returns true if the highest
 * timestamp in the peers' heartbeats is such a bound. It is one if the peers have seen all the
 * records that we keep: each record must be reported as applied in some peer's heartbeat.
 * - `endings` gives, for each replication group, the last of our own records that we keep.
 * - `fresh` means that every peer has sent a heartbeat since we stopped writing. The peers' own
 *   records then need no check.
 *
 * Groups that only we store are skipped, because no other region can report or write their
 * records. */
static bool floor_is_complete(const struct region_sync *y,
                              const struct writer_final_position *endings, bool fresh)
{
    const struct region_state *s = *y->state;
    for (uint32_t group = 1; group <= REGION_GROUPS_MAX; group++) {
        const struct version_vector *applied = &s->groups[group].applied;
        for (size_t i = 0; is_shared_with_a_peer(y, group) && i < applied->n; i++) {
            struct region_record_id dot = applied->items[i];
            if (dot.origin == s->table->origin)
                dot.number = endings[group].last.number;
            else if (fresh && is_intact_writer(y, group, dot.origin))
                continue;
            if (dot.number && !is_reported(y, group, dot))
                return false;
        }
    }
    return true;
}

enum restamp_step
clock_correction_decide_next_step(struct region_sync *sync,
                                  const struct writer_final_position *last_record_by_group,
                                  uint64_t *valid_hlc)
{
    /* How long a clock correction waits for missing records of other regions. The wait must be
     * limited, because some records can arrive only through anti-entropy, which does not run during
     * the correction. */
    enum { PATIENCE_MS = 10000 };
    const struct region_state *s = *sync->state;
    struct restamp *r = &sync->restamp;
    if (r->version != s->table->version) {
        r->version = s->table->version;
        r->since_ms = sync->now_ms;
        r->hlc = 0;
    }
    *valid_hlc = region_sync_max_replicated_hlc(sync);
    if (!r->hlc && floor_is_complete(sync, last_record_by_group, is_caught_up(sync, r->since_ms))) {
        r->hlc = *valid_hlc > state_table(s)->cut ? *valid_hlc : state_table(s)->cut;
        r->since_ms = sync->now_ms;
    }
    if (!r->hlc)
        *valid_hlc = s->last_hlc;
    if (r->hlc && (!s->features.clock_correction || is_caught_up(sync, r->since_ms)))
        return RESTAMP_SWITCH;
    if (sync->now_ms - r->since_ms <= PATIENCE_MS)
        return RESTAMP_WAIT;
    return s->features.cancels_clock_correction ? RESTAMP_CANCEL : RESTAMP_SWITCH;
}

/* ---- the queue of writes, oldest first ---- */

struct queued_write {
    struct tree_node node;
    uint64_t hlc;
    /* True if the write is a marker that records a revocation of access (revocation.c). Among
     * writes with the same timestamp, markers sort first, as they did in the original replication
     * record. */
    bool is_marker;
    uint8_t space;
    size_t key_len;
    uint8_t key[];
};

static int compare_writes(const void *key, const struct tree_node *node)
{
    const struct queued_write *a = key, *b = (const void *)node;
    if (a->hlc != b->hlc)
        return a->hlc < b->hlc ? -1 : 1;
    if (a->is_marker != b->is_marker)
        return a->is_marker ? -1 : 1;
    if (a->space != b->space)
        return a->space - b->space;
    return span_compare(span_of(a->key, a->key_len), span_of(b->key, b->key_len));
}

static void free_write(struct tree_node *node, void *alloc)
{
    struct queued_write *w = (void *)node;
    mem_free(alloc, w, sizeof(*w) + w->key_len);
}

void clock_correction_enqueue_entry(struct region_sync *sync, const struct region_entry *e)
{
    static const struct tree_type type = { compare_writes, NULL };
    struct queued_write *w = mem_alloc(sync->alloc, sizeof(*w) + e->key.len);
    *w = (struct queued_write){
        .hlc = e->hlc, .is_marker = entry_is_marker(e), .space = e->space, .key_len = e->key.len
    };
    memcpy(w->key, e->key.data, e->key.len);
    sync->restamp.queue.type = &type;
    if (tree_find(&sync->restamp.queue, w))
        free_write(&w->node, sync->alloc);
    else
        tree_insert(&sync->restamp.queue, w, &w->node);
}

bool clock_correction_propose(struct region_sync *sync)
{
    struct restamp *r = &sync->restamp;
    bool any = r->queue.root != NULL;
    while (r->queue.root && sync->pending < REGION_SYNC_WINDOW / 2) {
        struct queued_write *w = (void *)tree_remove(&r->queue, tree_first(&r->queue));
        /* r->hlc is the leader's counter, from which it proposes corrected timestamps. If it is
         * unset, start it at the current time. The replicated state may have such a counter too.
         * The state machine then takes the timestamp from that counter and ignores the proposed
         * one. */
        if (!r->hlc)
            r->hlc = region_next_hlc(*sync->state);
        r->hlc += w->hlc != r->replaced_hlc;
        r->replaced_hlc = w->hlc;
        region_sync_propose_raft_command(
            sync, (struct region_command){ .kind = REGION_DO_REISSUE,
                                           .number = w->space,
                                           .chain = w->hlc < r->hlc ? w->hlc : r->hlc,
                                           .bytes = span_of(w->key, w->key_len) });
        free_write(&w->node, sync->alloc);
    }
    return any;
}

void clock_correction_clear_queue(struct region_sync *sync)
{
    tree_walk(&sync->restamp.queue, free_write, sync->alloc);
    sync->restamp.queue.root = NULL;
    sync->restamp.replaced_hlc = 0;
}

/* ---- applying corrected timestamps in the state machine ---- */

/* Returns the corrected timestamp for a write that got the timestamp `old` while this region's
 * clock was ahead.
 *
 * From cluster version 23 on, corrected timestamps come from the counter r->restamp_hlc. The
 * counter is in the replicated state, so that a new leader continues the same sequence. If the
 * counter is 0, the result is `proposed`, the timestamp that the leader chose. */
static uint64_t next_timestamp(struct regions *r, uint64_t old, uint64_t proposed)
{
    if (!r->restamp_hlc)
        return proposed;
    r->restamp_hlc += old != r->restamp_replaced_hlc;
    r->restamp_replaced_hlc = old;
    return old < r->restamp_hlc ? old : r->restamp_hlc;
}

bool clock_correction_retimestamp_write(struct region_state *s, uint32_t group,
                                        struct region_entry *e, uint64_t hlc, int64_t now_ms)
{
    struct region_entry rival;
    if (!s->features.clock_correction || !hlc) {
        e->hlc = region_next_hlc(s);
        return true;
    }
    hlc = next_timestamp(s->table, e->hlc, hlc);
    if (region_find_backup_of_overwritten_entry(s, e, &rival)) {
        /* Our write `e` may have won against `rival` only because our clock was ahead. It counts as
         * really later if its wall clock time is after that of `rival`, and is not in the future. A
         * time in the future was read while the clock was ahead, and proves nothing. */
        bool is_later = e->time_ms <= now_ms && e->time_ms > region_hlc_ms(rival.hlc);
        /* Our write may have won only because our clock was ahead, so let `rival` win and store
         * ours as a conflict. Never do this for a key under "confman/", because our write may
         * record a logout, which must not be undone. */
        if (!is_later && e->space == REGION_KEY && !keys_is_reserved(e->key)) {
            region_store_replicated_entry(s, group, &rival);
            region_delete_stored_conflict(s, &rival);
            region_save_losing_write_as_conflict(s, group, e, &rival, "concurrent");
            return false;
        }
        hlc = hlc > rival.hlc ? hlc : rival.hlc + 1;
    }
    e->hlc = hlc;
    return true;
}
