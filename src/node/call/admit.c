/* Admission control: applies rate limits to requests and accounts for the memory of large
 * responses. */
#include "node/call/admit.h"
#include "base/check.h"
#include "base/format.h"
#include "base/hash.h"
#include "node/call/etcd/long_range.h"
#include "node/call/call_int.h"
#include "node/call/etcd/txn_size.h"

/* ---- rate limits ---- */

/* The keys that select a request's prefix rate limits. */
struct rated_keys {
    struct span *items; /* NULL while the keys are only counted */
    size_t n;
    struct arena *arena;
};

static void add_key(struct rated_keys *keys, struct span key)
{
    if (keys->items)
        keys->items[keys->n] = key;
    keys->n++;
}

/* Adds the start key of each op in both branches. Compares count only if the client chose them. */
static void add_txn_keys(struct rated_keys *keys, const struct kv_txn *t, bool with_compares)
{
    for (size_t i = 0; with_compares && i < t->n_compares; i++)
        add_key(keys, t->compares[i].key);
    for (size_t i = 0; i < t->n_success + t->n_failure; i++) {
        const struct kv_op *op = i < t->n_success ? &t->success[i] : &t->failure[i - t->n_success];
        if (op->type == KV_OP_TXN)
            add_txn_keys(keys, op->txn, with_compares);
        else
            add_key(keys, op->type == KV_OP_PUT      ? op->put.key
                          : op->type == KV_OP_DELETE ? op->del.key
                                                     : op->range.key);
    }
}

static bool names_election(const struct request *r)
{
    return r->type == REQUEST_LOCK || r->type == REQUEST_CAMPAIGN || r->type == REQUEST_LEADER ||
           r->type == REQUEST_OBSERVE;
}

static void add_request_keys(struct rated_keys *keys, const struct request *r)
{
    if (r->type == REQUEST_TXN) {
        add_txn_keys(keys, &r->txn, r->plain);
        if (!keys->n) /* A read of drafts starts with an empty transaction. */
            add_key(keys, SPAN(""));
    } else if (r->type == REQUEST_RANGE) {
        add_key(keys, r->range.key);
    } else if (r->type == REQUEST_PUT) {
        add_key(keys, r->put.key);
    } else if (r->type == REQUEST_DELETE) {
        add_key(keys, r->del.key);
    } else if (names_election(r)) {
        add_key(keys, ARENA_JOIN(keys->arena, r->election.name, SPAN("/")));
    } else if (r->type == REQUEST_PROCLAIM) {
        add_key(keys, r->election.key);
    } else if (r->type == REQUEST_WATCH_ADD) {
        add_key(keys, r->watch.key);
    }
}

static struct rated_keys keys_of(struct node *n, const struct request *r)
{
    struct rated_keys keys = { .arena = &n->turn };
    if (!r || !limit_rates(n->machine.limit))
        return keys;
    add_request_keys(&keys, r);
    keys.items = ARENA_ARRAY(&n->turn, struct span, keys.n + 1);
    keys.n = 0;
    add_request_keys(&keys, r);
    return keys;
}

static bool may_read_part(struct node *n, struct span user, const struct kv_range *range)
{
    struct auth_permission part;
    if (!range->range_end.len)
        return authorize_user_for_resource(
                   n, user, call_acl_resource_for_key(CALL_READ, range->key)) == ERR_OK;
    return auth_first_readable(n->machine.auth, user, range->key, range->range_end, &n->turn,
                               &part);
}

/* Predicts whether a request that is authorized after admission will be denied. */
bool admit_will_be_denied(struct node *n, const struct request *r)
{
    if (names_election(r)) {
        struct span prefix = ARENA_JOIN(&n->turn, r->election.name, SPAN("/"));
        return authorize_user_for_resource(
                   n, r->author, call_acl_resource_for_prefix(CALL_READ, prefix, &n->turn)) !=
               ERR_OK;
    }
    if (r->type == REQUEST_PROCLAIM)
        return authorize_user_for_resource(
                   n, r->author, call_acl_resource_for_key(CALL_PUT, r->election.key)) != ERR_OK;
    return r->type != REQUEST_WATCH_ADD && machine_permits(&n->machine, r) != ERR_OK;
}

