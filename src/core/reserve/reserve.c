/* The table of writes that a full store still accepts, using its reserve space. */
#include "core/reserve/reserve.h"
#include "core/account/account.h"
#include "core/bearer/bearer.h"
#include "core/catalog/catalog.h"
#include "core/config/config.h"
#include "core/database/database.h"
#include "core/flagset/flagset.h"
#include "core/keys/keys.h"
#include "core/rollout/rollout.h"
#include "core/secret/secret.h"

/* Bytes by which a stored record may grow when one boolean or timestamp field changes. */
enum { FIELD_BYTES = 32 };
/* Some log space is reserved for logins. Vault's response wrapping stores a response, and may use
 * that space if the response has at most this many bytes. That is enough for a login response.
 * Larger ones would quickly use up the space. */
enum { WRAPPED_BYTES_MAX = 8 << 10 };
/* A put of a maintenance state is exempt from prefix quotas only up to this size, which includes
 * the text of its reason. */
enum { EXEMPT_MAINTENANCE_BYTES_MAX = 4096 };

/* One put of the transaction that is being classified. */
struct write {
    const struct kv *kv;
    const struct kv_txn *txn;
    const struct kv_put *put;
    const struct kv_version *old; /* NULL if the key does not exist */
    struct arena *arena;
};

static bool always(const struct write *w)
{
    (void)w;
    return true;
}

static bool overwrites(const struct write *w)
{
    return w->old != NULL;
}

static bool changes_a_field(const struct write *w)
{
    return w->old && w->put->value.len <= w->old->value_size + FIELD_BYTES;
}

/* True if the put revokes the tokens of a built-in Vault auth method that is being disabled. */
static bool revokes_mount_tokens(const struct write *w)
{
    return span_starts(w->put->key, SPAN(BEARER_MOUNT_MARKERS));
}

static bool deletes_any_key(const struct kv *kv, const struct kv_delete *d, struct arena *arena)
{
    struct kv_range range = { .key = d->key, .range_end = d->range_end, .count_only = true };
    struct kv_range_result found;
    return kv_range(kv, &range, arena, &found) == ERR_OK && found.count;
}

/* True if the write disables a built-in Vault auth method. Such a write gets emergency priority in
 * the space reserve. If the method has been disabled before, the write must also delete at least
 * one key. Otherwise a client could use up the reserve by repeating the request. */
static bool disables_mount(const struct write *w)
{
    if (!revokes_mount_tokens(w))
        return false;
    for (size_t i = 0; w->old && i < w->txn->n_success; i++) {
        const struct kv_op *op = &w->txn->success[i];
        if (op->type == KV_OP_DELETE && deletes_any_key(w->kv, &op->del, w->arena))
            return true;
    }
    return !w->old;
}

/* True if the put updates an AppRole's secret ID to record that it was used once more. */
static bool uses_secret_id(const struct write *w)
{
    return span_starts(w->put->key, SPAN(KEYS_SECRET_IDS)) && changes_a_field(w);
}

/* True if the transaction stores only a Vault wrapping token and a small wrapped response from an
 * auth method. Such a write may use the space reserve. Two other kinds of response wrapping may
 * not, because a client could exhaust the reserve with them:
 * - Wrapping arbitrary data, which the default policy allows for every token.
 * - Rewrapping, which a client can repeat forever. It would even get the highest priority on a full
 *   disk, because it deletes the old token and token deletions have that priority. */
static bool wraps_response(const struct write *w)
{
    const struct kv_op *first = &w->txn->success[0];
    struct bearer_token token;
    return w->txn->n_success == 2 && first->type == KV_OP_PUT &&
           span_starts(first->put.key, keys_prefix(KEYS_TOKEN)) &&
           w->put->value.len <= WRAPPED_BYTES_MAX &&
           bearer_token_read(first->put.value, &token) == ERR_OK &&
           span_starts(token.path, SPAN("auth/"));
}

/* True if the put changes an existing user, role or configuration of a Vault auth method. Such a
 * put may use the space reserve.
 *
 * The marker key of a secret import (SECRETS_IMPORT_MARK) has the same prefix, so its put matches
 * too. This is harmless, because a transaction may use the reserve only if all its puts are allowed
 * to. The import's put of the secret itself is still checked separately. */
static bool edits_auth_method(const struct write *w)
{
    return w->old && span_starts(w->put->key, SPAN("confman/vault/data/"));
}

/* True if the put changes an existing Vault policy. The policy "default" always counts as existing,
 * even if it has never been stored. */
