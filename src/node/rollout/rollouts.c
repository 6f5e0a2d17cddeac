/* The subsystem callbacks of the rollout module. */
#include "node/rollout/rollout_int.h"

static bool open(struct node *n)
{
    n->state.rollouts = mem_zero(&n->alloc, sizeof(*n->state.rollouts));
    /* Census IDs start at a random value, so that a late reply to a census from before this
     * member's restart matches no new census. */
    n->state.rollouts->census_id = loop_random() >> 1;
    n->state.rollouts->gate_workers =
        thread_pool_open(&n->alloc, n->loop, "gate", THREAD_NORMAL, GATE_WORKERS);
    map_open(&n->state.rollouts->processes[0], &n->alloc);
    map_open(&n->state.rollouts->processes[1], &n->alloc);
    buf_open(&n->state.rollouts->batch, &n->alloc);
    return rollout_gate_validate_configured_urls(n);
}

static void end(struct node *n)
{
    n->state.rollouts->ended = true;
    rollout_close_control_loops(n);
    thread_drain(n->state.rollouts->gate_workers);
}

static void close(struct node *n)
{
    CHECK(!n->state.rollouts->censuses && !n->state.rollouts->n_calls);
    thread_close(n->state.rollouts->gate_workers);
    outcomes_forget(n, NULL);
    map_close(&n->state.rollouts->processes[0]);
    map_close(&n->state.rollouts->processes[1]);
    buf_close(&n->state.rollouts->batch);
    mem_free(&n->alloc, n->state.rollouts, sizeof(*n->state.rollouts));
}

static void on_keys_changed(struct node *n, const struct machine_done *d)
{
    for (size_t i = 0; i < d->n_changes && n->machine.regions; i++)
        if (rollout_is_conflict_about_rollout_state(d->changes[i].now))
            n->state.rollouts->conflicts_checked = false;
    for (size_t i = 0; i < d->n_changes && n->state.rollouts->watched; i++)
        outcomes_on_key_changed(n, kv_key(d->changes[i].now));
    const struct rollout_set *active = rollout_get_active_rollouts(config_get_rollout_index(n));
    if (rollout_index_previous(config_get_rollout_index(n)) == active)
        return;
    rollout_start_or_stop_control_loops(n);
    outcomes_forget(n, active);
}

static bool on_frame(struct node *n, uint64_t from, const struct peer_frame *f)
{
    if (f->type != PEER_OUTCOMES)
        return client_census_handle_frame(n, from, f);
    outcomes_on_frame(n, f->outcomes.reports);
    return true;
}

static void on_state_dropped(struct node *n)
{
    n->state.rollouts->conflicts_checked = false;
    rollout_close_control_loops(n);
    outcomes_forget(n, NULL);
}

static void remove_old(struct node *n)
{
    const struct kv *kv = n->machine.kv;
    struct request r = { .type = REQUEST_TXN,
                         .author = SPAN("retention"),
                         .auth_revision = REQUEST_BY_NODE };
    int64_t ended =
        kv_count(kv, keys_prefix(KEYS_ROLLOUT_STATE), keys_prefix_end(KEYS_ROLLOUT_STATE)) -
        (int64_t)rollout_get_active_rollouts(config_get_rollout_index(n))->n;
    if (ended > n->params.rollouts_keep &&
        rollout_build_prune_txn(kv, (size_t)n->params.rollouts_keep, &n->turn, &r.txn) &&
        replica_propose(n, &r, NULL, 0) == ERR_OK)
        audit_log_internal_write(n, &r, "retention");
}

static void on_tick(struct node *n)
{
    if (!rollout_active_mod_revision(config_get_rollout_index(n)))
        return; /* no rollout has ever existed */
    rollout_start_or_stop_control_loops(n);
    if (!replica_is_caught_up_leader(n) || transfer_is_loading_snapshot(n))
        return;
    rollout_delete_old_region_reports(n);
    outcomes_delete_old_records(n);
    if (!replica_is_in_config_home_region(n))
        return;
    rollout_adopt_completion(n);
    remove_old(n);
}

static void measure(struct node *n, struct gauges *g)
{
    const struct rollout_set *set =
        rollout_get_rollouts_still_in_effect(config_get_rollout_index(n));
    g->rollouts = (double)set->n;
    g->outcome_processes =
        (double)(n->state.rollouts->processes[0].n + n->state.rollouts->processes[1].n);
    for (size_t i = 0; i < set->n; i++) {
        int64_t ms = rollout_stalled_ms(&set->items[i]->state, loop_wall_ms(n->loop));
        g->rollouts_held += ms >= 0;
        g->rollouts_overdue += ms >= ROLLOUT_OVERDUE_MS;
    }
}

const struct subsystem rollouts_subsystem = { .name = "rollouts",
                                              .open = open,
                                              .end = end,
                                              .close = close,
                                              .check_settings = rollout_gate_check_urls,
                                              .changed = on_keys_changed,
                                              .ours_alone = true,
                                              .dropped = on_state_dropped,
                                              .tick = on_tick,
                                              .iteration = outcomes_send_batch,
                                              .frame = on_frame,
                                              .measure = measure };
