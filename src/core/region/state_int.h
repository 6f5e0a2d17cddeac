/* state_int: the replicated state behind region.h and state.h. */
#pragma once
#include "base/check.h"
#include "base/map.h"
#include "base/tree.h"
#include "core/journal/receipts.h"
#include "core/keys/keys.h"
#include "core/region/table/era.h"
#include "core/region/state.h"
#include "core/region/table/table_int.h"

enum {
    NUMBER_BITS = 48,
    ROW_BITS = 16,
    ROWS_MAX = 1 << ROW_BITS,
    OWN_HASHES_MAX = 1 << 16,
    /* Capacity of a struct hash_run. The extra 8192 slots let old hashes be dropped in batches
     * instead of one per write. */
    HASH_RUN_MAX = OWN_HASHES_MAX + 8192,
    AUTH_GROUP = 1, /* the replication group that carries users and roles */
    AUTH_LIST = 0, /* index in `groups` under which users and roles are listed; no group has id 0 */
};

/* A flag in non_kv_item.space. It marks the item as a backup copy of an entry that anti-entropy
 * overwrote, kept so that the entry can be restored (hidden.c). */
enum { SPACE_HIDDEN = 0x80 };

/* A replication record can be discarded after it was applied, for example when the region that
 * wrote it had a disk rollback. The keys, users and roles that the record wrote then become "void":
 * clients can still read them, but replication treats them as absent until they are replaced. This
 * enum says what will happen to a void entry. Its values are stored: append, never renumber. */
enum fate {
    FATE_VALID,
    FATE_DROP, /* the entry is dropped here, and the region that wrote it will replicate it again */
    FATE_REVIEW,  /* the write is discarded, and saved in the conflict list for review */
    FATE_REISSUE, /* this region will replicate the entry again in a new record */
    /* The key was written before its prefix was shared between regions, or before the prefix rule
     * changed. It has yet to be replicated or removed according to the current rule (reshare.c).
     * This value never appears in struct writer_state. */
    FATE_UNSTAMPED,
};

/* The chain hashes of consecutive records of one writer. hashes[i] covers the writer's history up
 * to and including record number `first` + i. */
struct hash_run {
    VEC(uint64_t) hashes;
    uint64_t first;
};

/* Tracks the transactions (records) that one region writes under one writer id in one replication
 * group. These structs are stored in the array region_state.rows. Each replicated key refers to its
 * writer by an index into that array.
 *
 * After a disk rollback, a region can reuse sequence numbers, and some of its records must then be
 * discarded. The struct of the discarded records is kept, with `cut` and `fate` set, and later
 * records get a new struct. This keeps old and new records with equal numbers distinct. */
struct writer_state {
    uint64_t origin, chain;
    /* The version vector of the records that this writer had seen, either by applying them or by
     * copying their data through anti-entropy.
     *
     * If `fate` is FATE_REISSUE, the field has another meaning: it says which of our discarded
     * records other regions may already have. The writes in those records are stored as conflicts
     * instead of being resent, because resending them could bring back a deleted key. */
    struct version_vector seen;
    struct history_position
        ahead; /* anti-entropy has copied data up to this record, which may not be applied yet */
    /* If some of this writer's records were discarded (`fate` is not 0), this is the number of its
     * last record that was kept. */
    uint64_t cut;
    /* The tombstones from this writer's records have been dropped up to this record number. Valid
     * only if none of the writer's records were discarded (`fate` is 0). */
    uint64_t forgotten;
    /* Chain hashes of this region's own records that some region has not confirmed yet. Comparing
     * them with peers' hashes reveals a disk rollback, even if the on-disk replication log is lost.
     * Hashes are added to `oldest` until it is full, and then to `newest`. */
    struct hash_run oldest, newest;
    uint32_t group;
    uint8_t fate;
};

/*
 * A replicated item that is kept outside the key-value store: a tombstone, a user, a role, or a
 * part of a CRDT value (typed.h).
 */
struct non_kv_item {
    struct tree_node node;
    struct non_kv_item *prev, *next; /* links in the replication group's item list, oldest first */
    struct kv_stamp stamp;
    /* The value of the change counter region_state.tick when the item was added. Snapshots that
     * were opened earlier skip the item. */
    uint64_t since;
    /* The value of the logical clock region_state.tick when the item was removed, or 0 if it has
     * not been removed. Snapshots that were opened earlier still see the item. */
    uint64_t until;
    int64_t time_ms;
    uint32_t key_len;
    uint32_t author_len;
    uint32_t value_len; /* 0 for a tombstone */
    uint8_t space, list;
    /* True for a tombstone that is kept only in case a removed region returns. region_state.held
     * counts these tombstones. */
    bool held;
    uint8_t bytes[];
};

