/* config: configs and their environments: inheritance, references, schemas and guards, and
 * multi-key changes (transactions, rollbacks, imports and drafts).
 *
 * A config is stored under "confman/config/<environment>/<key>" in the shared key space
 * (core/keys). The value is the raw bytes, and the type is stored next to it (enum kv_type). A
 * config that an environment lacks is looked up in its parents. This module writes nothing itself.
 * It returns transactions whose compares fail if the state they were built from has changed.
 *
 * The module is pure. It gets permissions, secrets and quotas through struct config_callbacks. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/arena.h"
#include "base/buf.h"
#include "base/err.h"
#include "base/span.h"
#include "core/config/change/draft.h"
#include "core/env/env.h"
#include "core/keys/keys.h"
#include "core/machine/machine.h"
#include "core/schema/schema.h"
#include "wire/jdoc/jdoc.h"
#include "wire/json/json.h"

struct links;
struct mesh_name;

enum {
    /* Length limits in bytes. They match the columns key and updated_by of the SQL table to
     * which a sink copies configs. */
    CONFIG_KEY_MAX = 256,
    CONFIG_AUTHOR_MAX = 100,
};

/* ---- keys and values ---- */

const char *
config_key_validation_error(struct span key); /* Returns why the key is invalid, or NULL. */
struct span config_build_store_key(struct arena *arena, struct span environment, struct span key);
/* Splits a full store key into the environment and the config's key. */
void config_split_key(struct span full, struct span *environment, struct span *key);

#define CONFIG_TYPE_RULE "must be string, number, boolean, json or bytes"
extern const char *const config_type_names[KV_TYPE_COUNT];
/* Parses a type name. Returns false if there is no such type. */
bool config_type_parse(const struct jdoc *name, uint8_t *type);
bool config_value_is_text(struct span value, uint8_t type);
/* Converts a JSON value to the bytes and the type to store. If type is NULL, it is inferred from
 * the value. On failure, *error_field names the bad field ("value" or "type") and *detail says
 * why. */
bool config_value_from_json(const struct jdoc *value, const struct jdoc *type, struct arena *arena,
                            struct span *out, uint8_t *out_type, const char **error_field,
                            const char **detail);
/* Writes a parsed tree as JSON. */
void config_write_jdoc_as_json(struct jsonw *w, const struct jdoc *v);
/* Writes a stored value as JSON. Bytes that are not valid UTF-8 are written in base64. */
void config_write_value_as_json(struct jsonw *w, struct span value, uint8_t type);
/* Writes the two fields "value" and "type". */
void config_write_value_and_type_json(struct jsonw *w, struct span value, uint8_t type);
/* Parses a stored value into the tree that schemas validate, allocated in the arena. Errors:
 * ERR_BODY_NOT_JSON, ERR_BODY_TOO_LARGE. */
enum err config_value_parse(struct span value, uint8_t type, struct arena *arena, struct jdoc **out,
                            struct jdoc_fault *error) MUST_CHECK;

/* ---- environments (core/env) ---- */

/* Fills out with the environment and its ancestors, nearest first, as of a revision (0 for the
 * current one). out must hold ENVIRONMENT_LEVELS_MAX entries. Returns their number. */
size_t environment_load_ancestry(const struct kv *kv, struct span name, int64_t revision,
                                 struct arena *arena, struct span *out);
/* True if the records of these environments can still be read at `revision`; false if they have
 * been compacted. */
bool environment_ancestry_is_retained(const struct kv *kv, int64_t revision, struct arena *arena,
                                      const struct span *chain, size_t n);
/* Fills `out` with the environment and its current ancestors, nearest first, and returns their
 * number. It has no revision parameter, so that it can be passed to flagsets_open as a callback. */
size_t environment_load_current_ancestry(const struct kv *kv, struct span name, struct arena *arena,
                                         struct span out[ENVIRONMENT_LEVELS_MAX]);
/* True if environment `name` inherits the key from `ancestor`, that is, no nearer
 * environment defines the key. */
bool environment_inherits_key(const struct kv *kv, struct span name, struct span ancestor,
                              struct span key, struct arena *arena);
/* Returns the range of keys that holds the records of all environments. */
struct kv_range environment_key_range(struct arena *arena);
/* Iterates over the environments that have configs. *from is the cursor and starts empty. */
bool environment_next_name(const struct kv *kv, struct span *from, struct arena *arena,
                           struct span *name);
/* True if the environment does not exist, once the upgrade has recorded those that are in use. */
struct machine;
bool config_refuses_unknown_environment(const struct machine *m, const struct kv *kv,
                                        struct span name, struct arena *arena);
/* Lists "default", the environments that have a record, and those that have configs or flags. */
struct environment_names {
    struct span *items;
    size_t n;
};
/* Lists the shared environments. */
struct environment_names environment_list(const struct kv *kv, struct arena *arena);
/* Returns the list, followed by the project's own environments. */
struct environment_names environment_add_own(const struct kv *kv, struct environment_names list,
                                             struct span project, struct arena *arena);
/* Returns the environments that can inherit the config or flag `name`: the shared ones that have a
 * record, and the own ones of its project. */
struct environment_names environment_list_heirs(const struct kv *kv, struct span name,
                                                struct arena *arena);
/* Builds the transaction that writes an environment's record. Errors:
 * ERR_ENVIRONMENTS, ERR_CYCLE. */
