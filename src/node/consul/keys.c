/* Consul's keys, locks, transactions and sessions (core/coordinate).
 *
 * If the leader fails while a session without a TTL is created, a lease without keys can remain.
 * Unlike in Consul, the index of a list or a missing key is the store's newest revision. */
#include <stdio.h>
#include "base/check.h"
#include "base/format.h"
#include "base/text.h"
#include "node/audit/audit.h"
#include "node/call/encode.h"
#include "node/call/filtered_list.h"
#include "node/consul/consul_int.h"

enum {
    ENTRIES_MAX = 100000, /* maximum entries in one response */
    /* A ?recurse or transaction response above this size is encoded on a worker thread. */
    LARGE_RESPONSE_BYTES = 4 << 20,
    RANDOM_BYTES = 16,
};
#define FOR_EVER_S INT64_C(3153600000) /* lease of a session without a TTL: 100 years */

static struct span node_of(struct consul_query *q, struct span agent)
{
    struct node *n = q->owner->node;
    return consul_node_name(registry_get_catalog_if_ready(n), agent, &n->turn);
}

/* Returns the resource that stands for all sessions of a node, whoever has created them. */
static struct call_resource sessions_of_node(enum call_verb verb, struct span node,
                                             struct arena *arena)
{
    return call_acl_resource_for_key(verb, ARENA_JOIN(arena, SPAN(COORDINATE_NODES), node));
}

static bool may_access_node_of(struct consul_query *q, enum call_verb verb,
                               const struct consul_session *s)
{
    return call_may_access_list_item(
        &q->request, sessions_of_node(verb, node_of(q, s->agent), &q->owner->node->turn));
}

static bool may_list(struct consul_query *q, const struct kv_version *v)
{
    struct consul_session s;
    return call_may_access_list_item(&q->request,
                                     call_acl_resource_for_key(CALL_READ, kv_key(v))) ||
           (span_starts(kv_key(v), SPAN(COORDINATE_SESSIONS)) &&
            consul_session_decode(v, &q->owner->node->turn, &s) &&
            may_access_node_of(q, CALL_READ, &s));
}

void consul_keep_only_readable_keys(struct consul_query *q, struct kv_range_result *found,
                                    size_t limit)
{
    size_t kept = 0;
    for (size_t i = 0; i < found->n && kept < limit; i++)
        if (may_list(q, found->items[i]))
            found->items[kept++] = found->items[i];
    found->n = kept;
}

/* ---- reading ---- */

static bool is_session_query(const struct consul_query *q)
{
    return q->call.op != CONSUL_KV;
}

static bool is_tree(const struct consul_query *q)
{
    const struct consul_call *c = &q->call;
    return c->recurse || c->keys || c->op == CONSUL_SESSION_LIST || c->op == CONSUL_SESSION_NODE;
}

/* Returns the store key or key prefix that the query reads. */
static struct span store_key_of(const struct consul_query *q)
{
    struct arena *turn = &q->owner->node->turn;
    if (!is_session_query(q))
        return consul_kv_build_store_key(q->call.name, turn);
    return consul_session_store_key(is_tree(q) ? SPAN_NONE : q->call.name, turn);
}

static bool is_empty_prefix(const struct consul_query *q)
{
    struct node *n = q->owner->node;
    if (is_session_query(q) || !is_tree(q))
        return false;
    struct span place = store_key_of(q);
    return !kv_count(n->machine.kv, place, kv_prefix_end(place, &n->turn));
}

/* Returns the store key prefix for the parent folder of the queried prefix. For example, the parent
 * of both "a/b/" and "a/b" is "a/". */
static struct span parent_folder_of(const struct consul_query *q)
{
    struct span name = q->call.name;
    name.len -= name.len > 0;
    while (name.len && name.data[name.len - 1] != '/')
        name.len--;
    return consul_kv_build_store_key(name, &q->owner->node->turn);
}

/* True if any Consul key has changed since the client's index. In Consul, a blocking query on a
 * prefix that contains no keys returns after a write to any key, and confman does the same. Clients
 * that poll several prefixes in turn, such as Spring Cloud Consul, rely on this to move on to the
 * next prefix. */
static bool any_key_is_newer(const struct consul_query *q)
{
    return q->call.index < (uint64_t)consul_last_kv_change_revision(q->owner->node);
}

