/* links: lookups in the index of references that only core/config uses. */
#pragma once
#include "core/config/config_int.h"

/* What a config refers to, in the form of the arguments of links_for_each_referrer. The spans are
 * valid until the index changes. */
struct link_target {
    enum reference_kind kind; /* LINK_CONFIG or LINK_SECRET */
    bool exactly;             /* The reference specifies an environment. */
    struct span place, name;
};

/* Visits the configs and secrets that any config refers to. */
void links_for_each_target(const struct links *l,
                           void (*visit)(void *context, const struct link_target *target),
                           void *context);

/* Like environment_parse_parent, but reuses the result from the index `l` if the index has already
 * parsed the same record for this store key. The index may be NULL or outdated. */
struct span links_parse_parent(const struct links *l, struct span key, struct span record,
                               struct arena *arena);
/* Like environment_ancestry_after_txn, but uses links_parse_parent. Use it in loops. */
size_t environment_ancestry_after_txn_cached(const struct links *l, const struct kv *kv,
                                             const struct kv_txn *txn, struct span name,
                                             int64_t revision, struct arena *arena,
                                             struct span *out);

/* A config that all projects read has too many heirs to examine. Returns the projects' own
 * environments that refer to it themselves, once for each referrer. `l` may be NULL. */
struct environment_names links_list_own_readers(const struct links *l, struct span name,
                                                struct arena *arena);

/* Returns the index, or NULL if there is none or `callbacks` is NULL. */
static inline const struct links *links_of(const struct config_callbacks *callbacks)
{
    return callbacks ? callbacks->links : NULL;
}
