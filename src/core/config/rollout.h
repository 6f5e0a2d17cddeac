/* rollout: the transactions of rollouts, and who may ask for them.
 *
 * Only root may write the keys of rollouts. So rights are checked here, against the configs and
 * flags that a rollout changes, and the node writes the transaction in the caller's name. Pure. */
#pragma once
#include "core/config/config.h"
#include "core/rollout/rollout.h"

struct rollout_start {
    struct change_set *set;  /* with world, consent, and the list of changes unless it is a draft */
    const struct jdoc *body; /* of the request */
    int64_t draft;           /* 0: none */
    int64_t draft_edit;      /* only if the draft is still this one; 0: whichever it is */
    struct rollout rollout;  /* what comes of it */
};

/* Judges the changes as if they were written now, and makes the plan, with its waves as they were
 * asked for. OUTCOME_WRITES: it may start. */
void rollout_start_judge(struct rollout_start *s, const struct kv *kv, struct arena *arena,
                         struct outcome *out);
/* In the same turn, once the waves are settled: what stores it. NULL, or why it cannot be. */
const char *rollout_start_txn(struct rollout_start *s, const struct kv *kv, struct arena *arena,
                              struct kv_txn *out);

/* What writes the next state, with all that belongs to it. A step forward is judged by the rights
 * of the world's caller, who is the starter: NULL, or why it is refused. No other step is. */
const char *rollout_step_txn(const struct rollout *r, const struct rollout_state *next,
                             const struct config_world *world, const struct kv *kv,
                             struct arena *arena, struct kv_txn *out);
/* The way back when the store takes nothing but deletions: without its new values a rollout does
 * not count. It replaces the operations of the step's transaction. */
void rollout_drop_txn(const struct rollout *r, struct arena *arena, struct kv_txn *txn);
/* What removes the oldest ended rollouts beyond so many, some at a time. False: there are none. */
bool rollout_tidy_txn(const struct kv *kv, size_t keep, struct arena *arena, struct kv_txn *out);

/* As machine_permits, of the world's caller. */
enum err rollout_may_see(const struct rollout *r, const struct config_world *world,
                         struct arena *arena) MUST_CHECK;
enum err rollout_may(const struct rollout *r, enum rollout_verb verb,
                     const struct config_world *world, struct arena *arena) MUST_CHECK;

/* What a client reads: a key or a prefix, of these environments, the nearest first. */
struct rollout_reader {
    const struct span *levels;
    size_t n_levels;
    struct span text;
    bool exact, flags;
    bool resolves; /* it also reads what its configs refer to */
};
/* Whether the plan changes anything that it gets. */
bool rollout_concerns(const struct rollout_plan *p, const struct rollout_reader *reader,
                      const struct kv *kv, struct arena *arena);
