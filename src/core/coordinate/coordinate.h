/* coordinate: Consul's key-value store with flags, locks and sessions, on which its clients build
 * leader elections, locks and semaphores. It uses these store keys:
 *
 * - "confman/kv/K" holds the plain value of key K.
 * - "confman/kv-about/K" holds K's flags and lock state, if it has any. Every change to this
 *   metadata also writes K in the same transaction, so K's revisions cover both.
 * - "confman/session/ID" is a session, attached to its own lease. When the lease expires, the
 *   session is deleted. A lock whose session is gone counts as released.
 * - "confman/kv-lock/ID/K" records that session ID holds the lock on K. It is attached to the
 *   session's lease, so its deletion shows which lock to release.
 *
 * With the session behavior "delete", K itself is attached to the lease and is deleted with the
 * session.
 *
 * consul_kv_plan_txn turns a list of operations into one transaction with compares. If a compare
 * fails, the caller must plan again. This module does no I/O. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/arena.h"
#include "base/buf.h"
#include "base/err.h"
#include "base/span.h"
#include "core/kv/kv.h"

#define COORDINATE_KEYS "confman/kv/"
#define COORDINATE_ABOUT "confman/kv-about/"
#define COORDINATE_LOCKS "confman/kv-lock/"
#define COORDINATE_SESSIONS "confman/session/"
#define COORDINATE_NODES "confman/session-node/" /* has no keys, only permissions */

enum {
    COORDINATE_OPS_MAX = 64, /* operations per transaction */
    COORDINATE_CHECKS_MAX = 32,
    COORDINATE_UUID = 36,
};

/* ---- sessions ---- */

struct consul_session {
    struct span id, name, agent; /* agent is the host that the session belongs to */
    /* The user who created the session. If empty, any user with access to sessions may destroy
     * it. */
    struct span owner;
    bool deletes; /* true if locked keys are deleted, rather than released, when the session ends */
    int64_t lock_delay_ms;
    struct span ttl; /* in the client's spelling, such as "10s"; empty if the session has no TTL */
    int64_t lease;
    /* The session is invalidated as soon as one of these checks is critical. They belong to its
     * host and to services on that host. */
    const struct span *node_checks, *service_checks;
    size_t n_node_checks, n_service_checks;
    /* True if the session depends on its node's "serfHealth" check, and that check existed in the
     * catalog when the session was created. If the node had no such check, the check is simply
     * assumed to pass. */
    bool has_heartbeat;
    int64_t created, modified; /* the session's create and modify revisions */
};

bool consul_is_uuid(struct span id);
/* Returns false if the session does not exist. */
bool consul_session_get(const struct kv *kv, struct span id, struct arena *arena,
                        struct consul_session *out);
bool consul_session_decode(const struct kv_version *v, struct arena *arena,
                           struct consul_session *out);
struct span consul_session_store_key(struct span id, struct arena *arena);
void consul_session_encode(const struct consul_session *s, struct buf *out);

/* ---- keys ---- */

struct consul_kv_entry {
    struct span key, value;
    uint64_t flags, lock_index;
    struct span session; /* the lock holder; empty if unlocked */
    /* The key's create and modify revisions. `modified` is 0 if the key is written by the
     * transaction that is being built, because that transaction has no revision yet. */
    int64_t created, modified;
};

struct span consul_kv_build_store_key(struct span key, struct arena *arena);
/* Returns false if the key does not exist. */
bool consul_kv_get_entry(const struct kv *kv, struct span key, struct arena *arena,
                         struct consul_kv_entry *out);
void consul_kv_entry_from_kv_version(const struct kv *kv, const struct kv_version *v,
                                     struct arena *arena, struct consul_kv_entry *out);

/* True if a deleted key has left metadata behind: its Consul flags, a lock, or a lock delay that
 * has no lease to remove it. Use consul_kv_plan_lock_release to clean up. Until then, transactions
 * ignore the leftover flags and lock, but still honor the lock delay. */
bool consul_kv_key_has_orphaned_metadata(const struct kv *kv, struct span key, struct arena *arena);
/* True if the key's metadata names a lock holder whose session has ended. */
bool consul_kv_key_has_stale_lock(const struct kv *kv, struct span key, struct arena *arena);

/* ---- transactions ---- */

