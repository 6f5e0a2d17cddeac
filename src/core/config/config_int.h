/* config_int: declarations shared by the files of core/config. */
#pragma once
#include "base/number.h"
#include "core/config/config.h"
#include "core/flag/flag.h"
#include "core/secret/secret.h"

struct rollout;

/* ---- environment.c ---- */

/* Fills out with the environment and its ancestors, nearest first, as if the transaction (which may
 * be NULL) were applied. Returns their number. */
size_t environment_ancestry_after_txn(const struct kv *kv, const struct kv_txn *txn,
                                      struct span name, int64_t revision, struct arena *arena,
                                      struct span *out);

/* True if the environment whose record is `key` certainly has no child environments after the
 * transaction: it has none now, and the transaction writes no other environment's record. Returns
 * false without checking if `txn` is NULL or is large. */
bool environment_has_no_children_after_txn(const struct links *references, const struct kv_txn *txn,
                                           struct span key, struct arena *arena);
/* Checks an environment record that the transaction writes against the limits on inheritance and on
 * the number of environments. Errors: ERR_ENVIRONMENTS, ERR_CYCLE. */
enum err environment_check_count_and_inheritance(const struct links *references,
                                                 const struct kv *kv, const struct kv_txn *txn,
                                                 struct span key, struct arena *arena,
                                                 const char **detail) MUST_CHECK;
/* Returns ERR_REFERRED if the transaction deletes this environment while another one still has it
 * as its parent. *detail names the children that the caller may read. */
enum err environment_check_no_orphans(const struct config_callbacks *callbacks, const struct kv *kv,
                                      const struct kv_txn *txn, struct span key,
                                      struct arena *arena, const char **detail) MUST_CHECK;

/* ---- rule.c ---- */

/* Returns a compare that fails if any key under a prefix is created or changed after the current
 * revision. `keys` selects the prefix of the schemas, the guards or the environment records. The
 * compare's cost is bounded, because RULES_MAX and ENVIRONMENTS_MAX limit the number of those
 * keys. */
struct kv_compare config_prefix_unchanged(const struct kv *kv, enum keys_prefix_id keys);

/* Number of compares that are added to a write to detect a concurrent change of schemas or guards.
 * Compares for referenced keys are not included. */
enum { CONFIG_RULE_COMPARES = 2 };

/* Iterates over the names of the schemas or guards that can apply to a config key: the key itself,
 * then each prefix that ends with a slash, longest first, and finally the empty name.
 * config_key_prefix_iterator_next returns false at the end. */
struct key_prefix_iterator {
    struct span key, name; /* name is set by config_key_prefix_iterator_next */
    bool begun, over;
};
bool config_key_prefix_iterator_next(struct key_prefix_iterator *iterator);
/* Returns the rule with this name, or NULL. kind is KEYS_SCHEMA or KEYS_GUARD. */
const struct kv_version *config_find_schema_or_guard(const struct kv *kv, enum keys_prefix_id kind,
                                                     struct span name, struct arena *arena);
int64_t config_count_schemas_or_guards(const struct kv *kv, enum keys_prefix_id kind,
                                       struct arena *arena);

/* ---- schemas.c ---- */

/* Returns the compiled schema stored in v, or NULL if it is invalid. Valid until the next call. */
const struct schema *schema_cache_get(struct schemas *s, const struct kv_version *v);

/* ---- guard.c ---- */

enum { GUARD_BYTES_MAX = 4096 };
struct guard {
    int64_t value_bytes_max, deleted_percent_max; /* -1 for no limit */
    int64_t approvals;                            /* approvals that a change requires; 0 for none */
    bool author_may_approve;                      /* true if the author's own approval counts */
    const struct jdoc *rollout; /* JSON true or a rollout plan; NULL if no rollout is required */
    bool flags;                 /* the guard also covers flags */
    bool names_flags; /* its JSON says so, which marks it as a guard that is meant for flags */
    /* True if changing a guarded value through the plain key-value API (etcd's) needs the
     * permission "override". */
    bool refuse_raw;
    const struct jdoc *environments; /* array of environment names; NULL for all */
    /* If set, the guard covers what this project owns, instead of what its name says. */
    struct span project;
    struct guard_git { /* of a project's guard; see guard/git.h */
        const struct span *environments;
        size_t n;
        struct span key, user;
        bool governs; /* the value that an iterator is at */
    } git;
};
extern const struct guard guard_none;

