/* Gives a region a new writer id (origin), discards replication records after histories have
 * diverged, and deletes the shared keys after this region has left the federation.
 *
 * A replication record is identified by its region's writer id and a sequence number. That pair
 * must never identify two different records, but a region whose disk was rolled back would reuse
 * numbers. So it stops writing, and proposes a region table that gives it a new writer id.
 *
 * Each region that confirms the table reports the last record that it has under the old id, and
 * accepts no further records under that id. The proposer then decides which history survives, and
 * the table lists the regions that must discard records. */
#include "core/region/state_int.h"

/* Discards the replication records that the writer `origin` wrote after position `to`. The keys,
 * users and roles that those records wrote stay stored for now. They are marked with `fate`, which
 * says what is to happen to them. This region must then catch up with the others by
 * anti-entropy. */
static void rewind_to(struct region_state *s, uint32_t group, uint64_t origin,
                      struct history_position to, enum fate fate)
{
    struct group *g = &s->groups[group];
    uint32_t old = region_ensure_writer(s, group, origin);
    size_t kept = 0;
    for (struct writer_state *row = s->rows.items; row < s->rows.items + s->rows.n; row++)
        if (row->group == group && row->origin == origin && (!row->fate || row->cut > to.number)) {
            row->cut = to.number;
            row->fate = (uint8_t)fate;
        }
    for (size_t i = 0; i < g->rows.n; i++)
        if (g->rows.items[i] != old)
            g->rows.items[kept++] = g->rows.items[i];
    g->rows.n = kept;
    uint32_t index = region_ensure_writer(s, group, origin);
    uint64_t forgotten = s->rows.items[old].forgotten;
    s->rows.items[index].chain = to.chain;
    s->rows.items[index].forgotten = forgotten < to.number ? forgotten : to.number;
    version_vector_close(&s->rows.items[old].seen, s->alloc);
    region_drop_chain_hashes_up_to_record(s, &s->rows.items[old], UINT64_MAX);
    version_vector_set(&g->applied, s->alloc, origin, to.number);
    if (version_vector_get(&g->stable, origin) > to.number)
        version_vector_set(&g->stable, s->alloc, origin, to.number);
    region_undo_home_moves_after_record(s->table, group, origin, to.number);
    region_table_mark_group_for_catch_up(s->table, group);
    anti_entropy_abort_merge(s, group);
    g->voids = g->voids || fate != FATE_REISSUE;
    s->jumps++;
    s->rewinds++;
}

/* True if this region may have kept writing under the writer id `e`, unaware that the other regions
 * had retired that id. This can happen after a disk rollback. It cannot happen after a restore from
 * a backup, because a restored region stops writing at once. */
static bool wrote_unaware(const struct region_state *s, const struct region_retired_writer *e,
                          struct state_before_table_change before)
{
    return e->origin == before.origin && e->origin != s->table->origin && !before.restored;
}

/* Handles a rollback of our disk, which shows when other regions have more records of our former
 * writer id (e->origin) than we do. Records that we wrote after the rollback may have reused the
 * numbers of the lost ones. So this function discards our records of that id, except those that all
 * regions have confirmed. */
static void rewind_own_if_rolled_back(struct region_state *s, const struct region_retired_writer *e,
                                      uint64_t applied, struct state_before_table_change before)
{
    struct history_position stable = { version_vector_get(&s->groups[e->group].stable, e->origin),
                                       0 };
    bool suspect = s->features.data_loss_recovery
                       ? wrote_unaware(s, e, before)
                       : e->why <= REGION_END_EXPELLED &&
                             writer_ids_are_of_same_region(e->origin, s->table->origin) &&
                             (regions_local_region_removal_reason(s->table) || s->table->renewing);
    if (suspect && applied < e->last && applied > stable.number)
        rewind_to(s, e->group, e->origin, stable, FATE_REVIEW);
}

/* Discards the records that the retired writer `e` wrote after its history forked. There are two
 * special cases:
 * - We were still using the writer id, unaware that it had been retired. This means that our disk
 *   was rolled back again, possibly to a point before the fork. So we go back further, and keep
 *   only the records that all regions have confirmed.
 * - We were restored from a backup. The other regions then already have the writes that we discard,
 *   so we do not save them as conflicts. */
static void rewind_to_fork(struct region_state *s, const struct region_retired_writer *e,
                           struct state_before_table_change before)
{
    struct history_position stable = { version_vector_get(&s->groups[e->group].stable, e->origin),
                                       0 };
    struct history_position common = { e->common, e->common_chain };
    enum fate fate = FATE_REVIEW;
    if (before.restored || !span_equal(e->name, regions_local_name(s->table)))
        fate = FATE_DROP;
    else if (s->table->reissuing)
        fate = FATE_REISSUE;
    rewind_to(s, e->group, e->origin,
              wrote_unaware(s, e, before) && stable.number < common.number ? stable : common, fate);
}

