/* kv: the revisioned store. Keys in order, every version of each since the last compaction, in
 * memory.
 *
 * Counting is etcd's (server/storage/mvcc): an empty store stands at revision 1; a write
 * transaction that changes something takes the next revision, and its changes are numbered 0, 1,
 * 2... inside it (sub); one that changes nothing takes none.
 *
 * What is kept. A key holds its versions in order of revision. A deletion is a version too (a
 * tombstone). Every version also stands in the history, a queue in order of revision, from which
 * watchers that are behind are served. Compaction at revision C is at once as far as readers see
 * (older reads answer ERR_COMPACTED) and then frees, in steps that the caller bounds, every
 * version that no read at C or later can see. Freed memory goes back by itself; nothing needs
 * defragmenting.
 *
 * Keys that keep their history (core/keys) are the exception once kv_enable_history_retention was
 * called: their older versions stay, and are dropped by a rule of their own (struct kv_keep).
 * etcd's clients do not see them: reads below C are refused, and hashes leave them out. Only who
 * asks for them (kv_range.kept, kv_get_from_retained_history, kv_page_kept, kv_versions) gets them.
 *
 * Invariants: versions of a key have rising (mod, sub) and the live ones count 1, 2, 3... since
 * their create revision; the number of live keys under every inner node of the order is exact, so
 * a count costs O(log n); a struct kv_version stays where it is until it is compacted.
 *
 * Pure and deterministic: memory from the given allocator, no clock; the same calls give the same
 * bytes from kv_save and the same kv_hash on every node. Not for more than one thread,
 * with one exception: between compaction steps, others may read a version that they were handed:
 * its fields, kv_key, kv_value, kv_version, kv_create_revision and kv_lease. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/alloc.h"
#include "base/arena.h"
#include "base/buf.h"
#include "base/err.h"
#include "base/span.h"
#include "core/kv/version.h"

struct kv;

/* Compares, then-ops or else-ops of one transaction: etcd's --max-txn-ops. */
enum { KV_OPS_MAX = 128 };

/* How the bytes of a value are to be understood. The etcd door writes KV_BYTES. */
enum kv_type { KV_BYTES, KV_STRING, KV_NUMBER, KV_BOOLEAN, KV_JSON, KV_TYPE_COUNT };

struct kv *kv_open(struct alloc *alloc);
void kv_close(struct kv *kv);

int64_t kv_revision(const struct kv *kv);         /* newest; 1 when empty */
int64_t kv_compact_revision(const struct kv *kv); /* oldest to be read; -1: all (as etcd says) */
/* Its key's bytes. Those of our own keys (keys_is_reserved) stay where they are as long as the key
 * has a version; others may move in a compaction step. */
struct span kv_key(const struct kv_version *v);
bool kv_same_key(const struct kv_version *a, const struct kv_version *b); /* both of one store */
void kv_prefetch_key(const struct kv_version *v);                         /* for kv_key, soon */
struct span kv_author(const struct kv *kv, const struct kv_version *v);   /* "": unknown */
/* The version as confman's own API counts: version starts at 1 with each life of a key, this goes
 * on from the life before. Of keys that keep no history it is version. Of a tombstone, the number
 * of the version that it ended. */
int64_t kv_get_cumulative_version_number(const struct kv_version *v);

/* When the life of a key began that a version (no tombstone) belongs to, and who wrote it then.
 * False: that is not known any more; always known of keys that keep their history, for what was
 * written since kv_track_creation_info. */
bool kv_get_creation_time_and_author(const struct kv *kv, const struct kv_version *v,
                                     int64_t *at_ms, struct span *author);

/* A version outside any store. */
struct kv_version *kv_alloc_standalone_version(struct alloc *alloc, struct span key,
                                               struct span value, int64_t mod_revision,
                                               int64_t create_revision, int64_t at_ms);
void kv_free_standalone_version(struct alloc *alloc, struct kv_version *v);
bool kv_version_is_standalone(const struct kv_version *v); /* false for NULL */
/* An empty version of v's key, as if written at that revision. Valid until a compaction step. */
const struct kv_version *kv_stand_in(const struct kv_version *v, int64_t revision,
                                     struct arena *arena);

