/* region: connects this cluster to the other regions of its federation.
 *
 * Every member keeps an outbox of applied records, serves it to other regions, and holds one
 * connection to each of them for heartbeats and forwarded requests. The leader also subscribes to
 * their streams, puts what arrives into the log, and drives changes of the region table,
 * comparisons and recovery. What records and tables mean is decided in core/region.
 *
 * A cluster without a region table only listens for the first call of another region. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/arena.h"
#include "core/region/quorum.h"
#include "core/region/region.h"
#include "core/region/table.h"
#include "link/region/region.h"

struct node;
struct part;

extern const struct part region_part;

/* ---- the other regions, as any member sees them ---- */

enum { REGION_AWAY_MS = 3000 };       /* a region that is silent for longer counts as away */
enum { REGION_NEVER_MS = INT32_MAX }; /* the staleness until this member has once caught up */

/* Since its last heartbeat, or since this member began to call it. 0 for this region. */
int64_t region_silent_ms(const struct node *n, struct span name);
/* This member has applied all that the region had written to the group so long ago. */
int64_t region_staleness_ms(const struct node *n, struct span name, uint32_t group);
int64_t region_round_trip_us(const struct node *n, struct span name); /* -1: not known */
/* True if --region-trust-strict is set and the home of users is silent beyond --region-trust. */
bool region_distrusts(const struct node *n);

/* The damped verdict on a region, this one included. Traffic goes to the first two. */
enum region_health {
    REGION_IS_UP,
    REGION_IS_DEGRADED,
    REGION_IS_RECOVERING,
    REGION_IS_DRAINING,
    REGION_IS_DOWN,
    REGION_HEALTHS
};
struct region_standing {
    enum region_health health;
    const char *reason; /* a constant */
};
struct region_standing region_standing(const struct node *n, struct span name);
const char *region_health_name(enum region_health health);

/* ---- a majority of a group's regions, on any member ---- */

/* Drives core/region/quorum.h. next hears of RUN, DONE, UNREACHABLE and UNKNOWN, never from inside
 * these calls. */
typedef void region_decided(void *context, enum region_quorum_step step);
struct region_rounds;
struct region_rounds *region_rounds_open(struct node *n, uint32_t group, struct region_need need,
                                         const uint8_t *request, region_decided *next,
                                         void *context);
void region_rounds_ran(struct node *n, struct region_rounds *q);
void region_rounds_close(struct node *n, struct region_rounds *q);

/* ---- forwarded requests, on any member ---- */

/* a is NULL on an error. ERR_REGION_UNREACHABLE: nothing was sent. ERR_TIMEOUT: the outcome is
 * unknown. */
typedef void region_answered(void *context, enum err e, const struct feed_answer *a);
struct region_forwarding;
/* Sends a request to a member of that region, to our leader if it is this region's name, or to
 * this member if it is empty. The request is copied and gets its id here. done is called once,
 * never from inside this call. */
struct region_forwarding *region_forward(struct node *n, struct span region,
                                         const struct feed_request *r, int64_t timeout_ms,
                                         region_answered *done, void *context);
void region_forward_cancel(struct node *n, struct region_forwarding *f); /* done is not called */

/* Where an answer goes. A plain value: it may outlive the connection. */
struct region_caller {
    uint64_t connection, id;
};
struct region_hooks {
    /* A request has come from the region `from`. Its spans are valid during the call. */
    void (*request)(struct node *n, struct region_caller caller, struct span from,
                    const struct feed_request *r);
    /* NULL, or called at the end of a turn in which vectors or the table may have changed. */
    void (*advanced)(struct node *n);
};
void region_use(struct node *n, const struct region_hooks *hooks); /* in a part's open */
void region_answer(struct node *n, struct region_caller caller, const struct feed_answer *a);

/* ---- what operators ask for; on the leader ---- */

