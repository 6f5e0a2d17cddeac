/* Executes the log commands of an anti-entropy comparison, which merge another region's entries
 * into this region.
 *
 * When the comparison ends, all replication records that the other region had count as applied
 * here, and are skipped if they arrive. For that reason, no records of the group may be applied
 * during the comparison. Suppose that record 1 creates a key, record 2 deletes it, and the other
 * region has both. If we applied record 1 during the comparison and then skipped record 2, the
 * deleted key would stay. */
#include "core/region/repair/reshare.h"

/* ---- encoding how far a region has applied each writer's records (its "heads") ---- */

/* Encodes how far this region has applied each writer's transactions in a replication group. If
 * `whole` is set, also encodes which transactions each writer had seen, and the home region of each
 * prefix. Heartbeats omit these two parts to stay small. */
void region_encode_positions(const struct region_state *s, uint32_t group, bool whole,
                             struct buf *out)
{
    const struct group *g = &s->groups[group];
    buf_varint(out, state_table(s)->epoch);
    buf_u64(out, s->last_hlc);
    version_vector_encode(&g->applied, out);
    version_vector_encode(&g->stable, out);
    buf_varint(out, g->rows.n);
    for (size_t i = 0; i < g->rows.n; i++) {
        const struct writer_state *row = &s->rows.items[g->rows.items[i]];
        bool ahead = row->ahead.number > version_vector_get(&g->applied, row->origin);
        buf_u64(out, row->origin);
        buf_u64(out, row->chain);
        buf_varint(out, ahead ? row->ahead.number : 0);
        if (ahead)
            buf_u64(out, row->ahead.chain);
        version_vector_encode(whole ? &row->seen : &(struct version_vector){ 0 }, out);
    }
    region_encode_home_region_assignments(s->table, whole ? group : UINT32_MAX, out);
}

bool replication_positions_decode(struct span bytes, struct arena *arena,
                                  struct replication_positions *out)
{
    enum { HEAD_MIN = 18 };
    struct decoder in = { bytes, arena, false };
    *out = (struct replication_positions){ .epoch = decoder_read_varint(&in) };
    out->last_hlc = decoder_read_u64(&in);
    version_vector_read_from_decoder(&in, &out->applied);
    version_vector_read_from_decoder(&in, &out->stable);
    out->n = decoder_read_item_count(&in, REGION_VECTOR_MAX, HEAD_MIN);
    out->items = ARENA_ARRAY(arena, struct head, out->n);
    for (struct head *h = out->items; h < out->items + out->n; h++) {
        h->origin = decoder_read_u64(&in);
        h->applied = (struct history_position){ version_vector_get(&out->applied, h->origin),
                                                decoder_read_u64(&in) };
        h->ahead.number = decoder_read_varint(&in);
        if (h->ahead.number)
            h->ahead.chain = decoder_read_u64(&in);
        else
            h->ahead = h->applied;
        version_vector_read_from_decoder(&in, &h->seen);
        in.bad =
            in.bad || h->ahead.number < h->applied.number || h->ahead.number >> (NUMBER_BITS - 1);
    }
    out->homes = in.rest;
    region_merge_encoded_homes(NULL, &in);
    return decoder_consumed_all_input(&in);
}

/* True if anti-entropy may copy a peer region's data. `heads` says how far the peer has applied
 * each region's writes. There are two conditions:
 * - The peer has the same version of the region table as we do.
 * - If the peer has writes that we lack, we are allowed to accept all of them. */
static bool heads_acceptable(const struct region_state *s, uint32_t group,
                             const struct replication_positions *heads)
{
    if (heads->epoch != state_table(s)->epoch || s->table->renewing)
        return false;
    for (const struct head *h = heads->items; h < heads->items + heads->n; h++)
        if (h->ahead.number > version_vector_get(&s->groups[group].applied, h->origin) &&
            (h->origin == s->table->origin ||
             !regions_may_accept_replication_record(s->table, group, h->origin, h->ahead.number)))
            return false;
    return true;
}

/* ---- beginning and ending a comparison ---- */

/* True if this region may still have to undo writes in one of its replication groups. That is the
 * case while anti-entropy is copying data from another region, or while keys hold writes that
 * replication has discarded. Compaction must then keep the old versions of keys, because undoing a
 * write needs them (anti_entropy_find_prior_value). */
static bool has_unsettled_group(const struct region_state *s)
{
    for (uint32_t group = 1; group <= REGION_GROUPS_MAX; group++) {
        const struct group *g = &s->groups[group];
        if ((g->comparison || g->voids || region_has_partial_repair(s, group)) &&
            region_self_is_in_replication_group(s, group))
            return true;
    }
    return false;
}

