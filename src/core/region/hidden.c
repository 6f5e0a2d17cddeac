/* Saves the entries that an unfinished anti-entropy run has overwritten. If the source region is
 * lost before the run ends, the copied entries are discarded and the saved ones are restored. The
 * store's history cannot provide them: it may be compacted, and users, roles and CRDT parts have no
 * history. Writes that lost to an unconfirmed write of this region are saved too, for restamp.c.
 *
 * A saved ("hidden") entry is stored in an item that has the stamp of the overwriting entry. So the
 * item is ignored once the key is written again, and can be dropped at any later time. */
#include "core/region/state_int.h"

static struct non_kv_item *find_item(const struct region_state *s, const struct entry *e)
{
    return non_kv_item_find(s, e->space | SPACE_HIDDEN, e->key);
}

/* Returns the saved, encoded entry that `here` overwrote, or an empty span. */
static struct span hidden_by(const struct region_state *s, const struct entry *here)
{
    const struct non_kv_item *x = find_item(s, here);
    if (!x)
        return SPAN_NONE;
    struct entry item = region_entry_from_non_kv_item(s, x);
    bool same = item.hlc == here->hlc && item.origin == here->origin && item.number == here->number;
    return same ? item.value : SPAN_NONE;
}

static void store(struct region_state *s, uint32_t group, const struct entry *hider,
                  struct span encoded)
{
    struct entry item = { .space = hider->space | SPACE_HIDDEN,
                          .key = hider->key,
                          .value = encoded };
    if (encoded.len)
        non_kv_item_add(s, group, &item, region_entry_make_write_stamp(s, group, hider));
}

static struct span encode(struct region_state *s, const struct entry *e)
{
    buf_reset(&s->scratch);
    region_entry_encode(e, &s->scratch);
    return buf_all(&s->scratch);
}

void anti_entropy_save_local_entry_for_abort(struct region_state *s, uint32_t group,
                                             const struct entry *here, const struct entry *theirs)
{
    const struct region_vector *applied = &s->groups[group].applied;
    if (!s->recovery_rules || !theirs->there || entry_is_in_vector(theirs, applied))
        return;
    bool certain = entry_is_valid(here) && entry_is_in_vector(here, applied);
    store(s, group, theirs, certain ? encode(s, here) : hidden_by(s, here));
}

static void store_if_newer(struct region_state *s, uint32_t group, const struct entry *here,
                           const struct entry *loser)
{
    struct entry kept;
    if (!region_find_overwritten_entry(s, here, &kept) || region_entry_compare(s, loser, &kept) > 0)
        store(s, group, here, encode(s, loser));
}

void anti_entropy_save_losing_write_for_abort(struct region_state *s, uint32_t group,
                                              const struct entry *here, const struct entry *loser)
{
    if (s->recovery_rules && !entry_is_in_vector(here, &s->groups[group].applied))
        store_if_newer(s, group, here, loser);
    region_save_loser_for_clock_correction(s, group, here, loser);
}

bool region_entry_is_unconfirmed_local_write(const struct region_state *s, uint32_t group,
                                             const struct entry *e)
{
    return s->clock_rules && e->origin == s->table->origin &&
           !entry_is_in_vector(e, &s->groups[group].stable);
}

void region_save_loser_for_clock_correction(struct region_state *s, uint32_t group,
                                            const struct entry *here, const struct entry *loser)
{
    if (region_entry_is_unconfirmed_local_write(s, group, here) &&
        region_entry_home_move_count(s, loser) == region_entry_home_move_count(s, here))
        store_if_newer(s, group, here, loser);
}

bool region_find_overwritten_entry(const struct region_state *s, const struct entry *here,
                                   struct entry *out)
{
    struct decoder in = { .rest = hidden_by(s, here) };
    region_entry_decode(&in, out);
    return decoder_consumed_all_input(&in) &&
           entry_is_in_vector(out, region_applied_version_vector(s, region_entry_group_id(s, out)));
}
