/* batch: what remains of the batches of release 0.4, which wrote a large change in steps.
 *
 * That release stored these keys. The migration (node/migration/batches.c) leaves only the first.
 *
 *   confman/batch/head/<id>         JSON description; the key's author is the requester
 *   confman/batch/open/<id>/<step>  changes still to be written
 *   confman/batch/done/<id>/<step>  keys that have been written
 *
 * Programs that were written for it expect a large change to have a batch ID. Nothing is stored for
 * that: the ID holds the home region's revision, and some digits of that revision's time. So it is
 * larger than any stored ID, and names nothing once the home has moved or a backup was restored. */
#pragma once
#include "core/config/config.h"

#define BATCH_STORED_IDS_END INT64_C(10000000000)
enum { BATCHES_STORED_MAX = 200 };

enum batch_state { BATCH_STORING, BATCH_RUNNING, BATCH_DONE, BATCH_STOPPED, BATCH_STATES };
struct batch {
    int64_t id;
    enum batch_state state;
    struct span kind, environment, prefix, log;
    struct span scope; /* the prefix of its store keys; may be empty */
    struct span why;   /* the reason, if it is stopped */
    struct span rest;  /* the drafts that the migration has made of it, such as "12, 13" */
    int64_t changes, unchanged, removed;
    int64_t left;          /* the changes that the migration has taken from its steps */
    int64_t undoes, draft; /* the batch that it undoes and the draft that it publishes, or 0 */
    bool in_parts;         /* Its changes are not counted. */
    /* Its stored description, or else one of the versions that it wrote. */
    const struct kv_version *head;
};

/* Returns the ID of the change that wrote `v`, or that ended with it. */
int64_t batch_id_of(const struct kv_version *v, bool in_parts);
/* Returns 0 unless the ID names exactly one revision. */
int64_t batch_revision_of(int64_t id);
/* Finds a stored batch, or a large change whose revision is not compacted. */
bool batch_find(const struct kv *kv, int64_t id, struct arena *arena, struct batch *out);
/* Lists the stored batches with an ID below `before` (0 for all), newest first. */
size_t batch_list(const struct kv *kv, int64_t before, struct arena *arena,
                  struct batch out[BATCHES_STORED_MAX]);
int64_t batch_changes_remaining(const struct kv *kv, const struct batch *b, struct arena *arena);
/* Says why a batch has stopped, and where its remaining changes are. */
struct span batch_explain(const struct batch *b, struct arena *arena);
struct span batch_state_name(enum batch_state state);

enum batch_key_kind { BATCH_HEAD, BATCH_OPEN, BATCH_DONE_KEYS };
struct kv_range batch_key_range(enum batch_key_kind kind, int64_t id, struct arena *arena);
struct kv_range_result batch_pending_steps(const struct kv *kv, int64_t id, struct arena *arena);
/* Appends a pending step's changes to the set. Appends nothing if the step is malformed. */
void batch_read_step(const struct kv_version *step, struct change_set *c, struct arena *arena);