bool consul_query_keys_may_have_changed(const struct consul_query *q)
{
    if (q->call.op == CONSUL_EVENT_LIST)
        /* A blocking query on /v1/event/list is always assumed to have changed. It then runs again
         * and checks the list of events itself. */
        return true;
    struct node *n = q->owner->node;
    struct span place = store_key_of(q);
    int64_t since = q->call.index < INT64_MAX ? (int64_t)q->call.index : INT64_MAX - 1;
    if (!is_tree(q)) {
        const struct kv_version *v = kv_get(n->machine.kv, place, 0);
        return v ? v->mod_revision != since
                 : consul_key_may_have_been_deleted_since(n, CONSUL_OF_KEY, place, since);
    }
    if (q->prefix_revision > since)
        return true; /* A change is already known, so the prefix need not be scanned. */
    if (any_key_is_newer(q) && is_empty_prefix(q))
        return true;
    struct kv_range_result found;
    struct kv_range r = {
        .key = place, .range_end = kv_prefix_end(place, &n->turn), .limit = 1, .min_mod = since + 1
    };
    return consul_key_may_have_been_deleted_since(n, CONSUL_OF_TREE, place, since) ||
           kv_range(n->machine.kv, &r, &n->turn, &found) != ERR_OK || found.n > 0;
}

/* Returns the X-Consul-Index for a key read. For a single existing key this is its modification
 * revision, which clients compare with the one that they last saw. For a prefix or a missing key it
 * is the store's revision. */
static uint64_t index_of(const struct consul_query *q)
{
    struct node *n = q->owner->node;
    const struct kv_version *v = is_tree(q) ? NULL : kv_get(n->machine.kv, store_key_of(q), 0);
    return (uint64_t)(v ? v->mod_revision : kv_revision(n->machine.kv));
}

static enum err read_range(const struct consul_query *q, bool filtered, struct kv_range_result *out)
{
    struct node *n = q->owner->node;
    struct span place = store_key_of(q);
    struct kv_range r = { .key = place, .limit = ENTRIES_MAX };
    if (is_tree(q))
        r.range_end = kv_prefix_end(place, &n->turn);
    enum err e = kv_range(n->machine.kv, &r, &n->turn, out);
    /* If the limit was exceeded, read again and skip the keys that the caller may not read, because
     * those must not count against the limit. */
    if (e == ERR_OK && out->more && filtered)
        e = call_read_permitted_keys(&n->machine, q->request.user, &r, &n->turn, out);
    return e == ERR_OK && out->more ? ERR_ANSWER_TOO_LARGE : e;
}

/* Reserves memory for the response before it is built. */
static enum err charge_found(struct consul_query *q, const struct kv_range_result *found)
{
    size_t bytes = 0;
    if (q->call.keys || (q->call.raw && !is_tree(q)))
        return consul_reserve_response_memory(
            q, admit_estimate_pairs_size(found->items, found->n, q->call.keys));
    for (size_t i = 0; i < found->n; i++)
        bytes +=
            consul_kv_estimate_entry_bytes(kv_key(found->items[i]), found->items[i]->value_size);
    return consul_reserve_response_memory(q, bytes);
}

static void encode_entries(struct consul_query *q, const struct kv_range_result *found,
                           struct http_answer *out)
{
    struct node *n = q->owner->node;
    struct consul_kv_entry *list = ARENA_ARRAY(&n->turn, struct consul_kv_entry, found->n + 1);
    for (size_t i = 0; i < found->n; i++)
        consul_kv_entry_from_kv_version(n->machine.kv, found->items[i], &n->turn, &list[i]);
    consul_build_kv_response(&q->call, list, found->n, &q->owner->arena, out);
}

/* The response to a large ?recurse query. */
struct tree_encoder {
    struct encoder encoder; /* must be first */
    struct consul_kv_entry *entries;
    size_t n;
    bool pretty;
    struct http_answer head; /* the response without its body */
};

static struct encoded encode_tree(const struct encoder *e, size_t budget, struct arena *arena)
{
    const struct tree_encoder *x = (const struct tree_encoder *)e;
    struct http_answer a;
    struct buf b;
    (void)budget;
    consul_build_kv_response(&(struct consul_call){ .recurse = true }, x->entries, x->n, arena, &a);
    if (!x->pretty)
        return (struct encoded){ .body = a.body };
    buf_open(&b, arena->alloc);
    consul_indent_json(a.body, &b);
    return (struct encoded){ .body = arena_take(arena, &b) };
}

