/* A region's table state: memory management, accessors, and putting a new table into force. */
#include "core/region/table/table_int.h"
#include "base/check.h"
#include "base/prng.h"

/* ---- copies ---- */

void region_table_free_deep_copy(struct region_owned_table *table)
{
    if (table->table.epoch)
        arena_close(&table->arena);
    table->table = (struct region_table){ 0 };
}

void region_table_replace_with_deep_copy(struct region_owned_table *destination,
                                         struct alloc *alloc, const struct region_table *source)
{
    struct region_owned_table old = *destination;
    struct buf bytes;
    arena_open_small(&destination->arena, alloc);
    buf_open(&bytes, alloc);
    region_table_encode(source, &bytes);
    enum err err = region_table_decode(buf_all(&bytes), &destination->arena, &destination->table);
    CHECK(err == ERR_OK); /* the code that built the table has already validated it */
    buf_close(&bytes);
    region_table_free_deep_copy(&old);
}

void region_name_copy_from_span(struct region_name *n, struct span name)
{
    CHECK(name.len <= REGION_NAME_MAX);
    n->len = (uint8_t)name.len;
    if (name.len)
        memcpy(n->bytes, name.data, name.len);
}

/* ---- opening and closing ---- */

struct regions *regions_open(struct alloc *alloc)
{
    struct regions *r = mem_zero(alloc, sizeof(*r));
    r->alloc = alloc;
    return r;
}

void regions_close(struct regions *r)
{
    if (!r)
        return;
    region_table_free_deep_copy(&r->now);
    region_table_free_deep_copy(&r->next);
    region_table_free_deep_copy(&r->former);
    VEC_CLOSE(&r->reports, r->alloc);
    for (size_t i = 0; i < r->homes.n; i++)
        mem_free(r->alloc, r->homes.items[i].prefix, r->homes.items[i].prefix_len);
    VEC_CLOSE(&r->homes, r->alloc);
    VEC_CLOSE(&r->turns, r->alloc);
    VEC_CLOSE(&r->superseded, r->alloc);
    VEC_CLOSE(&r->joining, r->alloc);
    VEC_CLOSE(&r->lasts, r->alloc);
    mem_free(r->alloc, r, sizeof(*r));
}

/* ---- accessors ---- */

const struct region_table *regions_current_table(const struct regions *r)
{
    return r && r->now.table.epoch ? &r->now.table : NULL;
}

const struct region_table *regions_proposed_table(const struct regions *r)
{
    return r && r->next.table.epoch ? &r->next.table : NULL;
}

struct span regions_local_name(const struct regions *r)
{
    return r ? name_of(&r->self) : SPAN_NONE;
}

uint64_t regions_local_writer_id(const struct regions *r)
{
    return r ? r->origin : 0;
}

uint64_t regions_get_gossip_sequence_number(const struct regions *r)
{
    return r ? r->version : 0;
}

enum writer_retirement_reason regions_local_region_removal_reason(const struct regions *r)
{
    const struct region_table *t = regions_current_table(r);
    if (!t || region_find_index_by_name(t, name_of(&r->self)) >= 0)
        return REGION_END_NONE;
    for (size_t i = t->n_ended; i-- > 0;)
        if (span_equal(t->ended[i].name, name_of(&r->self)))
            return t->ended[i].why;
    return REGION_END_REMOVED;
}

enum writer_retirement_reason regions_get_reason_for_new_writer_id(const struct regions *r)
{
    return r ? r->renewing : REGION_END_NONE;
}

bool regions_self_is_coordinator(const struct regions *r, uint32_t group)
{
    const struct region_group *g = r ? region_group_find(&r->now.table, group) : NULL;
    return g && g->regions &&
           __builtin_ctz(g->regions) == region_find_index_by_name(&r->now.table, name_of(&r->self));
}

bool regions_local_region_is_drained(const struct regions *r)
{
    return r && r->drained;
}

enum region_drain regions_local_drain_mode(const struct regions *r)
{
    return r ? r->drained : REGION_DRAIN_NONE;
}

bool regions_all_confirmed_version(const struct regions *r)
{
    return r && r->now.table.upgraded;
}

uint32_t regions_missing_table_acks(const struct regions *r)
{
    uint32_t needed = 0;
    if (!regions_proposed_table(r) || r->proposer != r->origin)
        return 0;
    for (size_t i = 0; i < r->next.table.n_regions; i++)
        if (!span_equal(r->next.table.regions[i].name, name_of(&r->self)))
            needed |= UINT32_C(1) << i;
    return needed & ~r->confirmed;
}

static size_t add_group(const struct region_table *t, uint32_t group, uint64_t *out, size_t n)
{
    const struct region_group *g = region_group_find(t, group);
    for (size_t i = 0; g && i < t->n_regions; i++) {
        bool known = !(g->regions >> i & 1);
        for (size_t j = 0; j < n && !known; j++)
            known = out[j] == t->regions[i].origin;
        if (!known)
            out[n++] = t->regions[i].origin;
    }
    return n;
}

size_t regions_list_delete_ackers(const struct regions *r, uint32_t group, uint64_t *out)
{
    size_t n = r ? add_group(&r->now.table, group, out, 0) : 0;
    return r ? add_group(&r->next.table, group, out, n) : 0;
}

