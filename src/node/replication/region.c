/* The region subsystem. It reacts to applied commands, runs the replication loop of
 * core/region/repair/sync.h, and schedules the work of the other files in this folder. */
#include "node/replication/replication_int.h"
#include "core/region/state.h"
#include "node/secrets/secrets.h"

enum { SYNC_US = 3000 }; /* time per event loop iteration for anti-entropy and similar work */

void region_schedule_replication_timer(struct replication *r, int64_t max_delay_ms)
{
    /* If the module's timer callback reschedules itself without a delay, wait 1 ms. Otherwise it
     * could run repeatedly within one event loop iteration. */
    int64_t at_ms = region_now_ms(r) + (r->working && !max_delay_ms ? 1 : max_delay_ms);
    if (r->running && (!r->timer.place || at_ms < r->timer.at_ms))
        loop_timer_set(r->n->loop, &r->timer, at_ms);
}

uint64_t region_federation_id(const struct replication *r)
{
    const struct region_table *t = region_active_table(r);
    if (!t)
        t = regions_proposed_table(r->n->machine.regions);
    return t ? t->federation : 0;
}

enum err region_propose_command(struct replication *r, const struct region_command *c,
                                struct waiter *waiter)
{
    if (c->kind == REGION_DO_GOSSIP && region_alarm_on_resurrection(r, c->bytes))
        return ERR_REGION_PENDING;
    return replica_propose(r->n, &(struct request){ .type = REQUEST_REGION, .region = *c }, waiter,
                           0);
}

enum err region_propose_with_fingerprint(struct replication *r, struct region_command c,
                                         uint64_t federation_id, struct waiter *waiter)
{
    /* A cluster on standby must propose nothing.
     *
     * A cluster that is not on standby yet may have learned from a peer that another cluster has
     * replaced it. It may then propose anything except gossip. Applying gossip could make it take
     * the region back from the cluster that replaced it. */
    if (standby_mode_is_on(r) || (c.kind == REGION_DO_GOSSIP && standby_peer_reports_replaced(r)))
        return ERR_REGION_STANDBY;
    if (c.kind == REGION_DO_GOSSIP)
        c.number = region_sync_find_diverged(r->sync, c.bytes);
    c.cluster = r->n->header.cluster_id;
    c.proof = secrets_seal_key_fingerprint(r->n, federation_id);
    /* Regions that have a seal key must refuse a joining cluster that has none. For such a cluster,
     * c.proof (the fingerprint of the seal key) is 0. But the receiver reads 0 as "unknown", and
     * lets it pass every check. So a joining cluster sends 1 instead, which matches no key. */
    if (!c.proof && c.kind == REGION_DO_GOSSIP && !region_active_table(r))
        c.proof = 1;
    return region_propose_command(r, &c, waiter);
}

void region_set_hooks(struct node *n, const struct region_hooks *hooks)
{
    n->state.region->hooks = hooks;
}

/* ---- callbacks for core/region/repair/sync.h ---- */

static void sync_replied(struct waiter *t, const struct reply *reply)
{
    struct replication *r = ((struct proposer *)t)->replication;
    if (!r->term)
        return;
    region_sync_on_proposal_finished(r->sync);
    /* Run the next sync step at once only if the command succeeded. A failed command is retried at
     * the next tick. */
    r->sync_due |= reply->err == ERR_OK;
    region_schedule_replication_timer(r, 0);
}

static bool sync_propose(void *context, const struct region_command *c)
{
    struct replication *r = context;
    bool accepted = region_propose_command(r, c, &r->sync_proposer.waiter) == ERR_OK;
    r->sync_refused += !accepted;
    return accepted;
}

static void sync_send_request(void *context, struct span region, struct span question)
{
    struct replication *r = context;
    struct remote_region *x = remote_region_find(r, region);
    if (x && x->channel.up)
        region_channel_send_frame(
            r, &x->channel,
            &(struct region_frame){ REGION_FRAME_QUESTION, .question = { question } });
}

