#include "base/check.h"
#include "base/crc.h"
#include "core/arrival/arrival.h"
#include "core/machine/restored.h"
#include "core/region/outage.h"
#include "core/keys/keys.h"
#include "core/machine/long.h"
#include "core/machine/projects.h"
#include "core/machine/shared.h"
#include "core/journal/receipts.h"
#include "core/machine/journaling.h"
#include "core/machine/users.h"
#include "core/project/project.h"
#include "core/region/table/table.h"

/* One command at work. */
struct apply {
    struct machine *machine;
    const struct command *command;
    const struct request *request; /* the command's */
    int64_t now_ms;                /* local, monotonic: for lease deadlines only */
    struct arena *arena;
    struct reply *reply;
    const struct kv_change *changes;
    size_t n_changes;
    uint32_t group; /* of the shared keys that it may write; 0: none */
};

static bool known(void *context, int64_t lease)
{
    return lease_known(context, lease);
}

static void begin(struct apply *a)
{
    kv_begin(a->machine->kv, a->command->now_ms, a->request->author);
    if (a->group)
        region_begin_write_to_replicated_keys(a->machine->region, a->group);
}

int64_t version_size_bytes(const struct kv_version *v)
{
    return v ? (int64_t)(kv_key(v).len + v->value_size) : 0;
}

void apply_update_key_lease(struct machine *m, const struct request *r, const struct kv_change *c)
{
    const struct kv_version *now = c->now, *was = c->replaced;
    int64_t lease_was = was ? kv_lease(was) : 0, lease_is = now->tombstone ? 0 : kv_lease(now);
    if (lease_was == lease_is)
        return;
    if (lease_was)
        lease_detach(m->lease, lease_was, kv_key(now));
    if (!lease_is)
        return;
    lease_attach(m->lease, lease_is, kv_key(now));
    if (r->auth_revision) /* it was permitted this key and all the others */
        lease_clear(m->lease, lease_is, auth_who(m->auth, r->author), auth_revision(m->auth));
}

/* The fence key shares the revision of the write. Regions replicate it together with configs, flags
 * and environments, so it is put only beside one of those. */
static void put_fence(struct kv *kv)
{
    size_t n;
    const struct kv_change *changes = kv_pending_changes(kv, &n);
    bool needed = false;
    for (size_t i = 0; i < n; i++) {
        int row = keys_find_reserved_prefix(kv_key(changes[i].now));
        if (span_equal(kv_key(changes[i].now), keys_prefix(KEYS_FENCE)))
            return;
        needed |= row == KEYS_CONFIG || row == KEYS_ENV || row == KEYS_FLAG || row == KEYS_FLAGSET;
    }
    if (!needed)
        return;
    struct kv_put_result unused;
    enum err err = kv_put(kv, &(struct kv_put){ .key = keys_prefix(KEYS_FENCE) }, &unused);
    CHECK(err == ERR_OK);
}

static bool must_put_fence(const struct request *r)
{
    return r->fence && r->fence->puts;
}

/* Closes the transaction; keys that left a lease or came to one change there too. */
static void end(struct apply *a)
{
    if (must_put_fence(a->request))
        put_fence(a->machine->kv);
    kv_end(a->machine->kv, &a->changes, &a->n_changes);
    bool counted = limit_prefixes(a->machine->limit) > 0;
    for (size_t i = 0; i < a->n_changes; i++) {
        const struct kv_version *now = a->changes[i].now, *was = a->changes[i].replaced;
        if (counted)
            limit_change(a->machine->limit, kv_key(now), !now->tombstone - (was != NULL),
                         version_size_bytes(now->tombstone ? NULL : now) - version_size_bytes(was));
        apply_update_key_lease(a->machine, a->request, &a->changes[i]);
    }
}

static void plan(void *context, struct span key, int64_t keys, int64_t bytes)
{
    limit_plan(context, key, keys, bytes);
}

/* Whether the quotas of prefixes leave room for what it writes. */
static enum err within_limits(const struct machine *m, const struct kv_txn *txn,
                              struct arena *arena)
{
    struct limit_table *limits = m->limit;
    if (limit_prefixes(limits) == 0)
        return ERR_OK;
    kv_txn_plan(m->kv, txn, arena, plan, limits);
    return limit_admit(limits);
}

