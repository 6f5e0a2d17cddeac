/* kv_int: the inside of the store, shared by the files of this folder alone. */
#pragma once
#include "base/check.h"
#include "base/map.h"
#include "base/tree.h"
#include "base/vec.h"
#include "core/keys/keys.h"
#include "core/kv/kv.h"

/* ---- a key and its versions ---- */

/* What came before the newest version, oldest first: items[head] to items[head + n - 1]. The
 * newest version points to it. */
struct kv_older {
    uint32_t head, n, cap;
    int64_t embedded_ms; /* kv_updated_ms of the embedded version */
    struct kv_version *items[];
};

enum { KEY_LONG = 0xffff, KEY_DATUM_BITS = 46 };

struct kv_key {
    /* KEY_LONG: it stands in the word before the key. No bit-field: other threads read it while the
     * fields beside it change. */
    uint16_t size;
    uint64_t embeds : 1; /* its first version follows its bytes, or did until a compaction */
    uint64_t alone : 1;  /* that is its only version */
    /* alone: kv_updated_ms of that version. Else the address of the newest version in words; 0 only
     * while the key is being made or unmade. */
    uint64_t datum : KEY_DATUM_BITS;
    uint8_t bytes[];
};

static inline struct span key_span(const struct kv_key *key)
{
    size_t size = key->size;
    if (__builtin_expect(size == KEY_LONG, 0))
        memcpy(&size, key - 1, sizeof(size));
    return span_of(key->bytes, size);
}

/* In words: of a key without its versions. */
static inline size_t key_words(size_t size)
{
    return 1 + (size + 7) / 8;
}

static inline struct kv_version *key_embedded(const struct kv_key *key)
{
    return (struct kv_version *)((uintptr_t)key + 8 * key_words(key->size));
}

static inline struct kv_version *key_newest(const struct kv_key *key)
{
    return key->alone ? key_embedded(key) : (struct kv_version *)((uintptr_t)key->datum * 8);
}

static inline struct kv_key *key_of(const struct kv_version *v)
{
    if (v->embedded)
        return (struct kv_key *)((uintptr_t)v - 8 * (uintptr_t)v->embedded);
    return (struct kv_key *)((uintptr_t)kv_detail(v)->key_high << 32 | kv_detail(v)->key_low);
}

/* NULL when there is nothing in it. */
static inline struct kv_older *key_older(const struct kv_key *key)
{
    if (key->alone || !key->datum)
        return NULL;
    const struct kv_detail *d = kv_detail(key_newest(key));
    return (struct kv_older *)((uintptr_t)d->older_high << 32 | d->older_low);
}

static inline bool key_live(const struct kv_key *key)
{
    return key->alone || (key->datum && !key_newest(key)->tombstone);
}

static inline size_t key_count(const struct kv_key *key)
{
    const struct kv_older *o = key_older(key);
    return (o ? o->n : 0) + (size_t)(key_newest(key) != NULL);
}

/* Version i of the key, 0 the oldest kept. */
static inline struct kv_version *key_at(const struct kv_key *key, size_t i)
{
    const struct kv_older *o = key_older(key);
    return o && i < o->n ? o->items[o->head + i] : key_newest(key);
}

static inline void prefetch_lines(const void *at, size_t lines)
{
    for (size_t i = 0; at && i < lines; i++)
        __builtin_prefetch((const void *)((uintptr_t)at + 64 * i));
}

static inline uint32_t version_author(const struct kv_version *v)
{
    return v->embedded ? (uint32_t)v->writer >> KV_SUB_BITS : v->writer;
}

/* Whether a put is the first version of its key's life in this store. */
static inline bool version_begins(const struct kv_version *v)
{
    return v->stamped ? kv_create_revision(v) == v->mod_revision : kv_version(v) == 1;
}

/* How many versions of the key come before (revision, sub). */
size_t key_before(const struct kv_key *key, int64_t revision, uint32_t sub);

/* The index of the first version that a compaction at the given revision leaves: all from that
 * revision on, or, when nothing is at it, the live one before, which is what a read there sees. */
size_t key_kept(const struct kv_key *key, int64_t compact);

/* The newest version at or before revision, tombstones too; NULL for none. */
struct kv_version *key_last(const struct kv_key *key, int64_t revision);

