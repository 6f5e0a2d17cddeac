/* directory: compares a desired state with the cluster, for `confman plan`, `apply`, `export --dir`
 * and `validate` (docs/configs/directory.md).
 *
 * The comparison runs in short steps at one revision. Its result is one change set with everything
 * that is a key, and a list of REST requests for roles, members and quotas, which have no
 * revisions. It writes nothing; node/rest/apply.c has those validated and committed.
 *
 * An object is deleted only if the directory owns it. The caller must be allowed to read all that
 * the directory defines or owns, so a hidden object is never taken for a missing one. */
#pragma once
#include "api/rest/rest.h"
#include "base/vec.h"
#include "core/config/change/directory.h"

enum {
    DIRECTORY_OBJECTS_MAX = 200000,
    DIRECTORY_OWNS_MAX = 10000,
    DIRECTORY_ERRORS_MAX = 20,     /* errors, and separately warnings, that are listed */
    DIRECTORY_EXPLAINED_MAX = 120, /* Up to so many changes, each says what it reaches. */
};

/* ---- kinds of object ---- */

/* A validation error. Its JSON Pointer is relative to the object's value. */
struct directory_error {
    const char *message;
    struct span pointer;
};

enum kind_scope {
    SCOPE_CLUSTER,
    SCOPE_IN_ENVIRONMENT,  /* many objects per environment, named ENVIRONMENT/KEY */
    SCOPE_PER_ENVIRONMENT, /* one object per environment, named after it */
};

struct managed_object;
struct object_kind {
    const char *section; /* the field of a file that holds objects of this kind */
    const char *noun;
    enum kind_scope scope;
    /* The kind's name in /v1/txn and in a draft; NULL if they cannot hold it. */
    const char *txn_kind;
    const char *path; /* the REST path for writing one object, without the object's name */
    /* What surrounds the name in the object's key. `stored` is NULL for a kind without keys. */
    const char *stored, *suffix;
    bool rolls_out;
    bool has_settings; /* the value's fields are protections, which an omission must not end */
    /* Converts a file's value to a normal form, in which equal values have equal texts, or sets
     * *defect. If this pointer is NULL, values are used unchanged. */
    struct span (*normalize)(const struct jdoc *value, struct arena *arena,
                             struct directory_error *defect);
    /* Checks a new value beyond what the parser of /v1/txn does. May be NULL. */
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
    KIND_MEMBER, /* It is named PROJECT/USER, and its value is its role. */
    KIND_COUNT
};
extern const struct object_kind directory_kinds[KIND_COUNT];
#define KIND(name) (&directory_kinds[KIND_##name])
#define KIND_SECTIONS                                                                              \
    "environments, configs, flags, segments, shared_rules, schemas, guards, roles, policies, "     \
    "prefix_quotas, user_quotas, projects and members"

const struct object_kind *directory_find_kind(struct span section); /* or NULL */
/* Splits ENVIRONMENT/KEY, and returns KEY. For a kind without environments, returns the whole name
 * and leaves *environment empty. */
struct span directory_split_name(const struct object_kind *kind, struct span name,
                                 struct span *environment);
/* Returns a text such as "config prod/app/timeout", with an unusual name in quotes. */
const char *directory_label(const struct object_kind *kind, struct span name, struct arena *arena);
/* Returns NULL if the text is no JSON. */
const struct jdoc *directory_parse_json(struct span json, struct arena *arena);
/* Returns the line that stands for an object's value `before` in the file that an export leaves. */
struct span directory_exported_line(const struct managed_object *x, struct arena *arena);
/* Returns why the text is no entry of "owns" for this kind, or NULL. */
const char *directory_owns_error(const struct object_kind *kind, const struct jdoc *entry);

/* ---- objects ---- */

/* An environment that a change affects, and optionally one guard that applies there. */
struct plan_reach {
    struct span environment, guard;
    bool guarded, hidden, rollout; /* `hidden` if the caller may not see the guard's name */
    int64_t approvals;
};
struct reaches {
    struct plan_reach *items; /* sorted; an environment comes before its guards */
    size_t n, cap;
};

struct managed_object {
    const struct object_kind *kind;
    struct span name;
    const struct jdoc *node;   /* the value in the files; NULL if they do not define the object */
    struct span before, after; /* normal forms; empty if the object does not exist */
    bool changes;
    bool is_needed;  /* It is an environment that a project lists, so it is not deleted. */
    size_t step;     /* of the apply, from 1 */
    int64_t rollout; /* the active rollout that changes it, in a list of such objects */
    struct reaches reaches;
};

/* Before any lookup, a list must be sorted by kind and name. */
struct directory_objects {
    struct managed_object *items;
    size_t n, cap;
};

/* ---- the comparison ---- */

