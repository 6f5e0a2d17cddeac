/* Encodes, decodes and executes the log commands that drive cross-region replication. */
#include "core/region/repair/reshare.h"
#include "core/region/typed/typed.h"

void region_command_encode(const struct region_command *c, struct buf *out)
{
    const uint64_t numbers[] = { c->origin, c->number, c->chain, c->cluster, c->proof };
    CHECK(c->kind && c->kind < REGION_DO_KINDS && c->group <= REGION_GROUPS_MAX);
    buf_u8(out, c->kind);
    buf_u8(out, c->flag);
    buf_u8(out, (uint8_t)c->group);
    for (size_t i = 0; i < sizeof(numbers) / sizeof(*numbers); i++)
        buf_varint(out, numbers[i]);
    buf_sized(out, c->bytes);
}

bool region_command_decode(struct span *bytes, struct region_command *out)
{
    struct decoder in = { .rest = *bytes };
    out->kind = decoder_read_bounded_u8(&in, REGION_DO_KINDS - 1);
    out->flag = decoder_read_bounded_u8(&in, 1);
    out->group = decoder_read_bounded_u8(&in, REGION_GROUPS_MAX);
    out->origin = decoder_read_varint(&in);
    out->number = decoder_read_varint(&in);
    out->chain = decoder_read_varint(&in);
    out->cluster = decoder_read_varint(&in);
    out->proof = decoder_read_varint(&in);
    out->bytes = decoder_read_length_prefixed(&in, INT32_MAX);
    *bytes = in.rest;
    return !in.bad && out->kind;
}

/* The context of the command that is being executed. */
struct execution {
    struct region_state *s;
    const struct region_command *c;
    int64_t now_ms;
    struct arena *arena;
    uint8_t outcome;
};

/* ---- the table ---- */

static uint64_t last_applied_number(void *state, uint32_t group, uint64_t origin)
{
    return version_vector_get(region_applied_version_vector(state, group), origin);
}

static uint64_t last_chain_hash(void *state, uint32_t group, uint64_t origin)
{
    return region_applied_chain_hash(state, group, origin);
}

/* Stores the cluster id and the seal key's fingerprint that the command carries.
 *
 * A changed cluster id means that this cluster was restored from a backup. A restored region must
 * not write more replication records under its old writer id. So writes to shared keys are paused
 * until it has a new one. */
static void record_cluster_identity(struct execution *x)
{
    struct region_state *s = x->s;
    s->table->auth = auth_enabled(s->auth);
    if (x->c->proof)
        s->table->proof = x->c->proof;
    if (!x->c->cluster)
        return;
    if (s->cluster != x->c->cluster && s->cluster &&
        region_self_is_in_replication_group(s, AUTH_GROUP))
        region_pause_writes_to_replicated_keys(s->table, REGION_END_RESTORED, x->now_ms);
    s->cluster = x->c->cluster;
}

static bool all_delivered(const struct region_state *s)
{
    uint64_t origin = s->table->origin;
    for (const struct group *g = s->groups; g <= s->groups + REGION_GROUPS_MAX; g++)
        if (version_vector_get(&g->stable, origin) < version_vector_get(&g->applied, origin))
            return false;
    return !s->table->renewing;
}

static enum err check_keys_of_prefix(struct region_state *s, const struct region_change *c)
{
    if (c->rule_type && !region_find_prefix_rule_for_key(s->table, c->prefix) &&
        region_prefix_has_keys(s, c->prefix))
        return ERR_REGION_TYPE_KEYS;
    return c->prefix.len && region_prefix_has_keys_with_leases(s, c->prefix) ? ERR_REGION_LEASE
                                                                             : ERR_OK;
}

/* While a prefix moves to a new replication group, the regions of its old group still serve reads
 * of the prefix. A region that joined the old group now would serve those reads without having the
 * prefix's keys.
 *
 * If the change `c` would add a region to such an old group, this sets c->force, which makes `c`
 * use a different group. */
static void protect_previous_groups(const struct region_state *s, struct region_change *c)
{
    if (region_has_copy_recovery(s) && region_change_expands_old_group(state_table(s), c))
        c->force = true;
}

enum err region_validate_prefix_rule_change(struct region_state *s, const struct region_change *c,
                                            struct arena *arena)
{
    enum err err = check_keys_of_prefix(s, c);
    struct region_change change = *c;
    protect_previous_groups(s, &change);
    return err ? err : regions_dry_run_prefix_rule_change(s->table, &change, arena);
}