enum err machine_would(const struct machine *m, const struct request *r, struct arena *arena)
{
    return r->type == REQUEST_TXN && !r->reserve.passes_quotas ? within_limits(m, &r->txn, arena)
                                                               : ERR_OK;
}

static enum err admit(struct apply *a, const struct kv_txn *txn)
{
    if (a->request->reserve.passes_quotas || within_limits(a->machine, txn, a->arena) == ERR_OK)
        return ERR_OK;
    a->reply->exceeded = limit_exceeded(a->machine->limit);
    return ERR_QUOTA_EXCEEDED;
}

static enum err apply_put(struct apply *a)
{
    const struct kv_put *p = &a->request->put;
    /* etcd looks at the lease before anything else of a put (txn/txn.go). */
    if (p->lease && !lease_known(a->machine->lease, p->lease))
        return ERR_LEASE_NOT_FOUND;
    const struct kv_op op = { .type = KV_OP_PUT, .put = *p };
    enum err err = admit(a, &(struct kv_txn){ .success = &op, .n_success = 1 });
    if (err)
        return err;
    begin(a);
    err = kv_put(a->machine->kv, p, &a->reply->put);
    end(a);
    return err;
}

static enum err apply_delete(struct apply *a)
{
    begin(a);
    enum err err = kv_delete(a->machine->kv, &a->request->del, a->arena, &a->reply->del);
    end(a);
    return err;
}

static enum err apply_txn(struct apply *a)
{
    enum err err = admit(a, &a->request->txn);
    if (err)
        return err;
    begin(a);
    err = kv_txn(a->machine->kv, &a->request->txn, known, a->machine->lease, a->arena,
                 &a->reply->txn);
    const struct auth_goal *goal = a->request->goal;
    if (err == ERR_OK && a->reply->txn.succeeded && goal && goal->deletes_user &&
        a->machine->level >= MACHINE_LEVEL_0_5)
        machine_end_user(a->machine, goal->user, a->command->now_ms, a->arena);
    end(a);
    return err;
}

static enum err apply_change(struct apply *a)
{
    if (basis_holds(a->machine->kv, a->request->basis, &a->request->txn, a->arena))
        return apply_txn(a);
    a->reply->txn = (struct kv_txn_result){ .succeeded = false };
    return ERR_OK;
}

static enum err apply_compact(struct apply *a)
{
    return kv_compact(a->machine->kv, a->request->compact.revision);
}

static enum err apply_compact_keep(struct apply *a)
{
    const struct request *r = a->request;
    int64_t days = r->compact.keep_days, day_ms = 24 * 3600 * 1000;
    struct kv_keep keep = { .versions = r->compact.keep_versions };
    if (days)
        keep.before_ms = a->command->now_ms - days * day_ms;
    return kv_compact_with_retention(a->machine->kv, r->compact.revision, &keep);
}

static enum err apply_lease_grant(struct apply *a)
{
    a->reply->lease.id = a->request->lease.id;
    a->reply->lease.ttl_s = a->request->lease.ttl_s;
    return lease_grant(a->machine->lease, a->request->lease.id, a->request->lease.ttl_s,
                       a->machine->applied_index + 1, a->now_ms);
}

/* All keys go at one revision; a lease without keys takes none (etcd lease/lessor.go Revoke). */
static enum err revoke(struct apply *a, int64_t id)
{
    struct span *keys;
    size_t n;
    enum err err = lease_revoke(a->machine->lease, id, a->arena, &keys, &n);
    if (err)
        return err;
    begin(a);
    for (size_t i = 0; i < n; i++) {
        struct kv_delete_result gone;
        err = kv_delete(a->machine->kv, &(struct kv_delete){ .key = keys[i] }, a->arena, &gone);
        CHECK(err == ERR_OK && gone.deleted == 1); /* a key of a lease lives */
    }
    end(a);
    return ERR_OK;
}

static enum err apply_lease_revoke(struct apply *a)
{
    return revoke(a, a->request->lease.id);
}

