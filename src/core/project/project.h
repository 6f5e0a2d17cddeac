/* project: one record that owns a team's configs, flags, secrets and services.
 *
 * The record of the project NAME is the key "confman/project/NAME". The project owns:
 * - the configs and flags whose names start with "NAME/" or "NAME.", in every environment;
 * - the secrets of the namespace NAME, which has a folder for each environment;
 * - the services that the record lists.
 *
 * There is no second permission system. To be a member is to hold one of the project's roles, such
 * as "developer@NAME". These are ordinary roles of core/auth that store no permissions: core/auth
 * asks project_derive for them, so they always agree with the record and with the environments'
 * parents. The state machine adds and deletes the roles together with the record.
 *
 * A key of the project is the service account "NAME--KEY" with the role "ci@NAME" or
 * "app-ENVIRONMENT@NAME". If the project has a reviewed environment, the transaction that writes
 * the record also writes the guard "project:NAME".
 *
 * The state machine authorizes commands with the derived permissions, so they must not change
 * within a released cluster version. Pure and deterministic. */
#pragma once
#include "base/arena.h"
#include "core/auth/auth.h"
#include "core/env/own.h"
#include "core/kv/kv.h"

struct jdoc;
struct jsonw;

enum {
    PROJECT_NAME_MAX = 32,
    PROJECT_KEY_NAME_MAX = 26, /* so that the account's name fits ACCOUNT_NAME_MAX */
    PROJECT_ENVIRONMENTS_MAX = 16,
    PROJECT_SERVICES_MAX = 64,
    PROJECT_KEYS_MAX = 100,
    PROJECT_GROUPS_MAX = 100,
    PROJECTS_MAX = 1000,
};

#define PROJECT_GUARD_PREFIX "project:"
#define PROJECT_KEY_SEPARATOR "--"
#define PROJECT_BASE "default" /* the parent of new environments, and the default namespace */
/* Every application key reads the configs below this prefix, which Spring's applications share. */
#define PROJECT_SHARED_PREFIX "application/"

/* ---- the record (record.c) ---- */

struct project_names {
    const struct span *items;
    size_t n;
};

struct project {
    struct span name;
    struct project_names environments, review, services;
    /* The environment whose instances register in the service namespace "default". */
    struct span service_environment;
    int64_t approvals; /* that a change in a reviewed environment needs */
    /* The project has the role auditor. A record of release 0.4 lacks it until the migration, and
     * for as long as another role has that name. */
    bool has_auditor;
    /* These are described in review.h. `git_key` means nothing while `git_review` is empty. */
    struct project_names git_review;
    struct span git_key;
    bool any_emergency; /* An emergency change need not be a rollback. */
};

/* Returns why no project can have this name, or NULL. */
const char *project_name_error(struct span name);
/* Returns why the record is invalid, or NULL. */
const char *project_error(const struct project *p, struct arena *arena);
struct span project_record_key(struct span name, struct arena *arena);
struct span project_guard_key(struct span name, struct arena *arena);
/* Sets the fields of *p that the JSON object has. Returns why it cannot, or NULL. */
const char *project_parse_fields(const struct jdoc *object, struct arena *arena, struct project *p);
/* The same for a new project, in which the other fields get their defaults. */
const char *project_parse_new(struct span name, const struct jdoc *object, struct arena *arena,
                              struct project *out);
void project_write_fields(struct jsonw *w, const struct project *p);
/* Writes the fields of the stored record. */
void project_write_record(struct jsonw *w, const struct project *p);
/* Returns false if the record is invalid. *out may point into `name` and `record`. */
bool project_parse(struct span name, struct span record, struct arena *arena, struct project *out);
/* Reads a record into the arena. Returns false if there is no such project. */
bool project_load(const struct kv *kv, struct span name, struct arena *arena, struct project *out);
bool project_exists(const struct kv *kv, struct span name);
bool project_has(struct project_names list, struct span name);

/* Returns the part of a config's or flag's name before the first slash or dot, or an empty span.
 * The project of that name, if there is one, owns the config or flag. */
struct span project_name_of(struct span config);
/* Loads the project that owns this config or flag. Costs one lookup if there is none. */
bool project_of(const struct kv *kv, struct span config, struct arena *arena, struct project *out);

/* ---- environments (scope.c) ---- */

struct project_environment {
    struct span name;
    bool listed; /* If false, it is "default" or an ancestor of a listed environment. */
    /* True for the environments of the field `review`, their ancestors and descendants, and
     * "default", from which Spring's clients read in every environment. */
    bool reviewed;
    const struct own_environment *own; /* NULL for a shared one; an own one counts as listed */
};
struct project_scope {
    const struct project_environment *items; /* the record's first, in its order; own ones last */
    size_t n;
};
/* Returns the environments that the project's roles reach. */
struct project_scope project_scope(const struct kv *kv, const struct project *p,
                                   struct arena *arena);
