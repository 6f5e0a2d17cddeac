/* region: the data that regions exchange, and the rules by which each region applies it.
 *
 * A region is a cluster with its own log. The headers of this folder use these terms:
 * - group: a set of regions that replicate the same key prefixes.
 * - record: one transaction, in the form that is sent to other regions.
 * - origin: the writer id under which a region numbers its records, without gaps.
 * - stream: the records of one origin in one group.
 * - chain hash: the cumulative hash of a stream up to some record.
 *
 * Every other region applies each record exactly once, in order, and after everything that the
 * writer had seen. Equal version vectors imply equal data. The encodings are permanent: see
 * docs/internals/formats/region.md. Pure and deterministic.
 */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/alloc.h"
#include "base/arena.h"
#include "base/buf.h"
#include "base/err.h"
#include "base/span.h"

/* ---- record ids and version vectors ---- */

/*
 * Identifies a replication record by its writer's id (origin) and sequence number, starting at 1.
 */
struct region_record_id {
    uint64_t origin, number;
};

/* A version vector: the last record number of each writer, sorted by writer id, without zeros. */
struct version_vector {
    struct region_record_id *items;
    size_t n;
    size_t cap; /* 0 if the items belong to an arena */
};

enum { REGION_VECTOR_MAX = 4096 }; /* maximum number of writers in a version vector */

/* Returns the writer's record number, or 0 if the vector lacks the writer. */
uint64_t version_vector_get(const struct version_vector *v, uint64_t writer_id);
/*
 * Sets a writer's record number in the version vector; 0 removes the writer. The vector must have
 * been zeroed or built by this function.
 */
void version_vector_set(struct version_vector *v, struct alloc *alloc, uint64_t writer_id,
                        uint64_t number);
void version_vector_close(struct version_vector *v, struct alloc *alloc);
/* True if version vector a is at least b for every writer. */
bool version_vector_dominates(const struct version_vector *a, const struct version_vector *b);
/*
 * Encodes a version vector as a count, then each writer id and record number. Decoding rejects
 * unsorted ids and zeros.
 */
void version_vector_encode(const struct version_vector *v, struct buf *out);
bool version_vector_decode(struct span *in, struct arena *arena, struct version_vector *out);

/* ---- the hybrid logical clock (HLC) ---- */

/* An HLC is milliseconds since 1970, shifted left by 16 bits, plus a counter. It is used only to
 * order concurrent writes of two regions. */
enum { REGION_HLC_BITS = 16 };

static inline uint64_t region_hlc(int64_t ms)
{
    return ms > 0 ? (uint64_t)ms << REGION_HLC_BITS : 0;
}

static inline int64_t region_hlc_ms(uint64_t hlc)
{
    return (int64_t)(hlc >> REGION_HLC_BITS);
}

/* ---- records ---- */

enum region_op_kind {
    REGION_OP_PUT = 1,
    REGION_OP_DELETE = 2,
    REGION_OP_USER = 3,
    REGION_OP_ROLE = 4,
    REGION_OP_HAND = 5, /* the home region hands a prefix over and stops writing to it */
    REGION_OP_HOME = 6, /* the writing region becomes the home of a prefix */
    /* announces that the region now writes its replication records under a new id, as after a
     * restore */
    REGION_OP_ORIGIN = 7,
    REGION_OP_KINDS,
    /* One region's contribution to a CRDT value, such as its total in a counter. Its name begins
     * with the CRDT's key. */
    REGION_OP_PART = 16,
};

enum {
    REGION_OPS_MAX = 10000, /* of a write, unless it is a planned change */
    /* The record of a planned change has room for all its operations and their markers. It can be
     * applied only from cluster version 33 on; below, a region catches up by anti-entropy. */
    REGION_CHANGE_OPS_MAX = 1 << 17,
    /* A user can delete this many shared keys per minute without having to confirm a mass
     * deletion. */
    REGION_DELETIONS_FREE = 1000,
    REGION_REQUEST_BYTES = 16,
    /* A replication record becomes one command in the receiving region's Raft log, so it must stay
     * below COMMAND_BYTES_MAX. */
    REGION_RECORD_BYTES_MAX = (30 << 20) - 1024,
    /* Size limit for the operations in one replication record. The rest of REGION_RECORD_BYTES_MAX
     * is reserved for the author's name and the version vectors. */
    REGION_OPS_BYTES_MAX = 29 << 20,
};