static bool sync_lookup_chain(void *context, uint32_t group, uint64_t origin, uint64_t number,
                              uint64_t *out)
{
    struct replication *r = context;
    return replication_outbox_get_chain_hash(&r->outbox, r->n->machine.region, group,
                                             (struct region_record_id){ origin, number }, out);
}

static void update_sync_metrics(struct replication *r)
{
    struct region_sync_status s = region_sync_status(r->sync);
    uint64_t more = s.comparisons + s.repairs - r->synced.comparisons - r->synced.repairs;
    struct remote_region *x = more ? remote_region_find(r, span_text(r->sync_source)) : NULL;
    r->n->metrics.region_comparisons += more;
    if (x)
        x->compared_ms = loop_wall_ms(r->n->loop);
    if (s.comparisons > r->synced.comparisons)
        slog(SLOG_INFO, "caught up by comparison", "region=%s", r->sync_source);
    if (s.rollbacks > r->synced.rollbacks)
        data_loss_enqueue_alarm(r, LOSS_ROLLED_BACK, region_own_name(r), 0);
    if (s.doubtful_copy_epoch > r->synced.doubtful_copy_epoch)
        data_loss_enqueue_alarm(r, LOSS_DOUBTFUL_COPY, region_own_name(r), 0);
    if (s.unverified > r->synced.unverified)
        data_loss_enqueue_alarm(r, LOSS_UNVERIFIED, region_own_name(r), 0);
    if (s.source.len)
        snprintf(r->sync_source, sizeof(r->sync_source), "%.*s", SPAN_ARG(s.source));
    r->synced = s;
}

static void sync_work(struct replication *r)
{
    loop_spend(r->n->loop, SYNC_US);
    do {
        if (!replication_persist_data_loss_alarms(r))
            /* Recovery must not continue until the alarm about lost data is stored. The next tick
             * tries again to store it. */
            return;
        r->sync_due =
            region_sync_run_leader_tasks(r->sync, region_now_ms(r), loop_wall_ms(r->n->loop));
        update_sync_metrics(r);
    } while (r->sync_due && loop_left(r->n->loop));
    if (r->sync_due)
        region_schedule_replication_timer(r, 0);
}

/* ---- leadership ---- */

static void step_down(struct replication *r)
{
    if (!r->term)
        return;
    r->term = 0;
    r->sync_refused = 0;
    region_sync_on_leadership_change(r->sync, false);
    replication_receivers_free_all(r);
}

/* Starts or stops the replication work that only the leader does. A new leader first proposes the
 * command REGION_DO_CLOCK, which carries this cluster's id. If that id differs from the one in the
 * stored state, the state machine knows that the state was restored from a backup. */
static void follow_leadership(struct replication *r)
{
    struct node *n = r->n;
    bool leads = replica_is_caught_up_leader(n) && !n->state.stopping && region_federation_id(r) &&
                 !standby_mode_is_on(r);
    if (!leads || r->term != n->header.term)
        step_down(r);
    if (!leads || r->term || r->sync_proposer.waiter.waiting)
        return;
    struct region_command clock = { .kind = REGION_DO_CLOCK };
    if (region_propose_with_fingerprint(r, clock, region_federation_id(r), NULL) != ERR_OK)
        return;
    r->term = n->header.term;
    data_loss_detect_and_queue_alarms(r);
    r->intakes.stale = true;
    region_sync_on_leadership_change(r->sync, true);
}

/* ---- the timer ---- */

static void tick(struct replication *r)
{
    r->tick_ms = region_now_ms(r) + TICK_MS;
    r->sync_due = true;
    for (; r->sync_refused; r->sync_refused--)
        region_sync_on_proposal_finished(r->sync);
    remote_regions_tick(r);
    data_loss_detect_and_queue_alarms(r);
    region_ping_close_idle_conns(r);
    standby_persist_state_and_try_takeover(r);
    forwarded_requests_flush(r);
    clock_skew_check_against_peer_majority(r);
    home_lease_update_state_and_wake_writes(r);
    replicated_auth_recheck(r);
    region_update_health_of_all_regions(r);
    replication_receivers_tick(r);
    if (region_now_ms(r) >= r->second_ms) {
        r->second_ms = region_now_ms(r) + NODE_TICK_MS;
        region_run_periodic_maintenance(r);
    }
}