enum err environment_build_put_txn(const struct links *references, const struct kv *kv,
                                   struct span name, struct environment_record record,
                                   struct arena *arena, struct kv_txn *out,
                                   const char **detail) MUST_CHECK;
struct config_callbacks;
/* Builds the transaction that deletes an environment's record. Returns ERR_REFERRED if other
 * environments inherit from it and forced is false. */
enum err environment_build_delete_txn(const struct config_callbacks *callbacks, const struct kv *kv,
                                      struct span name, bool forced, struct arena *arena,
                                      struct kv_txn *out, const char **detail) MUST_CHECK;

/* ---- callbacks and options supplied by the caller ---- */

struct schemas;
struct config_list_tags;
struct links;
struct rollout_index;
struct rollout_view;
struct change;
struct change_set;
struct secret_change;
struct config_callbacks {
    struct config_list_tags *list_tags; /* NULL if lists of configs get no ETag */
    /* Returns a hash that changes when the caller's identity, any config or the permissions change,
     * or 0 if it is unknown. It is the key under which a list's ETag is cached. */
    uint64_t (*list_state)(void *context);
    const struct machine *machine; /* may be NULL */
    struct schemas *schemas;
    const struct links *links;            /* index of references; NULL is treated as empty */
    const struct rollout_index *rollouts; /* may be NULL */
    /* Authorizes a request for the caller. If NULL, everything is allowed. */
    enum err (*permits)(void *context, struct request *r);
    /* Authorizes a request against the current permissions of the named user instead of the caller.
     * Must be set if the `permits` callback is set. */
    enum err (*permits_user)(void *context, struct span user, struct request *r);
    /* Returns the error that the write would get from capacity limits, quotas or alarms. May be
     * NULL. */
    enum err (*would)(void *context, const struct request *r);
    /* Returns the latest version of a secret, valid for this event loop iteration. The caller must
     * wipe it after use. The callback is NULL if secrets are unavailable. Errors: authorization
     * errors, ERR_SECRET_NOT_FOUND, ERR_SEALED. */
    enum err (*secret)(void *context, struct span name_space, struct span path, struct span *data);
    /* Like `secret`, but with the server's own permissions. It serves to find out whether a field
     * exists, and its data must not reach the caller. May be NULL. */
    enum err (*peek_secret)(void *context, struct span name_space, struct span path,
                            struct span *data);
    /* The next two are set if the request changes secrets (restore/secret_change.h). The first sets
     * x->value to the secret's new record, unless a rollback leaves it; *why may explain that or
     * an error. The second is peek_secret for such a record. */
    enum err (*seal_secret)(void *context, struct change_set *c, const struct secret_change *s,
                            struct change *x, struct arena *arena, const char **why);
    enum err (*peek_record)(void *context, struct span key, struct span record, struct span *data);
    /* Adds a warning, shorter than CHANGE_WARNING_MAX, to a write's response. May be NULL. */
    void (*warn)(void *context, const char *text);
    /* True if the service has an instance with this tag (any instance if the tag is empty). If the
     * callback is NULL, the service is assumed to have one. */
    bool (*registered)(void *context, const struct mesh_name *name, struct span tag);
    /* True if several regions may write this plain key (see /v1/keys). The version that the REST
     * API reports for it then includes a hash of its value (api/rest/config/key.c). May be NULL. */
    bool (*has_many_writers)(void *context, struct span key);
    /* Returns this region's era: the number of the range from which it assigns config versions. It
     * is 0 unless the home region was moved by force (core/region/table/era.h). May be NULL. */
    int64_t (*era)(void *context);
    /* Callbacks for references to external sources: Vault and environment variables. `provides`
     * returns true if this member has the source named in "${name:...}". It is NULL if no source is
     * configured. `provided` fetches the value: a JSON object for "vault", a JSON string for "env".
     * The caller must wipe that value. */
    bool (*provides)(void *context, struct span name);
    enum err (*provided)(void *context, struct span name, struct span path, struct span *data,
                         const char **why);
    /* Returns the number of watchers of this store key on this node. NULL means zero. */
    int64_t (*watchers)(void *context, struct span key);
    void *context;
};

/* Returns the start of this region's range of IDs for drafts or rollouts. Each range has
 * `per_era` IDs. After a forced change of the home region, the old and the new home may both write,
 * and separate ranges keep their IDs from colliding. */
static inline int64_t config_id_base(const struct config_callbacks *callbacks, int64_t per_era)
{
    return callbacks->era ? callbacks->era(callbacks->context) * per_era : 0;
}

/* These check the caller's permissions. Without a `permits` callback, everything is allowed. */
enum err config_authorize(const struct config_callbacks *callbacks, struct request *r) MUST_CHECK;
enum err config_authorize_read(const struct config_callbacks *callbacks, struct span key,
                               struct span range_end) MUST_CHECK;
bool config_caller_may_read(const struct config_callbacks *callbacks, struct span key);