/* A key prefix whose home is the region that wrote the replication record. `turn` counts how often
 * the prefix's home region has changed. */
struct region_held {
    struct span prefix;
    uint64_t turn;
};

/* One operation of a record: a transaction's final change to a key or other shared object. */
struct region_op {
    uint8_t kind; /* enum region_op_kind, or a kind from a newer release */
    union {
        struct {
            struct span key;
            uint8_t type; /* the value's type (enum kv_type) */
            int64_t
                number; /* the key's version in the REST API (kv_get_cumulative_version_number) */
            int64_t version; /* the key's version in the etcd API */
            struct span value;
        } put; /* for REGION_OP_PUT; REGION_OP_DELETE uses only the key */
        struct {
            struct span name;
            /* The encoded user, role (both from core/auth) or CRDT part; empty if deleted. */
            struct span all;
        } auth; /* for REGION_OP_USER, REGION_OP_ROLE and REGION_OP_PART */
        struct {
            struct span region; /* the writer's region name */
            uint64_t old;       /* the region's previous writer id */
            /* All regions agree on the replication records of the writer id `old` up to this record
             * number. */
            uint64_t common;
            /* Chain hash of the records written under the writer id `old`, up to record number
             * `common`. */
            uint64_t chain;
            const struct region_held *homes;
            size_t n_homes;
        } origin; /* for REGION_OP_ORIGIN */
        /* The undecoded bytes of an operation that changes a prefix's home region (REGION_OP_HAND,
         * REGION_OP_HOME; see table.h), or of one that this release does not know. */
        struct span body;
    };
};

/* One transaction of one region, in the form that is replicated to the group's other regions. */
struct region_record {
    uint64_t number; /* sequence number, starting at 1 */
    uint64_t epoch;  /* epoch of the writer's region table */
    uint64_t hlc;
    /* Dependencies: the items of the writer's version vector that have changed since its previous
     * record. */
    struct version_vector deps;
    /* True if the writing region was still copying other regions' writes by anti-entropy when it
     * wrote this record. It is then not known exactly which records of other regions the writer had
     * seen. `deps` covers those that it may have seen, and `applied` those that it had certainly
     * seen. */
    bool ahead;
    struct version_vector applied;
    int64_t time_ms; /* wall-clock time shown to users */
    struct span author;
    struct span request; /* the client's 16-byte request id, or empty */
    const struct region_op *ops;
    size_t n_ops;
    uint8_t unknown; /* the first op kind unknown to this release, or 0 */
};

void region_record_encode(const struct region_record *r, struct buf *out);
/* Spans point into `bytes`; arrays are allocated in the arena. Returns ERR_CORRUPT unless
 * region_record_encode would reproduce the input byte for byte. Unknown op kinds are not an
 * error. */
enum err region_record_decode(struct span bytes, struct arena *arena,
                              struct region_record *out) MUST_CHECK;

/*
 * Extends the cumulative hash of a writer's records by one encoded record. Equal hashes imply equal
 * histories. The hash before the first record is 0.
 */
uint64_t region_add_record_to_chain_hash(uint64_t previous_hash, struct span record);

/* ---- the replication state of a state machine ---- */

struct kv;
struct kv_version;
struct regions; /* see table.h */
struct region_state;

/*
 * Returns the last applied record of each writer in the replication group, including this region.
 * The vector is empty if the group is unknown or s is NULL (the machine has no region table).
 */
const struct version_vector *region_applied_version_vector(const struct region_state *s,
                                                           uint32_t group);
/* Returns the version vector of the records whose writes a client may have read. During
 * anti-entropy it can be ahead of the applied vector. */
struct version_vector region_client_visible_version_vector(const struct region_state *s,
                                                           uint32_t group, struct arena *arena);
/* Returns the version vector of the records that every region of the group has. Tombstones from
 * those records can be dropped. */
const struct version_vector *region_get_stable_version_vector(const struct region_state *s,
                                                              uint32_t group);