/* All that a version is made from. */
struct kv_facts {
    struct span value;
    int64_t mod_revision, create_revision, version, lease, updated_at_ms;
    int64_t base; /* what kv_get_cumulative_version_number adds to the version */
    const struct kv_stamp *stamp;
    uint32_t sub, author;
    uint8_t type;
    bool tombstone;
};

struct kv_key *key_new(struct alloc *alloc, struct span bytes); /* without a version */
struct kv_key *key_new_with(struct alloc *alloc, struct span bytes, const struct kv_facts *first);
void key_free(struct alloc *alloc, struct kv_key *key); /* with its versions */
struct kv_version *key_push(struct alloc *alloc, struct kv_key *key, const struct kv_facts *f);
struct kv_version *key_take_oldest(struct alloc *alloc, struct kv_key *key);
/* Whether the key still holds the memory of an embedded version that is gone. */
bool key_has_slack(const struct kv_key *key);
/* A key without that slack takes over the versions; the old one is left to be freed. */
struct kv_key *key_move(struct alloc *alloc, struct kv_key *key);

/* A version that names its key, and of which the key knows nothing. */
struct kv_version *version_new(struct alloc *alloc, const struct kv_key *key,
                               const struct kv_facts *f);
void version_free(struct alloc *alloc, struct kv_version *v);
int64_t version_base(const struct kv_version *v);
void version_clear_base(struct kv_version *v);

/* ---- index.c: keys by hash ---- */

struct kv_segment {
    uint64_t *slots;
    uint32_t n;
    uint32_t homes; /* hashes lead to the first so many slots */
    uint32_t size;  /* of slots */
};

struct kv_index {
    struct alloc *alloc;
    struct kv_segment *segments;
    size_t n_segments, cap_segments;
    size_t n;
};

void kv_index_open(struct kv_index *x, struct alloc *alloc);
void kv_index_close(struct kv_index *x);
struct kv_key *kv_index_get(const struct kv_index *x, struct span key); /* NULL: not there */
void kv_index_add(struct kv_index *x, struct kv_key *key);              /* must not be there */
void kv_index_remove(struct kv_index *x, const struct kv_key *key);     /* must be there */
void kv_index_replace(struct kv_index *x, const struct kv_key *key, const struct kv_key *by);

/* ---- keys.c: keys in order ---- */

enum { KEYS_DEPTH_MAX = 16 };

struct kv_keys {
    struct alloc *alloc;
    void *root;     /* NULL: empty */
    uint32_t depth; /* of inner nodes above the leaves */
    size_t n, live[2];
    int side; /* whose eyes look, and write: 0 all others', 1 those of a long transaction */
};

static inline size_t kv_keys_live(const struct kv_keys *t)
{
    return t->live[t->side];
}

/* A place among the keys; good until a key is added or removed. */
struct kv_walk {
    const struct kv_keys *keys;
    bool live; /* steps over keys that are not */
    struct {
        void *node;
        uint32_t i;
    } path[KEYS_DEPTH_MAX];
};

void kv_keys_open(struct kv_keys *t, struct alloc *alloc);
void kv_keys_close(struct kv_keys *t); /* the nodes; the keys are the caller's */
void kv_keys_add(struct kv_keys *t, struct kv_key *key, bool live);
void kv_keys_append(struct kv_keys *t, struct kv_key *key, bool live); /* after all others */
void kv_index_fill(struct kv_index *x, const struct kv_keys *keys);    /* x is empty */
void kv_keys_remove(struct kv_keys *t, const struct kv_key *key);
void kv_keys_replace(struct kv_keys *t, const struct kv_key *key, struct kv_key *by);
void kv_keys_set_live(struct kv_keys *t, const struct kv_key *key, bool live);
size_t kv_keys_rank(const struct kv_keys *t, struct span key); /* live keys before it */
/* All see what the long transaction has written: costs by the leaves that it changed. */
void kv_keys_settle(struct kv_keys *t);

