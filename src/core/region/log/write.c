/* Turns this region's writes into replication records. */
#include "core/region/access/marker.h"
#include "core/region/repair/reshare.h"
#include "core/region/typed/typed.h"

uint64_t region_next_hlc(const struct region_state *s)
{
    uint64_t clock = region_hlc(s->clock_ms);
    uint64_t cut = state_table(s)->cut;
    /* `cut` is the timestamp of the last change of a prefix rule. After such a change, the prefix's
     * existing keys are replicated again with the timestamp cut + 1 (reshare.c). A new write must
     * get a higher timestamp than those copies. */
    cut += cut && region_has_copy_recovery(s);
    uint64_t last = s->last_hlc > cut ? s->last_hlc : cut;
    return clock > last ? clock : last + 1;
}

void region_entry_set_stamp(const struct region_state *s, uint32_t group, uint64_t hlc,
                            struct region_entry *e)
{
    e->hlc = hlc;
    e->origin = s->table->origin;
    e->number = version_vector_get(&s->groups[group].applied, e->origin) + 1;
}

void region_advance_applied_position(struct region_state *s, uint32_t group, uint64_t writer_id,
                                     const struct region_record *r, struct span bytes)
{
    uint32_t index = region_ensure_writer(s, group, writer_id);
    struct writer_state *row = &s->rows.items[index];
    struct region_applied_record written = { group, writer_id, r->number, row->chain,
                                             arena_copy(&s->out, bytes) };
    VEC_PUSH(&s->written, s->alloc, written);
    row->chain = region_add_record_to_chain_hash(row->chain, bytes);
    if (s->features.disk_rollback && writer_id == s->table->origin)
        region_save_chain_hash_at_record(s, row, r->number);
    for (size_t i = 0; i < r->deps.n; i++)
        version_vector_set(&row->seen, s->alloc, r->deps.items[i].origin, r->deps.items[i].number);
    version_vector_set(&s->groups[group].applied, s->alloc, writer_id, r->number);
    if (r->hlc > s->last_hlc)
        s->last_hlc = r->hlc;
}

/* Computes the causal dependencies of this region's next record. The record depends on every record
 * of another region whose writes our clients may have read. That includes records that we have not
 * applied yet, if anti-entropy has already copied their writes. `deps` gets only the dependencies
 * that changed since our previous record. */
static void find_deps(struct region_state *s, uint32_t group, struct version_vector *deps)
{
    const struct group *g = &s->groups[group];
    const struct version_vector *seen =
        region_writer_last_known_version_vector(s, group, s->table->origin);
    for (size_t i = 0; i < g->rows.n; i++) {
        const struct writer_state *row = &s->rows.items[g->rows.items[i]];
        uint64_t number = version_vector_get(&g->applied, row->origin);
        if (row->ahead.number > number)
            number = row->ahead.number;
        if (row->origin != s->table->origin && number != version_vector_get(seen, row->origin))
            version_vector_set(deps, s->alloc, row->origin, number);
    }
}

struct region_record_stamp region_write_replication_record(struct region_state *s, uint32_t group,
                                                           uint64_t hlc,
                                                           const struct region_op *ops, size_t n,
                                                           const struct region_write_info *about)
{
    struct region_entry dot;
    region_entry_set_stamp(s, group, hlc, &dot);
    struct region_record r = { .number = dot.number,
                               .epoch = state_table(s)->epoch,
                               .hlc = hlc,
                               .time_ms = about->time_ms,
                               .author = about->author,
                               .request = about->request,
                               .ops = ops,
                               .n_ops = n };
    find_deps(s, group, &r.deps);
    r.ahead = region_has_partial_repair(s, group);
    r.applied = s->groups[group].applied;
    buf_reset(&s->scratch);
    region_record_encode(&r, &s->scratch);
    region_advance_applied_position(s, group, dot.origin, &r, buf_all(&s->scratch));
    version_vector_close(&r.deps, s->alloc);
    receipts_add(&s->receipts, about->request, kv_revision(s->kv), about->time_ms);
    return (struct region_record_stamp){ hlc, dot.origin, dot.number };
}