static void on_encoded(struct call *call, void *context, const struct encoded *result)
{
    struct http_answer *a = context;
    a->body = result->body;
    if (result->err == ERR_OK)
        consul_respond(call, a);
    else
        consul_respond_error(call, result->err);
}

static void respond_with_large_tree(struct consul_query *q, const struct kv_range_result *found,
                                    uint64_t index)
{
    struct node *n = q->owner->node;
    struct arena *arena = &q->owner->arena;
    struct tree_encoder *x = ARENA_NEW(arena, struct tree_encoder);
    *x = (struct tree_encoder){ .encoder = { .encode = encode_tree },
                                .entries = ARENA_ARRAY(arena, struct consul_kv_entry, found->n),
                                .n = found->n,
                                .pretty = q->call.pretty };
    /* The encoder already handles ?pretty, so keep consul_respond from indenting the body again. */
    q->call.pretty = false;
    for (size_t i = 0; i < found->n; i++) {
        struct consul_kv_entry *e = &x->entries[i];
        consul_kv_entry_from_kv_version(n->machine.kv, found->items[i], &n->turn, e);
        e->key = arena_copy(arena, e->key);
        e->value = arena_copy(arena, e->value);
        e->session = arena_copy(arena, e->session);
        x->encoder.input_bytes += e->key.len + e->value.len;
    }
    consul_build_json_response(SPAN_NONE, &x->head);
    consul_add_meta_headers(q, index, &x->head);
    call_run_response_encoder(q->owner, &x->encoder, on_encoded, &x->head);
}

static void encode_sessions(struct consul_query *q, const struct kv_range_result *found,
                            struct http_answer *out)
{
    struct node *n = q->owner->node;
    size_t count = 0;
    struct consul_session *list = ARENA_ARRAY(&n->turn, struct consul_session, found->n + 1);
    struct span *nodes = ARENA_ARRAY(&n->turn, struct span, found->n + 1);
    for (size_t i = 0; i < found->n; i++) {
        if (!consul_session_decode(found->items[i], &n->turn, &list[count]))
            continue;
        nodes[count] = node_of(q, list[count].agent);
        count += q->call.op != CONSUL_SESSION_NODE || span_equal(nodes[count], q->call.name);
    }
    consul_build_sessions_response(list, nodes, count, &q->owner->arena, out);
}

static void respond_to_read(struct consul_query *q)
{
    struct kv_range_result found = { .n = 0 };
    struct http_answer a;
    struct call_resource all = q->resource;
    all.verb = CALL_READ;
    enum err allowed = call_authorize_list_item(&q->request, all);
    /* If the caller may not read the whole range, filter the result key by key. An anonymous caller
     * (ERR_USER_EMPTY) may read no key, so the range is not read at all. */
    bool filtered = allowed != ERR_OK;
    enum err e = allowed == ERR_USER_EMPTY ? ERR_OK : read_range(q, filtered, &found);
    if (e == ERR_OK && filtered)
        consul_keep_only_readable_keys(q, &found, ENTRIES_MAX);
    if (e == ERR_OK)
        e = charge_found(q, &found);
    if (e != ERR_OK) {
        consul_respond_error(q->owner, e);
        return;
    }
    bool ahead = q->call.index > (uint64_t)kv_revision(q->owner->node->machine.kv);
    bool same =
        q->request.timed_out && q->call.blocks && !ahead && !consul_query_keys_may_have_changed(q);
    uint64_t index = same ? q->call.index : index_of(q);
    if (!is_session_query(q) && q->call.recurse && !q->call.keys &&
        admit_estimate_pairs_size(found.items, found.n, false) > LARGE_RESPONSE_BYTES) {
        respond_with_large_tree(q, &found, index);
        return;
    }
    (is_session_query(q) ? encode_sessions : encode_entries)(q, &found, &a);
    consul_add_meta_headers(q, index, &a);
    consul_respond(q->owner, &a);
}

/* True if the query reads a single key that does not exist, and some Consul key has changed since
 * the client's ?index. The changed key need not be the queried one. Such a query is answered at
 * once instead of blocking. */
