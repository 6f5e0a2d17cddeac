/* auth: users, their roles, and what those may do to which keys.
 *
 * The rules are etcd's (server/auth/store.go): a user has roles, a role has permissions to read,
 * write or both, over one key or a range; what a user may do is the union of them. Whoever has the
 * role "root" may do everything. While auth is enabled the user root keeps that role. Passwords are
 * not known here, only what bcrypt made of them, as text.
 *
 * Replicated and changed by commands only. Every change but to enable raises the revision, which is
 * 1 at the start; a request whose user was proven at an older one is refused
 * (ERR_AUTH_OLD_REVISION), so nobody acts by rights that were taken.
 *
 * Users, roles, roles of a user and permissions of a role stand in the order of their bytes. What
 * a user may do is kept as two rows of disjoint ranges, made when first asked for after a change;
 * they point into the permissions.
 *
 * Pure and deterministic.
 *
 * Granting a range again replaces its permission type. etcd can keep both types if another range of
 * the role starts at the same key. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/alloc.h"
#include "base/arena.h"
#include "base/buf.h"
#include "base/err.h"
#include "base/span.h"

struct auth;

enum {
    AUTH_NAME_MAX = 1024,      /* bytes of a name of a user or role */
    AUTH_HASH_MAX = 256,       /* of what a password was made into */
    AUTH_KEY_MAX = 64 << 10,   /* of each end of a permission */
    AUTH_BYTES_MAX = 16 << 20, /* of all together, as auth_size_bytes counts */
    AUTH_COST_BYTES = 32,      /* that each user, role, grant and permission counts besides */
};

#define AUTH_ROOT SPAN("root") /* the user and the role */

/* A hash that bcrypt never produces, so no password matches it. The user can still log in by other
 * means, and can be given a password later. */
#define AUTH_NO_PASSWORD SPAN("*")

/* Numbers of the protocol (authpb.Permission.Type). */
enum auth_right { AUTH_READ, AUTH_WRITE, AUTH_READ_WRITE, AUTH_RIGHTS };

struct auth_permission {
    int32_t right; /* enum auth_right, as the wire sent it */
    /* range_end empty: key alone; "\0": from key on; else [key, range_end). */
    struct span key, range_end;
};

struct auth_permissions {
    const struct auth_permission *items;
    size_t n;
};

struct auth *auth_open(struct alloc *alloc);
void auth_close(struct auth *a);

bool auth_enabled(const struct auth *a);
uint64_t auth_revision(const struct auth *a);
size_t auth_size_bytes(const struct auth *a);

/* ---- changes ---- */

/* Nothing changes on an error. Any that adds: ERR_AUTH_LIMIT, a bound above is passed. */

/* ERR_AUTH_ROOT_USER, ERR_AUTH_ROOT_ROLE: root is missing, or lacks its role. Quiet when it is. */
enum err auth_enable(struct auth *a) MUST_CHECK;
void auth_disable(struct auth *a); /* quiet when it is */

/* no_password: may only come with a certificate; hash is then left out. ERR_USER_EMPTY,
 * ERR_USER_EXISTS. */
enum err auth_user_add(struct auth *a, struct span user, struct span hash,
                       bool no_password) MUST_CHECK;
/* ERR_AUTH_MGMT: root while enabled; ERR_USER_NOT_FOUND. */
enum err auth_user_delete(struct auth *a, struct span user) MUST_CHECK;
/* ERR_USER_NOT_FOUND. */
enum err auth_user_password(struct auth *a, struct span user, struct span hash) MUST_CHECK;
/* The role root need not be there. Quiet when the user has it. ERR_USER_NOT_FOUND,
 * ERR_ROLE_NOT_FOUND. */
enum err auth_user_grant(struct auth *a, struct span user, struct span role) MUST_CHECK;
/* ERR_AUTH_MGMT: root's while enabled; ERR_USER_NOT_FOUND, ERR_ROLE_NOT_GRANTED. */
enum err auth_user_revoke(struct auth *a, struct span user, struct span role) MUST_CHECK;

