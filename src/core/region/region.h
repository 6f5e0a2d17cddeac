/* region: what confman regions tell each other, and how each of them judges it.
 *
 * A region is one cluster with a log of its own. What it writes to the keys of a group becomes a
 * stream of records, numbered without gaps under the region's origin. Every other region applies
 * each record once, in order, and after all that its writer had seen. Equal vectors mean equal
 * data.
 *
 * The bytes are for ever: docs/formats/region.md. Pure and deterministic. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/alloc.h"
#include "base/arena.h"
#include "base/buf.h"
#include "base/err.h"
#include "base/span.h"

/* ---- dots and vectors ---- */

/* A record's place: the number in its origin's stream, from 1. */
struct region_dot {
    uint64_t origin, number;
};

/* For each origin of a group the last number that counts; without those at 0. By origin. */
struct region_vector {
    struct region_dot *items;
    size_t n, cap; /* cap 0: the items are an arena's */
};

enum { REGION_VECTOR_MAX = 4096 }; /* origins in one */

uint64_t region_vector_at(const struct region_vector *v, uint64_t origin); /* 0: not there */
/* Number 0 takes it out. For vectors that were zeroed or made by this function. */
void region_vector_set(struct region_vector *v, struct alloc *alloc, uint64_t origin,
                       uint64_t number);
void region_vector_close(struct region_vector *v, struct alloc *alloc);
/* Whether a has come as far as b everywhere. */
bool region_vector_covers(const struct region_vector *a, const struct region_vector *b);
/* A count, then origin and number of each. Refused are origins out of order and numbers of 0. */
void region_vector_encode(const struct region_vector *v, struct buf *out);
bool region_vector_decode(struct span *in, struct arena *arena, struct region_vector *out);

/* ---- the hybrid clock ---- */

/* Milliseconds since 1970, shifted by 16 bits, and a counter below: orders what was written at the
 * same time in two regions, and nothing else. */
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
    REGION_OP_HAND = 5,   /* the home gives a prefix away, and writes there no more */
    REGION_OP_HOME = 6,   /* the writer is the home of a prefix from here on */
    REGION_OP_ORIGIN = 7, /* the writer goes on under this origin instead of another one */
    REGION_OP_KINDS,
    REGION_OP_PART = 16, /* of a typed value; its name begins with the key */
};

enum {
    REGION_OPS_MAX = 10000,
    REGION_REQUEST_BYTES = 16,
    /* A record is one command in the receiver's log, so it must stay below COMMAND_BYTES_MAX. */
    REGION_RECORD_BYTES_MAX = (30 << 20) - 1024,
    /* The limit for its operations. The rest is left for the author and the vectors. */
    REGION_OPS_BYTES_MAX = 29 << 20,
};

struct region_held { /* a prefix whose home the writer is, and how often that had moved */
    struct span prefix;
    uint64_t turn;
};

/* What a transaction made of one key, or of something else that regions share. */
struct region_op {
    uint8_t kind; /* enum region_op_kind, or one that only newer releases know */
    union {
        struct {
            struct span key;
            uint8_t type;            /* enum kv_type */
            int64_t number, version; /* as REST counts versions (kv_number), and as etcd does */
            struct span value;
        } put; /* PUT; DELETE has the key alone */
        struct {
            struct span name;
            struct span all; /* as core/auth writes it; nothing: it is gone */
        } auth;              /* USER, ROLE, PART */
        struct {
            struct span region;          /* the writer's name */
            uint64_t old, common, chain; /* chain: after the common record */
            const struct region_held *homes;
            size_t n_homes;
        } origin;         /* ORIGIN */
        struct span body; /* HAND, HOME: as table.h has it; of an unknown kind */
    };
};

/* One transaction of one region, as all regions of the group get it. */
struct region_record {
    uint64_t number; /* from 1 */
    uint64_t epoch;  /* of the region table that the writer had */
    uint64_t hlc;
    struct region_vector deps; /* what the writer has seen since its record before */
    /* Written during a comparison: deps name all that its writer may have read, and this is what
     * it had certainly seen. */
    bool ahead;
    struct region_vector applied;
    int64_t time_ms; /* as people see it */
    struct span author;
    struct span request; /* the client's id of it, 16 bytes, or nothing */
    const struct region_op *ops;
    size_t n_ops;
    uint8_t unknown; /* the first kind that this release does not know; 0: none */
};

void region_record_encode(const struct region_record *r, struct buf *out);
/* Spans point into the bytes, arrays stand in the arena. Only what region_record_encode would write
 * again byte for byte is taken, else ERR_CORRUPT; unknown kinds are no error. */
enum err region_record_decode(struct span bytes, struct arena *arena,
                              struct region_record *out) MUST_CHECK;

/* What stands for a stream up to a record, which has these bytes: equal chains, equal streams. The
 * chain before the first record is 0. */
uint64_t region_chain(uint64_t before, struct span record);

/* ---- the state of a machine whose region shares keys ---- */

struct kv_version;
struct regions; /* table.h */
struct region_state;

/* What is applied of each origin of the group, this region's own among them. NULL as state: the
 * machine has no table; then this is empty, as for a group that is not known. */
const struct region_vector *region_applied(const struct region_state *s, uint32_t group);
/* What every region of the group has: deletions up to there are forgotten. */
const struct region_vector *region_stable(const struct region_state *s, uint32_t group);
/* The chain hash of the last record that is applied of an origin; 0: none is. */
uint64_t region_chain_at(const struct region_state *s, uint32_t group, uint64_t origin);
/* What the writer of that record had seen, without its own records. */
const struct region_vector *region_seen(const struct region_state *s, uint32_t group,
                                        uint64_t origin);
