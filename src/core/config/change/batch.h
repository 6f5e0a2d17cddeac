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
    BATCH_CHANGES_MAX = 500000,
    BATCH_FILE_MAX = 64 << 20,   /* size of an import file in bytes */
    BATCH_BYTES_MAX = 256 << 20, /* total size of all keys and values */
    /* Size limit of one transaction of a batch. A larger value gets a transaction of its own. */
    BATCH_STEP_BYTES = 128 << 10,
    /* A large import or rollback is validated this many changes at a time. Each such group may use
     * as much validation work as one ordinary request. */
    BATCH_VALIDATED_KEYS = 20,
    /* The most batches (large imports or rollbacks) that run at once, with their transactions
     * interleaved. Further batches wait. */
    BATCHES_RUNNING_MAX = 64,
    BATCHES_KEPT = 100,            /* finished batches that are retained */
    BATCH_INLINE_BYTES = 64 << 10, /* files up to this size are parsed immediately */
    /* A request that covers up to this many keys is planned in one go. A larger one is planned in
     * small steps, so that it does not block other requests. */
    BATCH_INLINE_KEYS = 1000,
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
int64_t batch_next_id(const struct config_callbacks *callbacks, const struct kv *kv,
                      struct arena *arena);
/* Returns the key prefix that an import, an undo or the rollback of a prefix works on. */
struct span batch_key_prefix(const struct change_set *c, const struct kv *kv, struct arena *arena);
/* Returns the ID of a concurrent batch that works on some of the same keys as `c`. A batch is
 * concurrent if it is still running, or if it ended after `since_revision`. Returns 0 if there is
 * none, or if `c` is a dry run. */
int64_t batch_find_overlapping(const struct change_set *c, const struct kv *kv,
                               int64_t since_revision, struct arena *arena);
/* True if another import, rollback or undo may have written some of the same keys as `c` after
 * `since_revision`, or is writing them now. Always false for a dry run. */
bool batch_overlaps_concurrent_bulk_write(const struct change_set *c, const struct kv *kv,
                                          int64_t since_revision, struct arena *arena);
/* Returns the number of changes still to be written. */
int64_t batch_changes_remaining(const struct kv *kv, int64_t id, struct arena *arena);
struct span batch_state_name(enum batch_state state);

/* Builds the transaction that stores `b` as the batch's metadata. The transaction succeeds only if
 * the stored metadata is still the version b->head. If b->head is NULL, it succeeds only if no
 * metadata is stored yet. */
void batch_build_txn_to_store_metadata(const struct batch *b, struct arena *arena,
                                       struct kv_txn *out);
/* Builds the transaction that stores a new batch's metadata. The transaction fails if another batch
 * starts or changes its state first, because the caller's check for overlapping batches would then
 * be out of date. */
void batch_build_txn_to_create_batch(const struct batch *b, const struct kv *kv,
                                     struct arena *arena, struct kv_txn *out);
/* Builds the transaction that stores a batch's next step, with as many of the changes in `items` as
 * fit. Returns their number. The transaction requires the batch's metadata to be at `revision`. */
size_t batch_build_txn_to_store_next_step(const struct batch *b, int64_t revision, int64_t step,
                                          const struct change *items, size_t n, struct arena *arena,
                                          struct kv_txn *out);
/* Lists up to max pending steps, starting at key `from` (empty for the first). Returns the
 * count. */
size_t batch_list_pending_steps(const struct kv *kv, int64_t id, struct span from, size_t max,
                                struct arena *arena, const struct kv_version **out);
struct kv_compare mod_revision_equals(struct span key, int64_t revision);
/* Decodes a pending step, and returns the number of its changes, or 0 if it is malformed. */
size_t batch_read_step(const struct kv_version *step, struct change out[CHANGES_MAX]);
/* Builds the transaction that applies a step. Returns false if the step is malformed or was not
 * stored by the batch's author. */
bool batch_build_txn_to_apply_step(const struct batch *b, const struct kv_version *next,
                                   const struct kv *kv, struct arena *arena, struct kv_txn *out);
/* Validates the changes in `step` against the state that the batch will leave: the current store
 * plus all pending steps. Returns the errors of config_validate_txn. Also adds compares to `step`,
 * so that it fails if a key that its values refer to is changed concurrently. */
enum err batch_validate_step(const struct config_callbacks *author, const struct batch *b,
                             int64_t approvals, const struct kv *kv, struct kv_txn *step,
                             struct arena *arena, struct config_errors *errors) MUST_CHECK;
/* True if the completed steps of a stopped batch have been undone or overwritten, or are being
 * undone. Resuming such a batch would leave it incomplete, because only the remaining steps would
 * be written. */