struct config_write_options {
    bool in_parts;  /* a config may refer to one that a later write brings */
    bool confirmed; /* the caller confirmed a mass deletion */
    /* The caller allows deleting keys that are still referenced, and changing a config's type. */
    bool forced;
    /* True to validate the write as a proposed draft. It then needs no approvals, and the caller
     * needs only the permission to propose. */
    bool as_draft;
    bool now;     /* the caller bypasses an active rollout, or a guard that requires one */
    bool rollout; /* the write comes from a rollout */
    /* True if the write is a rollback or the final write of a rollout. Its flag definitions were
     * validated earlier, so they are not checked for missing variants again. */
    bool accepted;
    bool restores_all; /* the write is a full rollback, which also restores environments' parents */
    bool assumes_environment; /* a dry run treats its environment as if it existed */
    bool keeps_unchanged;     /* a value is written even if the key already has it */
    /* True for a raw write, whose approvals and rollouts guard_check_raw_write has judged. */
    bool raw;
    bool overrides;        /* that write passes the guards with the permission "override" */
    int64_t approvals;     /* approvals of the draft being published */
    bool schemas_approved; /* One of them comes from a user who may change the draft's schemas. */
    bool emergency;        /* The project's review follows the write (restore/emergency.h). */
    int64_t restores;      /* the revision that a rollback from the history returns to, or 0 */
    struct span user;      /* whose write is explained, if that is not the caller */
};

/* ---- validation errors ---- */

enum { CONFIG_FAULTS_MAX = 50 /* errors reported per request */ };

/* One validation error of a write. The spans are allocated in the request's arena. */
struct config_error {
    /* The config that has the error. Both are empty if the request writes only one config, or if
     * the error is in the request body. */
    struct span environment, key;
    struct span pointer; /* JSON Pointer to the invalid part */
    /* `by` is the kind of rule that was violated ("schema" or "guard"), or NULL. `name` is the name
     * of that rule. */
    const char *by;
    struct span name;
    struct span schema_pointer; /* JSON Pointer to the violated keyword in the schema */
    struct span message;
};
struct config_errors {
    /* An array of CONFIG_FAULTS_MAX, allocated when the first error is added. */
    struct config_error *items;
    size_t n;
    bool more;
    /* if a guard refuses the write: the affected environments and guards, as JSON */
    struct span reaches;
};
void config_error_add(struct config_errors *errors, const struct config_error *error,
                      struct arena *arena);

/* ---- config schemas, compiled on first use ---- */

/* Limits of the cache of compiled schemas. */
enum { SCHEMAS_MAX = 256, SCHEMAS_BYTES_MAX = 64 << 20 };
struct schemas *schema_cache_open(struct alloc *alloc);
void schema_cache_close(struct schemas *s);
struct schemas_stats {
    size_t n, bytes;
    uint64_t compiled, evicted;
};
void schemas_stats(const struct schemas *s, struct schemas_stats *out);
/* Checks that the text is a valid schema. Returns the errors of schema_compile. */
enum err schemas_validate_definition(struct schemas *s, struct span text,
                                     struct schema_report *report) MUST_CHECK;
/* Compiles a schema without caching it; free it with schema_free. Returns NULL if it is invalid. */
struct schema *schemas_compile_uncached(struct schemas *s, struct span text);

/* The result of validating the existing configs that a schema would apply to. */
struct schema_validation_result {
    size_t looked, broken;
    bool complete;               /* true if every matching config was examined */
    struct config_errors faults; /* a sample of the errors */
};
void schema_validate_existing_configs(const struct config_callbacks *callbacks, const struct kv *kv,
                                      struct span name, struct span text, struct arena *arena,
                                      struct schema_validation_result *out);

/* ---- rules: schemas and guards ----
 *
 * Rules are stored under "confman/schema/<name>" and "confman/guard/<name>". A name is a config
 * key, a key prefix that ends with a slash, or empty, which matches all configs. A config must
 * satisfy every rule whose name matches it. */

enum { RULES_MAX = 1000 /* maximum number of schemas, and separately of guards */ };
/* Returns why a schema or guard of this name would protect nothing, or NULL. */
const char *rule_name_error(struct span name);
struct span config_build_schema_or_guard_key(enum keys_prefix_id kind, struct span name,
                                             struct arena *arena);

/* ---- references ----
 *
 * In the text of a config, "${key}", "${environment:key}" and "${secret:namespace/path#member}" are
 * replaced by the value they name. "$${" is an escaped "${". */

struct read_set;
struct resolve_context {
    const struct config_callbacks *world;
    const struct kv *kv;
    struct arena *arena;
    int64_t revision;         /* revision at which configs are read; secrets are always current */
    const struct kv_txn *txn; /* pending transaction whose writes count as applied, or NULL */
    struct read_set *seen;    /* records the keys that were read; may be NULL */
    const struct rollout_view *view; /* the rollout values that this reader gets, or NULL */
    bool secrets; /* true to decrypt secrets, false to leave their references unresolved */
    /* True to compute template_hash, the hash of the configs' unresolved texts, even if secrets are
     * not decrypted. */
    bool hashes_templates;
    /* Optional list of the environments in which to look up a reference that names no environment.
     * It replaces the usual list, which is the environment and its ancestors. It takes effect only
     * if chain[0] is the very span (the same data pointer) that is passed to resolve() as
     * `environment`. */
    const struct span *chain;
    size_t levels;
    /* Optional; called for each reference to a secret that is left unresolved. */
    void (*on_secret)(void *context, struct span name_space, struct span path);
    void *on_secret_context;
    /* Optional; called with the store key of each config that is looked up, whether or not it
     * exists. */
    void (*on_lookup)(void *context, struct span key);
    void *on_lookup_context;
    /* The remaining fields are outputs of resolving: running totals for the limits, and errors. */
    size_t n, bytes;
    size_t parsed;     /* bytes of JSON parsed in referenced configs and secrets */
    bool revealed;     /* true if a secret was decrypted */
    bool needs_secret; /* true if resolve() has tried to read a secret */
    /* True if resolve() has failed, but readers still get the value as it is written. Releases 0.1
     * and 0.2 served text such as ${user} in that way, so it holds for keys that an etcd client
     * created then. It never holds for a value that leads to a secret. */
    bool is_text;
    bool target_is_missing; /* the reference that failed names no config */
    struct span json_key;   /* the key that is being resolved, if its value is JSON */
    /* A hash of the configs that resolve() has used, taken before their references are replaced. It
     * is computed only if one of the fields `secrets` and `hashes_templates` is set. */
    uint64_t template_hash;
    enum err err;
    struct span pointer; /* JSON Pointer to the string that could not be resolved */
    const char *detail;
};
/* True if the value contains anything that could be a reference. */
bool resolve_has_references(struct span value);
/* Resolves the references in the value of a store key, as seen from the environment. Errors:
 * ERR_REFERENCE_INVALID, ERR_REFERENCE_UNKNOWN, ERR_REFERENCE_LIMIT, ERR_CYCLE,
 * ERR_PERMISSION_DENIED, and those of reading a secret. */
