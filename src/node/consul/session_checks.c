/* Ends a Consul session when its node is deregistered, or one of its health checks fails or is
 * removed. Every member keeps an index from each check to its sessions, so only the affected
 * sessions are examined after a change. The leader ends a session by revoking its lease.
 *
 * Only committed states count. A session therefore survives if its check fails and recovers while
 * the writes are provisional. */
#include "base/check.h"
#include "base/hash.h"
#include "node/consul/consul_int.h"

enum {
    REBUILD_STEP = 500, /* Sessions indexed in one event loop iteration. */
    CHECKS_STEP = 100,  /* Checks evaluated in one iteration. */
};

struct session_check {
    struct span agent, id; /* Both strings are stored right after this struct. */
    struct map leases;     /* Maps the hash of each session's ID to its lease ID. */
    /* Whether the health check is queued for evaluation: now (CHECK_DUE), or again in a second
     * because it has failed (CHECK_FAILED). */
    enum { CHECK_IDLE, CHECK_DUE, CHECK_FAILED } state;
    /* True if the node's "serfHealth" check is known to have existed. Only then does a missing
     * "serfHealth" count as failed. A host without a `confman agent` never has this check, and must
     * still keep its sessions. */
    bool was_stored;
};

static struct consul_session_checks *index_of(struct node *n)
{
    return &n->state.consul->session_checks;
}

static uint64_t key_of(struct span agent, struct span id)
{
    return hash_bytes(id, hash_bytes(agent, agent.len));
}

static void set_due(struct node *n, uint64_t key)
{
    struct session_check *c = map_get(&index_of(n)->checks, key);
    if (!c || c->state == CHECK_DUE)
        return;
    c->state = CHECK_DUE;
    VEC_PUSH(&index_of(n)->due, &n->alloc, key);
}

/* ---- the index ---- */

static struct session_check *check_new(struct node *n, struct span agent, struct span id)
{
    struct session_check *c = mem_zero(&n->alloc, sizeof(*c) + agent.len + id.len);
    uint8_t *bytes = (uint8_t *)(c + 1);
    if (agent.len)
        memcpy(bytes, agent.data, agent.len);
    if (id.len)
        memcpy(bytes + agent.len, id.data, id.len);
    c->agent = span_of(bytes, agent.len);
    c->id = span_of(bytes + agent.len, id.len);
    map_open(&c->leases, &n->alloc);
    return c;
}

static void check_free(struct node *n, struct session_check *c)
{
    map_close(&c->leases);
    mem_free(&n->alloc, c, sizeof(*c) + c->agent.len + c->id.len);
}

static void link_session(struct node *n, const struct consul_session *s, struct span id)
{
    struct map *checks = &index_of(n)->checks;
    uint64_t key = key_of(s->agent, id);
    struct session_check *c = map_get(checks, key);
    if (!c) {
        c = check_new(n, s->agent, id);
        map_set(checks, key, c);
    }
    c->was_stored = c->was_stored || s->has_heartbeat;
    map_set(&c->leases, hash_bytes(s->id, 0), (void *)(uintptr_t)s->lease);
    /* Evaluate the check now, because it may have failed while the session was being created. */
    set_due(n, key);
}

static void unlink_session(struct node *n, const struct consul_session *s, struct span id)
{
    struct map *checks = &index_of(n)->checks;
    uint64_t key = key_of(s->agent, id);
    struct session_check *c = map_get(checks, key);
    if (!c)
        return;
    map_remove(&c->leases, hash_bytes(s->id, 0));
    if (!c->leases.n)
        check_free(n, map_remove(checks, key));
}

/* Calls `visit` for each health check that the session stored in `v` depends on. The session also
 * depends on its node, which is visited as a check with an empty ID. */
static void each_check(struct node *n, const struct kv_version *v,
                       void (*visit)(struct node *n, const struct consul_session *s,
                                     struct span id))
{
    struct consul_session s;
    arena_reset(&index_of(n)->scratch);
    if (!v || v->tombstone || !consul_session_decode(v, &index_of(n)->scratch, &s) || !s.lease)
        return;
    if (s.agent.len)
        visit(n, &s, SPAN_NONE);
    for (size_t i = 0; i < s.n_node_checks; i++)
        visit(n, &s, s.node_checks[i]);
    for (size_t i = 0; i < s.n_service_checks; i++)
        visit(n, &s, s.service_checks[i]);
}

