/* Checks and replicates commands that write keys, users or roles shared between regions. */
#include "core/machine/shared.h"
#include "core/region/table/table.h"

_Static_assert(2 * CHANGE_OPS_MAX + CHANGES_MAX <= REGION_CHANGE_OPS_MAX,
               "a record holds a change, an undo marker for each key, and a stop for each flag");

static struct region_features features_of(unsigned level)
{
    return (struct region_features){
        .data_loss_recovery = level >= MACHINE_LEVEL_RECOVERY,
        .revocations = level >= MACHINE_LEVEL_REVOCATIONS,
        .cascading_deletes = level >= MACHINE_LEVEL_CASCADE,
        .vault_conflicts = level >= MACHINE_LEVEL_VAULT_MERGE,
        .disk_rollback = level >= MACHINE_LEVEL_REWINDS,
        .failover = level >= MACHINE_LEVEL_FAILOVER,
        .unique_key_versions = level >= MACHINE_LEVEL_ERAS,
        .erases_destroyed_secrets = level >= MACHINE_LEVEL_CONFLICTS,
        .clock_correction = level >= MACHINE_LEVEL_CLOCKS,
        .denylists = level >= MACHINE_LEVEL_DENYLISTS,
        .repeated_restores = level >= MACHINE_LEVEL_RESTORES,
        .cancels_clock_correction = level >= MACHINE_LEVEL_RESTAMPS,
        .saves_deleted_transit_keys = level >= MACHINE_LEVEL_ARCHIVES,
        .rejoin_after_failover = level >= MACHINE_LEVEL_REJOINS,
        .breaks_home_ties = level >= MACHINE_LEVEL_HOME_TIES,
        .skips_past_deletions = level >= MACHINE_LEVEL_PAST_DELETIONS,
        .revokes_after_cancel = level >= MACHINE_LEVEL_CANCELS,
        .saves_anti_entropy_losers = level >= MACHINE_LEVEL_HIDDEN,
        .crdt_puts_await_copy = level >= MACHINE_LEVEL_CRDT_COPIES,
        .keeps_superseded_home_moves = level >= MACHINE_LEVEL_HOME_UNDO,
        .stops = level >= MACHINE_LEVEL_0_4,
        .whole_switch = level >= MACHINE_LEVEL_0_5,
        .undoes_once = level >= MACHINE_LEVEL_0_5,
    };
}

void machine_open_region_replication_state(struct machine *m)
{
    if (!m->region)
        m->region = region_state_open(m->alloc, m->kv, m->auth, &m->regions);
}

void machine_prepare_regions(struct machine *m)
{
    machine_open_region_replication_state(m);
    /* The cluster's first region command must run with the features of cluster version 21 at most,
     * even if the cluster's version is higher. Every existing release does this, and all members
     * must compute the same state. Changing it would therefore need a new cluster version. */
    unsigned level = m->level < MACHINE_LEVEL_CONFLICTS ? m->level : MACHINE_LEVEL_CONFLICTS;
    region_set_features(m->region, features_of(level));
}

bool machine_regions_have_version(const struct machine *m)
{
    bool alone = !regions_current_table(m->regions) && !regions_proposed_table(m->regions);
    return m->level >= MACHINE_LEVEL_REGIONS &&
           (alone || regions_all_confirmed_version(m->regions));
}

bool machine_key_is_multi_writer(const struct machine *m, struct span key)
{
    return m->regions && m->level >= MACHINE_LEVEL_DIGESTS &&
           region_get_key_placement(m->regions, key).kind == REGION_REPLICATED;
}

static bool changes_user(const struct request *r)
{
    return r->type >= REQUEST_USER_ADD && r->type <= REQUEST_USER_REVOKE;
}

static bool changes_role(const struct request *r)
{
    return r->type >= REQUEST_ROLE_ADD && r->type <= REQUEST_ROLE_REVOKE;
}

/* Rejects a write that is too large for one replication record.
 *
 * The size is checked only from cluster version MACHINE_LEVEL_RECORD_BYTES on. Below that version,
 * members of the previous release apply such a write, so this member must apply it too. Other
 * regions then receive it by anti-entropy. */