enum err resolve(struct resolve_context *r, struct span key, struct span environment,
                 struct span value, uint8_t type, struct span *out) MUST_CHECK;
/* Call this after resolve() has failed on a secret that it could not read, which leaves
 * r->template_hash incomplete. It resolves the value again without reading secrets, and so gets the
 * hash that a successful resolve() would have given. Returns false if some other reference is
 * broken. */
bool resolve_complete_template_hash(struct resolve_context *r, struct span key,
                                    struct span environment, struct span value, uint8_t type);
/* Resets the limits for the next config of a response. Returns the work done since the last call,
 * in bytes, so that the caller can limit the response as a whole. */
size_t resolve_reset_limits(struct resolve_context *r);
/* Returns "config KEY in environment NAME cannot be resolved: ..." for the last failure. */
const char *resolve_error_message(const struct resolve_context *r, struct span key,
                                  struct span environment, struct arena *arena);

/* An in-memory index of references: from configs to configs and secrets, and from flags to flags
 * and shared rules. Every applied change must be passed to links_apply_changes. */
struct links *links_open(struct alloc *alloc);
void links_close(struct links *l);
/* Rebuilds the index after the store is loaded. Scans configs, flags, guards and environments. */
void links_rebuild(struct links *l, const struct kv *kv);
void links_apply_changes(struct links *l, const struct kv_change *changes, size_t n);
size_t links_count(const struct links *l);

/* ---- multi-key changes ----
 *
 * The keys are read first, which ensures that the state is recent enough and that the caller is
 * allowed to read them. A plan is then built from that state, with a compare on the version of each
 * key. If a compare fails, the plan is rebuilt.
 *
 * The change log (the reason for a change) of "confman/X" is the key "confman/log/X", written in
 * the same transaction. It describes only the version of the key that this transaction wrote. */

enum {
    GUARD_APPROVALS_MAX = 10,
    /* The most changes that are planned and validated at once, and written as a transaction with a
     * compare for each: KV_OPS_MAX minus a reserve. A change with a reason counts twice, because
     * that is a second key. A larger set, of up to CHANGES_MAX, goes through planner.h. */
    TXN_CHANGES_MAX = KV_OPS_MAX - 8,
    CHANGE_BYTES_MAX = 24 << 20, /* of the keys, values and reasons in one revision */
    /* The limits of a set that is written in parts, one revision each. */
    CHANGE_PARTS_CHANGES_MAX = 500000,
    CHANGE_PARTS_BYTES_MAX = 256 << 20,
    CHANGE_WINDOW_KEYS = 100,  /* about as many keys are planned in one step */
    CHANGE_INLINE_KEYS = 1000, /* a request that covers more is planned in steps */
    IMPORT_FILE_MAX = 64 << 20,
    IMPORT_INLINE_BYTES = 64 << 10, /* a larger file is parsed on another thread */
    CHANGE_LOG_MAX = 1000,          /* bytes in the message that explains a change */
    CHANGE_ERRORS_MAX = 20,         /* errors reported per response */
    /* Maximum number of keys scanned under a prefix, at each of the two revisions being
     * compared. */
    CHANGE_KEYS_SCAN_MAX = 10000,
    CHANGE_EXTRA_MAX = 4,
    CHANGE_GUARDS_MAX = CHANGE_EXTRA_MAX + GUARD_APPROVALS_MAX,
    CHANGE_SCHEMAS_MAX = 20, /* that are compiled at once; more are validated in steps */
    CHANGE_WARNING_MAX = 320,
};

struct change {
    struct span key;     /* full key in the store */
    struct span pointer; /* JSON Pointer to this change in the request, or empty */
    struct span value;
    uint8_t type; /* enum kv_type */
    bool deletes;
    bool must_exist;  /* precondition: the key must exist */
    bool has_version; /* precondition: the key must be at `version` (the request's if_version) */
    int64_t version;
    bool there;           /* true if the key existed before the write */
    bool undoes_schedule; /* It changes nothing now, but will after a scheduled draft. */
    /* The key's stored version. Valid only in the event loop iteration that planned the change. */
    const struct kv_version *before;
    int64_t restores; /* If a rollback writes a secret, this is the version that it copies. */
    const struct jdoc *fields; /* If a draft proposes a secret, these are its fields' names. */
};