/* Returns NULL if the project's roles do not reach the environment. */
const struct project_environment *project_scope_find(struct project_scope scope, struct span name);
/* The same as a search in project_scope, but it reads no other own environment. */
bool project_find_environment(const struct kv *kv, const struct project *p, struct span name,
                              struct arena *arena, struct project_environment *out);
/* True for the environments of the record, and for the project's own. */
bool project_has_environment(const struct kv *kv, const struct project *p, struct span name);
/* Returns the full names of those. */
struct project_names project_environment_names(const struct kv *kv, const struct project *p,
                                               struct arena *arena);
/* Returns the environment that has this folder of secrets, or an empty span. */
struct span project_folder_environment(const struct kv *kv, const struct project *p,
                                       struct span folder, struct arena *arena);
/* Returns the folder in which an environment reads the secrets that another project shares. It is
 * empty for a permanent own environment, and for a preview of one. */
struct span project_shared_folder(const struct kv *kv, struct span environment,
                                  struct arena *arena);
/* Fills `out` with the environment and its ancestors, and then "default" unless that is among
 * them. Returns their number. */
size_t project_sources(const struct kv *kv, struct span environment, struct arena *arena,
                       struct span out[ENVIRONMENT_LEVELS_MAX + 1]);
/* Returns the namespace of the environment's service instances, or an empty span if it has none. */
struct span project_service_namespace(const struct kv *kv, const struct project *p,
                                      struct span environment, struct arena *arena);
/* Returns the namespaces in which the environment looks for a service, nearest first. An own
 * environment also looks in those of its ancestors, up to the first shared one. */
struct project_names project_lookup_namespaces(const struct kv *kv, const struct project *p,
                                               struct span environment, struct arena *arena);
/* True if developers and the CI key can manage the environment and its keys. */
bool project_is_open_preview(const struct kv *kv, const struct project *p, struct span environment,
                             struct arena *arena);

/* ---- roles and keys (role.c) ---- */

/* Members get the roles up to PROJECT_OWNER. An auditor has a viewer's permissions, and from
 * PROJECT_DEVELOPER on each role has those of the one before it. */
enum project_role_kind {
    PROJECT_VIEWER,
    PROJECT_AUDITOR,
    PROJECT_DEVELOPER,
    PROJECT_APPROVER,
    PROJECT_OWNER,
    PROJECT_CI,
    PROJECT_APP,
    PROJECT_PUBLIC, /* the kind of a public key, which has no user and so holds no role */
    PROJECT_ROLE_KINDS
};
extern const char *const project_role_words[PROJECT_ROLE_KINDS]; /* "viewer", ..., "public" */

struct project_role {
    struct span project;
    enum project_role_kind kind;
    struct span environment; /* only of PROJECT_APP and PROJECT_PUBLIC */
};
/* Splits "developer@shop" or "app-prod@shop". The project need not exist. */
bool project_role_parse(struct span name, struct project_role *out);
struct span project_role_name(struct project_role role, struct arena *arena);
/* True if the name is that of a role of an existing project. Nobody can change such a role. */
bool project_owns_role(const struct kv *kv, struct span role, struct arena *arena);
/* Returns the names of all roles of the project. */
struct project_names project_roles(const struct project *p, struct arena *arena);
/* Finds the user's role in the project. Of several, it prefers the member role that allows most. */
bool project_role_of(const struct auth *auth, struct span user, struct span project,
                     struct project_role *out);
/* The same, but without the roles that the user has through a group. */
bool project_own_role_of(const struct auth *auth, struct span user, struct span project,
                         struct project_role *out);
/* True for the project's owners and auditors, who may read its part of the audit log. */
bool project_may_audit(const struct kv *kv, const struct auth *auth, struct span user,
                       struct span project, struct arena *arena);
/* Gives the project the role auditor, unless the name is taken. Returns true if it is new. */
bool project_add_auditor(struct project *p, const struct auth *auth, struct arena *arena);
/* Returns the name of the service account of one of the project's keys. */
struct span project_key_account(struct span project, struct span key, struct arena *arena);
/* Returns the project that the name of a key's account starts with, or an empty span. */
struct span project_of_key_account(struct span account);
/* True if a user of this name is a project's key when it holds the role. */
bool project_is_key_role(struct span user, const struct project_role *role);
/* True if the user is a project's key; *out then has its role. The spans are valid until users or
 * roles change. Allocates nothing, and compares only a few bytes for any other user. */
bool project_key_of(const struct auth *auth, struct span user, struct project_role *out);

/* ---- permissions (derive.c) ---- */

/* Returns the permissions of a project's role. They are empty for any other name. `kv` is the
 * store; the signature is that of auth_derive_fn. */
struct auth_permissions project_derive(const void *kv, struct span role, struct arena *arena);
/* The same for cluster version 32. */
struct auth_permissions project_derive_0_4(const void *kv, struct span role, struct arena *arena);
