/* receipts: the IDs of recently applied writes, so that a retry is not applied again.
 *
 * An ID is derived from the request's Idempotency-Key. Receipts are replicated state: the command
 * that is applied adds its own. A region keeps those of shared keys, which arrive from other
 * regions too, and a cluster without regions keeps them with its journal. */
#pragma once
#include "base/buf.h"
#include "base/err.h"
#include "base/map.h"

enum { RECEIPT_ID_BYTES = 16, RECEIPTS_MAX = 100000 };

struct receipt {
    struct receipt *next;
    uint8_t id[RECEIPT_ID_BYTES];
    int64_t revision, at_ms;
};

struct receipts {
    struct alloc *alloc;
    struct map by_id;
    struct receipt *oldest, *newest;
};

void receipts_open(struct receipts *all, struct alloc *alloc);
void receipts_close(struct receipts *all);

/* Does nothing if the ID is known, or has another length than RECEIPT_ID_BYTES. */
void receipts_add(struct receipts *all, struct span id, int64_t revision, int64_t at_ms);
/* Returns NULL if the ID is not known. */
const struct receipt *receipts_find(const struct receipts *all, const uint8_t *id);
/* Drops the receipts up to that time, and the oldest of more than RECEIPTS_MAX. */
void receipts_expire(struct receipts *all, int64_t before_ms);

void receipts_save(const struct receipts *all, struct buf *out);
enum err receipts_load(struct receipts *all, struct span *in) MUST_CHECK;

struct journal;
struct receipts *journal_receipts(struct journal *j);