/* A validation error or a failed precondition in a change request. */
struct change_error {
    enum err err;
    struct span pointer;
    const char *detail;
    int64_t version; /* the key's current version; negative if not reported */
};

/* The flags that one warning names (change/flag_write.h). */
struct flag_list {
    char text[CHANGE_WARNING_MAX];
    size_t n, unnamed; /* all of them, and those for which the text has no room */
};

#define CHANGES_LIMIT_MESSAGE "one change can have 25,000 objects, of 24 MiB with their reasons"

/* The piece of its work that a call of change_set.plan must do. The work has sections, such as the
 * prefixes of a rollback, and each section is a range of names. A function that plans everything
 * at once ignores all this. */
struct change_window {
    size_t section;
    size_t n_sections; /* The function sets this, unless there is one section. */
    /* The names are relative to the section's prefix, and an empty one is no bound. The function
     * may lower `until`, and is then called again for the rest. */
    struct span from, until;
    bool
        is_measuring; /* The present reads only choose `until`, so the plan is not based on them. */
};

struct change_counts {
    size_t changed, added, removed;
};

struct change_planner;
struct import;
struct promotion;
struct rename;
struct service_changes;
struct undo;
struct change_set {
    const struct config_callbacks *world;
    struct config_write_options *consent;
    int64_t now_ms;       /* Unix time */
    struct change *items; /* sorted by key after change_set_check_versions */
    size_t n, cap;
    size_t unchanged; /* requested changes that would have no effect */
    /* The request may set a key to the value that it already has, which needs no write. If such a
     * key has an active rollout, this is the rollout's ID. Otherwise it is 0. */
    int64_t unchanged_key_rollout;
    /* The first of the request's warnings. It is stored here, because a large request is planned in
     * several arenas. */
    char warning[CHANGE_WARNING_MAX];
    size_t n_warnings;
    struct flag_notes {
        struct flag_list stay_off, off_variants;
    } flags;
    struct span file_warnings; /* from parsing an imported file, as a JSON array; may be empty */
    size_t so_before; /* the part of `unchanged` that the plan function has left out of `items` */
    struct span log;  /* the change log message; empty if none was given */
    bool dry_run;
    uint64_t digest;     /* of the planned changes, which responses call "plan"; 0 if unknown */
    struct span if_plan; /* the digest that the request requires, as text; may be empty */
    /* How the changes take effect once they are planned (api/rest/change/way.c). */
    enum { CHANGE_NOW, CHANGE_AS_DRAFT, CHANGE_AS_ROLLOUT } as;
    struct span watch; /* the metrics that a rollout is to watch, separated by commas */
    int64_t adds_to;   /* the existing draft that gets the changes, or 0 */
    bool of_draft;     /* `list` is that of a stored draft. */
    /* The draft that CHANGE_AS_DRAFT creates or edits, without its title. May be NULL. */
    const struct draft_request *proposal;
    struct span title;       /* the title of that draft; if empty, one is made from `verb` */
    const char *verb;        /* such as "Roll back"; NULL for a list of changes */
    struct span emergency;   /* the reason of an emergency change; otherwise empty */
    int64_t emergency_draft; /* the draft that records it */
    bool is_planned; /* `list` has the final types and flag definitions, which must not change */
    bool gathers;    /* The set may exceed TXN_CHANGES_MAX, or cover many keys. */
    bool is_wide;    /* It reads too many keys for a compare of each, so it counts as large. */
    bool large;      /* It does, and must be planned in steps. */
    /* Has planned the set in steps, or is NULL. Its result replaces a call of `plan`. */
    struct change_planner *planner;
    bool is_validated;            /* The planner has validated `txn`. */
    bool in_parts;                /* A set that exceeds one revision is written as several. */
    size_t n_left;                /* the last items, which `txn` leaves for later parts */
    struct change_counts earlier; /* what earlier parts have written */
    struct change_error faults[CHANGE_ERRORS_MAX];
    size_t n_faults;
    /* Appends the changes of `window` to `items`. It is called again if the state changes, so it
     * must depend only on the request and on what it reads from `kv`. The arena lasts until the
     * next call. Errors: ERR_COMPACTED, ERR_REVISION_FUTURE, and those of authorization. */
    enum err (*plan)(struct change_set *c, const struct kv *kv, struct arena *arena);
    struct change_window window;
    /* Adds the server's own records to the validated transaction, which ends with the put of the
     * fence key. May be NULL. */
    void (*extend)(struct change_set *c, struct kv_txn *txn, struct arena *arena);
    /* The keys that a rollback covers: all keys under the prefixes in `scopes`, and the individual
     * keys in `keys`. */
    struct span *scopes;
    size_t n_scopes;
    struct span *keys;
    size_t n_keys;
    int64_t revision; /* target revision of a rollback */
    bool has_time;    /* true if the rollback's target is given as a time (at_ms) */
    bool has_version; /* true if the rollback's target is given as a version of one key */
    int64_t at_ms;    /* the rollback's target as Unix time */
    int64_t version;  /* the version to restore, in a rollback of a single key */
    /* The request's JSON array of changes. */
    const struct jdoc *list;
    const char *list_at;              /* JSON Pointer to `list` */
    struct span environment;          /* default for changes that name no environment */
    struct import *import;            /* NULL unless this is an import */
    struct draft_request *draft;      /* NULL unless this is a draft request */
    struct promotion *promotion;      /* NULL unless this is a promotion */
    struct undo *undo;                /* NULL unless this is an undo */
    struct project_rollback *project; /* NULL unless this is the rollback of a project */
    struct secret_writes *secrets;    /* NULL unless the request may change secrets */
    const struct rename *rename;      /* NULL unless a config is renamed */
    /* Guards count every item as a change, because a scheduled draft may write its key first. */
    bool ignores_values;
    bool only_lists; /* The changes are only listed, and not validated as a write. */
    /* `services` holds the request's changes to the service registry. It is NULL if there are none
     * or the endpoint accepts none. Other modules parse those changes, and put the store operations
     * for them in `more`. */
    struct service_changes *services;
    struct kv_txn more;
    struct kv_op *ops;         /* extra operations, at most CHANGE_EXTRA_MAX */
    struct kv_compare *guards; /* extra compares, at most CHANGE_GUARDS_MAX */
    size_t n_ops, n_guards;
    struct kv_txn txn; /* the transaction to write, if the outcome is OUTCOME_WRITES */
    const struct request_basis *basis; /* of `txn`; may be NULL */
};