static bool edits_policy(const struct write *w)
{
    return w->old || span_is(span_from(w->put->key, keys_prefix(KEYS_POLICY).len), "default");
}

static bool deregisters(const struct write *w)
{
    return w->old && span_is(w->put->value, CATALOG_GONE);
}

static bool updates_instance(const struct write *w)
{
    return w->old && !span_is(kv_value(w->old), CATALOG_GONE) &&
           w->put->value.len <= w->old->value_size + CATALOG_OUTPUT_MAX;
}

/* Returns the size of an instance's record without the parts that change when a Eureka client
 * reports a status (api/eureka/info.c). Returns 0 if the value is not a record. */
static size_t size_without_status(struct span value, struct arena *arena)
{
    struct catalog_record r;
    struct buf b;
    size_t n_more = 0, n_checks = 0;
    if (!catalog_decode_record(value, arena, &r))
        return 0;
    struct catalog_pair *more = ARENA_ARRAY(arena, struct catalog_pair, r.n_more + 1);
    for (const struct catalog_pair *p = r.more; p < r.more + r.n_more; p++)
        if (!span_is(p->name, "status") && !span_is(p->name, "overriddenStatus") &&
            !span_is(p->name, "lastDirtyTimestamp"))
            more[n_more++] = *p;
    for (size_t i = 0; i < r.n_checks; i++)
        if (!span_is(r.checks[i].type, "status"))
            r.checks[n_checks++] = r.checks[i];
    r.more = more;
    r.n_more = n_more;
    r.n_checks = n_checks;
    buf_open(&b, arena->alloc);
    catalog_encode_record(&r, &b);
    size_t size = b.len;
    buf_close(&b);
    return size;
}

/* True if the put counts as a health report for a registered service instance. Eureka clients
 * report their health by registering again. Such a put qualifies if the rest of the record, without
 * the health status, does not grow. The status itself has a size limit, so repeated reports cannot
 * keep growing the record. */
static bool reports_status(const struct write *w)
{
    size_t rest = updates_instance(w) ? size_without_status(w->put->value, w->arena) : 0;
    return rest && w->put->value.len <= rest + CATALOG_OUTPUT_MAX &&
           rest <= size_without_status(kv_value(w->old), w->arena);
}

static bool has_short_reason(const struct write *w)
{
    return w->put->value.len <= EXEMPT_MAINTENANCE_BYTES_MAX;
}

/* True if the put writes a host's registry record in a transaction that also turns on maintenance
 * mode. Putting a host into maintenance creates that record if it is missing. */
static bool adds_host_for_maintenance(const struct write *w)
{
    struct catalog_key_parts host;
    if (!catalog_parse_key(w->put->key, CATALOG_SERVICES, &host) || host.service.len)
        return false;
    for (size_t i = 0; i < w->txn->n_success; i++) {
        const struct kv_op *op = &w->txn->success[i];
        if (op->type == KV_OP_PUT && span_starts(op->put.key, keys_prefix(KEYS_MAINTENANCE)))
            return true;
    }
    return false;
}

/* Returns the definition that the flag's environment reads now: its own, or an inherited one. */
static const struct kv_version *current_flag(const struct write *w)
{
    if (w->old)
        return w->old;
    const struct kv_version *found = NULL;
    struct span environment, name, chain[ENVIRONMENT_LEVELS_MAX];
    rollout_parse_key_environment_and_name(w->put->key, &environment, &name);
    size_t levels = environment_load_ancestry(w->kv, environment, 0, w->arena, chain);
    for (size_t i = 1; i < levels && !found; i++)
        found = kv_get(w->kv, flagset_key(w->arena, chain[i], name), 0);
    return found;
}

/* True if the write switches a flag off and changes nothing else. If the environment only inherited
 * the flag, the write stores a new copy of the flag. The store then grows, but by at most one copy
 * per environment. */
static bool only_switches_off(const struct write *w)
{
    const struct kv_version *current = current_flag(w);
    return current && flagset_change_is_kill_switch(kv_value(current), w->put->value, w->arena);
}

/* True if the write leaves the flag switched off, even if the flag is new or has other changes. */
static bool switches_off(const struct write *w)
{
    return flagset_is_flag_switched_off(w->put->value, w->arena);
}

static bool is_being_rolled_out(const struct kv *kv, struct span key, struct arena *arena)
{
    struct kv_range_result states = rollout_list_state_records(kv, 0, arena);
    for (size_t i = 0; i < states.n; i++) {
        if (rollout_encoded_state_is_finished(kv_value(states.items[i])))
            continue;
        const struct rollout *r =
            rollout_load(kv, rollout_id_from_state_key(states.items[i]), 0, arena);
        if (r && rollout_plan_find_change(&r->plan, key))
            return true;
    }
    return false;
}