struct kv_stats {
    int64_t keys;      /* live */
    int64_t versions;  /* kept, tombstones too */
    size_t used_bytes; /* memory of the store: what its allocator handed out */
    size_t live_bytes; /* keys and values of the newest live versions alone */
    int64_t pending;   /* history entries, and walks, that compaction has yet to look at */
    bool pinned;       /* by a save or a hashing: compaction waits */
};
void kv_stats(const struct kv *kv, struct kv_stats *out);
/* Returns used_bytes alone, without the search of the history that kv_stats makes. */
size_t kv_used_bytes(const struct kv *kv);
/* Returns an upper estimate of the memory held by the deletions at the compact revision. Only a
 * compaction at a later revision frees them. */
size_t kv_held_deletion_bytes(const struct kv *kv);

/* ---- reading ---- */

enum kv_order { KV_ORDER_NONE, KV_ORDER_ASCEND, KV_ORDER_DESCEND };
enum kv_target { KV_BY_KEY, KV_BY_VERSION, KV_BY_CREATE, KV_BY_MOD, KV_BY_VALUE };

/* etcd's RangeRequest. range_end empty: one key; "\0": from key on; else [key, range_end). */
struct kv_range {
    struct span key, range_end;
    int64_t limit;         /* 0: no limit */
    int64_t revision;      /* <= 0: newest */
    int32_t order, target; /* enum kv_order, enum kv_target as the wire sent them: checked here */
    bool keys_only, count_only;
    bool page; /* count is not wanted: at an old revision it may end just beyond the limit */
    bool kept; /* a compacted revision will do, where keys keep their history */
    int64_t min_mod, max_mod, min_create, max_create; /* 0: no filter */
};

struct kv_range_result {
    const struct kv_version **items; /* in the arena; valid until the next compaction step */
    size_t n;
    int64_t count;  /* of keys in the range at that revision, whatever limit and filters say */
    bool more;      /* there are more than limit */
    bool keys_only; /* as asked: kv_range fills it in, the door leaves the values out */
};

/* ERR_KEY_EMPTY, ERR_SORT_OPTION, ERR_REVISION_FUTURE, ERR_COMPACTED. order NONE with a target
 * other than the key means ascending, of the first by key up to the limit and one more; with an
 * order or a filter the limit comes last (etcd txn/range.go). A count at the newest revision costs
 * O(log n). */
enum err kv_range(const struct kv *kv, const struct kv_range *r, struct arena *arena,
                  struct kv_range_result *out) MUST_CHECK;

/* The same in steps that each look at about budget keys, all of the state as it was at the
 * beginning. Pins the store as a save does: compaction waits, writes go on. */
struct kv_ranging;
enum err kv_range_cursor_open(struct kv *kv, const struct kv_range *r, struct alloc *alloc,
                              struct kv_ranging **out) MUST_CHECK;
bool kv_range_cursor_step(struct kv_ranging *x, size_t budget); /* false: done */
/* What was found; until it is done, neither in order nor cut to the limit. Valid until it closes,
 * and so are its items. */
const struct kv_range_result *kv_range_cursor_result(const struct kv_ranging *x);
void kv_range_cursor_close(struct kv_ranging *x);
/* How many keys kv_range would look at, or more: SIZE_MAX when that is not known. O(log n). */
size_t kv_range_estimate_keys_scanned(const struct kv *kv, const struct kv_range *r);

/* Live keys in [key, range_end) now; range_end is a key, not one of etcd's signs. O(log n). */
int64_t kv_count(const struct kv *kv, struct span key, struct span range_end);
/* Returns whether kv_count would be positive, at half its cost. */
bool kv_has_keys(const struct kv *kv, struct span key, struct span range_end);

/* One page of a walk through [key, range_end) as it was at a revision, in order of key. Costs what
 * it looks at, KV_PAGE_LOOK_MAX keys at most: a page may be empty and yet not the last. */
enum { KV_PAGE_LOOK_MAX = 10000 };
struct kv_page {
    const struct kv_version **items; /* in the arena; at most limit; valid as a range's */
    size_t n;
    struct span next; /* where to go on; in the arena */
    bool over;        /* nothing is left */
};
/* ERR_REVISION_FUTURE, ERR_COMPACTED. revision > 0, limit > 0, key not empty. */
enum err kv_page(const struct kv *kv, struct span key, struct span range_end, int64_t revision,
                 size_t limit, struct arena *arena, struct kv_page *out) MUST_CHECK;
