/* prerequisites: checks that a write makes no flag depend on something the caller cannot read. */
#pragma once
#include "core/config/config.h"

/* Creates a prerequisite check. Its cache is allocated in the arena, and is valid until the store
 * changes. */
struct prerequisite_checker *prerequisite_acl_open(const struct config_callbacks *callbacks,
                                                   const struct kv *kv, const struct kv_txn *txn,
                                                   struct arena *arena);
/* True if the put must be refused, because it would make a flag depend on a prerequisite or shared
 * rule that the caller may not read, or because there are too many of them to check. This applies
 * to puts of flags, shared rules and environment records. The error is allocated in `arena`. */
bool flag_put_uses_unauthorized_prerequisite(struct prerequisite_checker *c,
                                             const struct kv_put *put, struct arena *arena,
                                             struct config_error *out);
/* True if the transaction must put the fence key, so that concurrent writes are validated again
 * (guard/write_order.c). That is needed if the write changes an environment's parent, and an
 * environment whose flags the caller may not read thereby gains an ancestor or a descendant. `c`
 * may be NULL. */
bool prerequisite_acl_needs_fence(const struct prerequisite_checker *c);
enum { PARENT_COMPARES_MAX = 32 };
/* Builds transaction compares that keep the permission check on a flag's prerequisites valid. That
 * check depends on each environment's parent. The compares therefore detect a race between a flag
 * write and a change of a parent. Stores them in `out`, and returns their number. `c` may be NULL.
 *
 * `used` is the number of compares that the transaction already has. If there is no room for one
 * compare per environment, a single compare covers all flags. */
size_t prerequisite_acl_compares(const struct prerequisite_checker *c, struct kv_compare *out,
                                 size_t used, struct arena *arena);
/* Adds a compare to `fence` so that the raw write `r` fails if any environment's parent changes
 * before the write commits. The caller's permissions on the dependencies of the written flags have
 * been checked, but that check holds only for the current parents. Does nothing if `fence` already
 * has compares. */
void flag_txn_pin_inheritance(const struct config_callbacks *callbacks, const struct kv *kv,
                              const struct request *r, struct request_fence *fence,
                              struct arena *arena);