/* True if the put is redundant, because it switches off a flag that is already off. Returns false
 * in two cases where such a put still has an effect:
 * - The put ends a rollout of the flag.
 * - The flag is off because of one field of its definition, and the put sets another field that
 *   also switches it off. */
static bool was_off(const struct write *w)
{
    if (!w->old || !flagset_is_flag_switched_off(kv_value(w->old), w->arena))
        return false;
    if (only_switches_off(w) &&
        !flagset_change_is_kill_switch(w->put->value, kv_value(w->old), w->arena))
        return false;
    return !is_being_rolled_out(w->kv, w->put->key, w->arena);
}

/* True if a write to a secret only deletes or destroys versions, or changes metadata. */
static bool adds_no_version(const struct write *w)
{
    struct secret *s = ARENA_ARRAY(w->arena, struct secret, 2);
    return w->old && secret_read(kv_value(w->old), &s[0]) == ERR_OK &&
           secret_read(w->put->value, &s[1]) == ERR_OK && s[0].current == s[1].current &&
           w->put->value.len <= w->old->value_size + s[0].n * FIELD_BYTES;
}

/* True if a write to a secret only deletes, undeletes or destroys versions. Such writes need little
 * space. At most they add a deletion timestamp to a version, and a version has only one such
 * timestamp. */
static bool changes_only_versions(const struct write *w)
{
    struct secret *s = ARENA_ARRAY(w->arena, struct secret, 2);
    return adds_no_version(w) && secret_read(kv_value(w->old), &s[0]) == ERR_OK &&
           secret_read(w->put->value, &s[1]) == ERR_OK && secret_has_same_settings(&s[0], &s[1]);
}

/* True if the secret's new record `value` deletes or destroys a version, compared with its current
 * record `stored`. */
static bool withdraws_version(const struct kv_version *stored, struct span value,
                              struct arena *arena)
{
    struct secret *s = ARENA_ARRAY(arena, struct secret, 2);
    bool known = stored && secret_read(kv_value(stored), &s[0]) == ERR_OK;
    if (secret_read(value, &s[1]) != ERR_OK)
        return false;
    for (const struct secret_version *v = s[1].versions; v < s[1].versions + s[1].n; v++) {
        const struct secret_version *was = known ? secret_find(&s[0], v->number) : NULL;
        if ((v->destroyed || v->deleted_ms) &&
            !(was && was->destroyed == v->destroyed && was->deleted_ms == v->deleted_ms))
            return true;
    }
    return false;
}

/* True if the put is part of releasing a Consul lock, which rewrites the locked key and deletes a
 * KEYS_KV_LOCK key. */
static bool releases_lock(const struct write *w)
{
    for (size_t i = 0; w->old && i < w->txn->n_success; i++) {
        const struct kv_op *op = &w->txn->success[i];
        if (op->type == KV_OP_DELETE && span_starts(op->del.key, keys_prefix(KEYS_KV_LOCK)))
            return true;
    }
    return false;
}

/* True if the put is part of aborting a rollout, which rewrites the rollout's state and its
 * draft. */
static bool ends_rollout(const struct write *w)
{
    for (size_t i = 0; w->old && i < w->txn->n_success; i++) {
        const struct kv_op *op = &w->txn->success[i];
        if (op->type == KV_OP_PUT && span_starts(op->put.key, keys_prefix(KEYS_ROLLOUT_STATE)))
            return rollout_encoded_state_is_finished(op->put.value);
    }
    return false;
}

/* True if the put stores a region's rollout report with a failed gate. A region reports such a
 * failure at most once per rollout. */
static bool reports_failed_gate(const struct write *w)
{
    return rollout_report_has_failed_gate(w->put->value, w->arena);
}

/* True if the put pauses a running rollout. Such a write may use the space reserve, because
 * repeating it cannot grow the store without limit: a rollout's state keeps at most ROLLOUT_LOG_MAX
 * events. */
static bool pauses_rollout(const struct write *w)
{
    struct span paused = SPAN("{\"state\":\"paused\"");
    return w->old && span_starts(w->put->value, paused) && !span_starts(kv_value(w->old), paused);
}

/* True if the put is part of rejecting a draft, which writes the draft's state and one event. A
 * draft can be rejected only once. */
