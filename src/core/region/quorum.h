/* quorum: the steps of a request with GLOBAL_QUORUM, on any member. Pure.
 *
 * In general a request takes the two rounds of Attiya, Bar-Noy and Dolev's register: this member
 * catches up with a majority of regions, runs the request, and waits until a majority has all that
 * the answer rests on. Two kinds of write skip the first round while a majority is heard:
 *
 * - A write at the home of its keys. Nobody else writes them unless the home has moved, which the
 *   second round shows.
 * - A blind write, whose effect does not depend on the state. It only needs a stamp above those of
 *   all requests that have ended. So its clock must not be behind those of a majority, and every
 *   request ends only when a majority's clocks have passed the stamps that it rests on. The two
 *   majorities share a clock. Where clocks are of no use, a request ends once all regions have
 *   voted, or after REGION_FRESH_MS: by then a blind write has applied it first. */
#pragma once
#include "core/kv/kv.h"
#include "core/region/sync.h"

enum {
    REGION_QUORUM_MS = 5000, /* for each round */
    REGION_FRESH_MS = 1500,  /* the oldest news of a majority on which a write skips a round */
};

/* What a request needs before it runs. Zeroed: it catches up, and rests on the whole group. */
struct region_need {
    enum { REGION_NEEDS_ALL, REGION_NEEDS_KEY, REGION_NEEDS_HOME, REGION_NEEDS_NOTHING } kind;
    struct span key; /* KEY: it reads this key alone */
};
struct region_need region_need_of_op(const struct region_state *s, const struct kv_op *op);

/* A poll asks for a vote once the heads are applied. Without heads, it asks for one once all is
 * applied that the region has committed. */
struct region_poll {
    uint64_t id, epoch;
    uint32_t group;
    struct span heads;
};

struct region_voters {
    void *context;
    /* The connection to the region: another number after each reconnection; 0: there is none. */
    uint64_t (*line)(void *context, struct span region);
    void (*poll)(void *context, struct span region, const struct region_poll *p);
    uint64_t *last_id; /* of polls */
};

struct region_moment {
    int64_t now_ms, wall_ms;
    int64_t leader_wall_ms; /* the clock that stamps writes; 0: it is not known */
};

enum region_quorum_step {
    REGION_QUORUM_WAIT,        /* for votes, records, or the request itself */
    REGION_QUORUM_LINGER,      /* for time to pass: step again within a few milliseconds */
    REGION_QUORUM_RUN,         /* run the request, then call region_quorum_ran; perhaps twice */
    REGION_QUORUM_DONE,        /* give the answer of the last run */
    REGION_QUORUM_UNREACHABLE, /* it has not run */
    REGION_QUORUM_UNKNOWN,     /* it has run, and its answer must not be given */
};

/* request: the 16 bytes of a write's id, or NULL. The key and the id are copied. */
struct region_quorum;
struct region_quorum *region_quorum_open(struct region_sync *y, const struct region_voters *voters,
                                         uint32_t group, struct region_need need,
                                         const uint8_t *request, int64_t now_ms);
void region_quorum_close(struct region_quorum *q); /* before its sync */
enum region_quorum_step region_quorum_step(struct region_quorum *q, struct region_moment at);
/* whole: false while a checkpoint replaces the state. */
void region_quorum_ran(struct region_quorum *q, bool whole, int64_t now_ms);
bool region_quorum_early(const struct region_quorum *q); /* its last run skipped the first round */
void region_quorum_voted(struct region_quorum *q, struct span from, uint64_t id, struct span heads);

/* True: the poll can be answered now, with the heads that were appended to out. */
bool region_quorum_vote(const struct region_sync *y, struct span to, const struct region_poll *p,
                        struct buf *out);