static enum err apply_lease_expire(struct apply *a)
{
    if (!lease_known_as_of(a->machine->lease, a->request->expire.id, a->request->expire.as_of))
        return ERR_LEASE_NOT_FOUND;
    return revoke(a, a->request->expire.id);
}

static enum err apply_lease_note(struct apply *a)
{
    for (size_t i = 0; i < a->request->notes.n; i++)
        lease_note(a->machine->lease, &a->request->notes.items[i], a->request->notes.as_of);
    return ERR_OK;
}

/* Of type NONE it does nothing (etcd). */
static enum err apply_alarm(struct apply *a)
{
    struct alarms *alarms = &a->machine->alarms;
    struct alarm *which = ARENA_NEW(a->arena, struct alarm);
    enum err err = ERR_OK;
    *which = a->request->alarm.which;
    a->reply->alarms.items = which;
    if (which->type == ALARM_NONE)
        return ERR_OK;
    if (a->request->alarm.drop)
        a->reply->alarms.n = alarm_drop(alarms, *which);
    else if ((err = alarm_raise(alarms, *which)) == ERR_OK)
        a->reply->alarms.n = 1;
    return err;
}

/* ---- users and roles ---- */

static enum err apply_auth_enable(struct apply *a)
{
    return auth_enable(a->machine->auth);
}

static enum err apply_auth_disable(struct apply *a)
{
    auth_disable(a->machine->auth);
    return ERR_OK;
}

static enum err apply_user_add(struct apply *a)
{
    const struct auth_request *q = &a->request->auth;
    a->reply->login.user = q->user;
    return auth_user_add(a->machine->auth, q->user, q->hash, q->no_password);
}

static enum err apply_user_delete(struct apply *a)
{
    struct span user = a->request->auth.user;
    a->reply->login.user = user;
    enum err err = auth_user_delete(a->machine->auth, user);
    if (err != ERR_OK || a->machine->level < MACHINE_LEVEL_0_5)
        return err;
    begin(a);
    machine_end_user(a->machine, user, a->command->now_ms, a->arena);
    end(a);
    return ERR_OK;
}

static enum err apply_user_password(struct apply *a)
{
    const struct auth_request *q = &a->request->auth;
    struct span hash;
    bool no_password;
    if (a->machine->level >= MACHINE_LEVEL_NO_PASSWORD && q->hash.len &&
        auth_user_secret(a->machine->auth, q->user, &hash, &no_password) && no_password)
        return ERR_NO_PASSWORD_USER;
    if (q->old_password && q->old_password != auth_password_fingerprint(a->machine->auth, q->user))
        return ERR_AUTH_FAILED;
    a->reply->login.user = q->user;
    return auth_user_password(a->machine->auth, q->user, q->hash);
}

static enum err apply_user_grant(struct apply *a)
{
    return auth_user_grant(a->machine->auth, a->request->auth.user, a->request->auth.role);
}

static enum err apply_user_revoke(struct apply *a)
{
    return auth_user_revoke(a->machine->auth, a->request->auth.user, a->request->auth.role);
}

static enum err apply_role_add(struct apply *a)
{
    return auth_role_add(a->machine->auth, a->request->auth.role);
}

static enum err apply_role_delete(struct apply *a)
{
    return auth_role_delete(a->machine->auth, a->request->auth.role);
}

static enum err apply_role_grant(struct apply *a)
{
    const struct auth_request *q = &a->request->auth;
    return auth_role_grant(a->machine->auth, q->role, q->has_permission ? &q->permission : NULL);
}

static enum err apply_role_revoke(struct apply *a)
{
    const struct auth_request *q = &a->request->auth;
    return auth_role_revoke(a->machine->auth, q->role, q->permission.key, q->permission.range_end);
}

/* Applies the request's goal, and its transaction if it has one: both, or neither. */
static enum err apply_auth_update(struct apply *a)
{
    struct auth_changes changes;
    bool has_txn = a->request->type == REQUEST_TXN;
    enum err err = auth_goal_plan(a->machine->auth, a->request->goal, a->arena, &changes);
    if (err == ERR_OK && has_txn)
        err = apply_txn(a);
    if (err != ERR_OK || (has_txn && !a->reply->txn.succeeded))
        return err;
    auth_apply_changes(a->machine->auth, changes);
    a->reply->auth_changes = changes;
    return ERR_OK;
}
#define apply_txn_auth apply_auth_update