/* The result of planning a change set. */
struct change_outcome {
    enum {
        OUTCOME_WRITES,        /* the change set's transaction must be proposed */
        OUTCOME_LARGE,         /* the set must be planned in steps */
        OUTCOME_PLANNED,       /* nothing to write: a dry run, or no change has an effect */
        OUTCOME_INVALID,       /* the set has errors, listed in set->faults */
        OUTCOME_RULE_VIOLATED, /* violates a schema, guard or reference; `faults` has the details */
        OUTCOME_REFUSED,       /* rejected; see err and detail */
    } kind;
    enum err err;
    const char *detail; /* an error message; may be NULL */
    int64_t version;    /* for OUTCOME_REFUSED, the current version; negative if not reported */
    struct config_errors faults;
    /* The change set, for OUTCOME_PLANNED and OUTCOME_INVALID; otherwise may be NULL. */
    const struct change_set *set;
};

void change_set_init(struct change_set *c, struct arena *arena);
struct change *change_set_add_item(struct change_set *c, struct arena *arena);
void change_set_sort_by_key(struct change_set *c, struct arena *arena);
struct change *change_set_find(const struct change_set *sorted, struct span key); /* or NULL */
/* Returns the index of the first item that has this key or a later one. */
size_t change_set_seek(const struct change_set *sorted, struct span key);
struct span change_set_digest_text(const struct change_set *c, struct arena *arena);
/* Records an error. Errors beyond CHANGE_ERRORS_MAX are dropped. */
void change_set_add_error(struct change_set *c, enum err e, struct span pointer,
                          const char *detail);
/* Returns the JSON Pointer "<list_at>/<index>/<field>". The last part is omitted if field is
 * NULL. */
struct span change_set_format_json_pointer_to_field(const struct change_set *c, size_t index,
                                                    const char *field, struct arena *arena);
/* Parses the request's JSON array of changes (c->list) into c->items. Parse errors are saved in the
 * change set, and reported after the keys have been read. */
void change_set_parse_items(struct change_set *c, struct arena *arena);
/* The same for a new request, whose configs without a type go through config_keep_type. The result
 * is also written to c->list, which a draft stores. */
void change_set_parse_new_items(struct change_set *c, const struct kv *kv, struct arena *arena);
/* Adds a warning to the response. NULL is none. */
void change_set_warn(struct change_set *c, const char *text);
void change_set_clear_warnings(struct change_set *c);
/* Returns the warnings as one text, or NULL. */
const char *change_set_warning(const struct change_set *c, struct arena *arena);
/* Gives a write that names no type the type that the config has or inherits. Returns why the value
 * does not fit that type, or NULL. */
const char *config_keep_type(const struct config_callbacks *world, const struct kv *kv,
                             struct change *x, struct arena *arena);
/* The same for a raw put, which may write anything over a config of the type bytes. */
const char *config_keep_type_of_raw_put(const struct config_callbacks *world, const struct kv *kv,
                                        struct kv_put *put, struct arena *arena);
/* The values of "kind" that change the service registry; change_item_is_service_registry_write
 * tests for them. */
#define CHANGE_REGISTER "register"
#define CHANGE_DEREGISTER "deregister"
#define CHANGE_MAINTENANCE "maintenance"
bool change_item_is_service_registry_write(const struct jdoc *item);
enum err change_set_plan_from_request_items(struct change_set *c, const struct kv *kv,
                                            struct arena *arena) MUST_CHECK;
enum err change_set_plan_rollback(struct change_set *c, const struct kv *kv,
                                  struct arena *arena) MUST_CHECK;
/* True if both versions have the same type and value, or if both are NULL. */
bool config_versions_have_same_value(const struct kv_version *a, const struct kv_version *b);
/* Adds the change that takes a key from `is`, its current version, back to `was`. Either may be
 * NULL. It adds nothing that would switch a flag on, or delete a project's environment. */
void change_set_restore_key(struct change_set *c, const struct kv *kv, struct span key,
                            const struct kv_version *was, const struct kv_version *is,
                            struct arena *arena);