/* The query of POST /v1/apply or GET /v1/state. */
struct directory_options {
    bool exports, prune;
    /* With dry_run=draft, what --draft, --rollout or --force would overcome is no refusal. */
    bool lenient;
    bool is_local; /* A dry run compares with this region's copy. */
    struct span project, kinds, prefix, environment; /* what an export selects */
    bool has_prefix;
    struct change_set change; /* the options that all changes have, such as dry_run and as */
};

/* The write of a role, a member or a quota. */
struct directory_step {
    const struct managed_object *object;
    const char *method, *path;
    struct span query, body;
    bool is_checkable;      /* False for a member of a new project, which has no dry run. */
    bool follows_new_owner; /* Its dry run does not see the owner whom an earlier step adds. */
};

struct directory_fault {
    const struct object_kind *kind; /* NULL if the fault concerns no single object */
    struct span name;
    struct directory_error error;
};

struct directory {
    /* The caller sets these, and `kv` again before each step. `world->machine` is NULL if there is
     * no server. */
    const struct directory_options *options;
    const struct config_callbacks *world;
    struct config_write_options consent;
    const struct kv *kv;
    const struct jdoc *body; /* NULL for an export */
    struct span user;
    int64_t now_ms;

    /* The results. Unless `err` is ERR_OK, nothing may be written. */
    enum err err;
    bool has_plan; /* The changes are known, although they may be refused. */
    struct directory_fault faults[DIRECTORY_ERRORS_MAX];
    size_t n_faults; /* It counts those beyond the array too. */
    VEC(const char *) warnings;
    VEC(struct managed_object *) changes; /* in the order of their steps */
    struct change_set writes;             /* the changes of keys, sorted */
    VEC(struct directory_step) steps;
    struct directory_request record;
    bool is_recorded; /* The record needs no write, unless something is changed. */
    bool needs_force; /* The changes override somebody else's. */
    struct span log, project;

    /* The rest is private to this folder. */
    struct arena arena, scratch;
    size_t stage, at;
    struct span from; /* where the walk over an owned prefix continues */
    int64_t revision;
    struct kv_cursor seen; /* The history before it changes nothing that was read. */
    struct directory_objects defined, owned_names, owned_prefixes, bounds;
    struct directory_objects absent; /* owned, but not defined */
    struct directory_objects flag_environments, rolling, exported;
    struct change_set applied;  /* the objects in the directory's record */
    struct change_set services; /* those of the changed projects, each with its project */
    struct span exported_text, selection[KIND_COUNT];
    struct reaches reaches;
    uint64_t state_digest, digest;
    bool changes_projects, is_outdated;
    enum err outside; /* the error for what is outside the project */
};

/* `d` must be zeroed, apart from the fields that the caller sets. */
void directory_open(struct directory *d, struct alloc *alloc);
void directory_close(struct directory *d);
/* Does a little of the comparison. Returns false once it has ended. */
bool directory_advance(struct directory *d);
/* True if a write since the comparison began may change its result. */
bool directory_is_outdated(struct directory *d);
/* True if the directory owns the object, so that it exists only if the files define it. */
bool directory_owns(const struct directory *d, const struct object_kind *kind, struct span name);
/* Returns the object's store key, or a name like one for a kind that has no keys. */
struct span directory_key(const struct object_kind *kind, struct span name, struct arena *arena);
void directory_refuse(struct directory *d, enum err e, const struct managed_object *x,
                      struct directory_error error);
__attribute__((format(printf, 2, 3))) void directory_warn(struct directory *d, const char *format,
                                                          ...);
/* Does the work of change_set.plan: appends the writes of c->window. Returns ERR_CONFLICT if the
 * comparison is outdated. */
enum err directory_plan_window(struct directory *d, struct change_set *c,
                               struct arena *arena) MUST_CHECK;
/* Returns why the changes cannot be a draft or a rollout, or NULL. */
const char *directory_find_obstacle(struct directory *d, bool as_rollout);

/* ---- a draft that is split by environment ---- */

struct directory_split {
    struct change_set whole, direct, rest; /* The second has the writes that need no review. */
    struct span *environments;             /* of `direct` */
    size_t n_environments;
};
/* Returns true if a draft is asked for, and some of its writes need not wait for it. */
bool directory_split(struct directory *d, struct directory_split *out);
/* Leaves `d` with the writes of the draft, once `revision` has the others. It is 0 in a dry run. */
void directory_keep_rest(struct directory *d, const struct directory_split *s, int64_t revision);
/* Puts all writes back into the draft, because the others are refused without it. */
void directory_join(struct directory *d, struct directory_split *s);

/* ---- responses ---- */

/* Adds the field "reaches" of a dry run's response to the plan. */
void directory_add_reaches(struct directory *d, const struct jdoc *answer, struct reaches *to);
void directory_write_change(struct jsonw *w, const struct managed_object *x);
void directory_write_faults(struct jsonw *w, const struct directory *d);
/* Writes the fields of the plan. The list of changes is left out if the request has if_plan. */
void directory_write_plan(struct jsonw *w, struct directory *d);
void directory_write_export(struct jsonw *w, struct directory *d);