static enum err check_record_size(const struct machine *m, const struct request *r,
                                  const struct region_verdict *v)
{
    /* The server adds a put of "confman/fence" to some writes, to detect concurrent changes. Refuse
     * the write if its replication record has no room for that extra operation. */
    if (r->fence && r->fence->puts && v->ops >= REGION_OPS_MAX)
        return ERR_REGION_MANY;
    return m->level >= MACHINE_LEVEL_RECORD_BYTES && v->bytes > REGION_OPS_BYTES_MAX
               ? ERR_REGION_RECORD_SIZE
               : ERR_OK;
}

enum err machine_check_region_allows(const struct machine *m, const struct request *r,
                                     struct region_verdict *out)
{
    struct kv_op op;
    *out = (struct region_verdict){ 0 };
    if (!m->region)
        return ERR_OK;
    if (r->type == REQUEST_PUT)
        op = (struct kv_op){ .type = KV_OP_PUT, .put = r->put };
    else if (r->type == REQUEST_DELETE)
        op = (struct kv_op){ .type = KV_OP_DELETE, .del = r->del };
    else if (r->type == REQUEST_RANGE)
        op = (struct kv_op){ .type = KV_OP_RANGE, .range = r->range };
    else if (r->type == REQUEST_TXN)
        op = (struct kv_op){ .type = KV_OP_TXN, .txn = &r->txn };
    else if (request_changes_users_or_roles(r->type))
        op = (struct kv_op){ .type = KV_OP_PUT, .put.key = REGION_OWN_RULE };
    else
        return ERR_OK;
    out->by_server = r->auth_revision == REQUEST_BY_NODE;
    out->is_change = r->basis != NULL;
    region_check_kv_op(m->region, &op, out);
    if (!out->err)
        out->err = check_record_size(m, r, out);
    return out->err;
}

void machine_enable_region_features(struct machine *m)
{
    region_set_features(m->region, features_of(m->level));
}

enum err machine_check_shared_keys(struct machine *m, struct request *r, enum err err,
                                   struct arena *arena, uint32_t *group)
{
    struct region_verdict v;
    region_free_last_command_result(m->region);
    machine_enable_region_features(m);
    if (err)
        return err;
    if (r->id && region_find_revision_by_request_id(m->region, r->id))
        return ERR_REGION_REPEATED;
    err = machine_check_region_allows(m, r, &v);
    *group = v.group;
    if (err || !v.typed || (r->type != REQUEST_PUT && r->type != REQUEST_TXN))
        return err;
    err = r->type == REQUEST_PUT
              ? region_rewrite_crdt_put_as_merged_value(m->region, &r->put, &v, arena)
              : region_rewrite_txn_crdt_ops_as_puts(m->region, &r->txn, &v, arena);
    return err ? err : check_record_size(m, r, &v);
}

void machine_replicate_changes_to_regions(struct machine *m, const struct command *c,
                                          const struct kv_change *changes, size_t n,
                                          struct arena *arena)
{
    const struct request *r = &c->request;
    struct region_write_info about = { c->now_ms, r->author,
                                       span_of(r->id, r->id ? REGION_REQUEST_BYTES : 0),
                                       r->basis != NULL };
    struct auth_names users = { 0 };
    if (r->type == REQUEST_ROLE_DELETE) /* deleting a role also changes its users */
        auth_users(m->auth, arena, &users);
    for (size_t i = 0; i < users.n; i++)
        region_replicate_auth_change(m->region, REGION_USER, users.items[i], &about);
    if (r->type == REQUEST_USER_DELETE && n) /* see machine_end_user */
        region_replicate_local_write(m->region, changes, n, &about, arena);
    if (changes_user(r))
        region_replicate_auth_change(m->region, REGION_USER, r->auth.user, &about);
    else if (changes_role(r))
        region_replicate_auth_change(m->region, REGION_ROLE, r->auth.role, &about);
    else if (r->type != REQUEST_AUTH_UPDATE)
        region_replicate_local_write(m->region, changes, n, &about, arena);
    if (r->goal && r->goal->role.len)
        region_replicate_auth_change(m->region, REGION_ROLE, r->goal->role, &about);
    if (r->goal && r->goal->user.len)
        region_replicate_auth_change(m->region, REGION_USER, r->goal->user, &about);
}