int64_t region_max_compactable_revision(const struct region_state *s)
{
    if (!s || !has_unsettled_group(s))
        return INT64_MAX;
    /* Always allow the current compact revision, because compacting to it again drops nothing. */
    int64_t compacted = kv_compact_revision(s->kv);
    return compacted > s->settled_revision ? compacted : s->settled_revision;
}

void anti_entropy_abort_merge(struct region_state *s, uint32_t group)
{
    struct group *g = &s->groups[group];
    g->comparison = g->entries = 0;
    g->theirs.n = 0;
    buf_shrink(&g->heads, 0);
}

enum err anti_entropy_begin_merge(struct region_state *s, const struct region_command *c,
                                  struct arena *arena)
{
    struct group *g = &s->groups[c->group];
    struct replication_positions heads;
    if (c->chain && (!replication_positions_decode(c->bytes, arena, &heads) ||
                     !heads_acceptable(s, c->group, &heads)))
        return ERR_REGION_PENDING;
    if (!has_unsettled_group(s))
        s->settled_revision = kv_revision(s->kv);
    anti_entropy_abort_merge(s, c->group);
    if (!c->chain)
        return ERR_OK;
    g->comparison = c->chain;
    buf_span(&g->heads, c->bytes);
    version_vector_copy(&g->theirs, s->alloc, &heads.applied);
    for (const struct head *h = heads.items; h < heads.items + heads.n; h++) {
        if (!h->ahead.number)
            continue;
        uint32_t index = region_ensure_writer(s, c->group, h->origin);
        if (h->ahead.number > s->rows.items[index].ahead.number)
            s->rows.items[index].ahead = h->ahead;
    }
    if (heads.last_hlc > s->last_hlc)
        s->last_hlc = heads.last_hlc;
    region_merge_encoded_homes(s->table, &(struct decoder){ .rest = heads.homes });
    return ERR_OK;
}

enum err anti_entropy_finish_merge(struct region_state *s, const struct region_command *c,
                                   struct arena *arena)
{
    struct group *g = &s->groups[c->group];
    struct replication_positions heads;
    if (!c->chain || c->chain != g->comparison || c->number != g->entries ||
        !replication_positions_decode(buf_all(&g->heads), arena, &heads) ||
        !heads_acceptable(s, c->group, &heads))
        return ERR_REGION_PENDING;
    if (c->group == AUTH_GROUP)
        keyring_save_remote_deletions(s);
    for (const struct head *h = heads.items; h < heads.items + heads.n; h++) {
        struct writer_state *row = region_find_writer_replication_state(s, c->group, h->origin);
        if (!row || h->applied.number < version_vector_get(&g->applied, h->origin))
            continue;
        version_vector_set(&g->applied, s->alloc, h->origin, h->applied.number);
        row->chain = h->applied.chain;
        version_vector_copy(&row->seen, s->alloc, &h->seen);
    }
    /* A region drops a tombstone once its stable vector shows that all regions have the record that
     * wrote it. The data that we copied lacks the tombstones that the source region has dropped. So
     * adopt the source's stable vector too, to match that data. */
    region_advance_stable_version_vector(s, c->group, &heads.stable);
    anti_entropy_abort_merge(s, c->group);
    regions_mark_local_region_joined(s->table, c->group);
    g->voids = false;
    s->jumps++;
    return ERR_OK;
}

/* ---- entries ---- */

/* True if anti-entropy must replace our entry `local` with the source region's entry. That is the
 * case if `local` was discarded after a fork, or was written as a local key before this region knew
 * that its prefix is shared. */
bool anti_entropy_must_replace_local_entry(const struct region_state *s, uint32_t group,
                                           const struct region_entry *local)
{
    if (local->fate != FATE_UNSTAMPED)
        return local->fate != FATE_VALID;
    return !keys_is_reserved(local->key) &&
           regions_local_region_is_joining_group(s->table, group) &&
           region_is_initial_sync_done(s->table, region_entry_find_prefix_rule(s, local));
}

/* Finds the key's newest value before `revision` that was replicated and has not been discarded.
 * Returns false if there is none, or if the key was deleted between that value and `revision`. */
static bool valid_before(const struct region_state *s, struct span key, int64_t revision,
                         struct region_entry *out)
{
    const struct kv_version *v;
    while (revision > 1 && kv_versions(s->kv, key, revision - 1, &v, 1) && !v->tombstone) {
        *out = region_entry_from_kv_version(s, v);
        if (!out->fate)
            return true;
        revision = v->mod_revision;
    }
    return false;
}

