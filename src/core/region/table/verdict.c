/* Checks whether this region may execute a write. All shared keys in the write must be writable
 * here, and must belong to one replication group.
 *
 * A write may mix shared and region-local keys. A mixed write cannot be forwarded to the home
 * region, because it would change that region's local keys instead of ours. */
#include "core/region/table/table_int.h"
#include "core/region/typed/typed.h"

struct check {
    const struct region_state *state;
    struct region_verdict *out;
    struct region_key_placement first;
    /* `local` is a region-local key that the request writes. `prefix` and `end` are used while
     * scanning the keys of a range that the request deletes. `prefix` is the shared prefix being
     * scanned, and `end` is the end of the range, or empty if it has none. */
    struct span local, prefix, end;
};

static void refuse(struct check *j, enum err err, struct span key)
{
    if (j->out->err)
        return;
    j->out->err = err;
    j->out->key = key;
}

/* True if only the prefix's home region may write the key. Some reserved keys are an exception even
 * under a prefix with a home: each region has its own such keys, named after it, and writes them
 * itself. */
static bool belongs_to_home(struct region_key_placement place, struct span key)
{
    if (place.kind != REGION_HOME)
        return false;
    int row = keys_find_reserved_prefix(key);
    return row < 0 || keys_rows[row].region != KEYS_REGION_OWN;
}

/* Checks one written key. Returns true if the key is shared. */
static bool check_key(struct check *j, struct span key, bool lease)
{
    struct region_verdict *out = j->out;
    struct region_key_placement place = region_get_key_placement(j->state->table, key);
    bool ours;
    if (place.kind == REGION_LOCAL) {
        /* If the key's prefix is about to be shared, refuse two kinds of write that would block the
         * sharing:
         * - a write with a lease;
         * - any write, if another region proposed the sharing. Only the proposer may have keys
         *   under the prefix. */
        if (region_proposed_table_replicates_key(j->state->table, key, &ours) && (lease || !ours))
            refuse(j, lease ? ERR_REGION_LEASE : ERR_REGION_JOINING, key);
        j->local = key;
        return false;
    }
    if (!out->group) {
        j->first = place;
        out->group = place.group;
        out->key = key;
        out->home = place.home;
    } else if (place.group != out->group || place.may != j->first.may ||
               (place.may == REGION_ELSEWHERE && !span_equal(place.home, out->home))) {
        refuse(j, ERR_REGION_MIXED, out->key);
        out->other_key = key;
        out->other_home = place.home;
    }
    out->needs_home = out->needs_home || belongs_to_home(place, key);
    out->typed = out->typed || region_get_crdt_type_of_key(j->state->table, key);
    if (lease)
        refuse(j, ERR_REGION_LEASE, key);
    out->bytes += OP_OVERHEAD_BYTES + key.len;
    if (++j->out->ops > region_ops_max(out->is_change))
        refuse(j, ERR_REGION_MANY, out->key);
    return true;
}

/* Checks that this region may make the put, and adds the value's size to the bytes to replicate.
 * With etcd's ignore_value, the key's stored value is replicated, so its size counts instead. A
 * CRDT key's bytes are counted later, by region_rewrite_crdt_put_as_merged_value. */
static void check_put(struct check *j, const struct kv_put *put)
{
    if (!check_key(j, put->key, put->lease != 0) ||
        region_get_crdt_type_of_key(j->state->table, put->key))
        return;
    const struct kv_version *kept = put->ignore_value ? kv_get(j->state->kv, put->key, 0) : NULL;
    j->out->bytes += kept ? kv_value(kept).len : put->value.len;
}

/* Checks that this region may delete the key, and adds the deletion to the size of the replication
 * record.
 *
 * A bounded counter cannot be deleted. Each region holds a share of the counter's value, and the
 * other regions would keep spending their shares after the deletion. */
static void check_key_deletion(struct check *j, struct span key)
{
    uint8_t type = region_get_crdt_type_of_key(j->state->table, key);
    size_t parts = type ? crdt_count_parts_of_key(j->state, key) : 0;
    j->out->ops += parts;
    j->out->bytes += parts * (PART_OVERHEAD_BYTES + key.len);
    /* Exempt the server's own deletions of AppRole secret IDs, confirmations, revocations and
     * certificates from the limit on mass deletion. Logins, logouts and expiry cause such
     * deletions, and the limit must not block them. */
    bool exempt =
        j->out->by_server &&
        (span_starts(key, SPAN(KEYS_SECRET_IDS)) || span_starts(key, keys_prefix(KEYS_CONFIRMED)) ||
         span_starts(key, SPAN("confman/pki/")) || span_starts(key, keys_prefix(KEYS_REVOKED)));
    j->out->deletions += check_key(j, key, false) && !exempt;
    if (type == REGION_TYPE_BOUNDED)
        refuse(j, ERR_REGION_TYPE, key);
}

/* ---- ranges ---- */

static bool open_ended(struct span end)
{
    return end.len == 1 && end.data[0] == 0;
}

bool region_range_ends_within(struct span end, struct span prefix)
{
    size_t n = prefix.len;
    return !end.len || span_starts(end, prefix) ||
           (end.len == n && !memcmp(end.data, prefix.data, n - 1) &&
            end.data[n - 1] == prefix.data[n - 1] + 1);
}

static bool in_range(const struct check *j, struct span key)
{
    return !j->end.len || span_compare(key, j->end) < 0;
}

static bool visit_shared(void *context, struct span key, const struct kv_version *v)
{
    struct check *j = context;
    (void)v;
    if (!span_starts(key, j->prefix) || !in_range(j, key))
        return false;
    check_key_deletion(j, key);
    return !j->out->err;
}

