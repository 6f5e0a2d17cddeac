/* balance: client-side load balancing, which picks the instance of a service for each call.
 *
 * A target is an instance. Calls update its counters from any thread. A table lists the targets
 * with their weights and is immutable; after a change the caller builds a new table. A pick reads
 * one table and the load of two targets, so it takes the same time for 3 targets as for 10,000.
 *
 * Time, randomness and memory are passed in as arguments. The algorithms follow Envoy: outlier
 * detection, priority levels by health, power of two choices, and ring hash with bounded loads. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/alloc.h"
#include "base/span.h"

enum balance_policy {
    BALANCE_LEAST,
    BALANCE_ROUND,
    BALANCE_FASTEST,
    BALANCE_HASH,
    BALANCE_POLICIES
};

enum {
    /* Data that many threads write is padded to this size, to avoid false sharing. */
    BALANCE_CACHE_LINE = 64,
    BALANCE_WEIGHT_MAX = 65535,
    BALANCE_EJECT_FAILURES = 5, /* consecutive failures that eject a target */
    /* Base duration of an ejection; multiplied by the target's number of recent ejections. */
    BALANCE_EJECT_MS = 30000,
    BALANCE_EJECT_MAX_MS = 300000,
    /* For each period of this length without an ejection, a target's ejection count drops by 1. */
    BALANCE_FORGET_MS = 10000,
    BALANCE_DECAY_MS = 10000, /* decay period of the mean latency */
    /* Number of concurrent retries that is allowed even if the retry budget is used up. */
    BALANCE_RETRIES_MIN = 3,
};

struct balance_target {
    /* The next four fields are updated by any thread that sends a call to this target. */
    _Atomic int32_t calls; /* number of calls in flight to this target */
    /* The number of consecutive failed calls. balance_eject_and_restore_targets uses it to decide
     * whether to eject the target. */
    _Atomic uint32_t failures;
    _Atomic uint32_t mean_us;          /* mean latency; 0 if unknown */
    _Atomic uint32_t last_response_ms; /* time of the last response; wraps around */
    /* The remaining fields are written only by the thread that builds the load-balancing tables. */
    uint64_t name;      /* hash of the target's identity, the same in every process */
    uint32_t weight;    /* 1 to BALANCE_WEIGHT_MAX */
    uint32_t ejections; /* number of recent ejections */
    bool home;          /* true if the target is in the caller's zone */
    bool out;           /* currently ejected */
    /* when the target's current ejection will end, or when its last one ended */
    int64_t turn_ms;
};

struct balance_ejection {
    uint32_t failures; /* consecutive failures that eject a target */
    uint32_t ms;       /* base duration, multiplied by the number of recent ejections */
    uint32_t percent;  /* maximum percentage of ejected targets; below 100 */
};

/* Ejects failing targets and restores those whose ejection has ended. Returns true if any target
 * changed state, so that a new table is needed. Sets *next_call_ms to the time at which this
 * function must be called again. */
bool balance_eject_and_restore_targets(struct balance_target *const *targets, size_t n,
                                       const struct balance_ejection *rules, int64_t now_ms,
                                       int64_t *next_call_ms);

/* Decays the mean latency of idle targets, so that they are tried again. */
void balance_decay_latencies(struct balance_target *const *targets, size_t n, int64_t now_ms);

struct balance_table;

/* Builds a load-balancing table. local_zone_size is the number of instances in the caller's zone,
 * healthy or not. That zone gets min(100%, 1.4 times its healthy fraction) of the calls, and the
 * other zones get the rest. If local_zone_size is 0, zones are ignored. The targets are borrowed
 * and must outlive the table. */
struct balance_table *balance_build_table(struct balance_target *const *targets, size_t n,
                                          size_t local_zone_size, enum balance_policy policy,
                                          struct alloc *alloc);
/* Builds a table that splits traffic between the tables in `parts`, in proportion to `shares`. It
 * takes ownership of those tables, and drops any that have no targets. Returns NULL if none
 * remains. */
struct balance_table *balance_build_traffic_split_table(struct balance_table *const *parts,
                                                        const uint32_t *shares, size_t n,
                                                        struct alloc *alloc);
void balance_free_table(struct balance_table *t);

struct balance_pick_args {
    uint64_t random;
    uint64_t hash; /* the request's hash key; used only by the policy BALANCE_HASH */
    uint32_t turn; /* for BALANCE_ROUND: a counter that increases with each pick */
    int32_t calls; /* for BALANCE_HASH: approximate calls in flight to all targets */
    const struct balance_target *avoid; /* a target to skip if another exists; may be NULL */
};
/* Returns NULL if the table has no targets. */
struct balance_target *balance_pick_target(const struct balance_table *t,
                                           const struct balance_pick_args *args);

/* Records a response that took `latency_us` microseconds. now_ms is any monotonic clock. If
 * only_if_slower is set, the sample counts only if it exceeds the mean, so that a target that fails
 * quickly does not look fast. */
void balance_record_latency(struct balance_target *t, int64_t latency_us, uint32_t now_ms,
                            bool only_if_slower);
