/* state_int: the replicated state behind region.h and state.h. */
#pragma once
#include "base/check.h"
#include "base/map.h"
#include "base/tree.h"
#include "core/keys/keys.h"
#include "core/region/state.h"
#include "core/region/table_int.h"

enum {
    NUMBER_BITS = 48,
    ROW_BITS = 16,
    ROWS_MAX = 1 << ROW_BITS,
    AUTH_GROUP = 1, /* users and roles travel in it */
    AUTH_LIST = 0,  /* and stand in the list of this group, which no table has */
};

/* An entry is void when its record was given up. It is still read by clients, but counts as absent
 * between regions, until something replaces it. Stored: append, never renumber. */
enum fate {
    FATE_VALID,
    FATE_DROP,      /* its writer writes it again */
    FATE_REVIEW,    /* it becomes a conflict */
    FATE_REISSUE,   /* this region writes it again */
    FATE_UNSTAMPED, /* it is older than its rule; no row has this fate */
};

/* One stream of one group; stamps name it by its index. When a branch is given up, its row gets a
 * fate and the stream goes on in a new row: so equal numbers of the two branches stay apart. */
struct row {
    uint64_t origin, chain;
    struct region_vector seen;
    struct tail ahead; /* the furthest that a comparison has brought entries from */
    uint64_t cut;      /* entries beyond it have the fate */
    uint32_t group;
    uint8_t fate;
};

/* An entry that the store does not hold: a tombstone, a user, a role, or a part (typed.h). */
struct extra {
    struct tree_node node;
    struct extra *prev, *next; /* in its group, oldest first */
    struct kv_stamp stamp;
    uint64_t since, until; /* ticks; until 0: it stands */
    int64_t time_ms;
    uint32_t key_len, author_len, value_len; /* value_len 0: a tombstone */
    uint8_t space, list;
    uint8_t bytes[];
};

struct group {
    struct region_vector applied, stable;
    VEC(uint32_t) rows; /* those without a fate */
    struct extra *first, *last;
    bool unswept; /* stable may cover tombstones that still stand */
    bool voids;   /* some entries may be void: this region is no source for others */
    /* The comparison under way. */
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
    VEC(struct row) rows;
    struct group groups[REGION_GROUPS_MAX + 1]; /* by id */
    uint64_t last_hlc, cluster, jumps, rewinds;
    int64_t clock_ms;
    struct tree extras; /* those that stand, by space and key */
    struct tree parts;  /* but live parts stand here, by their typed key */
    size_t tombstones;
    struct map memos;
    struct request_memo *memo_first, *memo_last;

    /* Not replicated. */
    uint64_t tick;
    VEC(struct region_pin *) pins;
    VEC(struct extra *) ended; /* kept for the pins */
    struct region_counts counts;
    int64_t settled_revision; /* before the comparisons that are not settled; 0: not known */

    /* Of the command at work. */
    struct arena out;
    struct buf scratch;
    VEC(struct region_written) written;
    VEC(struct span) logged_out;
    uint32_t writing; /* group */
    struct kv_stamp stamp;
    struct typed *plans;
    struct span stale; /* a typed key whose view is behind its parts */
    bool began;
};

/* ---- state.c ---- */

struct row *state_row(const struct region_state *s, uint32_t group, uint64_t origin); /* NULL */
uint32_t state_row_add(struct region_state *s, uint32_t group, uint64_t origin); /* or finds it */
bool state_member(const struct region_state *s, uint32_t group);
/* Whether all of it is applied here, as far as it can ever be. */
bool state_covers(const struct region_state *s, uint32_t group, const struct region_vector *v);
bool state_busy(const struct region_state *s, uint32_t group);  /* records have to wait */
bool state_ahead(const struct region_state *s, uint32_t group); /* of its own vector */
void state_raise_stable(struct region_state *s, uint32_t group, const struct region_vector *v);
void state_begin(struct region_state *s, int64_t time_ms, struct span author); /* once a command */
void state_remember(struct region_state *s, struct span id, int64_t revision, int64_t at_ms);
void state_forget_requests(struct region_state *s, int64_t before_ms);
void vector_copy(struct region_vector *to, struct alloc *alloc, const struct region_vector *from);
void vector_take(struct take *in, struct region_vector *out); /* into its arena */

static inline const struct region_table *state_table(const struct region_state *s)
{
    return &s->table->now.table;
}

/* ---- entry.c ---- */

enum there { THERE_NOTHING, THERE_VALUE, THERE_DELETED };

/* An entry, here or in another region. */
struct entry {
    struct span key;
    uint8_t space, there;
    bool past;    /* a kept version: the source has replaced it */
    uint8_t fate; /* here; it does not travel */
    uint64_t hlc, origin, number;
    int64_t time_ms;
    struct span author;
    uint8_t type;
    int64_t count, version; /* as kv_number, and as etcd counts */
    struct span value;
};

static inline bool entry_covered(const struct entry *e, const struct region_vector *v)
{
    return e->number <= region_vector_at(v, e->origin);
}

static inline bool entry_of_auth(const struct entry *e)
{
    return e->space == REGION_USER || e->space == REGION_ROLE;
}

static inline bool entry_counts(const struct entry *e)
{
    return e->there && !e->fate;
}

