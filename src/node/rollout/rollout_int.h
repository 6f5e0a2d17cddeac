/* rollout_int: internals of the rollout module. */
#pragma once
#include "api/rest/change/outcomes.h"
#include "api/rest/change/rollout.h"
#include "base/check.h"
#include "core/region/table/table.h"
#include "core/rollout/outcomes.h"
#include "node/audit/audit.h"
#include "node/config/config.h"
#include "node/host/host.h"
#include "node/params/slog.h"
#include "node/replica/replica.h"
#include "node/rollout/rollout.h"
#include "node/call/call.h"

enum {
    CENSUS_PAGE = 1000,      /* clients that a member examines per loop iteration */
    CENSUS_WAIT_MS = 2000,   /* timeout for the next page from any member */
    ROLLOUT_CALLS_MAX = 100, /* concurrent calls per member that count clients or test gates */
    GATE_WORKERS = 4,
    GATE_TIMEOUT_MS = 5000,
    GATE_BYTES_MAX = 64 << 10,
    GATE_HEADERS_BYTES_MAX = 16 << 10,
};

struct rollouts {
    struct client_census *censuses;
    uint64_t census_id;
    struct driver *drivers;
    struct worker *gate_workers;
    /* The rollout requests in progress, not counting commands to a running rollout. */
    const struct call_request *calls[ROLLOUT_CALLS_MAX];
    size_t n_calls;
    /* The stored conflicts between regions are scanned for rollouts whose final state lost a
     * conflict (conflicts.c). True if a scan has found none, so that it need not be repeated. */
    bool conflicts_checked;
    bool ended;
    struct watched_rollout *watched;
    struct map processes[2]; /* the latest reports of each process; the recent processes first */
    struct buf batch;        /* the reports that the other members have yet to get */
};

/* ---- clients.c ---- */

/* Appends the next page of this member's clients that the rollout plan affects, and advances the
 * cursor. An empty cursor starts at the first client, and the cursor is empty again after the last
 * page. `rollout_id` is 0 if the rollout has not started. */
void rollout_encode_page_of_affected_clients(struct node *n, int64_t rollout_id, struct span plan,
                                             struct buf *cursor, struct buf *out);

/* ---- census.c ---- */

/* Starts a census, which collects the rollout's clients from all members. The callback is called
 * once, in a later loop iteration, unless the census is closed first. */
struct client_census *client_census_open(struct node *n, int64_t rollout_id, struct span plan,
                                         void (*done)(void *context), void *context);
/* Frees the census and sets *c to NULL. Does nothing if *c is already NULL. */
void client_census_close(struct client_census **c);
const struct rollout_census *client_census_get_clients(const struct client_census *c);
/* Returns the leader's gate status as JSON; empty if none arrived. */
struct span client_census_get_gate_status_json(const struct client_census *c);
bool client_census_handle_frame(struct node *n, uint64_t from, const struct peer_frame *f);

/* ---- gate.c ---- */

/* One query to Prometheus or a webhook. The caller fills in the callback `on_result` and its
 * context. */
struct rollout_gate_query {
    void (*on_result)(struct rollout_gate_query *a, struct rollout_gate_result answer);
    void *context;
    int64_t requested_ms;
    struct gate_job *job; /* NULL if no query is running */
};
bool rollout_gate_check_urls(struct node *n, const struct params *p, char *why);
/* Returns false, and logs the reason, if a configured Prometheus or hook URL is invalid. */
bool rollout_gate_validate_configured_urls(struct node *n);
/* Queries a gate. If it returns ROLLOUT_PENDING, the result is passed to query->on_result
 * later. `is_preflight` is true when the gate is tested before the rollout starts. */
struct rollout_gate_result
rollout_gate_start_query(struct node *n, struct rollout_gate_query *query, const struct rollout *r,
                         size_t gate, const struct rollout_census *clients, bool is_preflight);
void rollout_gate_cancel_query(struct rollout_gate_query *query);

/* ---- driver.c ---- */

