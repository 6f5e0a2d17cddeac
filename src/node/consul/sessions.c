/* Cleans up Consul keys on the leader. When a Consul session ends, the keys that it had locked are
 * rewritten, which wakes the blocking queries on them. When a Consul key is deleted through etcd's
 * API, its leftover metadata (its Flags field and its lock) is deleted too. */
#include "base/check.h"
#include "node/consul/consul_int.h"

enum { RELEASES_PER_ITERATION = 100 };

static struct consul_sessions *sessions_of(struct node *n)
{
    return &n->state.consul->sessions;
}

static struct span copy_key(struct node *n, struct span key)
{
    return span_of(memcpy(mem_alloc(&n->alloc, key.len), key.data, key.len), key.len);
}

static void free_key(struct node *n, struct span key)
{
    mem_free(&n->alloc, (void *)(uintptr_t)key.data, key.len);
}

/* True if the deletion of the store key `deleted` means that a Consul key needs cleanup. Sets *key
 * to that Consul key. There are two cases:
 * - `deleted` recorded a session's lock on the Consul key.
 * - `deleted` was the Consul key itself, and its metadata is still stored. */
static bool needs_cleanup(struct node *n, struct span deleted, struct span *key)
{
    struct span session, keys = SPAN(COORDINATE_KEYS);
    if (!span_starts(deleted, keys))
        return consul_kv_parse_lock_key(deleted, &session, key);
    *key = span_from(deleted, keys.len);
    return key->len && consul_kv_key_has_orphaned_metadata(n->machine.kv, *key, &n->turn);
}

void consul_queue_cleanup_of_ended_sessions(struct node *n, const struct machine_done *d)
{
    struct consul_sessions *s = sessions_of(n);
    struct span key;
    for (size_t i = 0; i < d->n_own; i++) {
        const struct kv_version *now = d->own[i].now;
        if (!now->tombstone || !replica_is_leader(n) || !needs_cleanup(n, kv_key(now), &key))
            continue;
        VEC_PUSH(&s->released, &n->alloc, copy_key(n, key));
    }
}

/* Proposes the write that releases an ended session's lock on `key`, without waiting for the
 * result.
 *
 * The proposal may fail because of a concurrent write to the key, which is harmless. The concurrent
 * write wakes the blocking queries just as ours would have, and the next client to lock the key
 * finishes the cleanup. */
static void release(struct node *n, struct span key)
{
    struct consul_kv_plan p;
    struct request r = { .type = REQUEST_TXN,
                         .author = SPAN("session"),
                         .auth_revision = REQUEST_BY_NODE };
    int64_t now_ms = loop_wall_ms(n->loop), free_ms;
    struct request grant = { .type = REQUEST_LEASE_GRANT,
                             .author = SPAN("session"),
                             .auth_revision = REQUEST_BY_NODE,
                             .lease = { .id = (int64_t)(loop_random() >> 1 | 1) } };
    enum err e = consul_kv_plan_lock_release(n->machine.kv, now_ms, key, grant.lease.id, &n->turn,
                                             &p, &free_ms);
    if (e != ERR_OK || !p.n_ops)
        return;
    grant.reserve = r.reserve = (struct request_reserve){ RESERVE_UPKEEP, true };
    grant.lease.ttl_s = (free_ms - now_ms) / 1000 + 2;
    r.txn = (struct kv_txn){
        .compares = p.compares, .n_compares = p.n_compares, .success = p.ops, .n_success = p.n_ops
    };
    if ((free_ms > now_ms && replica_propose(n, &grant, NULL, 0) != ERR_OK) ||
        replica_propose(n, &r, NULL, 0) != ERR_OK)
        sessions_of(n)->swept_term = 0;
}

void consul_sessions_tick(struct node *n)
{
    struct consul_sessions *s = sessions_of(n);
    if (s->sweep_from.len || !replica_is_caught_up_leader(n) || s->swept_term == n->header.term)
        return;
    s->swept_term = n->header.term;
    s->sweep_from = copy_key(n, SPAN(COORDINATE_ABOUT));
}

/* Examines the metadata of the next keys, and cleans up after ended sessions and deleted keys. */
static void sweep_step(struct node *n)
{
    struct consul_sessions *s = sessions_of(n);
    struct span prefix = SPAN(COORDINATE_ABOUT);
    struct kv_page found;
    CHECK(kv_page(n->machine.kv, s->sweep_from, kv_prefix_end(prefix, &n->turn),
                  kv_revision(n->machine.kv), RELEASES_PER_ITERATION, &n->turn, &found) == ERR_OK);
    free_key(n, s->sweep_from);
    s->sweep_from = found.over ? SPAN_NONE : copy_key(n, found.next);
    for (size_t i = 0; i < found.n && replica_is_leader(n); i++) {
        struct span key = span_from(kv_key(found.items[i]), prefix.len);
        if (key.len && (consul_kv_key_has_stale_lock(n->machine.kv, key, &n->turn) ||
                        consul_kv_key_has_orphaned_metadata(n->machine.kv, key, &n->turn)))
            release(n, key);
    }
}

bool consul_release_locks_step(struct node *n)
{
    struct consul_sessions *s = sessions_of(n);
    for (int i = 0; i < RELEASES_PER_ITERATION && s->released.n; i++) {
        struct span key = s->released.items[--s->released.n];
        release(n, key);
        free_key(n, key);
    }
    if (s->sweep_from.len)
        sweep_step(n);
    return s->released.n || s->sweep_from.len;
}

void consul_sessions_close(struct node *n, struct consul_sessions *s)
{
    while (s->released.n)
        free_key(n, s->released.items[--s->released.n]);
    if (s->sweep_from.len)
        free_key(n, s->sweep_from);
    VEC_CLOSE(&s->released, &n->alloc);
}