static bool rejects_draft(const struct write *w)
{
    for (size_t i = 0; i < w->txn->n_success; i++) {
        const struct kv_op *op = &w->txn->success[i];
        if (op->type == KV_OP_PUT && span_starts(op->put.key, keys_prefix(KEYS_DRAFT)) &&
            span_is(op->put.value, "{\"state\":\"rejected\"}"))
            return true;
    }
    return false;
}

/* True if the put ends a database account's lease, which happens once. An account's claim is
 * written again with a lease that ends during its creation. */
static bool ends_lease(const struct write *w)
{
    return span_starts(w->put->key, w->old ? SPAN(DATABASE_ACCOUNTS) : SPAN(DATABASE_LEASES_ENDED));
}

static bool retries_revocation(const struct write *w)
{
    return span_starts(w->put->key, SPAN(DATABASE_LEASES_ENDED));
}

static bool read_rotations(const struct kv *kv, const struct kv_put *put, struct rotation *was,
                           struct rotation *now)
{
    const struct kv_version *old = kv_get(kv, put->key, 0);
    return old && span_starts(put->key, SPAN(DATABASE_ROTATIONS)) &&
           rotation_read(kv_value(old), was) && rotation_read(put->value, now);
}

/* True if the put is part of a step towards the end of a rotation that has begun, such as the
 * publication of a password that is already set. The rotation of a manager ends with a delete. */
static bool finishes_rotation(const struct write *w)
{
    struct rotation was, now;
    for (size_t i = 0; i < w->txn->n_success; i++) {
        const struct kv_op *op = &w->txn->success[i];
        if (op->type == KV_OP_DELETE && span_starts(op->del.key, SPAN(DATABASE_ROTATIONS)))
            return deletes_any_key(w->kv, &op->del, w->arena);
        if (op->type == KV_OP_PUT && read_rotations(w->kv, &op->put, &was, &now))
            return now.count > was.count ||
                   (was.phase != ROTATION_IDLE &&
                    (now.phase != was.phase || (now.confirmed && !was.confirmed)));
    }
    return false;
}

/* True for requests and errors. A schedule starts no rotation while the store is full. */
static bool updates_rotation(const struct write *w)
{
    struct rotation was, now;
    return read_rotations(w->kv, w->put, &was, &now) &&
           (was.requested || was.phase == ROTATION_PREPARING || now.phase != ROTATION_PREPARING);
}

/* The puts that a full store still accepts. The first matching row applies, and `class` is the
 * highest priority that the put can get.
 *
 * `bounded` is set if such puts can add only a limited amount of data for each object that already
 * exists, for example for each flag. Bounded puts are also exempt from prefix quotas. */
