/* txn_size: limits how much data an etcd transaction reads repeatedly. Otherwise a small request
 * could block the event loop while it encodes the same values thousands of times. */
#pragma once
#include "core/machine/machine.h"

/* A transaction may return its data twice, plus this many bytes. */
enum { TXN_REPEATED_BYTES_MAX = 64 << 20 };

/* True if the results exceed the limit. */
bool txn_size_exceeded(const struct kv *kv, const struct kv_txn_result *result,
                       struct alloc *alloc);
/* Predicts the same from the current state, ignoring the transaction's own writes. A range that is
 * sorted by value counts all its values, because the sort reads them. */
bool txn_size_would_exceed(const struct kv *kv, const struct kv_txn *txn, struct alloc *alloc);
