/* Deletes the keys of abandoned Lock and Campaign calls. The proposal of a deletion is lost if the
 * leader fails, so deletions are retried. Without a retry, the leftover key would block the lock
 * until its lease ended. */
#include "base/check.h"
#include "node/streams/streams_int.h"

enum { REPEAT_MS = 2000, REPEATS_PER_TICK = 1000, COMPARES_MAX = 2 };

struct lock_cleanup {
    struct lock_cleanup *next;
    int64_t due_ms;
    struct kv_compare compares[COMPARES_MAX];
    struct buf keys[COMPARES_MAX];
    struct kv_op deletion;
    struct kv_txn txn;
};

static bool propose(struct node *n, struct request r)
{
    r.author = SPAN("locking");
    r.auth_revision = REQUEST_BY_NODE;
    return replica_propose(n, &r, NULL, 0) == ERR_OK;
}

static bool propose_deletion(struct node *n, struct lock_cleanup *c)
{
    c->due_ms = loop_now_ms(n->loop) + REPEAT_MS;
    return propose(n, (struct request){ .type = REQUEST_TXN, .txn = c->txn });
}

static void remove_cleanup(struct node *n, struct lock_cleanup **link)
{
    struct lock_cleanup *c = *link;
    *link = c->next;
    n->state.streams->locks.n_cleanups--;
    for (size_t i = 0; i < c->txn.n_compares; i++)
        buf_close(&c->keys[i]);
    mem_free(&n->alloc, c, sizeof(*c));
}

void lock_cleanup_revoke_lease(struct node *n, int64_t lease)
{
    if (!propose(n, (struct request){ .type = REQUEST_LEASE_REVOKE, .lease.id = lease }))
        n->metrics.locks_left++;
}

void lock_cleanup_delete_key(struct node *n, const struct kv_compare *compares, size_t count)
{
    CHECK(count >= 1 && count <= COMPARES_MAX);
    struct locks *all = &n->state.streams->locks;
    struct lock_cleanup *c = mem_zero(&n->alloc, sizeof(*c));
    for (size_t i = 0; i < count; i++) {
        buf_open(&c->keys[i], &n->alloc);
        buf_span(&c->keys[i], compares[i].key);
        c->compares[i] = compares[i];
        c->compares[i].key = buf_all(&c->keys[i]);
    }
    c->deletion = (struct kv_op){ .type = KV_OP_DELETE, .del.key = c->compares[0].key };
    c->txn = (struct kv_txn){
        .compares = c->compares, .n_compares = count, .success = &c->deletion, .n_success = 1
    };
    bool proposed = propose_deletion(n, c);
    c->next = all->cleanups;
    all->cleanups = c;
    /* Give up on retrying the lock key's deletion if too many are pending. */
    if (++all->n_cleanups > (size_t)n->params.lock_waiters_max) {
        n->metrics.locks_left += !proposed;
        remove_cleanup(n, &all->cleanups);
    }
}

void lock_cleanup_tick(struct node *n)
{
    if (!cluster_can_serve_reads(n) || !replica_leader_id(n) || replica_is_stalled(n))
        return;
    size_t repeats = 0;
    for (struct lock_cleanup **link = &n->state.streams->locks.cleanups; *link;) {
        struct lock_cleanup *c = *link;
        if (!kv_compares_hold(n->machine.kv, &c->txn)) {
            remove_cleanup(n, link);
            continue;
        }
        if (c->due_ms <= loop_now_ms(n->loop) && repeats++ < REPEATS_PER_TICK)
            propose_deletion(n, c);
        link = &c->next;
    }
}

void lock_cleanup_close(struct node *n)
{
    while (n->state.streams->locks.cleanups)
        remove_cleanup(n, &n->state.streams->locks.cleanups);
}
