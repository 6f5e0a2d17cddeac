/* directory_int: the objects, changes and steps that the files of this folder share. */
#pragma once
#include "base/format.h"
#include "base/vec.h"
#include "cli/client.h"
#include "cli/directory/directory.h"
#include "cli/message.h"
#include "cli/output.h"
#include "wire/jdoc/jdoc.h"

#define DIRECTORY_MANIFEST "confman"
#define DIRECTORY_CONFIG_KEYS "confman/config/"

enum {
    DIRECTORY_ERRORS_MAX = 20, /* most errors that are printed */
    DIRECTORY_DEPTH_MAX = 16,  /* deepest nesting of folders */
};

/* ---- objects ---- */

struct source_file {
    const char *path;
    struct span text;
};

struct managed_object {
    const struct object_kind *kind;
    struct span name;  /* ENVIRONMENT/KEY for a config or flag */
    struct span value; /* JSON in a normal form, so that equal values have equal texts */
    /* The object's version. It is 0 until directory_fetch_object_version is called, and always 0
     * for a kind of object that has no versions. */
    int64_t version;
    int64_t revision;
    const struct source_file *file; /* NULL if the object was read from the cluster */
    const struct jdoc *node;        /* the object's parsed value in its source file */
    struct planned_change *change;  /* NULL if the directory and the cluster agree */
    struct schema *compiled; /* for a schema: its compiled form, built on first use */
};

/* A list of objects. Before any lookup it must be sorted with directory_objects_sort, by kind and
 * then by name. */
struct directory_objects {
    struct managed_object *items;
    size_t n, cap;
};

/* A validation error. Its JSON Pointer is relative to the object's value. */
struct directory_error {
    const char *message;
    struct span pointer;
};

struct directory_command;

/* Selects the object with this name, or all whose names start with it. */
struct object_selector {
    const struct object_kind *kind;
    struct span name;
    bool is_prefix;
};

enum kind_scope {
    SCOPE_CLUSTER,
    SCOPE_IN_ENVIRONMENT,  /* many objects per environment, named ENVIRONMENT/KEY */
    SCOPE_PER_ENVIRONMENT, /* one object per environment, named after it */
};

struct object_kind {
    const char *section; /* the field of a YAML file that holds objects of this kind */
    const char *noun;
    enum kind_scope scope;
    /* The phases of an apply in which objects of this kind are written and deleted. A lower phase
     * runs first. */
    int set_phase, delete_phase;
    /* The kind's name in /v1/txn; NULL if each object needs its own request. */
    const char *txn_kind;
    const char *path; /* the REST path for writing one object, without the object's name */
    const char *dry_run_prefix; /* the path prefix for a dry run; NULL if the route has none */
    /* If set, the JSON field of the request body that holds the value in base64. */
    const char *body_field;
    /* The prefix of the store keys that hold objects of this kind, such as "confman/flag/". */
    const char *stored;
    const char *suffix;    /* of those keys, or NULL */
    const char *permanent; /* the name of an object that cannot be deleted */
    bool versioned;        /* a write can be made conditional on the object's version */
    bool rolls_out;
    bool has_settings; /* the value's fields are protections, which an omission must not end */
    /* Appends all selected objects from the cluster. Fails instead of returning a partial list. */
    int (*read)(struct directory_command *r, struct object_selector s,
                struct directory_objects *out);
    /* Converts a value from a file to its normal form, or sets *defect. If this pointer is NULL,
     * values are used unchanged. */
    struct span (*normalize)(const struct jdoc *value, struct arena *arena,
                             struct directory_error *defect);
    void (*check)(const struct managed_object *x, struct arena *arena,
                  struct directory_error *defect);
};