/* Finds the value that `discarded_write` overwrote, so that it can be restored. Tries
 * anti-entropy's backups first (hidden.c), and then the key's MVCC history.
 *
 * The write may be missing from the history, because deleting an already deleted key stores no
 * version. So the history is used only if its newest version has the time and author of
 * `discarded_write`.
 *
 * The earlier version found in the history may be a deletion. The history does not show whether
 * that deletion was discarded too, so it is assumed to be valid. */
bool anti_entropy_find_prior_value(const struct region_state *s,
                                   const struct region_entry *discarded_write,
                                   struct region_entry *overwritten_out)
{
    const struct kv_version *v;
    if (discarded_write->fate != FATE_REVIEW ||
        writer_ids_are_of_same_region(discarded_write->origin, s->table->origin))
        return false;
    if (region_find_backup_of_overwritten_entry(s, discarded_write, overwritten_out))
        return true;
    if (discarded_write->space != REGION_KEY || !kv_versions(s->kv, discarded_write->key, 0, &v, 1))
        return false;
    struct region_entry newest = region_entry_from_kv_version(s, v);
    return newest.time_ms == discarded_write->time_ms &&
           span_equal(newest.author, discarded_write->author) &&
           valid_before(s, discarded_write->key, v->mod_revision, overwritten_out);
}

static void replace(struct region_state *s, uint32_t group, const struct region_entry *here,
                    const struct region_entry *theirs, bool conflict)
{
    /* Record no conflict if our entry `here` was replicated before the prefix rule last changed.
     * Every region had `here` when the rule changed, so the other region's entry `theirs` is either
     * the same write or a later one, and not a concurrent one. */
    bool superseded = theirs->there && region_entry_predates_rule(s, here);
    anti_entropy_back_up_overwritten(s, group, here, theirs);
    region_store_replicated_entry(s, group, theirs);
    if (conflict ||
        (s->table->restore_rules && region_resent_entry_is_older_than_local(s, theirs, here)) ||
        (here->fate > FATE_DROP && !superseded &&
         anti_entropy_must_replace_local_entry(s, group, here)))
        region_save_losing_write_as_conflict(s, group, here, theirs, NULL);
    else
        keyring_back_up_destroyed(s, here, theirs);
}

/* True if anti-entropy must ignore the source region's entry `theirs`, and keep our tombstone
 * `here`. This applies if both regions have deleted the key, but the source has since written it
 * again. `theirs` is then the source's old deletion, and its newer value arrives next. If that
 * value wins, our deletion is saved as a conflict, and we need our own tombstone for that. */
static bool is_redundant_past_deletion(const struct region_state *s,
                                       const struct region_entry *here,
                                       const struct region_entry *theirs)
{
    return s->features.skips_past_deletions && theirs->past && theirs->there == THERE_DELETED &&
           here->there == THERE_DELETED && !here->fate;
}

static void merge(struct region_state *s, uint32_t group, const struct region_entry *theirs,
                  bool never_had)
{
    const struct group *g = &s->groups[group];
    struct region_entry here = region_find_replicated_entry_by_key(s, theirs->space, theirs->key);
    bool known_here = entry_is_in_vector(theirs, &g->applied);
    bool known_there = entry_is_in_vector(&here, &g->theirs);
    bool redundant = is_redundant_past_deletion(s, &here, theirs);
    if (redundant ||
        (entry_is_valid(&here) && region_entry_compare_write_order(s, theirs, &here) < 0))
        anti_entropy_back_up_remote(s, group, &here, theirs);
    if (redundant || denylist_local_revocation_is_stricter(s, &here, theirs))
        return;
    if (!theirs->there) {
        if (here.fate ? anti_entropy_must_replace_local_entry(s, group, &here)
                      : here.there == THERE_VALUE && known_there)
            replace(s, group, &here, theirs, never_had);
    } else if (here.fate) {
        replace(s, group, &here, theirs, false);
    } else if (!here.there) {
        /* We have neither a value nor a tombstone for the key.
         * - If we have never applied the source's write, store it.
         * - If we did apply it, a later write must have deleted the key, so the key normally stays
         *   deleted. But that deletion may itself have been discarded since (`gave_up`). In that
         *   case, store the source's write again. */
        bool gave_up =
            g->voids && !theirs->past && version_vector_dominates(&g->theirs, &g->applied);
        if (!known_here || gave_up)
            region_store_replicated_entry(s, group, theirs);
    } else {
        int order = region_entry_compare_write_order(s, theirs, &here);
        if (order > 0) {
            replace(s, group, &here, theirs, !known_there);
        } else if (order < 0 && !known_here && !theirs->past) {
            clock_correction_save_loser(s, group, &here, theirs);
            region_save_losing_write_as_conflict(s, group, theirs, &here, NULL);
        }
    }
}