struct group {
    struct version_vector applied, stable;
    /* The writers of this replication group, as indexes into region_state.rows. Rows that describe
     * a writer's discarded records are left out. */
    VEC(uint32_t) rows;
    struct non_kv_item *first, *last;
    /* Some tombstones may have reached all regions, so a scan for tombstones to drop is due. */
    bool unswept;
    /* True if some keys may still hold values from writes that were discarded, as after a disk
     * rollback. Other regions must not copy our data by anti-entropy while this is set. */
    bool voids;
    /* `comparison` is the id of the running anti-entropy run, or 0 if there is none. `entries` is
     * the number of entries that it has merged so far. */
    uint64_t comparison, entries;
    struct buf heads;
    struct version_vector theirs;
};

struct region_state {
    struct alloc *alloc;
    struct kv *kv;
    struct auth *auth;
    struct regions *table;
    VEC(struct writer_state) rows;
    struct group groups[REGION_GROUPS_MAX + 1]; /* indexed by group id */
    uint64_t last_hlc, cluster, jumps, rewinds;
    int64_t clock_ms;
    struct tree extras; /* tombstones, users and roles, ordered by enum region_space and key */
    /* The undeleted entries that make up CRDT values, such as set elements and each region's
     * counter total. They are sorted by the key that they belong to. */
    struct tree parts;
    size_t tombstones;
    struct receipts receipts;

    /* The following fields are local to this member, and not replicated. */
    uint64_t tick;
    VEC(struct region_snapshot *) pins;
    VEC(struct non_kv_item *) ended; /* removed entries that an open snapshot may still visit */
    size_t held; /* Number of tombstones that are kept only in case a removed region returns. */
    struct region_stats counts;
    /* The regions that have asked for an anti-entropy repair. Bit i stands for the region at index
     * i of the region table. */
    uint32_t repairs_requested;
    /* The store's revision before any of the unfinished anti-entropy runs began; 0 if unknown.
     * Until those runs finish, the store must not be compacted beyond this revision. */
    int64_t settled_revision;

    /* State of the command that is being applied. */
    struct region_features features;
    int64_t command_ms; /* the time of the region command that is running, or 0 */
    struct arena out;
    struct buf scratch;
    VEC(struct region_applied_record) written;
    VEC(struct span) logged_out;
    /* The user that the last command deleted through anti-entropy, or empty. */
    struct span deleted_user;
    /* The keys of the revocation markers (revocation.c) that will be sent with this region's next
     * replication record. */
    VEC(struct span) markers;
    uint32_t writing; /* the replication group being written to */
    struct kv_stamp stamp;
    struct crdt *plans;
    /* A CRDT key, such as a counter, whose merged value must be recomputed because a region's
     * contribution has changed. */
    struct span stale;
    bool began;
};

/* ---- state.c ---- */

/* Returns the replication state of the writer `writer_id` in the group, or NULL. */
struct writer_state *region_find_writer_replication_state(const struct region_state *s,
                                                          uint32_t group, uint64_t writer_id);
/* Returns the index of the writer's replication state in s->rows, adding a row if needed. */
uint32_t region_ensure_writer(struct region_state *s, uint32_t group, uint64_t writer_id);
/* Saves the current chain hash (writer->chain) as the hash for this region's record
 * `record_number`, so that it can later be compared with other regions' copies. */
void region_save_chain_hash_at_record(struct region_state *s, struct writer_state *writer,
                                      uint64_t record_number);
/* Returns the chain hash of the writer's replication records up to `record_number`, or 0 if that
 * hash is not stored. */
uint64_t region_find_chain_hash_at_record(const struct writer_state *writer,
                                          uint64_t record_number);
/* Drops the stored chain hashes for the writer's replication records up to `last_record_number`. */
void region_drop_chain_hashes_up_to_record(struct region_state *s, struct writer_state *writer,
                                           uint64_t last_record_number);
/* True if this region is a member of the replication group. */
bool region_self_is_in_replication_group(const struct region_state *s, uint32_t group);
/* True if this region has applied all records in the version vector v, except those that are
 * permanently lost. */
bool region_has_applied_version_vector(const struct region_state *s, uint32_t group,
                                       const struct version_vector *v);
/* True if normal replication of the group is paused. That is so while this region joins the group,
 * copies its data by anti-entropy, or switches to a new writer id. */
bool region_is_replication_paused(const struct region_state *s, uint32_t group);
/* True if this region may now apply other regions' records in the replication group. That is
 * normally not allowed while replication is paused. A clock correction (restamp.c) pauses
 * replication too, but still allows it until this region starts to resend its own writes. */