static const struct rule {
    enum keys_prefix_id keys;
    bool (*fits)(const struct write *w);
    enum reserve_class class;
    bool bounded;
} rules[] = {
    { KEYS_FLAG, only_switches_off, RESERVE_EMERGENCY, true },
    { KEYS_FLAG, switches_off, RESERVE_EMERGENCY, false },
    { KEYS_PENDING, always, RESERVE_EMERGENCY, true },
    { KEYS_ROLLOUT_STATE, ends_rollout, RESERVE_EMERGENCY, true },
    { KEYS_ROLLOUT_STATE, pauses_rollout, RESERVE_EMERGENCY, true },
    { KEYS_ROLLOUT_SEEN, reports_failed_gate, RESERVE_EMERGENCY, true },
    { KEYS_ROLLOUT_SEEN, always, RESERVE_UPKEEP, true },
    { KEYS_DRAFT, ends_rollout, RESERVE_EMERGENCY, true },
    { KEYS_DRAFT, rejects_draft, RESERVE_LOGIN, true },
    { KEYS_REVOKED, always, RESERVE_EMERGENCY, true },
    { KEYS_DISABLED, always, RESERVE_EMERGENCY, true },
    { KEYS_CONFIRMED, always, RESERVE_LOGIN, true },
    { KEYS_VAULT, disables_mount, RESERVE_EMERGENCY, true },
    { KEYS_VAULT, revokes_mount_tokens, RESERVE_LOGIN, true },
    { KEYS_ACCOUNT, changes_a_field, RESERVE_EMERGENCY, true },
    { KEYS_DATABASE, ends_lease, RESERVE_EMERGENCY, true },
    { KEYS_DATABASE, finishes_rotation, RESERVE_EMERGENCY, true },
    { KEYS_DATABASE, retries_revocation, RESERVE_LOGIN, true },
    { KEYS_DATABASE, updates_rotation, RESERVE_LOGIN, true },
    { KEYS_DATABASE_SEEN, always, RESERVE_LOGIN, true },
    { KEYS_SECRET, finishes_rotation, RESERVE_EMERGENCY, true },
    { KEYS_SECRET, changes_only_versions, RESERVE_EMERGENCY, true },
    { KEYS_SECRET, adds_no_version, RESERVE_EMERGENCY, false },
    { KEYS_MESH_ROOT, overwrites, RESERVE_EMERGENCY, true },
    { KEYS_MESH_CA, overwrites, RESERVE_EMERGENCY, true },
    { KEYS_MESH_ISSUER, overwrites, RESERVE_EMERGENCY, true },
    { KEYS_MESH_REVOKED, always, RESERVE_EMERGENCY, true },
    { KEYS_PKI_REVOKED, always, RESERVE_EMERGENCY, true },
    { KEYS_CLUSTER_CA, overwrites, RESERVE_EMERGENCY, true },
    { KEYS_SETTING, always, RESERVE_EMERGENCY, true }, /* Root can always raise a limit. */
    { KEYS_SERVICE, deregisters, RESERVE_EMERGENCY, true },
    /* Maintenance mode gets a lower priority for reserved space than emergency writes, because any
     * service can toggle it indefinitely. At emergency priority, that could use up the space that
     * kill switches need. */
    { KEYS_MAINTENANCE, has_short_reason, RESERVE_UPKEEP, true },
    { KEYS_MAINTENANCE, always, RESERVE_UPKEEP, false },
    { KEYS_SERVICE, adds_host_for_maintenance, RESERVE_UPKEEP, false },
    { KEYS_SERVICE, reports_status, RESERVE_UPKEEP, true },
    { KEYS_SERVICE, updates_instance, RESERVE_UPKEEP, false },
    { KEYS_HEALTH, always, RESERVE_UPKEEP, true },
    { KEYS_SERVICES, always, RESERVE_UPKEEP, true },
    { KEYS_CATALOG, always, RESERVE_UPKEEP, true },
    { KEYS_PROBES, always, RESERVE_UPKEEP, true },
    { KEYS_CLUSTER_TOKEN, always, RESERVE_UPKEEP, false },
    { KEYS_CLUSTER_JOIN, always, RESERVE_UPKEEP, false },
    { KEYS_CLUSTER_MEMBER, always, RESERVE_UPKEEP, true },
    { KEYS_CLUSTER_REGION, always, RESERVE_UPKEEP, true },
    { KEYS_KV, releases_lock, RESERVE_UPKEEP, false },
    { KEYS_KV_ABOUT, overwrites, RESERVE_UPKEEP, true },
    { KEYS_TRANSIT_COUNT, always, RESERVE_UPKEEP, true },
    { KEYS_TOKEN, overwrites, RESERVE_UPKEEP, true },
    { KEYS_TOKEN, always, RESERVE_LOGIN, false },
    { KEYS_CUBBYHOLE, wraps_response, RESERVE_LOGIN, false },
    { KEYS_VAULT, uses_secret_id, RESERVE_LOGIN, true },
    /* These edits may revoke access. Even so they get the lowest priority for reserved space,
     * RESERVE_LOGIN, because a client can repeat them indefinitely. */
    { KEYS_APPROLE, overwrites, RESERVE_LOGIN, false },
    { KEYS_VAULT, edits_auth_method, RESERVE_LOGIN, false },
    { KEYS_POLICY, edits_policy, RESERVE_LOGIN, false },
};

static const struct rule *find_rule(const struct write *w, int keys)
{
    for (const struct rule *r = rules; r < rules + sizeof(rules) / sizeof(*rules); r++)
        if ((int)r->keys == keys && r->fits(w))
            return r;
    return NULL;
}

/* Returns the reserve class for an edit of a service account. The edit is an emergency only if it
 * disables the account or leaves it with fewer keys or roles. Replacing a key or a role also
 * revokes access, but gets a lower class because it can be repeated indefinitely. `goal` describes
 * the accompanying change of roles, and may be NULL. */
