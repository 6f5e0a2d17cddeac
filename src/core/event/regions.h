/* regions: records the moves of homes, and the removal and return of regions, as events.
 *
 * These facts are in the region table, which is no key. So each region's leader compares the table
 * with what it has recorded last, in keys below "confman/timeline/seen/". Pure. */
#pragma once
#include "core/event/event.h"
#include "core/region/table/table.h"

enum { MOVE_NOTES_MAX = 32, MOVE_ACTOR_MAX = 256 };

/* The table does not say how a home was moved. Only the leader that proposed the move knows. */
struct move_notes {
    struct move_note {
        uint64_t id;
        const char *how;
        char actor[MOVE_ACTOR_MAX];
    } items[MOVE_NOTES_MAX];
    size_t next;
};
/* Call before the move to the region `to` is applied. `how` must be a constant. */
void event_note_move(struct move_notes *notes, const struct regions *r, struct span prefix,
                     struct span to, const char *how, struct span actor);

/* Adds the next records that are due to `t`. This cluster must have a region name. */
void event_record_regions(struct txn *t, const struct kv *kv, const struct regions *r,
                          const struct move_notes *notes, int64_t wall_ms);
