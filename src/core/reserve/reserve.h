/* reserve: decides which writes a full store still accepts.
 *
 * The decision depends only on the keys and values that a transaction writes, so it is the same for
 * every protocol. Raw writes, whose keys the client chose, never qualify. Deletes, compaction and
 * changes to users and roles need no reserve, because they are never refused for space. Pure. */
#pragma once
#include "core/machine/machine.h"

enum { RESERVE_BYTES = 16 << 20 };

/* Returns the class that decides how much of a full store's reserve space the write may use, and
 * whether the write is also exempt from prefix quotas. */
struct request_reserve emergency_space_compute_write_priority(const struct kv *kv,
                                                              const struct request *r,
                                                              struct arena *arena);
/* Returns how much of a full store's reserve space may be in use after a write of this class.
 * Frequent writes have lower limits, so that they cannot use up the space that a kill switch or a
 * revocation needs. */
int64_t emergency_space_limit_for_write_priority(enum reserve_class class);

/* True if a put replicated from another region might switch a flag off, end a rollout, delete a
 * secret's version or revoke access. The check cannot rely on the stored value being the one that
 * the put replaces, because earlier writes of the key may still be queued. */
bool writing_key_might_be_kill_switch_or_revocation(const struct kv *kv, struct span key,
                                                    struct span value, struct arena *arena);
bool deleting_key_might_revoke_access(struct span key);