/* Returns the chain hash of the writer's applied records, or 0 if none is applied. */
uint64_t region_applied_chain_hash(const struct region_state *s, uint32_t group,
                                   uint64_t writer_id);
/* Returns the version vector that the writer `writer_id` had when it wrote the last of its records
 * that this region has applied. */
const struct version_vector *region_writer_last_known_version_vector(const struct region_state *s,
                                                                     uint32_t group,
                                                                     uint64_t writer_id);
uint64_t region_last_hlc(const struct region_state *s);
/* Returns the cluster id most recently carried by a region command, or 0. */
uint64_t region_cluster_id(const struct region_state *s);
/* Returns the number of tombstones that are kept until other regions have them. */
size_t region_count_tombstones(const struct region_state *s);

/* A record that the last command applied, whether written in this region or another. */
struct region_applied_record {
    uint32_t group;
    uint64_t origin; /* the writer's id */
    uint64_t number; /* the record's sequence number */
    uint64_t chain;  /* cumulative hash of the writer's earlier records */
    struct span bytes;
};
/* Returns the replication records that the last command applied, in order. They are valid until the
 * next command. */
const struct region_applied_record *region_last_applied_records(const struct region_state *s,
                                                                size_t *n);

/* The result of applying another region's record. Only REGION_APPLIED changes the state. */
enum region_outcome {
    REGION_APPLIED,
    REGION_KNOWN, /* the record was already applied */
    REGION_GAP,   /* the previous record is missing */
    REGION_DEPS,  /* a record that this one depends on is missing */
    /* the record was written under a version of the region table that this region does not have
     * yet */
    REGION_EPOCH,
    REGION_KIND,  /* the record has an op from a newer release, so replication stops here */
    REGION_CHAIN, /* the hash of the writer's earlier records differs from the local hash */
    REGION_ENDED, /* the writer id is retired, or its region is not in the group */
    REGION_OWN,   /* we wrote this record but no longer have it, so our disk was rolled back */
    REGION_BUSY,  /* this region is running anti-entropy or switching its writer id */
    REGION_OUTCOMES
};

/* Returns the outcome that applying the record would have now, without applying it. */
enum region_outcome region_predict_apply(const struct region_state *s, uint32_t group,
                                         uint64_t writer_id, uint64_t chain_hash,
                                         const struct region_record *r);
/* `dep` names a record that must be applied before a replicated write that depends on it. Returns
 * the number of the record to actually wait for, which is normally dep.number. The exception is a
 * stream that was closed before it reached that number. The result is then the number of that
 * stream's final record. */
uint64_t region_dependency_sequence(const struct region_state *s, uint32_t group,
                                    struct region_record_id dep);
/* Returns how many transactions in the version vector `v` are lost for good. When a region is
 * removed or restored, the region table records the last transaction that was accepted from it. Any
 * later transaction of that region is lost, because it will never be applied. */
uint64_t region_count_lost_records(const struct region_state *s, uint32_t group,
                                   const struct version_vector *v);

/* A record's timestamp may be at most REGION_AHEAD_MS ahead of the local clock. A record that is
 * further ahead must wait before it enters the log. region_ms_to_wait_for_future_timestamp returns
 * the time to wait, or 0. */
enum { REGION_AHEAD_MS = 2000 };
int64_t region_ms_to_wait_for_future_timestamp(const struct region_state *s, uint64_t hlc,
                                               int64_t wall_ms);

/* Returns how often this region's position in a replication stream has jumped, instead of advancing
 * by one record. It jumps when anti-entropy ends, or when diverged records are discarded. Code that
 * sends or receives records must then restart from region_applied_version_vector and
 * region_applied_chain_hash. */
uint64_t region_count_replication_position_jumps(const struct region_state *s);
/* True while this region is catching up with the other regions of the replication group. The stored
 * keys may then not match the list of applied replication records (the version vector). */
bool region_is_catching_up(const struct region_state *s, uint32_t group);
/* True if the key's prefix is newly shared with this region, which has not yet received all of its
 * existing keys. */
bool region_key_awaits_initial_sync(const struct region_state *s, struct span key);
/* Checks whether this region has a complete copy of the configs. Returns:
 * - ERR_OK if it has;
 * - ERR_REGION_ABSENT if it was removed from the federation, which makes it delete its copy;
 * - ERR_REGION_JOINING if it is new and has not received all configs yet. */
