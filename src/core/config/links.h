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
/* Returns the number of index entries that links_for_each_target examines. */
size_t links_count_targets(const struct links *l);
