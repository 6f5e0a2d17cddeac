/* batch: reads the batches in which release 0.4 wrote a large change in steps, so that the
 * migration (node/migration/batches.c) can end them.
 *
 * That release stored these keys. The migration leaves only the first.
 *
 *   confman/batch/head/<id>         JSON description; the key's author is the requester
 *   confman/batch/open/<id>/<step>  changes still to be written
 *   confman/batch/done/<id>/<step>  keys that have been written */
#pragma once
#include "core/config/config.h"

enum { BATCHES_STORED_MAX = 200 };

enum batch_state { BATCH_STORING, BATCH_RUNNING, BATCH_DONE, BATCH_STOPPED, BATCH_STATES };
struct batch {
    int64_t id;
    enum batch_state state;
    struct span environment, log;
    struct span why;  /* the reason, if it is stopped */
    struct span rest; /* the drafts that the migration has made of it, such as "12, 13" */
    int64_t left;     /* the changes that the migration has taken from its steps */
    int64_t draft;    /* the draft that it publishes, or 0 */
    const struct kv_version *head; /* its stored description */
};

/* Lists the stored batches, newest first. */
size_t batch_list(const struct kv *kv, struct arena *arena, struct batch out[BATCHES_STORED_MAX]);
int64_t batch_changes_remaining(const struct kv *kv, const struct batch *b, struct arena *arena);
/* Says why a batch has stopped, and where its remaining changes are. */
struct span batch_explain(const struct batch *b, struct arena *arena);
struct span batch_state_name(enum batch_state state);

enum batch_key_kind { BATCH_HEAD, BATCH_OPEN, BATCH_DONE_KEYS };
struct kv_range batch_key_range(enum batch_key_kind kind, int64_t id, struct arena *arena);
struct kv_range_result batch_pending_steps(const struct kv *kv, int64_t id, struct arena *arena);
/* Appends a pending step's changes to the set. Appends nothing if the step is malformed. */
void batch_read_step(const struct kv_version *step, struct change_set *c, struct arena *arena);
