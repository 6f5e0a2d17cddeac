/* provisional: registry writes that a member accepted without a quorum. Once there is a quorum
 * again, they are merged, that is, committed to the store.
 *
 * An entry is one client write. The entries of one instance (namespace, agent, ID) form a group.
 * The catalog shows the committed state with each group's entries replayed on top, oldest first.
 *
 * A merge skips the entries that lose a conflict with a committed write. It replays the others, and
 * commits the result in one transaction with compares. It authorizes each entry again, because the
 * member that accepted the write may have missed the revocation of a permission.
 *
 * Members copy each other's entries. Each member merges all the entries that it has, except those
 * that another member reports as merged.
 *
 * Members exchange how long ago a write was accepted (its age) instead of clock readings. This
 * module does no I/O. See docs/services/discovery.md for what users see. */
#pragma once
#include "core/catalog/catalog.h"

enum {
    PROVISIONAL_ENTRIES_MAX = 50000,
    PROVISIONAL_BYTES_MAX = 32 << 20,
    /* Maximum number of provisional writes for one service instance. */
    PROVISIONAL_GROUP_MAX = 80,
    PROVISIONAL_ROUND_MAX = 500, /* most provisional writes that are merged in one batch */
};

struct provisional;

struct provisional_context {
    const struct kv *kv; /* the committed store; NULL while the catalog is not ready */
    int64_t clock_ms;    /* monotonic, and keeps running during suspend */
    int64_t wall_ms;     /* Unix time at the same instant as clock_ms */
    /* The timestamp that a write would get if it were proposed now. It is the time at which the
     * event loop iteration started, so it can be well before wall_ms. */
    int64_t stamp_ms;
};

/* The returned object must be closed before the catalog. */
struct provisional *provisional_open(struct catalog *c, uint64_t random_seed);
void provisional_close(struct provisional *p);
/* Sets the store and the clocks. Call it before any other function. */
void provisional_set_store_and_clocks(struct provisional *p, struct provisional_context now);
/* Sets this member's 1-based position in the member list. */
void provisional_set_member_index(struct provisional *p, uint8_t position);

struct provisional_stats {
    /* Count and size of the client writes; local probe results are not included. */
    size_t entries, bytes;
    size_t groups;
    uint64_t newest; /* sequence number of the newest provisional write */
    /* Number of times that an instance's provisional writes have been merged into the store. */
    uint64_t merges;
};
const struct provisional_stats *provisional_get_stats(const struct provisional *p);

/* ---- accepting writes ---- */

struct provisional_origin {
    struct span author;
    /* When this member accepted the write, on the monotonic clock
     * (provisional_context.clock_ms). */
    int64_t accepted_ms;
    /* A write may have been proposed to Raft before it was accepted without a quorum, and that
     * proposal may still commit. `stamp` is the wall clock time in the proposal, by which the
     * committed write can be recognized as this one. It is 0 if there was no proposal. */
    int64_t stamp;
    struct span credential; /* identifies the author's credential; empty if there is none */
};
/* Adds a client write. Returns ERR_JOURNAL_FULL if a limit is reached. */
enum err provisional_add_write(struct provisional *p, const struct catalog_write *w,
                               const struct provisional_origin *o) MUST_CHECK;
/* True if the instance that this write refers to already has provisional writes pending. */
bool provisional_exist_for_instance(struct provisional *p, const struct catalog_write *w);
/* Records that a client's new write is waiting for the instance's earlier provisional writes to be
 * committed. Those writes may themselves be waiting for a heartbeat that proves that the instance
 * is alive. The new write is proof enough, so they can be committed now. */
void provisional_mark_instance_alive(struct provisional *p,
                                     const struct catalog_key_parts *key_parts);
/* Records that the instance sent a heartbeat or passed a check. Does not update the catalog's
 * index. */
void provisional_record_heartbeat(struct provisional *p, const struct catalog_instance *i);
/* Records the result of a probe that ran while this member had no leader. Such a result, called a
 * verdict, is visible only on this member and is never stored, copied or merged.
 *
 * A failure changes the check's status only if the previous probe failed too and `trusted` is set.
 * Pass false for `trusted` if the failure was probably caused by this member's own network. */
void provisional_record_probe_result(struct provisional *p, const struct catalog_instance *i,
                                     const struct catalog_probe_report *report, bool trusted);

/* ---- tracking the committed state ---- */

/* Updates the provisional writes after `changes` were committed. Call it after
 * catalog_apply_kv_changes. `just_committed` is false during log replay.
 *
 * If this member accepted one of the committed writes, appends that write's age to
 * `write_ages_out`. The caller sends these ages to the other members. */
void provisional_on_commit(struct provisional *p, const struct kv_change *changes, size_t n,
                           bool just_committed, struct buf *write_ages_out);