static bool is_stale_miss(const struct consul_query *q)
{
    return !is_session_query(q) && !is_tree(q) && any_key_is_newer(q) &&
           !kv_get(q->owner->node->machine.kv, store_key_of(q), 0);
}

static void read_keys(struct consul_query *q)
{
    struct node *n = q->owner->node;
    bool ahead = q->call.index > (uint64_t)kv_revision(n->machine.kv);
    int64_t wait_ms = ahead ? consul_remaining_catch_up_wait_ms(q) : q->call.wait_ms;
    if (!q->call.blocks || q->request.timed_out ||
        (ahead ? wait_ms <= 0 : consul_query_keys_may_have_changed(q)) || is_stale_miss(q))
        respond_to_read(q);
    else
        consul_suspend_blocking_query(q, is_tree(q) ? CONSUL_OF_TREE : CONSUL_OF_KEY, SPAN_NONE,
                                      is_empty_prefix(q) ? parent_folder_of(q) : store_key_of(q),
                                      wait_ms);
}

/* ---- writing ---- */

void consul_propose(struct consul_query *q, struct request *r,
                    void (*step)(struct consul_query *q, const struct reply *reply))
{
    r->auth_revision = REQUEST_BY_NODE;
    q->step = step;
    call_commit(&q->request, r);
}

static void respond_with_bool(struct consul_query *q, bool value)
{
    struct http_answer a;
    consul_build_json_response(value ? SPAN("true") : SPAN("false"), &a);
    consul_respond(q->owner, &a);
}

struct txn_encoder {
    struct encoder encoder; /* must be first */
    const struct consul_kv_plan *plan;
    int64_t revision;
    struct http_answer head; /* the response without its body */
};

static struct encoded encode_txn(const struct encoder *e, size_t budget, struct arena *arena)
{
    const struct txn_encoder *x = (const struct txn_encoder *)e;
    struct http_answer a;
    (void)budget;
    consul_build_txn_response(x->plan, x->revision, arena, &a);
    return (struct encoded){ .body = a.body };
}

/* Sends the large response of a transaction. Its memory (result_bytes) was reserved during
 * planning, so a write that has committed cannot fail here for lack of response memory. */
static void respond_with_large_txn(struct consul_query *q, int64_t revision)
{
    struct call *call = q->owner;
    struct txn_encoder *x = ARENA_NEW(&call->arena, struct txn_encoder);
    *x = (struct txn_encoder){ .encoder = { .encode = encode_txn,
                                            .input_bytes = q->plan.result_bytes },
                               .plan = &q->plan,
                               .revision = revision };
    if (q->plan.n_ops)
        /* The write has already committed. If the client disconnects now, the audit log must not
         * record the write as canceled. */
        audit_end_attempt(call);
    else
        consul_kv_copy_plan_results_to_arena(&q->plan, &call->arena);
    consul_build_json_response(SPAN_NONE, &x->head);
    call_run_response_encoder(call, &x->encoder, on_encoded, &x->head);
}

static void respond_with_outcome(struct consul_query *q, int64_t revision)
{
    struct http_answer a;
    const struct consul_kv_plan *p = &q->plan;
    if (q->call.op == CONSUL_TXN && !p->n_errors && p->result_bytes > LARGE_RESPONSE_BYTES) {
        respond_with_large_txn(q, revision);
        return;
    }
    if (q->call.op == CONSUL_TXN) {
        consul_build_txn_response(p, revision, &q->owner->arena, &a);
    } else if (p->n_errors && p->errors[0].unknown_session) {
        consul_build_text_response(500, span_text(p->errors[0].what), &a);
    } else {
        respond_with_bool(q, !p->n_errors);
        return;
    }
    consul_respond(q->owner, &a);
}

static void ops_written(struct consul_query *q, const struct reply *reply)
{
    struct node *n = q->owner->node;
    consul_kv_drop_deleted_keys_from_result(&q->plan, n->machine.kv, &reply->txn, &n->turn);
    respond_with_outcome(q, reply->revision);
}

static void ops_failed(struct consul_query *q, const struct reply *reply)
{
    (void)reply;
    respond_with_outcome(q, kv_revision(q->owner->node->machine.kv));
}

static bool narrow_to_readable(void *context, struct span *key, struct span *end)
{
    struct consul_query *q = context;
    struct node *n = q->owner->node;
    struct auth_permission part;
    if (call_may_access_list_item(&q->request, (struct call_resource){ CALL_READ, *key, *end }))
        return true;
    if (!auth_first_readable(n->machine.auth, q->request.user, *key, *end, &n->turn, &part))
        return false;
    *key = part.key;
    *end = part.range_end;
    return true;
}

