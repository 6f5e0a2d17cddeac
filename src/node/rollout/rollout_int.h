/* rollout_int: what the files of this room share. */
#pragma once
#include "api/rest/rollout.h"
#include "base/check.h"
#include "core/region/table.h"
#include "node/config/config.h"
#include "node/host/host.h"
#include "node/params/slog.h"
#include "node/replica/replica.h"
#include "node/rollout/rollout.h"
#include "node/serve/serve.h"

enum {
    CENSUS_PAGE = 1000,      /* clients that a member looks at in one turn */
    CENSUS_WAIT_MS = 2000,   /* for the next page of any member */
    ROLLOUT_CALLS_MAX = 100, /* that count clients or try gates, on one member at a time */
    GATE_WORKERS = 4,
    GATE_TIMEOUT_MS = 5000,
    GATE_BYTES_MAX = 64 << 10,
};

struct rollouts {
    struct census *censuses;
    uint64_t census_id;
    struct driver *drivers;
    struct gate_pool *pool; /* NULL: no gate was asked yet */
    size_t calls;
    bool ended;
};

/* ---- clients.c ---- */

/* Appends the clients of this member that a plan concerns, a page of them behind the cursor, and
 * moves the cursor; it is empty at the beginning and at the end. id: 0, it has not started. */
void rollout_clients_page(struct node *n, int64_t id, struct span plan, struct buf *cursor,
                          struct buf *out);

/* ---- census.c ---- */

/* Asks all members. done is called once, in a later turn, unless the census is closed before. */
struct census *census_open(struct node *n, int64_t id, struct span plan,
                           void (*done)(void *context), void *context);
void census_close(struct census **c); /* *c may be NULL, and is afterwards */
const struct rollout_census *census_clients(const struct census *c);
struct span census_report(const struct census *c); /* of the leader; empty: it has not told */
bool census_frame(struct node *n, uint64_t from, const struct peer_frame *f);

/* ---- gate.c ---- */

/* One question to Prometheus or a hook. The owner fills in heard and context. */
struct gate_ask {
    void (*heard)(struct gate_ask *a, struct rollout_answer answer);
    void *context;
    int64_t asked_ms;
    struct gate_job *job; /* NULL: nothing is under way */
};
bool gate_params_check(struct node *n); /* false: it is logged what is wrong */
/* ROLLOUT_PENDING: heard is called later. trial: the rollout has not started. */
struct rollout_answer gate_ask(struct node *n, struct gate_ask *a, const struct rollout *r,
                               size_t gate, const struct rollout_census *clients, bool trial);
void gate_forget(struct gate_ask *a);
void gate_pool_close(struct node *n);

/* ---- driver.c ---- */

void drivers_sync(struct node *n); /* one for each rollout while this member leads, else none */
void drivers_close(struct node *n);
struct span drivers_report(struct node *n, int64_t id, struct arena *arena);
/* The request for a step. NULL, or why a step forward is refused. */
const char *rollout_request(struct node *n, const struct rollout *r,
                            const struct rollout_state *next, struct span author,
                            struct arena *arena, struct request *out);
/* Of a step that was just proposed. If errors of clients stop it, the line names a reporter. */
void rollout_audit(struct node *n, const struct request *request, const struct rollout *r,
                   const struct rollout_census *census);

/* ---- regions.c ---- */

/* What each other region has reported; how many there are. */
size_t regions_seen(struct node *n, int64_t id, struct arena *arena,
                    const struct rollout_seen **out);
struct rollout_regions regions_named(struct node *n, struct arena *arena);
/* By the leader of a region that is not the home. */
void regions_report(struct node *n, const struct rollout *r, struct rollout_memory *m,
                    const struct rollout_facts *f);
void regions_remove_reports(struct node *n);

/* ---- calls.c ---- */

void rollout_call_begin(struct call *call);
