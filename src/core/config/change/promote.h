/* promote: plans the changes that give one environment the effective values of another.
 *
 * The target is change_set.environment. Values are copied as they are stored, so their references
 * are resolved in the target. Secrets are never copied. */
#pragma once
#include "base/format.h"
#include "base/sort.h"
#include "core/config/config.h"

enum { PROMOTE_NAMES_MAX = 1000, PROMOTE_NOTES_MAX = 20 };

struct promoted_name {
    enum keys_prefix_id kind; /* KEYS_CONFIG or KEYS_FLAG */
    struct span name;
    bool prefix;
    bool implied; /* The request does not spell the name out, so it need not exist. */
};

struct promotion_notes {
    struct span items[PROMOTE_NOTES_MAX];
    size_t n;
};

struct promotion {
    struct arena *arena; /* The request's arena, which outlives those of the planner. */
    struct span from, project;
    struct sort_entry *names; /* of struct promoted_name, sorted so that a prefix comes first */
    size_t n_names;
    bool prune;
    struct promotion_notes warnings, missing_secrets;
};

static inline struct span promoted_key(const struct promoted_name *n, struct span environment,
                                       struct arena *arena)
{
    return ARENA_JOIN(arena, keys_prefix(n->kind), environment, SPAN("/"), n->name);
}

enum err change_set_plan_promotion(struct change_set *c, const struct kv *kv,
                                   struct arena *arena) MUST_CHECK;
