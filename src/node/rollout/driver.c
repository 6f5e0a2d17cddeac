/* The leader's loop for each rollout: count the clients, compute the next step with core/rollout,
 * propose it, and query the gates that are due. The loop's state (struct driver) lasts for only one
 * Raft term, so a new leader starts the wave's observation period over. */
#include "node/rollout/rollout_int.h"
#include "core/rollout/client_error.h"
#include "core/rollout/outcomes.h"

enum {
    /* How long to wait before proposing the same rollout step again. By then the first proposal has
     * been applied or lost. */
    PROPOSE_RETRY_MS = 2000,
    CLIENTS_PER_MS = 10, /* the interval between steps grows by 1 ms per this many clients */
};

struct driver {
    struct driver *next;
    struct node *node;
    int64_t id;
    uint64_t term;
    bool home; /* false if this region only reports to the home region */
    struct rollout_leader_state memory;
    /* The running census, which counts the rollout's clients. If it is NULL, `timer` starts the
     * next one. */
    struct client_census *census;
    struct loop_timer timer;
    struct rollout_gate_query queries[ROLLOUT_GATES_MAX];
    /* The rollout's state_revision when we last proposed a step, and the time of that proposal. */
    int64_t proposed_on, proposed_ms;
    int64_t draft_checked_revision;
    bool overdue; /* the overdue warning has been logged */
};

static bool leads(struct node *n)
{
    return replica_is_leader(n) && replica_is_caught_up_leader(n) &&
           !transfer_is_loading_snapshot(n) && cluster_can_serve_reads(n) &&
           !n->state.rollouts->ended;
}

/* Returns the driver's rollout, or NULL if it has ended or this member no longer drives it. */
static const struct rollout *rollout_of(const struct driver *d)
{
    struct node *n = d->node;
    bool drives =
        leads(n) && d->term == n->header.term && d->home == replica_is_in_config_home_region(n);
    return drives ? rollout_find_active_by_id(
                        rollout_get_active_rollouts(config_get_rollout_index(n)), d->id)
                  : NULL;
}

/* ---- steps ---- */

const char *rollout_build_state_transition_request(struct node *n, const struct rollout *r,
                                                   const struct rollout_state *next,
                                                   struct span author, struct arena *arena,
                                                   struct request *out)
{
    const struct config_callbacks *callbacks =
        config_make_validation_context_for_user(n, r->author, arena);
    *out =
        (struct request){ .type = REQUEST_TXN, .author = author, .auth_revision = REQUEST_BY_NODE };
    const char *why =
        rollout_build_state_transition_txn(r, next, callbacks, n->machine.kv, arena, &out->txn);
    enum err e = why ? ERR_OK : request_check(out, arena);
    if (!why && e == ERR_OK)
        e = replica_dry_run(n, out);
    /* Check the storage quota only for the last step, which writes the values. The other steps only
     * record progress. */
    if (!why && e == ERR_OK && next->phase == ROLLOUT_DONE && replica_is_over_quota(n, out))
        e = ERR_NOSPACE;
    if (next->phase != ROLLOUT_UNDONE)
        return e == ERR_OK ? why : err_native_text(e);
    if (e == ERR_NOSPACE || e == ERR_QUOTA_EXCEEDED)
        rollout_build_unstage_txn(r, arena, &out->txn);
    return NULL;
}

static void log_step(struct node *n, const struct rollout *r, const struct rollout_state *next)
{
    bool bad = next->phase == ROLLOUT_UNDONE || next->phase == ROLLOUT_HELD;
    const struct rollout_state *s = &r->state;
    if (next->roster.grown_ms) {
        replica_add_to_metric_on_commit(n, &n->metrics.rollout_restarts,
                                        next->roster.restarts - s->roster.restarts);
        replica_add_to_metric_on_commit(n, &n->metrics.rollout_disconnects,
                                        next->roster.disconnects - s->roster.disconnects);
    }
    if (next->phase == s->phase && span_equal(next->gate, s->gate) &&
        !memcmp(next->bounds, s->bounds, sizeof(s->bounds)) && next->n_waves == s->n_waves)
        /* Log nothing if the phase, gate and waves are unchanged. The step then only updates the
         * list of processes that have the new values. */
        return;
    replica_add_to_metric_on_commit(n, &n->metrics.rollouts_done, next->phase == ROLLOUT_DONE);
    replica_add_to_metric_on_commit(n, &n->metrics.rollouts_undone, next->phase == ROLLOUT_UNDONE);
    replica_log_on_commit(n, bad ? SLOG_WARN : SLOG_INFO, "a rollout changed state",
                          "id=%lld state=%s wave=%zu why=%s", (long long)r->id,
                          rollout_phase_name(next->phase), next->n_waves,
                          slog_quote(arena_text(&n->turn, client_error_redact_unless_authorized(
                                                              next->why, NULL, NULL, &n->turn))));
}