enum {
    KIND_ENVIRONMENT,
    KIND_CONFIG,
    KIND_FLAG,
    KIND_SEGMENT,
    KIND_SHARED_RULES,
    KIND_SCHEMA,
    KIND_GUARD,
    KIND_ROLE,
    KIND_POLICY,
    KIND_PREFIX_QUOTA,
    KIND_USER_QUOTA,
    KIND_PROJECT,
    KIND_MEMBER,
    KIND_COUNT
};
extern const struct object_kind directory_kinds[KIND_COUNT];
#define KIND(name) (&directory_kinds[KIND_##name])
/* Returns the store key of an object whose kind has `stored`. */
struct span directory_stored_key(const struct object_kind *kind, struct span name,
                                 struct arena *arena);
#define KIND_SECTIONS                                                                              \
    "environments, configs, flags, segments, shared_rules, schemas, guards, roles, policies, "     \
    "prefix_quotas, user_quotas, projects and members"

/* ---- plans ---- */

/* An environment that a change affects, and optionally one guard that applies there. */
struct reach {
    struct span environment, guard;
    /* `hidden` is true if the caller is not allowed to see the guard's name. */
    bool guarded, hidden, rollout;
    int64_t approvals;
};
struct reaches {
    struct reach *items;
    size_t n, cap;
};

struct planned_change {
    const struct object_kind *kind;
    struct span name;
    /* `before` is NULL for a creation, `after` for a deletion */
    struct managed_object *before, *after;
    size_t lookups;     /* number of keys that the server reads to resolve the value's references */
    int phase;          /* the changes are applied by ascending phase */
    bool needs_earlier; /* the new value may be valid only after another change is applied */
    /* True if the validity of some config or flag may depend on both this change and another change
     * in the plan. */
    bool entangled;
    /* State for ordering the changes (order.c): */
    struct watch *watches;
    size_t failed_in_pass;
    bool simulated, ordered;
    bool joins_previous; /* must be in the same transaction as the previous change */

    struct reaches reaches;
    bool written;
    int64_t written_version;
};

/* One request of an apply: a transaction, or the write of one object that /v1/txn does not
 * support. */
struct plan_step {
    struct planned_change **changes;
    size_t n;
};

/* An object that an active rollout is changing. Its stored value is still the old one. */
struct object_in_rollout {
    const struct object_kind *kind;
    struct span name;
    int64_t rollout;
    /* The plan has no change for this object, because its stored value already matches the
     * directory. */
    bool unplanned;
};

struct directory_command {
    struct options options; /* a copy of the command's options, with `quiet` set */
    /* True if the user gave --consistency serializable. That level is removed from `options`, so
     * that it is not sent to the server. */
    bool serializable;
    struct arena *arena;
    struct arena scratch; /* temporary memory for one response or one validation */
    size_t errors;
    VEC(const char *) warnings;
    /* The text printed on standard error to explain why the plan was refused. */
    struct span messages;

    struct span name, first_owned; /* of the manifest; the latter is never "*" */
    int64_t checked_ms;            /* the server's time at the check for conflicts */
    uint32_t origin;               /* identifies the export that the directory began with, or 0 */
    bool is_old_cluster;           /* It records no directories, and has only small drafts. */
    bool needs_force;              /* The plan overrides someone's change. */
    bool has_way;                  /* The server's refusal has named the option that works. */
    bool is_joined;                /* The only step is a draft that has schemas. */

    struct directory_objects desired, current;
    struct directory_objects owned_names, owned_prefixes;
    /* All environments of the cluster. They are loaded only if they are needed to resolve
     * references, and only if the caller is allowed to list them all. */
    struct directory_objects environments;
    bool knows_environments;
    /* Objects outside the directory that its objects refer to. One that does not exist has an empty
     * value, and one that could not be read has the revision -1. */
    struct directory_objects others;
    struct directory_objects
        schemas; /* All of the cluster's schemas; read only if the apply has several steps. */
    /* The objects that an active rollout is changing, if the directory owns or defines them. */
    VEC(struct object_in_rollout) rolling;
    /* The path of an empty file, field or folder in the directory, or NULL if there is none. If it
     * is set, a plan with deletions is refused, because the content may have been removed by
     * accident. */
    const char *empty_path;

