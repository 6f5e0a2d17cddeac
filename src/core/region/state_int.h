/* state_int: the replicated state behind region.h and state.h. */
#pragma once
#include "base/check.h"
#include "base/map.h"
#include "base/tree.h"
#include "core/keys/keys.h"
#include "core/region/era.h"
#include "core/region/state.h"
#include "core/region/table_int.h"

enum {
    NUMBER_BITS = 48,
    ROW_BITS = 16,
    ROWS_MAX = 1 << ROW_BITS,
    OWN_HASHES_MAX = 1 << 16,
    /* Capacity of a struct hash_run. The extra 8192 slots let old hashes be dropped in batches
     * instead of one per write. */
    HASH_RUN_MAX = OWN_HASHES_MAX + 8192,
    AUTH_GROUP = 1, /* the replication group that carries users and roles */
    AUTH_LIST = 0,  /* index in `groups` of the list of users and roles; no real group has id 0 */
};

/* A flag in non_kv_item.space. It marks the item as a backup copy of an entry that anti-entropy
 * overwrote, kept so that the entry can be restored (hidden.c). */
enum { SPACE_HIDDEN = 0x80 };

/* Says what happens to a key, user or role whose record was discarded after a region's history
 * forked. Such an entry is called void. Clients can still read it, but replication treats it as
 * absent until it is replaced. These values are stored: append, never renumber. */
enum fate {
    FATE_VALID,
    FATE_DROP,    /* discarded here; the region that wrote the entry will replicate it again */
    FATE_REVIEW,  /* discarded here, and reported in the conflict list */
    FATE_REISSUE, /* this region will replicate the entry again in a new record */
    /* The key was written before its prefix was shared between regions, or under an earlier rule
     * (reshare.c). Used for entries only, never in struct writer_state. */
    FATE_UNSTAMPED,
};

/* The cumulative hash of a writer's history after each of a series of consecutive records, starting
 * with record number `first`. */
struct hash_run {
    VEC(uint64_t) hashes;
    uint64_t first;
};

/* The state of one replication stream, that is, of one writer's records in one group of regions.
 * These structs are the rows of region_state.rows, and the replication metadata of each key (its
 * stamp) refers to a row by index.
 *
 * When records are discarded after a fork, their row is kept with `cut` and `fate` set, and the
 * stream continues in a new row. This keeps old and new records with equal numbers distinct. */
struct writer_state {
    uint64_t origin, chain;
    /* The writer's version vector: the records that it had seen.
     *
     * In a row with FATE_REISSUE, this field has another meaning. It says up to which record the
     * discarded records may also be in the history that survived the fork. Those records become
     * conflicts (FATE_REVIEW) instead of being replicated again. */
    struct region_vector seen;
    struct history_position
        ahead;    /* the last record whose writes anti-entropy has copied here, applied or not */
    uint64_t cut; /* records after this number were discarded, if `fate` is nonzero */
    /* The number of this writer's newest record whose tombstones we have dropped. It is valid only
     * if `fate` is 0, which means that no records of this row were discarded. */
    uint64_t forgotten;
    /* Cumulative hashes of this region's own records that some region has not confirmed yet.
     * Comparing them with peers' hashes reveals a disk rollback, even if the on-disk replication
     * log is lost. Hashes are added to `oldest` until it is full, and then to `newest`. */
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
    /* When the item was added, by the counter region_state.tick. Snapshots that were opened earlier
     * skip the item. */
    uint64_t since;
    uint64_t until; /* the value of region_state.tick when the item was removed; 0 while live */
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
    struct region_vector applied, stable;
    VEC(uint32_t) rows; /* indexes in region_state.rows of the streams that were not discarded */
    struct non_kv_item *first, *last;
    bool unswept; /* some tombstones may have reached all regions, and can be dropped */
    /* Some entries may come from discarded records, so this region must not serve as an
     * anti-entropy source. */
    bool voids;
    /* State of the running anti-entropy comparison with another region. */
    uint64_t comparison, entries;
    struct buf heads;
    struct region_vector theirs;
};