/* From the first key at or after the given one; from the live key with so many live ones before. */
struct kv_walk kv_keys_from(const struct kv_keys *t, struct span key, bool live);
struct kv_walk kv_keys_select(const struct kv_keys *t, size_t rank);
struct kv_key *kv_walk_key(const struct kv_walk *w); /* NULL at the end */
void kv_walk_next(struct kv_walk *w);
/* For a long walk: asks memory for a key that comes soon. */
void kv_walk_prefetch(const struct kv_walk *w);
/* The key there is live no more; the walk may go on. */
void kv_walk_bury(struct kv_keys *t, const struct kv_walk *w);

/* Parts a range as clients write it: one key (single), from begin on (end.data NULL), or up to end.
 */
struct kv_bounds {
    struct span begin, end;
    bool single, open;
};
struct kv_bounds kv_bounds(struct span key, struct span range_end);
static inline bool kv_bounds_past(const struct kv_bounds *b, const struct kv_key *key)
{
    return !b->open && span_compare(key_span(key), b->end) >= 0;
}

/* ---- queue.c: versions in order of revision ---- */

enum { QUEUE_CHUNK = 512 };

/* Versions that were written in a row lie near each other, so a full chunk holds their distances
 * from the lowest address, in words, in as few bytes as will do. */
struct kv_chunk {
    void *items;
    uintptr_t lowest;
    size_t width; /* of an item: 2 or 4; or 8, then they are addresses */
};

struct kv_queue {
    struct alloc *alloc;
    struct kv_chunk *chunks;
    size_t first, n_chunks, cap_chunks; /* chunks[first] is the oldest of n_chunks */
    size_t head;                        /* taken out of the oldest chunk */
    size_t n;
};

void kv_queue_open(struct kv_queue *q, struct alloc *alloc);
void kv_queue_close(struct kv_queue *q);
void kv_queue_push(struct kv_queue *q, struct kv_version *v);
void kv_queue_pop(struct kv_queue *q);
size_t kv_queue_find(const struct kv_queue *q, int64_t revision, uint32_t sub); /* or n */

static inline struct kv_version *kv_queue_at(const struct kv_queue *q, size_t i)
{
    const struct kv_chunk *c = &q->chunks[q->first + (q->head + i) / QUEUE_CHUNK];
    size_t at = (q->head + i) % QUEUE_CHUNK;
    if (c->width == sizeof(void *))
        return ((struct kv_version **)c->items)[at];
    uintptr_t words = c->width == 2 ? ((uint16_t *)c->items)[at] : ((uint32_t *)c->items)[at];
    return (struct kv_version *)(c->lowest + 8 * words);
}

/* ---- author.c ---- */

/* Beyond these an author is kept as unknown (0), so that the table stays small. */
enum { AUTHORS_MAX = 65536, AUTHOR_BYTES_MAX = 1024 };

struct kv_author {
    struct tree_node node;
    uint32_t number; /* from 1, as they came */
    uint32_t size;
    uint8_t bytes[];
};

struct kv_authors {
    struct alloc *alloc;
    struct tree by_name;
    VEC(struct kv_author *) list;
};

void kv_authors_open(struct kv_authors *a, struct alloc *alloc);
void kv_authors_close(struct kv_authors *a);
uint32_t kv_authors_number(struct kv_authors *a, struct span name);
struct span kv_authors_name(const struct kv_authors *a, uint32_t number);

/* ---- keep.c: histories that outlive compactions ---- */

/* Of what a key was up to a revision, the newest so many versions stay. */
struct kv_cut {
    int64_t revision, versions;
};

/* What is kept below the compact revision. The same commands make the same rules, so what is kept
 * follows from them alone, however far a node has come with freeing the rest.
 *
 * A compaction with a stricter number replaces the older cuts; one with a laxer number stands
 * beside them, for what they took does not come back. */
enum { KV_CUTS_MAX = 16 };
struct kv_rules {
    bool on;
    int64_t floor; /* what a compaction at this revision leaves is kept at least from */
    struct kv_cut cuts[KV_CUTS_MAX]; /* revisions and versions rise */
    size_t n_cuts;
};

/* Where a day's writes begin, and the highest number among the deletions of that day. */
struct kv_day {
    int64_t day, revision, number;
};

struct kv_keeping {
    struct kv_rules rules;
    bool births_on;
    struct map births; /* struct birth by the address of its key: birth.c */
    VEC(struct kv_day) days;
    int64_t gone;  /* no key that is gone with its history had a higher number */
    int64_t ended; /* highest number that the transaction at work has deleted */
    /* The walk over all keys that keep their history, for what no entry of the history leads to. */
    bool walking;
    int64_t versions; /* that an earlier walk has left */
    struct buf at;    /* the next key */
};