/* Applies a change of users or roles to a copy of them. The copy has no cluster version, so nothing
 * touches the store. */
static enum err check_auth_change(const struct machine *m, const struct request *r,
                                  struct arena *arena)
{
    static enum err (*const changes[])(struct apply *) = {
        [REQUEST_AUTH_ENABLE] = apply_auth_enable, [REQUEST_USER_ADD] = apply_user_add,
        [REQUEST_USER_DELETE] = apply_user_delete, [REQUEST_USER_PASSWORD] = apply_user_password,
        [REQUEST_USER_GRANT] = apply_user_grant,   [REQUEST_USER_REVOKE] = apply_user_revoke,
        [REQUEST_ROLE_ADD] = apply_role_add,       [REQUEST_ROLE_DELETE] = apply_role_delete,
        [REQUEST_ROLE_GRANT] = apply_role_grant,   [REQUEST_ROLE_REVOKE] = apply_role_revoke,
    };
    if ((size_t)r->type >= sizeof(changes) / sizeof(*changes) || !changes[r->type])
        return ERR_OK;
    struct machine copy = { .auth = auth_open(arena->alloc) };
    struct reply reply;
    struct buf saved;
    buf_open(&saved, arena->alloc);
    auth_save(m->auth, &saved);
    struct span records = buf_all(&saved);
    enum err e = auth_load(copy.auth, &records);
    if (e == ERR_OK)
        e = changes[r->type](&(struct apply){ .machine = &copy, .request = r, .reply = &reply });
    buf_close(&saved);
    auth_close(copy.auth);
    return e;
}

static enum err check_limit_exists(const struct limit_table *limits, const struct limit_rule *r)
{
    return limit_find(limits, r->kind, r->name) ? ERR_OK : ERR_LIMIT_NOT_FOUND;
}

enum err machine_check(const struct machine *m, const struct request *r, struct arena *arena)
{
    struct auth_changes unused;
    enum err refusal = machine_check_projects(m, r, arena);
    if (refusal == ERR_OK && r->goal)
        refusal = auth_goal_plan(m->auth, r->goal, arena, &unused);
    if (refusal != ERR_OK)
        return refusal;
    if (r->type == REQUEST_PUT) {
        const struct kv_op op = { .type = KV_OP_PUT, .put = r->put };
        const struct kv_txn txn = { .success = &op, .n_success = 1 };
        enum err e = kv_txn_check(m->kv, &txn, known, m->lease, arena);
        return e == ERR_OK ? within_limits(m, &txn, arena) : e;
    }
    if (r->type == REQUEST_TXN)
        return kv_txn_check(m->kv, &r->txn, known, m->lease, arena);
    if (r->type == REQUEST_COMPACT && r->compact.revision <= kv_compact_revision(m->kv))
        return ERR_COMPACTED;
    if (r->type == REQUEST_COMPACT && r->compact.revision > kv_revision(m->kv))
        return ERR_REVISION_FUTURE;
    if (r->type == REQUEST_LEASE_REVOKE && !lease_known(m->lease, r->lease.id))
        return ERR_LEASE_NOT_FOUND;
    if (r->type == REQUEST_LEASE_GRANT && r->lease.ttl_s > LEASE_TTL_MAX_S)
        return ERR_LEASE_TTL_TOO_LARGE;
    if (r->type == REQUEST_LIMIT_DELETE)
        return check_limit_exists(m->limit, &r->limit);
    return check_auth_change(m, r, arena);
}

/* The password was checked before the command was proposed. If it may have changed since then, it
 * must be checked again (etcd v3_server.go Authenticate). */