bool region_may_apply_remote(const struct region_state *s, uint32_t group);
/* True if anti-entropy has copied some writes from another region, but the replication records that
 * made those writes do not count as applied here yet. */
bool region_has_partial_repair(const struct region_state *s, uint32_t group);
void region_advance_stable_version_vector(struct region_state *s, uint32_t group,
                                          const struct version_vector *v);
/* Begins a store transaction, unless this command already has one. */
void region_begin_store_txn_if_needed(struct region_state *s, int64_t time_ms, struct span author);
void version_vector_copy(struct version_vector *to, struct alloc *alloc,
                         const struct version_vector *from);
void version_vector_read_from_decoder(struct decoder *in,
                                      struct version_vector *out); /* allocates in in->arena */

static inline const struct region_table *state_table(const struct region_state *s)
{
    return &s->table->now.table;
}

/* ---- entry.c ---- */

enum there { THERE_NOTHING, THERE_VALUE, THERE_DELETED };

/* One item that regions replicate, or its tombstone. The item is a key, a user, a role, or one
 * region's contribution to a CRDT value. */
struct region_entry {
    struct span key;
    uint8_t space, there;
    bool past; /* true if this is an older version from the sending region's key history */
    /* Holds an enum fate value. It is nonzero if the entry was never replicated, or if the
     * replication record that wrote it was discarded. This field is not part of the entry's
     * encoding. */
    uint8_t fate;
    uint64_t hlc, origin, number;
    int64_t time_ms;
    struct span author;
    uint8_t type;
    int64_t count;   /* the key's version in the REST API */
    int64_t version; /* the key's version in the etcd API */
    struct span value;
};

static inline bool entry_is_in_vector(const struct region_entry *e, const struct version_vector *v)
{
    return e->number <= version_vector_get(v, e->origin);
}

static inline bool entry_is_user_or_role(const struct region_entry *e)
{
    return e->space == REGION_USER || e->space == REGION_ROLE;
}

static inline bool entry_is_marker(const struct region_entry *e)
{
    return e->space == REGION_KEY && region_is_revocation_marker(e->key);
}

/* True if e is a replicated value or tombstone whose record has not been discarded. */
static inline bool entry_is_valid(const struct region_entry *e)
{
    return e->there && !e->fate;
}

void region_entry_encode(const struct region_entry *e, struct buf *out);
void region_entry_decode(struct decoder *in, struct region_entry *out);
struct region_entry region_entry_from_kv_version(const struct region_state *s,
                                                 const struct kv_version *v);
/* Converts a stored tombstone, user, role or CRDT part to an entry. */
struct region_entry region_entry_from_non_kv_item(const struct region_state *s,
                                                  const struct non_kv_item *item);
struct region_entry region_find_replicated_entry_by_key(const struct region_state *s, uint8_t space,
                                                        struct span key);
/* Returns the id of the entry's replication group, or 0 if its key is local to this region. */
uint32_t region_entry_replication_group_id(const struct region_state *s,
                                           const struct region_entry *e);
uint64_t region_count_home_moves_as_of_entry(const struct region_state *s,
                                             const struct region_entry *e);
int region_entry_compare_write_order(const struct region_state *s, const struct region_entry *a,
                                     const struct region_entry *b);
/* Packs an entry's timestamp and record ID. */
struct kv_stamp region_entry_pack_stamp(struct region_state *s, uint32_t group,
                                        const struct region_entry *e);
/* Stores the value or tombstone `e` under e->key. If e->there is THERE_NOTHING, removes whatever is
 * stored there instead. */
void region_store_replicated_entry(struct region_state *s, uint32_t group,
                                   const struct region_entry *e);

/* ---- extra.c: replicated items outside the key-value store ---- */

void non_kv_items_init(struct region_state *s);
void non_kv_items_free(struct region_state *s);
struct non_kv_item *non_kv_item_find(const struct region_state *s, uint8_t space, struct span key);
/* Visits, in order, the tombstones, users or roles whose key starts with the prefix. */
typedef void non_kv_visit(void *context, struct alloc *alloc, struct non_kv_item *x);
void non_kv_items_visit(const struct region_state *s, uint8_t space, struct span prefix,
                        non_kv_visit *visit, void *context);
void non_kv_item_add(struct region_state *s, uint32_t group, const struct region_entry *e,
                     struct kv_stamp stamp);
/* Overwrites `item`, a stored tombstone, user, role or CRDT part, with `e` in place. This avoids
 * the three tree searches of non_kv_item_add. Returns false if `item` cannot be reused. */
