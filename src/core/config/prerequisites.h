/* prerequisites: checks that a write makes no flag depend on something the caller cannot read. */
#pragma once
#include "core/config/config.h"

/* The arena holds the check's cache, which is valid until the store changes. */
struct prerequisite_check *prerequisite_check_open(const struct config_callbacks *world,
                                                   const struct kv *kv, const struct kv_txn *txn,
                                                   struct arena *arena);
/* True if a put of a flag, of shared rules or of an environment's record must be refused. The
 * error is allocated in `arena`. */
bool prerequisite_check_denies(struct prerequisite_check *c, const struct kv_put *put,
                               struct arena *arena, struct config_fault *out);
