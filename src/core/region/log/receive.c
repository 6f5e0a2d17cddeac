/* Applies the records of other regions, exactly once and in order. A record is applied only after
 * all the records that its writer had seen. Permissions, quotas and schemas are not checked, so
 * applying cannot fail. */
#include "core/region/log/relay.h"
#include "core/region/repair/reshare.h"
#include "core/region/state_int.h"

/* True if the record `r` revokes access and must wait for our clock correction (restamp.c) to end.
 * This applies only if we are the home region of users and roles. There are two reasons to wait:
 * - We cannot write during the correction, so we could not enforce the revocation.
 * - Our corrected writes would wrongly look as if we had made them after seeing the revocation.
 *
 * Anti-entropy delivers the revocation after the correction. */
static bool must_follow_restamp(const struct region_state *s, const struct region_record *r)
{
    if (!s->table->renewing || !span_equal(region_get_key_placement(s->table, REGION_OWN_RULE).home,
                                           regions_local_name(s->table)))
        return false;
    for (const struct region_op *op = r->ops; op < r->ops + r->n_ops; op++)
        if (op->kind == REGION_OP_DELETE && region_is_revocation_marker(op->put.key))
            return true;
    return false;
}

enum region_outcome region_predict_apply(const struct region_state *s, uint32_t group,
                                         uint64_t writer_id, uint64_t chain_hash,
                                         const struct region_record *r)
{
    uint64_t applied = version_vector_get(region_applied_version_vector(s, group), writer_id);
    if (r->number <= applied)
        return REGION_KNOWN;
    if (!s || r->epoch > state_table(s)->epoch)
        return REGION_EPOCH;
    if (writer_id == s->table->origin)
        return REGION_OWN;
    if (!region_self_is_in_replication_group(s, group) ||
        !regions_may_accept_replication_record(s->table, group, writer_id, r->number))
        return REGION_ENDED;
    if (!region_may_apply_remote(s, group) || must_follow_restamp(s, r))
        return REGION_BUSY;
    if (r->number > applied + 1)
        return REGION_GAP;
    if (chain_hash != region_applied_chain_hash(s, group, writer_id))
        return REGION_CHAIN;
    if (r->unknown)
        return REGION_KIND;
    /* The record can be applied once this region has every write that the record's writer had seen.
     * r->deps lists only the dependencies that are new since the writer's previous record, so check
     * the older dependencies too. They can be missing even though we have the writer's earlier
     * records, because anti-entropy may have copied those records without their dependencies. */
    return region_has_applied_version_vector(s, group, &r->deps) &&
                   region_has_applied_version_vector(
                       s, group, region_writer_last_known_version_vector(s, group, writer_id))
               ? REGION_APPLIED
               : REGION_DEPS;
}

static bool deps_proposed(const struct region_state *s, const struct region_received_record *a)
{
    const struct version_vector *deps = &a->record->deps;
    for (size_t i = 0; i < deps->n; i++)
        if (region_dependency_sequence(s, a->group, deps->items[i]) >
            a->proposed(a->context, a->group, deps->items[i].origin))
            return false;
    return true;
}

enum region_admission region_record_must_wait(const struct region_state *s,
                                              const struct region_received_record *received)
{
    enum region_outcome outcome = region_predict_apply(s, received->group, received->origin,
                                                       received->chain, received->record);
    if (received->record->unknown)
        return REGION_WAIT_RELEASE;
    if (outcome == REGION_EPOCH)
        return REGION_WAIT_EPOCH;
    if (outcome == REGION_OWN || outcome == REGION_ENDED || outcome == REGION_BUSY)
        return REGION_WAIT;
    if (region_ms_to_wait_for_future_timestamp(s, received->record->hlc, received->wall_ms))
        return REGION_WAIT_CLOCK;
    /* Earlier records of the stream may be in the Raft log but not applied yet
     * (received->proposed). `outcome` is computed from the applied state, so it may then report a
     * gap or a hash mismatch that is not real. In that case, ignore it, and check only that this
     * record's dependencies have been proposed. */
    if (received->proposed)
        return deps_proposed(s, received) ? REGION_PROPOSE : REGION_WAIT;
    if (outcome == REGION_DEPS)
        return REGION_WAIT;
    return outcome == REGION_APPLIED ? REGION_PROPOSE : REGION_RESUBSCRIBE;
}

/* True if the region that wrote `op` had already applied `here`, our entry for the same key. The
 * two writes are then not concurrent. Normally it is enough to check that the writer's version
 * vector covers the record number of `here`.
 *
 * After a disk rollback, however, that number may have been used for two different records. A
 * vector from before the recovery could mean either of them, so the result is then false. */
static bool had_seen(const struct region_state *s, uint32_t group, const struct region_entry *op,
                     const struct region_record *r, const struct region_entry *here)
{
    if (here->origin == op->origin)
        return true;
    const struct region_retired_writer *e =
        region_find_retired_writer_id(state_table(s), group, here->origin);
    if (e && e->rewinds && r->epoch < e->epoch && here->number > e->common)
        return false;
    return entry_is_in_vector(
        here,
        r->ahead ? &r->applied : region_writer_last_known_version_vector(s, group, op->origin));
}