static void add_key_if_readable(struct rated_keys *keys, struct node *n, struct span user,
                                const struct kv_range *range)
{
    if (may_read_part(n, user, range))
        add_key(keys, range->key);
}

/* A request counts against no prefix that its caller has no permission for, or anyone could use up
 * another team's rate. */
static struct rated_keys keys_to_charge(const struct call *call, const struct request *r)
{
    struct node *n = call->node;
    struct rated_keys keys = keys_of(n, r);
    if (!keys.n || !admit_will_be_denied(n, r))
        return keys;
    keys.n = 0;
    if ((!call->rest && !call_flagd(call)) || request_writes(r))
        return keys;
    /* Outside etcd's API, a read can be answered with the part that the caller may read. */
    if (r->type == REQUEST_RANGE)
        add_key_if_readable(&keys, n, r->author, &r->range);
    for (size_t i = 0; r->type == REQUEST_TXN && i < r->txn.n_success; i++)
        if (r->txn.success[i].type == KV_OP_RANGE)
            add_key_if_readable(&keys, n, r->author, &r->txn.success[i].range);
    return keys;
}

static bool is_rate_limited(const struct request *r)
{
    static const bool bounded[REQUEST_TYPE_COUNT] = {
        [REQUEST_RANGE] = true,      [REQUEST_PUT] = true,         [REQUEST_DELETE] = true,
        [REQUEST_TXN] = true,        [REQUEST_LEASE_GRANT] = true, [REQUEST_LEASE_LOOK] = true,
        [REQUEST_LEASE_LIST] = true, [REQUEST_HASH] = true,        [REQUEST_COMPACT] = true,
        [REQUEST_HASH_ALL] = true,   [REQUEST_LOCK] = true,        [REQUEST_CAMPAIGN] = true,
        [REQUEST_PROCLAIM] = true,   [REQUEST_LEADER] = true,
    };
    return bounded[r->type];
}

/* True if `d` deletes one existing key whose name ends with the ID of its own lease, which is how
 * etcd's clients name the keys of locks and elections. */
static bool deletes_lock_key(struct node *n, const struct kv_delete *d)
{
    const struct kv_version *v =
        d->range_end.len || d->prev_kv ? NULL : kv_get(n->machine.kv, d->key, 0);
    if (!v || !kv_lease(v))
        return false;
    bool minus = kv_lease(v) < 0; /* Go prints a negative ID with a sign. */
    unsigned long long id = (unsigned long long)kv_lease(v);
    struct span end =
        span_text(arena_format(&n->turn, "/%s%llx", minus ? "-" : "", minus ? 0 - id : id));
    return d->key.len >= end.len && span_equal(span_from(d->key, d->key.len - end.len), end);
}

/* True for the requests that etcd's Go client sends instead of Unlock and Resign: a delete, and a
 * delete with one compare. They qualify only if they would remove the key, whose creation has
 * counted against the rate limits. */
static bool releases_lock(struct node *n, const struct request *r)
{
    const struct kv_txn *t = &r->txn;
    bool unlocks = r->type == REQUEST_DELETE && deletes_lock_key(n, &r->del);
    bool resigns = r->type == REQUEST_TXN && t->n_compares == 1 && !t->compares[0].range_end.len &&
                   t->n_success == 1 && !t->n_failure && t->success[0].type == KV_OP_DELETE &&
                   deletes_lock_key(n, &t->success[0].del) && kv_compares_hold(n->machine.kv, t);
    return r->plain && (unlocks || resigns) && !admit_will_be_denied(n, r);
}

/* ---- limit on the keys that a transaction scans ---- */

/* A transaction runs without yielding, and nesting allows tens of thousands of ranges. It may
 * therefore scan the whole store twice, plus this many keys. */
