/* Who may ask for what, as etcd has it (server/etcdserver/apply/auth.go, v3_server.go). A type that
 * has no rule here is for root.
 *
 * Permissions must cover a request's whole range, and may come from several roles. "prev_kv" also
 * needs read permission. Attaching, renewing or revoking a lease needs write permission on each of
 * its keys, and listing its keys needs read permission on them. */
#include "base/check.h"
#include "core/keys/keys.h"
#include "core/machine/long.h"
#include "core/machine/projects.h"

/* What may be done to keys. etcd's WRITE is both to put and to delete; of configs and flags these
 * are verbs of their own, too. */
enum verb { VERB_READ, VERB_PUT, VERB_DELETE };

/* Whether the verb is permitted by itself (core/keys). A member that does not know this rule would
 * refuse what is permitted by it: nobody has such a right before all know it. */
static bool lent(const struct machine *m, const struct request *r, enum keys_prefix_id right,
                 struct span key, struct span range_end)
{
    struct keys_buffer from, to;
    return keys_get_acl_range_for_permission(right, key, range_end, m->level, &from, &to) &&
           auth_may(m->auth, r->author, r->auth_revision, AUTH_WRITE, from.key, to.key) == ERR_OK;
}

/* It must be guarded by the version of the proposal that it carries out. */
bool machine_publishes(const struct request *r)
{
    const struct kv_txn *t = &r->txn;
    if (r->type != REQUEST_TXN || t->n_failure) /* that would not be guarded */
        return false;
    /* This runs for each operation, so of a large transaction it searches only the tail. */
    size_t tail = t->n_success > KV_OPS_MAX ? t->n_success - CHANGE_TAIL_OPS_MAX : 0;
    for (size_t i = 0; i < t->n_compares; i++) {
        const struct kv_compare *c = &t->compares[i];
        if (c->target != KV_IF_MOD || c->result != KV_IF_EQUAL || c->number <= 0 ||
            c->range_end.len)
            continue;
        for (size_t j = tail; j < t->n_success; j++)
            if (t->success[j].type == KV_OP_PUT &&
                keys_is_draft_state_key(c->key, t->success[j].put.key))
                return true;
    }
    return false;
}

/* Which keys of secrets there are, and when they changed, is told to the door alone: it guards what
 * it has sealed by that they are the same. */
static bool of_seal(const struct kv_compare *c)
{
    return span_starts(c->key, keys_prefix(KEYS_SEAL));
}

/* The fence key (core/config/guard/write_order.c) is always empty, so any user can compare its
 * revision, and the server can put it for any user. */
static bool is_fence_put(const struct kv_put *p)
{
    return span_equal(p->key, keys_prefix(KEYS_FENCE)) && !p->value.len && !p->lease && !p->prev_kv;
}

bool machine_puts_fence(const struct request *r)
{
    const struct kv_op *last =
        r->type == REQUEST_TXN && r->txn.n_success ? &r->txn.success[r->txn.n_success - 1] : NULL;
    return last && last->type == KV_OP_PUT && is_fence_put(&last->put);
}

/* The server makes a write conditional on configs and flags that its author may not be allowed to
 * read. A client's own transaction cannot do that. */
static bool is_fence_compare(const struct request *r, const struct kv_compare *c)
{
    if (!c->range_end.len && span_equal(c->key, keys_prefix(KEYS_FENCE)))
        return true;
    return !r->plain && machine_puts_fence(r) &&
           keys_access_rule_applies_to_key(c->key, KEYS_WHO_VERBS, UINT32_MAX);
}

/* The server adds the record of a directory to the change that applies it. It has checked the
 * permission for each entry (core/config/change/directory.h). */
static bool is_directory_record(const struct machine *m, const struct request *r, struct span key)
{
    return !r->plain && span_starts(key, keys_prefix(KEYS_DIRECTORY)) && machine_puts_fence(r) &&
           m->level >= MACHINE_LEVEL_0_5;
}

/* The verbs put and delete include propose, but their grants hold no permission on the keys of
 * drafts. The draft API decides which drafts the user can see and change. */
static bool may_use_drafts(const struct machine *m, const struct request *r, struct span key,
                           struct span range_end)
{
    int row = keys_find_reserved_prefix(key);
    if (r->plain || m->level < MACHINE_LEVEL_PUT_PROPOSES ||
        (row != KEYS_DRAFT && row != KEYS_DRAFT_DUE))
        return false;
    if (range_end.len && !span_starts(range_end, keys_rows[row].prefix) &&
        !span_equal(range_end, keys_prefix_end((enum keys_prefix_id)row)))
        return false;
    return auth_may_write_below(m->auth, r->author, keys_prefix(KEYS_PUT)) ||
           auth_may_write_below(m->auth, r->author, keys_prefix(KEYS_DELETE));
}