static enum err apply_table_change(struct execution *x, const struct regions_callbacks *around)
{
    struct region_change c;
    if (region_change_decode(x->c->bytes, x->arena, &c) != ERR_OK)
        return ERR_BAD_REQUEST;
    if (c.kind == REGION_CHANGE_SWITCH && x->c->chain != state_table(x->s)->epoch)
        return ERR_REGION_PENDING; /* the region table changed after the proposal */
    if (c.kind == REGION_CHANGE_FOUND)
        c.prefix = REGION_OWN_RULE;
    /* After a prefix's rule changes, one region sends the prefix's keys to the others. If this
     * region has not finished doing so, setting `force` hands that job to another region. Our own
     * data may be outdated, because REGION_CHANGE_RENEW (which gives this region a new writer id)
     * follows events such as a restore. */
    if (c.kind == REGION_CHANGE_RENEW)
        c.force = region_has_copy_recovery(x->s);
    protect_previous_groups(x->s, &c);
    enum err err = check_keys_of_prefix(x->s, &c);
    if (err)
        return err;
    if (c.kind == REGION_CHANGE_REMOVE && span_equal(c.name, regions_local_name(x->s->table)) &&
        !all_delivered(x->s))
        return ERR_REGION_SELF;
    return regions_apply_table_change(x->s->table, &c, x->arena, around);
}

static enum err do_table(struct execution *x)
{
    struct region_state *s = x->s;
    uint64_t epoch = state_table(s)->epoch, origin = s->table->origin;
    uint64_t cut = state_table(s)->cut, confirmed = region_last_rule_change_time(s);
    struct saved_failover_epoch eras = version_range_save(s, x->arena);
    bool new_cluster = epoch && s->cluster && x->c->cluster && s->cluster != x->c->cluster;
    record_cluster_identity(x);
    struct state_before_table_change before = {
        origin, x->c->number, s->table->renewing == REGION_END_RESTORED && !s->table->reissuing
    };
    struct regions_callbacks around = { s,          region_prefix_has_keys, last_applied_number,
                                        s->cluster, last_chain_hash,        x->now_ms,
                                        x->c->flag };
    enum err err = x->c->kind == REGION_DO_CHANGE
                       ? apply_table_change(x, &around)
                       : regions_gossip_apply(s->table, x->c->bytes, x->arena, &around);
    if (epoch != state_table(s)->epoch || origin != s->table->origin)
        region_adopt_new_table(
            s, s->features.data_loss_recovery ? before : (struct state_before_table_change){ 0 });
    /* A cluster that was restored from a backup must pause its writes with the reason "restored".
     * Applying the new table may have paused them with the reason "forked" instead. That happens if
     * the backup was made before this region got its current writer id, or before it last rejoined.
     * "Forked" is wrong here, because the cluster has written nothing since the restore. */
    if (s->table->restore_rules && (new_cluster || before.restored) &&
        s->table->renewing != REGION_END_RESTORED &&
        region_self_is_in_replication_group(s, AUTH_GROUP))
        region_pause_writes_to_replicated_keys(s->table, REGION_END_RESTORED, around.now_ms);
    if (cut != state_table(s)->cut) {
        /* A prefix rule has changed, so check for a disk rollback. Every region must confirm such a
         * change before it takes effect. If we do not remember confirming it, our disk was rolled
         * back.
         *
         * Skip the check if the change took effect as soon as we proposed it (REGION_DO_CHANGE).
         * That happens only if we are the only region, and then nobody confirms anything. */
        if (x->c->kind != REGION_DO_CHANGE)
            region_pause_writes_if_disk_rolled_back(s, confirmed, x->now_ms);
        region_regroup_crdts(s);
        version_range_restore(s, eras, x->now_ms);
    }
    if (epoch != state_table(s)->epoch)
        version_range_init_shared(s, x->now_ms);
    return err;
}

static enum err do_move(struct execution *x)
{
    struct region_state *s = x->s;
    struct region_home_move m;
    uint32_t group;
    bool home;
    if (region_home_move_decode(x->c->bytes, &m) != ERR_OK)
        return ERR_BAD_REQUEST;
    buf_reset(&s->scratch);
    enum err err = regions_build_op_to_change_home_region(s->table, &m, &home, &group, &s->scratch);
    if (err)
        return err;
    /* Do not take over as the home region while catching up. Anti-entropy can deliver the old
     * home's handover ahead of its last writes, so we could start writing without having them. */
    if (m.kind == REGION_MOVE_TAKE && region_is_catching_up(s, group))
        return ERR_REGION_JOINING;
    const struct region_prefix_rule *rule = region_get_prefix_rule(state_table(s), m.prefix);
    struct span earlier_home =
        arena_copy(x->arena, regions_get_home_region_status(s->table, rule).region);
    struct region_op ops[2] = { { .kind = home ? REGION_OP_HOME : REGION_OP_HAND,
                                  .body = arena_copy(x->arena, buf_all(&s->scratch)) } };
    size_t n = 1;
    bool starts_eras =
        m.kind == REGION_MOVE_FORCE && !regions_get_key_version_range_index(s->table, m.prefix);
    if (m.kind == REGION_MOVE_FORCE && regions_all_confirmed_version(s->table))
        ops[n++] = region_build_forced_failover_op(s->table, m.prefix, x->arena);
    struct region_write_info about = { .time_ms = x->now_ms };
    struct region_record_stamp mark =
        region_write_replication_record(s, group, region_next_hlc(s), ops, n, &about);
    for (size_t i = 0; i < n; i++)
        region_apply_home_region_move(s, &ops[i], mark);
    if (starts_eras)
        version_range_skip_used(s, rule, x->now_ms);
    if (m.kind == REGION_MOVE_TAKE)
        version_range_advance_on_loss(s, rule, earlier_home, x->now_ms);
    revocation_enforce_and_resend(s, NULL);
    return ERR_OK;
}

