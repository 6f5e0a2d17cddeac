/* impact: computes which values a transaction changes, as each environment reads them.
 *
 * A write affects ("reaches") more than its key: environments inherit it, configs refer to it, and
 * flags depend on prerequisites and shared rules. Guards and schemas apply to every affected value.
 * Dependents come from the index of references, so the cost depends on the number of affected
 * values and not on the size of the store. Only a change of an environment's parent scans the
 * environments concerned.
 */
#pragma once
#include "base/map.h"
#include "core/config/config_int.h"
#include "core/config/memo.h"
#include "core/rollout/rollout.h"

enum {
    /* limit on values examined per transaction, or per group of a large one */
    IMPACT_VALUES_MAX = 500000,
    /* work budget per analysis; resolving one byte of references costs 1 */
    IMPACT_WORK_MAX = 512 << 20,
    IMPACT_LOOKUP_COST = 256, /* cost of looking up one key, charged to the work budget */
    /* cost of compiling one byte of a schema, charged to the work budget */
    IMPACT_COMPILE_COST = 32,
    IMPACT_FLAG_PARSE_COST = 16, /* cost of parsing one byte of a flag */
    /* Limit on the environments examined. It is higher than ENVIRONMENTS_MAX, because raw writes
     * can create more environments than that. */
    IMPACT_ENVIRONMENTS_MAX = 5 * ENVIRONMENTS_MAX,
};

enum impact_side { IMPACT_BEFORE, IMPACT_AFTER };
enum impact_change {
    IMPACT_NONE,
    IMPACT_KILL, /* the only change is that a flag, or one of its prerequisites, is switched off */
    IMPACT_CHANGED,
};

struct impact_environment {
    struct span name;
    /*
     * The environment's parent before and after the transaction. All two-element arrays in this
     * struct are indexed by enum impact_side.
     */
    struct span parent[2];
    struct impact_environment *chain[2][ENVIRONMENT_LEVELS_MAX];
    size_t levels[2];
    bool read; /* a config or flag was looked up in this environment */
    const struct shared_rules *rules[2];
    const struct fval *rule_values[2];
    /* NULL for a real environment. If it is set, this struct is only a view: it shows the
     * environment `spring_view_of` as Spring clients see it (impact_spring.c). Such views are used
     * only during the analysis, and never appear in its results. */
    struct impact_environment *spring_view_of;
    /* True once this environment's Spring view (see spring_view_of) has been created or found
     * unnecessary. A view is needed if Spring clients inherit configs that other clients do not. */
    bool spring_checked;
    struct impact_environment *next;
};

struct impact_dependency {
    struct impact_value *value;
    const struct impact_dependency *next;
};

/* A config, flag or shared rule as seen from one environment, which may inherit it. */
struct impact_value {
    enum reference_kind kind;
    struct impact_environment *environment;
    struct span name;
    /*
     * The store key that provides the value before and after the transaction (enum impact_side);
     * empty if there is none.
     */
    struct span source[2];
    /* The value before and after the transaction, with its references unresolved. */
    struct typed_value stored[2];
    struct span cause; /* a key written by the transaction that affects this value */
    /* The values that this value referred to before the transaction, and that the transaction
     * changes. */
    const struct impact_dependency *dependencies;
    /* If this config overrides a config of an ancestor environment, Spring clients receive both.
     * They thus also depend on the values that the overridden config refers to. This lists those of
     * the values that have changed. */
    const struct impact_dependency *hidden_dependencies;
    enum impact_change change;
    bool direct;    /* the transaction writes this key in this environment */
    bool dependent; /* affected through a reference, a prerequisite or a shared rule */
    bool lost;      /* counts as a deletion for a guard's deleted_percent_max */
    /* True if the value changes only for Spring clients. `source` and `stored` then describe what
     * those clients get. */
    bool spring;
    /* True once impact_find_changes_that_affect_value has visited this value, so that it is not
     * visited twice. */
    bool traced;
    bool queued;
    /* Caches whether the value changes only through other projects' shares (shared.c). */
    enum { THROUGH_SHARES_UNKNOWN, THROUGH_SHARES_NO, THROUGH_SHARES_YES } through_shares;
    struct impact_value *next, *next_queued, *same_hash;
};