struct region_op region_build_replication_op_for_entry(const struct region_entry *e)
{
    if (e->space == REGION_PART)
        return (struct region_op){ .kind = REGION_OP_PART, .auth = { e->key, e->value } };
    if (e->space != REGION_KEY)
        return (struct region_op){ .kind =
                                       e->space == REGION_USER ? REGION_OP_USER : REGION_OP_ROLE,
                                   .auth = { e->key, e->value } };
    return (struct region_op){ .kind = e->there == THERE_VALUE ? REGION_OP_PUT : REGION_OP_DELETE,
                               .put = { e->key, e->type, e->count, e->version, e->value } };
}

/* ---- transactions ---- */

static const struct kv_stamp *stamp_key(void *context, struct span key, int64_t *era)
{
    const struct region_state *s = context;
    if (!region_get_replication_group_of_key(s->table, key))
        return NULL;
    *era = regions_get_key_version_range_index(s->table, key);
    return &s->stamp;
}

void region_begin_write_to_replicated_keys(struct region_state *s, uint32_t group)
{
    struct region_entry dot;
    region_entry_set_stamp(s, group, region_next_hlc(s), &dot);
    s->writing = group;
    s->stamp = region_entry_pack_stamp(s, group, &dot);
    kv_stamp_with(s->kv, stamp_key, s);
}

struct ops {
    VEC(struct region_op) list;
};

static void store_changed_parts(struct region_state *s, const struct crdt *t,
                                const struct region_write_info *about, struct ops *ops)
{
    for (size_t i = 0; i < t->n; i++) {
        if (!t->parts[i].changed)
            continue;
        struct region_entry e = crdt_encode_part_as_entry(s, t->key, &t->parts[i]);
        e.time_ms = about->time_ms;
        e.author = about->author;
        if (!non_kv_item_try_overwrite_in_place(s, t->parts[i].stored, &e, s->stamp))
            non_kv_item_add(s, s->writing, &e, s->stamp);
        e = region_entry_from_non_kv_item(s, s->groups[s->writing].last);
        VEC_PUSH(&ops->list, s->alloc, region_build_replication_op_for_entry(&e));
    }
}

static bool writes_key_twice(const struct kv_change *changes, size_t n)
{
    for (size_t i = 0; i < n; i++)
        if (changes[i].replaced != changes[i].prev)
            return true;
    return false;
}

void region_replicate_local_write(struct region_state *s, const struct kv_change *changes, size_t n,
                                  const struct region_write_info *about, struct arena *arena)
{
    struct ops ops = { 0 };
    /* Every other write waits for a large change, so it is spared the lookup of each key. */
    bool all_last = about->is_change && !writes_key_twice(changes, n);
    for (size_t i = 0; i < n; i++) {
        const struct kv_version *v = changes[i].now;
        bool last =
            all_last || i + 1 == n || kv_get(s->kv, kv_key(v), 0) == (v->tombstone ? NULL : v);
        if (last && !v->stamped && region_get_crdt_type_of_key(s->table, kv_key(v)))
            store_changed_parts(s, crdt_get_parts_changed_by_write(s, v, arena), about, &ops);
        if (!last || !region_get_replication_group_of_key(s->table, kv_key(v)))
            continue;
        struct region_entry e = region_entry_from_kv_version(s, v);
        VEC_PUSH(&ops.list, s->alloc, region_build_replication_op_for_entry(&e));
        if (s->writing == AUTH_GROUP) {
            struct region_entry before = changes[i].prev
                                             ? region_entry_from_kv_version(s, changes[i].prev)
                                             : (struct region_entry){ 0 };
            revocation_queue_markers(s, &before, &e);
            stop_queue_markers(s, changes, n, i);
        }
        if (v->tombstone)
            non_kv_item_add(s, s->writing, &e, s->stamp);
        else if (!changes[i].prev)
            non_kv_item_remove(s, non_kv_item_find(s, REGION_KEY, e.key));
    }
    if (s->markers.n)
        region_replicate_user_and_role_changes(s, s->stamp.hlc, ops.list.items, ops.list.n, about);
    else if (ops.list.n)
        region_write_replication_record(s, s->writing, s->stamp.hlc, ops.list.items, ops.list.n,
                                        about);
    VEC_CLOSE(&ops.list, s->alloc);
}

