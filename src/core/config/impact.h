/* impact: which values that environments read a transaction changes.
 *
 * A write reaches further than its key: environments inherit it, configs refer to it, and flags
 * depend on prerequisites and shared rules. Guards and schemas apply to everything it reaches.
 * Dependents come from the index of references, so the cost depends on what is reached and not on
 * the size of the store. Only a change of parent scans the environments concerned. */
#pragma once
#include "base/map.h"
#include "core/config/config_int.h"
#include "core/rollout/rollout.h"

enum {
    IMPACT_VALUES_MAX = 500000,  /* values examined per transaction, or per step of a batch */
    IMPACT_WORK_MAX = 512 << 20, /* all work, counted in bytes of references resolved */
    IMPACT_LOOKUP_COST = 256,    /* the work of looking up one key */
    IMPACT_COMPILE_COST = 32,    /* the work of compiling one byte of a schema */
    IMPACT_ENVIRONMENTS_MAX = 5 * ENVIRONMENTS_MAX, /* raw writes can exceed ENVIRONMENTS_MAX */
};

enum impact_side { IMPACT_BEFORE, IMPACT_AFTER };
enum impact_change {
    IMPACT_NONE,
    IMPACT_KILL, /* a flag, or a prerequisite of it, is switched off and nothing else changes */
    IMPACT_CHANGED,
};

struct impact_environment {
    struct span name;
    struct span parent[2]; /* these three are indexed by enum impact_side */
    struct impact_environment *chain[2][ENVIRONMENT_LEVELS_MAX];
    size_t levels[2];
    bool read; /* a config or flag was looked up in this environment */
    const struct shared_rules *rules[2];
    const struct fval *rule_values[2];
    struct impact_environment *next;
};

/* A config, flag or shared rule as one environment reads it. */
struct impact_value {
    enum link_kind kind;
    struct impact_environment *environment;
    struct span name;
    /* Indexed by enum impact_side: the store key that provides the value (empty if there is none),
     * and the value with its references unresolved. */
    struct span source[2];
    struct found stored[2];
    struct span cause; /* a written key that leads to this value */
    enum impact_change change;
    bool direct;     /* the transaction writes this key in this environment */
    bool dependent;  /* reached through a reference, a prerequisite or a shared rule */
    bool lost;       /* counts as a deletion */
    bool unresolved; /* its references cannot be resolved, before or after */
    bool queued;
    struct impact_value *next, *next_queued, *same_hash;
};

struct impact {
    const struct config_callbacks *world;
    const struct kv *kv;
    const struct kv_txn *txn;
    struct arena *arena;   /* holds the results */
    struct read_set *seen; /* receives the keys that were read; may be NULL */
    /* Counts every write as a change, whatever its value. For raw transactions, of which it is not
     * known which branch will run. */
    bool ignore_values;

    /* Results. The values include some that turned out to be unchanged. */
    struct impact_value *values;
    struct impact_environment *environments;
    bool over;    /* a limit was exceeded, so the results are incomplete */
    bool scanned; /* the result depends on which keys exist in the environments that were read */
    /* The transaction changes what other writes reach, or its result depends on stored values. */
    bool structural;

    struct impact_value *last, *queue;
    struct map by_name, environments_by_name;
    struct arena scratch;
    struct guard_cache *guard_cache; /* created by the first guard_walk */
    size_t n, work;
    bool has_records;
};

/* True if the key is a config, a flag, an environment's shared rules or an environment record. */
bool impact_applies_to(struct span key);
/* Follows the operations from..to-1 of m->txn, and compares the current state with the state after
 * the whole transaction. The caller sets the fields above the results and zeroes the rest. */
void impact_compute(struct impact *m, size_t from, size_t to);
/* Counts work against IMPACT_WORK_MAX, and sets m->over beyond it. */
void impact_charge(struct impact *m, size_t work);
#define IMPACT_OVER_MESSAGE                                                                        \
    "it reaches too many values to check their guards and schemas: change fewer keys at once"
/* Computes the impact of a change set's items. */
struct impact *impact_of_changes(const struct change_set *c, const struct kv *kv,
                                 struct arena *arena);