static enum err apply_authenticate(struct apply *a)
{
    const struct auth *auth = a->machine->auth;
    const struct auth_request *q = &a->request->auth;
    struct span hash;
    bool no_password;
    if (!auth_enabled(auth))
        return ERR_AUTH_NOT_ENABLED;
    if (!auth_user_secret(auth, q->user, &hash, &no_password) || no_password)
        return ERR_AUTH_FAILED;
    if (q->checked_revision != auth_revision(auth) &&
        q->checked_revision != auth_password_fingerprint(auth, q->user))
        return ERR_AUTH_OLD_REVISION;
    a->reply->login.user = q->user;
    a->reply->login.token_hash = q->token_hash;
    a->reply->login.ttl_ms = q->token_ttl_ms;
    a->reply->login.made_ms = a->command->now_ms;
    return ERR_OK;
}

/* A new limit of a prefix counts what is there: one walk over it. */
static void count_prefix(struct apply *a, struct span prefix)
{
    enum { PAGE = 1000 };
    struct machine *m = a->machine;
    struct kv_range range = { .key = prefix.len ? prefix : SPAN("\0"),
                              .range_end = kv_prefix_end(prefix, a->arena),
                              .limit = PAGE,
                              .keys_only = true };
    struct kv_range_result found = { .more = true };
    while (found.more) {
        int64_t bytes = 0;
        enum err err = kv_range(m->kv, &range, a->arena, &found);
        CHECK(err == ERR_OK);
        for (size_t i = 0; i < found.n; i++)
            bytes += version_size_bytes(found.items[i]);
        limit_counted(m->limit, prefix, (int64_t)found.n, bytes);
        if (!found.n)
            return;
        struct span last = kv_key(found.items[found.n - 1]);
        uint8_t *next = arena_alloc(a->arena, last.len + 1);
        memcpy(next, last.data, last.len);
        next[last.len] = 0; /* the smallest key after it */
        range.key = span_of(next, last.len + 1);
    }
}

struct name_counter {
    struct limit_table *limits;
    const struct span *only;
    struct span root;
};

static bool count_name(void *context, struct span key, const struct kv_version *v)
{
    const struct name_counter *c = context;
    if (!span_starts(key, c->root))
        return false;
    limit_count_name(c->limits, c->only, key, version_size_bytes(v));
    return true;
}

/* Counts the configs and flags for the limits of their names, or for one of those limits. */
static void count_names(struct machine *m, const struct span *only)
{
    struct name_counter c = { m->limit, only, keys_prefix(KEYS_CONFIG) };
    kv_scan(m->kv, c.root, 0, count_name, &c);
    c.root = keys_prefix(KEYS_FLAG);
    kv_scan(m->kv, c.root, 0, count_name, &c);
}

static enum err apply_limit_set(struct apply *a)
{
    const struct limit_rule *r = &a->request->limit;
    bool fresh;
    enum err err = limit_set(a->machine->limit, r, &fresh);
    if (err == ERR_OK && fresh && r->kind == LIMIT_PREFIX) {
        count_prefix(a, r->name);
        count_names(a->machine, &r->name);
    }
    return err;
}

static enum err apply_limit_delete(struct apply *a)
{
    return limit_delete(a->machine->limit, a->request->limit.kind, a->request->limit.name);
}

void machine_level_begins(struct machine *m)
{
    if (m->level >= MACHINE_LEVEL_KEEPS && !kv_is_retention_enabled(m->kv))
        kv_enable_history_retention(m->kv);
    if (m->level >= MACHINE_LEVEL_BIRTHS && !kv_is_tracking_creation_time_and_author(m->kv))
        kv_track_creation_info(m->kv);
    /* A region can have received projects while its members did not know them. */
    if (m->level >= MACHINE_LEVEL_0_4)
        auth_set_source(m->auth,
                        m->level >= MACHINE_LEVEL_0_5 ? project_derive : project_derive_0_4, m->kv);
    if (m->level >= MACHINE_LEVEL_0_5)
        auth_narrow_schemas(m->auth);
}

/* Every log begins at MACHINE_LEVEL_FIRST. A cluster of any release up to 0.4 stayed there until
 * all its founders had started, so that version does not tell which release wrote the data. */
static bool is_at_legacy_level(const struct machine *m)
{
    return MACHINE_LEVEL_FIRST < m->level && m->level <= MACHINE_LEVEL_0_2;
}

bool machine_is_legacy(const struct machine *m, int64_t revision)
{
    return revision > 0 && revision <= m->legacy_revision;
}