void entry_encode(const struct entry *e, struct buf *out);
void entry_take(struct take *in, struct entry *out);
struct entry entry_of_version(const struct region_state *s, const struct kv_version *v);
struct entry entry_of_extra(const struct region_state *s, const struct extra *x);
struct entry entry_find(const struct region_state *s, uint8_t space, struct span key);
uint32_t entry_group(const struct region_state *s, const struct entry *e); /* 0: it is local */
uint64_t entry_turn(const struct region_state *s, const struct entry *e);
int entry_compare(const struct region_state *s, const struct entry *a, const struct entry *b);
struct kv_stamp entry_stamp(struct region_state *s, uint32_t group, const struct entry *e);
/* Makes it the key's entry; THERE_NOTHING removes the one that is there. */
void entry_store(struct region_state *s, uint32_t group, const struct entry *e);

/* ---- extra.c ---- */

void extras_open(struct region_state *s);
void extras_close(struct region_state *s);
struct extra *extra_find(const struct region_state *s, uint8_t space, struct span key);
void extra_add(struct region_state *s, uint32_t group, const struct entry *e,
               struct kv_stamp stamp);
/* As extra_add, in the place of x, which saves three searches. False: that is not possible. */
bool extra_update(struct region_state *s, struct extra *x, const struct entry *e,
                  struct kv_stamp stamp);
void extra_end(struct region_state *s, struct extra *x); /* NULL will do */
void extras_free_ended(struct region_state *s);          /* unless there are pins */
void extras_sweep(struct region_state *s, uint32_t group);

/* ---- pin.c: one group at one moment, however much is written meanwhile ---- */

struct region_pin {
    struct alloc *alloc;
    struct region_state *state; /* NULL: it was closed */
    uint32_t group;
    int64_t revision;
    uint64_t tick, epoch, rewinds;
    /* The walk: rules, then lists. */
    size_t rule, list;
    struct buf at;
    const struct extra *extra; /* the last one visited */
};
struct region_pin *pin_open(struct region_state *s, uint32_t group); /* 0: all extras, no keys */
bool pin_valid(const struct region_pin *p); /* the table and the branches are still the same */
void pin_restart(struct region_pin *p);
const struct extra *pin_next_extra(struct region_pin *p);
/* Visits entries, void ones too, and conflicts, until visit answers false. True: there is more. */
typedef bool pin_visit(void *context, const struct entry *e);
bool pin_step(struct region_pin *p, pin_visit *visit, void *context);

/* ---- conflict.c ---- */

static inline bool entry_is_conflict(const struct entry *e)
{
    return e->space == REGION_KEY && span_starts(e->key, keys_prefix(KEYS_CONFLICT));
}
/* why NULL: it follows from the two entries. */
void conflict_add(struct region_state *s, uint32_t group, const struct entry *lost,
                  const struct entry *won, const char *why);
void conflict_copy(struct region_state *s, const struct entry *e); /* another region's */

/* ---- write.c ---- */

uint64_t write_hlc(const struct region_state *s);
struct region_mark write_record(struct region_state *s, uint32_t group, uint64_t hlc,
                                const struct region_op *ops, size_t n,
                                const struct region_about *about);
/* Moves the stream on past a record of any region. */
void write_advance(struct region_state *s, uint32_t group, uint64_t origin,
                   const struct region_record *r, struct span bytes);
void write_again(struct region_state *s, uint8_t space, struct span key, int64_t now_ms);

/* ---- receive.c ---- */

enum err receive_record(struct region_state *s, const struct region_command *c, struct arena *arena,
                        uint8_t *outcome);
void receive_home_op(struct region_state *s, const struct region_op *op, struct region_mark mark);

/* ---- merge.c: the commands of a comparison ---- */

struct head {
    uint64_t origin;
    struct tail applied, ahead;
    struct region_vector seen;
};
/* Where a region stands in a group. */
struct heads {
    uint64_t epoch, last_hlc;
    struct head *items;
    size_t n;
    struct region_vector applied, stable;
    struct span homes;
};
void heads_write(const struct region_state *s, uint32_t group, bool whole, struct buf *out);
bool heads_read(struct span bytes, struct arena *arena, struct heads *out);
enum err merge_begin(struct region_state *s, const struct region_command *c, struct arena *arena);
enum err merge_entry(struct region_state *s, const struct region_command *c);
enum err merge_end(struct region_state *s, const struct region_command *c, struct arena *arena);
void merge_abandon(struct region_state *s, uint32_t group);
bool merge_mends(const struct region_state *s, const struct entry *theirs);
/* The valid value that another region's void entry has replaced, if the store still keeps it. A
 * comparison that broke off when its source was lost leaves such entries. */
bool merge_buried(const struct region_state *s, const struct entry *here, struct entry *out);
bool merge_stray(const struct region_state *s, uint32_t group, const struct entry *here);
enum err merge_repair(struct region_state *s, const struct region_command *c);

/* ---- origin.c ---- */

void origin_table_changed(struct region_state *s); /* another epoch is in force */
void origin_forked(struct region_state *s, const struct region_command *c, int64_t now_ms);
void origin_endings_write(const struct ending *endings, struct buf *out);
enum err origin_renew(struct region_state *s, const struct region_command *c, int64_t now_ms,
                      struct arena *arena);
void origin_resume(struct region_state *s);
void origin_purge(struct region_state *s, int64_t now_ms, struct arena *arena);
bool origin_has_copies(const struct region_state *s);

/* ---- verdict.c ---- */

bool verdict_has_keys(void *state, struct span prefix);
bool verdict_has_leases(const struct region_state *s, struct span prefix);