struct impact {
    const struct config_callbacks *world;
    const struct kv *kv;
    const struct kv_txn *txn;
    struct arena *arena;   /* holds the results */
    struct read_set *seen; /* receives the keys that were read; may be NULL */
    /*
     * True to count every write as a change, whatever its value. Used for raw key-value
     * transactions, where it is not known which branch will run.
     */
    bool ignore_values;
    /* The running rollouts, or NULL. They are used only with `ignore_values`, and matter if the
     * write gives an environment a new ancestor. If a rollout is changing keys of that ancestor,
     * the environment will inherit them. So those keys count as changed in the environment, even if
     * they are not stored yet. */
    const struct rollout_set *rollouts;
    const struct guard *new_guard; /* a guard that is about to be stored, or NULL */

    /* The results start here. `values` lists every value examined, including unchanged ones. */
    struct impact_value *values;
    struct impact_environment *environments;
    bool over; /* a limit was exceeded, so the results are incomplete */
    /* True if the analysis listed all keys of some environment, instead of reading only specific
     * keys. Creating any key there could then change the result. */
    bool scanned;
    /* True if this transaction and a concurrent write could invalidate each other's validation, so
     * that the one that commits later must be validated again (guard/write_order.c). It is set in
     * two cases:
     * - The transaction changes the dependencies between values, for example by adding a reference.
     * - This analysis relied on the contents of stored values. */
    bool structural;

    struct impact_value *last, *queue;
    struct map by_name, environments_by_name;
    /* Caches the result of comparing a flag's old and new definition. The key is a hash of the two
     * definitions' memory addresses. */
    struct map compared_flags;
    struct value_memo memo; /* allocated in `arena` */
    struct arena scratch;
    /* A cache of parsed guards. It is NULL until the guards of some value are first looked up. */
    struct guard_cache *guard_cache;
    /* Cache for impact_find_spring_fallback_envs: the last old and new value that it compared, and
     * the result. */
    struct {
        struct typed_value read[2];
        bool hides_less;
    } compared;
    size_t n, work;
    bool has_records;
};

/* True if the key is a config, a flag, an environment's shared rules or an environment record. */
bool impact_analysis_applies_to_key(struct span key);
/*
 * Finds the values affected by the operations first_op..end_op-1 of m->txn, by comparing the
 * current state with the state after the whole transaction. The caller sets the fields of m that
 * precede the results, and zeroes the rest.
 */
void impact_find_values_affected_by_txn(struct impact *m, size_t first_op, size_t end_op);
/* Parses a config's value, and charges the parsing to the work budget. Returns NULL if the value
 * cannot be parsed. */
struct jdoc *impact_analysis_parse_config_value(struct impact *m, struct typed_value value,
                                                struct arena *arena);
/* Adds to the work done, and sets m->over if the total exceeds IMPACT_WORK_MAX. */
void impact_analysis_consume_cpu_budget(struct impact *m, size_t work);
#define IMPACT_OVER_MESSAGE                                                                        \
    "it reaches too many values to check their guards and schemas: reduce the size or "            \
    "number of the configs that refer to it or inherit it. If it has several keys, "               \
    "change fewer keys at once"
/* Computes the impact of a change set's items. */
struct impact *impact_compute_for_change_set(const struct change_set *c, const struct kv *kv,
                                             struct arena *arena);
/* Sets change_affects_value[i] if item i of the change set affects `v`, directly or through v's
 * dependencies.
 *
 * Pass the same array in all calls for one impact analysis. A call skips the values that an earlier
 * call has visited, and relies on the array to hold their results already. */
void impact_find_changes_that_affect_value(struct impact_value *v, const struct change_set *c,
                                           bool *change_affects_value);
/* Resolves a config regardless of the caller's permissions. Secrets stay unresolved. */
bool impact_resolve_config_without_acl_check(struct impact *m, enum impact_side side,
                                             struct span source, struct span environment,
                                             struct typed_value *value, struct arena *arena);
/* Returns the store key of a config or flag, or that of the environment's shared rules. */
struct span impact_build_config_or_flag_store_key(enum reference_kind kind, struct span environment,
                                                  struct span name, struct arena *arena);
/* Returns the shared rules ("$evaluators") that the environment defines itself, without inherited
 * ones, or NULL. */
const struct fval *impact_get_env_shared_targeting_rules(struct impact *m,
                                                         struct impact_environment *e,
                                                         enum impact_side side);