static enum err do_drain(struct execution *x)
{
    struct regions *r = x->s->table;
    /* Do not relax a full drain to a partial one while a change of the region table is pending. The
     * change may remove this region, which must then write nothing. */
    bool may_be_leaving = r->drained == REGION_DRAIN_ALL && regions_proposed_table(r);
    if (!x->c->flag)
        r->drained = REGION_DRAIN_NONE;
    else if (!x->c->number || may_be_leaving)
        r->drained = REGION_DRAIN_ALL;
    else
        r->drained = x->c->number == 1 ? REGION_DRAIN_EXCEPT_CATALOG : REGION_DRAIN_EXCEPT_STATUS;
    x->s->table->version++;
    return ERR_OK;
}

static enum err do_auth_groups(struct execution *x)
{
    if (!regions_all_confirmed_version(x->s->table))
        return ERR_LEVEL;
    x->s->table->auth_groups = (uint32_t)x->c->number;
    return ERR_OK;
}

/* ---- streams ---- */

static enum err do_clock(struct execution *x)
{
    record_cluster_identity(x);
    x->s->clock_ms = x->now_ms;
    receipts_expire(&x->s->receipts, x->now_ms - REGION_REQUEST_MS);
    return ERR_OK;
}

static enum err do_record(struct execution *x)
{
    return region_apply_remote_record(x->s, x->c, x->arena, &x->outcome);
}

/* Advances the version vector of the writes that all regions have applied, and drops tombstones
 * that it covers. Refuses the command if the region table has changed since the vector was
 * computed, because the set of regions may now differ. */
static enum err do_stable(struct execution *x)
{
    struct region_state *s = x->s;
    struct group *g = &s->groups[x->c->group];
    struct decoder in = { x->c->bytes, x->arena, false };
    struct version_vector v;
    version_vector_read_from_decoder(&in, &v);
    if (!decoder_consumed_all_input(&in) || x->c->number != s->table->version ||
        region_is_catching_up(s, x->c->group) || !version_vector_dominates(&g->applied, &v))
        return ERR_REGION_PENDING;
    region_advance_stable_version_vector(s, x->c->group, &v);
    region_purge_tombstones(s, x->c->group, x->now_ms);
    receipts_expire(&s->receipts, x->now_ms - REGION_REQUEST_MS);
    return ERR_OK;
}

static enum err do_reissue(struct execution *x)
{
    if (x->c->number >= REGION_SPACES || !x->c->bytes.len)
        return ERR_BAD_REQUEST;
    region_rereplicate_entry(x->s, (uint8_t)x->c->number, x->c->bytes, x->c->chain, x->now_ms);
    return ERR_OK;
}

static enum err end_comparison(struct execution *x)
{
    struct version_vector before = { 0 };
    version_vector_copy(&before, x->s->alloc, &x->s->groups[AUTH_GROUP].applied);
    const struct region_table *t = state_table(x->s);
    bool joins = regions_local_region_is_joining_group(x->s->table, x->c->group);
    enum err err = anti_entropy_finish_merge(x->s, x->c, x->arena);
    if (!err && joins)
        version_range_init_shared(x->s, x->now_ms);
    for (size_t i = 0; !err && joins && i < t->n_rules; i++)
        if (t->rules[i].group == x->c->group)
            version_range_advance_on_loss(x->s, &t->rules[i], SPAN_NONE, x->now_ms);
    if (!err && x->c->group == AUTH_GROUP)
        revocation_enforce_and_resend(x->s, &before);
    version_vector_close(&before, x->s->alloc);
    return err;
}

static enum err do_leftover(struct execution *x)
{
    if (x->c->number >= REGION_SPACES || !x->c->bytes.len)
        return ERR_BAD_REQUEST;
    region_delete_leftover_key(x->s, (uint8_t)x->c->number, x->c->bytes, x->c->flag, x->now_ms);
    return ERR_OK;
}

