/* balance: to which instance of a service a call goes.
 *
 * A target is an instance; calls count themselves in it, on any thread. A table says which targets
 * there are, with what weight, and never changes: whoever knows that something has changed builds
 * another one. A pick looks at a table and at the loads of two targets, so it takes the same time
 * whether there are 3 or 10,000.
 *
 * Pure: time, randomness and memory come in as arguments. The rules are Envoy's (outlier
 * detection, priority levels by health, power of two choices, ring hash with bounded loads). */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/alloc.h"
#include "base/span.h"

enum balance_way { BALANCE_LEAST, BALANCE_ROUND, BALANCE_FASTEST, BALANCE_HASH, BALANCE_WAYS };

enum {
    BALANCE_LINE = 64, /* bytes of a cache line: what is written by many has its own */
    BALANCE_WEIGHT_MAX = 65535,
    BALANCE_EJECT_FAILURES = 5, /* in a row, and a target is out */
    BALANCE_EJECT_MS = 30000,   /* times how often it was */
    BALANCE_EJECT_MAX_MS = 300000,
    BALANCE_FORGET_MS = 10000,  /* in for so long: it was out once less */
    BALANCE_DECAY_MS = 10000,   /* over which a mean time forgets */
    BALANCE_AGAIN_MIN = 3, /* second tries that may be under way, whatever the budget */
};

struct balance_target {
    /* Calls write these. */
    _Atomic int32_t calls;     /* under way */
    _Atomic uint32_t failures; /* in a row; enough of them wait for balance_eject */
    _Atomic uint32_t mean_us;  /* of an answer; 0: not known */
    _Atomic uint32_t heard_ms; /* when it answered last; wraps */
    /* Whoever builds tables writes these. */
    uint64_t name;      /* a hash of what tells it from others, the same everywhere */
    uint32_t weight;    /* 1 to BALANCE_WEIGHT_MAX */
    uint32_t ejections; /* how often it was out lately */
    bool home;          /* of the caller's own zone */
    bool out;           /* ejected, until: */
    int64_t turn_ms;    /* out: until then; in: since then */
};

struct balance_ejection {
    uint32_t failures; /* in a row */
    uint32_t ms;       /* times how often it was out lately */
    uint32_t percent;  /* of the targets may be out; below 100 */
};

/* Takes targets out that have failed, and back in when their time has come.
 * True: somebody went or came, so a new table is due. *next_ms: when to look again. */
bool balance_eject(struct balance_target *const *targets, size_t n,
                   const struct balance_ejection *rules, int64_t now_ms, int64_t *next_ms);

/* Mean times of targets that were not called lately fall, so that they are tried again. */
void balance_forget(struct balance_target *const *targets, size_t n, int64_t now_ms);

struct balance_table;

/* home_known: how many instances the caller's zone has, whether they can be called or not. Home
 * gets min(100%, 1.4 times its healthy share) of the calls, the others the rest; with none at home
 * that are known (0) all are alike. Targets are not owned, and live longer. */
struct balance_table *balance_build(struct balance_target *const *targets, size_t n,
                                    size_t home_known, enum balance_way way, struct alloc *alloc);
/* A table that first picks one of several others by their shares. It takes them over. Those that
 * have no target are left out; NULL: none has. */
struct balance_table *balance_split(struct balance_table *const *parts, const uint32_t *shares,
                                    size_t n, struct alloc *alloc);
void balance_close(struct balance_table *t);

struct balance_draw {
    uint64_t random;
    uint64_t hash;                      /* of BALANCE_HASH */
    uint32_t turn;                      /* of BALANCE_ROUND: one more each time */
    int32_t calls;                      /* of BALANCE_HASH: under way to all, about */
    const struct balance_target *avoid; /* when there is another one; or NULL */
};
/* NULL: the table has none. */
struct balance_target *balance_pick(const struct balance_table *t, const struct balance_draw *d);

/* An answer took so long; now_ms: any clock that goes on. slow: it counts only if it was slower
 * than usual, for who fails at once is not fast. */
void balance_heard(struct balance_target *t, int64_t us, uint32_t now_ms, bool slow);