enum err region_check_configs_complete(const struct region_state *s) MUST_CHECK;
/* Returns the highest revision that may be compacted now, or INT64_MAX for no limit. An unfinished
 * anti-entropy run holds compaction back: if its source region is lost, the copied keys must revert
 * to their previous versions.
 *
 * Members may compute different limits, so check it when proposing a compaction, not when applying
 * one. */
int64_t region_max_compactable_revision(const struct region_state *s);
/* Returns the users whose logins the last command invalidated, because another region deleted them
 * or changed their password. */
const struct span *region_get_users_to_log_out(const struct region_state *s, size_t *n);

struct region_stats { /* counted since this state was opened or loaded */
    uint64_t conflicts, repaired;
};
struct region_stats region_get_stats(const struct region_state *s);

/* The request ids of writes are remembered for REGION_REQUEST_MS, up to REGION_REQUESTS_MAX of
 * them. region_find_revision_by_request_id returns the local revision of the write with the given
 * id, or 0 if the id is unknown. */
enum { REGION_REQUEST_MS = 600000, REGION_REQUESTS_MAX = 100000 };
int64_t region_find_revision_by_request_id(const struct region_state *s, const uint8_t *request_id);

/* ---- entries ---- */

/* The replication metadata of a key's current value or tombstone. Of two competing writes, the one
 * that was made after more moves of the home region wins. Ties are broken by timestamp (hlc), then
 * by writer id, and then by record number. */
struct region_key_metadata {
    uint64_t hlc;    /* the write's hybrid logical clock timestamp */
    uint64_t origin; /* the writer's id */
    uint64_t number; /* the record's sequence number; 0 if the key has no replicated value */
    bool tombstone;
    const struct kv_version *version; /* NULL for a tombstone or no entry */
};
struct region_key_metadata region_get_key_replication_metadata(const struct region_state *s,
                                                               struct span key);

/* Returns the id of the writer that made a version or deletion, or 0 if it is not replicated. That
 * of a deletion is also 0 once its tombstone is replaced or dropped. */
uint64_t region_get_writer_of_version(const struct region_state *s, const struct kv_version *v);

/* The namespace of an entry's name. Stored: append, never renumber. */
enum region_space { REGION_KEY, REGION_USER, REGION_ROLE, REGION_PART, REGION_SPACES };
struct span
crdt_get_key_from_part_name(struct span name); /* Returns the key that a CRDT part belongs to. */
size_t crdt_count_parts_of_key(const struct region_state *s, struct span key);

/* ---- conflicts: local keys below confman/conflict/, oldest first ---- */

/* The winning or losing write of a conflict. If the key had no entry when the write lost, the
 * winner's hlc, origin and number are 0. */
struct region_writer {
    uint64_t hlc;    /* hybrid logical clock timestamp */
    uint64_t origin; /* the writer's id */
    uint64_t number; /* the record's sequence number */
    int64_t time_ms;
    struct span region, author;
    bool deleted; /* the write was a deletion */
};
struct region_conflict {
    struct span key;
    uint8_t space; /* enum region_space; users and roles have no value */
    uint32_t group;
    struct span why; /* "concurrent", "moved", "expelled", "repair", "revoked" */
    struct region_writer lost, won;
    uint8_t type;      /* the losing value's type (enum kv_type) */
    struct span value; /* the losing value */
    /* For a secret: when the conflict was recorded, or 0 before cluster version 21. */
    int64_t recorded_ms;
    /* True if the conflict is about a secret that another region had already removed when the
     * conflict was recorded. This is the saved result of region_conflict_is_for_deleted_secret. */
    bool after_removal;
    bool merged; /* a user or role of which nothing was lost; see revocation_merges_auth_loser */
    /* For a counter: the running total of the writer whose additions were lost. `serial` counts
     * that writer's additions, and is 0 if the conflict only has an operation to repeat. */
    struct region_total {
        uint64_t writer, serial;
        int64_t amount;
    } total;
};
/* Decodes the value of a conflict key. Spans point into it or the arena. May return ERR_CORRUPT. */
enum err region_conflict_decode(struct span bytes, struct arena *arena,
                                struct region_conflict *out) MUST_CHECK;

