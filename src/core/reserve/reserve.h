/* reserve: decides which writes may use the space reserve, and so are still accepted when the store
 * is full. This module does no I/O.
 *
 * The decision depends only on the keys, values and roles that a transaction writes, so it is the
 * same for every protocol. Raw writes, whose keys the client chose, may never use the reserve.
 * Deletes, compaction and changes to users and roles are accepted without it.
 *
 * A full disk is different from a full store, because every command uses up log space, even a
 * delete. See enum log_priority. */
#pragma once
#include "core/machine/machine.h"

enum { RESERVE_BYTES = 16 << 20 };

/* Returns the write's priority (class), which decides how much of the space reserve it may use.
 * Also returns whether the write is exempt from prefix quotas. */
struct request_reserve space_reserve_compute_write_priority(const struct machine *m,
                                                            const struct request *r,
                                                            struct arena *arena);
/* Returns the limit on the total use of a full store's space reserve, as it applies to a write of
 * this class. Classes of frequent writes have lower limits, so that they cannot use up the space
 * that a kill switch or a revocation needs. */
int64_t space_reserve_limit_for_write_priority(enum reserve_class class);

/* The priority of a command on a full disk, where only preallocated log space is left. Each value
 * says how much of that space the command must leave free, so more urgent commands have lower
 * values. The unit is 1/LOG_PRIORITY_PARTS of a log segment. */
enum log_priority {
    LOG_PRIORITY_OTHER = 40, /* also used for denied commands, and for deletes that match nothing */
    LOG_PRIORITY_DELETE = 32,
    LOG_PRIORITY_LOGIN = 24,
    LOG_PRIORITY_UPKEEP = 16,
    LOG_PRIORITY_RECOVERY = 8,
    /* May use all but the space kept for elections and membership changes. */
    LOG_PRIORITY_EMERGENCY = 1,
};
enum { LOG_PRIORITY_PARTS = 64 };

/* Returns the request's priority for log space on a full disk. `class` is its reserve class, from
 * space_reserve_compute_write_priority. */
enum log_priority space_reserve_log_priority(const struct machine *m, const struct request *r,
                                             enum reserve_class class, struct arena *arena);

/* Returns the priority with which a put from another region may use the space reserve:
 * - RESERVE_EMERGENCY if it might switch a flag off, end a rollout, delete a secret's version or
 *   revoke access.
 * - RESERVE_LOGIN, the lowest priority, for other edits of Vault objects, such as policies. These
 *   might revoke access too, but a client can repeat them indefinitely.
 * - RESERVE_NONE otherwise. That includes puts of AppRole secret IDs, which never revoke access.
 *
 * This is only an estimate. Earlier writes of the key may still be queued, so the value that the
 * put will replace is unknown. */
enum reserve_class space_reserve_put_priority(const struct kv *kv, struct span key,
                                              struct span value, struct arena *arena);
bool deleting_key_might_revoke_access(struct span key);