/* Writes the audit record for a rollout step. Error texts from clients are left out, because they
 * may quote a config value. */
void rollout_audit_state_transition(struct node *n, const struct request *request,
                                    const struct rollout *r, const struct rollout_census *census)
{
    static const char *const names[] = { "reporter", "client", "instance" };
    struct rollout_counts k = rollout_count_client_groups_by_status(&r->state, census);
    const struct rollout_client *c = k.failed > r->plan.errors_max ? k.a_failed : NULL;
    if (c)
        audit_log_internal_write_with_fields(n, request, "rollout", names,
                                             (struct span[]){ c->user, c->client, c->instance }, 3);
    else
        audit_log_internal_write(n, request, "rollout");
}

static void propose(struct driver *d, const struct rollout *r, struct rollout_state *next)
{
    struct node *n = d->node;
    struct request request;
    int64_t now = loop_now_ms(n->loop);
    bool again = d->proposed_on == r->state_revision;
    if (again && now < d->proposed_ms + PROPOSE_RETRY_MS)
        return;
    struct span author = next->phase == ROLLOUT_DONE ? r->author : SPAN("rollout");
    const char *why =
        rollout_build_state_transition_request(n, r, next, author, &n->turn, &request);
    if (why) {
        *next = r->state;
        if (!rollout_put_on_hold_for_gate(next, "write", span_text(why), loop_wall_ms(n->loop)) ||
            rollout_build_state_transition_request(n, r, next, SPAN("rollout"), &n->turn, &request))
            return;
    }
    if (replica_propose(n, &request, NULL, 0) != ERR_OK)
        return;
    rollout_audit_state_transition(n, &request, r, client_census_get_clients(d->census));
    d->proposed_on = r->state_revision;
    d->proposed_ms = now;
    log_step(n, r, next);
}

static void warn_overdue(struct driver *d, const struct rollout *r)
{
    bool overdue = rollout_stalled_ms(&r->state, loop_wall_ms(d->node->loop)) >= ROLLOUT_OVERDUE_MS;
    if (overdue && !d->overdue)
        slog(SLOG_WARN, "a rollout has made no progress for a day; after a week it is rolled back",
             "id=%lld", (long long)r->id);
    d->overdue = overdue;
}

/* ---- the loop ---- */

static void on_gate_result(struct rollout_gate_query *a, struct rollout_gate_result answer)
{
    struct driver *d = a->context;
    const struct rollout *r = rollout_of(d);
    if (r)
        rollout_gate_record_result(r, &d->memory, (size_t)(a - d->queries), a->requested_ms,
                                   answer);
    if (answer.verdict == ROLLOUT_BREAKS && !d->census)
        loop_timer_set(d->node->loop, &d->timer, loop_now_ms(d->node->loop));
}

static void query_gates(struct driver *d, const struct rollout *r, const struct rollout_inputs *f)
{
    for (size_t i = 0; i < r->plan.n_gates && !f->ahead && !r->overtaken.len; i++) {
        struct rollout_gate_query *a = &d->queries[i];
        if (a->job || !rollout_gate_poll_is_due(r, &d->memory, i, f->now_ms,
                                                d->node->params.rollout_gate_interval_ms))
            continue;
        *a = (struct rollout_gate_query){ .on_result = on_gate_result, .context = d };
        struct rollout_gate_result answer =
            rollout_gate_start_query(d->node, a, r, i, f->census, false);
        if (!a->job)
            on_gate_result(a, answer);
    }
}

/* True if this member's wall clock is reliable enough for the rollout to move to the state `next`.
 * While the clock is not trusted, the rollout must not advance or time out. A failure may still
 * stop the rollout. */
static bool clock_allows(struct node *n, const struct rollout *r, const struct rollout_state *next)
{
    bool stops = next->phase == ROLLOUT_UNDONE || next->phase == ROLLOUT_HELD;
    return replica_clock_is_trusted(n) ||
           (stops && rollout_stalled_ms(&r->state, loop_wall_ms(n->loop)) < ROLLOUT_OVERDUE_MS);
}

