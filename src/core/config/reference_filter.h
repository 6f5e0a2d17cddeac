/* reference_filter: rules out the configs that cannot depend on some changed configs or secrets,
 * so that a search for affected subscribers does not resolve every config of every subscriber.
 *
 * The filter follows the reference index backwards, by name and regardless of environments. It has
 * false positives but no false negatives, so the caller must still resolve the configs that pass.
 * Until it is built, everything passes. The store must not change while a filter is open. */
#pragma once
#include "base/map.h"
#include "base/vec.h"
#include "core/config/config.h"

struct reference_filter {
    const struct links *links;
    const struct kv *kv;
    /* Set by the caller: secrets that were written after this revision count as changed. If it is
     * 0, secrets are ignored. */
    int64_t secrets_since;
    /* The number of references resolved so far. The caller increments it, and
     * reference_filter_should_build uses it to decide when the filter is worth building. */
    size_t references;
    bool built;
    VEC(struct span) secrets; /* The store keys of the changed secrets that configs refer to. */

    struct arena arena;
    struct map names; /* struct filter_name, by the hash of a config's name */
    VEC(struct filter_name *) queue;
    /* The store keys of three kinds of config:
     * - configs that are changed
     * - configs that refer to a changed secret
     * - configs that may depend on a change through a reference that names an environment
     *
     * An environment that neither has nor inherits any of these configs cannot be affected. The
     * reason is that every chain of references from an environment to a change passes through a
     * listed config that the environment has or inherits. */
    VEC(struct span) origins;
};

void reference_filter_open(struct reference_filter *f, const struct links *links,
                           const struct kv *kv, struct alloc *alloc);
void reference_filter_close(struct reference_filter *f);

/* True if the filter is not built, and the search has already cost more than building it would. */
bool reference_filter_should_build(const struct reference_filter *f);
/* Marks a config as changed, whether or not it exists. The store key must outlive the filter. */
void reference_filter_add_config(struct reference_filter *f, struct span key);
/* Adds the references in the new values of these rollouts to the filter. The reference index does
 * not contain them. */
void reference_filter_add_rollouts(struct reference_filter *f, const struct rollout_view *view);
/* Builds the filter, unless it is built already. Nothing can be added afterwards. */
void reference_filter_build(struct reference_filter *f);

/* True if the config with this store key may depend on one of the changed configs or secrets. False
 * means that it certainly does not. */
bool reference_filter_may_match_config(const struct reference_filter *f, struct span key);
/* Like reference_filter_may_match_config, but for all configs that a reader in the
 * environment levels[0] gets from the environments in `levels`. False means that none of them
 * depends on a change; true means that some might.
 *
 * `n_configs` is the number of configs that the caller would otherwise check one by one. If that
 * would be cheaper, this function skips its own check and returns true. */
bool reference_filter_may_match(const struct reference_filter *f, const struct span *levels,
                                size_t n_levels, size_t n_configs);
