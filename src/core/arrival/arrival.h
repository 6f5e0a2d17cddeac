/* arrival: when another region's write took effect in this one.
 *
 * A replicated write keeps the time at which it was made. After an outage it arrives much later, so
 * the stored times no longer say what this region served when. From cluster version 33 on, the
 * transaction that stores a late write also puts a local key with its revision and the present
 * time. The newest ARRIVALS_MAX of these are kept. Pure and deterministic. */
#pragma once
#include "core/kv/kv.h"

enum {
    ARRIVAL_LATE_MS = 2000, /* a shorter delay is ordinary replication, or a difference of clocks */
    ARRIVALS_MAX = 10000,
};

/* Records the open transaction as late, if it has changed a secret or a key that keeps its history,
 * and was made at least `late_ms` before `now_ms`. */
void arrival_record(struct kv *kv, int64_t now_ms, int64_t late_ms, struct arena *arena);
/* Returns when the revision, which has the time `written_ms`, took effect here. */
int64_t arrival_ms(const struct kv *kv, int64_t revision, int64_t written_ms);
bool arrival_any_is_recorded(const struct kv *kv);
/* Returns the time before which late writes may have been forgotten, or 0. */
int64_t arrival_known_since_ms(const struct kv *kv, struct arena *arena);