static void on_census_done(void *context)
{
    struct driver *d = context;
    struct node *n = d->node;
    const struct rollout *r = rollout_of(d);
    struct rollout_inputs f = { .census = client_census_get_clients(d->census),
                                .now_ms = loop_now_ms(n->loop),
                                .wall_ms = loop_wall_ms(n->loop),
                                .region = regions_local_name(n->machine.regions) };
    struct rollout_state next = { .phase = ROLLOUT_GOING };
    if (r && !d->home) {
        rollout_propose_report_for_local_region(n, r, &d->memory, &f);
    } else if (r &&
               rollout_was_ended_by_other_home_region(n, r, &d->draft_checked_revision, &next)) {
        /* Another home region has ended the rollout. If it rolled back, roll back here too. If it
         * completed the rollout, a periodic check in conflicts.c marks the rollout as done. */
        if (next.phase == ROLLOUT_UNDONE)
            propose(d, r, &next);
    } else if (r) {
        r = rollout_drop_unauthorized_approvals(
            r, config_make_validation_context_for_user(n, r->author, &n->turn), n->machine.kv,
            &n->turn);
        f.n_regions = rollout_load_region_reports(n, r->id, &n->turn, &f.regions);
        f.ahead = rollout_find_blocking_rollout_id(
            rollout_get_rollouts_still_in_effect(config_get_rollout_index(n)), r);
        struct outcome_tally *outcomes = rollout_count_metrics(&r->plan)
                                             ? rollout_load_outcomes(n->machine.kv, r->id, &n->turn)
                                             : NULL;
        f.outcomes = outcomes;
        f.outcome_interval_ms = n->params.outcome_interval_ms;
        if (rollout_compute_next_state(r, &d->memory, &f, &n->turn, &next) &&
            clock_allows(n, r, &next))
            propose(d, r, &next);
        outcome_tally_close(outcomes);
        query_gates(d, r, &f);
        warn_overdue(d, r);
    }
    if (r)
        outcomes_store(n, r, f.census, next.phase >= ROLLOUT_DONE);
    loop_timer_set(n->loop, &d->timer,
                   f.now_ms + n->params.rollout_step_ms + (int64_t)f.census->n / CLIENTS_PER_MS);
    client_census_close(&d->census);
}

static void on_timer(void *context)
{
    struct driver *d = context;
    const struct rollout *r = rollout_of(d);
    if (r)
        d->census = client_census_open(d->node, d->id, r->text, on_census_done, d);
    else
        rollout_start_or_stop_control_loops(d->node);
}

/* ---- the set of drivers ---- */

static struct driver *find(struct node *n, int64_t id)
{
    struct driver *d = n->state.rollouts->drivers;
    while (d && d->id != id)
        d = d->next;
    return d;
}

static void drop(struct driver **at)
{
    struct driver *d = *at;
    *at = d->next;
    client_census_close(&d->census);
    for (size_t i = 0; i < ROLLOUT_GATES_MAX; i++)
        rollout_gate_cancel_query(&d->queries[i]);
    loop_timer_clear(d->node->loop, &d->timer);
    mem_free(&d->node->alloc, d, sizeof(*d));
}

void rollout_start_or_stop_control_loops(struct node *n)
{
    struct rollouts *all = n->state.rollouts;
    const struct rollout_set *set = rollout_get_active_rollouts(config_get_rollout_index(n));
    for (struct driver **at = &all->drivers; *at;)
        if (rollout_of(*at))
            at = &(*at)->next;
        else
            drop(at);
    for (size_t i = 0; i < set->n && leads(n); i++) {
        if (find(n, set->items[i]->id))
            continue;
        struct driver *d = mem_zero(&n->alloc, sizeof(*d));
        d->next = all->drivers;
        d->node = n;
        d->id = set->items[i]->id;
        d->term = n->header.term;
        d->home = replica_is_in_config_home_region(n);
        d->timer = (struct loop_timer){ .callback = on_timer, .context = d };
        all->drivers = d;
        loop_timer_set(n->loop, &d->timer, loop_now_ms(n->loop) + 1);
    }
}

void rollout_close_control_loops(struct node *n)
{
    while (n->state.rollouts->drivers)
        drop(&n->state.rollouts->drivers);
}

struct span rollout_format_gate_status_json_by_id(struct node *n, int64_t id, struct arena *arena)
{
    const struct driver *d = find(n, id);
    const struct rollout *r = d ? rollout_of(d) : NULL;
    return r ? rollout_format_gate_status(r, &d->memory, loop_now_ms(n->loop), arena) : SPAN_NONE;
}