enum consul_kv_verb {
    COORDINATE_SET,
    COORDINATE_CAS, /* index must equal the key's modify index; 0 requires that the key is absent */
    COORDINATE_LOCK,   /* acquires the key's lock for a session, and sets the value */
    COORDINATE_UNLOCK, /* releases the session's lock on the key, and sets the value */
    COORDINATE_GET,
    COORDINATE_GET_OR_EMPTY,
    COORDINATE_GET_TREE,
    COORDINATE_CHECK_INDEX,
    COORDINATE_CHECK_SESSION,
    COORDINATE_CHECK_NOT_EXISTS,
    COORDINATE_DELETE,
    COORDINATE_DELETE_CAS,
    COORDINATE_DELETE_TREE,
    COORDINATE_VERBS,
};
/* Parses a verb of Consul's transaction API, such as "set" or "check-index". Returns
 * COORDINATE_VERBS for an unknown verb. */
enum consul_kv_verb consul_kv_parse_txn_verb(struct span text);

struct consul_kv_op {
    enum consul_kv_verb verb;
    struct span key, value, session;
    uint64_t flags, index;
};

struct coordinate_result {
    struct consul_kv_entry entry;
    bool with_value;
    bool absent; /* get-or-empty found no key, so the indexes are 0 */
    /* True if this result comes from get-tree. No compare protects such a key, so another write may
     * delete it before the transaction commits. consul_kv_drop_deleted_keys_from_result then
     * removes it from the results. */
    bool unguarded;
};

struct coordinate_error {
    size_t op;
    const char *what;
    bool unknown_session; /* the operation failed because its session does not exist */
};

struct consul_kv_plan {
    struct kv_compare *compares;
    struct kv_op *ops; /* n_ops is 0 if nothing needs to change */
    size_t n_compares, n_ops;
    struct coordinate_result *results; /* the entries that were read and written, in order */
    size_t n_results;
    size_t result_bytes; /* estimated size of the results, as charged to the memory budget */
    const struct coordinate_error *errors;
    /* The number of failed operations. If it is not 0, the transaction has failed, and none of the
     * client's writes are made. `ops` then holds only cleanup writes, which release the locks of
     * sessions that no longer exist. */
    size_t n_errors;
};

/* Returns an upper estimate of one entry's size in a response. */
size_t consul_kv_estimate_entry_bytes(struct span key, size_t value_bytes);

/* Limits the results of a transaction. */
struct consul_kv_result_limits {
    /* Receives the total size of the results each time it grows. An error aborts planning. */
    enum err (*charge)(void *context, size_t bytes);
    /* Narrows the range of store keys [*key, *end) to its first part that get-tree may return.
     * Returns false if there is none. If NULL, get-tree returns all keys. */
    bool (*narrow_to_readable)(void *context, struct span *key, struct span *end);
    void *context;
};

/* Translates Consul operations into the compares and writes of one store transaction, allocated in
 * the arena. now_ms is wall clock time, and limits may be NULL. Returns ERR_TOO_MANY_OPS if the
 * operations would write more keys than one transaction allows. */
enum err consul_kv_plan_txn(const struct kv *kv, int64_t now_ms, const struct consul_kv_op *ops,
                            size_t n, const struct consul_kv_result_limits *limits,
                            struct arena *arena, struct consul_kv_plan *out) MUST_CHECK;

/* Copies the plan's results out of the store, so that they stay valid after a compaction. Needed
 * only for a read-only plan: consul_kv_plan_txn has already copied the results of a plan that
 * writes. */
void consul_kv_copy_plan_results_to_arena(struct consul_kv_plan *plan, struct arena *arena);
/* Returns the plan's compares and writes as one store transaction. If there are more than
 * KV_OPS_MAX writes, they are grouped into nested transactions. */
struct kv_txn consul_kv_plan_to_txn(const struct consul_kv_plan *plan, struct arena *arena);
/* Removes from the results of get-tree the keys that were deleted between building the transaction
 * and applying it. Call it right after the transaction was applied. */
void consul_kv_drop_deleted_keys_from_result(struct consul_kv_plan *plan, const struct kv *kv,
                                             const struct kv_txn_result *result,
                                             struct arena *arena);

/* Builds the transaction that releases the lock on `key` after its session has ended. The write
 * wakes blocking queries on the key.
 *
 * Normally *free_ms is set to 0. But if the key was deleted with its session, its metadata must
 * remain until the lock delay ends. Then *free_ms is set to that time, and the metadata is attached
 * to `lease`, which the caller must grant. */
enum err consul_kv_plan_lock_release(const struct kv *kv, int64_t now_ms, struct span key,
                                     int64_t lease, struct arena *arena, struct consul_kv_plan *out,
                                     int64_t *free_ms) MUST_CHECK;
/* Splits a key under COORDINATE_LOCKS into session ID and locked key. Returns false for any other
 * key. */
bool consul_kv_parse_lock_key(struct span lock, struct span *session, struct span *key);
