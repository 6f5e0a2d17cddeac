/* table_int: the state behind table.h. */
#pragma once
#include "core/region/region.h"
#include "core/region/table/table.h"
#include "base/take.h"
#include "base/vec.h"

/* A table that owns its memory. */
struct region_owned_table {
    struct arena arena;
    struct region_table table; /* epoch is 0 if there is no table */
};
/* Copies `source` into `destination`, and frees the table that `destination` held before. `source`
 * may point to that old table. */
void region_table_replace_with_deep_copy(struct region_owned_table *destination,
                                         struct alloc *alloc, const struct region_table *source);
void region_table_free_deep_copy(struct region_owned_table *table);

struct region_name {
    uint8_t len, bytes[REGION_NAME_MAX];
};
static inline struct span name_of(const struct region_name *n)
{
    return span_of(n->bytes, n->len);
}
void region_name_copy_from_span(struct region_name *n, struct span name);

/* The home region of a key prefix: the only region that may write keys with that prefix. The
 * initial home is the region that shared the prefix. */
struct prefix_home {
    uint8_t *prefix;
    size_t prefix_len;
    uint64_t turn;
    struct region_record_stamp mark;
    struct region_name region;
    bool handed; /* `from` has handed the prefix to `region`, which has not taken over yet */
    struct region_name from;
};

static inline struct span home_prefix(const struct prefix_home *h)
{
    return span_of(h->prefix, h->prefix_len);
}

/* One move of a prefix's home region. `turn` is the move's sequence number. `origin` is the new
 * home's writer id, and `number` is the record in which it became the home. */
struct home_generation {
    size_t home; /* index into regions.homes */
    uint64_t turn, origin, number;
};

/* A position in a writer's history: a record number and the cumulative hash up to that record. */
struct history_position {
    uint64_t number, chain;
};

/* When this region proposes to write its replication records under a new id, each other region
 * reports the last record that it received under the old id. This is one such report. */
struct report {
    uint32_t place, group;
    struct history_position tail;
};

/* The last valid record that this region wrote under its old writer id, in one replication group. A
 * region takes a new id after a restore, a disk rollback or a clock correction. The fields are
 * explained in struct region_retired_writer. */
struct writer_final_position {
    struct history_position last, common;
    /* Nonzero if the exact record at which our history forked is unknown. The fork then lies
     * between record `common` and this record number. Our records in that range may differ from the
     * other regions' copies. */
    uint64_t uncertain;
    uint32_t rewinds;
};

struct regions {
    struct alloc *alloc;
    struct region_owned_table now, next;
    struct region_name self;
    uint64_t origin, version;
    /* if this region was removed, the last table that listed it */
    struct region_owned_table former;
    uint8_t
        renewing;   /* enum writer_retirement_reason: why this region needs a new writer id, or 0 */
    bool reissuing; /* true while this region resends discarded writes under its new writer id */
    uint8_t drained; /* enum region_drain */
    /* True if this region had authentication enabled when it last applied a command on the region
     * table. It is sent to the other regions in gossip. */
    bool auth;
    uint64_t proof; /* fingerprint of the seal key */
    /* Bit (id - 1) is set if another region of the replication group `id` has authentication
     * enabled. */
    uint32_t auth_groups;
    /* True if the cluster version supports recovery from repeated restores
     * (region_features.repeated_restores). Not saved in checkpoints. */
    bool restore_rules;
    /* The progress of a clock correction (restamp.c): the new and the original timestamp of the
     * last corrected write. Initially, `restamp_hlc` is the highest timestamp that needs no
     * correction. */
    uint64_t restamp_hlc, restamp_replaced_hlc;

    uint64_t proposer;  /* writer id of the region that proposed the table `next` */
    uint64_t serial;    /* serial number of the proposal `next` */
    uint64_t seen;      /* the sequence number of the gossip message that proposed `next` */
    uint32_t confirmed; /* if we proposed `next`: bit i is set once region i of that table agrees */
    uint64_t origins[REGIONS_MAX]; /* the writer ids that the confirming regions reported */
    VEC(struct report) reports;
    /* For each retired writer in the proposed region table (next.table.ended), the highest record
     * that any region reports having applied. It will become the writer's last valid record. */
    VEC(struct history_position) lasts;

    uint64_t refused;        /* writer id of the region whose proposal this region refused */
    uint64_t refused_serial; /* serial number of the refused proposal */
    enum err refused_why;
    struct region_name refused_as; /* the name that the refused proposal gave this region */
    struct region_name refuser;    /* the region that refused our last proposal */
    enum err refuser_why;

    VEC(uint32_t) joining; /* replication groups whose data this region has yet to catch up on */
    VEC(struct prefix_home) homes;
    VEC(struct home_generation) turns;
    /* The prefixes' earlier home regions; the current ones are in `homes`. These entries do not own
     * their `prefix` strings, but borrow them from `homes`. */
    VEC(struct prefix_home) superseded;
    /* True if a prefix's earlier home regions are remembered, so that a discarded move can be
     * undone. Copied from region_features.keeps_superseded_home_moves, and not saved in
     * checkpoints. */
    bool keeps_superseded;
};

/* Looks up an error by its text code, because error numbers can differ between releases. */
enum err region_table_parse_error_code(struct span code);

/* Reads the number of items in a list. Returns false if it exceeds `max` or the number of bytes
 * left in `s`, since each item needs at least one byte. */
bool region_decode_item_count(struct span *s, size_t max, size_t *out);