/* ERR_ROLE_EMPTY, ERR_ROLE_EXISTS. */
enum err auth_role_add(struct auth *a, struct span role) MUST_CHECK;
/* All who have it lose it. ERR_AUTH_MGMT: root while enabled; ERR_ROLE_NOT_FOUND. */
enum err auth_role_delete(struct auth *a, struct span role) MUST_CHECK;
/* p NULL: the request had none: ERR_PERMISSION_NOT_GIVEN. The same range again: the new right takes
 * the place of the old one. ERR_AUTH_MGMT: no such right or range; ERR_ROLE_NOT_FOUND. */
enum err auth_role_grant(struct auth *a, struct span role,
                         const struct auth_permission *p) MUST_CHECK;
/* ERR_ROLE_NOT_FOUND, ERR_PERMISSION_NOT_GRANTED: not exactly this range. */
enum err auth_role_revoke(struct auth *a, struct span role, struct span key,
                          struct span range_end) MUST_CHECK;

/* ---- derived roles ---- */

/* Returns the permissions that a role has in place of its stored ones, or none. */
typedef struct auth_permissions auth_derive_fn(const void *source, struct span role,
                                               struct arena *arena);
/* Sets where derived permissions come from. They are asked for when needed,
 * and are neither saved, exported nor counted. */
void auth_set_source(struct auth *a, auth_derive_fn *derive, const void *source);
/* From now on, a grant on configs reads only the schemas that concern those configs. */
void auth_narrow_schemas(struct auth *a);
/* Must be called when derived permissions may have changed. It raises the revision. */
void auth_source_changed(struct auth *a);

/* ---- groups (groups.c) ---- */

/* A group of single sign-on is a user that nobody logs in as, such as "group:oidc:dev". Its members
 * hold a role of the same name, and with it all roles of that user. Groups do not nest. They take
 * effect once auth_set_source has been called, which is at cluster version 32. */
#define AUTH_GROUP_PREFIX "group:"
bool auth_is_group(struct span name);
/* True for "oidc:NAME" and "oidc-ISSUER:NAME", the users that single sign-on creates. */
bool auth_is_sso_user(struct span name);
/* Returns a number that rises when a group changes; 0 if there has been none. Valid only on this
 * member. */
uint64_t auth_group_changes(const struct auth *a);

/* ---- looking ---- */

/* Spans are valid until the next change, arrays as long as the arena. */
struct auth_names {
    struct span *items;
    size_t n;
};

void auth_users(const struct auth *a, struct arena *arena, struct auth_names *out);
void auth_roles(const struct auth *a, struct arena *arena, struct auth_names *out);
/* Lists the user's own roles, without those of its groups. ERR_USER_NOT_FOUND. */
enum err auth_user_roles(const struct auth *a, struct span user, struct arena *arena,
                         struct auth_names *out) MUST_CHECK;
/* Of root: everything, whatever it was granted. ERR_ROLE_NOT_FOUND. */
enum err auth_role_permissions(const struct auth *a, struct span role, struct arena *arena,
                               struct auth_permissions *out) MUST_CHECK;
bool auth_has_own_role(const struct auth *a, struct span user, struct span role);
/* The next two include the roles of the user's groups. The list is empty for an unknown user. */
bool auth_has_role(const struct auth *a, struct span user, struct span role);
struct auth_names auth_roles_of(const struct auth *a, struct span user);
bool auth_role_exists(const struct auth *a, struct span role);
/* A nonzero hash that changes when the user's roles or their permissions do. Valid only on this
 * member. */
uint64_t auth_permissions_stamp(const struct auth *a, struct span user);
/* An address that is only compared: the same for the same user while the revision is the same. */
const void *auth_who(const struct auth *a, struct span user); /* NULL: not there */
/* What its password is compared with; false: there is no such user. */
bool auth_user_secret(const struct auth *a, struct span user, struct span *hash, bool *no_password);
/* Returns a number that changes with the user's password. An AUTHENTICATE command can carry it
 * instead of an auth revision, so its top bit is set and its computation must never change. */
uint64_t auth_password_fingerprint(const struct auth *a, struct span user);

/* ---- asking, while auth is enabled: a bug otherwise ---- */

/* Whether user, proven at that revision (0: nobody was proven), may read or write all of the range.
 * ERR_USER_EMPTY, ERR_AUTH_OLD_REVISION, ERR_PERMISSION_DENIED: in this order. right: READ or
 * WRITE. */
enum err auth_may(const struct auth *a, struct span user, uint64_t revision, enum auth_right right,
                  struct span key, struct span range_end) MUST_CHECK;