enum { TXN_VISITS_MAX = 1000000 };
/* A scan compares each key with the range's bounds, and a compare of values also compares each
 * value. A key counts as one more visit for every this many bytes that may be compared. */
enum { COMPARED_BYTES_PER_VISIT = 512 };
/* A writing transaction that scans more keys than this is paced; see pace_txn. */
enum { TXN_PACED_VISITS = 10000 };

struct visits {
    const struct kv *kv;
    size_t ranges, compared, read;
    size_t reads, value_sorts; /* range operations, and those of them that sort by value */
    bool with_deletions;       /* quotas and guards scan each deleted range, also a repeated one */
};

static size_t keys_scanned(struct visits *v, struct kv_range r)
{
    if (!r.range_end.len)
        return 0;
    bool old = r.revision > 0 && r.revision != kv_revision(v->kv);
    v->ranges++;
    if (old && !r.page) /* an unpaged range has to count all its keys */
        r = (struct kv_range){ .key = r.key, .range_end = r.range_end };
    r.revision = 0;
    if (!old)
        return kv_range_estimate_keys_scanned(v->kv, &r);
    /* A range at a past revision also scans old versions, whose number is estimated. */
    struct kv_stats stats;
    kv_stats(v->kv, &stats);
    return kv_range_estimate_keys_scanned(v->kv, &r) +
           (size_t)(stats.versions - stats.keys) / KV_OPS_MAX;
}

static size_t visits_of(struct visits *v, struct kv_range r, size_t value_bytes)
{
    size_t compared_bytes = r.key.len + r.range_end.len + value_bytes;
    return keys_scanned(v, r) * (1 + compared_bytes / COMPARED_BYTES_PER_VISIT);
}

static void count_visits(struct visits *v, const struct kv_txn *t)
{
    for (size_t i = 0; i < t->n_compares; i++) {
        const struct kv_compare *c = &t->compares[i];
        const struct kv_range compared = { .key = c->key, .range_end = c->range_end };
        v->compared += visits_of(v, compared, c->target == KV_IF_VALUE ? c->value.len : 0);
    }
    for (size_t i = 0; i < t->n_success + t->n_failure; i++) {
        const struct kv_op *op = i < t->n_success ? &t->success[i] : &t->failure[i - t->n_success];
        if (op->type == KV_OP_RANGE) {
            v->read += visits_of(v, op->range, 0);
            v->reads++;
            v->value_sorts += op->range.target == KV_BY_VALUE;
        } else if (op->type == KV_OP_DELETE && v->with_deletions) {
            const struct kv_range deleted = { .key = op->del.key, .range_end = op->del.range_end };
            v->read += visits_of(v, deleted, 0);
        } else if (op->type == KV_OP_TXN) {
            count_visits(v, op->txn);
        }
    }
}

static bool visits_too_many(const struct call *call, const struct request *r,
                            const struct visits *v)
{
    struct kv_stats stats;
    if (v->ranges <= 2)
        return false;
    kv_stats(v->kv, &stats);
    size_t max = TXN_VISITS_MAX + 2 * (size_t)stats.versions;
    if (v->compared + v->read <= max)
        return false;
    /* Large read-only transactions are allowed if long_range.c runs and answers them in steps. */
    return v->compared > max || request_writes(r) || v->value_sorts > 2 || call_gateway(call) ||
           !chunked_range_request_is_large(call, r);
}

