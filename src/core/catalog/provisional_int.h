/* provisional_int: the data structures for service registry writes that were accepted without a
 * quorum, shared by the provisional*.c files. */
#pragma once
#include "base/prng.h"
#include "core/catalog/catalog_int.h"
#include "core/catalog/provisional.h"

#define PROVISIONAL_NEVER (INT64_MIN / 2)

enum provisional_fate { PROVISIONAL_WINS, PROVISIONAL_LOSES, PROVISIONAL_WAITS };

struct provisional_entry {
    /* Doubly linked list of all provisional writes, in order of sequence number. Local probe
     * results are not in it. */
    struct provisional_entry *before, *after;
    uint64_t id;     /* random ID that identifies this provisional write on every member */
    uint64_t number; /* sequence number, local to this member */
    /* A hash of this write's operation type and health check IDs. A newer provisional write to the
     * same instance can replace this one if their hashes are equal. */
    uint64_t slot;
    uint64_t caller;     /* hash of the write's author, credential and service name */
    int64_t accepted_ms; /* when the write was accepted, on this member's monotonic clock */
    int64_t seen;        /* the revision that the written key had when this write was accepted */
    int64_t stamp;
    int64_t period_ms; /* for a registration: the longest TTL or probe interval of its checks */
    enum catalog_op op;
    enum provisional_fate fate;
    /* True if accepted_ms is only an estimate from the wall clock, because of a restart. */
    bool estimated;
    bool verdict;
    /* True if the client's request gave the service name as well as the instance ID (see struct
     * provisional_write). */
    bool names_service;
    /* For the result of a probe that this member ran: the number of consecutive failures that have
     * not changed the check's status yet. */
    uint16_t failures;
    /* True if an earlier attempt to merge this write into the log found that another member has
     * already committed it. */
    bool merged;
    int64_t uncertainty_ms; /* for a copy from another member, the possible error of accepted_ms */
    bool accepted_here;     /* false for a copy from another member or from the journal file */
    bool replaces_checks;   /* true if the write removes every check that it does not name */
    uint8_t n_checks;
    uint32_t checks[CATALOG_CHECKS_MAX]; /* hashes of the check IDs that the write names */
    size_t size;
    uint8_t body[];
};

struct provisional_write {
    struct catalog_write write;
    struct catalog_key_parts place;
    struct span author, credential;
    /* True if the client's request included the service name. The write must then not change an
     * instance that has the same ID under another service. */
    bool names_service;
};

struct provisional_instance_writes {
    struct tree_node node;
    VEC(struct provisional_entry *) entries; /* oldest first */
    struct catalog_overlay_entry *shadows;
    int64_t alive_ms; /* time of the last heartbeat or passed check */
    /* When this member began to wait for a heartbeat from the instance, or PROVISIONAL_NEVER. A
     * registration that was accepted without a quorum may need such a heartbeat before it is
     * committed, as proof that the instance is still alive. */
    int64_t waiting_ms;
    /* Wall clock time and monotonic time at which the last merge transaction was built. */
    int64_t merge_stamp, merged_ms;
    /* True if the instance's provisional writes have changed, and catalog queries do not show that
     * yet. */
    bool stale;
    /* True if a commit has changed the instance since the current batch of merges began. */
    bool changed;
    /* True if the previous batch of merges skipped the instance because of a concurrent commit. */
    bool postponed;
    /* True if the last merge of this instance's provisional writes is final for all members. It is
     * not final if this member dropped a write that another member may still commit. The other
     * member can decide differently because it may know more, such as the write's exact time or a
     * heartbeat from the instance. */
    bool conclusive;
    size_t size;
    uint8_t name[];
};

struct provisional {
    struct catalog *catalog;
    struct alloc *alloc;
    struct provisional_context now;
    struct provisional_stats stats;
    struct tree groups;
    struct provisional_entry *last;
    /* Holds two kinds of times. For each committed key version, it has the time at which the
     * client's write was accepted. For each TTL check, it has the time at which a client last
     * reported each status. */
    struct map arrivals;
    /* IDs of the provisional writes that are known to be committed, oldest first. Each ID also has
     * an entry in the map `arrivals`. */
    VEC(uint64_t) merged;
    /* The instances in the current batch of merges, as length-prefixed keys of the tree
     * `groups`. */
    struct buf round;
    size_t round_at;
    /* Sequence number of the newest provisional write in the batch that is being committed. */
    uint64_t round_newest;
    /* Set only while a merge transaction is being built. */
    const struct provisional_authorizer *authorizer;
    /* The first provisional write that failed its permission check while the transaction to commit
     * it was being built. `entry` is NULL if none failed. */
    struct {
        const struct provisional_entry *entry;
        struct provisional_access access;
        enum err err;
    } refused;
    struct prng prng;
    /* Temporary memory, valid during one call of a function in provisional.h. */
    struct arena scratch;
};

/* provisional.c */
struct provisional_instance_writes *
provisional_find_for_instance(struct provisional *p, const struct catalog_key_parts *key_parts);
/* Adds a provisional write, with its metadata from `head` and a copy of its encoded form `body`. */
enum err provisional_add_encoded_write(struct provisional *p, struct provisional_entry head,
                                       struct span body) MUST_CHECK;
void provisional_remove_write(struct provisional *p, struct provisional_instance_writes *writes,
                              size_t index);
/* Updates the catalog to show one instance's writes that were accepted without a quorum. Frees
 * `writes` if it is empty. */
void provisional_apply_to_instance(struct provisional *p,
                                   struct provisional_instance_writes *writes);
/* Returns the store key that an operation writes, and on which it may conflict with a committed
 * write. */