static void clear(struct node *n)
{
    struct consul_session_checks *x = index_of(n);
    for (size_t i = 0; i < x->checks.cap; i++)
        if (x->checks.slots[i].value)
            check_free(n, x->checks.slots[i].value);
    map_close(&x->checks);
    x->due.n = x->failed.n = 0;
}

void consul_session_checks_rebuild_index(struct node *n)
{
    struct consul_session_checks *x = index_of(n);
    clear(n);
    map_open(&x->checks, &n->alloc);
    buf_reset(&x->cursor);
    buf_text(&x->cursor, COORDINATE_SESSIONS);
}

static void rebuild_step(struct node *n)
{
    struct consul_session_checks *x = index_of(n);
    const struct kv *kv = n->machine.kv;
    struct kv_page page;
    struct span end = kv_prefix_end(SPAN(COORDINATE_SESSIONS), &n->turn);
    enum err e =
        kv_page(kv, buf_all(&x->cursor), end, kv_revision(kv), REBUILD_STEP, &n->turn, &page);
    CHECK(e == ERR_OK);
    for (size_t i = 0; i < page.n; i++)
        each_check(n, page.items[i], link_session);
    buf_reset(&x->cursor);
    if (!page.over)
        buf_span(&x->cursor, page.next);
}

/* ---- changes ---- */

static void set_checks_due(struct node *n, struct span agent, const struct kv_version *record,
                           bool is_replaced_node)
{
    struct catalog_record r;
    if (!record || !catalog_decode_record(kv_value(record), &index_of(n)->scratch, &r))
        return;
    for (size_t i = 0; i < r.n_checks; i++) {
        uint64_t key = key_of(agent, r.checks[i].id);
        struct session_check *c = map_get(&index_of(n)->checks, key);
        if (c && is_replaced_node)
            c->was_stored = true;
        set_due(n, key);
    }
}

/* Called when an instance's registration or health changes. Queues the instance's checks to be
 * examined, because the sessions that depend on them may have to end. Also queues the checks of the
 * previous registration, since the change may have removed some of them. */
static void instance_changed(struct node *n, const struct kv_change *change)
{
    struct arena *scratch = &index_of(n)->scratch;
    struct catalog_key_parts p;
    struct span key = kv_key(change->now);
    bool record = catalog_parse_key(key, CATALOG_SERVICES, &p);
    if ((!record && !catalog_parse_key(key, CATALOG_HEALTH, &p)) || !span_is(p.ns, CATALOG_NS))
        return;
    arena_reset(scratch);
    key =
        catalog_build_instance_store_key(CATALOG_SERVICES, p.ns, p.service, p.agent, p.id, scratch);
    set_checks_due(n, p.agent, kv_get(n->machine.kv, key, 0), false);
    if (!record)
        return;
    set_checks_due(n, p.agent, change->replaced, !p.id.len);
    set_due(n, key_of(p.agent, SPAN_NONE));
}

void consul_update_session_checks(struct node *n, const struct machine_done *d)
{
    for (size_t i = 0; i < d->n_own; i++) {
        const struct kv_change *change = &d->own[i];
        if (span_starts(kv_key(change->now), SPAN(COORDINATE_SESSIONS))) {
            each_check(n, change->replaced, unlink_session);
            each_check(n, change->now, link_session);
        } else if (index_of(n)->checks.n) {
            instance_changed(n, change);
        }
    }
}

/* ---- ending sessions ---- */

/* Finds the instance that has a check on which a session depends.
 *
 * The check ID "serfHealth" (CONSUL_HOST_CHECK) is reserved for a node's heartbeat, but earlier
 * releases let services use it. A service's check with that ID is ignored. Otherwise, permission to
 * write a service would give control over the node's sessions. */
const struct catalog_instance *consul_find_session_check(struct node *n,
                                                         const struct catalog_agent *a,
                                                         struct span check_id, size_t *check_index,
                                                         struct arena *arena)
{
    const struct catalog_instance *i =
        a ? catalog_find_instance_by_check_id(registry_get_catalog_if_ready(n), a, check_id,
                                              check_index, arena)
          : NULL;
    return i && i->service && span_is(check_id, CONSUL_HOST_CHECK) ? NULL : i;
}