/* Of two that leaders have proposed, one after the other, the higher counts. */
static enum err apply_level(struct apply *a)
{
    struct machine *m = a->machine;
    if (is_at_legacy_level(m) && a->request->level >= MACHINE_LEVEL_0_4) {
        m->legacy_revision = kv_revision(m->kv);
        limit_mark_legacy(m->limit);
    }
    if (m->level == MACHINE_LEVEL_FIRST && a->request->level >= MACHINE_LEVEL_0_4)
        m->first_level = a->request->level;
    if (m->level < a->request->level)
        m->level = a->request->level;
    if (m->level >= MACHINE_LEVEL_0_4 && !m->usage_since_ms)
        m->usage_since_ms = a->command->now_ms;
    if (m->level >= MACHINE_LEVEL_0_5 && limit_cover_names(m->limit) && limit_prefixes(m->limit))
        count_names(m, NULL);
    machine_level_begins(m);
    return ERR_OK;
}

/* journal_add_entries_for_applied_command writes its line. */
static enum err apply_tell(struct apply *a)
{
    struct machine *m = a->machine;
    uint64_t was = journal_get_cluster_id(m->journal);
    if (m->level >= MACHINE_LEVEL_0_4 && a->request->tell.what == JOURNAL_RESTORE && was &&
        was != a->request->tell.cluster)
        m->restored_ms = a->command->now_ms;
    return ERR_OK;
}

static enum err apply_flag_usage(struct apply *a)
{
    usage_apply(a->machine->usage, a->machine->kv, a->request->flag_usage);
    return ERR_OK;
}

static void delete_prefix(struct apply *a, enum keys_prefix_id row)
{
    struct kv_delete all = { .key = keys_prefix(row), .range_end = keys_prefix_end(row) };
    struct kv_delete_result gone;
    enum err e = kv_delete(a->machine->kv, &all, a->arena, &gone);
    CHECK(e == ERR_OK);
}

/* The tokens of a cluster that joins were issued by its former root. Their user and policy names
 * would now refer to those of the other regions. Its markers describe its former data, and the home
 * may not have had those migrations yet. */
static void forget_own_past(struct apply *a)
{
    delete_prefix(a, KEYS_CUBBYHOLE);
    delete_prefix(a, KEYS_TOKEN);
    if (machine_supports(a->machine, FEATURE_0_6))
        delete_prefix(a, KEYS_MIGRATED);
}

/* True if the command, should it succeed, deletes this region's copy of the shared keys or
 * completes the copy that replaces it. */
static bool replaces_shared_keys(const struct machine *m, const struct region_command *c)
{
    if (m->level < MACHINE_LEVEL_PURGES)
        return false;
    if (c->kind != REGION_DO_JOINED)
        return c->kind == REGION_DO_PURGE;
    const struct kv_version *v = kv_get(m->kv, MACHINE_REJOIN_KEY, 0);
    return v && kv_value(v).len && !region_applied_version_vector(m->region, c->group)->n;
}

/* The key has a value only until the rejoin is complete, so that a prefix that the region receives
 * later does not invalidate the history of all the others. */
static void put_rejoin_key(struct apply *a)
{
    bool pending = a->request->region.kind == REGION_DO_PURGE;
    for (uint32_t group = 1; group <= REGION_GROUPS_MAX; group++)
        pending |= regions_local_region_is_joining_group(a->machine->regions, group);
    struct kv_put put = { .key = MACHINE_REJOIN_KEY,
                          .value = pending ? SPAN("pending") : SPAN_NONE };
    struct kv_put_result result;
    enum err e = kv_put(a->machine->kv, &put, &result);
    CHECK(e == ERR_OK);
}

/* Its value is the id of the restored cluster that has caught up. */
#define CAUGHT_UP_KEY SPAN("confman/failover/caught-up")

bool machine_has_caught_up(const struct machine *m, uint64_t cluster)
{
    const struct kv_version *v = kv_get(m->kv, CAUGHT_UP_KEY, 0);
    struct span value = v ? kv_value(v) : SPAN_NONE;
    uint64_t stored;
    return span_u64(&value, &stored) && stored == cluster;
}

