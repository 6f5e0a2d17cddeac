/* lock: the queue of a lock or an election, as keys in the store.
 *
 * The queue NAME consists of the keys "NAME/ID", each of which has a lease. The oldest key holds
 * the lock, as in etcd's client/v3/concurrency. Its create revision is the fencing token, which
 * therefore rises with each holder. No older key can appear later, so a holder remains the holder
 * for as long as its key exists.
 *
 * The key "NAME/" is no part of the queue. It records the last run of a job that runs once in each
 * period.
 *
 * A project's queues are named "confman/lock/PROJECT/ENVIRONMENT/NAME", and only the server writes
 * their keys. Pure. */
#pragma once
#include "base/arena.h"
#include "core/kv/kv.h"

enum {
    LOCK_NAME_MAX = 128,
    LOCK_ID_MIN = 16,
    LOCK_ID_MAX = 64,
    LOCK_VALUE_MAX = 1024,
    LOCK_KEYS_MAX = 1000, /* in one environment of a project */
    LOCK_TTL_MAX_S = 86400,
    LOCK_PERIOD_MAX_S = 366 * 86400,
};

/* ---- any queue ---- */

void lock_queue_range(struct span queue, struct arena *arena, struct kv_range *out);
/* Returns the holder's key or, if `before` is set, the newest key created before that revision.
 * Returns NULL if there is none. */
const struct kv_version *lock_find_key(const struct kv *kv, struct span queue, int64_t before,
                                       struct arena *arena);

/* ---- a project's queues ---- */

struct lock_name {
    struct span project, environment, name;
};

/* True if the text has only the characters of a lock's name, and from `min` to `max` of them. */
bool lock_word_is_valid(struct span text, size_t min, size_t max);
/* Returns the prefix of the keys of an environment's locks. Without an environment it is that of
 * the project's, and without a project that of all. */
struct span lock_folder(struct lock_name name, struct arena *arena);
struct span lock_queue(struct lock_name name, struct arena *arena);
/* Splits a key of a project's queue. *id is empty for the record of the last run. */
bool lock_split_key(struct span key, struct lock_name *name, struct span *id);

/* A fence, "PROJECT/ENVIRONMENT/NAME:TOKEN", names one holder of a lock. */
struct lock_fence {
    struct lock_name lock;
    int64_t token;
};
struct span lock_fence_format(struct lock_fence fence, struct arena *arena);
bool lock_fence_parse(struct span text, struct lock_fence *out);

/* ---- one run in each period ----
 *
 * The rule is the generic cell rate algorithm. A run may be up to a quarter of the period early,
 * which absorbs a scheduler's jitter and a change to summer time. It then counts as having been on
 * time, so early runs do not add up. */

/* Returns the time at which a run that starts now counts as due, or 0 if it is too early. last_ms
 * is that time of the last run, or 0. */
int64_t lock_period_due_ms(int64_t last_ms, int64_t period_ms, int64_t now_ms);
/* Returns the TTL of the record of a run. A lease would be a poor clock, since an election can
 * prolong it by hours. It only removes the record, even one from a clock that is far ahead. */
int64_t lock_period_ttl_s(int64_t period_ms);

/* The record of the last run under a project's lock. */
struct lock_run {
    int64_t due_ms;
    struct span id; /* of the contender that has claimed the run */
};
struct span lock_run_encode(struct lock_run run, struct arena *arena);
/* Returns zeros if the record is NULL or invalid. */
struct lock_run lock_run_decode(const struct kv_version *record);