/* The same below the compact revision too, of keys that keep their history. ERR_COMPACTED: what one
 * of them was is gone. */
enum err kv_page_kept(const struct kv *kv, struct span key, struct span range_end, int64_t revision,
                      size_t limit, struct arena *arena, struct kv_page *out) MUST_CHECK;
/* What a range of all keys that begin with prefix has as its end; in the arena, or a constant. */
struct span kv_prefix_end(struct span prefix, struct arena *arena);

/* The version of key visible at revision (<= 0: newest), NULL when absent, deleted or compacted. */
const struct kv_version *kv_get(const struct kv *kv, struct span key, int64_t revision);
/* The same below the compact revision too, of a key that keeps its history. ERR_COMPACTED: what it
 * was is gone; then, and when there was nothing, *out is NULL. */
enum err kv_get_from_retained_history(const struct kv *kv, struct span key, int64_t revision,
                                      const struct kv_version **out) MUST_CHECK;

/* ---- observing reads ----
 *
 * While an observer is set, it is told of every key and range that is read at the newest revision,
 * whether or not it exists. range_end is as in struct kv_range. */
typedef void kv_observer(void *context, struct span key, struct span range_end);
void kv_observe(struct kv *kv, kv_observer *observer, void *context); /* NULL ends it */
/* Tells the observer of a dependency that no read of the store shows. */
void kv_note_read(const struct kv *kv, struct span key, struct span range_end);

/* ---- writing: begin, then any number of puts and deletes, then end ---- */

struct kv_put {
    struct span key, value;
    int64_t lease;
    bool prev_kv, ignore_value, ignore_lease;
    uint8_t type; /* enum kv_type */
};
struct kv_put_result {
    const struct kv_version *prev; /* when asked for and there */
};

struct kv_delete {
    struct span key, range_end;
    bool prev_kv;
};
struct kv_delete_result {
    int64_t deleted;
    const struct kv_version **prev; /* in the arena, in key order, when asked for */
    size_t n_prev;
};

enum kv_compare_target {
    KV_IF_VERSION,
    KV_IF_CREATE,
    KV_IF_MOD,
    KV_IF_VALUE,
    KV_IF_LEASE,
    /* Compares kv_get_cumulative_version_number; not in etcd. Needs kv_is_retention_enabled. */
    KV_IF_NUMBER = 1 << 20,
};
enum kv_compare_result { KV_IF_EQUAL, KV_IF_GREATER, KV_IF_LESS, KV_IF_NOT_EQUAL };

/* True when every key of [key, range_end) fulfils it. Absent keys count as all zeros, and as false
 * for KV_IF_VALUE (etcd applyCompare). */
struct kv_compare {
    struct span key, range_end;
    int32_t target, result;
    int64_t number; /* for all but KV_IF_VALUE */
    struct span value;
};

enum kv_op_type { KV_OP_NONE, KV_OP_RANGE, KV_OP_PUT, KV_OP_DELETE, KV_OP_TXN };
struct kv_txn;
struct kv_op {
    enum kv_op_type type; /* NONE: the caller sent an op with nothing in it */
    union {
        struct kv_range range;
        struct kv_put put;
        struct kv_delete del;
        const struct kv_txn *txn;
    };
};
struct kv_txn {
    const struct kv_compare *compares;
    const struct kv_op *success, *failure;
    size_t n_compares, n_success, n_failure;
};

struct kv_txn_result;
struct kv_op_result {
    enum kv_op_type type;
    /* The store's, or the transaction's once it has written; 0 for an inner transaction: etcd's
     * inner headers. */
    int64_t revision;
    union {
        struct kv_range_result range;
        struct kv_put_result put;
        struct kv_delete_result del;
        struct kv_txn_result *txn;
    };
};
struct kv_txn_result {
    bool succeeded;
    struct kv_op_result *ops; /* of the branch taken; in the arena */
    size_t n_ops;
};

/* One change that a transaction made. Watchers see prev: what a read at mod_revision - 1 gives
 * (etcd). replaced is the version just before within the store, also one written earlier in the
 * same transaction: leases hang on it. Either is NULL when there was none or it was a deletion. */