static void plan_ops(struct consul_query *q)
{
    struct call *call = q->owner;
    struct node *n = call->node;
    struct consul_kv_plan *p = &q->plan;
    const struct consul_kv_result_limits limits = { .charge = consul_reserve_response_memory,
                                                    .narrow_to_readable = narrow_to_readable,
                                                    .context = q };
    enum err e = consul_kv_plan_txn(n->machine.kv, loop_wall_ms(n->loop), q->call.ops,
                                    q->call.n_ops, &limits, &call->arena, p);
    q->earlier_bytes += p->result_bytes;
    if (e != ERR_OK) {
        consul_respond_error(call, e);
    } else if (p->n_ops) {
        struct request r = { .type = REQUEST_TXN, .txn = consul_kv_plan_to_txn(p, &call->arena) };
        consul_propose(q, &r, ops_written);
    } else if (p->n_errors) {
        q->step = ops_failed;
        call_refuse(&q->request, ERR_PRECONDITION);
    } else {
        if (q->request.writes)
            call_audit_no_op_write(&q->request);
        respond_with_outcome(q, kv_revision(n->machine.kv));
    }
}

/* ---- sessions ---- */

struct span consul_generate_uuid(struct arena *arena)
{
    uint64_t words[2] = { loop_random(), loop_random() };
    uint8_t b[RANDOM_BYTES];
    char text[COORDINATE_UUID];
    memcpy(b, words, sizeof(b));
    b[6] = (uint8_t)((b[6] & 15) | 64);
    b[8] = (uint8_t)((b[8] & 63) | 128);
    hex_encode_uuid(b, text);
    return arena_copy(arena, span_of(text, COORDINATE_UUID));
}

static void session_written(struct consul_query *q, const struct reply *reply)
{
    struct http_answer a;
    struct buf b;
    (void)reply;
    /* The session now owns the lease, so keep revoke_unused_lease from revoking it. */
    q->session.lease = 0;
    buf_open(&b, &q->owner->node->alloc);
    buf_text(&b, "{\"ID\":\"");
    buf_span(&b, q->session.id);
    buf_text(&b, "\"}");
    consul_build_json_response(arena_copy(&q->owner->arena, buf_all(&b)), &a);
    buf_close(&b);
    consul_respond(q->owner, &a);
}

static void lease_granted(struct consul_query *q, const struct reply *reply)
{
    struct buf b;
    struct arena *arena = &q->owner->arena;
    q->session.lease = reply->lease.id;
    buf_open(&b, &q->owner->node->alloc);
    consul_session_encode(&q->session, &b);
    struct request r = { .type = REQUEST_PUT,
                         .put = { .key = consul_session_store_key(q->session.id, arena),
                                  .value = arena_copy(arena, buf_all(&b)),
                                  .lease = reply->lease.id } };
    buf_close(&b);
    consul_propose(q, &r, session_written);
}

enum check_state_kind {
    CHECK_GOOD,
    CHECK_IMPLIED,
    CHECK_MISSING,
    CHECK_CRITICAL,
    CHECK_PROVISIONAL
};

static enum check_state_kind check_state(struct consul_query *q, struct span id)
{
    struct node *n = q->owner->node;
    size_t at;
    const struct catalog *c = registry_get_catalog_if_ready(n);
    const struct catalog_agent *a =
        c ? catalog_find_agent(c, SPAN(CATALOG_NS), q->session.agent) : NULL;
    const struct catalog_instance *i = consul_find_session_check(n, a, id, &at, &n->turn);
    /* Treat a missing "serfHealth" check as passing, unless a `confman agent` is creating a session
     * for its own node. An agent's session needs a real check, whose failure ends the session when
     * the host dies. */
    if (!i && span_is(id, CONSUL_HOST_CHECK) &&
        !(q->agent_node.len && span_equal(q->session.agent, q->agent)))
        return CHECK_IMPLIED;
    if (!i)
        return CHECK_MISSING;
    if (catalog_get_check_status(i, at) == CATALOG_CRITICAL)
        return CHECK_CRITICAL;
    /* A session must not depend on a check whose state is only provisional. The leader may not know
     * that state yet, and would then end the session at once. */
    return kv_version_is_standalone(i->record) || kv_version_is_standalone(i->health)
               ? CHECK_PROVISIONAL
               : CHECK_GOOD;
}

