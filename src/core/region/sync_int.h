/* sync_int: what the files behind sync.h share. Nothing here is replicated. */
#pragma once
#include "base/prng.h"
#include "core/region/state_int.h"
#include "core/region/sync.h"

enum {
    SYNC_RETRY_MS = 1000,   /* between two tries of a duty, and between two STABLE commands */
    SYNC_SILENT_MS = 5000,  /* a region that is silent for longer is not asked */
    SYNC_ANSWER_MS = 30000, /* for the answer to one question */
    SYNC_OPEN_MS = 3000, /* the same for a first one, which is short and may have found no line */
    SYNC_RETURN_S = 60,  /* for which a region that asks to return may hold the table */
    BUCKET_KEYS = 16,
    BUCKET_BITS_MAX = 18,
    HASHES_MAX = 1 << 26, /* that a source keeps of one comparison */
};

/* On the wire: append, never renumber. A message is its kind, the id of its exchange, its serial
 * number in it, and a body. An answer repeats the question's id and number. */
enum message_kind {
    MESSAGE_CHAIN = 1,
    MESSAGE_OPEN,
    MESSAGE_DIGESTS,
    MESSAGE_HASHES,
    MESSAGE_ENTRIES,
    MESSAGE_LACKS,
    MESSAGE_CLOSE, /* has no answer */
    MESSAGE_REFUSED,
    MESSAGE_FORKED,
    MESSAGE_KINDS
};

/* What a region's last beat said of one group. */
struct peer_group {
    bool told, source, comparing;
    struct heads heads;
    bool forked;        /* in any origin */
    bool forked_own;    /* in ours */
    bool gone, repair;  /* to be compared; to be repaired from */
    struct buf waiting; /* heads that count once this region has applied as much */
    struct region_vector counted;
    uint64_t counted_epoch;
    struct region_vector wrote; /* the most that it has told of its own origins */
    int64_t covered_ms;         /* all that it had then is applied here; 0: not known */
};

struct peer {
    struct region_name name;
    struct arena arena; /* of the last beat */
    bool auth, drained, trusted, clock_ahead;
    uint64_t origin, proof;
    int64_t heard_ms, rtt_ms, ask_from_ms;
    bool timed; /* these two are known of its last beat: region_sync_timed */
    int64_t state_ms, clock_base_ms;
    struct peer_group groups[REGION_GROUPS_MAX + 1];
};

/* One question at a time, to one region. */
struct exchange {
    struct peer *peer;
    uint64_t id, serial;
    bool waits;
    uint8_t asked, answered; /* kinds; answered 0: no answer is at hand */
    int64_t asked_ms;
    struct buf question, answer;
    struct take in; /* what is left of the answer */
};

/* The search for the last record that two branches of this region's origin have in common. */
struct bisection {
    uint64_t version; /* of the table; 0: none is under way */
    uint32_t group;
    bool begun;
    uint64_t low, high;
    struct ending endings[REGION_GROUPS_MAX + 1];
};

struct region_sync {
    struct alloc *alloc;
    struct region_state *const *state;
    struct region_io io;
    struct region_settings set;
    struct prng random;
    VEC(struct peer *) peers;
    bool leads;
    size_t pending; /* commands */
    int64_t now_ms, wall_ms, duty_ms, stable_ms, repair_ms;
    int64_t returning_s;                     /* for how long a region has been asking to return */
    int64_t needy_ms[REGION_GROUPS_MAX + 1]; /* since when the group has lacked something; 0 */
    struct buf bytes;                        /* of the command that is being made */
    struct exchange exchange;
    struct bisection bisection;
    struct comparison *comparison;
    struct region_pin *reissuing;
    size_t reissued;        /* in this pass */
    uint32_t reissue_group; /* the groups below it are done */
    uint64_t reissue_version;
    struct region_sync_status status;
};

/* ---- sync.c ---- */

void sync_propose(struct region_sync *y, struct region_command c);
struct buf *sync_bytes(struct region_sync *y); /* emptied */
void sync_change(struct region_sync *y, struct region_change c);
void sync_exchange(struct region_sync *y, struct peer *p);
struct buf *sync_question(struct region_sync *y, enum message_kind kind);
void sync_send(struct region_sync *y);
void sync_message_head(struct buf *out, uint8_t kind, uint64_t id, uint64_t serial);

/* ---- beat.c ---- */

struct peer *sync_peer_find(const struct region_sync *y, struct span name);
void sync_peers_follow_table(struct region_sync *y);
void sync_peers_close(struct region_sync *y);
/* Whether it was heard lately, in this region's epoch, and shares the group. */
bool sync_peer_current(const struct region_sync *y, const struct peer *p, uint32_t group);
/* Whether it can vote, and all that it had at since_ms is applied here. */
bool sync_peer_fresh(const struct region_sync *y, const struct peer *p, uint32_t group,
                     int64_t since_ms);
bool sync_chain(const struct region_sync *y, uint32_t group, uint64_t origin, uint64_t number,
                uint64_t *out);
/* False also where the chain is not known. */
bool sync_differs(const struct region_sync *y, uint32_t group, uint64_t origin, struct tail tail);
uint64_t sync_fork(const struct region_sync *y, uint32_t group, const struct heads *h); /* origin */
bool sync_is_source(const struct region_state *s, uint32_t group);
void sync_stable_step(struct region_sync *y, uint32_t group);

/* ---- the leader's work. True: there is more to do at once ---- */

bool renew_detect(struct region_sync *y); /* true: it has proposed something */
bool renew_step(struct region_sync *y);
bool reissue_step(struct region_sync *y);
void reissue_stop(struct region_sync *y);
void catch_up_step(struct region_sync *y);

/* ---- compare.c ---- */

void compare_open(struct region_sync *y, struct peer *p, uint32_t group, bool repair);
bool compare_step(struct region_sync *y);
void compare_close(struct region_sync *y);
uint32_t compare_repairs(const struct region_sync *y); /* the group; 0: no repair is under way */
/* The top bits depend on the key alone, and choose its bucket. */
uint64_t compare_hash(uint64_t id, const struct entry *e);

static inline size_t compare_bucket(uint64_t hash, unsigned bits)
{
    return bits ? (size_t)(hash >> (64 - bits)) : 0;
}

/* Only these are hashed: tombstones are always sent. */
static inline bool compare_hashed(const struct entry *e)
{
    return e->there == THERE_VALUE && !e->fate;
}