/* True if this region was restored, and has only now got the present state from its home. */
static bool has_just_caught_up(const struct machine *m, struct arena *arena)
{
    uint64_t cluster = journal_get_cluster_id(m->journal);
    return m->restored_ms && region_cluster_id(m->region) == cluster &&
           !machine_has_caught_up(m, cluster) &&
           region_has_passwords_of_live_home(m->region, arena);
}

/* Adds this region's own records of an outage to the transaction of a region command, which it
 * begins if necessary. Returns true if the transaction is open. */
static bool record_outage(struct apply *a, bool is_open)
{
    struct machine *m = a->machine;
    if (m->level < MACHINE_LEVEL_0_5)
        return is_open;
    /* A home gets such writes only from a former home, so they are all late. */
    bool is_home = region_get_key_placement(m->regions, KEYS_RESERVED).may == REGION_WRITABLE;
    /* What a region copies when it first joins is not late. */
    if (is_open && (!region_is_joining(m->region) || kv_get(m->kv, MACHINE_REJOIN_KEY, 0)))
        arrival_record(m->kv, a->command->now_ms, is_home ? 1 : ARRIVAL_LATE_MS, a->arena);
    if (!has_just_caught_up(m, a->arena))
        return is_open;
    if (!is_open)
        begin(a);
    struct buf cluster;
    buf_open(&cluster, a->arena->alloc);
    buf_u64(&cluster, journal_get_cluster_id(m->journal));
    struct kv_put put = { .key = CAUGHT_UP_KEY, .value = arena_take(a->arena, &cluster) };
    struct kv_put_result result;
    enum err e = kv_put(m->kv, &put, &result);
    CHECK(e == ERR_OK);
    return true;
}

static enum err apply_region(struct apply *a)
{
    if (!a->machine->region)
        machine_prepare_regions(a->machine);
    bool may_join = a->request->region.kind == REGION_DO_GOSSIP &&
                    !regions_current_table(a->machine->regions) &&
                    a->machine->level >= MACHINE_LEVEL_JOINING;
    bool replaces = replaces_shared_keys(a->machine, &a->request->region);
    struct region_command_result done = region_execute_command(
        a->machine->region, &a->request->region, a->command->now_ms, a->arena);
    bool joined = may_join && regions_current_table(a->machine->regions);
    bool replaced = replaces && done.err == ERR_OK;
    if ((joined || replaced) && !done.began)
        begin(a);
    if (joined) {
        forget_own_past(a);
        a->machine->has_joined = true;
    }
    if (replaced)
        put_rejoin_key(a);
    bool is_open = joined || replaced || done.began;
    if (done.err == ERR_OK ? record_outage(a, is_open) : is_open)
        end(a);
    a->reply->outcome = done.outcome;
    return done.err;
}

static enum err (*const handlers[])(struct apply *a) = {
#define COMMAND(number, NAME, name, since, text) [number] = apply_##name,
#include "core/machine/command.def"
#undef COMMAND
};

/* An error goes in by its name: its number may be another one in another build. */
static uint32_t roll(uint32_t digest, uint64_t index, struct span bytes, const char *code,
                     int64_t revision)
{
    uint8_t numbers[16];
    uint64_t values[2] = { index, (uint64_t)revision };
#pragma GCC unroll 16
    for (size_t i = 0; i < sizeof(numbers); i++)
        numbers[i] = (uint8_t)(values[i / 8] >> (i % 8 * 8));
    digest = crc32c(digest, bytes.data, bytes.len);
    digest = crc32c(digest, code, strlen(code));
    return crc32c(digest, numbers, sizeof(numbers));
}

void apply_finish_command(struct machine *m, uint64_t index, uint64_t term, struct span command,
                          struct reply *reply)
{
    reply->revision = kv_revision(m->kv);
    m->digest = roll(m->digest, index, command, err_code(reply->err), reply->revision);
    machine_skip(m, index, term);
}

/* A region keeps its own receipts, which cover the writes of other regions too. */
static bool gets_receipt(const struct machine *m, const struct request *r)
{
    return r->id && !m->region && m->level >= MACHINE_LEVEL_0_5;
}