static bool visit_local(void *context, struct span key, const struct kv_version *v)
{
    struct check *j = context;
    (void)v;
    if (in_range(j, key) && !region_get_replication_group_of_key(j->state->table, key))
        j->local = key;
    return in_range(j, key) && !j->local.len;
}

static void check_delete(struct check *j, const struct kv_delete *d)
{
    const struct region_table *t = state_table(j->state);
    const struct region_prefix_rule *rule =
        region_find_prefix_rule_for_key(j->state->table, d->key);
    size_t before = j->out->ops;
    if (!d->range_end.len) {
        check_key_deletion(j, d->key);
        return;
    }
    j->end = open_ended(d->range_end) ? SPAN_NONE : d->range_end;
    for (size_t i = 0; i < t->n_rules && !j->out->err && in_range(j, t->rules[i].prefix); i++) {
        j->prefix = t->rules[i].prefix;
        if (rule == &t->rules[i] || span_compare(j->prefix, d->key) > 0)
            kv_scan(j->state->kv, rule == &t->rules[i] ? d->key : j->prefix, 0, visit_shared, j);
    }
    bool within = rule && region_range_ends_within(d->range_end, rule->prefix);
    /* A deleted range inside a shared prefix counts as a write to that prefix even if the scan
     * found no keys. The home region may have keys in the range that have not arrived here yet. */
    if (j->out->ops == before && within)
        check_key(j, d->key, false);
    else if (j->out->ops == before)
        j->local = d->key;
    else if (!j->out->err && !within)
        kv_scan(j->state->kv, d->key, 0, visit_local, j);
}

/* Refuses a read within a shared prefix that this region does not store. A region that was removed
 * from the federation is exempt, and keeps serving the data that it has. */
static void check_read(struct check *j, const struct kv_range *r)
{
    struct region_key_placement place = region_get_key_placement(j->state->table, r->key);
    if (place.may == REGION_ABSENT && !regions_local_region_removal_reason(j->state->table) &&
        region_range_ends_within(r->range_end, place.rule))
        refuse(j, ERR_REGION_ABSENT, r->key);
}

static void check_op(struct check *j, const struct kv_op *op)
{
    if (op->type == KV_OP_PUT)
        check_put(j, &op->put);
    else if (op->type == KV_OP_DELETE)
        check_delete(j, &op->del);
    else if (op->type == KV_OP_RANGE)
        check_read(j, &op->range);
    if (op->type != KV_OP_TXN)
        return;
    for (size_t i = 0; i < op->txn->n_success && !j->out->err; i++)
        check_op(j, &op->txn->success[i]);
    for (size_t i = 0; i < op->txn->n_failure && !j->out->err; i++)
        check_op(j, &op->txn->failure[i]);
}

void region_check_kv_op(const struct region_state *s, const struct kv_op *op,
                        struct region_verdict *out)
{
    static const enum err errs[] = {
        [REGION_WRITABLE] = ERR_OK,
        [REGION_ELSEWHERE] = ERR_REGION_ELSEWHERE,
        [REGION_MOVING] = ERR_REGION_MOVING,
        [REGION_ABSENT] = ERR_REGION_ABSENT,
        [REGION_JOINING] = ERR_REGION_JOINING,
        [REGION_DRAINED] = ERR_REGION_DRAINED,
    };
    struct check j = { .state = s, .out = out };
    check_op(&j, op);
    if (out->err || !out->group)
        return;
    out->err = errs[j.first.may];
    if (out->err == ERR_REGION_ELSEWHERE && j.local.len) {
        out->err = ERR_REGION_MIXED;
        out->other_key = j.local;
    }
}

/* ---- before a prefix is shared ---- */

bool region_peer_proposed_key(const struct region_state *s, struct span key)
{
    bool ours;
    return s && region_proposed_table_replicates_key(s->table, key, &ours) && !ours;
}

struct search {
    struct span prefix;
    bool leases, found;
};

/* Scan callback that stops at the first key under the prefix. If search.leases is set, the key must
 * also have a lease.
 *
 * Keys that are never replicated do not count. Neither do KEYS_SEAL and KEYS_MIGRATED: every
 * unsealed or upgraded cluster has them, and the home region's records will replace them. */
static bool search_key(void *context, struct span key, const struct kv_version *v)
{
    struct search *x = context;
    if (!span_starts(key, x->prefix))
        return false;
    int row = keys_find_reserved_prefix(key);
    if (row < 0 ||
        (keys_rows[row].region != KEYS_REGION_LOCAL && row != KEYS_SEAL && row != KEYS_MIGRATED))
        x->found = !x->leases || kv_lease(v);
    return !x->found;
}

static bool only_root(const struct auth_names *names)
{
    return names->n == 0 || (names->n == 1 && span_equal(names->items[0], AUTH_ROOT));
}

bool region_prefix_has_keys(void *state, struct span prefix)
{
    const struct region_state *s = state;
    struct search x = { .prefix = prefix };
    struct auth_names users, roles;
    struct arena arena;
    kv_scan(s->kv, prefix, 0, search_key, &x);
    if (x.found || !span_equal(prefix, REGION_OWN_RULE))
        return x.found;
    arena_open(&arena, s->alloc);
    auth_users(s->auth, &arena, &users);
    auth_roles(s->auth, &arena, &roles);
    x.found = !only_root(&users) || !only_root(&roles);
    arena_close(&arena);
    return x.found;
}

bool region_prefix_has_keys_with_leases(const struct region_state *s, struct span prefix)
{
    struct search x = { .prefix = prefix, .leases = true };
    kv_scan(s->kv, prefix, 0, search_key, &x);
    return x.found;
}