/* Sets *unpaced if the transaction scans many keys, and this check has not done all that work. */
static enum err check_txn_cost(const struct call *call, const struct request *r, bool *unpaced)
{
    struct node *n = call->node;
    struct visits v = { .kv = n->machine.kv, .with_deletions = r->plain };
    count_visits(&v, &r->txn);
    if (visits_too_many(call, r, &v)) {
        /* This refusal reveals the size of the ranges, so it needs the caller's permission. */
        enum err e = r->plain ? machine_permits(&n->machine, r) : ERR_OK;
        return e == ERR_OK ? ERR_TXN_SCANS_TOO_MUCH : e;
    }
    /* For a write or a costly sort, the check in admit_response comes too late. The prediction
     * reveals the result of the compares, so it needs the caller's permission. */
    bool predict = r->plain && v.reads > 2 && (v.value_sorts > 2 || request_writes(r)) &&
                   machine_permits(&n->machine, r) == ERR_OK;
    *unpaced = v.compared + v.read > TXN_PACED_VISITS && (!predict || v.value_sorts);
    return predict && txn_result_would_be_too_large(v.kv, &r->txn, &n->alloc) ? ERR_ANSWER_TOO_LARGE
                                                                              : ERR_OK;
}

/* Runs the compares and ranges of a large writing transaction once before it is proposed, and
 * discards the result. Proposing is cheap, so a caller could otherwise fill the log with seconds of
 * work for every member, and all other writes would wait behind it. This way the cost falls on the
 * caller's own turn (share.c), so that each member proposes such transactions at about the
 * speed at which they are applied. */
static void pace_txn(struct node *n, const struct request *r)
{
    if (r->plain && request_writes(r) && machine_permits(&n->machine, r) == ERR_OK)
        txn_rehearse_reads(n->machine.kv, &r->txn, &n->alloc);
}

static enum err refuse_if_waiting(struct call *call, int64_t wait_ms)
{
    call->retry_ms = wait_ms;
    call->node->metrics.requests_limited += wait_ms > 0;
    return wait_ms ? ERR_RATE_LIMITED : ERR_OK;
}

/* Callers pass the keys that the request names. So a secret that is read through a reference counts
 * against the config's prefix, and a blocking query counts once however long it waits. Requests
 * that can span services (subscriptions, xDS, Eureka's lookups by VIP address or instance ID) do
 * not count against one service's prefix; a limit on the user covers them. */
enum err admit_check_rate_limit(struct call *call, struct span user, const struct span *keys,
                                size_t n_keys)
{
    struct node *n = call->node;
    if (!limit_rates(n->machine.limit))
        return ERR_OK;
    const struct call_request *request = call_get_running_request(call);
    bool is_login = request && request->is_login;
    int64_t now_ms = loop_now_ms(n->loop);
    if (is_login)
        return refuse_if_waiting(call,
                                 limit_take_login(n->machine.limit, user, keys, n_keys, now_ms));
    if (call->caller.owner)
        return refuse_if_waiting(call,
                                 limit_take_with_owner(n->machine.limit, user, *call->caller.owner,
                                                       keys, n_keys, now_ms));
    if (request && request->reserves_retry)
        return refuse_if_waiting(
            call, limit_take_or_reserve(n->machine.limit, user, keys, n_keys, now_ms));
    /* Other lists do not count for longer prefixes, or one exhausted limit would block every wide
     * list. Spring's clients have no narrower request, so its reads do. */
    bool trees = call->rest && call->rest->route == ROUTE_SPRING;
    return refuse_if_waiting(call,
                             trees ? limit_take_trees(n->machine.limit, user, keys, n_keys, now_ms)
                                   : limit_take(n->machine.limit, user, keys, n_keys, now_ms));
}

/* Returns the prefix that a REST read scans, if its request names no keys because its results are
 * authorized one by one. Otherwise returns an empty span. */
static struct span scanned_prefix(const struct call *call)
{
    if (!call->rest || !http_method_in_list("GET, HEAD", call->http.method))
        return SPAN_NONE;
    switch (call->rest->route) {
    case ROUTE_DRAFTS:
    case ROUTE_DRAFT:
        return keys_prefix(KEYS_DRAFT);
    case ROUTE_ROLLOUTS:
    case ROUTE_ROLLOUT:
    case ROUTE_ROLLOUT_CLIENTS:
        return keys_prefix(KEYS_ROLLOUT);
    case ROUTE_CONFLICTS:
    case ROUTE_CONFLICT:
        return keys_prefix(KEYS_CONFLICT);
    case ROUTE_TIMELINE:
    case ROUTE_SEARCH:
    case ROUTE_MESH:
    case ROUTE_MESH_EXPLAIN:
        return KEYS_RESERVED;
    default:
        return SPAN_NONE;
    }
}