enum region_task_kind {
    REGION_TASK_CHANGE,       /* change: done when the new table is in force */
    REGION_TASK_DRAIN,        /* this region stops writing: done when the others have it all */
    REGION_TASK_HOME,         /* prefix, region, force: done when that region is the home */
    REGION_TASK_REPAIR,       /* compare with region, or with all if it is empty */
    REGION_TASK_ACCEPT_CLOCK, /* all regions take the records that are held for their time */
    REGION_TASK_RESTAMP,      /* this region writes its held records again, under a new origin */
    REGION_TASK_DRILL,        /* this region is cut off for drill_ms; detail is the report */
    REGION_TASK_REJOIN,       /* this region returns after a drain, removal or split; region */
};

struct region_task {
    enum region_task_kind kind;
    struct region_change change; /* FOUND: the id and, if there are none, the urls are filled in */
    struct span prefix, region;
    bool force;
    int64_t drill_ms;
    int64_t timeout_ms; /* then ERR_REGION_WAITING is answered, and the work goes on */
};

struct region_result {
    enum err err;
    const char *detail; /* a sentence for the operator, or "" */
    uint64_t epoch;
    uint64_t compared, mended; /* REPAIR: comparisons made, entries that differed */
};
typedef void region_finished(void *context, const struct region_result *result);
struct region_running;
/* The task is copied. done is called once, never from inside this call; with ERR_NO_LEADER on a
 * member that does not lead. FOUND works on any member. A planned HOME is asked of the present
 * home, a forced one of the new home. */
struct region_running *region_run(struct node *n, const struct region_task *task,
                                  region_finished *done, void *context);
void region_run_cancel(struct node *n, struct region_running *r); /* done is not called */

/* ---- status: any member answers; only the leader knows why a stream waits ---- */

struct region_alarm {
    const char *kind;   /* a name of alarm.def */
    struct span region; /* that it is about */
    const char *text;   /* what is wrong and what to do */
    int64_t since_ms;   /* wall clock */
};

struct region_overview {
    struct span name;
    bool self, connected;
    struct region_standing standing;
    const char *state; /* up, away, joining, recovering, draining, expelled, proposed */
    const char *error; /* why the last connection failed, or "" */
    int64_t silent_ms, round_trip_us, clock_offset_ms;
    uint64_t epoch;
    uint64_t behind;      /* its records that are not applied here */
    uint64_t unconfirmed; /* our records that it has not confirmed */
    int64_t lag_ms;       /* 0 when nothing is behind and it is heard; else the staleness */
    int64_t compared_ms;  /* wall clock of the last finished comparison; 0: none */
};

struct region_status {
    const struct region_overview *regions; /* of the table in force, then proposed ones */
    const struct region_alarm *alarms;
    size_t n_regions, n_alarms;
    uint64_t outbox_bytes, tombstones;
};
void region_status(struct node *n, struct arena *arena, struct region_status *out);

/* ---- what-if-lost, on any member ---- */

struct region_exposed { /* one op of a record that only this region has */
    uint8_t kind;       /* enum region_op_kind: PUT, DELETE, USER or ROLE */
    struct span key, author;
    int64_t time_ms, version;
    uint32_t group;
    uint64_t origin, number;
};

struct region_exposure {
    enum err err;                        /* ERR_REGION_NONE, ERR_REGION_UNKNOWN */
    uint64_t records;                    /* transactions that no other region is known to have */
    int64_t age_ms;                      /* of another region's count: since its last heartbeat */
    const struct region_exposed *writes; /* oldest first; only the region itself names them */
    size_t n_writes;
    bool complete; /* writes lists all of them */
};
typedef void region_told(void *context, const struct region_exposure *x);
struct region_inquiry;
/* done is called once, never from inside this call: the outbox may have to be read from disk. */
struct region_inquiry *region_what_if_lost(struct node *n, struct span region, size_t writes_max,
                                           region_told *done, void *context);
void region_inquiry_cancel(struct node *n, struct region_inquiry *q); /* done is not called */