static void on_timer(void *context)
{
    struct replication *r = context;
    if (transfer_is_loading_snapshot(r->n)) {
        forwarded_requests_flush(r);
        region_schedule_replication_timer(r, TICK_MS);
        return;
    }
    r->working = true;
    follow_leadership(r);
    if (region_now_ms(r) >= r->tick_ms)
        tick(r);
    if (r->sync_due)
        sync_work(r);
    replication_receivers_propose_records(r);
    for (size_t i = 0; i < r->channels.n; i++)
        replication_sender_send_due_batches(r, r->channels.items[i]);
    region_send_due_heartbeats(r);
    global_quorum_advance_pending_requests(r);
    if (r->local_requests)
        forwarded_requests_flush(r);
    region_advance_running_admin_tasks(r);
    unreplicated_writes_run_queries_step(r);
    if (r->advanced && r->hooks && r->hooks->advanced)
        r->hooks->advanced(r->n);
    r->advanced = false;
    if (r->n->machine.region || r->channels.n || r->tasks.n || r->forwardings.n || r->probes.n)
        region_schedule_replication_timer(
            r, r->tick_ms > region_now_ms(r) ? r->tick_ms - region_now_ms(r) : 0);
    r->working = false;
}

/* ---- callbacks from the replica ---- */

static bool is_low_on_space(const struct node *n)
{
    return replica_is_out_of_disk_or_memory(n) || alarm_any(&n->machine.alarms, ALARM_NOSPACE) ||
           replica_store_is_nearly_full(n);
}

/* Refuses a compaction if an unfinished anti-entropy run still needs the history. A member that is
 * low on space compacts anyway, so that it can keep accepting writes. The values that the run needs
 * are also saved outside the history.
 *
 * This function sees a run only once the command that starts it has been applied. That is normally
 * enough, because a run proposes no writes before then. But a new leader may have unapplied entries
 * from earlier terms, so it can rely on this only after it has applied them. */
static enum err admit_compaction(struct node *n, int64_t revision)
{
    if (revision > kv_revision(n->machine.kv) && replica_is_leader(n) &&
        !replica_is_caught_up_leader(n))
        return ERR_NO_LEADER;
    bool held =
        revision > region_max_compactable_revision(n->machine.region) && !is_low_on_space(n);
    n->metrics.region_compactions_held += held;
    return held ? ERR_REGION_JOINING : ERR_OK;
}

static enum err admit_request(struct node *n, const struct request *q, bool *stamped)
{
    struct region_verdict v;
    if (q->type == REQUEST_REGION) {
        uint8_t kind = q->region.kind;
        *stamped |= kind != REGION_DO_RECORD && kind != REGION_DO_ENTRY &&
                    kind != REGION_DO_STABLE && kind != REGION_DO_CLOCK;
        return ERR_OK;
    }
    if (transfer_is_loading_snapshot(n))
        return ERR_OK;
    if (q->type == REQUEST_COMPACT)
        return admit_compaction(n, q->compact.revision);
    enum err e = machine_check_region_allows(&n->machine, q, &v);
    if (e == ERR_OK && !v.group)
        return ERR_OK;
    if (standby_mode_is_on(n->state.region))
        return e == ERR_OK ? ERR_REGION_JOINING : e;
    if (clock_skew_blocks_writes(n->state.region))
        return e == ERR_OK ? ERR_REGION_CLOCK_SKEW : e;
    if (e == ERR_OK && v.needs_home && region_home_lease_state(n) != REGION_LEASE_HELD) {
        n->metrics.region_writes_fenced++;
        return ERR_REGION_FENCED;
    }
    /* Give the write an HLC timestamp even if the region check above has failed (`e`). The state
     * machine repeats that check when it applies the write, and may allow it then. */
    *stamped = true;
    return ERR_OK;
}

