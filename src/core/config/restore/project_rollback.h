/* project_rollback: restores a project's configs, flags, segments and schemas, and on request its
 * secrets, from the history or from a backup.
 *
 * The command line extracts the project's keys from a backup (project_backup_write), and sends them
 * as the field "backup". The server trusts nothing in it: each key must be the project's, and each
 * changed value is validated like any other write. Secrets stay encrypted on the way. */
#pragma once
#include "core/config/restore/secret_change.h"
#include "core/project/project.h"

/* The number of a secret's version that was in effect once, but that its record no longer has. */
#define SECRET_VERSION_LOST INT64_MAX

struct project_rollback {
    struct span folder; /* of the secrets of `environment`, once the project has been read */
    struct span name;
    struct span environment; /* empty for all environments, and the schemas */
    bool secrets;
    struct change *backup; /* sorted by key */
    size_t n_backup;       /* 0 for a rollback from the history */
    struct arena *arena;   /* the request's */
};

/* Returns the prefixes of the values that the rollback covers in these environments. */
struct span *project_rollback_scopes(const struct project_rollback *r,
                                     struct project_names environments, size_t *n,
                                     struct arena *arena);
/* Returns the prefix of the secrets that it covers on request. */
struct span project_rollback_secrets(const struct project_rollback *r, struct arena *arena);
/* Finds the version that readers of a secret had at the target of the rollback `c`, or without a
 * target the last one. Its number is 0 if they had none. `now` is the secret's current record.
 * Returns why that cannot be known, or NULL. */
const char *secret_find_at_target(const struct change_set *c, const struct kv *kv,
                                  const struct kv_version *now, struct secret_version *out);
enum err change_set_plan_project_rollback(struct change_set *c, const struct kv *kv,
                                          struct arena *arena) MUST_CHECK;

/* ---- backup.c ---- */

/* Writes the field "backup" for the rollback `c`, from the store of a backup. Without a target, it
 * takes the newest state. Returns why it cannot, or NULL. */
const char *project_backup_write(struct jsonw *w, struct change_set *c, const struct kv *kv,
                                 struct arena *arena);
/* Reads that field into c->project and c->secrets. Returns what is wrong with it, or NULL. */
const char *project_backup_read(struct change_set *c, const struct jdoc *backup,
                                struct arena *arena);
/* Returns why the key or the value from a backup cannot be written, or NULL. */
const char *project_backup_check_value(const struct change *x, struct arena *arena);
