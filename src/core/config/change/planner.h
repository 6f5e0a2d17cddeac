/* planner: plans and validates a change set of any size in short steps, while others keep writing.
 *
 * The work is divided into units. A unit either plans one window (change_set.plan), or validates a
 * group of the planned changes against the state after all of them. The planner records what each
 * unit reads from the store. When all units have run, it follows the history, and runs again only
 * those whose reads a later write has touched, deletions included.
 *
 * Once it has reached the newest revision, the result is what planning and validating everything at
 * that revision would give. The transaction then carries that revision and the reads as its basis,
 * so the state machine refuses it if a write gets in between. Further steps bring the result up to
 * date again, and after a part was written they plan the rest.
 *
 * The planner keeps no pointer into the store between steps. */
#pragma once
#include "core/config/config.h"

/* Sets c->planner. The set and its callbacks must outlive the planner. */
struct change_planner *change_planner_open(struct change_set *c, struct alloc *alloc);
/* Also empties the set's items, which point into the planner. */
void change_planner_close(struct change_planner *p);
/* Does a little work. Returns false if the result is ready at the newest revision, or is an error.
 * change_set_plan_and_build_txn must then follow before the store changes. */
bool change_planner_step(struct change_planner *p, struct kv *kv);
/* Returns how often other writes have made the planner repeat work, since it began or since the
 * last part was written. */
unsigned change_planner_rounds(const struct change_planner *p);
/* Records that the set's transaction was applied, and has left items for later parts. */
void change_planner_part_written(struct change_planner *p);
/* For change_set_plan_and_build_txn: stores the result in the set. Returns false if it is an error,
 * which is then in *out. */
bool change_planner_take_result(struct change_planner *p, const struct kv *kv, struct arena *arena,
                                struct change_outcome *out);