static bool may_read_below(struct node *n, struct span user, struct span prefix)
{
    const struct kv_range all = { .key = prefix, .range_end = kv_prefix_end(prefix, &n->turn) };
    return authorize_user_for_resource(n, user, call_acl_resource_for_key(CALL_READ, prefix)) ==
               ERR_OK ||
           may_read_part(n, user, &all);
}

static enum err check_overload(struct node *n)
{
    if (!replica_has_overdue_proposal(n))
        return ERR_OK;
    n->metrics.requests_overloaded++;
    return ERR_TOO_MANY_REQUESTS;
}

enum err admit_key_access(struct call *call, struct span user, const struct span *keys,
                          size_t n_keys)
{
    struct node *n = call->node;
    enum err e = check_overload(n);
    if (e != ERR_OK)
        return e;
    struct span prefix = limit_rates(n->machine.limit) ? scanned_prefix(call) : SPAN_NONE;
    if (!prefix.len || !may_read_below(n, user, KEYS_RESERVED))
        return admit_check_rate_limit(call, user, keys, n_keys);
    /* Most users see a draft, for example, through their permission on its configs. */
    if (!may_read_below(n, user, prefix))
        prefix = KEYS_RESERVED;
    return admit_check_rate_limit(call, user, &prefix, 1);
}

enum err call_admit_stream(struct call *call, const struct request *r)
{
    if (!call->node->params.rate_limit_streams)
        return ERR_OK;
    struct rated_keys keys = keys_to_charge(call, r);
    return admit_check_rate_limit(call, r->author, keys.items, keys.n);
}

enum err call_rate_limit_delegated_write(struct call *call, struct span user,
                                         const struct request *r)
{
    struct rated_keys keys = keys_to_charge(call, r);
    return admit_check_rate_limit(call, user, keys.items, keys.n);
}

enum err call_rate_limit_login(struct call_request *request, struct span user)
{
    if (!request->auth_enabled || span_equal(request->user, user))
        return ERR_OK;
    return admit_check_rate_limit(request->call, user, NULL, 0);
}

bool call_admit_user(struct node *n, struct span user)
{
    bool limited = limit_take(n->machine.limit, user, NULL, 0, loop_now_ms(n->loop)) > 0;
    n->metrics.requests_limited += limited;
    return !limited;
}

/* Unlock and Resign delete whichever key they are given, so they count like a delete if that key is
 * not a lock's. A repeated or late call finds no key, and is exempt. So is a call that will be
 * denied, or the rate limit would reveal whether the key exists. */
static enum err admit_unlock(struct call *call, const struct request *r)
{
    struct node *n = call->node;
    struct request as_delete = { .type = REQUEST_DELETE,
                                 .plain = true,
                                 .del = { .key = r->election.key } };
    if (!limit_rates(n->machine.limit) || !kv_get(n->machine.kv, r->election.key, 0) ||
        deletes_lock_key(n, &as_delete.del) ||
        authorize_user_for_kv_request(n, r->author, &as_delete) != ERR_OK)
        return ERR_OK;
    return admit_check_rate_limit(call, r->author, &r->election.key, 1);
}