    /* The cluster's projects. If `sees_own_projects` is set, the caller is not root, and the list
     * has only those in which it has a role. */
    struct directory_objects projects;
    bool sees_own_projects;
    struct span user;                /* the caller's name */
    struct span project;             /* the project that the directory is confined to, if any */
    struct directory_objects bounds; /* the prefixes that this project owns */

    struct client *client;
    int http_status;
    struct span error_code; /* the error code of the last REST request, if it was refused */
    bool uncertain; /* the last request was a write that may take effect although it failed */

    const struct jdoc *saved_plan; /* the file given to apply --plan, or NULL */
    struct span change_log, cluster_id;
    VEC(struct planned_change *) changes;
    VEC(struct plan_step) steps;
    /* True if the plan's transactions must not be split, for example because the user was told that
     * the plan is atomic. */
    bool keeps_steps;
    const char *disorder; /* error message if no valid order of the steps was found, or NULL */
    struct reaches reaches;
    const char *advice; /* what the user must do to satisfy the guards, or NULL */
    size_t unchecked;   /* changes that the server can check only when they are applied */
    VEC(struct span) undo_refusals; /* the error codes that the undo has printed */
    bool forbidden;                 /* the caller lacks the permission for a dry run */
};

/* ---- object.c ---- */

void directory_init_command_state(struct directory_command *r, const struct options *o,
                                  struct arena *arena);
void directory_free_command_state(struct directory_command *r);
void directory_objects_add(struct directory_objects *list, struct managed_object object);
void directory_objects_sort(struct directory_objects *list);
int directory_object_compare(const struct managed_object *a, const struct managed_object *b);
struct managed_object *directory_objects_find(const struct directory_objects *list,
                                              const struct object_kind *kind, struct span name);
/* Marks a name or prefix as managed by the directory. */
void directory_mark_managed(struct directory_command *r, struct object_selector s);
void directory_dedup_managed(struct directory_command *r);
bool directory_manages_object(const struct directory_command *r, const struct object_kind *kind,
                              struct span name);
/* No name in the sorted list may be a prefix of another. */
bool directory_has_prefix_of(const struct directory_objects *prefixes,
                             const struct object_kind *kind, struct span name);
bool directory_selects(struct object_selector s, struct span name);
/* Splits ENVIRONMENT/KEY, and returns KEY. For a kind without environments, returns the whole name
 * and leaves *environment empty. */
struct span directory_split_env_and_name(const struct object_kind *kind, struct span name,
                                         struct span *environment);
/* Returns a text such as "config prod/app/timeout", with an unusual name in quotes. */
const char *directory_object_label(const struct object_kind *kind, struct span name,
                                   struct arena *arena);
/* Parses JSON into the arena. Returns NULL if the text is invalid. */
const struct jdoc *directory_parse_json(struct span json, struct arena *arena);

/* ---- owns.c ---- */

/* Warns of entries of "owns" that match nothing, and look like a mistake. `fetched` says whether
 * directory_fetch_environments was called already. */
void directory_warn_of_idle_owns(struct directory_command *r, bool fetched);

/* ---- record.c ---- */

#define DIRECTORY_EXPORTED ".confman-exported"

struct span directory_name(struct directory_command *r);
/* Adds to r->desired the stored objects that no file defines, unless this directory has exported
 * or applied them, or --prune is given. */
int directory_keep_foreign_objects(struct directory_command *r);
/* Returns the text of DIRECTORY_EXPORTED for the objects in r->current. */
struct span directory_list_exported(struct directory_command *r);
/* Warns of changes that touch another directory's object, or undo a kill switch or a rollback. */
int directory_check_conflicts(struct directory_command *r);
/* Sets *draft to the caller's open draft of this directory, or to NULL. */
int directory_find_open_draft(struct directory_command *r, const struct jdoc **draft);
/* Call this after the changes are written or proposed. A failure is a warning. */
void directory_record(struct directory_command *r, bool proposes);