/* Finds a shared rule that the environment itself defines. */
bool impact_find_shared_targeting_rule(struct impact *m, struct impact_environment *environment,
                                       enum impact_side side, struct span name,
                                       struct typed_value *out);
/* Returns the store key that the value would have in its own environment. */
struct span impact_get_store_key_of_affected_value(const struct impact_value *v,
                                                   struct arena *arena);
bool impact_caller_may_read_key(const struct impact *m, struct span key);
/* True if the caller can read the value in its environment and in the one that defines it. */
bool impact_caller_may_read_value(const struct impact *m, const struct impact_value *v,
                                  struct arena *arena);
/* True if `v`, a flag or a targeting rule, refers directly to the shared rule `name`. */
bool impact_flag_uses_shared_rule(const struct fval *v, struct span name);
/* Returns the named environment with its ancestors loaded. Call it only during
 * impact_find_values_affected_by_txn. */
struct impact_environment *impact_find_environment(struct impact *m, struct span name);
/* Returns the entry for a value, or NULL if a limit is exceeded. The first visit compares the value
 * before and after the transaction. Call it only during impact_find_values_affected_by_txn. */
struct impact_value *impact_find_or_add_affected_value(struct impact *m, enum reference_kind kind,
                                                       struct impact_environment *e,
                                                       struct span name, struct span cause);

/* ---- impact_spring.c: effects on Spring clients, computed before and after the main analysis
 * ---- */

void impact_add_spring_views(struct impact *m);
void impact_add_spring_values(struct impact *m);
/* True if the config name ends with a slash, as in "shop/". Such a config holds an object of Spring
 * properties for a whole application. A Spring client gets it from every ancestor environment, not
 * only the nearest, with the references resolved in the client's environment. */
bool impact_key_holds_spring_app_properties(struct span name);
/* Resolves a config's references as for a Spring client, without checking permissions. If the
 * environment `reader` has not been declared (it has no record in the store), it falls back to the
 * configs of the environment "default". */
bool impact_resolve_config_for_spring_client(struct impact *m, enum impact_side side,
                                             struct span source,
                                             const struct impact_environment *reader,
                                             struct typed_value *value, struct arena *arena);
/* Spring merges the config `v` with the configs of the same name in some other environments. So if
 * the write removes a property from `v`, Spring clients may still get that property from one of
 * those environments. Stores the environments in `out` and returns their number. Returns 0 if the
 * write removes no property. */
size_t impact_find_spring_fallback_envs(struct impact *m, const struct impact_value *v,
                                        struct arena *arena,
                                        struct span out[ENVIRONMENT_LEVELS_MAX]);

/* ---- staged.c ---- */

/* A config's resolved value before and after a write, as seen by clients that get the staged values
 * of running rollouts. */
struct staged_config {
    const struct impact_value *value; /* identifies the config by its name and environment */
    /* a running rollout whose new values were used to resolve the config */
    const struct rollout *rollout;
    enum err err[2]; /* ERR_NOT_FOUND if the config is missing */
    struct typed_value read[2];
    /* True if the write affects this config, and resolving the config's references reads a key that
     * the caller is not allowed to read. */
    bool hidden;
};
typedef void staged_config_callback(void *context, const struct staged_config *x);
/* Calls `visit` for each config that may depend both on a written key and on a key that is being
 * rolled out. It needs two analyses of the write:
 * - `write_impact` is the normal one. The work done and the keys read are added to it.
 * - `worst_case_impact` treats every written key as changed. Compute it with `ignore_values` and
 *   `rollouts` set. */
void impact_visit_rollout_overlap(struct impact *write_impact, struct impact *worst_case_impact,
                                  staged_config_callback *visit, void *context);
/* Returns a running rollout that the write would break, because one of the rollout's flags would
 * lose a shared rule or no longer compile. Returns NULL if there is none. */
const struct rollout *impact_find_rollout_broken_by_write(struct impact *worst_case,
                                                          struct arena *scratch);

/* ---- schema_access.c ---- */

/* True if the caller wrote the stored schema and cannot read all configs. Such a caller could use
 * the schema to guess values that it may not read (schema_access.c). */
bool schema_could_leak_values_to_caller(const struct impact *m, const struct kv_version *schema);
/* True if validating `v` against a schema could reveal something about a config that the caller may
 * not read, such as one that `v` refers to. */