enum err admit_request(struct call *call, const struct request *r)
{
    if (r->type == REQUEST_UNLOCK || r->type == REQUEST_RESIGN)
        return admit_unlock(call, r);
    if (r->type == REQUEST_OBSERVE)
        return call_admit_stream(call, r);
    if (!is_rate_limited(r))
        return ERR_OK;
    bool unpaced = false;
    enum err e = r->type == REQUEST_TXN ? check_txn_cost(call, r, &unpaced) : ERR_OK;
    if (e == ERR_ANSWER_TOO_LARGE)
        admit_count_refusal(call);
    if (e != ERR_OK)
        return e;
    if (!limit_rates(call->node->machine.limit) || releases_lock(call->node, r)) {
        e = check_overload(call->node);
    } else {
        struct rated_keys keys = keys_to_charge(call, r);
        e = admit_key_access(call, r->author, keys.items, keys.n);
    }
    if (e == ERR_OK && r->plain)
        e = value_copies_admit(call, r);
    if (e == ERR_OK && unpaced)
        pace_txn(call->node, r);
    return e;
}

enum err call_rate_limit_keys(struct call *call, const struct request *counted,
                              const struct span *keys, size_t n_keys)
{
    struct node *n = call->node;
    struct rated_keys before = keys_of(n, counted);
    return refuse_if_waiting(call, limit_take_more(n->machine.limit, before.items, before.n, keys,
                                                   n_keys, loop_now_ms(n->loop)));
}

enum err admit_more_keys(struct call *call, const struct request *counted, const struct request *r)
{
    struct node *n = call->node;
    if (!limit_rates(n->machine.limit))
        return ERR_OK;
    /* A write that the server has planned for an authorized call may have no author yet. */
    struct rated_keys keys = r->auth_revision ? keys_to_charge(call, r) : keys_of(n, r);
    return call_rate_limit_keys(call, counted, keys.items, keys.n);
}

/* ---- response memory ---- */

enum {
    PAIR_BYTES = 48, /* encoding overhead of one key-value pair in a response */
    ESTIMATE_SHARE = 64,
    ESTIMATE_BYTES_MAX = 16 << 20,
};

size_t admit_estimate_pairs_size(const struct kv_version *const *items, size_t n, bool keys_only)
{
    size_t size = 0;
    for (size_t i = 0; i < n; i++)
        size += PAIR_BYTES + kv_key(items[i]).len + (keys_only ? 0 : items[i]->value_size);
    return size;
}

static size_t range_size(const struct kv_range_result *r)
{
    return admit_estimate_pairs_size(r->items, r->n, r->keys_only);
}

static size_t put_size(const struct kv_put_result *r)
{
    return admit_estimate_pairs_size(&r->prev, r->prev != NULL, false);
}

static size_t txn_size(const struct kv_txn_result *t)
{
    size_t size = 0;
    for (size_t i = 0; i < t->n_ops; i++) {
        const struct kv_op_result *o = &t->ops[i];
        if (o->type == KV_OP_RANGE)
            size += range_size(&o->range);
        else if (o->type == KV_OP_PUT)
            size += put_size(&o->put);
        else if (o->type == KV_OP_DELETE)
            size += admit_estimate_pairs_size(o->del.prev, o->del.n_prev, false);
        else if (o->type == KV_OP_TXN)
            size += txn_size(o->txn);
    }
    return size;
}

size_t admit_estimate_reply_size(const struct reply *reply)
{
    if (reply->type == REQUEST_RANGE)
        return range_size(&reply->range);
    if (reply->type == REQUEST_PUT)
        return put_size(&reply->put);
    if (reply->type == REQUEST_DELETE)
        return admit_estimate_pairs_size(reply->del.prev, reply->del.n_prev, false);
    return reply->type == REQUEST_TXN ? txn_size(&reply->txn) : 0;
}

/* True for the lists that send only a part of what they read from the store: one page, without the
 * items that a nearer environment overrides. A page has a size limit, and call_answer_http reserves
 * memory for it when it is finished. */
static bool sends_one_page(const struct call *call)
{
    const struct rest_call *r = call->rest;
    return r && (r->route == ROUTE_FLAGS || r->route == ROUTE_SEGMENTS ||
                 r->route == ROUTE_CONFIG_LIST || r->route == ROUTE_KEYS ||
                 (r->page && (r->route == ROUTE_GUARDS || r->route == ROUTE_SCHEMAS ||
                              r->route == ROUTE_ENVIRONMENTS)));
}