/* ---- kinds.c ---- */

const struct object_kind *directory_find_object_kind(struct span section);
/* The first function converts a config's value and type, as the REST API has them, to the normal
 * form in which values are compared. The second converts back, and sets *type to NULL if the value
 * implies its type. */
struct span directory_comparable_json(const struct jdoc *value, struct span type,
                                      struct arena *arena);
struct span directory_split_config_value_and_type(struct span normalized, const char **type);
struct span directory_encode_quota_limits(const struct jdoc *quota, struct arena *arena);
/* Writes one item of a /v1/txn request. If `value` is empty, the item deletes the object. If
 * `version` is negative, the item has no version. `names_type` makes a config's type explicit. */
void directory_write_txn_item_json(struct jsonw *w, const struct object_kind *kind,
                                   struct span name, struct span value, int64_t version,
                                   bool names_type);
const char *directory_object_url_path(const struct object_kind *kind, struct span name,
                                      struct arena *arena);
/* Returns `to` with null for each field that only `from` has, if this kind keeps omitted fields. */
struct span directory_clear_fields(const struct object_kind *kind, struct span from, struct span to,
                                   struct arena *arena);
struct write_request {
    const char *method, *path;
    struct span body;
};
/* Returns the request that writes an object outside a transaction. An empty value deletes it. */
struct write_request directory_write_request(const struct object_kind *kind, struct span name,
                                             struct span value, struct arena *arena);
struct rest_call;
/* Validates a PUT request locally, with the server's own parser. If it is invalid, returns NULL and
 * sets *error. */
const struct rest_call *directory_validate_put_request_locally(const char *path, struct span body,
                                                               struct arena *arena,
                                                               struct directory_error *error);

/* ---- role.c ---- */

struct span directory_parse_role_to_canonical_json(const struct jdoc *value, struct arena *arena,
                                                   struct directory_error *error);

/* ---- projects.c ---- */

struct span directory_normalize_project(const struct jdoc *value, struct arena *arena,
                                        struct directory_error *defect);
void directory_check_member(const struct managed_object *x, struct arena *arena,
                            struct directory_error *defect);
const struct jdoc *directory_project_environments(const struct managed_object *project,
                                                  struct arena *arena);
/* Fills in r->projects and what is known about the caller. */
int directory_discover_projects(struct directory_command *r);
int directory_fetch_projects(struct directory_command *r, struct object_selector s,
                             struct directory_objects *out);
int directory_fetch_members(struct directory_command *r, struct object_selector s,
                            struct directory_objects *out);
/* True for the roles and the guard of a project, which no directory manages. */
bool directory_is_derived(const struct directory_command *r, const struct object_kind *kind,
                          struct span name);
/* True for a config or flag that a project owns. */
bool directory_is_project_data(const struct directory_command *r, const struct object_kind *kind,
                               struct span name);
/* Returns a stored flag without what the server adds and keeps: its hash, off variant and switch.
 * With those, it would never equal its file. Warns if the flag stays off in spite of its file. */
const struct jdoc *directory_flag_as_in_file(struct directory_command *r, struct span name,
                                             const struct jdoc *stored);
/* Refuses files that define derived objects, or members without a project. */
int directory_check_projects(struct directory_command *r);
/* Adds to r->desired the environments that projects need and that no file declares. */
void directory_imply_environments(struct directory_command *r);
/* True if the object is an environment of a project in the files. */
bool directory_project_lists(struct directory_command *r, const struct managed_object *environment);
struct write_request directory_member_request(struct span name, struct span role,
                                              struct arena *arena);
/* Orders the changes of members. Owners lose their role last, because a project must keep one. The
 * caller is the very last, because it needs the role for the other changes. */