struct kv_change {
    const struct kv_version *now; /* tombstone: a deletion */
    const struct kv_version *prev;
    const struct kv_version *replaced; /* not filled in by kv_history */
};

/* Stamps for all versions written until kv_end. author is interned. One transaction at a time. */
void kv_begin(struct kv *kv, int64_t now_ms, struct span author);

/* ERR_KEY_EMPTY, ERR_VALUE_PROVIDED, ERR_LEASE_PROVIDED, ERR_KEY_NOT_FOUND (ignore_* on a missing
 * key). Changes nothing on error. Whether the lease exists is the machine's business. */
enum err kv_put(struct kv *kv, const struct kv_put *put, struct kv_put_result *out) MUST_CHECK;
enum err kv_delete(struct kv *kv, const struct kv_delete *del, struct arena *arena,
                   struct kv_delete_result *out) MUST_CHECK;

/* Evaluates the compares and runs one branch, nested ones too. First everything that could fail in
 * the branches that will be taken is looked at (etcd txn/txn.go checkTxn*), so it applies whole or
 * returns an error with nothing changed: ERR_COMPACTED, ERR_REVISION_FUTURE, ERR_KEY_NOT_FOUND,
 * and ERR_LEASE_NOT_FOUND when lease_known says no. Reads see the writes before them. */
enum err kv_txn(struct kv *kv, const struct kv_txn *txn,
                bool (*lease_known)(void *context, int64_t lease), void *context,
                struct arena *arena, struct kv_txn_result *out) MUST_CHECK;

/* Returns the error that kv_txn would return now, and changes nothing. */
enum err kv_txn_check(struct kv *kv, const struct kv_txn *txn,
                      bool (*lease_known)(void *context, int64_t lease), void *context,
                      struct arena *arena) MUST_CHECK;

/* kv_txn for one that writes nothing (kv_txn_writes): outside of any transaction. */
enum err kv_txn_read(struct kv *kv, const struct kv_txn *txn, struct arena *arena,
                     struct kv_txn_result *out) MUST_CHECK;

/* ---- writing in steps, when there is more than others should wait for ----
 *
 * kv_begin_long is as kv_begin, but the transaction may be paused and resumed any number of times
 * before kv_end. While it is paused everything above and below works, but for other transactions:
 * readers, saves and hashings see the state as it was at kv_begin_long. Compaction waits, from
 * there on until kv_let_go, so the changes that kv_end gives are valid until then. A store may be
 * closed at any time between. */
void kv_begin_long(struct kv *kv, int64_t now_ms, struct span author);
void kv_pause(struct kv *kv);
void kv_resume(struct kv *kv);
void kv_let_go(struct kv *kv);

/* kv_txn in steps of about so many keys, each with the same effect as a part of the whole. Open
 * answers as kv_txn does; on an error there is nothing to be stepped through. */
struct kv_run; /* in the arena */
enum err kv_run_open(struct kv *kv, const struct kv_txn *txn,
                     bool (*lease_known)(void *context, int64_t lease), void *context,
                     struct arena *arena, struct kv_txn_result *out,
                     struct kv_run **run) MUST_CHECK;
bool kv_run_step(struct kv_run *run, size_t budget); /* true: there is more to do */
/* Deletes one live key after another: quickly, when it is the next live one. */
struct kv_trail; /* in the arena */
struct kv_trail *kv_trail_open(struct arena *arena);
void kv_trail_delete(struct kv *kv, struct kv_trail *trail, struct span key);
/* What the long transaction has changed so far; valid until it is resumed. */
void kv_changes_yet(const struct kv *kv, const struct kv_change **changes, size_t *n);

/* Whether all its compares hold now; of inner transactions nothing is looked at. */
bool kv_compares_hold(const struct kv *kv, const struct kv_txn *txn);

/* What it would write if it ran now: for each key of the branches taken, by how much live keys and
 * the bytes of live keys and values change. Whatever it would fail of is passed over. */
typedef void kv_plan_visit(void *context, struct span key, int64_t keys, int64_t bytes);
void kv_txn_plan(const struct kv *kv, const struct kv_txn *txn, struct arena *arena,
                 kv_plan_visit *visit, void *context);
/* The same in steps of about so many keys, while nothing is written: true, there is more. */
struct kv_plan; /* in the arena */
struct kv_plan *kv_plan_open(const struct kv *kv, const struct kv_txn *txn, struct arena *arena);
bool kv_plan_step(struct kv_plan *plan, kv_plan_visit *visit, void *context, size_t budget);

