/* txn: builds a transaction that writes only if the keys that it depends on are unchanged.
 *
 * Code that reads, decides and then writes adds a compare for every key that the decision used. If
 * another writer was faster, nothing is written and the caller starts over. Pure. */
#pragma once
#include "base/arena.h"
#include "base/buf.h"
#include "core/machine/machine.h"

enum { TXN_MAX = 32 }; /* limit for compares and for operations; exceeding it is a bug */

/* Initialize as { .arena = ... }. Values are copied into the arena. Keys are not copied, and must
 * live as long as the transaction. */
struct txn {
    struct arena *arena;
    struct kv_compare compares[TXN_MAX];
    struct kv_op ops[TXN_MAX];
    size_t n_compares, n_ops;
};

/* Requires the key to have this mod revision. Revision 0 requires that the key does not exist. */
void txn_require_mod_revision(struct txn *t, struct span key, int64_t mod_revision);
/* Requires the key to remain as it is now in kv. */
void txn_require_unchanged(struct txn *t, const struct kv *kv, struct span key);
/* Requires that no key with the prefix is created or changed after the current revision of kv. */
void txn_require_no_put_in_prefix(struct txn *t, const struct kv *kv, struct span prefix);
void txn_put(struct txn *t, struct span key, struct buf *value); /* closes `value` */
void txn_delete(struct txn *t, struct span key, struct span range_end);

/* Returns the request, which must not outlive t. If as_system is set, the node itself is the caller
 * and is always authorized; otherwise the caller's identity must still be filled in. */
struct request txn_to_request(const struct txn *t, bool as_system);
