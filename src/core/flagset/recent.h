/* recent: the latest changes of all flag sets, by which a holder of derived data can tell whether
 * it is affected. */
#pragma once
#include "core/flagset/flagset.h"

struct flagset_change {
    struct span environment; /* empty if anything may have changed, or the change is forgotten */
    struct span name;        /* of a flag or a segment; empty for all of the environment */
    bool is_segment;
};

/* Returns the change that ended an earlier flagsets_epoch. It is valid until the next change. */
struct flagset_change flagsets_change_after(const struct flagsets *f, uint64_t epoch);