/* Looks up the current versions, drops changes that have no effect, and sorts by key. Records an
 * error for a version mismatch and for a duplicate key. */
void change_set_check_versions(struct change_set *c, const struct kv *kv, struct arena *arena);
/* A request can name keys that it ends up not changing, for example because they already have the
 * requested value. Returns the ID of an active rollout on one of those keys, or 0. Call this after
 * the commit, because the commit may end the rollout. */
int64_t change_set_find_noop_rollout(const struct change_set *c, struct arena *arena);
/* Returns the ID of an active rollout that changes the key of one of the items, or 0. */
int64_t change_set_find_rollout(const struct change_set *c);
/* Appends the operation for one change to ops, and another for the change log if there is one.
 * Returns the number of operations. */
size_t change_append_kv_ops(const struct change_set *c, const struct change *change,
                            struct arena *arena, struct kv_op *ops);
/* Checks that as_user (empty for the caller) can propose the changes. Each key needs one of the
 * permissions put, delete, "propose", "approve" or "publish". Write access to the key
 * "confman/draft" (without the trailing slash) also suffices. */
enum err draft_check_permission_to_propose(const struct change_set *c,
                                           struct span as_user) MUST_CHECK;
/* True if the changes exceed TXN_CHANGES_MAX, CHANGE_BYTES_MAX or CHANGE_SCHEMAS_MAX. */
bool change_set_exceeds_one_txn(const struct change_set *c);
size_t change_set_txn_changes_max(const struct change_set *c);
/* Counts the first n items, and the earlier parts. */
struct change_counts change_set_count(const struct change_set *c, size_t n);
/* For a plan function: lowers c->window.until, so that the window has about CHANGE_WINDOW_KEYS keys
 * below the prefix at the revision (0 for the current one). Returns the errors of kv_page_kept. */
enum err change_window_fit(struct change_set *c, const struct kv *kv, struct span prefix,
                           int64_t revision, struct arena *arena) MUST_CHECK;
/* Runs all stages: plans the changes (or performs the draft action), drops those that have no
 * effect, and builds the transaction. */
void change_set_plan_and_build_txn(struct change_set *c, const struct kv *kv, struct arena *arena,
                                   struct change_outcome *out);

/* Returns the reason that the author gave for this version of the key, or an empty span if there is
 * none. */
struct span change_log_get_message_for_key_version(const struct kv *kv, const struct kv_version *v);
/* Returns a put that stores `message` as the change log entry for `key`. The caller must add the
 * put to the transaction that changes `key`. The key must start with "confman/". */
struct kv_op change_log_build_put_op(struct span key, struct span message, struct arena *arena);

/* Selects the keys under some prefixes at one revision. */
struct change_walk {
    /* If a name exists under several prefixes, the first prefix wins. */
    struct span prefixes[ENVIRONMENT_LEVELS_MAX];
    size_t n;
    int64_t revision;        /* 0 for the current revision */
    struct span from, until; /* If not empty, these limit the names to a range. */
};
/* Joins the key ranges `a` and `b` by name, which is the key without its prefix. Calls `each` once
 * per name, with the matching key from each range. Returns ERR_HISTORY_WIDE if there are more than
 * CHANGE_KEYS_SCAN_MAX keys, or an error of kv_page. */
enum err config_join_key_ranges_by_name(const struct kv *kv, const struct change_walk *a,
                                        const struct change_walk *b, struct arena *arena,
                                        void (*each)(void *context, struct span rest,
                                                     const struct kv_version *x,
                                                     const struct kv_version *y),
                                        void *context) MUST_CHECK;

/* An import of a file into one environment. The file normally holds names and values, which become
 * configs. A file of the form {"flags": {name: definition}, "$evaluators": {name: rule}} is
 * imported as flags instead. Values that are already in the store are not rewritten. */
struct import {
    struct span prefix;
    struct span keep; /* If not empty, the mode "replace" does not delete names with this prefix. */
    bool flags;
    bool nested, replace;
    bool retypes;                             /* a value that does not fit may change the type */
    bool no_bytes;                            /* the file format has no binary values */
    bool numbers_as_text, references_as_text; /* see struct docfile_options */
    const struct jdoc *document;              /* NULL until the file is parsed */
    const struct change_set *file;            /* its sorted items, and its errors */
};
enum err change_set_plan_import(struct change_set *c, const struct kv *kv,
                                struct arena *arena) MUST_CHECK;
/* Returns the key prefix that the import writes under. An import in "replace" mode deletes the keys
 * under this prefix that are not in the file. */
struct span import_get_target_key_prefix(const struct change_set *c, struct arena *arena);
/* True if an import in the mode "replace" must not delete this name, which is relative to the
 * import's prefix. */
bool import_key_is_protected_from_deletion(const struct import *import, struct span name);
/* Converts c->import->document to c->import->file. Does not read the store. */
void import_convert_file_to_changes(struct change_set *c, struct arena *arena);

/* Moves a config in all environments, with the references to it and its own schema. */
struct rename {
    struct span from, to;
};
enum err change_set_plan_rename(struct change_set *c, const struct kv *kv,
                                struct arena *arena) MUST_CHECK;

/* These make the transaction compare, and put, the fence key (guard/write_order.c). */
void config_txn_require_fence_key_unchanged(const struct kv *kv, struct kv_txn *txn,
                                            struct arena *arena);
