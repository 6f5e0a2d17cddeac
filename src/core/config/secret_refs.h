/* secret_refs: the references from configs to secrets.
 *
 * In a project's namespace, a path that starts with "@env/" means the folder of the environment
 * that is being read. In any other namespace it is an ordinary path. The index of references holds
 * such a path as it is written, so creating or deleting a project does not change the index. */
#pragma once
#include "core/config/config.h"
#include "core/project/project.h"

#define SECRET_ENV_FOLDER "@env/"

bool secret_ref_follows_env(const struct kv *kv, struct span name_space, struct span path);
/* Returns the path of the secret that a reference means when it is read in the environment. */
struct span secret_ref_path(const struct kv *kv, struct span name_space, struct span path,
                            struct span environment, struct arena *arena);
/* The same, but also if a preview lacks the secret and so uses its parent's. */
struct span secret_ref_own_path(const struct kv *kv, struct span name_space, struct span path,
                                struct span environment, struct arena *arena);
/* Returns the path in the parent's folder if `path` names a secret that a preview lacks, and
 * otherwise `path`. */
struct span secret_inherited_path(const struct kv *kv, struct span name_space, struct span path,
                                  struct arena *arena);
/* Returns the first 100 secrets that the project's configs need in the environment, and that it
 * lacks. The names do not include the folder. */
struct project_names secret_refs_list_missing(const struct kv *kv, struct span project,
                                              struct span environment, struct arena *arena);
/* True if `data`, which may be NULL, is a JSON object in which a reference would find the field. */
bool secret_data_has_field(const struct jdoc *data, struct span field);

/* A write that takes something away from a secret. */
struct secret_loss {
    struct span name_space, path;
    /* The secret's data before and after a new version. Both are NULL for a deletion. */
    const struct jdoc *before, *after;
    const struct kv_txn *txn; /* whose writes of configs count as applied; may be NULL */
};
/* Returns the environments in which a reference with "@env" leads to the secret. */
struct environment_names secret_list_readers(const struct kv *kv, const struct secret_loss *loss,
                                             struct arena *arena);
/* Returns one error for each config that the write would break, and one for a running rollout. */
struct config_errors secret_find_referrers(const struct config_callbacks *world,
                                           const struct kv *kv, const struct secret_loss *loss,
                                           struct arena *arena);
/* Returns the store key of the first secret in the range that a config or a running rollout refers
 * to, or an empty span. */
struct span secret_find_referenced(const struct config_callbacks *world, const struct kv *kv,
                                   struct span key, struct span range_end, struct arena *arena);
/* False if no stored config refers to the secret, in any environment. */
bool secret_may_have_referrers(const struct links *links, struct span name_space, struct span path,
                               struct arena *arena);

/* Writes the field "new_secret_references" if the change adds any to what its environment reads. */
void secret_refs_write_new(struct jsonw *w, const struct config_callbacks *world,
                           const struct kv *kv, const struct change *x, struct arena *arena);

/* Calls `each` for the change's references to secrets or fields that its environment lacks. It
 * skips the secrets of which a write would tell the caller nothing. */
void secret_refs_find_missing(const struct config_callbacks *world, const struct kv *kv,
                              const struct change *x, struct arena *arena,
                              void (*each)(void *context, struct span reference), void *context);

/* Returns ERR_REFERRED if a raw write would replace or delete a secret that a config refers to. */
enum err secret_refs_check_raw(const struct config_callbacks *world, const struct kv *kv,
                               const struct request *r, struct arena *arena) MUST_CHECK;