/* Replaces an outdated value that was restored from a backup, without storing a conflict. Returns
 * false if the key has no such value. */
static bool replace_outdated(struct region_state *s, uint32_t group,
                             const struct region_entry *theirs)
{
    struct region_entry here = region_find_replicated_entry_by_key(s, theirs->space, theirs->key);
    if (!(region_key_predates_sharing(s, &here) || region_entry_was_resent(s, &here)) ||
        !anti_entropy_must_replace_local_entry(s, group, &here))
        return false;
    region_store_replicated_entry(s, group, theirs);
    return true;
}

static bool read_entry(const struct region_state *s, const struct region_command *c,
                       struct region_entry *e)
{
    struct decoder in = { .rest = c->bytes };
    region_entry_decode(&in, e);
    return decoder_consumed_all_input(&in) &&
           (entry_is_conflict(e) ||
            (region_entry_replication_group_id(s, e) == c->group &&
             (!e->there || region_find_writer_replication_state(s, c->group, e->origin))));
}

enum err anti_entropy_merge_entry(struct region_state *s, const struct region_command *c)
{
    struct group *g = &s->groups[c->group];
    struct region_entry e;
    if (!c->chain || c->chain != g->comparison || s->table->renewing)
        return ERR_REGION_PENDING;
    if (!read_entry(s, c, &e))
        return ERR_CORRUPT;
    g->entries++;
    if (entry_is_conflict(&e))
        region_store_conflict_entry(s, &e);
    else if (!c->flag || !replace_outdated(s, c->group, &e))
        merge(s, c->group, &e, s->features.data_loss_recovery && c->number);
    if (e.there == THERE_DELETED && !entry_is_in_vector(&e, &g->applied))
        s->deleted_user = revocation_marker_get_deleted_user_name(s, &e);
    return ERR_OK;
}

/* ---- repair ---- */

/* True if a repair should replace our copy of a key with another region's copy, `remote`. Returns
 * false until we have applied the record that wrote `remote`. After that, our copy is wrong in
 * these cases:
 * - It is older than `remote`.
 * - It is missing, and has no tombstone. A later deletion cannot be the reason: it would have left
 *   a tombstone, and we have dropped none since the other region took its snapshot.
 * - It has the same timestamp but a smaller value. The greater value wins in all regions, and the
 *   smaller one is saved as a conflict. */
bool anti_entropy_entry_needs_repair(const struct region_state *s,
                                     const struct region_entry *remote)
{
    struct region_entry here = region_find_replicated_entry_by_key(s, remote->space, remote->key);
    if (!remote->there ||
        !entry_is_in_vector(
            remote, region_applied_version_vector(s, region_entry_replication_group_id(s, remote))))
        return false;
    if (!entry_is_valid(&here))
        return remote->there == THERE_VALUE;
    int order = region_entry_compare_write_order(s, remote, &here);
    if (!order)
        order = span_compare(remote->value, here.value);
    if (order || !s->features.data_loss_recovery || remote->there != THERE_VALUE)
        return order > 0;
    return remote->type != here.type ? remote->type > here.type : remote->version > here.version;
}

enum err anti_entropy_apply_repair_command(struct region_state *s, const struct region_command *c)
{
    struct region_entry theirs;
    int requester = c->flag ? region_find_index_by_name(state_table(s), c->bytes) : -1;
    if (requester >= 0)
        s->repairs_requested |= UINT32_C(1) << requester;
    if (c->flag || c->number != state_table(s)->epoch || region_is_catching_up(s, c->group))
        return ERR_REGION_PENDING;
    if (!read_entry(s, c, &theirs) || entry_is_conflict(&theirs))
        return ERR_CORRUPT;
    if (!anti_entropy_entry_needs_repair(s, &theirs))
        return ERR_OK;
    struct region_entry here = region_find_replicated_entry_by_key(s, theirs.space, theirs.key);
    region_store_replicated_entry(s, c->group, &theirs);
    if (here.there)
        region_save_losing_write_as_conflict(s, c->group, &here, &theirs, "repair");
    s->counts.repaired += !revocation_entry_is_regrant_marker(&theirs);
    return ERR_OK;
}