void config_txn_add_fence(struct kv_txn *txn, struct arena *arena);
struct kv_compare mod_revision_equals(struct span key, int64_t revision);

/* ---- validating a write ---- */

/* Validates the top-level operations of a transaction's success branch against the current state.
 * Guards and schemas apply to every value that the write affects, also through inheritance or
 * references.
 *
 * It adds compares to `txn` that fail if the state that the validation has read changes. The
 * transaction gets at most KV_OPS_MAX compares in total. *compares is set to the added ones, which
 * live in the arena. Pass NULL for `compares` to add none. It may also append a put of the key
 * "confman/fence" (see guard/write_order.c).
 *
 * Errors: ERR_SCHEMA_VIOLATED, ERR_SCHEMA_STEPS, ERR_SCHEMA_INVALID, ERR_GUARD_INVALID,
 * ERR_RULES_TOO_MANY, ERR_BODY_NOT_JSON, ERR_BODY_TOO_LARGE, ERR_GUARD_SIZE, ERR_GUARD_DELETES,
 * ERR_GUARD_APPROVALS, ERR_GUARD_ROLLOUT, ERR_REFERRED, and reference errors. The details are in
 * `errors`. */
enum err config_validate_txn(const struct config_callbacks *cb,
                             const struct config_write_options *options, const struct kv *kv,
                             struct kv_txn *txn, struct arena *arena, struct kv_txn *compares,
                             struct config_errors *errors) MUST_CHECK;
/* Validates a request against schemas, guards and references before it is proposed. A dry run also
 * checks permissions and quotas. `set` is the request's change set, or NULL. */
void config_validate_request(const struct config_callbacks *cb,
                             const struct config_write_options *options,
                             const struct change_set *set, bool dry_run, const struct kv *kv,
                             struct request *r, struct arena *arena, struct kv_txn *compares,
                             struct change_outcome *out);

/* True if `key` is a schema that the caller may not change despite the permission on it. An
 * administrator needs the verb admin in all environments. Anyone else needs it where a guard
 * requires approvals or a rollout for the configs that the schema validates. */
bool guard_forbids_schema_change(const struct config_callbacks *world, const struct kv *kv,
                                 struct span key, struct arena *arena, struct config_error *out);
/* Checks one put or delete against guards only, skipping the other checks of config_validate_txn.
 * The value of a put is ignored: the put is assumed to change the key. The first entry of `errors`
 * describes the returned error. */
enum err config_check_guards(const struct config_callbacks *cb,
                             const struct config_write_options *options, const struct kv *kv,
                             struct kv_op op, struct arena *arena,
                             struct config_errors *errors) MUST_CHECK;
/* Finds a guard that forbids raw (key-value API) writes of the key. The guard may cover the key
 * itself or a value that depends on the key. Only guards that the caller can see are considered. */
bool guard_forbids_raw_write(const struct config_callbacks *callbacks, const struct kv *kv,
                             struct span key, struct arena *arena, struct span *guard_name);

/* Writes the JSON field "reaches": the environments and guards that the transaction affects. */
void config_write_txn_impact_json(struct jsonw *w, const struct config_callbacks *callbacks,
                                  const struct kv *kv, const struct kv_txn *txn,
                                  struct arena *arena);
/* Writes the JSON field "reaches": the environments and guards that the change set affects. */
void change_set_write_impact_json(struct jsonw *w, const struct change_set *c, const struct kv *kv,
                                  struct arena *arena);

/* True if a raw (key-value API) write touches a config, flag or environment. The check is cheap for
 * writes to other keys: it costs one comparison. */
bool raw_write_touches_configs(const struct kv *kv, const struct request *r);
/*
 * True if a raw (key-value API) write touches a config, flag or environment, and some guard has
 * "refuse_raw" set.
 */
bool guards_must_check_raw_kv_write(const struct links *references, const struct kv *kv,
                                    const struct request *r);
/* Describes a stored guard or schema whose name covers nothing, or returns NULL. */
const char *config_find_idle_rule(const struct kv *kv, struct arena *arena);
enum guard_raw_verdict { GUARD_RAW_ALLOWED, GUARD_RAW_OVERRIDDEN, GUARD_RAW_REFUSED };
/* Checks a raw (key-value API) write against the guards that have "refuse_raw" set. If the
 * `permits` callback is NULL, no caller may override a guard. If `fence` is not NULL, it receives
 * the compares that must still hold when the write is applied. They point into the arena and into
 * r. */
enum guard_raw_verdict guard_check_raw_write(const struct config_callbacks *callbacks,
                                             const struct kv *kv, const struct request *r,
                                             struct request_fence *fence, struct arena *arena);

/* Validates a raw write of configs, flags or environments as config_validate_txn validates any
 * other. *r is replaced if a put must keep its config's type. The compares that the result depends
 * on are added to `fence`. Everything is allocated in the arena. */
enum err config_validate_raw_write(const struct config_callbacks *callbacks, const struct kv *kv,
                                   bool overrides, const struct request **r,
                                   struct request_fence *fence, struct arena *arena,
                                   const char **detail) MUST_CHECK;

/*
 * Returns ERR_PERMISSION_DENIED if a raw (key-value API) write adds a prerequisite or shared rule
 * that the caller is not allowed to read.
 */
enum err flag_authorize_raw_write(const struct config_callbacks *callbacks, const struct kv *kv,
                                  const struct request *r, struct alloc *alloc) MUST_CHECK;