static enum reserve_class class_of_account_edit(const struct write *w, const struct auth *auth,
                                                const struct auth_goal *goal)
{
    struct account was, now;
    struct auth_changes changes;
    size_t revoked = 0, granted = 0;
    if (account_read(kv_value(w->old), w->arena, &was) != ERR_OK ||
        account_read(w->put->value, w->arena, &now) != ERR_OK)
        return RESERVE_LOGIN;
    if (!goal || auth_goal_plan(auth, goal, w->arena, &changes) != ERR_OK)
        changes.n = 0;
    for (size_t i = 0; i < changes.n; i++) {
        revoked += changes.items[i].type == AUTH_CHANGE_USER_REVOKE;
        granted += changes.items[i].type == AUTH_CHANGE_USER_GRANT;
    }
    if ((now.disabled && !was.disabled) || now.n < was.n || revoked > granted)
        return RESERVE_EMERGENCY;
    bool replaces_key =
        was.n && memcmp(was.keys[was.n - 1].id, now.keys[now.n - 1].id, ACCOUNT_ID) != 0;
    return revoked || replaces_key ? RESERVE_UPKEEP : RESERVE_LOGIN;
}

/* Returns a put's priority for the space reserve, which is normally rule->class. An edit that a
 * client can repeat gets a lower priority, because each repetition adds a version to the store. */
static enum reserve_class class_of_put(const struct write *w, const struct rule *rule,
                                       const struct machine *m, const struct request *r)
{
    if (rule->keys == KEYS_ACCOUNT)
        return class_of_account_edit(w, m->auth, r->goal);
    if (rule->keys == KEYS_SECRET && rule->fits != finishes_rotation &&
        !withdraws_version(w->old, w->put->value, w->arena))
        return RESERVE_LOGIN;
    return rule->class;
}

static bool is_flag_or_override(struct span key, int keys)
{
    return keys == KEYS_FLAG || (keys == KEYS_PENDING && span_starts(key, ROLLOUT_OVERRIDES));
}

/* True for the bookkeeping keys that the server writes along with another change: the change's
 * reason, the key that serializes validated writes (KEYS_FENCE), and the names of a deleted policy
 * or a disabled mount. */
static bool is_companion(struct span key, int keys)
{
    return keys == KEYS_LOG || keys == KEYS_FENCE ||
           span_starts(key, SPAN(KEYS_DELETED_POLICIES)) || span_is(key, KEYS_DISABLED_STORE);
}

static bool only_reads(const struct kv_op *ops, size_t count)
{
    for (size_t i = 0; i < count; i++)
        if (ops[i].type != KV_OP_RANGE)
            return false;
    return true;
}

/* Decides whether a write may use the space reserve of a full store, and with which priority
 * (class). A transaction may use the reserve only if each of its puts may. It gets the lowest
 * priority among those puts.
 *
 * Switching a flag off has the emergency priority, except when all flags in the write are already
 * off. A client could otherwise repeat the same write until the reserve is used up. */
struct request_reserve space_reserve_compute_write_priority(const struct machine *m,
                                                            const struct request *r,
                                                            struct arena *arena)
{
    const struct request_reserve none = { RESERVE_NONE, false };
    struct request_reserve found = { RESERVE_EMERGENCY, true };
    bool has_reason = false, has_flags = false, all_were_off = true;
    if (r->plain || r->type != REQUEST_TXN || !request_cost(r) ||
        !only_reads(r->txn.failure, r->txn.n_failure))
        return none;
    for (const struct kv_op *op = r->txn.success; op < r->txn.success + r->txn.n_success; op++) {
        has_reason = has_reason || op->type == KV_OP_DELETE;
        if (op->type == KV_OP_TXN)
            return none;
        if (op->type != KV_OP_PUT)
            continue;
        int keys = keys_find_reserved_prefix(op->put.key);
        if (is_companion(op->put.key, keys))
            continue;
        struct write w = { m->kv, &r->txn, &op->put, kv_get(m->kv, op->put.key, 0), arena };
        const struct rule *rule = find_rule(&w, keys);
        if (!rule)
            return none;
        has_reason = true;
        enum reserve_class class = class_of_put(&w, rule, m, r);
        found.class = class < found.class ? class : found.class;
        found.passes_quotas = found.passes_quotas && rule->bounded;
        if (is_flag_or_override(op->put.key, keys)) {
            has_flags = true;
            all_were_off = all_were_off && was_off(&w);
        }
    }
    if (has_flags && all_were_off)
        found.class = RESERVE_LOGIN;
    return has_reason ? found : none;
}

int64_t space_reserve_limit_for_write_priority(enum reserve_class class)
{
    static const int64_t quarters[] = {
        [RESERVE_NONE] = 0, [RESERVE_LOGIN] = 1, [RESERVE_UPKEEP] = 3, [RESERVE_EMERGENCY] = 4
    };
    return RESERVE_BYTES / 4 * quarters[class];
}

/* ---- which writes get the remaining log space when the disk is full ---- */