/* Checks that each health check of the session exists and is not critical. If not, responds with an
 * error and returns false. Also sets the session's has_heartbeat. */
static bool validate_session_checks(struct consul_query *q)
{
    struct http_answer a;
    struct consul_session *s = &q->session;
    for (size_t i = 0; i < s->n_node_checks + s->n_service_checks; i++) {
        struct span id =
            i < s->n_node_checks ? s->node_checks[i] : s->service_checks[i - s->n_node_checks];
        enum check_state_kind found = check_state(q, id);
        if (found == CHECK_GOOD && span_is(id, CONSUL_HOST_CHECK))
            s->has_heartbeat = true;
        if (found == CHECK_GOOD || found == CHECK_IMPLIED)
            continue;
        consul_build_formatted_text_response(
            &q->owner->arena, 500, &a,
            found == CHECK_MISSING       ? "Missing check '%.*s' registration"
            : found == CHECK_PROVISIONAL ? "Check '%.*s' is not committed yet; try again"
                                         : "Check '%.*s' is in critical state",
            (int)id.len, (const char *)id.data);
        consul_respond(q->owner, &a);
        return false;
    }
    return true;
}

/* Keeps one user from taking all of the `limit` keys allowed below `prefix`. Returns true if the
 * caller already owns at least as many keys as are still free. For example, with a limit of 100, a
 * sole user is stopped at 50. Nobody can reach this quota while fewer than limit/2 keys exist, so
 * counting the caller's keys is then skipped. */
bool consul_caller_reached_key_quota(const struct consul_query *q, struct span prefix, size_t limit)
{
    struct node *n = q->owner->node;
    const struct kv *kv = n->machine.kv;
    size_t total = (size_t)kv_count(kv, prefix, kv_prefix_end(prefix, &n->turn));
    if (2 * total < limit || !auth_enabled(n->machine.auth) ||
        auth_has_role(n->machine.auth, q->request.user, AUTH_ROOT))
        return false;
    size_t unused = total < limit ? limit - total : 0;
    return kv_count_by_author(kv, prefix, q->request.user, unused) == unused;
}

/* Creates a Consul session. As in Consul, a session that is not renewed may last up to twice its
 * TTL. */
static void create_session(struct consul_query *q)
{
    struct node *n = q->owner->node;
    const struct catalog *c = registry_get_catalog_if_ready(n);
    struct http_answer a;
    int64_t ns = 0;
    q->session = q->call.session;
    q->session.agent = q->agent;
    q->session.owner = arena_copy(&q->owner->arena, q->request.user);
    /* The session's node must be in the catalog, unless it is the caller's own node. A caller's
     * node is not added to the catalog until the caller registers something. */
    if (q->call.node.len && !span_equal(q->call.node, node_of(q, q->agent))) {
        const struct catalog_agent *agent =
            c ? catalog_find_node(c, SPAN(CATALOG_NS), q->call.node) : NULL;
        if (!agent) {
            consul_build_text_response(500, SPAN("Missing node registration"), &a);
            consul_respond(q->owner, &a);
            return;
        }
        q->session.agent = arena_copy(&q->owner->arena, agent->text);
    }
    if (!validate_session_checks(q))
        return;
    if (consul_caller_reached_key_quota(q, SPAN(COORDINATE_SESSIONS), ENTRIES_MAX)) {
        consul_build_text_response(
            429,
            SPAN("Too many sessions: the remaining ones are kept for other users. "
                 "Destroy unused sessions, or give them a TTL"),
            &a);
        consul_respond(q->owner, &a);
        return;
    }
    q->session.id = consul_generate_uuid(&q->owner->arena);
    if (q->session.ttl.len)
        CHECK(consul_parse_duration(q->session.ttl, &ns));
    struct request r = { .type = REQUEST_LEASE_GRANT };
    r.lease.ttl_s = ns > 0 ? (2 * ns + 999999999) / 1000000000 : FOR_EVER_S;
    consul_propose(q, &r, lease_granted);
}

static void session_destroyed(struct consul_query *q, const struct reply *reply)
{
    (void)reply;
    respond_with_bool(q, true);
}