/* The index of the first version of the key that the rules leave. */
size_t kv_first_retained_version_index(const struct kv_rules *rules, const struct kv_key *key,
                                       int64_t compact);
/* Drops from the front what the rules do not leave, of the first so many versions: those that are
 * out of the history; the key too, when nothing is left of it. True: it is gone. */
bool kv_trim_old_versions(struct kv *kv, struct kv_key *key, size_t passed);
/* Goes on with the walk. False: it is over. */
bool kv_retention_scan_step(struct kv *kv, size_t *budget);

/* The next key that keeps its history, from `at` on; NULL: there is none. */
struct kv_key *kv_next_key_with_retained_history(const struct kv *kv, struct buf *at);

/* ---- birth.c ---- */

void kv_free_creation_metadata_of_all_keys(struct kv *kv);
/* The oldest version of a key that keeps its history was taken out, and is about to be freed. */
void kv_save_creation_info(struct kv *kv, const struct kv_key *key, const struct kv_version *gone);
/* The record C of the first version of its key that is saved, if it needs one. */
void kv_save_creation_time_and_author(const struct kv *kv, const struct kv_version *v,
                                      struct buf *out);
/* what kv->loading has read */
void kv_load_creation_time_and_author(struct kv *kv, const struct kv_version *v);

/* ---- keep.c ---- */

/* The base of the next version of a key (NULL: there is none): what
 * kv_get_cumulative_version_number adds. */
int64_t kv_next_version_offset(const struct kv *kv, const struct kv_key *key, struct span name);
/* What follows from the version before (NULL: none is kept): of a put its base, of a deletion what
 * it ended. kept: the key keeps its history. Checkpoints tell it only where it is another one. */
int64_t kv_default_version_offset(const struct kv *kv, const struct kv_version *prev, bool kept,
                                  bool tombstone);
/* The key is being deleted: the base of its tombstone. */
int64_t kv_record_last_version_of_deleted_key(struct kv *kv, const struct kv_key *key);
/* the transaction at work is over, and took a revision */
void kv_retention_mark_day(struct kv *kv);

/* Whether what the key was at a revision from the floor on can still be told. */
bool kv_key_has_history_at(const struct kv *kv, const struct kv_key *key, int64_t revision);
/* Whether keys in [key, range_end) may be read at a revision, by who takes what is kept. */
enum err kv_check_revision_retained(const struct kv *kv, struct span key, struct span range_end,
                                    int64_t revision) MUST_CHECK;

void kv_save_retention_state(const struct kv *kv, struct buf *out);
enum err kv_load_retention_state(struct kv *kv, struct span in) MUST_CHECK;

/* ---- the store ---- */

/* Of checkpoints: without kept histories; with them; and with what birth.c knows. */
enum { KV_FORMAT = 1, KV_FORMAT_KEEPS = 2, KV_FORMAT_BIRTHS = 3 };

#define KV_COUNT_MAX (INT64_MAX / 2) /* of what counts when it comes from outside: leaves room */

struct kv_loading {
    bool begun, ended;
    bool leased;  /* a live key has a lease */
    uint32_t sub; /* of the version before, while importing; revision is its */
    int64_t revision;
    uint64_t n_authors, n_keys, n_versions;
    struct buf name;    /* of the last key; empty before the first */
    struct kv_key *key; /* that, from its first version on; in the order once it is whole */
    bool kept;          /* it keeps its history */
    bool has_number;    /* of its next version, by a record N */
    int64_t number;
    bool has_birth; /* by a record C */
    uint32_t born_by;
    int64_t born_ms;
};

struct kv {
    struct alloc *alloc;
    struct kv_keys keys;
    struct kv_index index;
    struct kv_queue history;
    struct kv_authors authors;
    int64_t revision;
    int64_t compact;
    size_t looked; /* of the history, by the compaction at work */
    size_t held_deletion_bytes;
    size_t n_versions, live_bytes;
    struct kv_keeping keeping;
    uint32_t pins; /* saves and hashings at work: compaction waits */
    bool writing;  /* between kv_begin and kv_end, but not while paused */
    bool open;     /* a long transaction is at work, paused or not */
    bool held;     /* until its changes are let go */
    struct {
        size_t n_versions, live_bytes, n_authors;
    } before; /* the long transaction */
    int64_t now_ms;
    uint32_t author;
    kv_stamper *stamper;
    void *stamper_context;
    kv_observer *observer;
    void *observer_context;
    VEC(struct kv_change) changes;
    struct kv_loading loading;
};