bool non_kv_item_try_overwrite_in_place(struct region_state *s, struct non_kv_item *item,
                                        const struct region_entry *e, struct kv_stamp stamp);
void non_kv_item_remove(struct region_state *s, struct non_kv_item *item); /* `item` may be NULL */
void non_kv_items_free_removed(struct region_state *s); /* does nothing while a snapshot is open */
/* Drops a batch of the tombstones that every region of the replication group has received. Also
 * drops the backup copies of entries that anti-entropy overwrote (hidden.c). Must not be called
 * while this region is catching up with the group. */
void region_purge_tombstones(struct region_state *s, uint32_t group, int64_t now_ms);
/* Call this for each item that is loaded from a checkpoint. s->held counts the tombstones that all
 * current regions have, and that are kept only in case a removed region returns. If the item is
 * such a tombstone, this increments s->held. */
void region_count_kept_tombstone(struct region_state *s, struct non_kv_item *item);

/* ---- hidden.c: backups of entries that an unfinished anti-entropy run has overwritten ---- */

/* Saves the entry `local`, so that it can be restored if anti-entropy is aborted. Call before
 * anti-entropy replaces it with `remote`. */
void anti_entropy_back_up_overwritten(struct region_state *s, uint32_t group,
                                      const struct region_entry *local,
                                      const struct region_entry *remote);
/* Call this when another region's write `loser` loses to our entry `local`. If an unfinished
 * anti-entropy run copied `local` here, aborting that run would remove it, and `loser` should then
 * win after all. This function saves `loser` for that case, unless a newer value is already
 * saved. */
void anti_entropy_back_up_write(struct region_state *s, uint32_t group,
                                const struct region_entry *local, const struct region_entry *loser);
/* Call this when anti-entropy has received the entry `loser`, and it has lost to our entry
 * `winner`. Saves `loser`, so that it can be restored if `winner` is discarded later. It is saved
 * only if both of these hold:
 * - The source region has applied the replication record that wrote `loser`, and we have not.
 * - Neither we nor the source region have applied the replication record that wrote `winner`. */
void anti_entropy_back_up_remote(struct region_state *s, uint32_t group,
                                 const struct region_entry *winner,
                                 const struct region_entry *loser);
/* `saved` holds the backup copies of a key's overwritten entries (SPACE_HIDDEN). Decodes the newest
 * of them into *out, considering only those whose replication record is covered by the version
 * vector `applied`. Returns false if there is none. */
bool region_decode_newest_overwritten_entry(struct span saved, const struct version_vector *applied,
                                            struct region_entry *out);
/* Call this when another region's write `loser` loses to our entry `local`. Our entry may have won
 * only because our clock was ahead. A clock correction (restamp.c) would then lower its timestamp,
 * and `loser` might win after all. So this function saves `loser` if the timestamp of `local` can
 * still be corrected. */
void clock_correction_save_loser(struct region_state *s, uint32_t group,
                                 const struct region_entry *local,
                                 const struct region_entry *loser);
/* True if `e` is a write of this region that some region has not confirmed. */
bool region_entry_is_unacked_local_write(const struct region_state *s, uint32_t group,
                                         const struct region_entry *e);
/* `local` is a key's current entry in this region. It may have overwritten another entry, or won a
 * conflict against one. Finds the saved copy of that other entry (hidden.c), and stores it in *out.
 * Returns false if no usable copy was saved. */
bool region_find_backup_of_overwritten_entry(const struct region_state *s,
                                             const struct region_entry *local,
                                             struct region_entry *out);

/* ---- pin.c: a snapshot of one group, unaffected by later writes ---- */

struct region_snapshot {
    struct alloc *alloc;
    struct region_state *state; /* NULL once the state has been closed */
    uint32_t group;
    int64_t revision;
    uint64_t tick, epoch, rewinds;
    bool visits_hidden; /* whether the scan includes SPACE_HIDDEN items */
    /* The iterator's position. It first visits the KV entries of each replicated prefix. Then it
     * visits the lists of items kept outside the KV store: tombstones, users, roles and each
     * writer's contributions to CRDT values. */
    size_t rule, list;
    struct buf at;
    const struct non_kv_item *extra; /* the last tombstone, user, role or CRDT item visited */
};
/* Opens a snapshot of a replication group's data. Group 0 instead selects, from all groups, the
 * data that is kept outside the key-value store: tombstones, users, roles and the regions'
 * contributions to CRDT values. */
struct region_snapshot *region_snapshot_open(struct region_state *s, uint32_t group);
/* Returns false if the region table has changed, or records have been discarded, since the snapshot
 * was opened. */
