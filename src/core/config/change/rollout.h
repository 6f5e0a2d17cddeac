/* rollout: builds and authorizes the transactions of rollouts. Only root can write rollout keys. So
 * permissions are checked here, against the configs and flags that a rollout changes, and the node
 * writes the transaction on the caller's behalf. This module does no I/O. */
#pragma once
#include "core/config/config.h"
#include "core/rollout/rollout.h"

struct rollout_start {
    /* The changes to roll out. The caller fills in the callbacks and write options of this change
     * set. It also fills in the list of changes, unless they come from a draft. */
    struct change_set *set;
    const struct jdoc *body;       /* the request body */
    int64_t draft;                 /* id of the draft to roll out, or 0 */
    int64_t draft_edit;            /* required edit number of the draft; 0 for any */
    struct span draft_environment; /* required environment of the draft; empty for any */
    /* The store's revision when the request was first validated. The rollout does not start if one
     * of its flags is switched off after that revision, because the rollout would undo that kill
     * switch. */
    int64_t first_revision;
    struct rollout rollout; /* output: the rollout to be started */
    size_t n_guard_gates;   /* output: the plan's first n_guard_gates gates come from guards */
    /* Output: true if a guard limits the first wave to half of the clients. The caller must then
     * check that wave's count against the actual number of clients. */
    bool needs_small_first_wave;
};

/* Returns why no rollout can make this change, or NULL. `exists` is true if its key does. */
const char *rollout_why_unfit(const struct change *x, bool exists, struct arena *arena);
/* Validates the changes as if they were written now, and builds the plan with the waves as
 * requested. The rollout can start if the outcome is OUTCOME_WRITES. */
void rollout_validate_start_request(struct rollout_start *s, const struct kv *kv,
                                    struct arena *arena, struct change_outcome *out);
/* Builds the transaction that stores the rollout. Call it in the same event loop iteration as
 * rollout_validate_start_request, once the waves are final. Returns an error message, or NULL. */
const char *rollout_build_start_txn(struct rollout_start *s, const struct kv *kv,
                                    struct arena *arena, struct kv_txn *out);

/* These three are steps of a start (rollout_metrics.c), and return an error message or NULL. The
 * first adds a gate for a metric, unless the plan has one. The second adds the metrics that always
 * watch, and gives each gate its definition. The third needs the final waves, and for each change
 * its flag's mixed definition or an empty span. */
const char *rollout_watch_metric(struct rollout_plan *p, struct span name, struct arena *arena);
const char *rollout_copy_metrics(struct rollout_plan *p, const struct kv *kv, struct arena *arena);
const char *rollout_check_comparisons(const struct rollout_plan *p, const struct span *mixes,
                                      struct arena *arena);

/* Builds the transaction that moves a rollout to its next state. A step that gives more clients the
 * new values is authorized through the callbacks, which must act as the user who started the
 * rollout. Only such a step can fail. Returns an error message, or NULL. */
const char *rollout_build_state_transition_txn(const struct rollout *r,
                                               const struct rollout_state *next,
                                               const struct config_callbacks *callbacks,
                                               const struct kv *kv, struct arena *arena,
                                               struct kv_txn *out);
/* Builds the transaction that marks a rollout as done and its draft as published, without writing
 * the new values. It is used when a former home region has written them already. */
void rollout_build_txn_to_mark_rollout_done(const struct rollout *r,
                                            const struct rollout_state *next, const struct kv *kv,
                                            struct arena *arena, struct kv_txn *out);
/* Replaces the operations of `txn` with a deletion of the rollout's staged values. That aborts the
 * rollout, because it has nothing left to serve. It is used when the store is full and accepts only
 * deletions. */
void rollout_build_unstage_txn(const struct rollout *r, struct arena *arena, struct kv_txn *txn);
/* Builds a transaction that deletes some of the ended rollouts beyond the newest `keep`. Returns
 * false if there are none. */
bool rollout_build_prune_txn(const struct kv *kv, size_t keep, struct arena *arena,
                             struct kv_txn *out);

/* True if the caller may bypass the running rollout `r` by writing `key` with now=true. If a guard
 * requires a rollout for that key's change, the caller needs the "approve" permission. That holds
 * even if the write leaves the stored value unchanged. */
bool rollout_may_write_directly(const struct rollout *r, struct span key,
                                const struct config_callbacks *callbacks, const struct kv *kv,
                                struct arena *arena);

/* These two functions check that the caller may view a rollout, or run a command on it. They return
 * the errors of machine_permits. *detail names the missing permission, or is NULL. */
enum err rollout_check_read_permission(const struct rollout *r,
                                       const struct config_callbacks *callbacks,
                                       struct arena *arena) MUST_CHECK;
enum err rollout_authorize_command(const struct rollout *r, enum rollout_verb verb,
                                   const struct config_callbacks *callbacks, const struct kv *kv,
                                   struct arena *arena, const char **detail) MUST_CHECK;
/* Returns the rollout without the wave approvals of users who may no longer approve. Use the result
 * to compute the next state. */
const struct rollout *rollout_drop_unauthorized_approvals(const struct rollout *r,
                                                          const struct config_callbacks *callbacks,
                                                          const struct kv *kv, struct arena *arena);

/* Describes the key or prefix that a client reads. `levels` lists the client's environment, then
 * its parent, and so on. */
struct rollout_reader {
    const struct span *levels;
    size_t n_levels;
    struct span text;
    bool exact, flags;
    bool resolves; /* true if the client also reads the targets of references */
    /* Lets the search for affected clients skip configs that cannot refer to the plan's configs.
     * Those configs of the plan must have been added to the filter. All readers that one search
     * examines share the filter. */
    struct reference_filter *filter;
};
/* True if the plan changes anything that the reader receives. */
bool rollout_affects_client(const struct rollout_plan *p, const struct rollout_reader *reader,
                            const struct kv *kv, struct arena *arena);
