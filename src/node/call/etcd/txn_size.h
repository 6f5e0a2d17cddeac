/* txn_size: limits etcd transactions that read the same keys many times. Without the limit, a small
 * request could make the server encode the same values thousands of times, which would block the
 * event loop. */
#pragma once
#include "core/machine/machine.h"

/* Limits a transaction that reads the same keys repeatedly. Its results may be at most twice the
 * size of the distinct data that it reads, plus this many bytes. */
enum { TXN_REPEATED_BYTES_MAX = 64 << 20 };

/* True if a transaction's response would be too large because its ranges return the same keys many
 * times. TXN_REPEATED_BYTES_MAX defines the limit. */
bool txn_result_is_too_large(const struct kv *kv, const struct kv_txn_result *result,
                             struct alloc *alloc);
/* Predicts, before a transaction runs, whether it would read the same keys too often (see
 * TXN_REPEATED_BYTES_MAX). The prediction ignores the transaction's own writes. If a range is
 * sorted by value, all of its values count towards the limit, because the sort must read them
 * all. */
bool txn_result_would_be_too_large(const struct kv *kv, const struct kv_txn *txn,
                                   struct alloc *alloc);
/* Evaluates the transaction's compares and ranges, and discards the results. */
void txn_rehearse_reads(const struct kv *kv, const struct kv_txn *txn, struct alloc *alloc);
