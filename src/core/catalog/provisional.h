/* provisional: registry writes that a member accepted without a quorum, and how they are merged.
 *
 * An entry is one client write. The entries of one instance (namespace, agent, ID) form a group.
 * The catalog shows the committed state with each group's entries replayed on top, oldest first.
 * A merge replays only the entries that win and commits the difference in one guarded transaction.
 * Members copy each other's entries and each merges all it has: a second merge changes nothing.
 *
 * Members exchange ages, never clock readings. The rules: docs/partitions.md. Pure. */
#pragma once
#include "core/catalog/catalog.h"

enum {
    PROVISIONAL_ENTRIES_MAX = 50000,
    PROVISIONAL_BYTES_MAX = 32 << 20,
    PROVISIONAL_GROUP_MAX = 80,  /* entries of one instance */
    PROVISIONAL_ROUND_MAX = 500, /* entries merged in one round */
};

struct provisional;

struct provisional_now {
    const struct kv *kv; /* NULL while the catalog is not ready */
    int64_t clock_ms;    /* monotonic, and running during suspend */
    int64_t wall_ms;
};

/* Close it before the catalog. */
struct provisional *provisional_open(struct catalog *c, uint64_t random);
void provisional_close(struct provisional *p);
/* Precedes any other call. */
void provisional_at(struct provisional *p, struct provisional_now now);
void provisional_place(struct provisional *p, uint8_t place); /* among the members, from 1 */

struct provisional_stats {
    size_t entries, bytes; /* without verdicts */
    size_t groups;
    uint64_t newest; /* number of the entry added last */
    uint64_t merges; /* groups whose entries were removed */
};
const struct provisional_stats *provisional_stats(const struct provisional *p);

/* ---- accepting ---- */

struct provisional_origin {
    struct span author;
    int64_t accepted_ms; /* by clock_ms */
    int64_t stamp;       /* wall clock in the command that proposed the same write; 0: none did */
};
/* ERR_JOURNAL_FULL. */
enum err provisional_add(struct provisional *p, const struct catalog_write *w,
                         const struct provisional_origin *o) MUST_CHECK;
bool provisional_has(struct provisional *p, const struct catalog_write *w); /* for its instance */
/* A heartbeat, or a check that passed. Leaves the index as it is. */
void provisional_alive(struct provisional *p, const struct catalog_instance *i);
/* A cut-off member's own probe result: shown here, never stored, copied or merged. A failure counts
 * from the second in a row, and only if trusted. */
void provisional_verdict(struct provisional *p, const struct catalog_instance *i,
                         const struct catalog_found *f, bool trusted);

/* ---- following the state ---- */

/* After catalog_changed. fresh: the command was committed just now, not replayed. Appends the
 * ages that only this member knows, for the others. */
void provisional_changed(struct provisional *p, const struct kv_change *changes, size_t n,
                         bool fresh, struct buf *ages);
void provisional_rebuild(struct provisional *p); /* after catalog_rebuild */
/* Brings the catalog up to date with the entries. With a leader, verdicts are dropped. */
void provisional_show(struct provisional *p, bool has_leader);

/* ---- entries as bytes, for the journal and for other members ---- */

/* Appends the entries after that number, about max_bytes at most; returns where to go on. */
uint64_t provisional_save(const struct provisional *p, uint64_t after, size_t max_bytes,
                          struct buf *out);
/* Adds those that are new here. since_ms: how long ago they were saved. estimated: that comes
 * from a wall clock. ERR_CORRUPT, ERR_JOURNAL_FULL: the entries before the fault stay. */
enum err provisional_load(struct provisional *p, struct span in, int64_t since_ms,
                          bool estimated) MUST_CHECK;

/* ---- ages of committed versions ---- */

/* The write is committed, or changed nothing. Appends its age for other members, if out is set. */
void provisional_confirm(struct provisional *p, enum catalog_op op, const struct catalog_place *at,
                         int64_t accepted_ms, struct buf *out);
/* Begins a round of merges: appends the versions that its entries compete with. */
void provisional_ages_ask(struct provisional *p, struct buf *out);
void provisional_ages_answer(const struct provisional *p, struct span question, struct buf *out);
void provisional_ages_take(struct provisional *p, struct span answer);

/* ---- merging ---- */

struct provisional_merge {
    struct span group, author;
    uint64_t newest; /* the group's entries up to this number are decided */
    size_t losers;
    struct txn txn; /* without operations: nothing is to be written */
};
/* Plans the round's next group into the arena; false: there is none. */
bool provisional_merge_next(struct provisional *p, struct arena *arena,
                            struct provisional_merge *out);
/* Its transaction is applied, or was empty. */
void provisional_merged(struct provisional *p, struct span group, uint64_t newest);