/* Returns the rule whose prefix matches the key, or NULL. */
const struct region_prefix_rule *region_find_prefix_rule_for_key(const struct regions *r,
                                                                 struct span key);
/* Returns the id of the replication group that replicates the key, or 0 if the key is local to this
 * region. Also returns 0 for a CRDT key, such as a counter: each region computes its value from
 * separately replicated entries. */
uint32_t region_get_replication_group_of_key(const struct regions *r, struct span key);
uint8_t region_get_crdt_type_of_key(const struct regions *r, struct span key);
/* Returns the record of which region is the prefix's home, or NULL if there is no such record. */
struct prefix_home *region_find_home_of_prefix(const struct regions *r, struct span prefix);
void region_table_activate(struct regions *r, const struct region_table *t, int64_t now_ms);
void region_table_propose(struct regions *r, const struct region_table *t, struct arena *arena,
                          const struct regions_callbacks *callbacks);
enum err region_table_withdraw_proposal(struct regions *r) MUST_CHECK;
struct prefix_home *region_find_or_add_home_of_prefix(struct regions *r, struct span prefix);

/* ---- switching to a new writer id ---- */

uint64_t region_generate_writer_id(const struct regions *r, int64_t now_ms);
/* True if two writer ids are so close in value that they may belong to the same region. A region's
 * new id is always only slightly greater than its old id. */
bool writer_ids_are_of_same_region(uint64_t a, uint64_t b);
/* Pauses writes to shared keys until this region has a new writer id. `why` is the reason for
 * retiring the old id. */
void region_pause_writes_to_replicated_keys(struct regions *r, enum writer_retirement_reason why,
                                            int64_t now_ms);
/* True if all regions have acknowledged the new writer ID. */
bool region_writer_id_is_acked(const struct regions *r);
/* Switches this region to its new writer id, by activating the region table that all regions have
 * confirmed. `last_record_by_group` gives the old id's last valid record in each replication
 * group. */
void region_activate_new_writer_id(struct regions *r,
                                   const struct writer_final_position *last_record_by_group,
                                   struct arena *arena);
/* A removed region can propose to rejoin. If such a proposal is pending in this region, returns the
 * name of the removed region. Otherwise returns an empty span. */
struct span region_rejoining_name(const struct regions *r);
/* Marks the group as one that this region has to catch up with. */
void region_table_mark_group_for_catch_up(struct regions *r, uint32_t group);

/* True if the proposed region table `next` would make a region responsible for keys that it lacks.
 * Such a table must be refused.
 *
 * Suppose a prefix is moving from replication group A to group B. A region in both A and B is
 * assumed to have the prefix's keys: it answers reads, and may have to finish copying them. So a
 * region without the keys must not become a member of both groups during the move. */
bool region_change_skips_sync(const struct regions *r, const struct region_table *next);
/* True if the change `c` does nothing but add regions to a replication group that some prefix has
 * left. Such a change is unsafe. The regions of a prefix's former group are assumed to have that
 * prefix's keys, but the added regions never received them. */
bool region_change_expands_old_group(const struct region_table *t, const struct region_change *c);

/* ---- home regions of prefixes ---- */

/* When a region starts to share a prefix, it must send the keys that it already has under that
 * prefix. True once that is complete for the prefix of `rule`. */
bool region_is_initial_sync_done(const struct regions *r, const struct region_prefix_rule *rule);
void region_add_home_move_to_history(struct regions *r, struct span prefix,
                                     struct home_generation generation);
/* Undoes the home region changes that the writer `writer_id` made after the given record number. */
void region_undo_home_moves_after_record(struct regions *r, uint32_t group, uint64_t writer_id,
                                         uint64_t record_number);
/* Forgets a prefix's earlier home region moves once its latest move has reached all regions, as
 * shown by the version vector `stable`. Does so for each prefix in the replication group. */
void region_prune_superseded_home_moves(struct regions *r, uint32_t group,
                                        const struct version_vector *stable);
/* For each key prefix that the new region table `t` no longer shares, or shares under a different
 * rule, forgets which region is its home and how that home has moved. */
void region_clear_changed_homes(struct regions *r, const struct region_table *t);
/* True if the home region move encoded in `body` was written under a prefix rule that has since
 * been replaced. */
bool region_home_move_is_outdated(const struct regions *r, struct span body, uint32_t group,
                                  uint64_t hlc);
/* Encodes the home regions of a group's prefixes, or of all prefixes if group is 0. */
void region_encode_home_region_assignments(const struct regions *r, uint32_t group,
                                           struct buf *out);
/* Decodes the output of region_encode_home_region_assignments, and adopts each prefix's home region
 * if it is newer than the one in `r`. If `r` is NULL, only validates the input. */
void region_merge_encoded_homes(struct regions *r, struct decoder *in);
void region_update_prefix_home_if_newer(struct regions *r, struct span prefix,
                                        const struct prefix_home *home);
bool region_prefix_is_in_replication_group(const struct regions *r, const struct prefix_home *home,
                                           uint32_t group);
/* True if the key will be replicated once the proposed region table takes effect. Sets
 * *shared_by_this_region to true if both of these hold:
 * - This region started the sharing of the key's prefix (it is the rule's founder).
 * - The prefix holds plain values rather than CRDTs. */
bool region_proposed_table_replicates_key(const struct regions *r, struct span key,
                                          bool *shared_by_this_region);
/* True if a range that begins within the prefix also ends within it, or exactly at its end. */
bool region_range_ends_within(struct span end, struct span prefix);
