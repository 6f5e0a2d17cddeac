/* locks: etcd's Lock and Election services. The node runs the same key protocol as etcd's client
 * (client/v3/concurrency, server/etcdserver/api/v3lock, v3election), so both can be mixed.
 *
 * A contender puts the key NAME/LEASE and holds the lock once no key under NAME/ is older. Local
 * state suffices however stale it is, because no older key can appear once the contender's own key
 * is visible. Each contender watches for the deletion of the preceding key and of its own; if its
 * lease expires, its key is deleted and the wait fails.
 *
 * A call that is canceled or times out removes its key, unless another call may need it. */
#pragma once
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "base/tree.h"
#include "core/kv/kv.h"
#include "core/machine/machine.h"
#include "core/watch/watch.h"

struct node;
struct call;
struct contender; /* one call that waits for a lock or observes an election */

enum { LOCKS_TTL_S = 60 }; /* TTL of a lease granted for the caller (etcd concurrency.NewSession) */

struct locks {
    struct tree waiters; /* the waiting calls by key, and then newest first */
    uint64_t last_serial;
    struct watch_hub *hub;
    struct contender *first;
    size_t n;
    /* Queue of contenders to recheck, because a watched key changed or their send queue was
     * full. */
    struct contender *due, *due_last;
    struct lock_cleanup *cleanups; /* deletions that may not have been applied yet */
    size_t n_cleanups;
};

void locks_open(struct node *n);
void locks_close(struct node *n);

/* Handles the Lock and Election requests that write: the types from REQUEST_LOCK to
 * REQUEST_RESIGN. */
void locks_handle_write_request(struct call *call, const struct request *r);
/* Ends all Observe streams as unavailable. Calls that wait for a lock keep their place. */
void locks_end_observers(struct node *n);
/* Handles REQUEST_LEADER and REQUEST_OBSERVE, once the state is recent enough to read. */
void locks_handle_leader_query(struct call *call, const struct request *r);

void locks_on_keys_changed(struct node *n, const struct machine_done *d);
/* Ends the waits of callers who have lost their credential or their permission. */
void locks_reauthorize(struct node *n);
/* Rechecks all waiting calls after a checkpoint has replaced the state. */
void locks_on_state_replaced(struct node *n);
/* Resumes the waiting calls that are queued for a recheck. */
void locks_resume_ready_waiters(struct node *n);

/* ---- lock_cleanup.c: asynchronous cleanup after canceled calls ---- */

/* Not retried: the client never received the lease's ID, so the lease expires after its TTL. */
void lock_cleanup_revoke_lease(struct node *n, int64_t lease);
/* Deletes compares[0].key if all compares (one or two) hold. Up to
 * --lock-waiters-max pending deletions are retried while their compares hold. */
void lock_cleanup_delete_key(struct node *n, const struct kv_compare *compares, size_t count);
void lock_cleanup_tick(struct node *n);
void lock_cleanup_close(struct node *n);
