/* provisional_int: entries and groups, shared by the provisional*.c files. */
#pragma once
#include "base/prng.h"
#include "core/catalog/catalog_int.h"
#include "core/catalog/provisional.h"

#define PROVISIONAL_NEVER (INT64_MIN / 2)

enum provisional_fate { PROVISIONAL_WINS, PROVISIONAL_LOSES, PROVISIONAL_WAITS };

struct provisional_entry {
    struct provisional_entry *before, *after; /* all but verdicts, by number */
    uint64_t id;                              /* the same at every member */
    uint64_t number;                          /* this member's own count */
    uint64_t slot;       /* a younger entry with the same slot makes it needless */
    int64_t accepted_ms; /* by this member's clock */
    int64_t seen;        /* the revision that its key had then */
    int64_t stamp;
    int64_t period_ms; /* REGISTER: the longest TTL or interval of its checks */
    enum catalog_op op;
    enum provisional_fate fate;
    bool estimated; /* its age was carried over a restart by a wall clock */
    bool verdict;
    uint16_t failures; /* of a verdict that does not count yet */
    size_t size;
    uint8_t body[];
};

struct provisional_body {
    struct catalog_write write;
    struct catalog_place place;
    struct span author;
};

struct provisional_group {
    struct tree_node node;
    VEC(struct provisional_entry *) entries; /* oldest first */
    struct catalog_shadow *shadows;
    int64_t alive_ms;               /* the last sign of life */
    int64_t waiting_ms;             /* since when its merge has waited for one */
    int64_t merge_stamp, merged_ms; /* both clocks when its last merge was planned */
    bool stale;                     /* the catalog does not show it as it is */
    size_t size;
    uint8_t name[];
};

struct provisional {
    struct catalog *catalog;
    struct alloc *alloc;
    struct provisional_now now;
    struct provisional_stats stats;
    struct tree groups;
    struct provisional_entry *last;
    struct map arrivals; /* provisional_age.c */
    struct buf round;    /* names of the groups to merge */
    size_t round_at;
    struct prng prng;
    struct arena scratch; /* of one public call */
};

/* provisional.c */
struct provisional_group *provisional_group(struct provisional *p, const struct catalog_place *at);
/* Adds a copy of head with this body. */
enum err provisional_insert(struct provisional *p, struct provisional_entry head,
                            struct span body) MUST_CHECK;
void provisional_remove(struct provisional *p, struct provisional_group *g, size_t at);
void provisional_show_group(struct provisional *p, struct provisional_group *g); /* may free it */
/* The key that a write competes for. */
struct span provisional_key(enum catalog_op op, const struct catalog_place *at,
                            struct arena *arena);
int64_t provisional_revision(const struct provisional *p, struct span key); /* 0: absent */
/* Whether the younger of two such writes wins. The others edit whatever record is there. */
bool provisional_competes(enum catalog_op op);

/* provisional_codec.c */
void provisional_body_write(const struct provisional_body *b, struct buf *out);
bool provisional_body_read(struct span in, struct arena *arena, struct provisional_body *out);
struct provisional_body provisional_body(struct provisional *p, const struct provisional_entry *e);

/* provisional_age.c */
struct provisional_arrival {
    int64_t at_ms; /* PROVISIONAL_NEVER: not known */
    bool exact;    /* from the member that accepted the write */
};
struct provisional_arrival provisional_arrival(const struct provisional *p, struct span key,
                                               int64_t revision);

/* provisional_merge.c: puts the group's entries into the overlay; merging: the winners alone */
void provisional_replay(struct provisional *p, struct provisional_group *g, bool merging);
/* False while its merge waits for a sign of life. */
bool provisional_is_due(const struct provisional *p, const struct provisional_group *g);