/* True if the losing write holds nothing of a user's, so that it is discarded and never restored.
 * It is then one of the server's own records (keys_is_internal), or the re-encryption of a secret
 * whose versions and settings are all in `kv`. */
bool region_conflict_is_internal(const struct kv *kv, const struct region_conflict *c,
                                 struct arena *arena);

/* True if the counter `key` already includes this total of its writer, or a later one. */
bool region_counter_has_total(const struct region_state *s, struct span key,
                              struct region_total total, struct arena *arena);

/* Returns the value to write when the losing write of conflict `c` is restored. That is the lost
 * value, except that secret versions which have been destroyed since then stay destroyed.
 * `revision` is the revision at which this region stored the conflict, or INT64_MAX. `s` may be
 * NULL. */
struct span region_conflict_restore_value(const struct region_state *s,
                                          const struct region_conflict *c, int64_t revision,
                                          struct arena *arena);

/* True if the conflict `c` is about a secret that another region had already removed when `c` was
 * recorded. That happens if the removal reaches this region late.
 *
 * The result depends on the secret's tombstone, which compaction will drop. The caller should
 * therefore save the result in c->after_removal. */
bool region_conflict_is_for_deleted_secret(const struct region_state *s,
                                           const struct region_conflict *c, int64_t revision);

/* True if restoring the conflict could bring back a credential, permission, secret or transit key
 * that was revoked or destroyed. */
bool region_restore_may_unrevoke(const struct region_conflict *c);
/* Returns the setting min_available_version of a stored transit key, or 0 if it has none. */
int64_t region_parse_transit_key_min_version(struct span value, struct arena *arena);

/* True for the key of a revoked token or mesh certificate (denylist.c). */
bool region_is_denylist_key(struct span key);
/* True if `losing_value`, a revocation of a token or certificate that lost a conflict, is stricter
 * than the key's `current` value (denylist.c). Any revocation is stricter than an empty value, and
 * an immediate one is stricter than a scheduled one. An expired `losing_value` is never
 * stricter. */
bool denylist_is_stricter(struct span losing_value, struct span current, int64_t now_ms);

/* True for the key of a revocation marker: an internal tombstone that replicates a revocation
 * (revocation.c). Users never write such keys. */
bool region_is_revocation_marker(struct span key);

/* ---- where a request may write: machine_check_region_allows ---- */

/* True if the key is below a prefix that another region has proposed to share. */
bool region_peer_proposed_key(const struct region_state *s, struct span key);

struct region_verdict {
    /* ERR_OK if this region may execute the request. ERR_REGION_ELSEWHERE if one other region is
     * the home of all its keys, so that the request can be forwarded there. Other errors:
     * ERR_REGION_MIXED, _MOVING, _ABSENT, _JOINING, _DRAINED, _LEASE, _MANY, _RECORD_SIZE. */
    enum err err;
    uint32_t group;         /* the group written to; 0 if all keys are local */
    struct span key;        /* the request's first key that is shared between regions */
    struct span home;       /* the home region of `key`; empty if every region can write the key */
    struct span other_key;  /* for ERR_REGION_MIXED: a key that cannot be written with `key` */
    struct span other_home; /* the home region of `other_key` */
    /* Upper bound on the number of shared keys that the write deletes; see `by_server`. */
    size_t deletions;
    /* Upper bound on the number of operations in the write's replication record. Puts to CRDT keys
     * are not counted. */
    size_t ops;
    /* upper bound on the encoded size of the operations in the write's replication record */
    size_t bytes;
    bool typed;      /* true if the request writes a CRDT key */
    bool needs_home; /* true if it writes a key that only the prefix's home may write */
    /* An input to the check: true if the server itself built the write. The deleted keys that are
     * counted in `deletions` then exclude AppRole secret IDs and the records of revoked tokens.
     * Otherwise the limit on mass deletion could block a login or a logout. */
    bool by_server;
    bool is_change; /* An input too: true if the write is a planned change (request_basis). */
};

static inline size_t region_ops_max(bool is_change)
{
    return is_change ? REGION_CHANGE_OPS_MAX : REGION_OPS_MAX;
}
