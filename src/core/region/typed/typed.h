/* typed: values that merge (CRDTs): counters, sets, siblings, first writer, maximum and minimum.
 *
 * Such a value is stored as several parts, each written under only one writer id. For example, a
 * counter has one running total per writer id. Parts are replicated like ordinary keys, so
 * replication, anti-entropy and recovery need no special cases for CRDTs. The key that clients read
 * is not replicated: each region recomputes it whenever a part changes. */
#pragma once
#include "core/region/state_int.h"

/* The most bytes that one operation adds to a replication record, besides its key and value.
 * OP_OVERHEAD_BYTES is for an ordinary operation. PART_OVERHEAD_BYTES is for a CRDT part, which
 * also carries a set element, two ids and up to two region names. */
enum { OP_OVERHEAD_BYTES = 40, PART_OVERHEAD_BYTES = REGION_ELEMENT_MAX + 256 };

/* The kinds of part that a CRDT value consists of. Stored in the parts' names. */
enum crdt_tag {
    TAG_EXISTS = 'e', /* marks that a set exists, even if it is empty */
    /* Each region may spend only its own share of a bounded counter. This entry records that one
     * region gave some of its share to another. `text` names both regions, and `amount` is the
     * total given so far. */
    TAG_TRANSFER = 'g',
    TAG_MEMBER = 'm', /* an element of a set, held in `text` */
    TAG_TOTAL = 'n',  /* a counter's total: `amount` sums one writer's additions */
    /* Records that a counter was reset. A counter's value is the sum of one running total per
     * writer. This part holds the total (`amount` and `serial`) that the writer `id` had reached at
     * the time of the reset. Subtracting `amount` from the sum cancels that writer's earlier
     * additions. */
    TAG_RESET = 'r',
    TAG_VALUE = 'v', /* one writer's value for the key, kept until a later write replaces it */
};

/* The `value` of a TAG_TOTAL part that was restored from a conflict, on behalf of its writer. */
#define TOTAL_RESTORED "restored"

/* One part of a CRDT value, such as a set element or one region's total in a counter. Each part is
 * replicated as a separate entry:
 * - The entry's key encodes the key that clients use, plus `tag`, `text`, `id` and `origin`.
 * - The entry's value encodes `serial`, `amount`, `region` and `value`. */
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

/* A CRDT key, with the contributions (parts) from which its value is computed. For a counter, these
 * include one running total per writer id. */
struct crdt {
    struct span key;
    uint8_t type; /* the kind of CRDT (enum region_merge_policy) */
    struct crdt_part *parts;
    size_t n, cap;
    struct arena *arena;
    struct crdt *next; /* the next CRDT key that the current command writes */
};

/* ---- typed/part.c ---- */

bool crdt_decode_part_from_entry(const struct region_entry *e, struct span *key,
                                 struct crdt_part *out);
/* Encodes one part of the CRDT value at `key`, such as a set element, as an entry that can be
 * replicated. The result's key and value point into s->scratch. */
struct region_entry crdt_encode_part_as_entry(struct region_state *s, struct span key,
                                              const struct crdt_part *p);
struct crdt *crdt_load_state_of_key(const struct region_state *s, struct span key,
                                    struct arena *arena);
/* Finds or adds one part of a CRDT value, such as a set element, and marks it as changed. The tag,
 * text, id and writer id of `name` identify the part. The pointer is valid until another part is
 * added. */
struct crdt_part *crdt_find_or_add_part_for_update(struct crdt *crdt, struct crdt_part name);

/* ---- typed/view.c ---- */

bool crdt_parse_integer(struct span text, int64_t *out);
/* A bounded counter's value is divided among the regions. Returns the amount that `region` holds:
 * its own additions, plus transfers from other regions, minus transfers to them. */
int64_t crdt_counter_share(const struct crdt *crdt, struct span region);
/* For a key with the merge policy first-writer, max or min, returns the stored write that
 * determines its value: the earliest, the highest or the lowest. Returns NULL if there is none. */
const struct crdt_part *crdt_find_winning_write_by_merge_policy(const struct crdt *crdt);
struct span crdt_format_concurrent_value_id(const struct crdt *crdt, const struct crdt_part *p);
/* Computes a CRDT key's value from all regions' contributions, for example by summing a counter's
 * totals. Stores the value and its type in `out`. Returns false if the key does not exist. */
bool crdt_compute_merged_value(struct region_state *s, const struct crdt *crdt, struct kv_put *out);
/* Updates a CRDT key's merged value once after a series of changes to its parts, instead of after
 * each change.
 *
 * Before storing a part, call this with the part's CRDT key as `next_key`. When `next_key` changes,
 * the previous key's value is recomputed and stored. At the end of the command, pass an empty span
 * to update the last key. */
void crdt_flush_on_key_change(struct region_state *s, struct span next_key);
/* Rewrites `loser`, a CRDT part that lost a conflict, as a client operation such as {"add": 5}.
 * Users can read that operation in the conflict list and apply it again. Returns false if there is
 * nothing to report.
 *
 * Set `may_exist_elsewhere` if other regions may still have the part. A lost deletion is then
 * reported even if the part no longer exists here. */
bool crdt_loser_to_operation(struct region_state *s, struct region_entry *loser,
                             const struct region_entry *winner, bool may_exist_elsewhere);

/* ---- typed/write.c ---- */

/* `v` is the version of a CRDT's key that the current command has just written. Returns the parts
 * of that CRDT, and marks those that the write changed. */
const struct crdt *crdt_get_parts_changed_by_write(struct region_state *s,
                                                   const struct kv_version *v, struct arena *arena);