static enum err may_key(const struct machine *m, const struct request *r, enum verb verb,
                        struct span key, struct span range_end)
{
    enum auth_right right = verb == VERB_READ ? AUTH_READ : AUTH_WRITE;
    enum err e = auth_may(m->auth, r->author, r->auth_revision, right, key, range_end);
    if (e == ERR_PERMISSION_DENIED && may_use_drafts(m, r, key, range_end))
        return ERR_OK;
    if (e != ERR_PERMISSION_DENIED || verb == VERB_READ)
        return e;
    if (lent(m, r, verb == VERB_PUT ? KEYS_PUT : KEYS_DELETE, key, range_end))
        return ERR_OK;
    return !r->plain && machine_publishes(r) && lent(m, r, KEYS_PUBLISH, key, range_end) ? ERR_OK
                                                                                         : e;
}

/* The reason of a change stands beside what was changed: "confman/log/X" belongs to "confman/X",
 * and so do the rights to it. A reason is written whatever is done. */
static enum err may(const struct machine *m, const struct request *r, enum verb verb,
                    struct span key, struct span range_end)
{
    struct keys_buffer of;
    enum err e = may_key(m, r, verb, key, range_end);
    if (e != ERR_PERMISSION_DENIED || range_end.len || !keys_parse_change_log_key(key, &of))
        return e;
    e = may_key(m, r, verb, of.key, SPAN_NONE);
    if (e != ERR_PERMISSION_DENIED || verb == VERB_READ)
        return e;
    return may_key(m, r, verb == VERB_PUT ? VERB_DELETE : VERB_PUT, of.key, SPAN_NONE);
}

static enum err anybody(const struct machine *m, const struct request *r)
{
    (void)m, (void)r;
    return ERR_OK;
}

static enum err login(const struct machine *m, const struct request *r)
{
    return auth_login(m->auth, r->author, r->auth_revision);
}

static enum err admin(const struct machine *m, const struct request *r)
{
    return auth_admin(m->auth, r->author, r->auth_revision);
}

/* ---- leases: by the keys that hang on them, which end with them ---- */

struct key_check {
    const struct machine *machine;
    const struct request *request;
    enum verb verb;
};

static enum err check_key(void *context, struct span key)
{
    const struct key_check *c = context;
    if (!machine_key_still_has_lease(c->machine, 0, key))
        return ERR_OK;
    return may(c->machine, c->request, c->verb, key, SPAN_NONE);
}

static enum err lease_keys(const struct machine *m, const struct request *r, int64_t id,
                           enum verb verb)
{
    struct key_check c = { m, r, verb };
    enum err e = login(m, r);
    if (e != ERR_OK || admin(m, r) == ERR_OK)
        return e;
    uint64_t now = auth_revision(m->auth);
    const void *who = auth_who(m->auth, r->author);
    bool may_last = verb == VERB_DELETE && r->auth_revision >= now;
    if (may_last && lease_cleared(m->lease, id, who, now))
        return ERR_OK;
    e = lease_keys_each(m->lease, id, check_key, &c);
    if (may_last && e == ERR_OK)
        lease_clear(m->lease, id, who, now);
    return e;
}

static enum err permit_lease_write(const struct machine *m, const struct request *r)
{
    return lease_keys(m, r, r->lease.id, VERB_DELETE);
}

static enum err permit_lease_look(const struct machine *m, const struct request *r)
{
    return r->lease.keys ? lease_keys(m, r, r->lease.id, VERB_READ) : login(m, r);
}

static enum err permit_lease_list(const struct machine *m, const struct request *r)
{
    struct key_check c = { m, r, VERB_READ };
    enum err e = login(m, r);
    if (e != ERR_OK || admin(m, r) == ERR_OK)
        return e;
    return lease_keys_all(m->lease, check_key, &c);
}

/* ---- keys ---- */

/* Keys that say who somebody is: whoever writes them can be anybody. Of a range it is asked only
 * whether there are such in it: who may write all keys may delete all, as in etcd. */
static bool is_reserved(const struct machine *m, struct span key, struct span range_end)
{
    bool on = range_end.len == 1 && !range_end.data[0]; /* from key on */
    if (!range_end.len)
        return keys_access_rule_applies_to_key(key, KEYS_WHO_IDENTITY, m->level);
    for (enum keys_prefix_id i = 0; i < KEYS_COUNT; i++) {
        if (keys_rows[i].who != KEYS_WHO_IDENTITY || m->level < keys_rows[i].since)
            continue;
        struct span from = keys_prefix(i), to = keys_prefix_end(i);
        if (span_compare(key, from) > 0)
            from = key;
        if (!on && span_compare(range_end, to) < 0)
            to = range_end;
        if (span_compare(from, to) < 0 && kv_count(m->kv, from, to) > 0)
            return true;
    }
    return false;
}