bool schema_validation_would_leak_value(struct impact *m, const struct impact_value *v,
                                        struct arena *scratch);

/* ---- guard.c ---- */

/* True if the guard requires approvals or a rollout, or refuses raw writes. */
bool guard_restricts_changes(const struct guard *g);

/* Iterates over the guards that cover a value, longest prefix first. The caller sets `impact`,
 * `value` and `arena`. No guards are returned for a value that the transaction neither writes nor
 * changes.
 *
 * The iteration ends early if it exceeds the work budget, so check impact->over afterwards. Only
 * one iterator can be active on a struct impact at a time. */
struct guard_iterator {
    struct impact *impact;
    const struct impact_value *value;
    struct arena *arena;
    /* Selects which guards the iterator returns. If false, it returns the guards that apply. If
     * true, it returns those that are waived because the change only switches a flag off. */
    bool waived;
    const struct parsed_guard *at;
    struct span name;
    struct guard guard; /* the current guard; its pointers point into the impact's arena */
    /* True if the current guard was already returned earlier in the same impact analysis, for
     * example for another value. */
    bool repeated;
    bool invalid; /* true if the stored guard cannot be parsed */
    /* True if the guard applies only indirectly. The guard does not name this config, but clients
     * read the config merged with guarded ones, as one document or as Spring properties
     * (guard_covers). */
    bool merged;
};
bool guard_walk_next(struct guard_iterator *w);
/* True if the guard `g`, stored under `name`, applies to the value `v`. It applies in two cases:
 * - `name` is the value's name or a prefix of it.
 * - Clients can read `v` merged with the guarded configs, as one document or as Spring properties.
 *   This case counts only for guards that require approvals or a rollout, or refuse raw writes. */
bool guard_covers(struct impact *m, const struct guard *g, struct span name,
                  const struct impact_value *v, struct arena *scratch);

/* True if the write must be refused because it changes the ancestors of a guarded environment. A
 * client needs permissions on all ancestors of its environment, so such a write could lock clients
 * out. The write is allowed if the caller administers the environment, or if the write also changes
 * a guarded value and will therefore be reviewed. Resets `scratch`. */
bool guard_forbids_new_ancestors(struct impact *m, struct arena *scratch, struct arena *arena,
                                 struct config_error *out);

enum guard_requirement_kind { GUARD_APPROVALS, GUARD_ROLLOUT, GUARD_APPROVALS_OR_ROLLOUT };
/* The approvals that one guard requires of a change. */
struct guard_review {
    struct span name;
    struct span project; /* empty unless it is the guard of a project */
    bool visible;        /* The caller may see its name. */
    int64_t approvals;
    struct change_set keys; /* those of guard_requirements.keys that this guard covers */
    struct guard_review *next;
};
struct guard_requirements {
    int64_t approvals; /* of the strictest guard */
    bool author_too;
    bool over; /* a limit was exceeded, so some guards' requirements may be missing */
    /* True if some affected value has a guard with the kind of requirement that was asked about,
     * such as approvals. That kind is the argument `demand` of guard_find_demands. */
    bool guarded;
    bool indirect; /* true if the requirement applies to an indirectly affected value */
    /* The store keys on which an approver needs permission. The list has:
     * - For each guarded value, its key in the environment that reads it. For example, if "prod"
     *   inherits a changed config, this is the config's key in "prod".
     * - Each written key that affects no guarded value. */
    struct change_set keys;
    size_t n_guarded_keys;        /* the number of keys of the first kind, which come first */
    struct guard_review *reviews; /* only if the demand is GUARD_APPROVALS */
};
struct guard_requirements guard_find_demands(const struct change_set *c, const struct kv *kv,
                                             enum guard_requirement_kind demand,
                                             struct arena *arena);
/* Counts the deletion of the config or flag w->value against the guard w->guard, which limits the
 * percentage of values that one write may delete. */
void guard_count_deletion(struct guard_counts *all, const struct guard_iterator *w, bool hide_name,
                          struct arena *arena);

/* True if the write deletes a larger percentage of values than a guard allows. `i` selects that
 * guard's entry in `all`. Deleting a single config is always allowed. Afterwards the caller must
 * check m->over, which means that a limit was exceeded and the result is unreliable. */