/* Keeps one driver (control loop) per active rollout on the leader, and none on followers. */
void rollout_start_or_stop_control_loops(struct node *n);
void rollout_close_control_loops(struct node *n);
struct span rollout_format_gate_status_json_by_id(struct node *n, int64_t id, struct arena *arena);
/* Builds the write request that moves a rollout to its next state. Returns NULL on success, or the
 * reason why the rollout cannot advance. */
const char *rollout_build_state_transition_request(struct node *n, const struct rollout *r,
                                                   const struct rollout_state *next,
                                                   struct span author, struct arena *arena,
                                                   struct request *out);
/* Writes the audit log entry for a rollout step that was just proposed. If client errors stop the
 * rollout, the entry names one of the clients that reported an error. */
void rollout_audit_state_transition(struct node *n, const struct request *request,
                                    const struct rollout *r, const struct rollout_census *census);

/* ---- conflicts.c ---- */

/* True if `v` is a stored conflict about a rollout's state. */
bool rollout_is_conflict_about_rollout_state(const struct kv_version *v);
/* True if the rollout `r` is still running here, but a former or concurrent home region has ended
 * it. Sets *next to its final state. *draft_checked_revision lets this function skip a draft that
 * has not changed since the last call. Start it at 0, and keep it between calls. */
bool rollout_was_ended_by_other_home_region(struct node *n, const struct rollout *r,
                                            int64_t *draft_checked_revision,
                                            struct rollout_state *next);
/* Handles rollouts that another region completed while it was the home region. Marks them as done
 * here too, even if this region has rolled them back. Called periodically on the leader of the
 * current home region. */
void rollout_adopt_completion(struct node *n);

/* ---- regions.c ---- */

/* Loads the report of each other region, and returns the number of those regions. */
size_t rollout_load_region_reports(struct node *n, int64_t id, struct arena *arena,
                                   const struct rollout_region_report **out);
struct rollout_regions rollout_list_region_names(struct node *n, struct arena *arena);
/* Writes this region's report. Called on the leader of a region that is not the home region. */
void rollout_propose_report_for_local_region(struct node *n, const struct rollout *r,
                                             struct rollout_leader_state *leader,
                                             const struct rollout_inputs *inputs);
void rollout_delete_old_region_reports(struct node *n);

/* ---- tallies.c ---- */

/* What a member keeps for an active rollout that watches metrics. */
struct watched_rollout {
    struct watched_rollout *next;
    int64_t id, written_ms;
    struct outcome_tally *tally; /* NULL while it equals the stored record */
    bool in_region;              /* the cluster was a region when it loaded the tally */
    bool showed_harm;            /* at the leader's last step */
    /* The flag that sorts users into groups, as it was last compiled for a caller. */
    struct arena arena;
    const struct flag *flag;
    struct span definition, compiled;
};
struct watched_rollout *outcomes_of_rollout(struct node *n, int64_t id);
void outcomes_forget(struct node *n, const struct rollout_set *except); /* which may be NULL */

/* Where some cells of a report belong. */
struct outcome_entry {
    int64_t id;
    size_t gate, wave;
    enum outcome_group group;
    const struct outcome_host *host; /* NULL for users */
};
void outcomes_encode_entry(const struct outcome_entry *e, const struct report_cell *cells, size_t n,
                           struct buf *out);
/* Adds a report's entries on all members. Returns false if it is a repeat, which a report with the
 * process 0 never is. */
bool outcomes_add_report(struct node *n, uint64_t process, uint64_t sequence, struct span entries);
bool outcomes_send_batch(struct node *n);
void outcomes_on_frame(struct node *n, struct span reports);
void outcomes_on_key_changed(struct node *n, struct span key);
/* Writes the leader's tally if that is due. If this step `ends` the rollout, the counts stay as
 * they were judged, and only the history is completed. */
void outcomes_store(struct node *n, const struct rollout *r, const struct rollout_census *census,
                    bool ends);
void outcomes_delete_old_records(struct node *n);

/* ---- calls.c ---- */