struct span provisional_build_op_key(enum catalog_op op, const struct catalog_key_parts *key_parts,
                                     struct arena *arena);
/* Returns the key's committed revision, or 0 if the key is absent. */
int64_t provisional_committed_revision(const struct provisional *p, struct span key);
/* True for operations whose conflicts are resolved by last-writer-wins. The other operations are
 * partial edits, which are applied on top of the instance's current record. */
bool provisional_is_last_writer_wins(enum catalog_op op);
uint32_t provisional_compute_hash_of_check_id(struct span id);
/* True if the provisional write `e` defines a certain health check, either in a registration or by
 * adding the check. `check` is the hash of the check's ID. */
bool provisional_write_defines_check(const struct provisional_entry *e, uint32_t check);
bool provisional_write_removes_check(const struct provisional_entry *e, uint32_t check);

/* provisional_codec.c */
void provisional_write_encode(const struct provisional_write *b, struct buf *out);
bool provisional_write_decode(struct span in, struct arena *arena, struct provisional_write *out);
struct provisional_write provisional_write_decode_from_entry(struct provisional *p,
                                                             const struct provisional_entry *e);

/* provisional_age.c */
struct provisional_write_time {
    /* When the client's write was accepted, on this member's monotonic clock; PROVISIONAL_NEVER if
     * unknown. */
    int64_t at_ms;
    bool exact; /* true if the member that accepted the write gave this time; false if estimated */
};
struct provisional_write_time provisional_get_acceptance_time(struct provisional *p,
                                                              struct span key, int64_t revision);
/* Remembers that the provisional write `e` is committed. Other members may hold copies of `e`, and
 * they query us before they merge them. Our reply then tells them not to commit `e` a second
 * time. */
void provisional_write_mark_committed(struct provisional *p, const struct provisional_entry *e);
bool provisional_write_is_committed(const struct provisional *p, const struct provisional_entry *e);
/* True if the provisional check update `e` is obsolete: the check's latest update is newer than `e`
 * and has a different status. */
bool provisional_health_status_is_superseded(const struct provisional *p,
                                             const struct provisional_entry *e,
                                             const struct provisional_write *b);
/* True if the provisional write `e` is obsolete, because a later write has defined or replaced the
 * same check or maintenance setting. */
bool provisional_check_is_superseded(const struct provisional *p, const struct provisional_entry *e,
                                     const struct provisional_write *b, bool registered);
/* True if a client's definition of `check` arrived after the provisional write `e` was accepted.
 * The definition counts even if it changed nothing in the store. */
bool provisional_predates_check(const struct provisional *p, const struct provisional_entry *e,
                                const struct catalog_key_parts *at, struct span check);
/* True if version `v` of an instance's record differs from the previous version, `before`, only in
 * its health checks. `before` may be NULL. */
bool instance_only_checks_differ(struct provisional *p, const struct kv_version *before,
                                 const struct kv_version *v);

/* provisional_history.c */
struct provisional_edit {
    struct span check; /* ID of a check that was added, removed or redefined */
    const struct provisional_edit *next;
};
/* The committed changes to an instance that are newer, by timestamp, than one of its provisional
 * writes. */
struct provisional_history {
    /* The instance's current committed record, including check statuses; empty if there is none. */
    struct catalog_record record;
    const struct provisional_edit *edits;
    const struct provisional_edit *removals; /* checks that were removed, even if added again */
    bool deregistered;
    /* True if the instance's check statuses were written after the provisional write was accepted.
     * Used only if the provisional write is itself a status update. */
    bool health_changed;
};
/* Reads the committed changes that are newer than a provisional write. */
struct provisional_history
provisional_read_newer_changes(struct provisional *p, const struct provisional_entry *e,
                               const struct catalog_key_parts *key_parts);
/* Returns `key_parts` with its service name replaced by the one that the instance has in the
 * committed store. The names differ if the same instance ID was registered again under another
 * service. */
struct catalog_key_parts provisional_find_instance_key(struct provisional *p,
                                                       struct catalog_key_parts key_parts);
bool provisional_has_check_edit(const struct provisional_history *h, struct span check_id);
bool provisional_has_check_removal(const struct provisional_history *h, struct span check_id);
/* Searches the history of an instance's record backward from version `v`, skipping the versions
 * that only edited health checks. Returns the newest version that changed anything else, which can
 * be `v` itself. */
const struct kv_version *provisional_last_registration(struct provisional *p,
                                                       const struct kv_version *v);
int64_t provisional_write_accepted_at_unix_ms(const struct provisional *p,
                                              const struct provisional_entry *e);
/* Returns when the write of this version was accepted, by the proposing member's clock. */
int64_t catalog_get_write_accept_time_unix_ms(const struct kv_version *v);
/* True if the committed version `v` has a later timestamp than the provisional write `e`. The
 * timestamps come from the wall clocks of two members, so clock skew can make the result wrong. Use
 * this only as a fallback, when it is unknown how long ago the write of `v` was accepted. */
bool provisional_predates_version(const struct provisional *p, const struct kv_version *v,
                                  const struct provisional_entry *e);

/* Applies one instance's provisional writes on top of the committed catalog, in memory. If
 * `only_winning_writes` is set, skips those that lose a conflict with a committed write. */
void provisional_replay_onto_catalog(struct provisional *p,
                                     struct provisional_instance_writes *writes,
                                     bool only_winning_writes);
/* True if the instance's writes that were accepted without a quorum can be committed or dropped
 * now. False while they wait for a heartbeat or a passing check to show that the instance is still
 * alive. */
bool provisional_are_ready_to_merge(const struct provisional *p,
                                    const struct provisional_instance_writes *writes);