static enum log_priority priority_of_delete(const struct kv *kv, const struct kv_delete *d,
                                            struct arena *arena)
{
    if (!deletes_any_key(kv, d, arena))
        return LOG_PRIORITY_OTHER;
    switch (keys_find_reserved_prefix(d->key)) {
    case KEYS_TOKEN:
    case KEYS_CLUSTER_TOKEN:
    case KEYS_MESH_JOIN:
        return LOG_PRIORITY_EMERGENCY;
    case KEYS_SERVICE:
    case KEYS_HEALTH:
    case KEYS_MAINTENANCE:
        return LOG_PRIORITY_UPKEEP;
    default:
        return deleting_key_might_revoke_access(d->key) ? LOG_PRIORITY_EMERGENCY
                                                        : LOG_PRIORITY_DELETE;
    }
}

/* Returns the priority of the most urgent operation in the branch that the transaction would take
 * now. */
static enum log_priority priority_of_txn(const struct kv *kv, const struct kv_txn *t,
                                         enum log_priority of_puts, struct arena *arena)
{
    /* A write that may use the space reserve always gets the priority of its success branch, even
     * if a compare would fail now. With the lower priority of the failure branch, a full disk would
     * refuse the write, and the client would get an error. If the write instead enters the log and
     * fails its compare, it is retried. */
    bool succeeds = of_puts != LOG_PRIORITY_OTHER || kv_compares_hold(kv, t);
    enum log_priority best = LOG_PRIORITY_OTHER;
    for (size_t i = 0; i < (succeeds ? t->n_success : t->n_failure); i++) {
        const struct kv_op *op = succeeds ? &t->success[i] : &t->failure[i];
        enum log_priority p = LOG_PRIORITY_OTHER;
        if (op->type == KV_OP_DELETE)
            p = priority_of_delete(kv, &op->del, arena);
        else if (op->type == KV_OP_TXN)
            p = priority_of_txn(kv, op->txn, of_puts, arena);
        else if (op->type == KV_OP_PUT &&
                 !is_companion(op->put.key, keys_find_reserved_prefix(op->put.key)))
            p = of_puts;
        best = p < best ? p : best;
    }
    return best;
}

/* Returns the log priority of a replication command. A command that applies another region's record
 * always gets emergency priority, even if the record is not urgent. That does not waste the
 * emergency space, because the proposer holds back: a region that is out of space proposes received
 * records only while at least one of the waiting records is urgent. */
static enum log_priority priority_of_region_command(const struct region_command *c)
{
    if (c->kind == REGION_DO_RECORD)
        return LOG_PRIORITY_EMERGENCY;
    return c->kind <= REGION_DO_RESTAMP ? LOG_PRIORITY_RECOVERY : LOG_PRIORITY_UPKEEP;
}

static bool may_reduce_access(const struct auth_goal *g)
{
    return g && (g->deletes_user || g->exact || g->n_taken || g->n_roles_taken);
}

/* True if the state machine would deny the request for lack of permission. Such a request would
 * waste log space, because it is written to the log first and denied only when it is applied. The
 * extra checks for raw writes (r.plain) are skipped, because the receiving member has already made
 * them. */
static bool is_denied(const struct machine *m, struct request r)
{
    r.plain = false;
    enum err e = machine_permits(m, &r);
    return e != ERR_OK && e != ERR_AUTH_OLD_REVISION;
}

