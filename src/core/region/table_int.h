/* table_int: the state behind table.h. */
#pragma once
#include "core/region/table.h"
#include "base/take.h"
#include "base/vec.h"

/* A table with its own memory. */
struct table_copy {
    struct arena arena;
    struct region_table table; /* epoch 0: none */
};
/* Copies it, and frees what was there, which t may be. */
void table_take(struct table_copy *c, struct alloc *alloc, const struct region_table *t);
void table_drop(struct table_copy *c);

struct region_name {
    uint8_t len, bytes[REGION_NAME_MAX];
};
static inline struct span name_of(const struct region_name *n)
{
    return span_of(n->bytes, n->len);
}
void table_name(struct region_name *n, struct span name);

/* The entry of a home; there is none before the first HOME of a prefix: the founder is it then. */
struct home {
    uint8_t *prefix;
    size_t prefix_len;
    uint64_t turn;
    struct region_mark mark;
    struct region_name region;
    bool handed; /* the region has yet to take it; from: who gave it */
    struct region_name from;
};

static inline struct span home_prefix(const struct home *h)
{
    return span_of(h->prefix, h->prefix_len);
}

/* What an origin writes below the prefix carries this turn from that number on. */
struct turn {
    size_t home; /* in homes */
    uint64_t turn, origin, number;
};

/* How far a region has applied a stream. */
struct tail {
    uint64_t number, chain;
};

/* What one region has told of an origin that this region's proposal ends. */
struct report {
    uint32_t place, group;
    struct tail tail;
};

/* Where this region's old origin ends in one group: see struct region_ended. */
struct ending {
    struct tail last, common;
    uint32_t rewinds;
};

struct regions {
    struct alloc *alloc;
    struct table_copy now, next;
    struct region_name self;
    uint64_t origin, version;
    struct table_copy former; /* the last one that had this region, once it is out */
    uint8_t renewing;         /* enum region_end */
    bool reissuing;           /* the new origin is in force */
    bool drained, auth;       /* auth: it was enabled at the last command of the table */
    uint64_t proof;           /* of the seal key */

    /* Of next: whose proposal, which of its proposals, and the version of its word that told. */
    uint64_t proposer, serial, seen;
    uint32_t confirmed; /* this region proposes: places in next of those that have confirmed */
    uint64_t origins[REGIONS_MAX]; /* of those, as they have told */
    VEC(struct report) reports;
    VEC(struct tail) lasts; /* of each ended origin of next, the highest number told */

    uint64_t refused, refused_serial; /* another one's proposal that this region cannot confirm */
    enum err refused_why;
    struct region_name refused_as; /* what it was to be called */
    struct region_name refuser;    /* of this region's last proposal */
    enum err refuser_why;

    VEC(uint32_t) joining; /* groups that this region has yet to catch up with */
    VEC(struct home) homes;
    VEC(struct turn) turns;
};

/* By its code: the number may be another one in another release. */
enum err table_err(struct span code);

/* Reads a count of things that take a byte each at least. */
bool region_count(struct span *s, size_t max, size_t *out);

const struct region_rule *table_rule(const struct regions *r, struct span key); /* longest; NULL */
/* 0: the key is local, or the view of a typed value. */
uint32_t table_group(const struct regions *r, struct span key);
uint8_t table_type(const struct regions *r, struct span key);
struct home *table_home(const struct regions *r, struct span prefix); /* NULL: never moved */
void table_in_force(struct regions *r, const struct region_table *t, int64_t now_ms);
void table_propose(struct regions *r, const struct region_table *t, struct arena *arena,
                   const struct regions_around *around);
enum err table_withdraw(struct regions *r) MUST_CHECK;
struct home *table_home_add(struct regions *r, struct span prefix);

/* ---- new origins ---- */

uint64_t table_next_origin(const struct regions *r, int64_t now_ms);
bool table_same_lineage(uint64_t a, uint64_t b);
void table_freeze(struct regions *r, enum region_end why, int64_t now_ms);
bool table_renewal_confirmed(const struct regions *r);
/* Puts that proposal into force. endings: by the id of the group. */
void table_renew(struct regions *r, const struct ending *endings, struct arena *arena);
/* The removed region whose request to return is confirmed here; "": there is none. */
struct span table_returning(const struct regions *r);
void table_must_join(struct regions *r, uint32_t group);

/* ---- homes ---- */

/* Whether the founder has written all keys again that were older than the rule. */
bool table_founded(const struct regions *r, const struct region_rule *rule);
bool table_founding(const struct regions *r, const struct region_rule *rule); /* this region must */
void table_turn_add(struct regions *r, struct span prefix, struct turn t);
/* Forgets the homes and turns that an origin wrote beyond a number. */
void table_homes_rewind(struct regions *r, uint32_t group, uint64_t origin, uint64_t number);
void table_homes_write(const struct regions *r, uint32_t group, struct buf *out); /* 0: all */
void table_homes_merge(struct regions *r, struct take *in); /* r NULL: only reads them */
void table_home_enter(struct regions *r, struct span prefix, const struct home *entry);
bool table_home_in(const struct regions *r, const struct home *h, uint32_t group);
/* Whether the proposed table would share the key; *ours: with this region as founder. */
bool table_will_share(const struct regions *r, struct span key, bool *ours);
