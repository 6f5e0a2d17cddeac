/* Saves the entries that an unfinished anti-entropy run has overwritten. If the source region is
 * lost before the run ends, the copied entries are discarded and the saved ones are restored. The
 * store's history cannot provide the old entries: it may be compacted, and users, roles and CRDT
 * parts have no history. This file also saves writes that lost to an unconfirmed write of this
 * region, because a clock correction (restamp.c) needs them.
 *
 * A saved entry is called hidden. It is stored in a struct non_kv_item, together with the
 * replication timestamp of the entry that overwrote it. The item is valid only while the key still
 * has that timestamp. Once the key is written again, the item is ignored and can be dropped at any
 * time.
 *
 * The entry to restore is the newest one that our version vector covers. Replication does not
 * deliver covered records again, so we could not get that entry back in any other way. But the
 * vector advances if the run finishes, and we do not know in advance whether it will. An item can
 * therefore hold two entries: first the one that the vector covers now, then a newer one that the
 * vector will cover if the run finishes. */
#include "core/region/state_int.h"

static struct non_kv_item *find_item(const struct region_state *s, const struct region_entry *e)
{
    return non_kv_item_find(s, e->space | SPACE_HIDDEN, e->key);
}

/* `here` is a key's current entry in this region. Returns the saved copy, in encoded form, of the
 * entry that `here` overwrote or won against. Returns an empty span if no copy was saved. */
static struct span hidden_by(const struct region_state *s, const struct region_entry *here)
{
    const struct non_kv_item *x = find_item(s, here);
    if (!x)
        return SPAN_NONE;
    struct region_entry item = region_entry_from_non_kv_item(s, x);
    bool same = item.hlc == here->hlc && item.origin == here->origin && item.number == here->number;
    return same ? item.value : SPAN_NONE;
}

static void store(struct region_state *s, uint32_t group, const struct region_entry *hider,
                  struct span encoded)
{
    struct region_entry item = { .space = hider->space | SPACE_HIDDEN,
                                 .key = hider->key,
                                 .value = encoded };
    if (encoded.len)
        non_kv_item_add(s, group, &item, region_entry_pack_stamp(s, group, hider));
}

static struct span encode(struct region_state *s, const struct region_entry *e)
{
    buf_reset(&s->scratch);
    region_entry_encode(e, &s->scratch);
    return buf_all(&s->scratch);
}

void anti_entropy_back_up_remote(struct region_state *s, uint32_t group,
                                 const struct region_entry *winner,
                                 const struct region_entry *loser)
{
    const struct group *g = &s->groups[group];
    struct region_entry kept, copied = *loser;
    if (!s->features.saves_anti_entropy_losers || !entry_is_valid(loser) ||
        entry_is_in_vector(winner, &g->applied) || entry_is_in_vector(winner, &g->theirs) ||
        entry_is_in_vector(loser, &g->applied) || !entry_is_in_vector(loser, &g->theirs))
        return;
    /* Keep the existing backup if it is at least as new as `loser`. An older entry can arrive after
     * a newer one, because the source region first sends its current entries, and then its backups
     * of overwritten entries. */
    if (region_decode_newest_overwritten_entry(hidden_by(s, winner), &g->theirs, &kept) &&
        region_entry_compare_write_order(s, loser, &kept) <= 0)
        return;
    buf_reset(&s->scratch);
    if (region_find_backup_of_overwritten_entry(s, winner, &kept)) {
        if (region_entry_compare_write_order(s, loser, &kept) <= 0)
            return;
        region_entry_encode(&kept, &s->scratch);
    }
    copied.past = false;
    region_entry_encode(&copied, &s->scratch);
    store(s, group, winner, buf_all(&s->scratch));
}

void anti_entropy_back_up_overwritten(struct region_state *s, uint32_t group,
                                      const struct region_entry *local,
                                      const struct region_entry *remote)
{
    const struct version_vector *applied = &s->groups[group].applied;
    if (!s->features.data_loss_recovery || !remote->there || entry_is_in_vector(remote, applied))
        return;
    bool certain = entry_is_valid(local) && entry_is_in_vector(local, applied);
    store(s, group, remote, certain ? encode(s, local) : hidden_by(s, local));
    anti_entropy_back_up_remote(s, group, remote, local);
}

static void store_if_newer(struct region_state *s, uint32_t group, const struct region_entry *here,
                           const struct region_entry *loser)
{
    struct region_entry kept;
    if (!region_find_backup_of_overwritten_entry(s, here, &kept) ||
        region_entry_compare_write_order(s, loser, &kept) > 0)
        store(s, group, here, encode(s, loser));
}

void anti_entropy_back_up_write(struct region_state *s, uint32_t group,
                                const struct region_entry *local, const struct region_entry *loser)
{
    if (s->features.data_loss_recovery && !entry_is_in_vector(local, &s->groups[group].applied))
        store_if_newer(s, group, local, loser);
    clock_correction_save_loser(s, group, local, loser);
}

bool region_entry_is_unacked_local_write(const struct region_state *s, uint32_t group,
                                         const struct region_entry *e)
{
    return s->features.clock_correction && e->origin == s->table->origin &&
           !entry_is_in_vector(e, &s->groups[group].stable);
}

void clock_correction_save_loser(struct region_state *s, uint32_t group,
                                 const struct region_entry *local, const struct region_entry *loser)
{
    if (region_entry_is_unacked_local_write(s, group, local) &&
        region_count_home_moves_as_of_entry(s, loser) ==
            region_count_home_moves_as_of_entry(s, local))
        store_if_newer(s, group, local, loser);
}

bool region_decode_newest_overwritten_entry(struct span saved, const struct version_vector *applied,
                                            struct region_entry *out)
{
    struct decoder in = { .rest = saved };
    bool found = false;
    while (in.rest.len) {
        struct region_entry e;
        region_entry_decode(&in, &e);
        if (in.bad)
            return false;
        if (entry_is_in_vector(&e, applied)) {
            *out = e;
            found = true;
        }
    }
    return found;
}

bool region_find_backup_of_overwritten_entry(const struct region_state *s,
                                             const struct region_entry *local,
                                             struct region_entry *out)
{
    uint32_t group = region_entry_replication_group_id(s, local);
    return region_decode_newest_overwritten_entry(hidden_by(s, local),
                                                  region_applied_version_vector(s, group), out);
}