bool regions_may_accept_replication_record(const struct regions *r, uint32_t group,
                                           uint64_t writer_id, uint64_t number)
{
    if (!r)
        return false;
    const struct region_retired_writer *ended =
        region_find_retired_writer_id(&r->next.table, group, writer_id);
    if (ended && ended->last == REGION_LAST_OPEN)
        return false;
    ended = region_find_retired_writer_id(&r->now.table, group, writer_id);
    if (ended)
        return number <= ended->last;
    const struct region_group *g = region_group_find(&r->now.table, group);
    int at = region_find_index_by_writer_id(&r->now.table, writer_id);
    return g && at >= 0 && g->regions >> at & 1;
}

enum err regions_table_rejection(const struct regions *r, struct span *by)
{
    *by = r ? name_of(&r->refuser) : SPAN_NONE;
    return r ? r->refuser_why : ERR_OK;
}

/* ---- catching up ---- */

bool regions_local_region_is_joining_group(const struct regions *r, uint32_t group)
{
    for (size_t i = 0; r && i < r->joining.n; i++)
        if (r->joining.items[i] == group)
            return true;
    return false;
}

void regions_mark_local_region_joined(struct regions *r, uint32_t group)
{
    for (size_t i = 0; i < r->joining.n; i++)
        if (r->joining.items[i] == group) {
            r->joining.items[i] = r->joining.items[--r->joining.n];
            r->version++;
            return;
        }
}

struct span region_rejoining_name(const struct regions *r)
{
    bool outsider = r->now.table.epoch && r->proposer != r->origin &&
                    region_find_index_by_writer_id(&r->now.table, r->proposer) < 0;
    return outsider ? region_name_for_writer_id(&r->next.table, r->proposer) : SPAN_NONE;
}

void region_table_mark_group_for_catch_up(struct regions *r, uint32_t group)
{
    if (!regions_local_region_is_joining_group(r, group))
        VEC_PUSH(&r->joining, r->alloc, group);
    r->version++;
}

/* ---- origins ---- */

/* A region's new writer id is its old id plus a pseudo-random number of at most ORIGIN_STEP_BITS
 * bits. Ids less than 2^LINEAGE_BITS apart are assumed to belong to the same region.
 *
 * A region's ids stay close together for two reasons:
 * - Writer ids break ties between writes, and a new id should not change which region wins.
 * - A region must be able to tell its own ids from those of another cluster with the same name. */
enum { ORIGIN_STEP_BITS = 32, LINEAGE_BITS = 44 };

uint64_t region_generate_writer_id(const struct regions *r, int64_t now_ms)
{
    struct prng mix = { r->origin ^ (uint64_t)now_ms << 20 ^ r->version };
    return r->origin + 1 + (prng_next(&mix) >> (64 - ORIGIN_STEP_BITS));
}

bool writer_ids_are_of_same_region(uint64_t a, uint64_t b)
{
    return (a > b ? a - b : b - a) >> LINEAGE_BITS == 0;
}

/* Stops writes to shared keys until this region has a new writer id.
 *
 * Also raises the sequence number of our gossip messages (r->version) to at least now_ms. A disk
 * rollback may have lowered that number, and other regions would then ignore our messages as
 * outdated. */
void region_pause_writes_to_replicated_keys(struct regions *r, enum writer_retirement_reason why,
                                            int64_t now_ms)
{
    r->renewing = (uint8_t)why;
    r->reissuing = false;
    r->version = r->version < (uint64_t)now_ms ? (uint64_t)now_ms : r->version + 1;
}

static void follow_origin(struct regions *r, const struct region_table *t, int64_t now_ms)
{
    int at = region_find_index_by_name(t, name_of(&r->self));
    bool was_in = region_find_index_by_name(&r->now.table, name_of(&r->self)) >= 0;
    if (at < 0 && was_in)
        region_table_replace_with_deep_copy(&r->former, r->alloc, &r->now.table);
    if (at < 0 && (was_in || region_find_retired_writer_id(t, 0, r->origin))) {
        r->origin = region_generate_writer_id(r, now_ms);
        r->drained = REGION_DRAIN_NONE;
        region_pause_writes_to_replicated_keys(r, REGION_END_NONE, now_ms);
    } else if (at >= 0 && t->regions[at].origin != r->origin) {
        /* The table lists a newer writer id for this region than the one that we have stored, so
         * our disk was rolled back. Stop writing shared keys. */
        r->origin = t->regions[at].origin;
        region_pause_writes_to_replicated_keys(r, REGION_END_FORKED, now_ms);
    }
}

/* Makes `t` the active region table. If that adds this region to an existing replication group, the
 * region is marked as having to copy the group's data from the others. */
void region_table_activate(struct regions *r, const struct region_table *t, int64_t now_ms)
{
    const struct region_table *was = &r->now.table;
    struct span self = name_of(&r->self);
    for (size_t i = 0; i < t->n_groups; i++) {
        uint32_t id = t->groups[i].id;
        bool begins = t->epoch == 1 || (was->epoch && !region_group_find(was, id));
        if (!begins && region_is_in_replication_group(t, self, id) &&
            !region_is_in_replication_group(was, self, id))
            region_table_mark_group_for_catch_up(r, id);
    }
    if (t->cut != was->cut)
        region_clear_changed_homes(r, t);
    follow_origin(r, t, now_ms);
    region_table_replace_with_deep_copy(&r->now, r->alloc, t);
    region_table_free_deep_copy(&r->next);
    r->lasts.n = r->reports.n = 0;
    r->confirmed = 0;
    r->version++;
}
