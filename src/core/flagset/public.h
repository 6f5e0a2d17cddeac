/* public: the flags whose metadata has "public": true, which a public key may evaluate. */
#pragma once
#include "core/flagset/flagset.h"
#include "wire/jdoc/jdoc.h"

#define FLAG_PUBLIC "public"

struct flagset_public {
    const struct span *names; /* sorted */
    size_t n;
    /* A hash of their definitions, and of the prerequisites and segments that these need. A
     * change of any other flag leaves it the same. */
    uint64_t fingerprint;
    const uint64_t *needs; /* identifies these prerequisites and segments */
    size_t n_needs;
    bool timed; /* A result may change with time alone. */
};

bool flagset_is_public(struct span definition, struct arena *arena);
/* Returns a warning if only one of the two definitions is public, or NULL. */
const char *flagset_public_warning(struct span before, struct span after, struct arena *arena);
/* Lists the public flags, as they are served, whose names begin with the prefix. */
struct flagset_public flagset_list_public(struct flagset *s, struct span prefix,
                                          struct arena *arena);
/* False if the changes since the list was made, in that epoch, cannot have altered it. */
bool flagset_public_may_be_outdated(const struct flagset_public *p, struct span prefix,
                                    const struct flagsets *f, uint64_t epoch);
bool flagset_public_has(const struct flagset_public *p, struct span name);