/* Returns the changes of the open transaction so far, valid until its next write. */
const struct kv_change *kv_pending_changes(const struct kv *kv, size_t *n);

/* Closes the transaction: gives what changed, in order, valid until the next kv_begin or compaction
 * step, and takes the revision if there is any. */
void kv_end(struct kv *kv, const struct kv_change **changes, size_t *n);

/* The checks that need no state, before a request goes to the log (etcd v3rpc/key.go): empty keys,
 * ops with nothing in them, KV_OPS_MAX (nested ones draw on what is left: ops_max - used),
 * duplicate keys of puts and deletes within a branch. ERR_KEY_EMPTY, ERR_KEY_NOT_FOUND,
 * ERR_TOO_MANY_OPS, ERR_KEY_DUPLICATE, ERR_VALUE_PROVIDED, ERR_LEASE_PROVIDED, ERR_SORT_OPTION. */
enum err kv_check_range(const struct kv_range *r) MUST_CHECK;
enum err kv_check_put(const struct kv_put *p) MUST_CHECK;
enum err kv_check_delete(const struct kv_delete *d) MUST_CHECK;
enum err kv_check_txn(const struct kv_txn *t, struct arena *arena) MUST_CHECK;
bool kv_txn_writes(const struct kv_txn *t); /* more than ranges: nested ones too, as in etcd */

/* ---- keys that regions share ----
 *
 * A stamped version may be a copy, with the version numbers of its writer: those need not count
 * 1, 2, 3. What a stamp means is up to core/region. */
struct kv_stamp {
    uint64_t hlc, dot;
};
bool kv_stamp_of(const struct kv_version *v, struct kv_stamp *out); /* false: it has none */
/* Until kv_end, each put asks for the stamp of its key; NULL: it gets none. With a stamp, *era may
 * be set to move the key's versions into the range of that era (core/region/table/era.h). */
typedef const struct kv_stamp *kv_stamper(void *context, struct span key, int64_t *era);
enum { KV_ERA_VERSIONS = 100000000 }; /* the size of each era's range */
struct kv_counts {
    /* kv_get_cumulative_version_number and kv_version; the version of a deleted key is 0 */
    int64_t number, version;
};
/* Returns the counts of the put that follows a version with the given ones. */
struct kv_counts kv_counts_next(struct kv_counts last, int64_t era);
/* True if the put created its key. Its version is then the first of its era, normally 1. */
bool kv_is_creation(const struct kv_version *v);
void kv_stamp_with(struct kv *kv, kv_stamper *stamper, void *context);
/* A put with the given kv_get_cumulative_version_number, version and stamp. */
void kv_put_copy(struct kv *kv, const struct kv_put *put, int64_t number, int64_t version,
                 const struct kv_stamp *stamp);

/* Compaction frees nothing in between, so the present revision stays readable by kv_scan. */
void kv_pin_revision(struct kv *kv);
void kv_unpin_revision(struct kv *kv);
/* Visits keys in order from `from` on, until visit answers false. v: the key's live version at the
 * pinned revision, or NULL. Revision 0: only the keys that are live now. */
typedef bool kv_scan_visit(void *context, struct span key, const struct kv_version *v);
void kv_scan(const struct kv *kv, struct span from, int64_t revision, kv_scan_visit *visit,
             void *context);
/* Counts the live keys below a prefix that `author` wrote last. Stops counting at `max`. */
size_t kv_count_by_author(const struct kv *kv, struct span prefix, struct span author, size_t max);

/* ---- compaction ---- */

/* ERR_COMPACTED when revision <= what is compacted, ERR_REVISION_FUTURE when beyond the newest. */
enum err kv_compact(struct kv *kv, int64_t revision) MUST_CHECK;

/* What a compaction leaves of the keys that keep their history, of what was written up to its
 * revision: the newest so many versions, deletions counted, but none that was replaced, and no
 * deletion, before the day of before_ms (0: however old). The version that a read at the compact
 * revision sees stays in any case. Days are those of the transactions' clocks, in UTC. */
