/* typed: values that merge (CRDTs): counters, sets, siblings, first writer, maximum and minimum.
 *
 * Such a value consists of parts. A part is an ordinary entry that one origin writes, so streams,
 * comparisons and new origins need no special cases for CRDTs. The key itself is a local view that
 * each region recomputes whenever one of its parts changes. */
#pragma once
#include "core/region/state_int.h"

/* Upper bounds on what an operation adds to a record besides its key and value. A part also has
 * its text, the ids in its name, and up to two region names. */
enum { OP_OVERHEAD_BYTES = 40, PART_OVERHEAD_BYTES = REGION_ELEMENT_MAX + 256 };

/* Stored in the names of parts. */
enum typed_tag {
    TAG_EXISTS = 'e',   /* marks that a set exists, even if it is empty */
    TAG_TRANSFER = 'g', /* a quota transfer; text: giver and receiver; amount: total so far */
    TAG_MEMBER = 'm',   /* text: the element */
    TAG_TOTAL = 'n',    /* amount: the sum of this origin's additions */
    TAG_RESET = 'r',    /* id: the origin whose total was reset; amount, serial: that total */
    TAG_VALUE = 'v',    /* a value that no later write has replaced */
};

/* One part of a CRDT. The entry's name holds the key, tag, text, id and origin; its value holds the
 * rest. */
struct typed_part {
    uint8_t tag;
    struct span text;
    uint64_t id, origin; /* id: the hlc, for parts that are written only once */
    uint64_t serial;
    int64_t amount;
    struct span region, value;
    struct extra *stored; /* NULL if the part is new */
    bool gone, changed;   /* set by the write that is being planned */
};

struct typed {
    struct span key;
    uint8_t type; /* enum region_type */
    struct typed_part *parts;
    size_t n, cap;
    struct arena *arena;
    struct typed *next; /* next in the current command's list of planned writes */
};

/* ---- typed_part.c ---- */

bool typed_part_read(const struct entry *e, struct span *key, struct typed_part *out);
/* Encodes a part as an entry. The entry's name and value point into s->scratch. */
struct entry typed_part_entry(struct region_state *s, struct span key, const struct typed_part *p);
struct typed *typed_load(const struct region_state *s, struct span key, struct arena *arena);
/* Finds or adds the part with this name, and marks it changed. Valid until another is added. */
struct typed_part *typed_part_upsert(struct typed *t, struct typed_part name);

/* ---- typed_view.c ---- */

bool typed_parse_integer(struct span text, int64_t *out);
/* Returns the region's share of a bounded counter. */
int64_t typed_share(const struct typed *t, struct span region);
/* Returns the winning part of a first-writer, max or min value, or NULL. */
const struct typed_part *typed_winner(const struct typed *t);
struct span typed_sibling_id(const struct typed *t, const struct typed_part *p);
/* Computes the merged value and its type into the put. Returns false if the key does not exist. */
bool typed_render(struct region_state *s, const struct typed *t, struct kv_put *out);
/* Recomputes the key whose part was stored last, unless the next part belongs to that key too. */
void typed_refresh(struct region_state *s, struct span next);
/* Converts a losing part into the client write that would repeat it, for the conflict list. Returns
 * false if there is nothing to keep. */
bool typed_part_to_conflict(struct region_state *s, struct entry *lost, const struct entry *won);

/* ---- typed_write.c ---- */

/* Returns the changed parts that correspond to this new version of a CRDT key. */
const struct typed *typed_changes(struct region_state *s, const struct kv_version *v,
                                  struct arena *arena);
