/* Consul's blocking queries. Queries that wait for the same data form a group, called a topic, and
 * are woken together when that data changes.
 *
 * A blocking catalog query never returns a lower index than the client sent, because clients such
 * as Dubbo ignore such a result (consul_keep_index_monotonic). Only a request without ?index can
 * see the index fall.
 *
 * A query of keys or sessions returns at once if its index is older than the member's start or than
 * the oldest deletion that the member tracks. A query of an empty prefix also returns when its
 * parent folder changes, because Spring Cloud Consul watches its prefixes one after another. */
#include "base/check.h"
#include "base/hash.h"
#include "core/auth/auth.h"
#include "node/consul/consul_int.h"

enum { AUTH_CHECK_MS = 1000 };

struct consul_topic {
    uint64_t key;
    size_t tree;      /* 1 + the length of the watched key prefix; 0 for other kinds of topics */
    int64_t revision; /* revision of the last change under the prefix; 0 if unknown */
    struct consul_query *first, *last;
    /* The position in the list while its queries are being woken: the next query to check for a
     * changed result. */
    struct consul_query *at;
    struct consul_topic *next_due;
    bool due;
};

static struct consul_blocking_queries *waits_of(struct node *n)
{
    return &n->state.consul->waits;
}

/* Returns the hash that identifies what a blocking query waits for. A collision is harmless: it
 * only wakes queries whose result has not changed. */
static uint64_t key_of(enum consul_topic_kind about, struct span ns, struct span service)
{
    return hash_bytes(service, hash_bytes(ns, (uint64_t)about + 1));
}

/* ---- waiting queries ---- */

static void drop_empty(struct node *n, struct consul_topic *t)
{
    if (t->first || t->due)
        return;
    CHECK(!t->last && (!t->tree || waits_of(n)->trees[t->tree - 1] > 0));
    CHECK(map_get(&waits_of(n)->topics, t->key) == t);
    map_remove(&waits_of(n)->topics, t->key);
    waits_of(n)->trees[t->tree ? t->tree - 1 : 0] -= t->tree > 0;
    mem_free(&n->alloc, t, sizeof(*t));
}

void consul_unregister_blocking_query(struct consul_query *q)
{
    struct node *n = q->owner->node;
    struct consul_topic *t = q->topic;
    if (!t)
        return;
    CHECK((q->prev ? q->prev->next : t->first) == q);
    CHECK((q->next ? q->next->prev : t->last) == q);
    if (t->at == q)
        t->at = q->next;
    *(q->prev ? &q->prev->next : &t->first) = q->next;
    *(q->next ? &q->next->prev : &t->last) = q->prev;
    q->topic = NULL;
    drop_empty(n, t);
}

static struct consul_topic *topic_of(struct node *n, uint64_t key, size_t tree)
{
    struct consul_blocking_queries *w = waits_of(n);
    struct consul_topic *t = map_get(&w->topics, key);
    if (t)
        return t;
    t = mem_zero(&n->alloc, sizeof(*t));
    t->key = key;
    t->tree = tree;
    w->trees[tree ? tree - 1 : 0] += tree > 0;
    map_set(&w->topics, key, t);
    return t;
}

/* Cuts a watched key prefix to CONSUL_TREE_MAX bytes. Blocking queries whose prefixes differ only
 * after that point are woken together. This is harmless, because each query then checks whether its
 * own result has changed. */
static struct span truncate_prefix(struct span key)
{
    return span_of(key.data, key.len < CONSUL_TREE_MAX ? key.len : CONSUL_TREE_MAX);
}

int64_t consul_cap_wait_after_load(struct node *n, int64_t wait_ms)
{
    if (!waits_of(n)->installed_ms || !cluster_can_serve_reads(n) || !auth_enabled(n->machine.auth))
        return wait_ms;
    int64_t since_ms = loop_now_ms(n->loop) - waits_of(n)->installed_ms;
    int64_t limit_ms = since_ms > AUTH_CHECK_MS ? since_ms : AUTH_CHECK_MS;
    return wait_ms < limit_ms ? wait_ms : limit_ms;
}

