/* draft_conflicts: finds the changes of a draft that conflict with writes since its proposal. */
#pragma once
#include "core/config/config.h"

struct rollout;
struct rollout_state;

struct draft_conflicts {
    const char **why; /* for each change, the reason for its conflict, or NULL */
    /* A key range that covers the flag definitions which the draft replaces, or empty if there are
     * none. For example, a draft that overrides an inherited flag replaces the parent environment's
     * definition.
     *
     * Publishing fails if a key in the range changes. Without this check, the draft could switch on
     * a flag that someone has just switched off. */
    struct span first_replaced, last_replaced;
};

/* Finds the draft's changes that conflict with later writes. `c` must hold those changes, in their
 * original order. */
struct draft_conflicts draft_find_conflicts(const struct change_set *c, const struct draft *d,
                                            const struct kv *kv, struct arena *arena);
const char *draft_explain_changed_key(struct span key, struct arena *arena);
/* Adds the operation that marks the rollout's draft as published, or else as rejected. */
void draft_end_rollout(struct change_set *c, const struct kv *kv, const struct rollout *r,
                       const struct rollout_state *end, struct arena *arena);
struct draft_rollback draft_describe_rollback(int64_t rollout, const struct rollout_state *end);
/* If the draft's stored state is "rolling", sets d->rollout. A direct write may have ended that
 * rollout already. The leader will then soon store the draft as rejected, so this function marks
 * `d` as rejected right away. */
void draft_refresh_state_from_its_rollout(const struct kv *kv, struct draft *d,
                                          struct arena *arena);
/* True if the result of the ended rollout `r` must still be recorded in the draft `d`.
 *
 * If a direct write to its keys ends a rollout, the draft is not updated at once. Users may change
 * the draft before the update, and the result may then no longer apply to it. */
bool draft_awaits_rollout_result(const struct kv *kv, const struct draft *d,
                                 const struct rollout *r, bool done, struct arena *arena);

/* ---- draft_schedule.c, draft_record.c ---- */

/* The other scheduled drafts that change one of a draft's keys, in the order of their times. */
struct draft_neighbors {
    int64_t earlier[DRAFT_NEIGHBORS_MAX], later[DRAFT_NEIGHBORS_MAX];
    size_t n_earlier, n_later;
    bool is_first; /* No draft at all is scheduled earlier. */
    /* Why the draft would fail after the earlier ones, and why a later one would fail after it. */
    const char *refusal, *warning;
};
/* Finds them for the time at_ms. `c` must hold the draft's changes, in their original order. */
struct draft_neighbors draft_find_neighbors(const struct change_set *c, const struct draft *d,
                                            int64_t at_ms, const struct kv *kv,
                                            struct arena *arena);
/* Returns why moving `d` to at_ms would make another scheduled draft fail or lose its effect, or
 * NULL. `c` must hold the draft's changes. */
const char *draft_explain_harm_of_move(const struct change_set *c, const struct draft *d,
                                       int64_t at_ms, const struct kv *kv, struct arena *arena);
/* Returns, for each key of `c`, the last change that another draft than `own` is scheduled to make
 * before at_ms. Its `version` is that draft's ID, or 0 if there is none or the caller may not read
 * it. The result is sorted, and is NULL if the drafts are too large to read them all. */
const struct change_set *draft_find_earlier_changes(const struct change_set *c, int64_t own,
                                                    int64_t at_ms, const struct kv *kv,
                                                    struct arena *arena);
/* Sets `undoes_schedule` in the items that have no effect now, but whose key a scheduled draft
 * other than `own` will change. Returns true if there are any. */
bool draft_mark_restorations(struct change_set *c, int64_t own, const struct kv *kv,
                             struct arena *arena);
/* Returns the key of a stored draft's first change without parsing the others, or an empty span. */
struct span draft_peek_first_key(const struct kv_version *record, struct arena *arena);

/* ---- draft_permissions.c ---- */

/* False if the approvals are void, because the author may not propose the changes in `c`. A
 * reviewer could otherwise have an unprivileged user submit the reviewer's own change. */
bool draft_author_may_propose(const struct change_set *c, const struct draft *d,
                              const struct draft_required_approvals *needed, const struct kv *kv,
                              struct arena *arena);
#define DRAFT_AUTHOR_MESSAGE "who wrote it may not propose it (any more): propose it anew"
