/* Gives new timestamps to the writes that this region made while its clock was ahead.
 *
 * Their true times are unknown, so they must not win over concurrent writes of other regions:
 *
 * 1. The region stops writing. The leader learns the floor: a timestamp that is at least that of
 *    every valid write that the region had seen.
 * 2. The region applies what the others have written so far, so that their remaining writes are
 *    above the floor. A write that loses to one of ours is saved (hidden.c). If the region cannot
 *    catch up, the restamp is cancelled, because step 3 could override a write that is missing.
 * 3. Our writes are replicated again in their original order, with timestamps just above the floor.
 *    A write that had defeated a later one becomes a conflict instead. */
#include "core/region/sync_int.h"

/* ---- the floor ---- */

/* True if some other region's last heartbeat shows that it has applied the record `dot`. The
 * highest timestamp reported in that heartbeat is then at least the record's timestamp. */
static bool is_reported(const struct region_sync *y, uint32_t group, struct region_record_id dot)
{
    for (size_t i = 0; i < y->peers.n; i++) {
        const struct peer_group *g = &y->peers.items[i]->groups[group];
        if (g->told && region_vector_get(&g->heads.applied, dot.origin) >= dot.number)
            return true;
    }
    return false;
}

uint64_t region_sync_max_replicated_hlc(const struct region_sync *y)
{
    const struct region_state *s = *y->state;
    uint64_t floor = 0;
    for (size_t i = 0; i < y->peers.n; i++)
        for (uint32_t group = 1; group <= REGION_GROUPS_MAX; group++) {
            const struct peer *p = y->peers.items[i];
            if (p->groups[group].told && p->groups[group].heads.last_hlc > floor &&
                region_is_in_replication_group(state_table(s), name_of(&p->name), group))
                floor = p->groups[group].heads.last_hlc;
        }
    return floor;
}

/* True if we have applied all records that the peer had at `since_ms`. The peer may be catching up
 * itself. We must not wait for that to end, because the peer may need us as its source, and refuses
 * a source whose timestamps are ahead. */