static void respond_with_session(struct consul_query *q)
{
    struct http_answer a;
    struct span node = node_of(q, q->session.agent);
    consul_build_sessions_response(&q->session, &node, 1, &q->owner->arena, &a);
    consul_respond(q->owner, &a);
}

static void session_renewed(struct consul_query *q, const struct reply *reply)
{
    struct http_answer a;
    if (!cluster_can_serve_reads(q->owner->node)) {
        consul_respond_error(q->owner, ERR_UNHEALTHY);
        return;
    }
    /* Read the session again, because its stored value may have been freed during the renewal. */
    if (reply->lease.ttl_s > 0 && consul_session_get(q->owner->node->machine.kv, q->call.name,
                                                     &q->owner->arena, &q->session)) {
        respond_with_session(q);
        return;
    }
    /* As with etcd's leases, renewing an expired session is routine and gets no audit record. */
    audit_end_attempt(q->owner);
    consul_build_formatted_text_response(&q->owner->arena, 404, &a, "Session id '%.*s' not found",
                                         (int)q->call.name.len, (const char *)q->call.name.data);
    consul_respond(q->owner, &a);
}

/* Returns the user who owns the session. A session created below cluster version
 * 11 stores no owner, so the author of its record is used. The record is never
 * rewritten, so that author is the session's creator. */
static struct span session_owner(const struct consul_query *q)
{
    const struct kv *kv = q->owner->node->machine.kv;
    if (q->session.owner.len)
        return q->session.owner;
    return kv_author(kv, kv_get(kv, consul_session_store_key(q->session.id, &q->owner->arena), 0));
}

/* True if the session has no owner, the caller owns it, or the caller may write all sessions of its
 * node, as an administrator may. Write permission on "confman/session/" is not enough, because
 * every user of sessions has it. */
static bool may_control_session(struct consul_query *q)
{
    struct span owner = session_owner(q);
    return !owner.len || span_equal(owner, q->request.user) ||
           may_access_node_of(q, CALL_PUT, &q->session);
}

static void renew_or_destroy_session(struct consul_query *q)
{
    struct call *call = q->owner;
    bool renews = q->call.op == CONSUL_SESSION_RENEW;
    bool there =
        consul_session_get(call->node->machine.kv, q->call.name, &call->arena, &q->session);
    if (!there && renews) {
        session_renewed(q, &(struct reply){ .type = REQUEST_LEASE_RENEW });
    } else if (!there) {
        call_audit_no_op_write(&q->request);
        respond_with_bool(q, true);
    } else if (!may_control_session(q)) {
        call_refuse(&q->request, ERR_PERMISSION_DENIED);
    } else if (!renews) {
        struct request r = { .type = REQUEST_LEASE_REVOKE, .lease = { .id = q->session.lease } };
        consul_propose(q, &r, session_destroyed);
    } else if (!q->session.ttl.len) {
        respond_with_session(q);
    } else {
        struct request r = { .type = REQUEST_LEASE_RENEW, .lease = { .id = q->session.lease } };
        consul_propose(q, &r, session_renewed);
    }
}

/* ---- requests ---- */

static bool is_read(const struct consul_query *q)
{
    return span_is(q->owner->http.method, "GET");
}

static enum call_verb verb_of(enum consul_kv_verb verb)
{
    if (verb == COORDINATE_SET || verb == COORDINATE_CAS || verb == COORDINATE_LOCK ||
        verb == COORDINATE_UNLOCK)
        return CALL_PUT;
    bool deletes = verb == COORDINATE_DELETE || verb == COORDINATE_DELETE_CAS ||
                   verb == COORDINATE_DELETE_TREE;
    return deletes ? CALL_DELETE : CALL_READ;
}

bool consul_kv_request_has_write(const struct consul_call *c)
{
    for (size_t i = 0; i < c->n_ops; i++)
        if (verb_of(c->ops[i].verb) != CALL_READ)
            return true;
    return false;
}