static void clock_request(struct node *n, struct request *out)
{
    uint64_t cluster = standby_mode_is_on(n->state.region) ? 0 : n->header.cluster_id;
    *out = (struct request){
        .type = REQUEST_REGION,
        .region = { .kind = REGION_DO_CLOCK, .cluster = cluster, .proof = n->state.region->proof }
    };
}

/* When another region changes a user, logins here are invalidated as for a local change. */
static void follow_users(struct replication *r)
{
    size_t count;
    const struct span *users = region_get_users_to_log_out(r->n->machine.region, &count);
    for (size_t i = 0; i < count; i++)
        subsystems_on_auth_command_applied(
            r->n, &(struct reply){ .type = REQUEST_USER_PASSWORD, .login.user = users[i] });
    struct span deleted = region_just_deleted_user(r->n->machine.region);
    if (deleted.len)
        subsystems_on_auth_command_applied(
            r->n, &(struct reply){ .type = REQUEST_USER_DELETE, .login.user = deleted });
}

static void follow_state(struct replication *r)
{
    const struct machine *m = &r->n->machine;
    if (r->jumps == region_count_replication_position_jumps(m->region) &&
        r->version == regions_get_gossip_sequence_number(m->regions))
        return;
    replication_outbox_drop_unapplied(&r->outbox, m->region);
    r->jumps = region_count_replication_position_jumps(m->region);
    r->version = regions_get_gossip_sequence_number(m->regions);
    r->intakes.stale = true;
    r->tick_ms = r->heartbeat_ms = 0;
    for (size_t i = 0; i < r->channels.n; i++)
        r->channels.items[i]->word_due = true;
}

static void on_applied(struct node *n, const struct reply *reply)
{
    struct replication *r = n->state.region;
    size_t count;
    const struct region_applied_record *records =
        region_last_applied_records(n->machine.region, &count);
    if (reply->type == REQUEST_REGION) {
        follow_state(r);
        follow_users(r);
    } else if (!count) {
        return;
    }
    for (size_t i = 0; i < count; i++) {
        replication_outbox_append(&r->outbox, &records[i], loop_wall_ms(n->loop));
        n->metrics.region_records_applied +=
            records[i].origin != regions_local_writer_id(n->machine.regions);
        r->vectors_due = true;
    }
    r->advanced = true;
    region_schedule_replication_timer(r, 0);
}

static void checkpoint(struct node *n)
{
    replication_outbox_sync_to_disk(&n->state.region->outbox);
}

/* ---- subsystem callbacks ---- */

static void on_loaded(void *context)
{
    region_schedule_replication_timer(context, 0);
}

static void on_outbox_failed(void *context, const char *why)
{
    struct replication *r = context;
    r->n->metrics.region_outbox_errors++;
    r->alarms.outbox_ms = region_now_ms(r);
    snprintf(r->alarms.outbox_why, sizeof(r->alarms.outbox_why), "%s", why);
}

static bool open_subsystem(struct node *n)
{
    static const struct waiter_ops ops = { .replied = sync_replied };
    struct replication *r = n->state.region = mem_zero(&n->alloc, sizeof(*r));
    r->n = n;
    r->state = REGION_REPORTED_JOINING;
    r->timer = (struct loop_timer){ .callback = on_timer, .context = r };
    r->sync_proposer = (struct proposer){ { .ops = &ops }, r };
    buf_open(&r->frame, &n->alloc);
    buf_open(&r->scratch, &n->alloc);
    arena_open(&r->arena, &n->alloc);
    replication_receivers_open(r);
    struct region_io io = { r, sync_propose, sync_send_request, sync_lookup_chain };
    struct region_settings settings = { .seed = loop_random(),
                                        .tombstones_max = (size_t)n->params.region_tombstones_max,
                                        .expel_after_ms = n->params.region_expel_seconds * 1000,
                                        .repair_ms = n->params.region_repair_seconds * 1000 };
    r->sync = region_sync_open(&n->alloc, &n->machine.region, &io, &settings);
    return true;
}

