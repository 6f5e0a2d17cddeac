/* coordinate: a key-value store with flags, locks and sessions, as clients of Consul coordinate by
 * it: leader elections, locks, semaphores.
 *
 * Keys: "confman/kv/K" has the plain value of K. "confman/kv-about/K" has its flags and lock, when
 * there are any; whatever changes there writes K as well, in the same transaction, so the revisions
 * of K tell of both. "confman/session/ID" is a session, and hangs on a lease of its own: when that
 * ends, the session is gone, and a lock whose session is gone counts as released.
 * "confman/kv-lock/ID/K" hangs on the same lease and says what is to be released then; with the
 * behaviour "delete" K does so itself, and goes with it; then it may be locked again at once.
 *
 * Operations become one transaction behind compares (coordinate_plan), to be planned anew when one
 * of them fails. Pure. */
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

enum {
    COORDINATE_OPS_MAX = 64, /* of one transaction */
    COORDINATE_CHECKS_MAX = 32,
    COORDINATE_UUID = 36,
};

/* ---- sessions ---- */

struct coordinate_session {
    struct span id, name, agent; /* agent: the host that it is of */
    bool deletes;                /* the keys that it locks, when it ends; else releases them */
    int64_t lock_delay_ms;
    struct span ttl; /* as it was told, "10s"; empty: until it is destroyed */
    int64_t lease;
    /* It ends as soon as one of these is critical: checks of its host, and of services there. */
    const struct span *node_checks, *service_checks;
    size_t n_node_checks, n_service_checks;
    int64_t created, modified; /* revisions */
};

bool coordinate_uuid_good(struct span id);
/* False: there is none. */
bool coordinate_session_get(const struct kv *kv, struct span id, struct arena *arena,
                            struct coordinate_session *out);
bool coordinate_session_read(const struct kv_version *v, struct arena *arena,
                             struct coordinate_session *out);
struct span coordinate_session_key(struct span id, struct arena *arena);
void coordinate_session_write(const struct coordinate_session *s, struct buf *out);

/* ---- keys ---- */

struct coordinate_entry {
    struct span key, value;
    uint64_t flags, lock_index;
    struct span session;       /* that holds its lock; empty: nobody does */
    int64_t created, modified; /* revisions; modified 0: that of the plan's transaction */
};

struct span coordinate_key(struct span key, struct arena *arena);
/* False: there is none. */
bool coordinate_get(const struct kv *kv, struct span key, struct arena *arena,
                    struct coordinate_entry *out);
void coordinate_read(const struct kv *kv, const struct kv_version *v, struct arena *arena,
                     struct coordinate_entry *out);

/* ---- transactions ---- */

enum coordinate_verb {
    COORDINATE_SET,
    COORDINATE_CAS,    /* index: the key's; 0: there must be none */
    COORDINATE_LOCK,   /* by session; with a value */
    COORDINATE_UNLOCK, /* the same */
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
/* As in Consul's transactions: "set", "check-index"; COORDINATE_VERBS: there is no such verb. */
enum coordinate_verb coordinate_verb_read(struct span text);

struct coordinate_op {
    enum coordinate_verb verb;
    struct span key, value, session;
    uint64_t flags, index;
};

struct coordinate_told {
    struct coordinate_entry entry;
    bool with_value;
    bool absent; /* get-or-empty found no key: its indexes are 0 */
    bool unguarded; /* get-tree found it, and no compare notices if it is deleted. */
};

struct coordinate_fault {
    size_t op;
    const char *what;
    bool unknown_session; /* it is that there is no such session */
};

struct coordinate_plan {
    struct kv_compare *compares;
    struct kv_op *ops; /* n_ops 0: all is so already */
    size_t n_compares, n_ops;
    struct coordinate_told *told; /* what was read and written, in order */
    size_t n_told;
    size_t result_bytes; /* what the budget was charged */
    const struct coordinate_fault *faults;
    size_t n_faults; /* > 0: nothing is to be written but what n_ops says: a lock that was left */
};

/* An upper estimate of the bytes that one entry takes in an answer. */
size_t coordinate_entry_bytes(struct span key, size_t value_bytes);

/* charge is called as the results grow, with their size so far. Its error ends the planning. */
struct coordinate_budget {
    enum err (*charge)(void *context, size_t bytes);
    void *context;
};

/* now_ms: the wall clock. All of the plan lives in the arena. ERR_TOO_MANY_OPS: it would write more
 * keys than one transaction may. budget may be NULL. */
enum err coordinate_plan(const struct kv *kv, int64_t now_ms, const struct coordinate_op *ops,
                         size_t n, const struct coordinate_budget *budget, struct arena *arena,
                         struct coordinate_plan *out) MUST_CHECK;

/* The plan as one transaction. Operations beyond KV_OPS_MAX are nested. */
struct kv_txn coordinate_txn(const struct coordinate_plan *plan, struct arena *arena);
/* Call this right after the transaction was applied with that result. It removes the entries of
 * get-tree that were deleted between planning and applying. */
void coordinate_applied(struct coordinate_plan *plan, const struct kv *kv,
                        const struct kv_txn_result *result, struct arena *arena);

/* The session that held the lock of this key is gone: releases it, for those who wait to hear of
 * it. When the key went with it, its delay is left, until *free_ms, and hangs on a lease that is
 * yet to be granted; else 0. */
enum err coordinate_release(const struct kv *kv, int64_t now_ms, struct span key, int64_t lease,
                            struct arena *arena, struct coordinate_plan *out,
                            int64_t *free_ms) MUST_CHECK;
/* What a key below COORDINATE_LOCKS is about; false: it is none. */
bool coordinate_lock_read(struct span lock, struct span *session, struct span *key);