/* Discards the records of the retired writer `e` that come after its agreed final record, e->last.
 *
 * Set `unverified` if a disk rollback may have changed our copy of the earlier records too. Then
 * only the records that all regions have confirmed are kept. */
static void rewind_to_end(struct region_state *s, const struct region_retired_writer *e,
                          bool unverified)
{
    struct history_position stable = { version_vector_get(&s->groups[e->group].stable, e->origin),
                                       0 };
    struct history_position end = { e->last, e->chain };
    rewind_to(s, e->group, e->origin, unverified && stable.number < e->last ? stable : end,
              FATE_REVIEW);
}

static bool ends_differently(const struct region_state *s, const struct region_retired_writer *e,
                             struct history_position at)
{
    return s->features.data_loss_recovery && at.number == e->last && at.chain && e->chain &&
           at.chain != e->chain &&
           version_vector_get(&s->groups[e->group].stable, e->origin) < e->last;
}

static void reconcile_row_with_table(struct region_state *s, struct writer_state row,
                                     struct state_before_table_change before)
{
    const struct region_table *t = state_table(s);
    const struct region_retired_writer *e = region_find_retired_writer_id(t, row.group, row.origin);
    struct history_position at = { version_vector_get(&s->groups[row.group].applied, row.origin),
                                   row.chain };
    int self = region_find_index_by_name(t, regions_local_name(s->table));
    bool ahead = row.ahead.number > at.number;
    if (!e) { /* after a split brain, the winning table may lack this writer id */
        if (region_find_index_by_writer_id(t, row.origin) < 0 && (at.number || ahead))
            rewind_to(s, row.group, row.origin, (struct history_position){ 0 }, FATE_REVIEW);
        return;
    }
    bool forked = e->epoch == t->epoch && (e->rewinds || e->why == REGION_END_FORKED) && self >= 0;
    if (forked && e->rewinds >> self & 1 && at.number > e->common)
        rewind_to_fork(s, e, before);
    else if (at.number > e->last)
        rewind_to_end(s, e, before.unverified >> row.group & 1);
    else if (ends_differently(s, e, at))
        rewind_to_end(s, e, true);
    else if (ahead && (forked || row.ahead.number > e->last))
        rewind_to(s, row.group, row.origin, at, FATE_REVIEW);
    else
        rewind_own_if_rolled_back(s, e, at.number, before);
}

void region_adopt_new_table(struct region_state *s, struct state_before_table_change before)
{
    for (uint32_t group = 1; group <= REGION_GROUPS_MAX; group++) {
        anti_entropy_abort_merge(s, group);
        /* Schedule tombstone collection, because the new table may have added a removed region
         * back. Tombstones that were kept only because of that region's removal can then be
         * dropped. */
        s->groups[group].unswept |= s->features.disk_rollback;
    }
    for (size_t i = 0, n = s->rows.n; i < n; i++)
        if (!s->rows.items[i].fate)
            reconcile_row_with_table(s, s->rows.items[i], before);
    /* FATE_REISSUE marks discarded writes that this region planned to replicate again. If the new
     * region table retires our writer id, they will not be replicated after all. Those that still
     * have the mark are then saved as conflicts for an operator to review (FATE_REVIEW). */
    for (struct writer_state *row = s->rows.items; row < s->rows.items + s->rows.n; row++)
        if (row->fate == FATE_REISSUE && !s->table->reissuing) {
            row->fate = FATE_REVIEW;
            s->groups[row->group].voids = true;
        }
}

void region_handle_diverged_replication_log(struct region_state *s, const struct region_command *c,
                                            int64_t now_ms)
{
    const struct group *g = &s->groups[c->group];
    uint64_t applied = version_vector_get(&g->applied, c->origin);
    if (c->origin == s->table->origin) {
        /* Another region has replication records that this region wrote, and our own copies either
         * differ (c->flag) or are missing. Our disk must have been rolled back, so stop writing.
         *
         * If the records were reported as missing, check that they still are. Our leader may simply
         * not have applied them yet when it proposed this command. */
        if (!s->table->renewing && (c->flag || c->number > applied))
            region_pause_writes_to_replicated_keys(s->table, REGION_END_FORKED, now_ms);
        return;
    }
    /* The writer id c->origin is retired, and the regions have agreed on which of its records to
     * keep. But our copy of its records differs from the agreed one, and this went unnoticed when
     * the id was retired. So discard all records that we have under that id. */
    if (region_find_retired_writer_id(state_table(s), c->group, c->origin) &&
        c->chain == region_applied_chain_hash(s, c->group, c->origin) && s->rows.n < ROWS_MAX / 2)
        rewind_to(s, c->group, c->origin, (struct history_position){ 0 }, FATE_REVIEW);
}