bool batch_was_undone(const struct batch *b, const struct kv *kv, struct arena *arena);
/* Builds the transaction that deletes a batch and all its keys. */
void batch_build_txn_to_delete_batch(const struct batch *b, struct arena *arena,
                                     struct kv_txn *out);

/* Predicts whether prefix quotas accept every transaction that stores or applies a batch. It works
 * on a copy of the quotas and reserves nothing, so later writes can still stop the batch. */
struct batch_quota_check {
    struct limit_table *limits;
    /* The store's revision at the time when the quotas were copied into `limits`. */
    int64_t revision;
    int64_t id, step;
    size_t at; /* Index in the change set at which the next transaction to check begins. */
    /* A batch has two phases: it stores all its changes as pending, and then it applies them. The
     * quota check simulates both. `stored` is false during the first phase and true during the
     * second. */
    bool stored;
};
void batch_quota_check_open(struct batch_quota_check *q, const struct batch *b,
                            const struct machine *m, struct arena *arena);
/* Checks one transaction, and sets *more if others remain. Errors: ERR_QUOTA_EXCEEDED. */
enum err batch_quota_check_next_txn(struct batch_quota_check *q, const struct change_set *c,
                                    const struct kv *kv, struct arena *scratch,
                                    bool *more) MUST_CHECK;
/* Frees the quota check's resources. It is safe to call on a zeroed struct. */
void batch_quota_check_close(struct batch_quota_check *q);

/* Works out which keys a change set writes. It handles a few keys in each step, so the change set
 * can be of any size. The change set's arena and callbacks must outlive this object. For an import,
 * the file must already be converted to changes. Results are copied into the arena and never point
 * into the store. */
struct batch_planner;
struct batch_planner *batch_planner_open(struct change_set *c, struct arena *arena);
/* Plans the changes for about `budget` more keys, and sets *more if keys remain. Returns
 * ERR_CHANGES if there are more than BATCH_CHANGES_MAX changes or BATCH_BYTES_MAX bytes, or an
 * error from reading the store. An undo returns ERR_BATCH_NOT_FOUND for an unknown batch, and
 * ERR_CONFLICT if a stored step cannot be decoded.
 *
 * The caller must check the change set's `faults` even after ERR_OK. Other errors are recorded only
 * there, such as the conflict when an undo without "force" finds a key that has changed again. */
enum err batch_planner_plan_next_keys(struct batch_planner *planner, const struct kv *kv,
                                      size_t budget, bool *more) MUST_CHECK;
/* Sorts the changes. This is slow but does not read the store, so it can run on another thread. */
void batch_planner_sort_changes(struct batch_planner *planner);
/* Validates the next `budget` changes against the state after the whole change set. Sets *more if
 * changes remain. Returns a validation or permission error. */
enum err batch_planner_validate(struct batch_planner *planner, const struct kv *kv, size_t budget,
                                struct config_errors *errors, bool *more) MUST_CHECK;
void batch_planner_close(struct batch_planner *planner);

/* ---- draft_batch.c: batches that publish a draft ---- */

#define DRAFT_LIMIT_MESSAGE "a draft can have 10,000 changes, of 4 MiB in total: split it"
/* True if the publication `c`, which was planned at `revision`, must be planned again. */
bool draft_plan_is_outdated(const struct change_set *c, const struct kv *kv, int64_t revision);
/* Extends the transaction that stores the batch's state, so that it stores the state of its draft
 * too. `start` is the planned publication if the batch starts, and otherwise NULL. Returns false,
 * and adds nothing, if the draft was edited, rejected, deleted or published again meanwhile. */
bool draft_follow_batch(const struct batch *b, const struct change_set *start, const struct kv *kv,
                        struct arena *arena, struct kv_txn *txn);
/* The leader's finding that, at `revision`, a batch had exactly the unwritten changes of a draft
 * with this many approvals. It starts zeroed, and is never stored. */
struct draft_permit {
    int64_t revision, approvals;
};
/* Compares a batch with its draft, and renews `permit` unless it is NULL. Returns why the batch
 * must stop, or NULL. */
const char *draft_check_batch(struct draft_permit *permit, const struct config_callbacks *author,
                              const struct batch *b, const struct kv *kv, struct arena *arena);
/* The same before one step of any batch, which is cheap while the permit holds. Adds compares to
 * the step's transaction, so that it overwrites no concurrent write of a flag or a draft's key. */
const char *batch_permit_step(struct draft_permit *permit, const struct config_callbacks *author,
                              const struct batch *b, const struct kv_version *step,
                              const struct kv *kv, struct arena *arena, struct kv_txn *txn);
