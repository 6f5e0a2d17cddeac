/* segments: tells segments from flags, finds them in an environment, and imports them. */
#pragma once
#include "core/config/config.h"
#include "core/flag/flag.h"

/* What a store key holds. `kind` is "config", "flag" or "segment". For any other key it is "key",
 * the environment is empty, and the name is the whole key. */
struct change_subject {
    const char *kind;
    struct span environment, name;
};
struct change_subject change_subject_of(struct span key);

/* A segment as one environment sees it. */
struct effective_segment {
    const struct kv_version *version; /* of the key that holds it; NULL if there is no segment */
    bool shared;
    const struct fval *condition; /* NULL if there is none, or it is damaged */
};

/* The segments that one environment has or inherits. It is valid until the store changes. */
struct segment_scope {
    const struct kv *kv;
    struct arena *arena;
    size_t n_levels;
    struct span chain[ENVIRONMENT_LEVELS_MAX];
    const struct kv_version *stored[ENVIRONMENT_LEVELS_MAX]; /* of the shared segments */
    const struct fval *shared[ENVIRONMENT_LEVELS_MAX];
};

void segment_scope_open(struct segment_scope *s, const struct kv *kv, struct span environment,
                        struct arena *arena);
struct effective_segment segment_scope_find(const struct segment_scope *s, struct span name);

struct span import_pointer_of(const struct jdoc *v, struct arena *arena);
/* Adds changes of only the segments that the "$evaluators" of an imported file name. Adds an error
 * for each one that would change a flag outside the file, unless the import is forced. */
enum err import_plan_segments(struct change_set *c, const struct kv *kv, struct span shared_key,
                              struct arena *arena) MUST_CHECK;