enum err admit_response(struct call *call, const struct reply *reply)
{
    if (sends_one_page(call))
        return ERR_OK;
    size_t size = reply->err == ERR_OK ? admit_estimate_reply_size(reply) : 0;
    if (size > TXN_REPEATED_BYTES_MAX && reply->type == REQUEST_TXN &&
        txn_result_is_too_large(call->node->machine.kv, &reply->txn, &call->node->alloc)) {
        admit_count_refusal(call);
        return ERR_ANSWER_TOO_LARGE;
    }
    return size <= ANSWER_SMALL_BYTES ? ERR_OK : admit_reserve_memory(call, size);
}

void admit_count_refusal(struct call *call)
{
    call->node->metrics.answers_refused += !call->answer_refused;
    call->answer_refused = true;
}

/* A Vault token counts as its owner, because a client can give its tokens any name. */
static struct span user_of(const struct call *call)
{
    if (call->caller.owner)
        return *call->caller.owner;
    return call->caller.who || !call->from ? principal_name(call->caller.who)
                                           : login_connection_user(call);
}

uint64_t call_hash_user_or_host(const struct call *call)
{
    struct span user = user_of(call);
    const char *peer = call->from ? call->from->peer : "", *port = strrchr(peer, ':');
    struct span host = span_of(peer, port ? (size_t)(port - peer) : 0);
    return hash_bytes(user.len ? user : host, user.len) | 1;
}

static size_t bytes_held_by(const struct serve *s, uint64_t owner)
{
    return (uintptr_t)map_get(&s->answer_shares.bytes, owner);
}

/* Sets the size of a call's or a connection's reservation, and updates the totals. */
static void resize_reservation(struct serve *s, struct reservation *r, size_t bytes)
{
    uint64_t owner = r->owner;
    struct answer_shares *shares = &s->answer_shares;
    if (r->bytes == bytes)
        return;
    size_t held = bytes_held_by(s, owner);
    CHECK(s->answer_bytes >= held && held >= r->bytes);
    held = held - r->bytes + bytes;
    s->answer_bytes = s->answer_bytes - r->bytes + bytes;
    r->bytes = bytes;
    if (held)
        map_set(&shares->bytes, owner, (void *)(uintptr_t)held);
    else
        map_remove(&shares->bytes, owner);
    if (held > s->answer_bytes_max / 2) {
        shares->heavy = owner;
    } else if (shares->heavy == owner) {
        shares->heavy = 0;
        shares->abort_ms = 0;
    }
}

/* True if the caller is limited to half of the memory, and `bytes` more would exceed that. A
 * caller's only response is exempt, because a retry would not make it smaller. So are modest
 * responses, such as /metrics for a scraper on the same host. */
static bool exceeds_share(const struct call *call, size_t bytes)
{
    const struct serve *s = call->node->state.serve;
    if (call->reserved.owner != s->answer_shares.limited ||
        call->reserved.bytes + bytes <= ANSWER_MODEST_BYTES ||
        loop_now_ms(call->node->loop) >= s->answer_shares.limited_until_ms)
        return false;
    size_t held = bytes_held_by(s, call->reserved.owner);
    return held > call->reserved.bytes && held + bytes > s->answer_bytes_max / 2;
}

/* Starts to take memory back, because the call's response did not fit. */
static void begin_eviction(const struct call *call)
{
    struct serve *s = call->node->state.serve;
    struct answer_shares *shares = &s->answer_shares;
    int64_t now_ms = loop_now_ms(call->node->loop);
    s->evict_until_ms = now_ms + NET_STALL_S * 1000;
    if (!shares->heavy || shares->heavy == call->reserved.owner)
        return;
    shares->limited = shares->heavy;
    shares->limited_until_ms = now_ms + ANSWER_SHARE_MS;
    if (!shares->abort_ms)
        shares->abort_ms = s->evict_until_ms;
}