/* Resolves a config regardless of the caller's permissions. Secrets stay unresolved. */
bool impact_resolve(struct impact *m, enum impact_side side, struct span source,
                    struct span environment, struct found *value, struct arena *arena);
/* Returns the store key that the value would have in its own environment. */
struct span impact_value_key(const struct impact_value *v, struct arena *arena);
/* True if the caller is allowed to read the value. */
bool impact_is_readable(const struct impact *m, const struct impact_value *v, struct arena *arena);

/* ---- guard.c ---- */

/* Iterates over the guards that cover a value, innermost first. Initialize the first three fields.
 * Yields nothing for a value that the transaction neither writes nor changes. The walk ends early
 * if it exceeds the limit on work, so the caller must check impact->over afterwards. Only one walk
 * of an impact can be in progress. */
struct guard_walk {
    struct impact *impact;
    const struct impact_value *value;
    struct arena *arena;
    const struct parsed_guard *at;
    struct span name;
    struct guard guard; /* its pointers are into the impact's arena */
    bool repeated;      /* an earlier walk of this impact has yielded the guard */
    bool invalid;       /* the stored text is not a guard */
};
bool guard_walk_next(struct guard_walk *w);
/* True if a guard with this name covers the value. */
bool guard_covers(const struct guard *g, struct span name, const struct impact_value *v);

enum guard_demand { GUARD_APPROVALS, GUARD_ROLLOUT };
struct guard_demands {
    int64_t approvals;
    bool author_too;
    bool over;     /* a limit was exceeded, so there may be more demands */
    bool guarded;  /* some guard makes the demand */
    bool indirect; /* it does so for a value that is not written directly */
    /* The keys on which an approver needs permission: the guarded values, in the environments that
     * read them, and the written keys that lead to none of them. */
    struct change_set keys;
};
struct guard_demands guard_find_demands(const struct change_set *c, const struct kv *kv,
                                        enum guard_demand demand, struct arena *arena);
/* Counts a value that its environment loses against the walk's current guard. */
void guard_count_deletion(struct guard_counts *all, const struct guard_walk *w, bool hide_name,
                          struct arena *arena);

/* True if entry i of the deletion counts exceeds the percentage that its guard allows. Deleting a
 * single config is always allowed. The caller must check m->over afterwards. */
bool guard_deletion_limit_exceeded(const struct guard_counts *all, size_t i, struct impact *m,
                                   struct arena *arena, struct config_fault *out);

/* ---- guard_raw.c ---- */

/* A key is deleted when its lease ends, which no guard can refuse. So a guard with "refuse_raw"
 * must not come to cover a value that depends on such a key. Both return that key, or an empty
 * span: the first for a new guard, and the second for a changed value. */
struct span guard_find_leased_key(const struct config_callbacks *world, const struct kv *kv,
                                  const struct guard *g, struct span name, struct arena *arena);
struct span impact_find_leased_key(struct impact *m, const struct impact_value *v,
                                   struct arena *arena);

/* ---- guard_plan.c ---- */

/* Sets the plan that the guards of all reached values prescribe together, and *fixed if there is
 * one. Returns an error message, or NULL. */
const char *guard_merge_plans(struct impact *m, struct rollout_plan *plan, bool *fixed,
                              struct arena *arena);

/* ---- guard_report.c ---- */

/* True if the name of the walk's current guard can be shown to the caller. */
bool guard_name_is_visible(const struct impact *m, const struct guard_walk *w);
/* Returns the JSON array of the environments and guards that the transaction reaches. */
struct span impact_to_json(struct impact *m, struct arena *arena);

/* ---- fence.c ---- */

enum { FENCE_COMPARES_MIN = 2 };

/* Appends up to `room` compares that fail if the impact becomes outdated, and returns their number.
 * `room` is at least FENCE_COMPARES_MIN. Adds the put of the fence key to a structural
 * transaction. */
size_t fence_protect(const struct impact *m, struct kv_txn *txn, struct kv_compare *out,
                     size_t room, struct arena *arena);
