/* own: the environments that a project adds for itself.
 *
 * The full name of one is "PROJECT.NAME", so that those of two projects never meet. Its configs and
 * flags are stored under that name, as in any environment. Its record is the key
 * "confman/env-own/PROJECT.NAME", apart from those of the shared environments, so that a write
 * examines only those of its own project. The parent never changes. Pure. */
#pragma once
#include "core/env/env.h"

enum {
    OWN_ENVIRONMENT_NAME_MAX = 26, /* of the short name, which also names a key */
    OWN_ENVIRONMENTS_MAX = 100,    /* in one project */
    OWN_ENVIRONMENT_TTL_MAX_DAYS = 90,
};

struct own_environment {
    struct span name, project, short_name;
    struct span parent; /* a full name */
    struct span created_by;
    int64_t expires_ms; /* since 1970; 0 for never */
    bool personal;
};
struct own_environments {
    struct own_environment *items;
    size_t n;
};

/* A short-lived or personal environment uses its parent's secrets, and is open to developers. */
static inline bool own_environment_is_preview(const struct own_environment *e)
{
    return e->personal || e->expires_ms;
}

struct span own_environment_name(struct span project, struct span short_name, struct arena *arena);
struct span own_environment_key(struct span name, struct arena *arena);
/* Returns the prefix of the keys of all the project's records. */
struct span own_environments_prefix(struct span project, struct arena *arena);
struct span own_environment_encode(const struct own_environment *e, struct arena *arena);

/* Returns the parent, or an empty span if the name is not that of an own environment. The span
 * points into the store. A name without a dot costs no lookup. */
struct span own_environment_parent(const struct kv *kv, struct span name);
static inline bool own_environment_exists(const struct kv *kv, struct span name)
{
    return own_environment_parent(kv, name).len > 0;
}
/* Returns own_environment.expires_ms, without the JSON parser. */
int64_t own_environment_expiry_ms(const struct kv_version *record);
/* These copy into the arena, and return false if there is no valid record. */
bool own_environment_parse(const struct kv_version *record, struct arena *arena,
                           struct own_environment *out);
bool own_environment_load(const struct kv *kv, struct span name, struct arena *arena,
                          struct own_environment *out);
/* Returns none for an empty project name. */
struct own_environments own_environments_list(const struct kv *kv, struct span project,
                                              struct arena *arena);
/* Returns the full name if `name` is the short name of one of the project's own environments, or is
 * "personal" and `user` has one. Returns any other name as it is. */
struct span own_environment_resolve(const struct kv *kv, struct span project, struct span user,
                                    struct span name, struct arena *arena);
/* Returns the short name of one of the project's own environments, and any other name as it is. */
struct span own_environment_shorten(const struct kv *kv, struct span project, struct span name);
