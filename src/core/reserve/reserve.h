/* reserve: decides which writes a full store still accepts.
 *
 * The decision depends only on the keys and values that a transaction writes, so it is the same for
 * every protocol. Raw writes, whose keys the client chose, never qualify. Deletes, compaction and
 * changes to users and roles need no reserve, because they are never refused for space. Pure. */
#pragma once
#include "core/machine/machine.h"

enum { RESERVE_BYTES = 16 << 20 };

/* Returns the class of a write, and whether it is also exempt from the quotas of prefixes. */
struct request_reserve reserve_classify(const struct kv *kv, const struct request *r,
                                        struct arena *arena);
/* Returns how much of the reserve may be in use after a write of this class. Frequent writes stop
 * first, so that they cannot use up what a kill switch or a revocation needs. */
int64_t reserve_limit_bytes(enum reserve_class class);

/* True if a write from another region may switch something off or withdraw access. Earlier writes
 * of the key may still be waiting, so this does not assume that it follows the stored value. */
bool reserve_is_urgent_put(const struct kv *kv, struct span key, struct span value,
                           struct arena *arena);
bool reserve_is_urgent_delete(struct span key);
