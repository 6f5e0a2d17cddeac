/* check: the state of validating one transaction, which several files share. */
#pragma once
#include "core/config/guard/impact.h"

struct validator {
    struct variant_checker *variants; /* NULL until a flag or shared rule is written */
    struct prerequisite_checker *prerequisites;
    const struct config_callbacks *callbacks;
    const struct config_write_options *consent;
    const struct kv *kv;
    struct arena *arena; /* the request's arena; holds the reported errors */
    struct arena *scratch;
    struct config_errors *errors;
    uint64_t steps; /* schema validation steps used so far */
    enum err err;   /* the first error */
    bool ignores_rollouts, changes_environments, checked_ancestors;
    struct span known_environment; /* the last one that was found to exist */
    struct {
        struct span project;
        struct environment_names environments; /* where that project can have configs */
    } named;
    bool conflicts_with_rollouts; /* true if the write must fail during a rollout of its keys */
    bool schemas, guards;         /* true if any schemas or guards exist */
    bool warned_of_secret, writes_schemas;
    size_t secret_bytes; /* of configs and secrets that secret_refs.c has read */
    /* The transaction's own schemas that were used last, each with the address of its text. */
    struct written_schema {
        const uint8_t *text;
        struct schema *compiled;
    } written[CHANGE_SCHEMAS_MAX];
    size_t n_compiled;
    struct guard_counts deleted;
    struct resolve_context resolving;
    struct read_set seen; /* keys read while resolving references */
    struct arena kept;    /* memory for the cycle finder, which is created on first use */
    struct cycles *cycles;
    struct dangling_refs_search dangling;
    struct impact impact; /* computed only if schemas or guards exist; allocated in `kept` */
};

static inline void add_error(struct validator *c, enum err e, const struct config_error *error)
{
    c->err = c->err == ERR_OK ? e : c->err;
    config_error_add(c->errors, error, c->arena);
}

void config_validate_schema_definition(struct validator *c, const struct kv_put *put);
bool config_txn_writes_schemas(const struct kv_txn *txn);
/* True if a schema has this name once the transaction is applied. It is *stored, or if that is
 * NULL, the transaction's own, which is *written. */
bool config_find_schema_after_txn(struct validator *c, struct span name,
                                  const struct kv_version **stored, const struct schema **written);
void config_free_written_schemas(struct validator *c);
/* `put` is NULL for a deletion. */
void config_check_schema_writer(struct validator *c, struct span key);
void config_validate_guard_write(struct validator *c, struct span key, const struct kv_put *put);
/* These return false after an error about an unknown environment. */
bool config_require_environment(struct validator *c, struct span name);
bool config_check_environment_of_put(struct validator *c, const struct kv_put *put);
/* `key` is an environment's record that the transaction puts or deletes (check_environment.c). */
void config_validate_environment_write(struct validator *c, struct span key, bool deletes);
/* Checks the name of a new config, schema or guard, and a config's numbers (check_name.c). */
void config_check_new_name(struct validator *c, const struct kv_put *put);
/* Checks the put of a flag or segment. c->variants must be open (check_needs.c). */
void config_check_flag_needs(struct validator *c, const struct kv_put *put);
/* Refuses a deletion or a raw put that would switch the flag `key` on (check_flag.c). */
void config_check_flag_switch(struct validator *c, const struct kv_op *op, struct span key);
/* Checks the secrets that a config uses after it is put or deleted (secret_refs.c). */
void config_check_secret_refs(struct validator *c, struct span key, bool deletes);
/* If `key` is a secret, refuses a write that takes from it what a config still refers to. */
void config_check_secret_write(struct validator *c, struct span key);