bool region_snapshot_is_valid(const struct region_snapshot *snapshot);
void region_snapshot_restart_scan(struct region_snapshot *snapshot);
const struct non_kv_item *region_snapshot_next_non_kv_item(struct region_snapshot *snapshot);
/* Receives each entry and conflict of a snapshot, including discarded entries. Return false to
 * stop. region_snapshot_visit_next_entries also stops when its budget for one step is used up, and
 * returns true if entries remain. */
typedef bool pin_visit(void *context, const struct region_entry *e);
bool region_snapshot_visit_next_entries(struct region_snapshot *snapshot, pin_visit *visit,
                                        void *context);

/* ---- conflict.c ---- */

static inline bool entry_is_conflict(const struct region_entry *e)
{
    return e->space == REGION_KEY && span_starts(e->key, keys_prefix(KEYS_CONFLICT));
}
/* Stores a conflict. If `why` is NULL, the reason is derived from the two entries. */
void region_save_losing_write_as_conflict(struct region_state *s, uint32_t group,
                                          const struct region_entry *loser,
                                          const struct region_entry *winner, const char *why);
/* Encodes the conflict between `loser` and `winner` into `out`, as the payload of a REGION_DO_ENTRY
 * command. Returns false if no data is lost, if `loser` is a CRDT part, or if the conflict is too
 * large.
 *
 * A deletion whose record was discarded counts as lost data. That holds even if `winner` also
 * leaves the key without a value. */
bool conflict_encode_save_command(const struct region_state *s, uint32_t group,
                                  const struct region_entry *loser,
                                  const struct region_entry *winner, struct buf *out);
/* Stores the write `loser` as a conflict. `loser` granted access while another region, with the
 * writer id `revoker`, concurrently revoked that access. The home region then undid the grant with
 * the write `winner`. */
void conflict_save_revoked_write(struct region_state *s, const struct region_entry *loser,
                                 const struct region_entry *winner, uint64_t revoker);
/* Deletes the stored conflict that holds the losing write `loser`, if there is one. */
void region_delete_stored_conflict(struct region_state *s, const struct region_entry *loser);
/* Stores the encoded conflict `e` under its key, unless that key already exists. */
void region_store_conflict_entry(struct region_state *s, const struct region_entry *e);

/* ---- keyring.c ---- */

/* If `loser`, the losing write of a conflict, contains encryption keys that `winner` lacks,
 * archives them so that data encrypted with them stays readable. Returns true if nothing else is
 * lost, so that no conflict needs to be stored. */
bool keyring_archive_keys_of_conflict_loser(struct region_state *s,
                                            const struct region_entry *loser,
                                            const struct region_entry *winner);
/* Saves the archived versions of a deleted transit key as conflicts, because the deletion makes
 * them unusable. `key` is a store key that another region wrote. Does nothing unless `key` holds
 * archived versions or a deletion marker.
 *
 * Call this only after the whole transaction is applied. An ordinary deletion removes the archived
 * versions in the same transaction, and must leave no conflict. */
void keyring_save_deleted_key(struct region_state *s, struct span key);
/* Anti-entropy may copy archived versions of a Vault transit key that another region has deleted.
 * The deletion makes those versions unusable, so this function saves them as conflicts. Call it
 * when the anti-entropy run ends, before the version vector advances. */
void keyring_save_remote_deletions(struct region_state *s);
/* True if `e` holds archived versions of a transit key. If a concurrent deletion removes such an
 * entry, the entry must be saved as a conflict. */
bool keyring_entry_is_archive(const struct region_state *s, const struct region_entry *e);
/* Preserves the versions of a transit key that are destroyed during a possible split brain, in
 * which two regions both act as the home region. One of them may destroy versions with which the
 * other has encrypted data. If the remote write `incoming` destroys versions at such a time, this
 * saves our entry `local` in the conflict list.
 *
 * Call it when `incoming` overwrites `local` and would not otherwise cause a conflict. */
void keyring_back_up_destroyed(struct region_state *s, const struct region_entry *local,
                               const struct region_entry *incoming);

/* ---- write.c ---- */

uint64_t region_next_hlc(const struct region_state *s);
/* Sets the timestamp, writer id and record number of `e` to those of the next record that this
 * region will write. */
void region_entry_set_stamp(const struct region_state *s, uint32_t group, uint64_t hlc,
                            struct region_entry *e);
struct region_op region_build_replication_op_for_entry(const struct region_entry *e);
struct region_record_stamp region_write_replication_record(struct region_state *s, uint32_t group,
                                                           uint64_t hlc,
                                                           const struct region_op *ops, size_t n,
                                                           const struct region_write_info *info);