bool guard_deletion_limit_exceeded(const struct guard_counts *all, size_t i, struct impact *m,
                                   struct arena *arena, struct config_error *out);

/* True if the project has a guard that applies in the environment. Call it only from an active
 * guard_iterator. */
bool guard_of_project_applies(struct impact *m, struct span project, struct span environment,
                              struct arena *scratch);

/* ---- shared.c ---- */

struct share;
/* Fills in all but the reader. Returns false unless `v` is a config or segment of a project. */
bool impact_value_as_share(const struct impact_value *v, struct share *out);
/* True if the guard of v's project does not apply, because `v` changes only through what other
 * projects share with it, and their review governs that change. */
bool guard_yields_to_owner(struct impact *m, const struct impact_value *v, struct arena *scratch);

/* ---- draft_permissions.c ---- */

/* Checks that an approval by as_user (empty for the caller) would count for one of the guards. That
 * needs review permission on all that this guard covers, and on the keys that no guard covers. */
enum err draft_authorize_review_for_a_guard(const struct guard_requirements *demands,
                                            struct span as_user) MUST_CHECK;

/* Returns a message if an action on a draft was denied for lack of the admin permission, and
 * otherwise NULL. That permission is needed in each environment whose parent or shared rules are
 * set by a change in `keys`. `action` names the action in the message, such as "publishing".
 *
 * Always returns NULL if the caller is not allowed to read all keys of `c`. */
const char *draft_explain_missing_admin_permission(const struct change_set *c,
                                                   const struct change_set *keys,
                                                   const char *action, struct arena *arena);

/* ---- draft_dependencies.c ---- */

/* Writes two JSON fields of an approval:
 * - "dependencies": the changes can make a guarded config or flag depend on further values, such as
 *   the target of a new reference. This field is a hash of those values. The approval is valid only
 *   while the hash stays the same.
 * - "reached": an array of the environments that the changes affect, followed by an object that
 *   identifies the affected values.
 *
 * If the analysis exceeds a limit and there are guards, returns false. If there are no guards, it
 * succeeds with an incomplete "reached". That is safe: at worst the approval is later treated as
 * outdated. */
bool draft_write_impact_json_for_approval(struct jsonw *w, const struct change_set *c,
                                          const struct kv *kv, struct arena *arena);
/* True if the stored JSON value is an array that contains the name. `list` may be NULL. */
bool draft_json_array_contains(const struct jdoc *list, struct span name);
/* Marks the loaded approvals that are outdated, and returns true if there are any. `c` must hold
 * the draft's changes. An approval is outdated in three cases:
 * - The draft's dependencies no longer match the digest that is stored in the approval.
 * - The draft now affects a guarded value that it did not affect when it was approved.
 * - The draft now affects only some of the guarded values that were approved together. */
bool draft_mark_outdated_approvals(const struct change_set *c, const struct kv *kv,
                                   const struct draft *d, struct arena *arena);
/* Finds the store keys that guarded values will depend on after the transaction, and adds them to
 * m->seen (the set of keys that validation has read). This covers each config or flag that the
 * transaction affects and whose guard requires approvals. */
void impact_collect_guard_inputs(struct impact *m);
/* A callback that receives one value `v` which the rollout `r` affects. `staged` is the impact
 * analysis of that rollout. `v` and `staged` are valid only during the call. */
typedef void staged_reader_callback(void *context, const struct rollout *r, struct impact *staged,
                                    const struct impact_value *v);
/* Finds the guarded values that a write changes for the clients of a running rollout, and calls
 * `visit` for each. For example, the rollout's new value of config A refers to config B, and the
 * write changes B. A then changes only for the clients that have the new value. A value may be
 * visited twice.
 *
 * Compute `write_impact` with `ignore_values` and `rollouts` set. If write_impact->over is set
 * afterwards, a limit was exceeded and values may have been missed. */
void impact_visit_staged_changes(struct impact *write_impact, staged_reader_callback *visit,
                                 void *context);
/* True if a value being rolled out (write->rollouts) may depend on a value that the write
 * affects. */
bool impact_may_include_active_rollouts(struct impact *write);
/* Builds the transaction that writes the rollout's new values. Returns false if one of its staged
 * values is missing. */
bool rollout_build_commit_txn(const struct rollout *r, const struct kv *kv, struct arena *arena,
                              struct kv_txn *out);