void apply_add_receipt(struct machine *m, const struct command *c, const struct reply *reply,
                       size_t n_changes)
{
    const struct request *r = &c->request;
    if (gets_receipt(m, r) && !reply->err &&
        (r->type != REQUEST_TXN || reply->txn.succeeded || n_changes))
        receipts_add(journal_receipts(m->journal), span_of(r->id, RECEIPT_ID_BYTES),
                     kv_revision(m->kv), c->now_ms);
}

static bool is_repeated(struct machine *m, const struct command *c)
{
    struct receipts *all = journal_receipts(m->journal);
    receipts_expire(all, c->now_ms - REGION_REQUEST_MS);
    return receipts_find(all, c->request.id) != NULL;
}

static enum err check_conditions(struct machine *m, const struct command *c, struct arena *arena)
{
    const struct request *r = &c->request;
    if (gets_receipt(m, r) && is_repeated(m, c))
        return ERR_REGION_REPEATED;
    if (r->fence && !kv_compares_hold(m->kv, &r->fence->condition))
        return ERR_PRECONDITION;
    bool of_auth = r->goal || request_changes_users_or_roles(r->type);
    return of_auth ? machine_check_projects(m, r, arena) : ERR_OK;
}

enum err machine_apply(struct machine *m, uint64_t index, uint64_t term, struct span command,
                       int64_t now_ms, struct arena *arena, struct reply *reply,
                       const struct kv_change **changes, size_t *n_changes)
{
    CHECK(index == m->applied_index + 1 && term >= m->applied_term && !m->at_work);
    struct command c;
    enum err err = command_decode(command, arena, &c);
    if (err)
        return err;
    *reply = (struct reply){ .type = c.request.type };
    struct apply a = { m, &c, &c.request, now_ms, arena, reply, NULL, 0, 0 };
    int64_t revision = kv_revision(m->kv);
    reply->err = machine_permits(m, &c.request);
    if (reply->err == ERR_OK)
        reply->err = request_barred(&m->alarms, &c.request);
    if (m->region)
        reply->err = machine_check_shared_keys(m, &c.request, reply->err, arena, &a.group);
    if (reply->err == ERR_OK)
        reply->err = check_conditions(m, &c, arena);
    *changes = NULL;
    *n_changes = 0;
    bool may_be_long =
        !a.group && !c.request.goal && !c.request.basis && !must_put_fence(&c.request);
    if (reply->err == ERR_OK && may_be_long &&
        machine_bulk_delete_begin(m, index, term, command, &c.request))
        return ERR_OK;
    struct journaling_prior_state before = journaling_capture_state(m);
    if (reply->err == ERR_OK) {
        reply->err = handlers[c.number](&a);
        if (reply->err == ERR_OK && a.group)
            machine_replicate_changes_to_regions(m, &c, a.changes, a.n_changes, arena);
        if (reply->err == ERR_OK && c.number > COMMAND_TXN)
            journal_add_entries_for_applied_command(m, &c, before, reply->auth_changes, arena);
        machine_follow_projects(m, &c, a.changes, a.n_changes, a.group != 0);
        machine_follow_groups(m, &c, a.group != 0);
        usage_follow(m->usage, m->kv, a.changes, a.n_changes);
        apply_add_receipt(m, &c, reply, a.n_changes);
    }
    apply_finish_command(m, index, term, command, reply);
    CHECK(reply->revision == revision + (a.n_changes > 0) && (!reply->err || !a.n_changes));
    *changes = a.changes;
    *n_changes = a.n_changes;
    return ERR_OK;
}

void machine_members(struct machine *m, uint64_t index, uint64_t term, struct span data)
{
    CHECK(data.len > 0);
    m->digest = roll(m->digest, index, data, "members", kv_revision(m->kv));
    buf_reset(&m->members);
    buf_span(&m->members, data);
    machine_skip(m, index, term);
}

struct span machine_members_now(const struct machine *m)
{
    return buf_all(&m->members);
}

void machine_skip(struct machine *m, uint64_t index, uint64_t term)
{
    CHECK(index == m->applied_index + 1 && term >= m->applied_term);
    m->applied_index = index;
    m->applied_term = term;
}