void consul_suspend_blocking_query(struct consul_query *q, enum consul_topic_kind about,
                                   struct span ns, struct span name, int64_t wait_ms)
{
    struct call *call = q->owner;
    struct node *n = call->node;
    bool tree = about == CONSUL_OF_TREE;
    name = tree ? truncate_prefix(name) : name;
    struct consul_topic *t = topic_of(n, key_of(about, ns, name), tree ? name.len + 1 : 0);
    CHECK(!q->topic);
    if (!q->first_permissions)
        q->first_permissions = auth_permissions_stamp(n->machine.auth, q->request.user);
    q->topic = t;
    q->next = NULL;
    q->prev = t->last;
    *(t->last ? &t->last->next : &t->first) = q;
    t->last = q;
    /* A linearizable catalog query must get a new read index when it wakes up. The change that
     * wakes it may not have gone through Raft, so this member may have lost its quorum in the
     * meantime. */
    if (q->call.kind != CONSUL_KEYS && q->request.consistency == CALL_STRICT)
        call->current = false;
    call_suspend(&q->request, wait_ms > 0 ? consul_cap_wait_after_load(n, wait_ms) : 1);
}

void consul_wait_for_catalog_change(struct consul_query *q, const struct catalog *c,
                                    int64_t wait_ms)
{
    struct arena *turn = &q->owner->node->turn;
    enum consul_topic_kind about = CONSUL_OF_NODES;
    struct span name = SPAN_NONE;
    if (consul_op_looks_up_one_service(q->call.op)) {
        about = CONSUL_OF_SERVICE;
        name = catalog_escape_name(q->call.name, turn);
    } else if (consul_op_reads_one_node(q->call.op)) {
        about = CONSUL_OF_NODE;
        /* A node has the same key in all namespaces, but only the default one has every member. */
        name = catalog_node_name_to_key_segment(c, SPAN(CATALOG_NS), q->call.name, turn);
    } else if (consul_is_unfiltered_service_list(&q->call)) {
        about = CONSUL_OF_LIST;
    }
    consul_suspend_blocking_query(q, about, catalog_escape_name(q->call.name_space, turn), name,
                                  wait_ms);
}

static int64_t remaining_ms(struct consul_query *q, int64_t total_ms)
{
    int64_t now_ms = loop_now_ms(q->owner->node->loop);
    if (!q->deadline_ms)
        q->deadline_ms = now_ms + total_ms;
    return q->deadline_ms - now_ms;
}

int64_t consul_remaining_blocking_wait_ms(struct consul_query *q)
{
    return remaining_ms(q, q->call.wait_ms);
}

int64_t consul_remaining_catch_up_wait_ms(struct consul_query *q)
{
    return remaining_ms(q, CONSUL_CATCH_UP_MS);
}

/* ---- deletions ---- */

static void record_deletion(struct node *n, const struct kv_version *gone)
{
    struct consul_blocking_queries *w = waits_of(n);
    struct consul_deletion *g = &w->gone[w->gone_at];
    struct span key = kv_key(gone);
    if (g->revision)
        w->gone_since = g->revision;
    mem_free(&n->alloc, (void *)(uintptr_t)g->key.data, g->key.len);
    uint8_t *copy = mem_alloc(&n->alloc, key.len);
    memcpy(copy, key.data, key.len);
    *g = (struct consul_deletion){ gone->mod_revision, span_of(copy, key.len) };
    w->gone_at = (w->gone_at + 1) % CONSUL_GONE_MAX;
}

static void clear_deletions(struct node *n)
{
    struct consul_blocking_queries *w = waits_of(n);
    for (size_t i = 0; i < CONSUL_GONE_MAX; i++) {
        mem_free(&n->alloc, (void *)(uintptr_t)w->gone[i].key.data, w->gone[i].key.len);
        w->gone[i] = (struct consul_deletion){ .revision = 0 };
    }
}

void consul_reset_key_change_tracking(struct node *n)
{
    struct consul_blocking_queries *w = waits_of(n);
    clear_deletions(n);
    w->loaded = w->gone_since = w->newest_key = kv_revision(n->machine.kv);
}

bool consul_key_may_have_been_deleted_since(struct node *n, enum consul_topic_kind about,
                                            struct span key, int64_t since)
{
    const struct consul_blocking_queries *w = waits_of(n);
    for (size_t i = 0; i < CONSUL_GONE_MAX; i++)
        if (w->gone[i].revision > since &&
            (about == CONSUL_OF_KEY ? span_equal(w->gone[i].key, key)
                                    : span_starts(w->gone[i].key, key)))
            return true;
    return since < w->gone_since;
}