/* ---- switching to a new writer id (origin) ---- */

void region_encode_final_positions_of_writer(
    const struct region_state *s, const struct writer_final_position *last_record_by_group,
    struct buf *out)
{
    for (const struct writer_final_position *e = last_record_by_group + 1;
         e <= last_record_by_group + REGION_GROUPS_MAX; e++) {
        buf_varint(out, e->last.number);
        buf_u64(out, e->last.chain);
        buf_varint(out, e->common.number);
        buf_u64(out, e->common.chain);
        buf_varint(out, e->rewinds);
    }
    for (uint32_t group = 1; s->features.data_loss_recovery && group <= REGION_GROUPS_MAX; group++)
        buf_varint(out, last_record_by_group[group].uncertain);
}

static bool endings_read(struct span bytes, struct writer_final_position *endings)
{
    struct decoder in = { .rest = bytes };
    for (struct writer_final_position *e = endings + 1; e <= endings + REGION_GROUPS_MAX; e++) {
        e->last.number = decoder_read_varint(&in);
        e->last.chain = decoder_read_u64(&in);
        e->common.number = decoder_read_varint(&in);
        e->common.chain = decoder_read_u64(&in);
        e->rewinds = (uint32_t)decoder_read_varint(&in);
    }
    bool more = in.rest.len > 0;
    for (uint32_t group = 1; group <= REGION_GROUPS_MAX; group++)
        endings[group].uncertain = more ? decoder_read_varint(&in) : 0;
    return decoder_consumed_all_input(&in);
}

/* After a disk rollback, this region normally resends those of its writes that other regions lack.
 * For some writes it cannot tell whether the other regions already have them. This function marks
 * such writes to be stored as conflicts instead of being resent. Resending one could bring back a
 * deleted key: the other regions may have applied the write, deleted the key, and dropped the
 * tombstone. */
static void review_uncertain_records(struct region_state *s, uint64_t origin,
                                     const struct writer_final_position *endings)
{
    for (struct writer_state *row = s->rows.items; row < s->rows.items + s->rows.n; row++)
        if (row->origin == origin && row->fate == FATE_REISSUE && endings[row->group].uncertain) {
            version_vector_set(&row->seen, s->alloc, origin, endings[row->group].uncertain);
            s->groups[row->group].voids = true;
        }
}

struct first_record {
    struct region_op *ops;
    size_t n;
};

/* Builds this region's first replication record under a new writer id. A region gets a new id after
 * a restore, for example.
 *
 * The first operation, REGION_OP_ORIGIN, lists the key prefixes for which this region was the home
 * under its old id. The remaining operations repeat the changes of home region that were lost when
 * records of the old id were discarded. */
static struct first_record first_record(struct region_state *s, uint32_t group,
                                        const struct writer_final_position *end,
                                        struct arena *arena)
{
    const struct regions *r = s->table;
    struct first_record out = { ARENA_ARRAY(arena, struct region_op, r->homes.n + 1), 1 };
    struct region_held *held = ARENA_ARRAY(arena, struct region_held, r->turns.n);
    size_t n = 0;
    for (size_t i = 0; i < r->turns.n; i++) {
        const struct home_generation *t = &r->turns.items[i];
        if (t->origin == r->origin &&
            region_prefix_is_in_replication_group(r, &r->homes.items[t->home], group))
            held[n++] = (struct region_held){ home_prefix(&r->homes.items[t->home]), t->turn };
    }
    out.ops[0] = (struct region_op){ .kind = REGION_OP_ORIGIN,
                                     .origin = { regions_local_name(r), r->origin,
                                                 end->common.number, end->common.chain, held, n } };
    for (size_t i = 0; i < r->homes.n && out.n < REGION_OPS_MAX; i++) {
        const struct prefix_home *h = &r->homes.items[i];
        if (h->mark.origin != r->origin || h->mark.number <= end->common.number ||
            !region_prefix_is_in_replication_group(r, h, group))
            continue;
        buf_reset(&s->scratch);
        buf_sized(&s->scratch, home_prefix(h));
        buf_sized(&s->scratch, name_of(&h->region));
        buf_varint(&s->scratch, h->turn);
        out.ops[out.n++] = (struct region_op){ .kind = h->handed ? REGION_OP_HAND : REGION_OP_HOME,
                                               .body = arena_copy(arena, buf_all(&s->scratch)) };
    }
    return out;
}