/* Parses a guard, allocating in the arena. If it is invalid, calls the callback for every error and
 * returns false. */
bool guard_read(struct span text, struct arena *arena, struct guard *out,
                void (*tell)(void *context, struct span pointer, const char *why), void *context);
bool guard_applies_to(const struct guard *g, struct span environment);

/* Counts the configs that a transaction deletes, per guard and environment. */
struct guard_counts {
    struct guard_count *items; /* allocated in the arena */
    size_t n, cap;
};

void guard_counts_add(struct guard_counts *all, const struct guard_counts *more,
                      struct arena *arena);

/* ---- reference.c ---- */

/* A parsed reference: the text between "${" and "}". */
struct reference {
    struct span text;
    bool secret;
    struct span environment; /* environment of the config; empty for the reader's environment */
    struct span key;         /* config key, or secret path */
    /* For a reference to a secret: the secret's namespace, and the field to read. */
    struct span name_space, member;
};
/* Parses a reference. Returns false if it is invalid, but still fills in *out as far as
 * possible. */
bool reference_read(struct span text, struct reference *out);
/* Sets *text to what stands between the braces of the next reference in *rest, and moves *rest
 * past it. Returns false if there is none. */
bool reference_next(struct span *rest, struct span *text);
/* Calls the callback for each valid reference in a value. type is an enum kv_type. The spans point
 * into the value or the arena. */
void config_for_each_reference(struct span value, uint8_t type, struct arena *arena,
                               void (*tell)(void *context, const struct reference *r),
                               void *context);

/* A key that was read while validating a write. The validation holds only while that key is
 * unchanged. */
struct read_key {
    struct span key;
    int64_t mod_revision; /* 0 if the key did not exist */
    uint64_t hash;
};
struct read_set {
    struct arena *arena;
    struct read_key *items;
    size_t n;
    bool over; /* true if keys were dropped because the set is full */
};
void read_set_add(struct read_set *s, struct span key, int64_t mod_revision);
/* Builds compares that fail if a key of the set changes. Keys that the caller cannot read are
 * skipped.
 *
 * If there are too many keys, builds a single range compare instead. Such a compare cannot detect
 * deletions. Returns false if a range compare is needed but not possible, for example because the
 * caller is not allowed to read the range. */
bool read_set_build_compares(const struct read_set *s, const struct config_callbacks *world,
                             const struct kv *kv, struct kv_compare *out, size_t max_compares,
                             size_t *n);

/* Detects reference cycles in the state as it will be after the transaction. */
struct cycles;
struct cycles *reference_cycle_finder_open(const struct links *links, const struct kv *kv,
                                           const struct kv_txn *txn, struct arena *arena,
                                           struct read_set *seen);
/* Checks whether the references of a written config lead back to that config. The check covers the
 * config's environment and those that inherit from it.
 *
 * Returns ERR_CYCLE if they do, and sets *cycle_environment to the environment that has the cycle.
 * Returns ERR_REFERENCE_LIMIT if there are too many references to follow. */
enum err reference_find_cycle(struct cycles *r, struct span environment, struct span key,
                              struct span *cycle_environment) MUST_CHECK;

/* ---- resolve.c ---- */

enum {
    RESOLVE_DEPTH_MAX = 16,        /* maximum length of a chain of references */
    RESOLVE_REFERENCES_MAX = 1000, /* most references followed for one config read or one write */
    RESOLVE_BYTES_MAX = 4 << 20,   /* output bytes, summed over all expansion steps */
    RESOLVE_PARSED_MAX = 16 << 20, /* bytes of JSON parsed to follow references */
    /* Resolving one reference is charged to the work budget as this many bytes. */
    RESOLVE_REFERENCE_COST = 4096,
};
struct typed_value {
    struct span value;
    uint8_t type;
};
/* Returns the index of the first operation that can have this key or a later one. A transaction of
 * more than KV_OPS_MAX operations must be sorted by key. Of any other, the result is 0. */
