/* batch: changes that are applied in several transactions.
 *
 * A batch is an import, rollback, undo or draft that needs more than one transaction. It is planned
 * and validated as a unit, in small steps so that other requests are not delayed (struct
 * batch_planner). It is then stored, and the leader applies it even if the client disconnects:
 *
 *   confman/batch/head/<id>         JSON description; the key's author is the requester
 *   confman/batch/open/<id>/<step>  changes still to be written
 *   confman/batch/done/<id>/<step>  keys that have been written
 *
 * Each step is one transaction that writes its changes, deletes its "open" key and puts its "done"
 * key. No step is lost or applied twice across leader changes, and the revision of the "done" key
 * locates the previous values. Readers see the steps in order, each atomically. A concurrent write
 * to one of the keys is overwritten if that key's step is still pending, and wins otherwise. Each
 * step runs as the requester and is checked against the permissions, schemas and guards in force at
 * that time. A rejected step stops the batch, which then reports the reason and the remaining work.
 * A stopped batch can be resumed or undone.
 *
 * A batch starts only if no batch with an overlapping scope has run since its planning began.
 * Otherwise the request waits for that batch and is planned again. */
#pragma once
#include "core/config/config.h"

enum {
    /* The most batches (large imports or rollbacks) that run at once, with their transactions
     * interleaved. Further batches wait. */
    BATCHES_RUNNING_MAX = 64,
    BATCHES_KEPT = 100, /* finished batches that are retained */
};

enum batch_state { BATCH_STORING, BATCH_RUNNING, BATCH_DONE, BATCH_STOPPED, BATCH_STATES };
struct batch {
    int64_t id;
    enum batch_state state;
    struct span kind; /* "import", "rollback", "undo" or "draft" */
    struct span environment, prefix, log;
    /* The key prefix that the batch works on, used to detect overlapping batches. Batches from
     * earlier releases have an empty prefix, which overlaps everything. */
    struct span scope;
    struct span why; /* the reason, if the batch is stopped */
    int64_t changes, unchanged;
    int64_t removed; /* deletions among the changes; 0 if an earlier release wrote the record */
    int64_t undoes;  /* id of the earlier batch that this batch undoes, or 0 */
    int64_t draft;   /* id of the draft that this batch publishes, or 0 */
    /* True if the batch's request lacked now=true, so the batch must obey guards that require a
     * rollout. Always false in batches stored before cluster version 11. */
    bool without_now;
    /* True if the batch may not delete referenced keys, because its request lacked force=true.
     * Always false in batches that an earlier release stored. */
    bool without_force;
    /* The store's revision when validation of the batch's changes began; 0 if not recorded. */
    int64_t validated_revision;
    const struct kv_version *head; /* the batch's metadata in the store */
};
/* A batch has three kinds of keys: its metadata (the head), its pending steps and its completed
 * steps. batch_key_range returns the keys of one kind for one batch. With BATCH_HEAD and id 0, it
 * returns the heads of all batches. */
enum batch_key_kind { BATCH_HEAD, BATCH_OPEN, BATCH_DONE_KEYS };
struct kv_range batch_key_range(enum batch_key_kind kind, int64_t id, struct arena *arena);
bool batch_load_metadata_by_id(const struct kv *kv, int64_t id, struct arena *arena,
                               struct batch *out);
/* Lists up to limit batches with an id below `before` (0 for all), newest first. Returns the
 * count. */
size_t batch_list(const struct kv *kv, int64_t before, size_t limit, struct arena *arena,
                  struct batch *out);
/* Returns the number of changes still to be written. */
int64_t batch_changes_remaining(const struct kv *kv, int64_t id, struct arena *arena);
struct span batch_state_name(enum batch_state state);

/* Builds the transaction that stores `b` as the batch's metadata. The transaction succeeds only if
 * the stored metadata is still the version b->head. If b->head is NULL, it succeeds only if no
 * metadata is stored yet. */
void batch_build_txn_to_store_metadata(const struct batch *b, struct arena *arena,
                                       struct kv_txn *out);
/* Lists up to max pending steps, starting at key `from` (empty for the first). Returns the
 * count. */
size_t batch_list_pending_steps(const struct kv *kv, int64_t id, struct span from, size_t max,
                                struct arena *arena, const struct kv_version **out);
/* Decodes a pending step, and returns the number of its changes, or 0 if it is malformed. */
size_t batch_read_step(const struct kv_version *step, struct change out[TXN_CHANGES_MAX]);
/* Calls the callback for each key that a completed batch step wrote. Returns false if the step's
 * record is malformed. */
bool batch_for_each_key_written_by_step(const struct kv_version *completed_step,
                                        void (*visit)(void *context, struct span key, bool deleted),
                                        void *context);
/* Builds the transaction that deletes a batch and all its keys. */
void batch_build_txn_to_delete_batch(const struct batch *b, struct arena *arena,
                                     struct kv_txn *out);