struct request_memo {
    struct request_memo *next;
    uint8_t id[REGION_REQUEST_BYTES];
    int64_t revision, at_ms;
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
    struct tree parts;  /* the live parts of CRDT values, ordered by the key they belong to */
    size_t tombstones;
    struct map memos;
    struct request_memo *memo_first, *memo_last;

    /* The following fields are local to this member, and not replicated. */
    uint64_t tick;
    VEC(struct region_snapshot *) pins;
    VEC(struct non_kv_item *) ended; /* removed entries that an open snapshot may still visit */
    size_t held; /* the tombstones that are kept only because a region was removed */
    struct region_stats counts;
    /* the regions that asked for a repair, as a bit mask of table indexes */
    uint32_t repairs_asked;
    /* The store's revision before the unfinished anti-entropy comparisons began; 0 if unknown. */
    int64_t settled_revision;

    /* State of the command that is being applied. */
    bool recovery_rules;   /* see region_enable_data_loss_recovery_features */
    bool revocation_rules; /* see region_enable_revocation_features */
    bool cascade_rules;    /* see region_enable_cascading_revocation */
    bool vault_rules;      /* see region_enable_vault_conflict_handling */
    bool rewind_rules;     /* see region_enable_disk_rollback_handling */
    bool failover_rules;   /* see region_enable_failover_features */
    bool era_rules;        /* see region_enable_durable_failover_epochs */
    bool conflict_rules;   /* see region_enable_trimming_of_stored_conflicts */
    bool clock_rules;      /* see region_enable_clock_correction */
    bool denylist_rules;   /* see region_enable_durable_denylists */
    bool cancels_restamps; /* see region_make_clock_correction_cancelable */
    bool archive_rules;    /* see region_enable_saving_deleted_transit_keys */
    bool rejoin_rules;     /* see region_enable_rejoin_after_forced_failover */
    int64_t command_ms;    /* the time of the region command that is running, or 0 */
    struct arena out;
    struct buf scratch;
    VEC(struct region_applied_record) written;
    VEC(struct span) logged_out;
    struct span deleted_user; /* see region_last_user_deleted_by_anti_entropy */
    /* The keys of the revocation markers (revocation.c) that will be sent with this region's next
     * replication record. */
    VEC(struct span) markers;
    uint32_t writing;         /* the group being written to */
    struct kv_stamp stamp;
    struct crdt *plans;
    struct span stale; /* a CRDT key whose stored value must be recomputed from its parts */
    bool began;
};

/* ---- state.c ---- */

/* Returns the replication state of the writer `writer_id` in the group, or NULL. */
struct writer_state *region_find_writer_state(const struct region_state *s, uint32_t group,
                                              uint64_t writer_id);
/* Returns the index of the writer's replication state in s->rows, adding a row if needed. */
uint32_t region_find_or_add_writer_state(struct region_state *s, uint32_t group,
                                         uint64_t writer_id);
/* Saves the current cumulative hash (writer->chain) as the hash for this region's record
 * `record_number`, so that it can later be compared with other regions' copies. */
void region_save_chain_hash(struct region_state *s, struct writer_state *writer,
                            uint64_t record_number);
/* Returns the cumulative hash of the writer's replication records up to `record_number`, or 0 if
 * that hash is not stored. */
uint64_t region_find_chain_hash(const struct writer_state *writer, uint64_t record_number);
/* Drops the stored cumulative hashes for the writer's replication records up to
 * `last_record_number`. */
void region_drop_chain_hashes_up_to(struct region_state *s, struct writer_state *writer,
                                    uint64_t last_record_number);
/* True if this region is a member of the replication group. */
bool region_self_is_in_replication_group(const struct region_state *s, uint32_t group);
/* True if this region has applied all records in the version vector v, except those that are
 * permanently lost. */
bool region_has_applied_version_vector(const struct region_state *s, uint32_t group,
                                       const struct region_vector *v);
/* True if this region is catching up or switching to a new origin (writer id). */
bool region_is_replication_paused(const struct region_state *s, uint32_t group);
/* True if this region is allowed to apply other regions' records of the group now. It is not
 * allowed to while replication is paused, except when it is preparing to correct wrong timestamps
 * (restamp.c). */
