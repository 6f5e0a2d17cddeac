/* state: the functions that core/machine calls, in log order, to update the replication state. */
#pragma once
#include "core/auth/auth.h"
#include "core/kv/kv.h"
#include "core/region/command.h"
#include "core/region/features.h"
#include "core/region/region.h"

/* The prefix of confman's own keys. Its prefix rule also governs the replication of users and
 * roles. */
#define REGION_OWN_RULE SPAN("confman/")

struct region_state *region_state_open(struct alloc *alloc, struct kv *kv, struct auth *auth,
                                       struct regions **table);
void region_state_close(struct region_state *s); /* also closes its table; s may be NULL */
/* Releases the output of the previous command. */
void region_free_last_command_result(struct region_state *s);

/* Must be called before each command, and after a checkpoint is loaded. */
void region_set_features(struct region_state *s, struct region_features features);

/* Returns the name of the user that the last command deleted through anti-entropy, or an empty
 * span. The caller cannot find this out from the stored users, because the user may have been
 * recreated since. */
struct span region_just_deleted_user(const struct region_state *s);

struct region_command_result {
    enum err err;    /* on error, nothing has changed */
    uint8_t outcome; /* enum region_outcome, if the command was a record */
    bool began;      /* a store transaction is open, and the caller must end it */
};
struct region_command_result region_execute_command(struct region_state *s,
                                                    const struct region_command *c, int64_t now_ms,
                                                    struct arena *arena);
struct region_change;
/* Validates a REGION_CHANGE_RULE or REGION_CHANGE_UNSHARE without applying it, and returns its
 * error. */
enum err region_validate_prefix_rule_change(struct region_state *s, const struct region_change *c,
                                            struct arena *arena) MUST_CHECK;

/* ---- local writes ---- */

/* Checks whether this region may execute op. Both branches of a transaction are checked, so the
 * result does not depend on its compares. */
void region_check_kv_op(const struct region_state *s, const struct kv_op *op,
                        struct region_verdict *out);

/* These two functions turn an operation on a CRDT key, such as {"add": 1}, into a put of the
 * resulting merged value. In a transaction, only the branches that will run are changed. The number
 * and size of the changes are added to v->ops and v->bytes. Both return an error if an operation is
 * invalid. */
enum err region_rewrite_crdt_put_as_merged_value(struct region_state *s, struct kv_put *put,
                                                 struct region_verdict *v,
                                                 struct arena *arena) MUST_CHECK;
enum err region_rewrite_txn_crdt_ops_as_puts(struct region_state *s, struct kv_txn *txn,
                                             struct region_verdict *v,
                                             struct arena *arena) MUST_CHECK;

struct region_write_info {
    int64_t time_ms;
    struct span author, request;
    bool is_change; /* see region_verdict */
};
/* Starts a write to the group's shared keys. Call after kv_begin. */
void region_begin_write_to_replicated_keys(struct region_state *s, uint32_t group);
/* Call after kv_end. Writes a replication record if any of the changed keys is shared with other
 * regions. */
void region_replicate_local_write(struct region_state *s, const struct kv_change *changes, size_t n,
                                  const struct region_write_info *info, struct arena *arena);
/* Writes a record for the user or role if it differs from its last replicated state. */
void region_replicate_auth_change(struct region_state *s, enum region_space space, struct span name,
                                  const struct region_write_info *info);

/* ---- checkpoint: docs/internals/formats/disk.md ---- */

/* Appends the replication state to a checkpoint, except for tombstones, users and roles. Returns a
 * pinned snapshot; pass it to region_snapshot_save_non_kv_items_step to write those in steps. */
struct region_snapshot *region_state_begin_checkpoint_save(struct region_state *s, struct buf *out);
/* Appends the next items that region_state_begin_checkpoint_save omitted, until about
 * `budget_bytes` are written. Returns true if it must be called again. */
bool region_snapshot_save_non_kv_items_step(struct region_snapshot *snapshot, size_t budget_bytes,
                                            struct buf *out);
void region_snapshot_close(struct region_snapshot *snapshot); /* `snapshot` may be NULL */
/* Loads the replication state that region_state_begin_checkpoint_save wrote. `s` must be newly
 * opened. */
enum err region_state_load(struct region_state *s, struct span *in) MUST_CHECK;
enum err region_load_non_kv_items(struct region_state *s, struct span *in) MUST_CHECK;