/*
 * Updates the writer's version vector entry and cumulative hash for an applied record, whether this
 * region or another wrote it.
 */
void region_advance_applied_position(struct region_state *s, uint32_t group, uint64_t writer_id,
                                     const struct region_record *r, struct span bytes);
/* Sends a key, user or role to the other regions in a new replication record. This is needed in two
 * cases:
 * - The entry was written before its prefix was shared.
 * - Its original record was discarded, because the regions' histories diverged.
 *
 * During a clock correction (restamp.c), `hlc` is the entry's new timestamp. */
void region_rereplicate_entry(struct region_state *s, uint8_t space, struct span key, uint64_t hlc,
                              int64_t now_ms);

/* ---- restamp.c ---- */

/* Corrects the timestamp of the write `e`, which was made while the clock was wrong. Call it before
 * the write is replicated again.
 *
 * `e` may have won against another region's write only because of the wrong clock. If so, and `e`
 * is a write of an ordinary key, the other write replaces `e` and this function returns false.
 * Users, roles, CRDT parts and reserved keys are never replaced in this way. */
bool clock_correction_retimestamp_write(struct region_state *s, uint32_t group,
                                        struct region_entry *e, uint64_t hlc, int64_t now_ms);

/* ---- era.c ---- */

/* Returns the operation that records a forced move of the prefix to this region. */
struct region_op region_build_forced_failover_op(const struct regions *r, struct span prefix,
                                                 struct arena *arena);
/* Starts a new key version range (era.h) for the prefix if writes to it may have been lost, so that
 * their version numbers are not reused. It checks for losses in this region and in `earlier_home`,
 * the previous home region (may be empty).
 *
 * Call this while applying the command that lets this region write as the home. It does nothing
 * unless this region is the home. */
void version_range_advance_on_loss(struct region_state *s, const struct region_prefix_rule *rule,
                                   struct span earlier_home, int64_t now_ms);
/* Renumbers `e`, a write that this region made after a disk rollback and is now replicating again.
 * A write that was lost in the rollback may have had the same key version number, so `e` gets one
 * from an unused range (era.h). Does nothing unless this region is the key's home. */
void region_assign_version_after_fork(struct region_state *s, struct region_entry *e,
                                      int64_t now_ms);
/* True if a write to e's key that arrives now may have been made while two regions both acted as
 * its home. */
bool region_key_may_have_two_homes(const struct region_state *s, const struct region_entry *e);

/* Saves how often a prefix's home region has moved, while the prefix rule is being replaced
 * (reshare.c). The count must survive, because the keys' version numbers are derived from it
 * (era.h) and must keep rising. */
struct saved_failover_epoch {
    struct span prefix; /* the key prefix whose sharing changes; empty if no state was saved */
    uint64_t takeovers;
};
/* Saves the key version ranges before a prefix rule changes. */
struct saved_failover_epoch version_range_save(const struct region_state *s, struct arena *arena);
/* Restores the key version ranges after a prefix rule has changed. */
void version_range_restore(struct region_state *s, struct saved_failover_epoch saved,
                           int64_t now_ms);
/* Makes new versions of the prefix's keys start above all version numbers that were assigned under
 * earlier prefix rules (era.h). Call this in the home region. */
void version_range_skip_used(struct region_state *s, const struct region_prefix_rule *rule,
                             int64_t now_ms);
/* Calls version_range_skip_used for each prefix that this region is about to
 * start replicating as the home region. New writes then get higher version numbers than the
 * prefix's existing keys. */
void version_range_init_shared(struct region_state *s, int64_t now_ms);
/* Breaks the tie after this region and another one have both become a prefix's home, with equal
 * counts of home moves. If this region is still the home, it records one more move: it either takes
 * the prefix over again or hands it to the other region. The extra move makes the resulting home's
 * new writes win over late writes from the other home. */
void region_resolve_takeovers(struct region_state *s, int64_t now_ms);

/* ---- revocation.c ---- */

/* If e is the revocation marker of a deleted user, returns the user's name. Otherwise returns an
 * empty span. */
struct span revocation_marker_get_deleted_user_name(const struct region_state *s,
                                                    const struct region_entry *e);
/* True if `e` is a marker which says that revoked access was deliberately granted again. Each
 * region can create this marker by itself from the writes that it receives, so it is normal for the
 * regions' copies to have different timestamps. */
bool revocation_entry_is_regrant_marker(const struct region_entry *e);
/* Finds the access that a local write has revoked, such as a role removed from a user. For each
 * item, queues a marker for the other regions, so that a concurrent write cannot undo the
 * revocation (revocation.c). */
