/* derive: what the files that derive a project's permissions share. */
#pragma once
#include "base/vec.h"
#include "core/keys/keys.h"
#include "core/project/project.h"

struct deriver {
    const struct kv *kv;
    const struct project *project;
    struct arena *arena;
    /* False while members of release 0.4 can apply the log, who must get the same permissions. */
    bool has_0_5;
    VEC(struct auth_permission) list;
};

void derive_allow_key(struct deriver *d, enum auth_right right, struct span key);
void derive_allow_prefix(struct deriver *d, enum auth_right right, struct span prefix);
/* Allows the project's two prefixes below `root`. */
void derive_allow_owned(struct deriver *d, enum auth_right right, struct span root);
/* Returns the reserved prefix, followed by the name and a slash. */
struct span derive_folder(struct deriver *d, enum keys_prefix_id keys, struct span name);