int64_t consul_last_kv_change_revision(struct node *n)
{
    return waits_of(n)->newest_key;
}

/* ---- waking queries ---- */

static void set_due(struct consul_blocking_queries *w, struct consul_topic *t)
{
    t->at = t->first;
    if (t->due)
        return;
    CHECK(!*w->due_end);
    t->due = true;
    t->next_due = NULL;
    *w->due_end = t;
    w->due_end = &t->next_due;
}

static struct consul_topic *wake_topic(struct node *n, enum consul_topic_kind about, struct span ns,
                                       struct span service)
{
    struct consul_topic *t = map_get(&waits_of(n)->topics, key_of(about, ns, service));
    if (t)
        set_due(waits_of(n), t);
    return t;
}

static void wake_key_topics(struct node *n, const struct kv_version *now)
{
    const struct consul_blocking_queries *w = waits_of(n);
    struct span key = kv_key(now);
    wake_topic(n, CONSUL_OF_KEY, SPAN_NONE, key);
    for (size_t len = 0; len <= key.len && len <= CONSUL_TREE_MAX; len++) {
        if (!w->trees[len])
            continue;
        struct consul_topic *t = wake_topic(n, CONSUL_OF_TREE, SPAN_NONE, span_of(key.data, len));
        /* Record that a key under the watched prefix has changed, so that the woken queries need
         * not scan for changes. Skip this if the prefix is CONSUL_TREE_MAX bytes long. It may then
         * be the truncated form of a longer prefix, which the key may not match. */
        if (t && len < CONSUL_TREE_MAX)
            t->revision = now->mod_revision;
    }
}

static bool is_coordinate(struct span key)
{
    return span_starts(key, SPAN(COORDINATE_KEYS)) || span_starts(key, SPAN(COORDINATE_SESSIONS)) ||
           span_starts(key, SPAN(CONSUL_EVENTS)) || span_starts(key, SPAN(PREPARED_KEYS));
}

void consul_wake_affected_queries(struct node *n, const struct catalog *c)
{
    /* Get the services and nodes that the last change affected. The list is already up to date,
     * because the registry subsystem handles each change before the Consul subsystem does. */
    const struct catalog_invalidated_query *list;
    size_t count = catalog_get_blocking_queries_to_wake(c, &list);
    for (size_t i = 0; i < count; i++) {
        if (list[i].service.len)
            wake_topic(n, CONSUL_OF_SERVICE, list[i].ns, list[i].service);
        if (list[i].lists)
            wake_topic(n, CONSUL_OF_LIST, list[i].ns, SPAN_NONE);
        if (list[i].nodes)
            wake_topic(n, CONSUL_OF_NODES, list[i].ns, SPAN_NONE);
    }
    const struct catalog_key_parts *hosts;
    count = catalog_get_changed_hosts(c, &hosts);
    for (size_t i = 0; i < count; i++)
        wake_topic(n, CONSUL_OF_NODE, hosts[i].ns, hosts[i].agent);
}

void consul_wake_queries_on_kv_changes(struct node *n, const struct machine_done *d)
{
    for (size_t i = 0; i < d->n_own; i++) {
        const struct kv_version *now = d->own[i].now;
        if (!is_coordinate(kv_key(now)))
            continue;
        if (span_starts(kv_key(now), SPAN(COORDINATE_KEYS)))
            waits_of(n)->newest_key = now->mod_revision;
        if (now->tombstone)
            record_deletion(n, now);
        if (waits_of(n)->topics.n)
            wake_key_topics(n, now);
    }
    if (waits_of(n)->topics.n)
        consul_wake_affected_queries(n, registry_mutable_catalog(n));
}

void consul_time_out_all_blocking_queries(struct node *n)
{
    struct consul_blocking_queries *w = waits_of(n);
    consul_reset_key_change_tracking(n);
    for (size_t i = 0; i < w->topics.cap; i++) {
        struct consul_topic *t = w->topics.slots[i].value;
        for (struct consul_query *q = t ? t->first : NULL; q; q = q->next)
            q->request.timed_out = true;
        if (t)
            set_due(w, t);
    }
}