uint64_t region_last_hlc(const struct region_state *s);
size_t region_tombstones(const struct region_state *s); /* that are kept in memory */

/* A record that the last command applied, written here or elsewhere. */
struct region_written {
    uint32_t group;
    uint64_t origin, number, chain; /* chain: before it */
    struct span bytes;
};
/* All of them, in order; valid until the next command. */
const struct region_written *region_records(const struct region_state *s, size_t *n);

/* What became of a record that came from elsewhere. Only APPLIED changes anything. */
enum region_outcome {
    REGION_APPLIED,
    REGION_KNOWN, /* it was applied before */
    REGION_GAP,   /* the one before it is missing */
    REGION_DEPS,  /* something that its writer had seen is missing */
    REGION_EPOCH, /* its writer had a newer table */
    REGION_KIND,  /* a newer release wrote it: this one cannot go on with that stream */
    REGION_CHAIN, /* it follows on another record than the one that is applied here */
    REGION_ENDED, /* its origin writes no more, or is none of the group's */
    REGION_OWN,   /* it is of this region, which does not have it: its disk was set back */
    REGION_BUSY,  /* this region is comparing itself or taking a new origin */
    REGION_OUTCOMES
};

/* What applying the record would answer now. */
enum region_outcome region_judge(const struct region_state *s, uint32_t group, uint64_t origin,
                                 uint64_t chain, const struct region_record *r);
/* A dependency as it counts: numbers beyond the end of an origin count as its end. */
uint64_t region_needed(const struct region_state *s, uint32_t group, struct region_dot dep);
/* How many records that the vector names are lost for good. */
uint64_t region_lost(const struct region_state *s, uint32_t group, const struct region_vector *v);

/* How long a record with this stamp must stay out of the log; 0: it may go in. */
enum { REGION_AHEAD_MS = 2000 };
int64_t region_hold_ms(const struct region_state *s, uint64_t hlc, int64_t wall_ms);

/* Rises when a vector moves other than by a record: a comparison has ended, or a branch was given
 * up. Outboxes and subscriptions must then be set to region_applied and region_chain_at. */
uint64_t region_jumps(const struct region_state *s);
/* Whether the group's keys differ from what its vector says, because it is catching up. */
bool region_comparing(const struct region_state *s, uint32_t group);
/* The highest revision that a compaction may name now; INT64_MAX: any. Entries that a comparison
 * has brought become void if their source is lost, and their keys then need the values before. For
 * who proposes, not for applying: members may differ in it. */
int64_t region_compaction_limit(const struct region_state *s);
/* Users that the last command deleted or gave another password, on another region's behalf. */
const struct span *region_logged_out(const struct region_state *s, size_t *n);

struct region_counts { /* since this state was opened or loaded */
    uint64_t conflicts, repaired;
};
struct region_counts region_counts(const struct region_state *s);

/* The revision that a write with this request id took here; 0: none is remembered. */
enum { REGION_REQUEST_MS = 600000, REGION_REQUESTS_MAX = 100000 };
int64_t region_request_revision(const struct region_state *s, const uint8_t *id);

/* ---- entries ---- */

/* The entry that a key has: two entries of one key are ordered by turn, hlc, origin, number. */
struct region_entry {
    uint64_t hlc, origin, number; /* number 0: there is none */
    bool tombstone;
    const struct kv_version *version; /* NULL: a tombstone, or none */
};
struct region_entry region_entry(const struct region_state *s, struct span key);
struct region_entry region_entry_of(const struct region_state *s, const struct kv_version *v);

/* What the name of an entry is the name of. Stored: append, never renumber. */
enum region_space { REGION_KEY, REGION_USER, REGION_ROLE, REGION_PART, REGION_SPACES };
struct span region_part_key(struct span name); /* the typed key that a part belongs to */
size_t region_part_count(const struct region_state *s, struct span key);

/* ---- conflicts: local keys below confman/conflict/, oldest first ---- */

struct region_writer {
    uint64_t hlc, origin, number; /* all 0 for a winner: the key has no entry */
    int64_t time_ms;
    struct span region, author;
    bool deleted; /* the write was a deletion */
};
struct region_conflict {
    struct span key;
    uint8_t space; /* enum region_space; users and roles come without a value */
    uint32_t group;
    struct span why; /* "concurrent", "moved", "expelled", "repair" */
    struct region_writer lost, won;
    uint8_t type;      /* enum kv_type */
    struct span value; /* that lost */
};
/* Reads the value of such a key. Spans point into it or into the arena. ERR_CORRUPT. */
enum err region_conflict_decode(struct span bytes, struct arena *arena,
                                struct region_conflict *out) MUST_CHECK;

/* ---- where a request may write: machine_region_verdict ---- */

/* Whether the key lies below a prefix that another region has proposed to share. */
bool region_key_arriving(const struct region_state *s, struct span key);

struct region_verdict {
    /* ERR_REGION_ELSEWHERE: every key has the same other home, so it can be forwarded. Else
     * ERR_REGION_MIXED, _MOVING, _ABSENT, _JOINING, _DRAINED, _LEASE, _MANY, _RECORD_SIZE. */
    enum err err;
    uint32_t group;                    /* that it writes; 0: local keys only */
    struct span key, home;             /* the first shared key; home "": it is replicated */
    struct span other_key, other_home; /* MIXED: a key that does not go with it */
    size_t deletions;                  /* of shared keys, at most */
    size_t ops;   /* of its record, at most; without those of puts to typed keys */
    size_t bytes; /* an upper bound on the encoded size of those operations */
    bool typed;   /* such a key is among them */
};