void revocation_queue_markers(struct region_state *s, const struct region_entry *before,
                              const struct region_entry *after);
/* Writes `ops` as a replication record of the group that holds users and roles (AUTH_GROUP). Adds
 * the markers that tell other regions which access the write revoked. Call
 * revocation_queue_markers first to compute them. */
void region_replicate_user_and_role_changes(struct region_state *s, uint64_t hlc,
                                            const struct region_op *ops, size_t n,
                                            const struct region_write_info *write_info);
/* `losing_deletion` deletes a key, but lost a conflict to the write `winner`. Returns true if the
 * region that deleted the key also deleted the Vault mount or AppRole that contains it. The key
 * will then be deleted anyway, when the home region deletes all keys of that mount or AppRole. */
bool revocation_is_covered_by_parent(const struct region_state *s,
                                     const struct region_entry *losing_deletion,
                                     const struct region_entry *winner);
/* `loser` and `winner` are concurrent writes to one secret. Returns true if nothing of `loser` is
 * lost, because it only made revocations, such as destroying a version. Revocations are replicated
 * separately, and will be applied to `winner` too. */
bool secret_loser_only_revokes(const struct region_state *s, const struct region_entry *loser,
                               const struct region_entry *winner);
/* True if `loser` is a user or role, and `winner` has all of its grants once the revocations of
 * both regions are applied. A new password is such a revocation. */
bool revocation_merges_auth_loser(const struct region_state *s, const struct region_entry *loser,
                                  const struct region_entry *winner, struct arena *arena);
/* True if `e` is a secret, and the region that wrote `e` has also written a revocation marker for
 * that secret, for example by destroying a version. */
bool secret_has_writers_marker(const struct region_state *s, const struct region_entry *e);

/* Call before storing the secret `loser` as a conflict. Erases the versions that another home
 * region has destroyed, so that the conflict does not preserve their data. */
void revocation_erase_versions(const struct region_state *s, struct region_entry *loser,
                               struct arena *arena);
/* True if the deletion `e` was also replicated as a revocation of access (revocation.c). It then
 * takes effect even if it loses to another region's concurrent write. */
bool region_deletion_wins(const struct region_state *s, const struct region_entry *e);
/* A revocation is replicated as the tombstone of a special key, `marker`. Returns true if that
 * tombstone is waiting to be sent again, because the replication record that carried it was
 * discarded. revocation_enforce_and_resend will send it. */
bool revocation_awaits_resend(const struct region_state *s, struct span marker);
/* Call this after applying another region's replication record `r`. One region may have revoked
 * access, such as a user's role, while a concurrent write kept that access. If this region is the
 * home, this function removes the revoked access from the entries that `r` affects. */
void revocation_remove_grants(struct region_state *s, uint64_t writer_id,
                              const struct region_record *r);
/* One region may revoke access, such as a user's role, while a concurrent write in another region
 * keeps that access. If this region is the home, this function removes all such access. In every
 * region, it also resends the revocations whose replication records were discarded.
 *
 * If an anti-entropy run has just ended, `before` is this region's version vector from before that
 * run. Otherwise it is NULL. */
void revocation_enforce_and_resend(struct region_state *s, const struct version_vector *before);
bool revocation_is_enforced_by_local_region(const struct region_state *s);
/* True if there is a revocation marker that the home region may not have enforced yet. A marker is
 * assumed to be enforced once all regions have it, or once the version vector `enforced` covers
 * it. */
bool revocation_is_home_enforcement_pending(const struct region_state *s,
                                            const struct version_vector *enforced);

/* ---- denylist.c: revoked tokens and certificates ---- */

/* Anti-entropy normally removes an entry whose replication record was discarded. Returns true if
 * our entry `local` must be kept instead. That is so if it revokes a token or certificate more
 * strictly than `remote`, the source region's entry for the same key. */
bool denylist_local_revocation_is_stricter(const struct region_state *s,
                                           const struct region_entry *local,
                                           const struct region_entry *remote);
/* Sends revocations of tokens and certificates to the other regions again. This is needed if the
 * transaction that made a revocation was discarded. Such a revocation is still stored in this
 * region, because anti-entropy does not remove it (denylist_local_revocation_is_stricter). */
void denylist_resend(struct region_state *s);

/* ---- receive.c: applying the records of other regions ---- */

enum err region_apply_remote_record(struct region_state *s, const struct region_command *c,
                                    struct arena *arena, uint8_t *outcome);