struct kv_keep {
    int64_t versions; /* 1 or more */
    int64_t before_ms;
};
/* As kv_compact, which leaves all that such keys have kept so far. */
enum err kv_compact_with_retention(struct kv *kv, int64_t revision,
                                   const struct kv_keep *keep) MUST_CHECK;

/* From here on keys keep their history, and numbers go on over deletions
 * (kv_get_cumulative_version_number). To be called at the same place among all calls that change
 * something, on every node. Costs a look at each key that keeps its history. Checkpoints have
 * another format from then on, which records this setting. */
void kv_enable_history_retention(struct kv *kv);
bool kv_is_retention_enabled(const struct kv *kv);
/* From here on it is kept when the first version of such a key goes
 * (kv_get_creation_time_and_author). The same holds for it as for kv_enable_history_retention,
 * which has to come first. */
void kv_track_creation_info(struct kv *kv);
bool kv_is_tracking_creation_time_and_author(const struct kv *kv);
/* such keys can be read from there on; 0: all */
int64_t kv_oldest_retained_revision(const struct kv *kv);

/* Looks at up to budget history entries and frees what nobody can see any more. True: more to do.
 * Does nothing (false) while the store is pinned. */
bool kv_compact_step(struct kv *kv, size_t budget);
bool kv_compact_due(const struct kv *kv); /* a step would do something */

/* Goes on so many revisions later, with all before compacted: for a store that is older than what
 * its watchers have seen. ERR_REVISION_FUTURE: no revision is that high; nothing has changed. */
enum err kv_skip(struct kv *kv, int64_t revisions) MUST_CHECK;

/* ---- history, for watchers that are behind ---- */

struct kv_cursor {
    int64_t revision; /* next to give: all changes with mod_revision >= this and sub >= ... */
    uint32_t sub;
};

/* Gives the next changes in order, at most max, and moves the cursor past them; 0 at the end. prev
 * is filled when still kept. The cursor must not be before kv_compact_revision. */
size_t kv_history(const struct kv *kv, struct kv_cursor *cursor, struct kv_change *out, size_t max);

/* The same without what was before them, and that of one of them. */
size_t kv_past(const struct kv *kv, struct kv_cursor *cursor, const struct kv_version **out,
               size_t max);
struct kv_change kv_change_of(const struct kv *kv, const struct kv_version *v);

/* The same for one key only: costs what that key has, not what the store has. */
size_t kv_history_key(const struct kv *kv, struct span key, struct kv_cursor *cursor,
                      struct kv_change *out, size_t max);

/* The versions of one key at a revision (<= 0: newest) and before it that are kept, tombstones too,
 * newest first, at most max; valid until the next compaction step. */
size_t kv_versions(const struct kv *kv, struct span key, int64_t revision,
                   const struct kv_version **out, size_t max);
/* True if `v` only stores the write `older` again, as happens when a key is shared with regions. */
bool kv_is_same_write(const struct kv_version *v, const struct kv_version *older);
/* Like kv_versions, but returns each write once, at its oldest kept revision. */
size_t kv_distinct_versions(const struct kv *kv, struct span key, int64_t revision,
                            const struct kv_version **out, size_t max);

/* The newest revision that wrote a key of [key, range_end) at that time or before, by what is kept;
 * 0: none did. Costs a look at the kept versions of each key, newest first, until one is so old. */
int64_t kv_revision_at(const struct kv *kv, struct span key, struct span range_end, int64_t at_ms);
/* The revision that wrote this version (kv_get_cumulative_version_number) of a key; 0: it is not
 * there, or not kept. */
int64_t kv_revision_of(const struct kv *kv, struct span key, int64_t number);

/* One page of a walk through [key, range_end), by key, over what was written to those keys from
 * since_ms until before until_ms and is kept; deletions too, newest first for each key. Costs what
 * it looks at: KV_PAGE_LOOK_MAX versions, or a little more. */
struct kv_write {
    const struct kv_version *version;
    bool newest; /* nothing was written to its key since */
};
struct kv_written {
    struct kv_write *items; /* in the arena; their versions as long as a range's */
    size_t n;
    struct span next; /* where to go on; in the arena */
    bool over;        /* nothing is left */
};
void kv_written(const struct kv *kv, struct span key, struct span range_end, int64_t since_ms,
                int64_t until_ms, struct arena *arena, struct kv_written *out);

/* ---- checkpoint ---- */