static void describe_ops(struct consul_query *q)
{
    struct arena *arena = &q->owner->arena;
    struct call_resource *all = ARENA_ARRAY(arena, struct call_resource, q->call.n_ops + 1);
    q->request.writes = consul_kv_request_has_write(&q->call);
    for (size_t i = 0; i < q->call.n_ops; i++) {
        const struct consul_kv_op *op = &q->call.ops[i];
        struct span key = consul_kv_build_store_key(op->key, arena);
        /* get-tree is filtered by key, unless the transaction writes. A get-tree followed by a
         * delete-tree must not delete keys that it left out. */
        bool filtered = op->verb == COORDINATE_GET_TREE && !q->request.writes;
        enum call_verb verb = filtered ? CALL_USER : verb_of(op->verb);
        bool tree = op->verb == COORDINATE_DELETE_TREE || op->verb == COORDINATE_GET_TREE;
        all[i] = tree ? call_acl_resource_for_prefix(verb, key, arena)
                      : call_acl_resource_for_key(verb, key);
    }
    q->request.resources = all;
    q->request.n_resources = q->call.n_ops;
    if (!q->request.writes && q->call.consistency == CONSUL_STALE)
        q->request.consistency = CALL_LOCAL;
}

/* Returns the node of the session that the request creates or names. Returns an empty span if there
 * is no such session. */
static struct span node_of_request(struct consul_query *q)
{
    struct node *n = q->owner->node;
    const struct catalog *c = registry_get_catalog_if_ready(n);
    struct consul_session s;
    if (q->call.op != CONSUL_SESSION_CREATE)
        return consul_session_get(n->machine.kv, q->call.name, &n->turn, &s) ? node_of(q, s.agent)
                                                                             : SPAN_NONE;
    if (!q->call.node.len)
        return node_of(q, q->agent);
    /* A node can have several spellings, and permissions apply to its real name. */
    const struct catalog_agent *a = c ? catalog_find_node(c, SPAN(CATALOG_NS), q->call.node) : NULL;
    return a ? node_of(q, a->text) : q->call.node;
}

enum err consul_describe_session_request(struct call_request *request)
{
    struct consul_query *q = request->context;
    struct node *n = q->owner->node;
    struct auth_permission part;
    request->resources = &q->resource;
    if (call_may_access_list_item(request, q->resource))
        return ERR_OK;
    struct span node = node_of_request(q);
    struct call_resource other = sessions_of_node(q->resource.verb, node, &n->turn);
    /* A user of any node's sessions may learn that a session has ended, or it would never create a
     * new one. */
    if (node.len ? call_may_access_list_item(request, other)
                 : auth_first_readable(n->machine.auth, request->user, other.key,
                                       kv_prefix_end(other.key, &n->turn), &n->turn, &part)) {
        struct call_resource *granted = ARENA_NEW(&q->owner->arena, struct call_resource);
        *granted = call_acl_resource_for_key(CALL_USER, q->resource.key);
        request->resources = granted;
    }
    return ERR_OK;
}

void consul_kv_set_resources_to_authorize(struct consul_query *q)
{
    struct arena *arena = &q->owner->arena;
    enum consul_op op = q->call.op;
    if (!is_read(q) || (op != CONSUL_EVENT_LIST && q->call.consistency != CONSUL_STALE))
        q->request.consistency = CALL_STRICT;
    if (op == CONSUL_EVENT_LIST || op == CONSUL_EVENT_FIRE) {
        consul_events_set_acl_resources(q);
    } else if (is_read(q)) {
        struct span place = arena_copy(arena, store_key_of(q));
        q->resource = is_tree(q) ? call_acl_resource_for_prefix(CALL_ANYONE, place, arena)
                                 : call_acl_resource_for_key(CALL_READ, place);
    } else if (op == CONSUL_KV || op == CONSUL_TXN) {
        describe_ops(q);
    } else {
        q->resource = call_acl_resource_for_key(CALL_PUT, SPAN(COORDINATE_SESSIONS));
        q->request.writes = true;
    }
}

void consul_handle_coordination(struct consul_query *q)
{
    enum consul_op op = q->call.op;
    if (op == CONSUL_EVENT_LIST)
        consul_list_events(q);
    else if (op == CONSUL_EVENT_FIRE)
        consul_fire_event(q);
    else if (is_read(q))
        read_keys(q);
    else if (consul_kv_write_touches_config_prefix(q))
        consul_respond_error(q->owner, ERR_CONSUL_READ_ONLY);
    else if (op == CONSUL_KV || op == CONSUL_TXN)
        plan_ops(q);
    else if (op == CONSUL_SESSION_CREATE)
        create_session(q);
    else
        renew_or_destroy_session(q);
}