enum err region_switch_to_new_writer_id(struct region_state *s, const struct region_command *c,
                                        int64_t now_ms, struct arena *arena)
{
    struct writer_final_position endings[REGION_GROUPS_MAX + 1];
    struct first_record first[REGION_GROUPS_MAX + 1] = { 0 };
    if (c->number != s->table->version || !region_writer_id_is_acked(s->table))
        return ERR_REGION_PENDING;
    if (!endings_read(c->bytes, endings))
        return ERR_CORRUPT;
    for (uint32_t group = 1; group <= REGION_GROUPS_MAX; group++)
        if (region_self_is_in_replication_group(s, group))
            first[group] = first_record(s, group, &endings[group], arena);
    uint64_t retired = s->table->origin;
    region_activate_new_writer_id(s->table, endings, arena);
    region_adopt_new_table(s, (struct state_before_table_change){ 0 });
    review_uncertain_records(s, retired, endings);
    s->clock_ms = now_ms;
    if (s->table->renewing == REGION_END_RESTAMPED) {
        int64_t accepted_ms = state_table(s)->accepted_ms;
        s->last_hlc = region_hlc((now_ms > accepted_ms ? now_ms : accepted_ms) + REGION_AHEAD_MS);
        if (s->features.data_loss_recovery && c->chain > s->last_hlc)
            s->last_hlc = c->chain;
        s->table->restamp_hlc = s->table->restore_rules ? c->origin : 0;
        s->table->restamp_replaced_hlc = 0;
    }
    for (uint32_t group = 1; group <= REGION_GROUPS_MAX; group++) {
        if (!first[group].n)
            continue;
        struct region_record_stamp mark = region_write_replication_record(
            s, group, region_next_hlc(s), first[group].ops, first[group].n,
            &(struct region_write_info){ .time_ms = now_ms });
        for (size_t i = 0; i < first[group].n; i++)
            region_apply_home_region_move(s, &first[group].ops[i], mark);
        /* This region must catch up by anti-entropy, because it may have missed deletions whose
         * tombstones have since been dropped. */
        region_table_mark_group_for_catch_up(s->table, group);
    }
    return ERR_OK;
}

void region_resume_writes_to_replicated_keys(struct region_state *s)
{
    for (size_t i = 0; i < s->rows.n; i++)
        if (s->rows.items[i].fate == FATE_REISSUE)
            s->rows.items[i].fate = FATE_REVIEW;
    s->table->renewing = REGION_END_NONE;
    s->table->reissuing = false;
    s->table->restamp_hlc = 0;
    s->table->version++;
}

/* ---- leaving the federation ---- */

enum { PURGE_MAX = 1000 };

struct purge {
    struct span prefix, *keys;
    size_t n;
    bool conflicts, keeps_revocations;
};

static bool collect_shared_key(void *context, struct span key, const struct kv_version *v)
{
    struct purge *p = context;
    if (!span_starts(key, p->prefix) || p->n == PURGE_MAX)
        return false;
    /* Keep service accounts, disabled users and logout records. Otherwise a disabled user or a
     * logged-out token would work again. */
    if (p->keeps_revocations && (span_starts(key, keys_prefix(KEYS_ACCOUNT)) ||
                                 span_starts(key, keys_prefix(KEYS_DISABLED)) ||
                                 span_starts(key, keys_prefix(KEYS_REVOKED))))
        return true;
    if (v->stamped || !keys_is_reserved(key) ||
        (p->conflicts && span_starts(key, keys_prefix(KEYS_CONFLICT))))
        p->keys[p->n++] = key;
    return true;
}

bool region_has_replicated_data(const struct region_state *s)
{
    for (uint32_t group = 1; group <= REGION_GROUPS_MAX; group++)
        if (s->groups[group].applied.n)
            return true;
    return false;
}

/* Deletes shared keys locally, without writing replication records. Users and roles are kept so
 * that operators can still log in. Conflicts are kept because this may be their only copy. */
void region_delete_local_copy(struct region_state *s, int64_t now_ms, struct arena *arena)
{
    const struct region_table *t = state_table(s);
    struct purge p = { .keys = ARENA_ARRAY(arena, struct span, PURGE_MAX),
                       .conflicts = !s->features.data_loss_recovery,
                       .keeps_revocations = s->features.revocations };
    for (size_t i = 0; i < t->n_rules; i++) {
        p.prefix = t->rules[i].prefix;
        kv_scan(s->kv, p.prefix, 0, collect_shared_key, &p);
        s->groups[t->rules[i].group].voids = true;
    }
    for (size_t i = 0; i < p.n; i++)
        region_store_replicated_entry(
            s, 0, &(struct region_entry){ .key = p.keys[i], .time_ms = now_ms });
    if (p.n == PURGE_MAX)
        return;
    for (uint32_t group = 1; group <= REGION_GROUPS_MAX; group++) {
        struct group *g = &s->groups[group];
        for (struct non_kv_item *x = g->first; x; x = x->next)
            non_kv_item_remove(s, x->until ? NULL : x);
        while (g->applied.n)
            rewind_to(s, group, g->applied.items[0].origin, (struct history_position){ 0 },
                      FATE_DROP);
    }
}
