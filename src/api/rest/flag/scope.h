/* scope: the flags that a request for all flags covers.
 *
 * The members and keys of a project may read only some flags of an environment. Their requests for
 * all flags cover those, and their streams report no others. */
#pragma once
#include "core/auth/auth.h"
#include "core/flagset/part.h"

struct flag_reader {
    const struct auth *auth;
    const struct kv *kv;
    struct span user;
    const struct span *levels; /* the environment and its ancestors, nearest first */
    size_t n_levels;
};

/* Returns a hash of the ranges of flags that the user may read. Returns 0 if its requests are not
 * narrowed: it may read all flags of the environment, or none, or not the shared rules, or has no
 * role of a project. */
uint64_t flag_scope_id(const struct flag_reader *r, struct arena *arena);
/* True if the user may read this key of a flag or of shared rules. */
bool flag_scope_has_key(const struct flag_reader *r, struct span key);
/* Lists the flags whose effective definition the user may read, and leaves out->id 0. The names are
 * valid until the store changes. Returns false if there are more than FLAGSET_FLAGS_MAX. */
bool flag_scope_list(const struct flag_reader *r, struct arena *arena, struct flagset_part *out);
/* Returns the part that flag_scope_list would, but with only those flags that are among `names`.
 * `r` is NULL for a user who may read all. */
struct flagset_part flag_scope_select(const struct flag_reader *r, struct flagset *set,
                                      const struct span *names, size_t n, struct arena *arena);