static void receive_entry(struct region_state *s, uint32_t group, const struct region_entry *op,
                          const struct region_record *r)
{
    if (region_entry_has_old_rule(s, group, op)) {
        region_save_old_rule_conflict(s, op);
        return;
    }
    if (region_entry_replication_group_id(s, op) != group)
        return;
    struct region_entry here = region_find_replicated_entry_by_key(s, op->space, op->key);
    int order = entry_is_valid(&here) ? region_entry_compare_write_order(s, op, &here) : 1;
    if (order > 0) {
        region_store_replicated_entry(s, group, op);
        if (entry_is_valid(&here) ? !had_seen(s, group, op, r, &here)
                                  : region_key_predates_sharing(s, &here) ||
                                        region_resent_entry_is_older_than_local(s, op, &here))
            region_save_losing_write_as_conflict(s, group, &here, op, NULL);
        else
            keyring_back_up_destroyed(s, &here, op);
        return;
    }
    anti_entropy_back_up_write(s, group, &here, op);
    /* The incoming write `op` loses to our entry `here`, which is normally recorded as a conflict.
     * But the two writes may not be concurrent at all. Another region may have applied `op` and
     * then `here`, and anti-entropy may have copied `here` to us before `op` arrived. Record no
     * conflict in that case. */
    bool came_ahead =
        !entry_is_in_vector(&here, &s->groups[group].applied) &&
        op->number <= region_find_writer_replication_state(s, group, op->origin)->ahead.number;
    if (order < 0 && !came_ahead)
        region_save_losing_write_as_conflict(s, group, op, &here, NULL);
}

void region_apply_home_region_move(struct region_state *s, const struct region_op *op,
                                   struct region_record_stamp stamp)
{
    if (op->kind == REGION_OP_HAND)
        (void)!regions_apply_home_region_handover(s->table, op->body, stamp);
    if (op->kind == REGION_OP_HOME)
        (void)!regions_apply_home_region_takeover(s->table, op->body, stamp);
    for (size_t i = 0; op->kind == REGION_OP_ORIGIN && i < op->origin.n_homes; i++) {
        const struct region_held *held = &op->origin.homes[i];
        if (held->prefix.len && held->prefix.len <= REGION_PREFIX_MAX)
            region_add_home_move_to_history(
                s->table, held->prefix,
                (struct home_generation){ 0, held->turn, stamp.origin, stamp.number });
    }
}

static void receive_op(struct region_state *s, const struct region_command *c,
                       const struct region_record *r, const struct region_op *op)
{
    struct region_entry e = { .there = THERE_DELETED,
                              .hlc = r->hlc,
                              .origin = c->origin,
                              .number = r->number,
                              .time_ms = r->time_ms,
                              .author = r->author };
    if (op->kind == REGION_OP_PUT) {
        e.key = op->put.key;
        e.there = THERE_VALUE;
        e.type = op->put.type;
        e.count = op->put.number;
        e.version = op->put.version;
        e.value = op->put.value;
    } else if (op->kind == REGION_OP_DELETE) {
        e.key = op->put.key;
    } else if (op->kind == REGION_OP_USER || op->kind == REGION_OP_ROLE ||
               op->kind == REGION_OP_PART) {
        e.space = op->kind == REGION_OP_USER   ? REGION_USER
                  : op->kind == REGION_OP_ROLE ? REGION_ROLE
                                               : REGION_PART;
        e.key = op->auth.name;
        e.value = op->auth.all;
        e.there = e.value.len ? THERE_VALUE : THERE_DELETED;
    } else {
        if (op->kind == REGION_OP_ORIGIN ||
            !region_home_move_is_outdated(s->table, op->body, c->group, r->hlc))
            region_apply_home_region_move(
                s, op, (struct region_record_stamp){ e.hlc, e.origin, e.number });
        return;
    }
    receive_entry(s, c->group, &e, r);
}

enum err region_apply_remote_record(struct region_state *s, const struct region_command *c,
                                    struct arena *arena, uint8_t *outcome)
{
    struct region_record r;
    if (region_record_decode(c->bytes, arena, &r) != ERR_OK)
        return ERR_CORRUPT;
    *outcome = (uint8_t)region_predict_apply(s, c->group, c->origin, c->chain, &r);
    if (*outcome != REGION_APPLIED)
        return ERR_OK;
    receipts_add(&s->receipts, r.request, kv_revision(s->kv) + 1, r.time_ms);
    region_begin_store_txn_if_needed(s, r.time_ms, r.author);
    region_advance_applied_position(s, c->group, c->origin, &r, c->bytes);
    for (size_t i = 0; i < r.n_ops; i++)
        receive_op(s, c, &r, &r.ops[i]);
    if (c->group != AUTH_GROUP)
        return ERR_OK;
    revocation_remove_grants(s, c->origin, &r);
    for (size_t i = 0; i < r.n_ops; i++)
        if (r.ops[i].kind == REGION_OP_PUT)
            keyring_save_deleted_key(s, r.ops[i].put.key);
    return ERR_OK;
}
