/* usage: when and how often flags were evaluated.
 *
 * A table has one record for each flag in each environment in which it was evaluated. The record is
 * deleted when that environment no longer has or inherits the flag.
 *
 * Each member counts in a table of its own, in memory. The state machine has a second table, which
 * holds only times. It is outside the store, so saving a time creates no revision. A member saves a
 * time when the saved one is USAGE_PRECISION_MS older, so a restart forgets no more than that.
 * Pure. */
#pragma once
#include "base/alloc.h"
#include "base/arena.h"
#include "base/buf.h"
#include "base/err.h"
#include "core/kv/kv.h"

enum {
    USAGE_HOURS = 24,
    USAGE_PRECISION_MS = 24 * 3600 * 1000,
    /* A stream whose client does not count calls usage_note_uncounted at least this often. */
    USAGE_UNCOUNTED_MS = 10 * 60 * 1000,
    /* Further flags share their environment's record, and are never known to be unused. */
    USAGE_RECORDS_MAX = 100000,
    USAGE_BATCH_BYTES = 256 << 10, /* One log entry saves about this much at most. */
};

struct usage_table;
struct usage_record;

struct usage_table *usage_open(struct alloc *alloc);
void usage_close(struct usage_table *t);
size_t usage_record_count(const struct usage_table *t);

/* Returns the definition that the environment has or inherits, or NULL. */
const struct kv_version *usage_find_flag(struct usage_table *t, const struct kv *kv,
                                         struct span environment, struct span name);
/* Finds or adds the record of a flag that exists. It is valid as long as the environment has or
 * inherits the flag. The empty name stands for all flags of the environment. */
struct usage_record *usage_record_of(struct usage_table *t, struct span environment,
                                     struct span name);
/* Neither function allocates. The second records that the definition was sent to a client that
 * evaluates it without reporting counts. */
void usage_count(struct usage_record *r, int64_t count, int64_t now_ms);
void usage_note_uncounted(struct usage_record *r, int64_t now_ms);

/* Both delete the records of flags that are gone. Call the first after each change of the store,
 * and the second if the store was replaced. */
void usage_follow(struct usage_table *t, const struct kv *kv, const struct kv_change *changes,
                  size_t n);
void usage_sweep(struct usage_table *t, const struct kv *kv);

/* ---- saving ---- */

/* False if usage_write_unsaved would certainly write nothing. */
bool usage_may_have_unsaved(const struct usage_table *own);
/* Appends a batch of the times that `saved` lacks. They are written again until it has them. */
void usage_write_unsaved(struct usage_table *own, const struct usage_table *saved, struct buf *out);
void usage_write_all(const struct usage_table *t, struct buf *out);
bool usage_batch_is_valid(struct span batch);
/* Takes the later times of a valid batch. It skips flags that do not exist. With a kv of NULL, it
 * takes every record of a checkpoint. */
void usage_apply(struct usage_table *t, const struct kv *kv, struct span batch);

/* ---- reading ---- */

struct usage_tally {
    int64_t last_ms;             /* the last known evaluation, or 0 */
    int64_t unknown_until_ms;    /* Evaluations up to this time may be missing. */
    uint32_t hours[USAGE_HOURS]; /* oldest first; the last is the hour of last_ms */
};

/* Returns what a member that started at started_ms knows of a flag. That includes the evaluations
 * in environments that inherit the flag from, or through, this one. */
struct usage_tally usage_read(struct usage_table *own, struct usage_table *saved,
                              int64_t started_ms, const struct kv *kv, struct span environment,
                              struct span name);
void usage_tally_add(struct usage_tally *sum, struct usage_tally more);
/* Returns the count of hour i of the USAGE_HOURS hours that end with the one of now_ms. */
uint32_t usage_tally_hour(const struct usage_tally *u, size_t i, int64_t now_ms);
void usage_tally_encode(const struct usage_tally *u, struct buf *out);
bool usage_tally_decode(struct span *in, struct usage_tally *out);