/* Whoever may not write all keys of a lease could not revoke it, and must not attach more to it. */
static enum err permit_put_op(const struct machine *m, const struct request *r,
                              const struct kv_put *p)
{
    if (m->level >= MACHINE_LEVEL_GUARDS && is_fence_put(p) && !r->plain && machine_puts_fence(r))
        return login(m, r);
    if (is_directory_record(m, r, p->key))
        return login(m, r);
    enum err e =
        is_reserved(m, p->key, SPAN_NONE) ? admin(m, r) : may(m, r, VERB_PUT, p->key, SPAN_NONE);
    if (e == ERR_OK && p->lease) /* it will be deleted with the lease */
        e = may(m, r, VERB_DELETE, p->key, SPAN_NONE);
    if (e == ERR_OK && p->lease)
        e = lease_keys(m, r, p->lease, VERB_DELETE);
    if (e == ERR_OK && p->prev_kv)
        e = may(m, r, VERB_READ, p->key, SPAN_NONE);
    return e;
}

static enum err permit_delete_op(const struct machine *m, const struct request *r,
                                 const struct kv_delete *d)
{
    if (!d->range_end.len && is_directory_record(m, r, d->key))
        return login(m, r);
    enum err e = is_reserved(m, d->key, d->range_end)
                     ? admin(m, r)
                     : may(m, r, VERB_DELETE, d->key, d->range_end);
    return e == ERR_OK && d->prev_kv ? may(m, r, VERB_READ, d->key, d->range_end) : e;
}

static enum err permit_txn_body(const struct machine *m, const struct request *r,
                                const struct kv_txn *t);

static enum err permit_op(const struct machine *m, const struct request *r, const struct kv_op *op)
{
    switch (op->type) {
    case KV_OP_RANGE:
        return may(m, r, VERB_READ, op->range.key, op->range.range_end);
    case KV_OP_PUT:
        return permit_put_op(m, r, &op->put);
    case KV_OP_DELETE:
        return permit_delete_op(m, r, &op->del);
    case KV_OP_TXN:
        return permit_txn_body(m, r, op->txn);
    case KV_OP_NONE:
    default:
        return ERR_PERMISSION_DENIED;
    }
}

static enum err permit_ops(const struct machine *m, const struct request *r,
                           const struct kv_op *ops, size_t n)
{
    enum err e = ERR_OK;
    for (size_t i = 0; i < n && e == ERR_OK; i++)
        e = permit_op(m, r, &ops[i]);
    return e;
}

/* That none of the rules which configs must hold has changed may be asked by everybody: it guards
 * what was judged by them, and tells no more than that. */
static bool open_to_all(const struct machine *m, const struct request *r,
                        const struct kv_compare *c)
{
    if (c->target != KV_IF_MOD)
        return false;
    if (m->level >= MACHINE_LEVEL_GUARDS && is_fence_compare(r, c))
        return true;
    if (is_directory_record(m, r, c->key))
        return true;
    if (!c->range_end.len && of_seal(c))
        return !r->plain;
    int name = keys_access_rule_applies_to_key(c->key, KEYS_WHO_RULES, m->level)
                   ? keys_find_reserved_prefix(c->key)
                   : -1;
    return name >= 0 && span_equal(c->key, keys_prefix((enum keys_prefix_id)name)) &&
           span_equal(c->range_end, keys_prefix_end((enum keys_prefix_id)name));
}

/* Every write of an instance compares the instance's revision. A user who may put the instance can
 * do that without the permission to read, which would also allow lookups of the service. */
static bool guards_own_instance(const struct machine *m, const struct request *r,
                                const struct kv_compare *c)
{
    return m->level >= MACHINE_LEVEL_0_4 && c->target == KV_IF_MOD && !c->range_end.len &&
           span_starts(c->key, keys_prefix(KEYS_SERVICE)) &&
           may(m, r, VERB_PUT, c->key, SPAN_NONE) == ERR_OK;
}

/* Both branches: which one is taken would already tell of keys. The depth is bounded where the
 * request was decoded. */
