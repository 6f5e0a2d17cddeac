/* prerequisites: checks that a write makes no flag depend on something the caller cannot read. */
#pragma once
#include "core/config/config.h"

/* Creates a prerequisite check. Its cache is allocated in the arena, and is valid until the store
 * changes. */
struct prerequisite_checker *
flag_prerequisite_acl_checker_open(const struct config_callbacks *callbacks, const struct kv *kv,
                                   const struct kv_txn *txn, struct arena *arena);
/* True if a put of a flag, of shared rules or of an environment's record must be refused. The
 * error is allocated in `arena`. */
bool flag_put_uses_unauthorized_prerequisite(struct prerequisite_checker *c,
                                             const struct kv_put *put, struct arena *arena,
                                             struct config_error *out);
/* True if the write changes a parent so that flags gain an ancestor or descendant environment that
 * the caller cannot read. The transaction must then put the fence key, so that concurrent writes
 * are validated again (fence.c). `c` may be NULL. */
bool flag_acl_must_force_concurrent_writes_to_retry(const struct prerequisite_checker *c);
enum { PARENT_COMPARES_MAX = 32 };
/* Builds the transaction compares that keep the permission check on a flag's prerequisites valid
 * until commit. They detect a race between a flag write and a change of an environment's parent.
 * Stores them in `out` and returns their number.
 *
 * `used` is the number of compares that the transaction already has. If one compare per environment
 * would exceed the limit, a single compare covers all flags. `c` may be NULL. */
size_t flag_build_txn_compares_for_prerequisite_acl(const struct prerequisite_checker *c,
                                                    struct kv_compare *out, size_t used,
                                                    struct arena *arena);
/* Adds a compare to `fence` that makes the direct key-value write `r` fail if an environment's
 * parent changes before the write commits. This is needed because the caller's permissions on the
 * written flags' dependencies were checked only for the current parents. Does nothing if `fence`
 * already has compares. */
void flag_txn_require_env_inheritance_unchanged(const struct config_callbacks *callbacks,
                                                const struct kv *kv, const struct request *r,
                                                struct request_fence *fence, struct arena *arena);