size_t config_txn_seek(const struct kv_txn *txn, struct span key);
/* Looks up a key as if the transaction (which may be NULL) were applied. Sets *written_by_txn if
 * the transaction writes the key. Otherwise the read is recorded in the read set `seen`, unless
 * that is NULL. */
bool config_lookup_after_txn(const struct kv *kv, const struct kv_txn *txn, struct read_set *seen,
                             struct span key, int64_t revision, bool *written_by_txn,
                             struct typed_value *out);

/* ---- links.c ---- */

enum reference_kind {
    LINK_CONFIG,
    LINK_FLAG, /* a flag that is a prerequisite of another flag */
    LINK_RULE, /* a named targeting rule ($evaluators) that an environment's flags share */
    LINK_SECRET,
};
/* Splits the store key of a config, a flag or an environment's shared flag rules. Returns false for
 * any other key. *name is empty for shared rules (LINK_RULE). */
bool link_parse_store_key(struct span key, enum reference_kind *kind, struct span *environment,
                          struct span *name);
/* Returns false if the flag definition certainly has no prerequisites and uses no shared rules. A
 * result of true means only that it might. */
bool flag_might_have_dependencies(struct span value);
/* Builds an index that covers only guards, not references. The caller must close it. */
struct links *links_open_for_guards(const struct kv *kv, struct alloc *alloc);
/* True if some guard has "refuse_raw". If the index `l` is NULL, this function and the links_may_*
 * functions return true, which is the safe answer. */
bool links_guard_may_refuse_raw(const struct links *l);
/* True if some reference explicitly names the environment of the config that it points to. */
bool links_may_cross_environments(const struct links *l);
bool links_may_have_children(const struct links *l, struct span environment, struct arena *arena);
/* Visits each environment that a guard lists by name, if that guard restricts changes. Stops when
 * the callback returns false. */
void links_for_each_guarded_environment(const struct links *l,
                                        bool (*visit)(void *context, struct span name),
                                        void *context);

/* Calls the callback for each key that refers to `name`, until the callback returns false. `place`
 * has one of three meanings:
 * - If `name` is a secret, `place` is that secret's namespace.
 * - With `exactly`, only keys whose reference explicitly names the environment `place` are visited.
 * - Otherwise, only keys that are stored in the environment `place` are visited. */
size_t links_for_each_referrer(const struct links *l, enum reference_kind kind, bool exactly,
                               struct span place, struct span name, struct arena *arena,
                               bool (*tell)(void *context, struct span key), void *context);

/* ---- prerequisites.c ---- */

/* Returns the list of a flag's prerequisites, which is empty if the definition is invalid. */
struct fval flag_parse_prerequisites(struct span definition, struct arena *arena);

/* ---- variants.c ---- */

/* Approximate limit on the bytes of shared flag rules that are examined to validate one write.
 * Rules beyond the limit are not checked. If one of them selects a missing variant, the error
 * appears only when the flag is evaluated. */
enum { VARIANT_WORK_MAX = 16 << 20 };
struct variant_checker *
feature_flag_variant_validator_open(const struct config_callbacks *callbacks, const struct kv *kv,
                                    const struct kv_txn *txn, struct arena *arena);
void feature_flag_variant_validator_close(struct variant_checker *c);
/* True if, after this put of a flag or of shared rules, a targeting rule would return a variant
 * that its flag does not define. The error's message is allocated in `arena`. */
bool flag_put_has_unknown_variant(struct variant_checker *c, const struct kv_put *put,
                                  struct arena *scratch, struct arena *arena,
                                  struct config_error *out);

/* ---- referrers.c ---- */

