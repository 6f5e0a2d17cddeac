/* auth_int: what the files of core/auth share. */
#pragma once
#include "base/tree.h"
#include "base/vec.h"
#include "core/auth/auth.h"

/* Where a range ends: before a key, right behind one (a single key's), or nowhere. */
enum range_end { END_BEFORE, END_BEHIND, END_NEVER };

struct range {
    struct span begin, end; /* end empty with END_NEVER */
    enum range_end kind;
};

struct ranges {
    VEC(struct range) list; /* disjoint, not touching, in order */
    bool made;              /* else list is stale; it is made when that right is asked for */
};

struct user {
    struct tree_node node; /* first, so that it converts by a cast; in struct role too */
    struct span name, hash;
    bool no_password;
    VEC(struct span) roles;
    VEC(struct span) joined;  /* its own roles and its groups'; see auth_all_roles */
    uint64_t joined_at;       /* the auth's group_changes when they were joined; 0: never */
    uint64_t ranges_revision; /* that what follows was made at; 0: never */
    struct ranges may[AUTH_READ_WRITE]; /* READ, WRITE */
    struct arena schemas;               /* keys that may[AUTH_READ] has, and no role stores */
};

struct role {
    struct tree_node node;
    struct span name;
    VEC(struct auth_permission) permissions;
    uint64_t revision; /* of the last change of its permissions */
    /* The derived permissions and their keys, in one allocation. */
    struct auth_permission *derived;
    size_t n_derived, derived_bytes;
    uint64_t derived_at; /* the auth's source_changes when they were asked for */
};

struct auth {
    struct alloc *alloc;
    bool enabled, narrows_schemas;
    uint64_t revision;
    struct tree users, roles; /* by name */
    size_t n_users, n_roles, size_bytes;
    auth_derive_fn *derive;
    const void *source;
    uint64_t source_changes, group_changes;
};

struct user *auth_find_user(const struct auth *a, struct span name);
struct role *auth_find_role(const struct auth *a, struct span name);
/* Like auth_find_role, but first brings the role's derived permissions up to date. */
struct role *auth_current_role(const struct auth *a, struct span name);
/* Returns the permissions in effect for a role from auth_current_role, which may be NULL. */
struct auth_permissions auth_effective(const struct role *r);
/* Returns the user's own roles and those of its groups, sorted. If they have changed, it marks the
 * user's ranges as stale. */
struct auth_names auth_all_roles(const struct auth *a, struct user *u);
void auth_roles_changed(struct auth *a, struct user *u); /* Also call it before u is deleted. */
bool auth_range_valid(struct span key, struct span range_end);

/* Whether the user may, by its roles as they are now. */
bool auth_ranges_allow(const struct auth *a, struct user *u, enum auth_right right, struct span key,
                       struct span range_end);
void auth_ranges_close(const struct auth *a, struct user *u);