enum err admit_reserve_memory(struct call *call, size_t bytes)
{
    struct serve *s = call->node->state.serve;
    size_t all = call->reserved.bytes + bytes;
    if (all > ONE_RESPONSE_BYTES_MAX || all > s->answer_bytes_max) {
        admit_count_refusal(call);
        return ERR_ANSWER_TOO_LARGE;
    }
    if (!call->reserved.bytes)
        call->reserved.owner = call_hash_user_or_host(call);
    if (s->answer_bytes + bytes > s->answer_bytes_max || exceeds_share(call, bytes)) {
        admit_count_refusal(call);
        begin_eviction(call);
        return ERR_ANSWERS_FULL;
    }
    resize_reservation(s, &call->reserved, all);
    return ERR_OK;
}

/* Decides under which condition a response of `bytes` is aborted. *kept is the total size of the
 * responses that the heavy caller has been allowed to keep so far. */
static enum net_eviction eviction_of(const struct node *n, uint64_t owner, size_t bytes,
                                     size_t *kept)
{
    const struct serve *s = n->state.serve;
    const struct answer_shares *shares = &s->answer_shares;
    int64_t now_ms = loop_now_ms(n->loop);
    if (owner == shares->heavy && shares->abort_ms && now_ms >= shares->abort_ms) {
        if (*kept + bytes > s->answer_bytes_max / 2)
            return NET_EVICT_UNSENT;
        *kept += bytes;
    }
    return now_ms < s->evict_until_ms ? NET_EVICT_STALLED : NET_EVICT_NONE;
}

void admit_check_unread_responses(struct node *n)
{
    struct serve *s = n->state.serve;
    size_t kept = 0;
    if (!s->answer_bytes)
        return;
    for (struct conn *c = s->conns; c; c = c->next) {
        size_t open = c->call ? c->call->reserved.bytes : 0;
        uint64_t owner = open ? c->call->reserved.owner : c->reserved.owner;
        if (c->reserved.bytes || open)
            net_conn_evict_if_slow_reader(&c->net,
                                          eviction_of(n, owner, c->reserved.bytes + open, &kept));
    }
    for (size_t i = 0; i < s->calls.n; i++) {
        const struct call *call = s->calls.items[i];
        if (call->reserved.bytes && call->stream)
            net_stream_evict_if_slow_reader(
                call->stream, eviction_of(n, call->reserved.owner, call->reserved.bytes, &kept));
    }
}

/* An overestimate takes budget from other responses, so an estimate may use only a fraction of the
 * free budget. */
size_t admit_safe_response_size(const struct call *call)
{
    const struct serve *s = call->node->state.serve;
    size_t left = s->answer_bytes_max > s->answer_bytes ? s->answer_bytes_max - s->answer_bytes : 0;
    size_t part = left / ESTIMATE_SHARE;
    if (part > ESTIMATE_BYTES_MAX)
        return ESTIMATE_BYTES_MAX;
    return part > ANSWER_SMALL_BYTES ? part : ANSWER_SMALL_BYTES;
}

void admit_cancel_reservation(struct call *call)
{
    resize_reservation(call->node->state.serve, &call->reserved, 0);
}

void admit_release_call(struct call *call)
{
    struct conn *c = call->conn;
    if (call->reserved.bytes && c && !call->stream) {
        /* If requests of several users are pipelined, the last user takes over the reservation. */
        if (c->reserved.owner != call->reserved.owner) {
            size_t all = call->reserved.bytes + c->reserved.bytes;
            admit_release_conn(c);
            c->reserved.owner = call->reserved.owner;
            resize_reservation(c->node->state.serve, &call->reserved, all);
        }
        c->reserved.bytes += call->reserved.bytes;
        call->reserved.bytes = 0;
        net_notify_when_output_drained(&c->net);
    }
    admit_cancel_reservation(call);
}

void admit_release_conn(struct conn *c)
{
    resize_reservation(c->node->state.serve, &c->reserved, 0);
}