int directory_member_rank(const struct directory_command *r, const struct planned_change *c);
/* Returns the planned change of a member's project. Returns NULL for any other kind of object. */
const struct planned_change *directory_project_change(const struct directory_command *r,
                                                      const struct planned_change *member);
/* True if the files name an owner of this member's project. */
bool directory_keeps_owner(const struct directory_command *r, const struct planned_change *c);
/* Checks a member of a project that does not exist yet, for which there is no dry run. */
int directory_check_user(struct directory_command *r, const struct planned_change *c);

/* ---- confine.c ---- */

/* Does nothing unless r->project is set. */
int directory_confine(struct directory_command *r);
/* True if the directory is confined to a project, and the caller is not root. */
bool directory_is_for_member(const struct directory_command *r);
/* Reads all flags of the cluster, or for a member all flags of the project. */
int directory_fetch_all_flags(struct directory_command *r, struct directory_objects *out);

/* ---- files.c ---- */

int directory_load(struct directory_command *r, const char *path);
/* True for hidden files and documentation, which a directory may contain. */
bool directory_is_ignored_file(const char *file_name);
void directory_report_error(struct directory_command *r, const struct managed_object *object,
                            struct directory_error error);
/* Copies the message into r->warnings. */
void directory_warn(struct directory_command *r, const char *message);
/* Returns EXIT_USAGE if any validation error was reported, and otherwise EXIT_DONE. */
int directory_exit_status_for_errors(const struct directory_command *r);

/* ---- cluster.c ---- */

/* Sends a REST request. Sets *out to the parsed response, even for an error status, or to NULL if
 * there is none.
 *
 * This call resets the arena r->scratch, and allocates *out there. It is nevertheless safe to pass
 * a `path` or `body` from that arena. An error is not printed until directory_print_server_error is
 * called. */
int directory_send_request(struct directory_command *r, const char *method, const char *path,
                           struct span body, const struct jdoc **out);
/* Sends a GET request, which is linearizable unless the user has chosen a consistency level. */
int directory_get(struct directory_command *r, const char *text, const struct jdoc **out);
/* Prints the server's error response if the last request was refused. Returns `status`
 * unchanged. */
int directory_print_server_error(struct directory_command *r, int status);
void directory_disconnect(struct directory_command *r);
void directory_sleep_before_retry(void);
int directory_fetch_objects_from_raw_keys(struct directory_command *r, struct object_selector s,
                                          struct directory_objects *out);
/* Deletes the object's store key through etcd's API. This avoids the side effects of the normal
 * delete route for that kind of object. */
int directory_delete_raw_key(struct directory_command *r, const struct object_kind *kind,
                             struct span name);
int directory_fetch_configs(struct directory_command *r, struct object_selector s,
                            struct directory_objects *out);
int directory_fetch_roles(struct directory_command *r, struct object_selector s,
                          struct directory_objects *out);
int directory_fetch_quotas(struct directory_command *r, struct object_selector s,
                           struct directory_objects *out);
/* Makes later reads see every write that the home region has acknowledged. Does nothing if the user
 * has chosen a consistency level. Sets *why_stale to NULL on success, or to the reason why reads
 * may be stale. */
int directory_catch_up_with_home_region(struct directory_command *r, const char **why_stale);
/* Reads the cluster's objects that the directory owns or defines into r->current. */
int directory_fetch_current_state(struct directory_command *r);
void directory_fetch_environments(struct directory_command *r);
int directory_fetch_cluster_id(struct directory_command *r);
/* Reads the objects that active rollouts are changing into r->rolling. */
int directory_fetch_rollouts(struct directory_command *r);
/* Reads one object as it is now. Its value is empty if it does not exist. */
int directory_fetch_object(struct directory_command *r, const struct object_kind *kind,
                           struct span name, struct managed_object *out);
/* Reads an object outside the directory, and caches it in r->others. The result is valid until the
 * next call. Returns NULL if there is no server connection. */
const struct managed_object *directory_fetch_object_cached(struct directory_command *r,
                                                           const struct object_kind *kind,
                                                           struct span name);