static enum err do_merge(struct execution *x)
{
    switch (x->c->kind) {
    case REGION_DO_COMPARE:
        return anti_entropy_begin_merge(x->s, x->c, x->arena);
    case REGION_DO_ENTRY:
        return anti_entropy_merge_entry(x->s, x->c);
    case REGION_DO_JOINED:
        return end_comparison(x);
    default:
        return anti_entropy_apply_repair_command(x->s, x->c);
    }
}

/* ---- switching to a new origin (writer id), and leaving ---- */

static enum err do_restamp(struct execution *x)
{
    if (x->s->table->renewing)
        return ERR_REGION_PENDING;
    region_pause_writes_to_replicated_keys(x->s->table, REGION_END_RESTAMPED, x->now_ms);
    return ERR_OK;
}

static enum err do_cancel_restamp(struct execution *x)
{
    struct regions *r = x->s->table;
    if (!x->s->features.cancels_clock_correction)
        return ERR_LEVEL;
    if (x->c->number != r->version || r->renewing != REGION_END_RESTAMPED ||
        !region_writer_id_is_acked(r))
        return ERR_REGION_PENDING;
    r->renewing = REGION_END_NONE;
    enum err err = region_table_withdraw_proposal(r);
    if (x->s->features.revokes_after_cancel)
        revocation_enforce_and_resend(x->s, NULL);
    return err;
}

static enum err do_forked(struct execution *x)
{
    region_handle_diverged_replication_log(x->s, x->c, x->now_ms);
    return ERR_OK;
}

static enum err do_origin(struct execution *x)
{
    return region_switch_to_new_writer_id(x->s, x->c, x->now_ms, x->arena);
}

static enum err do_resume(struct execution *x)
{
    if (!x->s->table->reissuing || x->c->origin != x->s->table->origin)
        return ERR_REGION_PENDING;
    region_resume_writes_to_replicated_keys(x->s);
    return ERR_OK;
}

static enum err do_purge(struct execution *x)
{
    if (regions_local_region_removal_reason(x->s->table) != REGION_END_LEFT)
        return ERR_REGION_PENDING;
    region_delete_local_copy(x->s, x->now_ms, x->arena);
    return ERR_OK;
}

struct region_command_result region_execute_command(struct region_state *s,
                                                    const struct region_command *c, int64_t now_ms,
                                                    struct arena *arena)
{
    enum { ANYWHERE, IN_TABLE, IN_GROUP };
    static const struct {
        enum err (*run)(struct execution *x);
        uint8_t needs;
    } kinds[REGION_DO_KINDS] = {
        [REGION_DO_CHANGE] = { do_table, ANYWHERE },
        [REGION_DO_GOSSIP] = { do_table, ANYWHERE },
        [REGION_DO_CLOCK] = { do_clock, ANYWHERE },
        [REGION_DO_RECORD] = { do_record, ANYWHERE },
        [REGION_DO_MOVE] = { do_move, IN_TABLE },
        [REGION_DO_DRAIN] = { do_drain, IN_TABLE },
        [REGION_DO_RESTAMP] = { do_restamp, IN_TABLE },
        [REGION_DO_STABLE] = { do_stable, IN_GROUP },
        [REGION_DO_REISSUE] = { do_reissue, IN_TABLE },
        [REGION_DO_COMPARE] = { do_merge, IN_GROUP },
        [REGION_DO_ENTRY] = { do_merge, IN_GROUP },
        [REGION_DO_JOINED] = { do_merge, IN_GROUP },
        [REGION_DO_REPAIR] = { do_merge, IN_GROUP },
        [REGION_DO_FORKED] = { do_forked, IN_GROUP },
        [REGION_DO_ORIGIN] = { do_origin, IN_TABLE },
        [REGION_DO_RESUME] = { do_resume, IN_TABLE },
        [REGION_DO_PURGE] = { do_purge, ANYWHERE },
        [REGION_DO_AUTH_GROUPS] = { do_auth_groups, IN_TABLE },
        [REGION_DO_LEFTOVER] = { do_leftover, IN_TABLE },
        [REGION_DO_CANCEL_RESTAMP] = { do_cancel_restamp, IN_TABLE },
    };
    struct execution x = { s, c, now_ms, arena, REGION_APPLIED };
    uint8_t needs = kinds[c->kind].needs;
    if (needs != ANYWHERE &&
        !region_self_is_in_replication_group(s, needs == IN_GROUP ? c->group : AUTH_GROUP))
        return (struct region_command_result){ .err = regions_current_table(s->table)
                                                          ? ERR_REGION_ABSENT
                                                          : ERR_REGION_NONE };
    s->command_ms = now_ms;
    enum err err = kinds[c->kind].run(&x);
    if (!err)
        region_resolve_takeovers(s, now_ms);
    s->command_ms = 0;
    crdt_flush_on_key_change(s, SPAN_NONE);
    return (struct region_command_result){ err, x.outcome, s->began };
}
