/* draft_int: declarations shared by the files that act on drafts. */
#pragma once
#include "core/config/config_int.h"

/* What is computed about a loaded draft on first use. */
struct draft_cache {
    struct arena *arena;
    struct guard_requirements *demands;
    /* The scheduled drafts that it has followed, and the number of keys examined to find them. */
    struct draft_predecessor {
        int64_t id, revision;
    } * predecessors;
    size_t n_predecessors, scanned;
};

static inline void draft_add_error(struct change_set *c, enum err e, const char *why)
{
    change_set_add_error(c, e, SPAN_NONE, why);
}

static inline void draft_add_error_if_failed(struct change_set *c, enum err e)
{
    if (e != ERR_OK)
        draft_add_error(c, e, err_native_text(e));
}

/* ---- draft.c ---- */

/* Returns "<version>@<time>", which identifies a version in every region, even after it is
 * rewritten for replication. */
struct span draft_version_mark(const struct kv_version *v, char out[2 * NUMBER_TEXT_MAX]);
/* Returns a copy of the set without the items that would change nothing. */
struct change_set *draft_copy_changed_items(const struct change_set *c, const struct kv *kv,
                                            struct arena *arena);
void draft_add_delete(struct change_set *c, struct span key);
/* Writes the state, and adds or removes the draft's entry in the schedule. */
void draft_put_state(struct change_set *c, const struct draft *d, enum draft_state state,
                     int64_t at_ms, struct span why, struct arena *arena);
/* These make the transaction fail after a concurrent write: of a key, of a range, of the draft's
 * record or state, and of a comment or review. */
void draft_add_compare(struct change_set *c, struct span key, const struct kv_version *seen);
void draft_require_no_writes(struct change_set *c, struct span from, struct span to,
                             const struct kv *kv);
void draft_require_unchanged(struct change_set *c, const struct draft *d, struct arena *arena);
void draft_require_no_new_events(struct change_set *c, const struct draft *d, const struct kv *kv,
                                 struct arena *arena);

/* ---- draft_add.c ---- */

/* Parses the changes of a proposal, together with those of `old` if the request adds to it. */
void draft_parse_proposal(struct change_set *c, const struct draft *old, const struct kv *kv,
                          struct arena *arena);

/* ---- draft_publish.c ---- */

void draft_publish(struct change_set *c, struct draft *d, const struct kv *kv, struct arena *arena);
void draft_schedule(struct change_set *c, struct draft *d, const struct kv *kv,
                    struct arena *arena);
/* True if the request must first be planned in steps. It then sets c->plan. */
bool draft_needs_planner(struct change_set *c, const struct draft *d, struct arena *arena);

/* ---- draft_schedule.c ---- */

bool draft_has_predecessors(const struct draft *d, const struct kv *kv);
/* True if `state` is the state key of a draft that was published while it was scheduled. */
bool draft_was_published_on_schedule(const struct kv_version *state);
/* Returns the ID of a draft that shares a key with the scheduled draft `d` and must be published
 * first, or 0. `c` must hold the changes of `d`. */
int64_t draft_find_awaited(const struct change_set *c, const struct draft *d, const struct kv *kv,
                           struct arena *arena);

/* ---- rename.c ---- */

/* Adds an error if the draft's changes, which are in `c`, leave a config `from` behind. */
void draft_check_rename(struct change_set *c, struct span from, const struct kv *kv,
                        struct arena *arena);

/* ---- draft_record.c, draft_retention.c ---- */

/* Returns the ID in "confman/draft/<id>/state", or 0 for any other key. */
int64_t draft_id_of_state_key(struct span key);
/* Returns why `user` cannot add a draft or a comment, or NULL. An empty user has no fair share. */
const char *draft_explain_lack_of_room(const struct kv *kv, struct span user, struct arena *arena);
