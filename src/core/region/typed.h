/* typed: values that merge (CRDTs): counters, sets, siblings, first writer, maximum and minimum.
 *
 * Such a value consists of parts. A part is an ordinary entry that has a single writer, so
 * replication, anti-entropy and changes of writer id need no special cases for CRDTs. The key
 * itself is a local view that each region recomputes whenever one of its parts changes.
 */
#pragma once
#include "core/region/state_int.h"

/* Upper bounds on the bytes that an operation adds to a replication record besides its key and
 * value. A part of a CRDT value also carries a set element, two ids and up to two region names. */
enum { OP_OVERHEAD_BYTES = 40, PART_OVERHEAD_BYTES = REGION_ELEMENT_MAX + 256 };

/* The kinds of part that a CRDT value consists of. Stored in the parts' names. */
enum crdt_tag {
    TAG_EXISTS = 'e', /* marks that a set exists, even if it is empty */
    /* A transfer of a bounded counter's share. `text` names the giving and the receiving region;
     * `amount` is the total transferred so far. */
    TAG_TRANSFER = 'g',
    TAG_MEMBER = 'm', /* an element of a set, held in `text` */
    TAG_TOTAL = 'n',  /* a counter's total: `amount` sums one writer's additions */
    /* A counter reset, which cancels one writer's total. `id` is that writer, and `amount` and
     * `serial` are copied from its total at the time of the reset. */
    TAG_RESET = 'r',
    TAG_VALUE = 'v', /* a value that no later write has replaced */
};

/*
 * One part of a CRDT value. The entry's name holds the key, tag, text, id and writer id; the
 * entry's value holds the rest.
 */
struct crdt_part {
    uint8_t tag;
    struct span text;
    uint64_t id;     /* the write's timestamp, for parts that are written only once */
    uint64_t origin; /* the writer's id */
    uint64_t serial;
    int64_t amount;
    struct span region, value;
    struct non_kv_item *stored; /* NULL if the part is new */
    bool gone;                  /* true if the current command deletes the part */
    bool changed;               /* true if the current command modifies the part */
};

/* A CRDT key with the parts from which its value is merged. */
struct crdt {
    struct span key;
    uint8_t type; /* the kind of CRDT (enum region_merge_policy) */
    struct crdt_part *parts;
    size_t n, cap;
    struct arena *arena;
    struct crdt *next; /* the next CRDT key that the current command writes */
};

/* ---- typed_part.c ---- */

bool crdt_part_from_entry(const struct region_entry *e, struct span *key, struct crdt_part *out);
/* Encodes a part as an entry. The entry's name and value point into s->scratch. */
struct region_entry crdt_part_to_entry(struct region_state *s, struct span key,
                                       const struct crdt_part *p);
struct crdt *crdt_load_parts(const struct region_state *s, struct span key, struct arena *arena);
/* Finds or adds the CRDT part with this name, and marks it as changed. The pointer is valid until
 * another part is added. */
struct crdt_part *crdt_part_upsert(struct crdt *crdt, struct crdt_part name);

/* ---- typed_view.c ---- */

bool crdt_parse_integer(struct span text, int64_t *out);
/* Returns the region's share of a bounded counter. */
int64_t crdt_get_region_share_of_bounded_counter(const struct crdt *crdt, struct span region);
/* Returns the winning part of a first-writer, max or min value, or NULL. */
const struct crdt_part *crdt_find_winning_part(const struct crdt *crdt);
struct span crdt_format_concurrent_value_id(const struct crdt *crdt, const struct crdt_part *p);
/* Merges the parts of a CRDT key, and stores the resulting value and type in `out`. Returns false
 * if the key does not exist. */
bool crdt_compute_merged_value(struct region_state *s, const struct crdt *crdt, struct kv_put *out);
/* Ensures that the merged value of a CRDT key is computed only once, after all its changed parts
 * are stored. Call this before storing a part of the key `next_key`, and with an empty span at the
 * end of a command. If the previous call named a different key, this call writes that key's merged
 * value to the store. */
void crdt_flush_merged_value_of_previous_key(struct region_state *s, struct span next_key);
/* Rewrites `loser`, an internal part of a CRDT value that lost a conflict, as a client operation
 * such as {"add": 5}. Users can then read and redo it from the conflict list. Returns false if
 * there is nothing to report. Set `may_exist_elsewhere` if other regions may still have the part
 * although `winner` is empty. */
bool crdt_rewrite_lost_update_as_client_op(struct region_state *s, struct region_entry *loser,
                                           const struct region_entry *winner,
                                           bool may_exist_elsewhere);

/* ---- typed_write.c ---- */

/* Returns the CRDT parts that the current command changed when it wrote `v`, a new version of a
 * CRDT key. */
const struct crdt *crdt_get_changed_parts(struct region_state *s, const struct kv_version *v,
                                          struct arena *arena);
