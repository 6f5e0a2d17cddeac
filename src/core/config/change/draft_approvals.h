/* draft_approvals: decides whose approval counts, for a draft and for a rollout's wave.
 *
 * An approval needs a second person. So it must not come from an author, and whoever has seen the
 * key of a service account is an author of what that account proposes. It also belongs to the user
 * who gave it, and not to the name: it ends for good when that user is deleted or disabled. */
#pragma once
#include "core/config/config.h"

struct rollout;

/* Returns the caller's name, which is empty without authentication. */
struct span draft_caller(const struct config_callbacks *callbacks);
/* True if the user has been deleted or disabled since `act` was written. */
bool draft_user_has_ended_since(const struct config_callbacks *callbacks, const struct kv *kv,
                                struct span user, const struct kv_version *act);
/* Returns DRAFT_FAILED for a schedule whose user has ended. The stored state follows when it is
 * due. */
enum draft_state draft_effective_state(const struct config_callbacks *callbacks,
                                       const struct kv *kv, const struct draft *d);
#define DRAFT_SCHEDULER_ENDED "the user who scheduled it has been deleted or disabled since"

/* Returns the users who had seen a key of one of the draft's authors. */
struct auth_names draft_key_holders(const struct config_callbacks *callbacks, const struct kv *kv,
                                    const struct draft *d, struct arena *arena);
/* Adds the users who have seen one of the present keys of `user`. */
void draft_add_key_holders(const struct change_set *c, const struct kv *kv, struct span user,
                           struct arena *arena, struct auth_names *out);

/* Like draft_required_approvals, but analyzes a loaded draft's changes only once. */
struct draft_required_approvals draft_needed_approvals(const struct change_set *c,
                                                       const struct kv *kv, const struct draft *d);
/* Returns why an approval by the caller would not count, or NULL. The caller must be a reviewer,
 * and `c` must hold the draft's changes. */
const char *draft_why_caller_cannot_approve(const struct change_set *c, const struct kv *kv,
                                            const struct draft *d, struct arena *arena);
/* Like draft_collect_approvals, but sets why[i] to the reason for which event i does not count if
 * it is an approval, and otherwise to NULL. */
size_t draft_judge_approvals(const struct change_set *c, const struct kv *kv, const struct draft *d,
                             bool include_author, const struct draft_event **out, const char **why,
                             struct arena *arena);

/* Each guard counts its own approvals. One approval counts for every guard whose values its user
 * may approve. */
struct draft_tally {
    /* The total to show, which exceeds the given approvals exactly as long as one is missing. It
     * assumes that different projects have different approvers. */
    int64_t needed;
    bool has_several; /* More than one guard requires approvals. */
    struct draft_missing {
        struct span project, guard; /* The project is empty for a guard that is not a project's. */
        bool visible;               /* The caller may see the guard's name. */
        int64_t count;
        struct draft_missing *next;
    } * missing;
};
/* `given` are the n approvals that draft_collect_approvals has found. */
struct draft_tally draft_tally_approvals(const struct change_set *c, const struct kv *kv,
                                         const struct draft *d,
                                         const struct draft_event *const *given, size_t n,
                                         struct arena *arena);
/* Returns words such as "1 from an approver or owner of project shop". */
const char *draft_describe_missing(const struct draft_missing *m, struct arena *arena);
/* Returns "it has 1 of 2 approvals, and lacks ...". */
const char *draft_describe_tally(const struct draft_tally *tally, size_t given,
                                 struct arena *arena);
/* Returns the projects whose approval the draft needs. It analyzes no very large draft. */
struct span *draft_list_reviewing_projects(const struct change_set *set, const struct kv *kv,
                                           const struct draft *d, struct arena *arena, size_t *n);
/* True if the draft changes something outside the project that its reviewed values refer to. */
bool draft_needs_review_of_project(const struct change_set *set, const struct kv *kv,
                                   const struct draft *d, struct span project, struct arena *arena);

/* True if the user had seen a key of the service account that started the rollout. `recorded` are
 * the holders in its plan. */
bool draft_user_holds_key_of_rollout(const struct config_callbacks *callbacks, const struct kv *kv,
                                     const struct rollout *r, struct auth_names recorded,
                                     struct span user, struct arena *arena);
/* True if the user's approval in the rollout's stored state has ended. Each step of a rollout drops
 * such approvals, so only what happened after the last one matters. */
bool draft_wave_approval_has_ended(const struct config_callbacks *callbacks, const struct kv *kv,
                                   const struct rollout *r, struct span user, struct arena *arena);