static void installed(struct node *n)
{
    struct replication *r = n->state.region;
    r->repaired = 0;
    r->home_lease.version = 0;
    r->advanced = true;
    if (!n->machine.region)
        return;
    follow_state(r);
    region_schedule_replication_timer(r, 0);
}

static bool begin(struct node *n)
{
    static const struct replica_region_hooks hooks = { admit_request, clock_request, on_applied,
                                                       checkpoint };
    struct replication *r = n->state.region;
    struct spool_dir *d = &r->outbox.dir;
    *d = (struct spool_dir){ .alloc = &n->alloc,
                             .worker = replica_checkpoint_thread(n),
                             .context = r,
                             .loaded = on_loaded,
                             .failed = on_outbox_failed };
    snprintf(d->path, sizeof(d->path), "%.*s/outbox", SPOOL_DIR_MAX - 8, n->params.data_dir);
    replication_outbox_load_from_disk(&r->outbox, n->machine.region);
    replica_set_region_hooks(n, &hooks);
    region_conn_set_callbacks(n, &channel_events);
    /* On the first start after a restore, notify core/region that the state came from a backup.
     * Skip this for a backup of a standby cluster, because its region-local keys never belonged to
     * the active region. */
    if (n->machine.region &&
        replica_is_first_start_after_restore(n, region_cluster_id(n->machine.region)))
        region_sync_on_backup_restored(r->sync);
    r->running = true;
    installed(n);
    return true;
}

static void disconnect_all(struct replication *r)
{
    step_down(r);
    remote_regions_close(r);
    while (r->channels.n)
        region_channel_remove(r, r->channels.items[0]);
}

/* Called when a checkpoint is about to replace the state. The outbox is emptied, because the
 * checkpoint's history may have diverged from it. */
static void dropped(struct node *n)
{
    disconnect_all(n->state.region);
    replication_outbox_drop_unapplied(&n->state.region->outbox, NULL);
}

static void end(struct node *n)
{
    struct replication *r = n->state.region;
    r->running = false;
    loop_timer_clear(n->loop, &r->timer);
    forwarded_requests_close(r);
    region_ping_close_idle_conns(r);
    disconnect_all(r);
    region_conn_set_callbacks(n, NULL);
    replica_set_region_hooks(n, NULL);
    replication_outbox_close(&r->outbox);
}

static void close_subsystem(struct node *n)
{
    struct replication *r = n->state.region;
    global_quorum_requests_close(r);
    region_admin_tasks_close(r);
    unreplicated_writes_free_all_queries(r);
    region_alarms_close(r);
    region_sync_close(r->sync);
    VEC_CLOSE(&r->losses, &n->alloc);
    VEC_CLOSE(&r->probes, &n->alloc);
    VEC_CLOSE(&r->channels, &n->alloc);
    buf_close(&r->frame);
    buf_close(&r->scratch);
    arena_close(&r->arena);
    mem_free(&n->alloc, r, sizeof(*r));
    n->state.region = NULL;
}

/* Adds a line to the health report if this cluster is on standby or its region was removed. The
 * member still reports itself as ready, so that an operator can reach it to run `region rejoin`. */
static void write_health(struct node *n, struct buf *out)
{
    const char *why = region_explain_unusable_keys(n);
    if (why)
        buf_format(out, "region: %s\n", why);
}

const struct subsystem region_subsystem = { .name = "region",
                                            .open = open_subsystem,
                                            .begin = begin,
                                            .end = end,
                                            .close = close_subsystem,
                                            .dropped = dropped,
                                            .installed = installed,
                                            .migrate[FEATURE_0_5] = failover_migrate,
                                            .measure = region_update_gauges,
                                            .health = write_health,
                                            .series = region_write_peer_metrics };
