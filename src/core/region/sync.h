/* sync: everything regions decide between each other, apart from moving records and tables.
 *
 * Every member has one struct region_sync and feeds it the beats of the other regions. On the
 * leader it also proposes commands: it forgets tombstones, shares keys that are older than their
 * rule, takes a home that was handed over, compares and repairs, takes a new origin, expels silent
 * regions when tombstones are full, rejoins, and deletes the copies of a region that has left.
 *
 * Beats, questions and answers are opaque to the caller and may be lost. Pure. */
#pragma once
#include "core/region/command.h"
#include "core/region/region.h"

/* No callback may call back into this module. */
struct region_io {
    void *context;
    /* Appends to the log, in order. region_sync_applied must follow for each, unless the lead is
     * lost. At most REGION_SYNC_WINDOW commands and one answer's bytes are in flight. */
    void (*propose)(void *context, const struct region_command *c);
    /* Sends a question to the region's member that we are connected to: its region_source_ask. */
    void (*ask)(void *context, struct span region, struct span question);
    /* The chain hash after that record, from the outbox. False: it is not kept. */
    bool (*chain)(void *context, uint32_t group, uint64_t origin, uint64_t number, uint64_t *out);
};

enum {
    REGION_SYNC_WINDOW = 2000,
    REGION_ANSWER_BYTES = 2 << 20, /* an answer ends with the first entry beyond this */
    REGION_PIN_MS = 600000,        /* the longest that a comparison holds compaction back */
};

struct region_settings {
    uint64_t seed;          /* random */
    size_t tombstones_max;  /* 0: never expel */
    int64_t expel_after_ms; /* of silence, once tombstones are full */
    int64_t repair_ms;      /* between repairs; 0: on demand only */
    size_t answer_bytes;    /* 0: REGION_ANSWER_BYTES */
};

/* state: &machine->region. It may hold NULL, and may be replaced by a checkpoint at any time. */
struct region_sync;
struct region_sync *region_sync_open(struct alloc *alloc, struct region_state *const *state,
                                     const struct region_io *io, const struct region_settings *set);
void region_sync_close(struct region_sync *y);
/* True once this member leads and has applied an entry of its term; false when that ends. */
void region_sync_lead(struct region_sync *y, bool leads);
/* Call every 100 ms and after region_sync_applied or _answer. True: call again in the next turn. */
bool region_sync_step(struct region_sync *y, int64_t now_ms, int64_t wall_ms);
void region_sync_applied(struct region_sync *y); /* or refused before the log */
void region_sync_answer(struct region_sync *y, struct span from, struct span answer);

/* ---- beats: sent both ways when a connection opens, and with every heartbeat ---- */

void region_beat(const struct region_state *s, struct span to, struct buf *out);
enum err region_sync_heard(struct region_sync *y, struct span from, struct span beat,
                           int64_t now_ms) MUST_CHECK; /* ERR_CORRUPT */
/* Right after a beat whose delay is known. It told of a state from state_ms or later, and the
 * sender's wall clock is clock_base_ms ahead of now_ms. */
void region_sync_timed(struct region_sync *y, struct span from, int64_t state_ms,
                       int64_t clock_base_ms);
void region_sync_rtt(struct region_sync *y, struct span region, int64_t rtt_ms);
/* The connection that carries our questions to the region has closed. */
void region_sync_lost(struct region_sync *y, struct span region);

/* ---- streams ---- */

/* Whether records of the group may be served to the region, and taken from it, now. */
bool region_sync_serves(const struct region_sync *y, struct span region, uint32_t group);
bool region_sync_takes(const struct region_sync *y, struct span region, uint32_t group);
/* The region cannot continue a stream: its records are gone, or follow on another chain. */
void region_sync_gone(struct region_sync *y, struct span region, uint32_t group);

/* ---- operators ---- */

void region_sync_repair(struct region_sync *y, struct span region); /* "": with every region */
/* Catch up from this region even if it has to catch up itself. */
void region_sync_trust(struct region_sync *y, struct span region);

struct region_sync_status {
    struct span source;            /* of the comparison or repair under way; "": none */
    bool repairing;                /* a repair is under way or waits */
    bool no_source;                /* this region must catch up, and no other one can serve it */
    uint64_t comparisons, repairs; /* completed by this member */
    uint64_t entries;              /* that they brought */
};
struct region_sync_status region_sync_status(const struct region_sync *y);

struct region_peer_status {
    bool forked;        /* it has other records under the same numbers */
    bool clock_ahead;   /* a comparison with it waits for our clock */
    bool auth, drained; /* authentication is on there; it refuses writes */
    bool other_seal;    /* it has proven another seal key */
    uint64_t lost;      /* records that its beats counted, beyond the end of their origin */
};
struct region_peer_status region_sync_peer(const struct region_sync *y, struct span region);

/* ---- answering questions: one for each incoming connection, on any member ---- */

struct region_source;
struct region_source *region_source_open(struct region_sync *y, struct span region);
void region_source_close(struct region_source *x); /* before its sync */
void region_source_ask(struct region_source *x, struct span question, int64_t now_ms);
/* Call after a question and once a second. Appends a whole answer when one is ready. True: call
 * again in the next turn. */
bool region_source_step(struct region_source *x, int64_t now_ms, struct buf *answer);