static void replicate_auth(struct region_state *s, enum region_space space, struct span name,
                           const struct region_write_info *about)
{
    struct region_entry e = region_find_replicated_entry_by_key(s, (uint8_t)space, name),
                        before = e;
    struct buf all;
    buf_open(&all, s->alloc);
    (space == REGION_USER ? auth_user_export : auth_role_export)(s->auth, name, &all);
    if (!span_equal(buf_all(&all), e.value)) {
        e.value = buf_all(&all);
        e.there = e.value.len ? THERE_VALUE : THERE_DELETED;
        e.time_ms = about->time_ms;
        e.author = about->author;
        region_entry_set_stamp(s, AUTH_GROUP, region_next_hlc(s), &e);
        struct region_op op = region_build_replication_op_for_entry(&e);
        non_kv_item_add(s, AUTH_GROUP, &e, region_entry_pack_stamp(s, AUTH_GROUP, &e));
        revocation_queue_markers(s, &before, &e);
        region_replicate_user_and_role_changes(s, e.hlc, &op, 1, about);
    }
    buf_close(&all);
}

/* Call this when `role` is created. A deleted role may have had the same name, and its users must
 * not get the new role.
 *
 * After a forced move of the home region, a user's replicated entry can still list the deleted
 * role. This function replicates each such user again, with the roles that the user has now. */
static void drop_former_members(struct region_state *s, struct span role,
                                const struct region_write_info *about)
{
    for (const struct non_kv_item *x = s->groups[AUTH_LIST].first; x; x = x->next) {
        struct region_entry user = region_entry_from_non_kv_item(s, x);
        if (!x->until && x->space == REGION_USER &&
            memmem(user.value.data, user.value.len, role.data, role.len))
            replicate_auth(s, REGION_USER, user.key, about);
    }
}

void region_replicate_auth_change(struct region_state *s, enum region_space space, struct span name,
                                  const struct region_write_info *about)
{
    if (space == REGION_ROLE && regions_all_confirmed_version(s->table) &&
        region_find_replicated_entry_by_key(s, REGION_ROLE, name).there != THERE_VALUE)
        drop_former_members(s, name, about);
    replicate_auth(s, space, name, about);
}

/* ---- replicating keys written before their prefix was shared, or discarded after a fork ---- */

/* Returns the timestamp for replicating an existing key under a new prefix rule. It is the later
 * of:
 * - the key's write time `time_ms` (or now_ms, if the write time is unknown or in the future);
 * - the timestamp just after the rule change. */
static uint64_t first_timestamp(const struct region_prefix_rule *rule, int64_t time_ms,
                                int64_t now_ms)
{
    uint64_t hlc = region_hlc(time_ms > 0 && time_ms < now_ms ? time_ms : now_ms);
    return rule->since && hlc <= rule->since ? rule->since + 1 : hlc;
}

void region_rereplicate_entry(struct region_state *s, uint8_t space, struct span key, uint64_t hlc,
                              int64_t now_ms)
{
    const struct regions *r = s->table;
    struct region_entry e = region_find_replicated_entry_by_key(s, space, key);
    uint32_t group = region_entry_replication_group_id(s, &e);
    const struct region_prefix_rule *rule =
        region_entry_find_prefix_rule(s, &e)
            ? region_entry_find_prefix_rule(s, &e)
            : region_find_prefix_rule_for_key(r, space == REGION_KEY ? key : REGION_OWN_RULE);
    if (!rule || !region_self_is_in_replication_group(s, group))
        return;
    bool founds = region_must_send_existing_keys(r, rule) && !r->renewing &&
                  !regions_local_region_is_joining_group(r, group);
    if (founds && entry_is_user_or_role(&e) && !e.there) {
        region_replicate_auth_change(s, space, key,
                                     &(struct region_write_info){ .time_ms = now_ms });
        return;
    }
    if (founds && e.fate == FATE_UNSTAMPED)
        e.hlc = region_has_copy_recovery(s) && rule->previous_group
                    ? rule->since + 1
                    : first_timestamp(rule, e.time_ms, now_ms);
    else if (!r->reissuing || e.fate != FATE_REISSUE ||
             (r->renewing == REGION_END_RESTAMPED &&
              !clock_correction_retimestamp_write(s, group, &e, hlc, now_ms)))
        return;
    else if (r->renewing == REGION_END_FORKED && s->features.disk_rollback)
        region_assign_version_after_fork(s, &e, now_ms);
    region_entry_set_stamp(s, group, e.hlc, &e);
    struct region_op op = region_build_replication_op_for_entry(&e);
    region_store_replicated_entry(s, group, &e);
    region_write_replication_record(
        s, group, e.hlc, &op, 1,
        &(struct region_write_info){ .time_ms = e.time_ms, .author = e.author });
}
