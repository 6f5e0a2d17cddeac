/* typed: values that merge: counters, sets, siblings, first writer, maximum and minimum.
 *
 * Such a value is made of parts. A part is an ordinary entry that one origin writes, so streams,
 * comparisons and new origins need no rules of their own for types. The key itself is a local view
 * of its parts, which each region computes again when one of them changes. */
#pragma once
#include "core/region/state_int.h"

/* Upper bounds on what an operation adds to a record besides its key and value. A part also has
 * its text, the ids in its name, and up to two region names. */
enum { OP_OVERHEAD_BYTES = 40, PART_OVERHEAD_BYTES = REGION_ELEMENT_MAX + 256 };

/* Stored in the names of parts. */
enum typed_tag {
    TAG_EXISTS = 'e', /* of a set, which may be empty */
    TAG_GIFT = 'g',   /* text: the giver's and the taker's name; amount: given so far */
    TAG_MEMBER = 'm', /* text: the element */
    TAG_TOTAL = 'n',  /* amount: the sum of this origin's additions */
    TAG_RESET = 'r',  /* id: the origin whose total was seen, with its amount and serial */
    TAG_VALUE = 'v',  /* a value that no later write has replaced */
};

/* The name is the key, the tag, the text, the id and the origin; the value has the rest. */
struct typed_part {
    uint8_t tag;
    struct span text;
    uint64_t id, origin; /* id: the hlc, of parts that are written once */
    uint64_t serial;
    int64_t amount;
    struct span region, value;
    struct extra *stored; /* NULL: it is new */
    bool gone, changed;   /* by the write that is being planned */
};

struct typed {
    struct span key;
    uint8_t type; /* enum region_type */
    struct typed_part *parts;
    size_t n, cap;
    struct arena *arena;
    struct typed *next; /* of a command's plans */
};

/* ---- typed_part.c ---- */

bool typed_part_read(const struct entry *e, struct span *key, struct typed_part *out);
/* Name and value stand in s->scratch. */
struct entry typed_part_entry(struct region_state *s, struct span key, const struct typed_part *p);
struct typed *typed_load(const struct region_state *s, struct span key, struct arena *arena);
/* The part with that name, which is added if need be. Valid until the next one is added. */
struct typed_part *typed_part_at(struct typed *t, struct typed_part name);

/* ---- typed_view.c ---- */

bool typed_integer(struct span text, int64_t *out);
int64_t typed_share(const struct typed *t, struct span region);
const struct typed_part *typed_winner(const struct typed *t); /* first, max, min; NULL: none */
struct span typed_sibling_id(const struct typed *t, const struct typed_part *p);
/* Sets the value and type of the put. False: the key does not exist. */
bool typed_render(struct region_state *s, const struct typed *t, struct kv_put *out);
/* Brings the view of the key whose part was stored last up to date, unless it is `next`. */
void typed_refresh(struct region_state *s, struct span next);
/* Turns a part that lost into the write that would repeat it. False: there is nothing to keep. */
bool typed_loss(struct region_state *s, struct entry *lost, const struct entry *won);

/* ---- typed_write.c ---- */

/* The changes of parts that go with this new version of a view. */
const struct typed *typed_changes(struct region_state *s, const struct kv_version *v,
                                  struct arena *arena);