/* The revision that a read at "newest" sees: what an open transaction wrote counts. */
static inline int64_t kv_newest(const struct kv *kv)
{
    return kv->revision + (kv->changes.n > 0 && kv->writing);
}

/* ---- range.c ---- */

struct kv_sorting {
    int32_t target; /* enum kv_target */
    bool descend;
    size_t heaped, passed, taken; /* how far it has come */
};
/* Leaves in items[0..keep) the first `keep` of n in order, in about so many steps; true: more. */
bool kv_sort_step(struct kv_sorting *s, const struct kv_version **items, size_t n, size_t keep,
                  size_t budget);

/* How a range is gone through. */
struct kv_range_plan {
    struct kv_bounds bounds;
    struct kv_sorting sorting;
    int64_t revision;
    size_t limit, most; /* most: when so many are found, no more are looked for */
    bool newest, sorts;
    bool early; /* most is the limit: the count alone tells whether there are more */
};
struct kv_range_plan kv_range_plan(const struct kv *kv, const struct kv_range *r);
bool kv_range_passes(const struct kv_range *r, const struct kv_version *v);
/* Of so many that were found: n and more. */
void kv_range_found(const struct kv_range *r, const struct kv_range_plan *p, size_t found,
                    struct kv_range_result *out);

/* The live version that reads at revision see, or NULL; no check against compaction. */
struct kv_version *kv_visible(const struct kv_key *key, int64_t revision);

/* The newest version of a live key: what a transaction that is paused wrote does not count. */
static inline struct kv_version *kv_now(const struct kv *kv, const struct kv_key *key)
{
    return kv->open && !kv->writing ? kv_visible(key, kv->revision) : key_newest(key);
}

/* A version leaves the store: its bytes and its place in the counts. */
void kv_forget(struct kv *kv, struct kv_version *v);

/* ERR_REVISION_FUTURE, ERR_COMPACTED. */
enum err kv_check_revision(const struct kv *kv, int64_t revision) MUST_CHECK;
/* The same of a range, which may ask for what is kept. */
enum err kv_check_range_is_readable_at_revision(const struct kv *kv,
                                                const struct kv_range *r) MUST_CHECK;

/* The deletion of a range, in steps; out counts on. */
struct kv_burial {
    struct kv_bounds bounds;
    struct kv_walk walk;
    size_t left; /* keys */
    struct kv_delete_result *out;
};
void kv_burial_begin(const struct kv *kv, const struct kv_delete *del, struct arena *arena,
                     struct kv_delete_result *out, struct kv_burial *burial);
/* Takes what it has done off the budget of keys; true: there is more to do. */
bool kv_burial_step(struct kv *kv, struct kv_burial *burial, size_t *budget);

/* Advances `looked` past the next history entry, which a compaction has left in place. */
void kv_skip_compacted_entry(struct kv *kv);

/* A put of which everything has been looked at. */
void kv_put_checked(struct kv *kv, const struct kv_put *put, struct kv_put_result *out);

/* What must be true between a version and the one before it (NULL: none) of its key. kept: it may
 * be older than the compact revision. */
bool kv_record_follows(const struct kv *kv, const struct kv_version *prev,
                       const struct kv_record *v, bool kept);
/* number: as kv_default_version_offset. */
struct kv_facts kv_record_facts(const struct kv_record *r, int64_t number);

/* A read at a past revision depends on nothing that can still change. */
static inline void kv_note_read_at(const struct kv *kv, struct span key, struct span range_end,
                                   int64_t revision)
{
    if (kv->observer && (revision <= 0 || revision >= kv->revision))
        kv->observer(kv->observer_context, key, range_end);
}
/* Notes a read of the keys from `first` to `last`, both included. NULL is the end of the store. */
void kv_note_walk(const struct kv *kv, struct span first, const struct kv_key *last);
