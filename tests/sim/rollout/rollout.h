/* rollout: what the files of the simulator of rollouts share. */
#pragma once
#include "../world/world.h"
#include "base/check.h"
#include "core/rollout/rollout.h"

enum { MEMBERS = 3, PROGRAMS = 12, KEYS = 3, BAKE_S = 4 };

extern struct arena memory; /* defined in tests/sim/world/http.c */
extern struct host *outside;

/* ---- cable.c: a connection to a member, with one request or a WebSocket ---- */

struct cable {
    int fd;
    bool open, upgraded;
    struct buf in, out;
    void (*message)(struct cable *l, const struct jdoc *m); /* of a WebSocket */
    int status;                                             /* of a request; 0: no answer yet */
    const struct jdoc *answer;
};
/* who: X-Confman-Client, or NULL. */
void cable_open(struct cable *l, const struct host *to, const char *request, const char *who,
                const char *body);
void cable_say(struct cable *l, const char *text);
void cable_close(struct cable *l);
int cable_wait(struct cable *l); /* runs the world until the answer; its status, or 0 */
struct span span_at(const struct jdoc *o, const char *name);
int64_t number_at(const struct jdoc *o, const char *name);

/* ---- programs.c ---- */

enum reaction {
    RUNS_IT,
    REPORTS_ERROR,
    CRASHES,
    CRASHES_IN_ORDER,
    RESTARTS,
    LOOPS,
    POLLS,
    RECYCLES,
    RECYCLES_AND_LOOPS,
    FINISHES
};
struct program {
    struct cable line;
    const char *who;
    int boots;             /* how often its process has been replaced */
    int64_t seen, runs;    /* revisions */
    int64_t heard_us;      /* from its member */
    int64_t down_until_us; /* it restarts */
    int64_t away_until_us;
    int64_t began_us; /* of its connection */
    bool has[KEYS], fails, dead;
    bool ran; /* it has acknowledged the new values */
};
extern struct program programs[PROGRAMS];
void programs_begin(int64_t revision, enum reaction reaction);
void programs_end(void);
void program_acknowledge(struct program *p);
void program_reboot(struct program *p); /* kills its process; a new one connects shortly */
void program_leave(struct program *p);  /* shuts it down for good, in an orderly way */

/* ---- observer.c: what must hold at every revision ---- */

extern struct observed {
    int64_t id, revision;
    enum rollout_phase phase;
    size_t wave;
    unsigned in, ever; /* programs that have the new values, and that ever had: a bit each */
    int steps;         /* that have changed who has them */
    int64_t first_us, ended_us;
    int64_t restarts;    /* as counted in the rollout's state */
    int64_t earliest_us; /* the current wave must not end before this */
    bool vacated;
    const char *why;
} observed;
void observer_begin(int64_t revision);
void observe(void);
void observe_told(const struct program *p, int64_t revision);
void observe_gate(bool good); /* the leader, which is running now, has asked the query */