/* Finds the first part of a range that the permissions of the user's roles allow it to read.
 * Returns false if there is none. The role root is not considered. */
bool auth_first_readable(const struct auth *a, struct span user, struct span key,
                         struct span range_end, struct arena *arena, struct auth_permission *out);
/* Whether user, proven at any revision, has the role root. ERR_USER_EMPTY, ERR_USER_NOT_FOUND,
 * ERR_PERMISSION_DENIED. */
enum err auth_admin(const struct auth *a, struct span user, uint64_t revision) MUST_CHECK;
/* True if one of the user's roles has a write permission that starts below the prefix. */
bool auth_may_write_below(const struct auth *a, struct span user, struct span prefix);
/* Whether user, proven at any revision, is one. ERR_USER_EMPTY, ERR_PERMISSION_DENIED. */
enum err auth_login(const struct auth *a, struct span user, uint64_t revision) MUST_CHECK;

/* ---- goals: the desired state of a user, a role, or both ---- */

enum { AUTH_GOAL_ITEMS_MAX = 256 }; /* of each list in a goal */

/* If user is not empty, that user exists and has `roles`, but none of `roles_taken` and, if exact,
 * no other role. If role is not empty, the same holds for its `permissions` and the ranges in
 * `taken`. Unless exact, a permission adds to the right that the role has on the same range.
 * `permissions` lists each range once. A range that is also in `taken` is never added or widened:
 * the role keeps at most the listed right on it. */
struct auth_goal {
    struct span user, role;
    const struct span *roles, *roles_taken;
    size_t n_roles, n_roles_taken;
    const struct auth_permission *permissions, *taken;
    size_t n_permissions, n_taken;
    bool exact;
    bool deletes_user; /* the user does not exist, instead */
    /* The preconditions. If one is set and does not hold, the goal is refused. */
    bool user_must_exist;      /* ERR_USER_NOT_FOUND */
    uint64_t role_fingerprint; /* ERR_PRECONDITION; see auth_role_fingerprint */
};

/* Returns a nonzero hash of the role's permissions, or 0 if there is no such role. Commands carry
 * it, so its computation must never change. */
uint64_t auth_role_fingerprint(const struct auth *a, struct span role);

enum auth_change_type {
    AUTH_CHANGE_USER_ADD, /* with AUTH_NO_PASSWORD */
    AUTH_CHANGE_USER_DELETE,
    AUTH_CHANGE_USER_GRANT,
    AUTH_CHANGE_USER_REVOKE,
    AUTH_CHANGE_ROLE_ADD,
    AUTH_CHANGE_ROLE_GRANT,
    AUTH_CHANGE_ROLE_REVOKE,
};

/* Spans point into the goal or the arena. */
struct auth_change {
    enum auth_change_type type;
    struct span user, role;
    struct auth_permission permission;
};
struct auth_changes {
    const struct auth_change *items;
    size_t n;
};

/* Lists the changes that lead to the goal: the role's before the user's, and revocations before
 * grants. If one of them would fail, returns its error and an empty list. Taking permissions from a
 * missing role is ERR_ROLE_NOT_FOUND. */
enum err auth_goal_plan(const struct auth *a, const struct auth_goal *goal, struct arena *arena,
                        struct auth_changes *out) MUST_CHECK;
/* Applies changes that were planned from the current state, which cannot fail. */
void auth_apply_changes(struct auth *a, struct auth_changes changes);

/* ---- copies between regions ---- */

/* Appends the whole user or role, as a checkpoint has it; nothing if there is none. */
void auth_user_export(const struct auth *a, struct span user, struct buf *out);
void auth_role_export(const struct auth *a, struct span role, struct buf *out);
/* Replaces it by what was exported, as far as limits allow. Roles that do not exist are not
 * granted, and root keeps its rights while auth is enabled. True: its logins must end. */
bool auth_user_import(struct auth *a, struct span user, struct span all);
bool auth_role_import(struct auth *a, struct span role, struct span all); /* true: it is new */

/* ---- checkpoint: docs/internals/formats/disk.md ---- */

void auth_save(const struct auth *a, struct buf *out);
/* Into an empty one. ERR_CORRUPT: auth_save did not write it; then only auth_close may follow. */
enum err auth_load(struct auth *a, struct span *records) MUST_CHECK;