/* Fetches the object's version from the server into object->version. Fails if the object has
 * changed since it was read. A permission error is not printed until the caller calls
 * directory_print_server_error. */
int directory_fetch_object_version(struct directory_command *r, struct managed_object *object);

/* ---- model.c ---- */

struct kv_put;
extern const struct config_callbacks directory_resolver;
/* Fills in a config as the server stores it. The key is set even if the value is invalid. */
bool directory_encode_config(const struct managed_object *object, struct arena *arena,
                             struct kv_put *out);
/* Validates the changed objects and what they affect. */
void directory_validate_changes(struct directory_command *r);

/* ---- schemas.c ---- */

/* Validates a config against a schema. The result's message is NULL if the config is valid. */
struct directory_error directory_find_schema_violation(struct managed_object *schema,
                                                       const struct kv_put *config,
                                                       struct arena *arena);
/* True if a schema named by the first `prefix_len` bytes of `key` would apply to that config. For
 * the key "a/b", such names are "", "a/" and "a/b". */
bool directory_schema_prefix_applies_to_key(struct span key, size_t prefix_len);
void directory_fetch_schemas(struct directory_command *r); /* fills r->schemas */
/* Returns a bit mask with one bit for each schema that the config violates. `after_apply` selects
 * the schemas as they will be after the apply, instead of the current ones. */
uint32_t directory_get_violated_schemas_bitmask(struct directory_command *r, struct span key,
                                                const struct kv_put *config, bool after_apply,
                                                struct arena *arena);
/* Warns if undoing a failed apply would have to restore an old value that a schema rejects. */
void directory_warn_if_undo_violates_schema(struct directory_command *r);
/* Warns about stored configs that violate a new schema and that the apply does not change.
 * `dry_run_result` is the field "values" of the response to the schema's dry run. */
void directory_warn_of_schemas(struct directory_command *r, struct managed_object *schema,
                               const struct jdoc *dry_run_result);

/* ---- limits.c ---- */

/* Reports a change that would create too many environments, schemas, guards or quotas, or would
 * nest prefix quotas too deeply. */
void directory_check_limits(struct directory_command *r);

/* ---- permissions.c ---- */

/* Warns if the caller lacks a permission that would be needed to undo the steps of a failed
 * apply. */
void directory_warn_of_undo_access(struct directory_command *r);

/* ---- quotas.c ---- */

int directory_check_quotas(struct directory_command *r);
/* Warns if undoing a failed apply would have to restore an old value that exceeds a guard's size
 * limit. */
void directory_warn_of_undo_size(struct directory_command *r);

/* ---- flags.c ---- */

bool directory_flag_has_variant(const struct jdoc *flag, struct span variant);
void directory_validate_feature_flags(struct directory_command *r);

/* ---- order.c ---- */

/* Orders r->changes and divides them into r->steps, one for each request. Warns, or sets
 * r->disorder, if a value would be invalid between two steps. */
void directory_split_plan_into_steps(struct directory_command *r);
/* Returns an index near the middle at which the step can be split without separating changes that
 * must share a transaction. Returns 0 if there is none. */
size_t directory_find_where_to_split_large_txn(struct plan_step step);
/* True if the last request may have been refused because the step is too large, and the step can be
 * split. */
bool directory_should_retry_as_smaller_txns(const struct directory_command *r,
                                            struct plan_step step);
/* Splits the plan's transaction at `step_index` in two, unless all its changes must be applied
 * together. May send requests to the server. */
void directory_split_large_txn_in_two(struct directory_command *r, size_t step_index);

/* ---- parents.c ---- */

/* Returns the change that creates the environment which `c` needs, or NULL. */
const struct planned_change *directory_environment_creation(struct directory_command *r,
                                                            const struct planned_change *c);