/* State of the search for references that a transaction would leave dangling. */
struct dangling_refs_search {
    const struct config_callbacks *world;
    const struct kv *kv;
    const struct kv_txn *txn;
    struct arena *scratch;
    void (*tell)(void *context, enum reference_kind kind, struct span key, struct span environment,
                 struct span name); /* called for each key whose reference would dangle */
    void *context;
    struct parsed_flagset *flagsets; /* parsed shared flag rules, cached in flagsets_arena */
    struct arena *flagsets_arena;
    int64_t rule_checks; /* work done so far to check the shared rules that the write removes */
    size_t looked;       /* number of referring keys examined so far */
    /* The config, flag or shared rule that is being deleted. The search looks for references to
     * it. */
    struct span environment, name;
    struct span told[CONFIG_FAULTS_MAX]; /* referrers already reported, to avoid duplicates */
    size_t n_told;
};
/* Reports the keys whose references would dangle if this target were deleted. */
void dangling_find_references(struct dangling_refs_search *m, enum reference_kind kind,
                              struct span environment, struct span name);
/* Used when a write removes shared targeting rules. Reports the flags that still use a removed
 * rule. `before` and `after` are the JSON of the environment's shared rules. Returns false if there
 * are too many removed rules to check in all environments. */
bool dangling_check_removed_rules(struct dangling_refs_search *m, struct span environment,
                                  struct span before, struct span after);
/* True if the search has reached its limit, and may have missed references. */
bool dangling_search_is_incomplete(const struct dangling_refs_search *m);
/* Fills in the error for a dangling reference. It names the referring key only if the caller is
 * allowed to read that key. */
void dangling_build_error(const struct config_callbacks *world, enum reference_kind kind,
                          struct span key, struct span environment, struct span name,
                          struct arena *arena, struct config_error *out);

/* ---- change.c ---- */

/* True if this write ends the key's active rollout. A write does so if it switches a flag off, has
 * now=true or is a rollback. Such a write must not be skipped even if it equals the stored value,
 * because some clients have the rollout's value instead. Validation decides whether the caller is
 * allowed to end the rollout. */
bool change_would_end_active_rollout(const struct change_set *c, struct span key, struct span value,
                                     struct arena *arena);
/* True if the key has the value that the change gives it. */
bool change_is_applied(const struct change *x, const struct kv *kv);
/* Drops the planned items that need no write, as the kind of request defines that. */
void change_set_drop_unchanged(struct change_set *c, const struct kv *kv, struct arena *arena);
/* Returns the bytes that the change counts towards CHANGE_BYTES_MAX. */
size_t change_size_bytes(const struct change_set *c, const struct change *x);
/* Counts a key that is not written because it is already stored as requested. */
void change_set_record_unchanged_key(struct change_set *c, struct span key);
/* Returns the keys of the flags that a scheduled draft will delete, or will write as enabled (even
 * if they are enabled already). These flags matter because publishing the draft could undo an
 * operator's emergency switch-off. If the drafts are too large to read, the result includes the key
 * prefix of all flags, which stands for every flag. */
struct change_set *draft_find_due_flags(const struct kv *kv, struct arena *arena);
/* Removes the changes that would only write a key's current value again, like
 * change_set_check_versions. It keeps such a change if writing it would end a
 * running rollout of the key (see change_would_end_active_rollout). */
void change_set_drop_noops(struct change_set *c, const struct kv *kv, struct arena *arena);
/* Builds the transaction, unless the set has errors, is empty or is too large.
 * Call change_set_check_versions first. */
void change_set_build_txn(struct change_set *c, struct arena *arena, struct change_outcome *out);
void change_outcome_set_error(struct change_outcome *out, enum err e, const char *detail);

/* ---- draft.c, draft_permissions.c: authorization returns the errors of machine_permits ---- */

/* Performs any draft action other than get and list. */
void draft_perform_action(struct change_set *c, const struct kv *kv, struct arena *arena,
                          struct change_outcome *out);

/* Validates a draft as for publishing, and adds the operations that mark it as rolling out. */
void draft_mark_rolling(struct change_set *c, struct draft *d, const struct kv *kv, int64_t rollout,
                        struct arena *arena);
/* If the draft is rolling out, adds the operation that marks it as published (done) or failed. */
void draft_mark_rollout_ended(struct change_set *c, const struct kv *kv, const struct rollout *r,
                              bool done, struct span why, struct arena *arena);
/* True if the caller has the explicit "approve" permission on the key; write permission is not
 * enough. */
bool draft_caller_may_approve_changes_to_key(const struct config_callbacks *callbacks,
                                             struct span key);