bool region_can_apply_records(const struct region_state *s, uint32_t group);
/* True if anti-entropy has copied entries from records that the applied version vector does not
 * include yet. */
bool region_has_partial_anti_entropy_data(const struct region_state *s, uint32_t group);
void region_advance_fully_replicated_positions(struct region_state *s, uint32_t group,
                                               const struct region_vector *v);
/* Begins a store transaction, unless this command already has one. */
void region_begin_store_txn_if_needed(struct region_state *s, int64_t time_ms, struct span author);
void region_remember_request_id(struct region_state *s, struct span id, int64_t revision,
                                int64_t at_ms);
void region_expire_request_ids(struct region_state *s, int64_t before_ms);
void region_vector_copy(struct region_vector *to, struct alloc *alloc,
                        const struct region_vector *from);
void region_vector_read_from_decoder(struct decoder *in,
                                     struct region_vector *out); /* allocates in in->arena */

static inline const struct region_table *state_table(const struct region_state *s)
{
    return &s->table->now.table;
}

/* ---- entry.c ---- */

enum there { THERE_NOTHING, THERE_VALUE, THERE_DELETED };

/* The value or tombstone of a key, user, role or CRDT part, from this region or another. */
struct region_entry {
    struct span key;
    uint8_t space, there;
    bool past;    /* true if this is an older version from the sending region's key history */
    uint8_t fate; /* enum fate: nonzero if discarded or never replicated; not encoded */
    uint64_t hlc, origin, number;
    int64_t time_ms;
    struct span author;
    uint8_t type;
    int64_t count;   /* the key's version in the REST API */
    int64_t version; /* the key's version in the etcd API */
    struct span value;
};