void region_apply_home_region_move(struct region_state *s, const struct region_op *op,
                                   struct region_record_stamp stamp);

/* ---- merge.c: the log commands of an anti-entropy comparison ---- */

struct head {
    uint64_t origin;
    struct history_position applied, ahead;
    struct version_vector seen;
};
/* A region's replication position for every writer in a group. */
struct replication_positions {
    uint64_t epoch, last_hlc;
    struct head *items;
    size_t n;
    struct version_vector applied, stable;
    struct span homes;
};
/* Encodes the replication positions of a group. */
void region_encode_positions(const struct region_state *s, uint32_t group, bool with_details,
                             struct buf *out);
bool replication_positions_decode(struct span bytes, struct arena *arena,
                                  struct replication_positions *out);
enum err anti_entropy_begin_merge(struct region_state *s, const struct region_command *c,
                                  struct arena *arena);
enum err anti_entropy_merge_entry(struct region_state *s, const struct region_command *c);
enum err anti_entropy_finish_merge(struct region_state *s, const struct region_command *c,
                                   struct arena *arena);
void anti_entropy_abort_merge(struct region_state *s, uint32_t group);
bool anti_entropy_entry_needs_repair(const struct region_state *s,
                                     const struct region_entry *remote);
/* Finds the local value that `discarded_write` overwrote, so that the value can be put back.
 * Returns false if there is none.
 *
 * `discarded_write` is a write that anti-entropy copied from another region. Such writes are
 * discarded if that region is lost before the anti-entropy run completes. */
bool anti_entropy_find_prior_value(const struct region_state *s,
                                   const struct region_entry *discarded_write,
                                   struct region_entry *overwritten_out);
bool anti_entropy_must_replace_local_entry(const struct region_state *s, uint32_t group,
                                           const struct region_entry *local);
enum err anti_entropy_apply_repair_command(struct region_state *s, const struct region_command *c);

/* ---- origin.c ---- */

/* What this region knew just before a new version of the region table took effect. */
struct state_before_table_change {
    uint64_t origin; /* this region's writer id */
    /* Bit mask of the replication groups in which our history may have forked. In such a group, our
     * copies of a retired writer id's records may differ from the other regions' copies
     * (region_sync_find_diverged). */
    uint64_t unverified;
    bool restored; /* this region was restored from a backup, and has written nothing since */
};
/* Call when a new version of the region table takes effect. */
void region_adopt_new_table(struct region_state *s, struct state_before_table_change before);
void region_handle_diverged_replication_log(struct region_state *s, const struct region_command *c,
                                            int64_t now_ms);
void region_encode_final_positions_of_writer(
    const struct region_state *s, const struct writer_final_position *last_record_by_group,
    struct buf *out);
enum err region_switch_to_new_writer_id(struct region_state *s, const struct region_command *c,
                                        int64_t now_ms, struct arena *arena);
void region_resume_writes_to_replicated_keys(struct region_state *s);
/* Deletes this region's copy of replicated keys. */
void region_delete_local_copy(struct region_state *s, int64_t now_ms, struct arena *arena);
bool region_has_replicated_data(const struct region_state *s);

/* ---- reshare.c ---- */

/* Returns the rule by which the key of `e` is shared between regions, or NULL. For a contribution
 * to a CRDT value, the CRDT's key is used. */
const struct region_prefix_rule *region_entry_find_prefix_rule(const struct region_state *s,
                                                               const struct region_entry *e);
/* True if the entry `e`, received in a replication record of `group`, was written before the last
 * change of its prefix rule. */
bool region_entry_has_old_rule(const struct region_state *s, uint32_t group,
                               const struct region_entry *e);
/* True if `e` was replicated before the last change of its prefix rule. A rule change waits until
 * all regions that share the prefix have the same writes. So all those regions had `e` at the time
 * of the change. */
bool region_entry_predates_rule(const struct region_state *s, const struct region_entry *e);
/* Stores the write `late` as a conflict. It was made under an earlier prefix rule, but arrived only
 * after that rule was replaced. */
void region_save_old_rule_conflict(struct region_state *s, const struct region_entry *late);
/* Call after prefix rules were replaced. Moves CRDT parts to their new replication group, and drops
 * the items that are no longer needed. */
void region_regroup_crdts(struct region_state *s);
/* Deletes a key that an earlier prefix rule has left behind. */
void region_delete_leftover_key(struct region_state *s, uint8_t space, struct span key,
                                bool outdated, int64_t now_ms);

/* ---- verdict.c ---- */

bool region_prefix_has_keys(void *state, struct span prefix);
bool region_prefix_has_keys_with_leases(const struct region_state *s, struct span prefix);