/* Checks that as_user (empty for the caller) can read every key that the change set changes. */
enum err draft_authorize_read_of_all_keys(const struct change_set *c, struct span as_user,
                                          struct arena *arena) MUST_CHECK;
/* Checks that the caller may publish the changes. For every key, that needs either the "publish"
 * permission, or both put and delete. */
enum err draft_authorize_publish(const struct change_set *c) MUST_CHECK;
/* Returns a message that says which permission the caller needs to publish the changes. Returns
 * NULL unless the caller can read every changed key, because the message could reveal a key's
 * name. */
const char *draft_explain_publish_denial(const struct change_set *c, struct arena *arena);
/* Checks that as_user (empty for the caller) may review the changes. For every key, that needs
 * the verb "approve" or "write". */
enum err draft_authorize_review_of_all_keys(const struct change_set *c,
                                            struct span as_user) MUST_CHECK;
/* Checks that the caller may review the draft. Either of these is enough:
 * - Review permission on all keys that the draft changes.
 * - Read permission on those keys, plus review permission on the affected values of one guard. */
enum err draft_authorize_reviewer(const struct change_set *c, const struct kv *kv,
                                  struct arena *arena) MUST_CHECK;
/* Returns a change set with the changes of the draft `d`, and with all other fields copied from
 * `set`. */
struct change_set draft_stored_changes(const struct change_set *set, const struct draft *d,
                                       struct arena *arena);
/* Checks that the caller can edit, delete or unschedule the draft: its author and reviewers can. */
enum err draft_authorize_edit(const struct change_set *c, const struct kv *kv,
                              const struct draft *d, struct arena *arena) MUST_CHECK;

/* ---- change/parse.c ---- */

/* Validates the flag definition `value`, and stores it in change->value. Returns an error message,
 * or NULL. */
const char *change_parse_feature_flag_definition(struct span name, const struct jdoc *value,
                                                 struct arena *arena, struct change *change);
/* Validates the rules shared by an environment's flags. Returns an error message, or NULL. */
const char *flagset_validate_shared_rules(struct span text, struct arena *arena);
const char *flag_name_validation_error(struct span name);
/* Returns "<prefix><environment>", followed by "/<name>" if name is not empty. */
struct span flag_build_store_key(enum keys_prefix_id keys, struct span environment,
                                 struct span name, struct arena *arena);

/* ---- check.c: validation in steps ---- */

/* Validates a large transaction a few operations at a time, in any order. The transaction must be
 * sorted by key and have only puts and deletes. The arena gets the errors. */
struct config_validator;
struct config_validator *config_validator_open(const struct config_callbacks *cb,
                                               const struct config_write_options *options,
                                               const struct kv_txn *txn, struct arena *arena,
                                               struct config_errors *errors);
/* Validates the operations in [from, to), within the limits of a single request, and counts their
 * deletions. Returns the first error of any call. *stop says that further calls are pointless. */
enum err config_validator_check(struct config_validator *v, const struct kv *kv, size_t from,
                                size_t to, struct guard_counts *deleted, bool *stop) MUST_CHECK;
/* Checks the deletions of the whole transaction against the guards' limits. */
enum err config_validator_check_deletions(struct config_validator *v, const struct kv *kv,
                                          const struct guard_counts *deleted) MUST_CHECK;
void config_validator_close(struct config_validator *v);

/* mesh.c: validates a service mesh config; other configs always pass. Errors: ERR_SCHEMA_VIOLATED,
 * ERR_ROUTE_NOWHERE. */
enum err config_validate_service_mesh_config(const struct resolve_context *scope, bool forced,
                                             struct span key, struct span value,
                                             struct config_errors *errors, struct arena *arena);

/* Returns the next string value in the JSON text, with its quotes, and moves *at past it. Field
 * names are skipped. Returns an empty span if there is none. */
struct span config_next_json_string(struct span json, size_t *at);

/* Converts a rollback's target time into a target revision. Uses the revision of the last write to
 * any of the rollback's keys at or before that time. If there is no such write, uses revision 1,
 * which may have been compacted. */
void change_set_resolve_rollback_time(struct change_set *c, const struct kv *kv,
                                      struct arena *arena);