/* Returns an environment that the step names, and that is neither stored nor declared, if any. */
struct span directory_find_missing_environment(struct directory_command *r, struct plan_step step);
/* Refuses a plan that deletes an environment while another environment still has it as its parent.
 * The server's dry run cannot check this, because it sees one step at a time, and so does not know
 * whether an earlier step deletes the child. */
int directory_check_parents(struct directory_command *r);
/* True if the change declares an environment that other environments already name as their parent.
 * Undoing such a change must delete a parent environment, which requires force. */
bool directory_change_creates_parent_env(struct directory_command *r,
                                         const struct planned_change *c);
/* The configs whose references are affected by changing an environment's parent, as reported by the
 * server. */
struct dependent_configs {
    struct directory_objects configs; /* only the names are filled in, not the values */
    bool needed, incomplete;
};
/* Adds the dependent configs that the response to a step's dry run lists. */
void directory_collect_dependent_configs(struct directory_command *r, struct plan_step step,
                                         const struct jdoc *dry_run_response,
                                         struct dependent_configs *out);
/* Checks that the dependent configs in d, and the directory's own configs, still resolve. */
int directory_check_references(struct directory_command *r, const struct dependent_configs *d);

/* ---- plan.c ---- */

/* True if an apply must write or delete the object. `stored` is NULL if the cluster lacks the
 * object, and `desired` is NULL if the directory lacks it. An object is deleted only if the
 * directory owns it. A permanent object, such as the policy "default", is never deleted. */
bool directory_object_needs_write_or_delete(const struct directory_command *r,
                                            const struct managed_object *stored,
                                            const struct managed_object *desired);
void directory_compute_changes(struct directory_command *r);
/* Loads the directory, reads the cluster, validates, and divides the changes into steps. */
int directory_build_plan(struct directory_command *r);
/* Has the server check each step of the plan with a dry run. If `as_draft` is set, guards that
 * require approvals or a rollout do not fail the check. */
int directory_dry_run_plan_steps(struct directory_command *r, bool as_draft);
/* Returns why the changes cannot be one draft or one rollout, or NULL. */
const char *directory_check_fits_draft(struct directory_command *r, bool as_rollout);
/* Call this after a guard has demanded a draft or a rollout. If the changes cannot form one,
 * returns the reason and what the user can do instead; otherwise returns NULL. For a rollout, it
 * sends a dry run to the server. */
const char *directory_explain_no_draft(struct directory_command *r, bool as_rollout);
/* If the step exceeded a quota, prints what the step writes, because the server's error does not
 * include that. */
void directory_explain_quota_error(struct directory_command *r, struct plan_step step);
/* Returns the path with the query that the options --confirm, --force and --now add. */
const char *directory_add_cli_options_to_url_query(struct directory_command *r, const char *path);
/* Makes the schemas and the other changes one step, if they can be one draft. */
void directory_join_steps(struct directory_command *r);
/* True if the caller was refused the write of a schema, but may propose it. The steps are then
 * joined. */
bool directory_may_only_propose(struct directory_command *r);
void directory_write_changes(struct directory_command *r, struct plan_step step, bool undo,
                             struct jsonw *w);
/* Returns the body of a transaction, a draft or a rollout. */
struct span directory_build_txn_body(struct directory_command *r, struct plan_step step, bool undo);
/* Like directory_build_txn_body, with a title added. */
struct span directory_build_draft_body(struct directory_command *r, struct plan_step step);
struct span directory_hash_objects(const struct directory_objects *list, struct arena *arena);

/* ---- print.c ---- */

const char *directory_describe_active_rollout(const struct object_in_rollout *object,
                                              struct arena *arena);
void directory_print_plan_text(struct directory_command *r, bool valid);
void directory_print_plan_markdown(struct directory_command *r, bool valid);
/* Prints the errors of an invalid directory, for which there is no plan. */
void directory_print_errors(struct directory_command *r);
/* Writes the plan as fields of the JSON object that is open in `w`. */
void directory_write_plan_json(struct directory_command *r, bool valid, struct jsonw *w);