static bool has_failed(struct node *n, const struct session_check *c)
{
    size_t at;
    struct catalog_address address;
    const struct catalog *catalog = registry_get_catalog_if_ready(n);
    const struct catalog_agent *a = catalog_find_agent(catalog, SPAN(CATALOG_NS), c->agent);
    /* An empty check ID stands for the node itself. The node counts as failed if it is missing from
     * the catalog. A node whose name is an IP address is exempt, because it need not be
     * registered. */
    if (!c->id.len)
        return !a && !catalog_parse_address(c->agent, &address);
    arena_reset(&index_of(n)->scratch);
    const struct catalog_instance *i =
        consul_find_session_check(n, a, c->id, &at, &index_of(n)->scratch);
    /* A missing check counts as failed. The exception is "serfHealth", which counts as failed only
     * if it is known to have existed. */
    if (!i)
        return c->was_stored || !span_is(c->id, CONSUL_HOST_CHECK);
    return catalog_get_check_status(i, at) == CATALOG_CRITICAL;
}

int64_t consul_find_node_session_lease(struct node *n, struct span agent)
{
    while (index_of(n)->cursor.len)
        rebuild_step(n);
    const struct session_check *c = map_get(&index_of(n)->checks, key_of(agent, SPAN_NONE));
    for (size_t i = 0; c && i < c->leases.cap; i++)
        if (c->leases.slots[i].value)
            return (int64_t)(uintptr_t)c->leases.slots[i].value;
    return 0;
}

static void revoke_leases(struct node *n, const struct session_check *c)
{
    for (size_t i = 0; i < c->leases.cap; i++) {
        struct request r = { .type = REQUEST_LEASE_REVOKE,
                             .author = SPAN("session"),
                             .auth_revision = REQUEST_BY_NODE,
                             .lease = { .id = (int64_t)(uintptr_t)c->leases.slots[i].value } };
        if (r.lease.id && replica_propose(n, &r, NULL, 0) != ERR_OK)
            return;
    }
}

/* Tests whether a health check that sessions depend on has failed. If it has, the leader ends those
 * sessions by revoking their leases. The test is repeated every second until the sessions are gone,
 * because a revocation can be refused or lost, or the leader can change. */
static void evaluate(struct node *n, uint64_t key)
{
    struct session_check *c = map_get(&index_of(n)->checks, key);
    if (!c || c->state != CHECK_DUE)
        return;
    c->state = has_failed(n, c) ? CHECK_FAILED : CHECK_IDLE;
    if (c->state == CHECK_IDLE)
        return;
    VEC_PUSH(&index_of(n)->failed, &n->alloc, key);
    if (replica_is_leader(n))
        revoke_leases(n, c);
}

bool consul_session_checks_step(struct node *n)
{
    struct consul_session_checks *x = index_of(n);
    if (!registry_get_catalog_if_ready(n))
        return false;
    if (x->cursor.len) {
        rebuild_step(n);
        return true;
    }
    bool any = x->due.n > 0;
    for (int i = 0; i < CHECKS_STEP && x->due.n; i++)
        evaluate(n, x->due.items[--x->due.n]);
    return any;
}

void consul_session_checks_tick(struct node *n)
{
    struct consul_session_checks *x = index_of(n);
    while (x->failed.n)
        set_due(n, x->failed.items[--x->failed.n]);
}

/* ---- life cycle ---- */

void consul_session_checks_open(struct node *n, struct consul_session_checks *checks)
{
    map_open(&checks->checks, &n->alloc);
    arena_open(&checks->scratch, &n->alloc);
    buf_open(&checks->cursor, &n->alloc);
    buf_text(&checks->cursor, COORDINATE_SESSIONS);
}

void consul_session_checks_close(struct node *n)
{
    struct consul_session_checks *x = index_of(n);
    clear(n);
    VEC_CLOSE(&x->due, &n->alloc);
    VEC_CLOSE(&x->failed, &n->alloc);
    buf_close(&x->cursor);
    arena_close(&x->scratch);
}