void consul_time_out_catalog_queries(struct node *n)
{
    struct consul_blocking_queries *w = waits_of(n);
    for (size_t i = 0; i < w->topics.cap; i++) {
        struct consul_topic *t = w->topics.slots[i].value;
        for (struct consul_query *q = t ? t->first : NULL; q; q = q->next) {
            if (q->call.kind == CONSUL_KEYS)
                continue;
            q->request.timed_out = true;
            set_due(w, t);
        }
    }
}

void consul_recheck_all_queries(struct node *n)
{
    struct consul_blocking_queries *w = waits_of(n);
    for (size_t i = 0; i < w->topics.cap; i++)
        if (w->topics.slots[i].value)
            set_due(w, w->topics.slots[i].value);
}

void consul_wake_on_remote_reload(struct node *n)
{
    struct consul_blocking_queries *w = waits_of(n);
    const struct catalog_regions *remote = registry_remote_catalogs(n);
    /* `remote` is NULL if this region was removed, because it then has no copies of other regions'
     * catalogs. */
    int64_t loaded = remote ? remote->loaded_revision : 0;
    if (registry_is_loading_remote_catalogs(n) || loaded == w->remote_loaded_revision)
        return;
    w->remote_loaded_revision = loaded;
    consul_recheck_all_queries(n);
}

/* Wakes a blocking query if its user's permissions have changed, but only once two consecutive
 * calls of this function have seen the same new permissions.
 *
 * The reason for the delay is that a client of etcd's API changes a role in steps, such as a
 * revocation and then a grant. A query that woke in between could wrongly return an empty list. */
static void check_permissions(struct node *n, struct consul_query *q)
{
    uint64_t stamp = auth_permissions_stamp(n->machine.auth, q->request.user);
    bool settled = stamp == q->last_permissions;
    q->last_permissions = stamp;
    if (stamp == q->first_permissions)
        return;
    if (settled) {
        q->request.timed_out = true;
        set_due(waits_of(n), q->topic);
    } else {
        waits_of(n)->auth_revision = 0;
    }
}

void consul_wake_queries_on_acl_change(struct node *n)
{
    struct consul_blocking_queries *w = waits_of(n);
    int64_t now_ms = loop_now_ms(n->loop);
    if (now_ms < w->next_auth_check_ms || w->auth_revision == auth_revision(n->machine.auth))
        return;
    w->auth_revision = auth_revision(n->machine.auth);
    w->next_auth_check_ms = now_ms + AUTH_CHECK_MS;
    for (size_t i = 0; i < w->topics.cap; i++) {
        const struct consul_topic *t = w->topics.slots[i].value;
        for (struct consul_query *q = t ? t->first : NULL; q; q = q->next)
            check_permissions(n, q);
    }
}

/* `t` lists the blocking queries that wait on the same data. Checks the next one, and resumes it if
 * its result has changed or it has timed out. Returns false if none is left. */
static bool wake_one(struct consul_topic *t)
{
    struct consul_query *q = t->at;
    if (!q)
        return false;
    CHECK(q->topic == t);
    t->at = q->next;
    q->prefix_revision = t->revision;
    if (q->request.timed_out || consul_query_result_has_changed(q, consul_get_catalog_for_query(q)))
        call_resume(&q->request);
    return true;
}

bool consul_resume_blocking_queries_step(struct node *n)
{
    struct consul_blocking_queries *w = waits_of(n);
    if (!w->due || !registry_get_catalog_if_ready(n))
        return false;
    loop_spend(n->loop, CONSUL_WAKE_US);
    while (w->due) {
        struct consul_topic *t = w->due;
        CHECK(t->due);
        if (wake_one(t)) {
            if (!loop_left(n->loop))
                return true;
            continue;
        }
        w->due = t->next_due;
        if (!w->due)
            w->due_end = &w->due;
        t->due = false;
        drop_empty(n, t);
    }
    return false;
}

void consul_blocking_queries_open(struct node *n, struct consul_blocking_queries *queries)
{
    map_open(&queries->topics, &n->alloc);
    queries->due_end = &queries->due;
}

void consul_blocking_queries_close(struct node *n, struct consul_blocking_queries *queries)
{
    CHECK(!queries->topics.n); /* all calls have ended, so no query can be waiting */
    clear_deletions(n);
    map_close(&queries->topics);
}