enum log_priority space_reserve_log_priority(const struct machine *m, const struct request *r,
                                             enum reserve_class class, struct arena *arena)
{
    static const enum log_priority by_class[] = { [RESERVE_NONE] = LOG_PRIORITY_OTHER,
                                                  [RESERVE_LOGIN] = LOG_PRIORITY_LOGIN,
                                                  [RESERVE_UPKEEP] = LOG_PRIORITY_UPKEEP,
                                                  [RESERVE_EMERGENCY] = LOG_PRIORITY_EMERGENCY };
    static const enum log_priority by_type[REQUEST_TYPE_COUNT] = {
        [REQUEST_USER_DELETE] = LOG_PRIORITY_EMERGENCY,
        [REQUEST_USER_PASSWORD] = LOG_PRIORITY_EMERGENCY,
        [REQUEST_USER_REVOKE] = LOG_PRIORITY_EMERGENCY,
        [REQUEST_ROLE_DELETE] = LOG_PRIORITY_EMERGENCY,
        [REQUEST_ROLE_REVOKE] = LOG_PRIORITY_EMERGENCY,
        [REQUEST_COMPACT] = LOG_PRIORITY_RECOVERY,
        [REQUEST_ALARM] = LOG_PRIORITY_RECOVERY,
        [REQUEST_LEVEL] = LOG_PRIORITY_RECOVERY,
        [REQUEST_LEASE_REVOKE] = LOG_PRIORITY_UPKEEP,
        [REQUEST_LEASE_EXPIRE] = LOG_PRIORITY_UPKEEP,
    };
    if (is_denied(m, *r))
        return LOG_PRIORITY_OTHER;
    /* A change of users or roles (r->goal) gets emergency priority if it may reduce access. The
     * exception is a write that already has a `class` for the space reserve, such as a service
     * account edit. That class already takes the role change into account, so it determines the
     * priority. */
    if (!class && may_reduce_access(r->goal))
        return LOG_PRIORITY_EMERGENCY;
    if (r->type == REQUEST_DELETE)
        return priority_of_delete(m->kv, &r->del, arena);
    if (r->type == REQUEST_TXN)
        return priority_of_txn(m->kv, &r->txn, by_class[class], arena);
    if (r->type == REQUEST_REGION)
        return priority_of_region_command(&r->region);
    if (r->type == REQUEST_AUTHENTICATE &&
        auth_admin(m->auth, r->auth.user, auth_revision(m->auth)) == ERR_OK)
        return LOG_PRIORITY_RECOVERY;
    /* A lease cannot be renewed until its stored remaining TTL is cleared, so give priority to the
     * command that clears it. Storing a new remaining TTL is optional, and gets no priority. */
    if (r->type == REQUEST_LEASE_NOTE && r->notes.n == 1 && !r->notes.items[0].remaining_ms)
        return LOG_PRIORITY_UPKEEP;
    if (by_type[r->type])
        return machine_check(m, r, arena) == ERR_OK ? by_type[r->type] : LOG_PRIORITY_OTHER;
    return request_of_auth(r->type) ? LOG_PRIORITY_LOGIN : by_class[class];
}

/* ---- writes from other regions ---- */

static bool might_be_emergency_write(const struct kv *kv, struct span key, struct span value,
                                     struct arena *arena)
{
    switch (keys_find_reserved_prefix(key)) {
    case KEYS_FLAG:
        return flagset_is_flag_switched_off(value, arena);
    case KEYS_ROLLOUT_STATE:
        return rollout_encoded_state_is_finished(value);
    case KEYS_ROLLOUT_SEEN:
        return rollout_report_has_failed_gate(value, arena);
    case KEYS_SECRET:
        return withdraws_version(kv_get(kv, key, 0), value, arena);
    case KEYS_ACCOUNT:
    case KEYS_DISABLED:
    case KEYS_REVOKED:
    case KEYS_MESH_ROOT:
    case KEYS_MESH_CA:
    case KEYS_MESH_REVOKED:
    case KEYS_PKI_REVOKED:
    case KEYS_CLUSTER_CA:
        return true;
    case KEYS_DATABASE:
        return span_starts(key, SPAN(DATABASE_LEASES_ENDED)) && !kv_get(kv, key, 0);
    case KEYS_VAULT:
        return span_starts(key, SPAN(BEARER_MOUNT_MARKERS)) && !kv_get(kv, key, 0);
    default:
        return false;
    }
}

enum reserve_class space_reserve_put_priority(const struct kv *kv, struct span key,
                                              struct span value, struct arena *arena)
{
    if (might_be_emergency_write(kv, key, value, arena))
        return RESERVE_EMERGENCY;
    /* Edits of Vault's objects may revoke access, so they may use the space reserve. They get its
     * lowest class, because a client can repeat them indefinitely. Puts of secret IDs may not use
     * the reserve: they are frequent, and revoking a secret ID takes a delete, not a put. */
    int keys = keys_find_reserved_prefix(key);
    if (keys == KEYS_APPROLE || keys == KEYS_POLICY || keys == KEYS_TRANSIT ||
        span_starts(key, SPAN(DATABASE_ROTATIONS)) ||
        (keys == KEYS_VAULT && !span_starts(key, SPAN(KEYS_SECRET_IDS))))
        return RESERVE_LOGIN;
    return RESERVE_NONE;
}

bool deleting_key_might_revoke_access(struct span key)
{
    int keys = keys_find_reserved_prefix(key);
    return keys == KEYS_ACCOUNT || keys == KEYS_APPROLE || keys == KEYS_POLICY ||
           keys == KEYS_VAULT || keys == KEYS_SECRET || keys == KEYS_MOUNT ||
           keys == KEYS_TRANSIT || keys == KEYS_DATABASE;
}