/* A save in steps: pins the store at its newest revision, so that compaction waits (writes do not),
 * and appends, at each step, about budget_bytes of records to out, until it answers false (done).
 * Format: docs/internals/formats/disk.md. */
struct kv_save;
struct kv_save *kv_save_open(struct kv *kv);
bool kv_save_step(struct kv_save *save, size_t budget_bytes, struct buf *out);
void kv_save_close(struct kv_save *save); /* unpins; also to give up half way */

/* Takes what kv_save_step wrote, into an empty store; pieces may be cut anywhere the writer's steps
 * were. ERR_CORRUPT when it cannot have been written by kv_save, ERR_FORMAT when by a newer
 * one; then the store is good for kv_close alone. kv_load_end checks the whole. */
enum err kv_load(struct kv *kv, struct span records) MUST_CHECK;
enum err kv_load_end(struct kv *kv) MUST_CHECK;
bool kv_loaded_leases(const struct kv *kv); /* whether a live key that was loaded has a lease */

/* One record of such bytes, for who reads them without a store. */
struct kv_record {
    uint8_t letter;                         /* B A K N C V T E, as save.c describes them */
    struct span bytes;                      /* B: what keep.c needs; A: name, K: key, V: value */
    int64_t revision, compact;              /* B */
    uint64_t n_authors, n_keys, n_versions; /* B; E */
    bool births;                            /* B: there are records C */
    int64_t mod_revision, create_revision, version; /* V; T: the first alone; N: the last alone */
    int64_t lease, updated_at_ms;                   /* C: the time and author alone */
    uint32_t sub, author;
    uint8_t type;
    bool stamped; /* a record S is read as a V with a stamp */
    struct kv_stamp stamp;
};
/* Takes it off the front; spans point into the bytes. That it can be is looked at for each field,
 * not for one beside another. ERR_CORRUPT, ERR_FORMAT. */
enum err kv_record_read(struct span *records, struct kv_record *out) MUST_CHECK;

/* ---- taking over what another store kept, with its revisions ----
 *
 * Into an empty store: begin with what that one had compacted (-1: nothing), every version it kept
 * in order of revision and sub, then end with its revision. What a compaction of its own had yet to
 * remove is left out; of the compact revision itself it may have kept only a part (etcd before
 * 3.5.16 keeps no deletions there).
 *
 * v: letter V or T, with bytes, the revisions, sub, version, lease. ERR_CORRUPT: no store can have
 * kept that; then this one is good for kv_close alone. */
void kv_import_begin(struct kv *kv, int64_t compact);
enum err kv_import(struct kv *kv, struct span key, const struct kv_record *v) MUST_CHECK;
enum err kv_import_end(struct kv *kv, int64_t revision) MUST_CHECK;

/* etcd's HashKV over all that is kept up to revision (<= 0: newest): CRC-32C of "key", then for
 * each version in order of revision the 17- or 18-byte revision key and the protobuf KeyValue
 * (etcd storage/mvcc/hash.go). ERR_COMPACTED, ERR_REVISION_FUTURE. Walks everything. */
enum err kv_hash(struct kv *kv, int64_t revision, uint32_t *out) MUST_CHECK;
/* The same in steps of about budget keys and versions, until one answers false (done). Pins the
 * store as a save does; what is written meanwhile is not hashed. Closing gives the hash, or gives
 * up half way, and unpins. */
struct kv_hashing;
enum err kv_hashing_open(struct kv *kv, int64_t revision, struct kv_hashing **out) MUST_CHECK;
bool kv_hashing_step(struct kv_hashing *hashing, size_t budget);
uint32_t kv_hashing_close(struct kv_hashing *hashing);

/* ---- prefetching ----
 * These functions change nothing. They start loading memory that a later call will need. */

enum { KV_PREFETCH_KEYS_MAX = 16 };

void kv_prefetch_for_get(const struct kv *kv, struct span key);
/* Unlike kv_prefetch_for_get, it waits for the keys, in order to find their newest versions. It
 * takes at most KV_PREFETCH_KEYS_MAX keys. */
void kv_prefetch_for_gets(const struct kv *kv, const struct span *keys, size_t n);
/* Takes several keys, so that their cache misses overlap. */
void kv_prefetch_for_puts(const struct kv *kv, const struct span *keys, size_t n);