void provisional_prepare_rebuild(struct provisional *p); /* call after catalog_begin_rebuild */
/* Updates the catalog to show the writes that were accepted without a quorum and are not committed
 * yet. If `has_leader` is set, drops the health check results that this member has recorded only
 * locally. */
void provisional_show_in_catalog(struct provisional *p, bool has_leader);

/* ---- encoding of entries, for the journal and for other members ---- */

/* Encodes the provisional writes whose sequence number exceeds `after_sequence`, up to about
 * max_bytes. Returns the value of `after_sequence` for the next call. */
uint64_t provisional_encode_pending(const struct provisional *p, uint64_t after_sequence,
                                    size_t max_bytes, struct buf *out);
/* Decodes a list of writes that were accepted without a quorum, and adds those that this member
 * lacks. Each encoded write carries its age. `since_ms` is the time since the list was encoded, and
 * is added to that age. Set `estimated` if `since_ms` was measured with a wall clock. On
 * ERR_CORRUPT or ERR_JOURNAL_FULL, the writes before the error are kept. */
enum err provisional_decode_pending(struct provisional *p, struct span in, int64_t since_ms,
                                    bool estimated) MUST_CHECK;

/* ---- when each committed client write was accepted ---- */

/* Records the time at which a client's registry write was accepted. The time is needed to order
 * this write against writes that were accepted without a quorum. Call this once the write has
 * committed, or has turned out to change nothing. If `write_ages_out` is not NULL, appends to it a
 * report that tells the other members how long ago the write was accepted. */
void provisional_record_commit_time(struct provisional *p, enum catalog_op op,
                                    const struct catalog_key_parts *key_parts, int64_t accepted_ms,
                                    struct buf *write_ages_out);
/* Records the time at which a client's update of a TTL check was accepted. */
void provisional_record_ttl_time(struct provisional *p, const struct catalog_write *w,
                                 const struct catalog_key_parts *key_parts, int64_t accepted_ms,
                                 struct buf *write_ages_out);
/* Records when the client write `w` was accepted, so that a merge can tell whether `w` came after a
 * provisional write and cancels it. This is for a write that defines health checks, replaces all of
 * the instance's checks, or replaces its maintenance mode. w->record may be NULL. */
void provisional_record_check_time(struct provisional *p, const struct catalog_write *w,
                                   const struct catalog_key_parts *key_parts, int64_t accepted_ms);
/* Selects all provisional writes that exist now for the next merge. Call it before requesting the
 * merge's read index.
 *
 * The merge authorizes each write again, and must see every revocation that came before the write.
 * Only a read index that is requested after the write guarantees that. */
void provisional_select_all(struct provisional *p);
/* Starts merging the next batch of provisional writes. If one of them conflicts with a committed
 * write, the write that was accepted later wins. So this appends a request to `peer_request` that
 * asks how long ago those committed writes were accepted. The caller sends it to the other
 * members. */
void provisional_begin_merge_batch(struct provisional *p, struct buf *peer_request);
void provisional_encode_age_reply(const struct provisional *p, struct span request,
                                  struct buf *out);
/* Handles another member's reply to the request from provisional_begin_merge_batch. The
 * reply says how long ago the committed writes that conflict with our provisional writes were
 * accepted. `response_age_ms` is the time since the member computed the reply. */
void provisional_record_peer_ages(struct provisional *p, struct span response,
                                  int64_t response_age_ms);

/* ---- merging ---- */

struct provisional_merge {
    struct span group, author;
    /* sequence number of the instance's last provisional write that `txn` covers */
    uint64_t newest;
    size_t losers;
    struct txn txn; /* has no operations if nothing needs to be written */
};
/* Describes a registry write that was accepted without a quorum, so that its permissions can be
 * checked again before it is committed. `author` is the user who sent the write, and `key` is a
 * store key that it would change. */
struct provisional_access {
    struct span author, credential, key;
    int64_t accepted_wall_ms;
};
struct provisional_authorizer {
    void *context;
    enum err (*authorize)(void *context, const struct provisional_access *a);
    /* Called once for each write that was accepted without a quorum and is now dropped, because
     * `authorize` refused it with the error `e`. */
    void (*dropped)(void *context, const struct provisional_access *a, enum err e);
};
/* Builds the transaction that merges the next instance's provisional writes in the current batch.
 * Returns false if the batch is finished. */
bool provisional_build_next_merge_txn(struct provisional *p,
                                      const struct provisional_authorizer *authorizer,
                                      struct arena *arena, struct provisional_merge *out);
/* Forgets an instance's writes that were accepted without a quorum, up to `up_to_sequence`. Call it
 * once the transaction that commits them was applied, or turned out to be empty. */
void provisional_remove_committed(struct provisional *p, struct span instance_key,
                                  uint64_t up_to_sequence);