/* ---- guard/raw.c ---- */

/*
 * Returns a leased key on which a value covered by the new guard depends, or an empty span. A key
 * is deleted when its lease expires, which no guard can prevent. So a guard with "refuse_raw" must
 * never cover a value that depends on a leased key.
 */
struct span guard_find_dependency_on_leased_key(const struct config_callbacks *callbacks,
                                                const struct kv *kv, const struct guard *g,
                                                struct span name, struct arena *arena);

/* ---- impact_reads.c ---- */

/* True if the transaction makes `v` depend on a key with a lease. `m` must have been computed with
 * `ignore_values` set, because a value can gain such a dependency without its content changing. */
bool impact_adds_leased_dependency(struct impact *m, const struct impact_value *v,
                                   struct arena *arena);
/* Checks whether the transaction makes `v` depend on a key that is being rolled out, for example by
 * adding a reference to it. Returns that rollout from m->rollouts, or NULL. `m` must have been
 * computed with `ignore_values` set. */
const struct rollout *impact_find_dependency_rollout(struct impact *m, const struct impact_value *v,
                                                     struct arena *arena);
/* Returns a running rollout that conflicts with the write's effect on the value `v`, or NULL. A
 * rollout and a write conflict if one would hide the other's change. For example, a rollout changes
 * a config in a parent environment, and the write sets that config to its old value in a child
 * environment. Switching a flag off is never a conflict.
 *
 * Pass two impact analyses of the write:
 * - `write` is the normal one.
 * - `worst_case` treats every written key as changed, and contains `v`. Compute it with
 *   `ignore_values` and `rollouts` set. */
const struct rollout *impact_find_conflicting_rollout(struct impact *write,
                                                      struct impact *worst_case,
                                                      const struct impact_value *v,
                                                      struct arena *arena);

/* ---- guard/plan.c ---- */

/* A guard with "rollout": true requires a small first wave. Unless the plan has gates, it also
 * requires a wait (bake time) of at least this many seconds per wave. */
enum { GUARD_BAKE_MIN_S = 10 /* the time that the health gate needs by default */ };
bool guard_rollout_wave_qualifies_as_canary(const struct rollout_wave *w);
/* Merges into *plan the rollout plans that guards prescribe for the affected configs and flags, and
 * adds the guarded environments to plan->environments. Sets *is_mandated if any guard prescribes a
 * plan. Returns an error message, or NULL.
 *
 * A guard with "rollout": true prescribes no plan, but has minimum requirements, such as a small
 * first wave. If *is_mandated is set, the merged plan must meet those requirements too. */
const char *guard_merge_required_rollout_plans(struct impact *m, struct rollout_plan *plan,
                                               bool *is_mandated, struct arena *arena);

/* ---- guard/report.c ---- */

/* True if the caller is allowed to see the name of the iterator's current guard. */
bool guard_is_visible_to_caller(const struct impact *m, const struct guard_iterator *iterator);
/* Returns the JSON array of the environments and guards that the transaction affects. */
struct span impact_environments_json(struct impact *m, struct arena *arena);

/* ---- guard/write_order.c ---- */

/* Returns a compare that fails if a key in the range is put after the current revision. */
struct kv_compare config_compare_no_puts(const struct kv *kv, struct span key, struct span end);

/* Returns a compare that fails if the key "confman/fence" has been written since this call. */
struct kv_compare config_build_fence_precondition(const struct kv *kv);

enum { FENCE_COMPARES_MIN = 2 };

/* Appends up to `capacity` compares that fail if a concurrent write invalidates the impact analysis
 * `m`, and returns their number. `capacity` is at least FENCE_COMPARES_MIN. If m->structural is
 * set, also adds a put of the key "confman/fence", which makes the compares of concurrent writes
 * fail (guard/write_order.c). */
size_t impact_build_compares(const struct impact *m, struct kv_txn *txn, struct kv_compare *out,
                             size_t capacity, struct arena *arena);
/* Builds the compares that make a raw write fail if a concurrent write invalidates the impact
 * analysis `m`. The caller passes one range, [deleted, deleted_end), that encloses everything the
 * raw write deletes. The compares also fail if a concurrent write puts a key in that range. */
void impact_build_raw_compares(const struct impact *m, struct span deleted, struct span deleted_end,
                               struct request_fence *out, struct arena *arena);