static inline bool entry_is_in_vector(const struct region_entry *e, const struct region_vector *v)
{
    return e->number <= region_vector_get(v, e->origin);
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
struct region_entry region_entry_find(const struct region_state *s, uint8_t space, struct span key);
/* Returns the id of the entry's replication group, or 0 if its key is local to this region. */
uint32_t region_entry_group_id(const struct region_state *s, const struct region_entry *e);
uint64_t region_count_home_moves_before_entry(const struct region_state *s,
                                              const struct region_entry *e);
int region_entry_compare_write_order(const struct region_state *s, const struct region_entry *a,
                                     const struct region_entry *b);
struct kv_stamp region_entry_make_kv_stamp(struct region_state *s, uint32_t group,
                                           const struct region_entry *e);
/* Stores e as its key's entry. THERE_NOTHING removes the existing entry. */
void region_entry_store(struct region_state *s, uint32_t group, const struct region_entry *e);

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
/* Drops a batch of the tombstones that every region of the group has, and of the overwritten
 * entries that hidden.c saved. The group must not be catching up. */
void region_purge_fully_replicated_tombstones(struct region_state *s, uint32_t group,
                                              int64_t now_ms);
/* Call this for each item that is loaded from a checkpoint. It adds the item to the counter s->held
 * if the item is a tombstone that all current regions have. Such a tombstone is kept only in case a
 * removed region returns. */
void non_kv_item_count_if_retained_tombstone(struct region_state *s, struct non_kv_item *item);

/* ---- hidden.c: entries that a comparison has overwritten ahead of the version vector ---- */

/* Saves the entry `local`, so that it can be restored if anti-entropy is aborted. Call before
 * anti-entropy replaces it with `remote`. */
void anti_entropy_undo_log_add_entry(struct region_state *s, uint32_t group,
                                     const struct region_entry *local,
                                     const struct region_entry *remote);
/* Call when a replicated write `loser` loses to the entry `local`. If `local` was copied by an
 * anti-entropy run that is still unfinished, aborting that run would remove it, and `loser` should
 * then win. So this saves `loser`, unless a newer value is already saved. */
void anti_entropy_undo_log_add_losing_write(struct region_state *s, uint32_t group,
                                            const struct region_entry *local,
                                            const struct region_entry *loser);
/* Call when a replicated write `loser` loses to the entry `local`. Saves `loser` if the
 * timestamp of `local` could still be corrected for a wrong clock (restamp.c), because `loser`
 * might then win. */
void clock_correction_save_losing_write_if_needed(struct region_state *s, uint32_t group,
                                                  const struct region_entry *local,
                                                  const struct region_entry *loser);
/* True if `e` is a write of this region that some region has not confirmed. */
bool region_entry_is_unacked_local_write(const struct region_state *s, uint32_t group,
                                         const struct region_entry *e);
/* Finds the entry that `local` overwrote or won against, if hidden.c has saved it. Returns false
 * otherwise. */
bool region_find_saved_overwritten_entry(const struct region_state *s,
                                         const struct region_entry *local,
                                         struct region_entry *out);

/* ---- pin.c: a snapshot of one group, unaffected by later writes ---- */

struct region_snapshot {
    struct alloc *alloc;
    struct region_state *state; /* NULL once the state has been closed */
    uint32_t group;
    int64_t revision;
    uint64_t tick, epoch, rewinds;
    /* The iterator's position. It visits the keys of the shared prefixes first, then the lists of
     * tombstones, users, roles and CRDT parts. */
    size_t rule, list;
    struct buf at;
    const struct non_kv_item *extra; /* the last list entry visited */
};
/* Opens a snapshot of a replication group. For group 0, the snapshot has the tombstones, users,
 * roles and CRDT parts of all groups, and no keys. */
struct region_snapshot *region_snapshot_open(struct region_state *s, uint32_t group);
/* Returns false if the region table has changed, or records have been discarded, since the snapshot
 * was opened. */
bool region_snapshot_is_valid(const struct region_snapshot *snapshot);
void region_snapshot_restart_scan(struct region_snapshot *snapshot);
const struct non_kv_item *region_snapshot_next_non_kv_item(struct region_snapshot *snapshot);
/* region_snapshot_visit_next_entries passes the snapshot's entries (including discarded ones) and
 * conflicts to this callback, until it returns false or the step's budget is used up.
 * region_snapshot_visit_next_entries returns true if more remain. */
typedef bool pin_visit(void *context, const struct region_entry *e);
bool region_snapshot_visit_next_entries(struct region_snapshot *snapshot, pin_visit *visit,
                                        void *context);

/* ---- conflict.c ---- */

static inline bool entry_is_conflict(const struct region_entry *e)
{
    return e->space == REGION_KEY && span_starts(e->key, keys_prefix(KEYS_CONFLICT));
}
/* Stores a conflict. If `why` is NULL, the reason is derived from the two entries. */
void conflict_add(struct region_state *s, uint32_t group, const struct region_entry *loser,
                  const struct region_entry *winner, const char *why);
/* Encodes the conflict between `loser` and `winner` as an entry for a REGION_DO_ENTRY command, and
 * appends it to `out`. Returns false if nothing is lost, if `loser` is a CRDT part, or if the
 * conflict is too large. */
bool conflict_encode_entry(const struct region_state *s, uint32_t group,
                           const struct region_entry *loser, const struct region_entry *winner,
                           struct buf *out);
/* Stores `loser` as a conflict, after the home region has overwritten it to enforce a
 * revocation. */
void conflict_add_revoked_write(struct region_state *s, const struct region_entry *loser,
                                const struct region_entry *winner, uint64_t revoker);
/* Deletes the stored conflict that holds the losing write `loser`, if there is one. */
void conflict_remove(struct region_state *s, const struct region_entry *loser);
/* Stores a conflict that was received from another region. */
void conflict_add_from_remote_region(struct region_state *s, const struct region_entry *e);

/* ---- keyring.c ---- */

/* If `loser`, the losing write of a conflict, contains encryption keys that `winner` lacks,
 * archives them so that data encrypted with them stays readable. Returns true if nothing else is
 * lost, so that no conflict needs to be stored. */
bool keyring_preserve_keys_of_losing_write(struct region_state *s, const struct region_entry *loser,
                                           const struct region_entry *winner);
/* A deletion marker makes the archived versions of a transit key that it lists unusable. This
 * function saves each affected archive entry as a conflict. `key` is the store key of an archive
 * entry or deletion marker that another region wrote; any other key is ignored.
 *
 * Call this only after the whole record is applied. An ordinary deletion writes the marker and
 * removes the archive entries in one record, and must leave no conflict. */
void keyring_add_conflict_if_archive_deleted(struct region_state *s, struct span key);
/* Calls keyring_add_conflict_if_archive_deleted for each archive entry that anti-entropy has
 * copied. Call this when the comparison ends, before the version vector advances. */
void keyring_add_conflicts_for_deleted_archives(struct region_state *s);
/* True if `e` holds archived versions of a transit key, which must be saved in a conflict if a
 * concurrent deletion removes them. */
bool keyring_entry_holds_archived_transit_keys(const struct region_state *s,
                                               const struct region_entry *e);
/* Call when another region's write `incoming` replaces `local` in the normal order, without a
 * conflict. If `incoming` destroys versions of a transit key while two regions may both be acting
 * as home, saves `local` as a conflict anyway. The other home may have encrypted data with those
 * versions. */
void keyring_save_destroyed_keys_as_conflict(struct region_state *s,
                                             const struct region_entry *local,
                                             const struct region_entry *incoming);

/* ---- write.c ---- */

uint64_t region_next_hlc(const struct region_state *s);
/* Sets the timestamp, writer id and record number of `e` to those of the next record that this
 * region will write. */
void region_set_entry_timestamp_and_record_id(const struct region_state *s, uint32_t group,
                                              uint64_t hlc, struct region_entry *e);
struct region_op region_op_from_entry(const struct region_entry *e);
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
/* Replicates a key, user or role in a new record, if it was written before its prefix was shared or
 * its record was discarded after a fork. When timestamps from a wrong clock are being corrected
 * (restamp.c), `hlc` is the entry's new timestamp. */
void region_rereplicate_entry(struct region_state *s, uint8_t space, struct span key, uint64_t hlc,
                              int64_t now_ms);

/* ---- restamp.c ---- */

/* Gives `e`, a write made with a wrong clock, its corrected timestamp before it is replicated
 * again. Returns false if `e` now loses to another region's write, which has then replaced it. */
bool clock_correction_set_entry_timestamp(struct region_state *s, uint32_t group,
                                          struct region_entry *e, uint64_t hlc, int64_t now_ms);

/* ---- era.c ---- */

/* Returns the operation that records a forced move of the prefix to this region. */
struct region_op region_build_forced_failover_op(const struct regions *r, struct span prefix,
                                                 struct arena *arena);
/* If writes to the prefix may have been lost, moves the prefix to a new range of version numbers
 * (era.h), so that the numbers of those writes are not reused. The writes may have been lost in
 * this region or in `earlier_home`, the previous home region, whose name can be empty.
 *
 * Call this in the command that lets this region write as the prefix's home. It does nothing in any
 * other region. */
void failover_epoch_bump_after_data_loss(struct region_state *s,
                                         const struct region_prefix_rule *rule,
                                         struct span earlier_home, int64_t now_ms);
/* Gives an entry that is replicated again after a fork a version number from a new range (era.h).
 * Does nothing unless this region is the key's home. */
void region_bump_entry_version_after_divergence(struct region_state *s, struct region_entry *e,
                                                int64_t now_ms);
/* True if a write to e's key that arrives now may have been made while two regions both acted as
 * its home. */
bool region_write_may_be_split_brain(const struct region_state *s, const struct region_entry *e);

/* The state that is carried over when a prefix's sharing rule is replaced (reshare.c), so that its
 * version numbers keep rising (era.h). */
struct saved_failover_epoch {
    struct span prefix; /* empty if there is nothing to carry over */
    uint64_t takeovers;
};
struct saved_failover_epoch failover_epoch_save_before_rule_change(const struct region_state *s,
                                                                   struct arena *arena);
void failover_epoch_carry_over_after_rule_change(struct region_state *s,
                                                 struct saved_failover_epoch saved, int64_t now_ms);
/* Raises this home region's range of version numbers (era.h) above the versions that the prefix's
 * keys got under earlier sharing rules. */
void failover_epoch_raise_above_existing_versions(struct region_state *s,
                                                  const struct region_prefix_rule *rule,
                                                  int64_t now_ms);
/* For each prefix that this region is about to share as its home, picks a range of version numbers
 * above those that its keys already have (failover_epoch_raise_above_existing_versions). */
void failover_epoch_bump_for_new_prefixes(struct region_state *s, int64_t now_ms);

/* ---- revocation.c ---- */

/* If e is the revocation marker of a deleted user, returns the user's name. Otherwise returns an
 * empty span. */
struct span revocation_marker_get_deleted_user_name(const struct region_state *s,
                                                    const struct region_entry *e);
/* True if `e` is a marker which says that revoked access was deliberately granted again. Each
 * region can create this marker by itself from the writes that it receives, so it is normal for the
 * regions' copies to have different timestamps. */
bool revocation_marker_is_for_regranted_access(const struct region_entry *e);
/* Prepares a revocation marker (revocation.c) for each grant that a local write has revoked. */
void revocation_prepare_markers_for_local_write(struct region_state *s,
                                                const struct region_entry *before,
                                                const struct region_entry *after);
/* Like region_write_replication_record for AUTH_GROUP, but adds the markers that
 * revocation_prepare_markers_for_local_write prepared. */
void region_write_auth_replication_record(struct region_state *s, uint64_t hlc,
                                          const struct region_op *ops, size_t n,
                                          const struct region_write_info *write_info);
/* True if a deletion takes effect although it lost a conflict to the write `winner`. That happens
 * if the deleting region also deleted the Vault mount or AppRole that contains the key. The home
 * region will then delete `winner` too. */
bool revocation_of_parent_will_delete_winning_entry(const struct region_state *s,
                                                    const struct region_entry *losing_deletion,
                                                    const struct region_entry *winner);
/* True if revocation markers will apply every change of the losing write `loser` to the winning
 * secret `winner`. */
bool revocation_will_reapply_losing_secret_write(const struct region_state *s,
                                                 const struct region_entry *loser,
                                                 const struct region_entry *winner);
/* True if `e` is a secret, and the region that wrote `e` has also written a revocation marker for
 * that secret, for example by destroying a version. */
bool secret_has_revocation_marker_by_same_region(const struct region_state *s,
                                                 const struct region_entry *e);

/* Call before storing the secret `loser` as a conflict. Erases the versions that another home
 * region has destroyed, so that the conflict does not preserve their data. */
void revocation_erase_destroyed_secret_versions(const struct region_state *s,
                                                struct region_entry *loser, struct arena *arena);
/* True if the deletion e has a revocation marker, so that it takes effect even if it loses to a
 * concurrent write. */
bool deletion_has_revocation_marker(const struct region_state *s, const struct region_entry *e);
/* True if the revocation marker's record was discarded, but revocation_remove_all_revoked_grants
 * will replicate the marker again. */
bool revocation_marker_will_be_resent(const struct region_state *s, struct span marker);
/* Call after applying another region's record. If this is the home region, removes revoked grants
 * from the entries that the record affects. */
void revocation_remove_grants_after_remote_write(struct region_state *s, uint64_t writer_id,
                                                 const struct region_record *r);
/* In the home region, removes revoked grants from all entries. `before` is the version vector from
 * before the anti-entropy run that has just ended, or NULL. */
void revocation_remove_all_revoked_grants(struct region_state *s,
                                          const struct region_vector *before);

/* ---- denylist.c: revoked tokens and certificates ---- */

/* True if anti-entropy must keep our entry `local` although its record was discarded. That is the
 * case if `local` revokes a token or certificate, and the source region's entry `remote` revokes
 * less. */
bool denylist_local_entry_is_stricter(const struct region_state *s,
                                      const struct region_entry *local,
                                      const struct region_entry *remote);
/* Replicates again the entries that denylist_local_entry_is_stricter has kept. */
void denylist_rereplicate_revoked_credentials(struct region_state *s);

/* ---- receive.c: applying the records of other regions ---- */

enum err region_apply_remote_record(struct region_state *s, const struct region_command *c,
                                    struct arena *arena, uint8_t *outcome);
void region_apply_home_change_op(struct region_state *s, const struct region_op *op,
                                 struct region_record_stamp stamp);

/* ---- merge.c: the log commands of an anti-entropy comparison ---- */

struct head {
    uint64_t origin;
    struct history_position applied, ahead;
    struct region_vector seen;
};
/* A region's replication position for every writer in a group. */
struct replication_positions {
    uint64_t epoch, last_hlc;
    struct head *items;
    size_t n;
    struct region_vector applied, stable;
    struct span homes;
};
void region_encode_group_replication_positions(const struct region_state *s, uint32_t group,
                                               bool with_details, struct buf *out);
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
/* Finds the value that the entry `discarded_write` overwrote, if `discarded_write` is another
 * region's write that has since been discarded. This happens when anti-entropy copies a write and
 * the source region is lost before the run completes. Returns false if there is no such value. */
bool anti_entropy_find_entry_to_restore(const struct region_state *s,
                                        const struct region_entry *discarded_write,
                                        struct region_entry *overwritten_out);
bool anti_entropy_must_discard_entry(const struct region_state *s, uint32_t group,
                                     const struct region_entry *local);
enum err anti_entropy_apply_repair_command(struct region_state *s, const struct region_command *c);

/* ---- origin.c ---- */

/* What this region knew just before a new version of the region table took effect. */
struct state_before_table_change {
    uint64_t origin; /* this region's writer id */
    /* A bit mask of replication groups. In these groups, the records that we have from a retired
     * writer id may differ from other regions' copies
     * (region_sync_find_possibly_diverged_groups). */
    uint64_t unverified;
    bool restored; /* this region was restored from a backup, and has written nothing since */
};
/* Call when a new version of the region table takes effect. */
void region_update_streams_on_table_change(struct region_state *s,
                                           struct state_before_table_change before);
void region_pause_or_rewind_on_diverged_history(struct region_state *s,
                                                const struct region_command *c, int64_t now_ms);
void region_encode_final_positions_of_old_writer(
    const struct region_state *s, const struct writer_final_position *last_record_by_group,
    struct buf *out);
enum err region_switch_to_new_writer_id(struct region_state *s, const struct region_command *c,
                                        int64_t now_ms, struct arena *arena);
void region_resume_shared_writes(struct region_state *s);
void region_purge_shared_keys(struct region_state *s, int64_t now_ms, struct arena *arena);
bool region_has_replicated_data(const struct region_state *s);

/* ---- reshare.c ---- */

/* Returns the sharing rule of the prefix that contains a key or a CRDT part, or NULL. */
const struct region_prefix_rule *region_entry_find_prefix_rule(const struct region_state *s,
                                                               const struct region_entry *e);
/* True if e, received in a record of this group, was written before its prefix's sharing rule was
 * last replaced. */
bool region_entry_predates_current_prefix_rule(const struct region_state *s, uint32_t group,
                                               const struct region_entry *e);
/* True if `e` was replicated under an earlier sharing rule of its prefix. Every region under that
 * rule had `e`, because a rule is replaced only once they all have the same writes. */
bool region_entry_was_replicated_under_old_rule(const struct region_state *s,
                                                const struct region_entry *e);
/* Stores as a conflict a write that was made under an earlier sharing rule and arrived after that
 * rule was replaced. */
void region_save_late_write_as_conflict(struct region_state *s, const struct region_entry *late);
/* Call after sharing rules were replaced. Moves CRDT parts to their new replication group, and
 * drops the items that are no longer needed. */
void region_move_crdt_parts_to_new_group(struct region_state *s);
void region_delete_leftover_key_after_rule_change(struct region_state *s, uint8_t space,
                                                  struct span key, bool outdated, int64_t now_ms);

/* ---- verdict.c ---- */

bool region_prefix_has_keys(void *state, struct span prefix);
bool region_prefix_has_leases(const struct region_state *s, struct span prefix);