static bool has_records_of(const struct region_sync *y, const struct peer *p, uint32_t group,
                           int64_t since_ms)
{
    const struct peer_group *g = &p->groups[group];
    if (!g->comparing)
        return sync_caught_up_with_peer(y, p, group, since_ms);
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

/* True if `origin` is the writer id of a peer that has all of its own records. A peer that is
 * catching up may have lost some of them. */
static bool is_intact_writer(const struct region_sync *y, uint32_t group, uint64_t origin)
{
    const struct region_table *t = state_table(*y->state);
    int at = region_find_by_writer_id(t, origin);
    const struct peer *p = at < 0 ? NULL : sync_peer_find(y, t->regions[at].name);
    return p && !p->groups[group].comparing;
}

/* True if region_sync_max_replicated_hlc is at least the timestamp of every record that we have
 * applied and will keep. `endings` gives the last of our own records that is kept in each group.
 * `fresh` means that every region has sent a heartbeat since we stopped writing. A heartbeat
 * accounts for its sender's own records, so those need no check. Groups that only this region
 * stores are skipped: nobody can report their records, or write concurrently. */
static bool floor_is_complete(const struct region_sync *y,
                              const struct writer_final_position *endings, bool fresh)
{
    const struct region_state *s = *y->state;
    for (uint32_t group = 1; group <= REGION_GROUPS_MAX; group++) {
        const struct region_vector *applied = &s->groups[group].applied;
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

enum restamp_step clock_correction_next_step(struct region_sync *y,
                                             const struct writer_final_position *endings,
                                             uint64_t *valid_hlc)
{
    /* The wait needs a timeout, because some missing records can arrive only through anti-entropy,
     * which does not run during a restamp. */
    enum { PATIENCE_MS = 10000 };
    const struct region_state *s = *y->state;
    struct restamp *r = &y->restamp;
    if (r->version != s->table->version) {
        r->version = s->table->version;
        r->since_ms = y->now_ms;
        r->hlc = 0;
    }
    *valid_hlc = region_sync_max_replicated_hlc(y);
    if (!r->hlc && floor_is_complete(y, endings, is_caught_up(y, r->since_ms))) {
        r->hlc = *valid_hlc > state_table(s)->cut ? *valid_hlc : state_table(s)->cut;
        r->since_ms = y->now_ms;
    }
    if (!r->hlc)
        *valid_hlc = s->last_hlc;
    if (r->hlc && (!s->clock_rules || is_caught_up(y, r->since_ms)))
        return RESTAMP_SWITCH;
    if (y->now_ms - r->since_ms <= PATIENCE_MS)
        return RESTAMP_WAIT;
    return s->cancels_restamps ? RESTAMP_CANCEL : RESTAMP_SWITCH;
}

/* ---- the queue of writes, oldest first ---- */

struct queued_write {
    struct tree_node node;
    uint64_t hlc;
    /* Orders the entries of one record. Revocation markers come first, as in the record. */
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

void clock_correction_enqueue_write(struct region_sync *y, const struct entry *e)
{
    static const struct tree_type type = { compare_writes, NULL };
    struct queued_write *w = mem_alloc(y->alloc, sizeof(*w) + e->key.len);
    *w = (struct queued_write){
        .hlc = e->hlc, .is_marker = entry_is_marker(e), .space = e->space, .key_len = e->key.len
    };
    memcpy(w->key, e->key.data, e->key.len);
    y->restamp.queue.type = &type;
    if (tree_find(&y->restamp.queue, w))
        free_write(&w->node, y->alloc);
    else
        tree_insert(&y->restamp.queue, w, &w->node);
}

bool clock_correction_propose_queued_writes(struct region_sync *y)
{
    struct restamp *r = &y->restamp;
    bool any = r->queue.root != NULL;
    while (r->queue.root && y->pending < REGION_SYNC_WINDOW / 2) {
        struct queued_write *w = (void *)tree_remove(&r->queue, tree_first(&r->queue));
        if (!r->hlc) /* unknown floor; next_timestamp may still have it */
            r->hlc = region_next_hlc(*y->state);
        r->hlc += w->hlc != r->replaced_hlc;
        r->replaced_hlc = w->hlc;
        sync_propose(y, (struct region_command){ .kind = REGION_DO_REISSUE,
                                                 .number = w->space,
                                                 .chain = w->hlc < r->hlc ? w->hlc : r->hlc,
                                                 .bytes = span_of(w->key, w->key_len) });
        free_write(&w->node, y->alloc);
    }
    return any;
}

void clock_correction_clear_write_queue(struct region_sync *y)
{
    tree_walk(&y->restamp.queue, free_write, y->alloc);
    y->restamp.queue.root = NULL;
    y->restamp.replaced_hlc = 0;
}

/* ---- the state machine ---- */

/* Returns the timestamp that replaces `old`. From cluster version 23 on, the floor is stored, so it
 * survives a change of leader. Without it, the leader's `proposed` timestamp is used. */
static uint64_t next_timestamp(struct regions *r, uint64_t old, uint64_t proposed)
{
    if (!r->restamp_hlc)
        return proposed;
    r->restamp_hlc += old != r->restamp_replaced_hlc;
    r->restamp_replaced_hlc = old;
    return old < r->restamp_hlc ? old : r->restamp_hlc;
}

bool clock_correction_set_entry_timestamp(struct region_state *s, uint32_t group, struct entry *e,
                                          uint64_t hlc, int64_t now_ms)
{
    struct entry rival;
    if (!s->clock_rules || !hlc) {
        e->hlc = region_next_hlc(s);
        return true;
    }
    hlc = next_timestamp(s->table, e->hlc, hlc);
    if (region_find_overwritten_entry(s, e, &rival)) {
        /* Check whether our write really is later than `rival`, the write that it defeated.
         * e->time_ms is reliable if our write was made after the clock was corrected. */
        bool is_later = e->time_ms <= now_ms && e->time_ms > region_hlc_ms(rival.hlc);
        /* Otherwise `rival` wins, and our write becomes a conflict. But our write to a reserved key
         * is always kept, because it may be a logout. */
        if (!is_later && e->space == REGION_KEY && !keys_is_reserved(e->key)) {
            region_entry_store(s, group, &rival);
            conflict_remove(s, &rival);
            conflict_add(s, group, e, &rival, "concurrent");
            return false;
        }
        hlc = hlc > rival.hlc ? hlc : rival.hlc + 1;
    }
    e->hlc = hlc;
    return true;
}