static enum err permit_txn_body(const struct machine *m, const struct request *r,
                                const struct kv_txn *t)
{
    enum err e = ERR_OK;
    for (size_t i = 0; i < t->n_compares && e == ERR_OK; i++)
        if (!open_to_all(m, r, &t->compares[i]) && !guards_own_instance(m, r, &t->compares[i]))
            e = may(m, r, VERB_READ, t->compares[i].key, t->compares[i].range_end);
    if (e == ERR_OK)
        e = permit_ops(m, r, t->success, t->n_success);
    return e == ERR_OK ? permit_ops(m, r, t->failure, t->n_failure) : e;
}

static enum err permit_range(const struct machine *m, const struct request *r)
{
    return may(m, r, VERB_READ, r->range.key, r->range.range_end);
}

static enum err permit_put(const struct machine *m, const struct request *r)
{
    return permit_put_op(m, r, &r->put);
}

static enum err permit_delete(const struct machine *m, const struct request *r)
{
    return permit_delete_op(m, r, &r->del);
}

/* One without any op asks for nothing, but not for nobody. */
static enum err permit_txn(const struct machine *m, const struct request *r)
{
    enum err e = login(m, r);
    return e == ERR_OK ? permit_txn_body(m, r, &r->txn) : e;
}

/* No key is the smallest one, as watch_add takes it. */
static enum err permit_watch(const struct machine *m, const struct request *r)
{
    const struct watch_request *w = &r->watch;
    return may(m, r, VERB_READ, w->key.len ? w->key : SPAN("\0"), w->range_end);
}

/* ---- users and roles: one's own may be looked at ---- */

static enum err permit_user_get(const struct machine *m, const struct request *r)
{
    enum err e = admin(m, r);
    return e != ERR_OK && login(m, r) == ERR_OK && span_equal(r->auth.user, r->author) ? ERR_OK : e;
}

static enum err permit_role_get(const struct machine *m, const struct request *r)
{
    enum err e = admin(m, r);
    return e != ERR_OK && login(m, r) == ERR_OK && auth_has_role(m->auth, r->author, r->auth.role)
               ? ERR_OK
               : e;
}

enum err machine_permits(const struct machine *m, const struct request *r)
{
    static enum err (*const rules[REQUEST_TYPE_COUNT])(const struct machine *,
                                                       const struct request *) = {
        [REQUEST_RANGE] = permit_range,
        [REQUEST_LEASE_LOOK] = permit_lease_look,
        [REQUEST_LEASE_LIST] = permit_lease_list,
        [REQUEST_AUTH_STATUS] = anybody, /* etcd 3.7 */
        [REQUEST_USER_GET] = permit_user_get,
        [REQUEST_ROLE_GET] = permit_role_get,
        [REQUEST_PUT] = permit_put,
        [REQUEST_DELETE] = permit_delete,
        [REQUEST_TXN] = permit_txn,
        [REQUEST_LEASE_GRANT] = login,
        [REQUEST_LEASE_REVOKE] = permit_lease_write,
        [REQUEST_LEASE_NOTE] = anybody, /* no door makes them, nor does a leader take them */
        [REQUEST_LEASE_EXPIRE] = anybody,
        [REQUEST_TELL] = anybody,
        [REQUEST_REGION] = anybody,
        [REQUEST_FLAG_USAGE] = anybody,
        [REQUEST_AUTHENTICATE] = anybody,
        [REQUEST_LEASE_RENEW] = permit_lease_write,
        [REQUEST_WATCH_ADD] = permit_watch,
        [REQUEST_WATCH_REMOVE] = anybody, /* of one's own stream */
        [REQUEST_WATCH_PROGRESS] = anybody,
        [REQUEST_ALARM_LIST] = login,
        [REQUEST_STATUS] = login,
        [REQUEST_MEMBERS] = login,
        [REQUEST_HEALTH] = anybody,
        /* of these, what they do is asked for: see node/streams/locks.c */
        [REQUEST_LOCK] = anybody,
        [REQUEST_UNLOCK] = anybody,
        [REQUEST_CAMPAIGN] = anybody,
        [REQUEST_PROCLAIM] = anybody,
        [REQUEST_RESIGN] = anybody,
        [REQUEST_LEADER] = anybody,
        [REQUEST_OBSERVE] = anybody,
    };
    CHECK(r->type > REQUEST_NONE && r->type < REQUEST_TYPE_COUNT);
    if (!auth_enabled(m->auth) || r->auth_revision == REQUEST_BY_NODE)
        return ERR_OK;
    enum err e = rules[r->type] && !r->goal ? rules[r->type](m, r) : admin(m, r);
    if (e == ERR_PERMISSION_DENIED && r->goal && machine_owner_may(m, r))
        return ERR_OK;
    if (e == ERR_PERMISSION_DENIED && machine_owner_may_share(m, r))
        return login(m, r);
    return e == ERR_OK && r->plain ? machine_authorize_raw_request(m, r) : e;
}
