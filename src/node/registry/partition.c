/* Keeps the registry available without a quorum. It exchanges provisional writes with the reachable
 * members, and uses this member's own probes to track the health of instances. */
#include "node/registry/partition.h"

enum {
    /* Bytes of uncommitted registry writes that are sent to another member in one frame. */
    COPY_BYTES = 128 << 10,
    QUEUE_BYTES = 1 << 20, /* send nothing more to a member that has this many bytes queued */
    /* The counts of good and bad health results (`good` and `bad` in struct partition) are halved
     * at this interval, so that old results fade. */
    HALF_LIFE_S = 10,
    ABSENT_MS = 5000, /* A member that is silent for this long counts as absent. */
    /* Time that a reconnected member is given to commit the registry writes that it accepted
     * without a quorum. */
    MERGE_MS = 10 * 60 * 1000,
};

static struct partition *state(const struct node *n)
{
    return n->state.registry->partition;
}

bool registry_supports_writes_without_quorum(const struct node *n)
{
    return !replica_members(n)->alone;
}

bool registry_is_provisional(const struct node *n)
{
    int64_t since = replica_members(n)->leaderless_ms;
    return since && loop_now_ms(n->loop) - since >= PARTITION_WAIT_MS &&
           registry_supports_writes_without_quorum(n);
}

bool registry_has_no_provisional(const struct node *n)
{
    return provisional_get_stats(state(n)->entries)->groups == 0;
}

struct provisional *registry_get_provisional_writes_at(struct node *n, struct loop_clocks now)
{
    struct provisional_context context = { .kv = registry_get_catalog_if_ready(n) ? n->machine.kv
                                                                                  : NULL,
                                           .clock_ms = now.lasting_ms,
                                           .wall_ms = now.wall_ms,
                                           .stamp_ms = loop_wall_ms(n->loop) };
    provisional_set_store_and_clocks(state(n)->entries, context);
    return state(n)->entries;
}

struct provisional *registry_get_provisional_writes(struct node *n)
{
    return registry_get_provisional_writes_at(n, loop_read_clocks(n->loop));
}

static void arm_timer(struct node *n)
{
    if (!state(n)->timer.place)
        loop_timer_set(n->loop, &state(n)->timer, loop_now_ms(n->loop) + PARTITION_TICK_MS);
}

struct provisional *registry_get_mutable_provisional_writes(struct node *n)
{
    const struct member *self = cluster_find_member(n, n->header.member_id);
    if (self)
        provisional_set_member_index(state(n)->entries,
                                     (uint8_t)(self - replica_members(n)->members + 1));
    registry_advance_clock_excluding_stalls(n);
    catalog_set_log_replay_mode(n->state.registry->catalog, false);
    catalog_clear_blocking_query_wake_list(n->state.registry->catalog);
    return registry_get_provisional_writes(n);
}

void registry_notify_provisional(struct node *n)
{
    const struct catalog_invalidated_query *touched;
    if (catalog_get_blocking_queries_to_wake(n->state.registry->catalog, &touched))
        subsystems_on_catalog_changed(n, n->state.registry->catalog);
    if (!registry_has_no_provisional(n))
        arm_timer(n);
}

/* ---- other members ---- */

struct partition_peer *registry_recovery_state(struct node *n, uint64_t member_id)
{
    const struct member *m = cluster_find_member(n, member_id);
    if (!m || member_id == n->header.member_id)
        return NULL;
    struct partition_peer *p = &state(n)->peers[m - replica_members(n)->members];
    if (p->id != member_id)
        *p = (struct partition_peer){ .id = member_id };
    return p;
}

void registry_send_to_peer(struct node *n, uint64_t id, const struct peer_frame *f)
{
    if (peers_connected(n, id) && peers_queued_bytes(n, id) < QUEUE_BYTES)
        peers_send(n, id, f);
    node_schedule_immediate_loop_iteration(n);
}

void registry_broadcast_to_peers(struct node *n, const struct peer_frame *f)
{
    for (size_t i = 0; i < replica_members(n)->n; i++)
        if (replica_members(n)->members[i].id != n->header.member_id)
            registry_send_to_peer(n, replica_members(n)->members[i].id, f);
}

static void request_entries(struct node *n, const struct partition_peer *p)
{
    struct peer_frame f = { .type = PEER_JOURNAL_ASK };
    if (!p)
        return;
    f.journal_ask.asked_ms = (uint64_t)loop_lasting_ms();
    f.journal_ask.process = p->process;
    f.journal_ask.after = p->copied;
    registry_send_to_peer(n, p->id, &f);
}

static void send_entries(struct node *n, uint64_t to, const struct peer_journal_ask *a)
{
    struct peer_frame f = { .type = PEER_JOURNAL };
    struct buf entries;
    buf_open(&entries, &n->alloc);
    f.journal.asked_ms = a->asked_ms;
    f.journal.process = state(n)->process;
    f.journal.last = provisional_encode_pending(registry_get_provisional_writes(n),
                                                a->process == state(n)->process ? a->after : 0,
                                                COPY_BYTES, &entries);
    f.journal.entries = buf_all(&entries);
    if (entries.len && entries.len <= PEER_ANSWER_MAX)
        registry_send_to_peer(n, to, &f);
    buf_close(&entries);
}

static void receive_entries(struct node *n, struct partition_peer *p, const struct peer_journal *j)
{
    uint64_t took_ms = (uint64_t)loop_lasting_ms() - j->asked_ms;
    if (!p || took_ms > PARTITION_REPLY_MS)
        return;
    enum err e = provisional_decode_pending(registry_get_mutable_provisional_writes(n), j->entries,
                                            (int64_t)took_ms / 2, false);
    registry_notify_provisional(n);
    /* Only log a failure to copy the peer's provisional writes. They are not lost, because the
     * member that accepted them still has them. */
    if (e != ERR_OK)
        slog(SLOG_WARN, "some provisional writes of another member are not shown here",
             "member=%llx error=%s", (unsigned long long)p->id, slog_quote(err_text(e)));
    p->process = j->process;
    p->copied = j->last;
}

/* True if frames that a peer sent during a network partition may still be arriving, as TCP delivers
 * them after the partition heals. Such frames mislead. If "I accepted this write 1 s ago" arrives
 * late, the peer's old write looks newer than our provisional writes.
 *
 * `round_trip_ms` is when we sent the last request that the peer has answered. If that was after
 * the partition, no delayed frames are left, because frames arrive in order. */
static bool may_be_delayed(struct node *n, int64_t round_trip_ms)
{
    return !registry_has_no_provisional(n) &&
           (round_trip_ms <= state(n)->no_leader_ms || round_trip_ms <= state(n)->no_quorum_ms);
}

/* True if frame `f` must be dropped because a network partition may have delayed it.
 *
 * This concerns only a peer's unsolicited report of a write's age ("I accepted this write 1 s
 * ago"). A delayed report makes the write look newer than it is.
 *
 * We drop such a report only if we will learn the age in another way. Before we merge our
 * provisional writes, we query the peers for these ages. So the report is dropped if that query
 * asks about this write, or has not been sent yet. */
static bool has_delayed_ages(struct node *n, uint64_t from, const struct peer_frame *f)
{
    if (f->type != PEER_ARRIVALS || f->arrivals.asked_ms)
        return false;
    const struct partition_peer *p = registry_recovery_state(n, from);
    struct span ages = f->arrivals.ages, question = buf_all(&state(n)->merging.question);
    uint64_t version, known_version;
    if (!p || !may_be_delayed(n, p->answered_ms) || !span_u64(&ages, &version))
        return false;
    while (span_u64(&question, &known_version))
        if (known_version == version)
            return true;
    return may_be_delayed(n, state(n)->merging.since_ms);
}

static bool on_frame(struct node *n, uint64_t from, const struct peer_frame *f)
{
    if (f->type == PEER_JOURNAL_ASK)
        send_entries(n, from, &f->journal_ask);
    else if (f->type == PEER_JOURNAL)
        receive_entries(n, registry_recovery_state(n, from), &f->journal);
    else if (!has_delayed_ages(n, from, f))
        return registry_handle_age_frame(n, from, f);
    return true;
}

static void send_ages(struct node *n)
{
    struct peer_frame f = { .type = PEER_ARRIVALS };
    struct buf *ages = &state(n)->ages;
    f.arrivals.ages = buf_all(ages);
    if (ages->len)
        registry_broadcast_to_peers(n, &f);
    buf_reset(ages);
}

void registry_record_write_time(struct node *n, const struct catalog_write *w,
                                const struct catalog_key_parts *key_parts, int64_t accepted_ms,
                                bool write_was_noop)
{
    provisional_record_check_time(registry_get_provisional_writes(n), w, key_parts, accepted_ms);
    provisional_record_commit_time(registry_get_provisional_writes(n), w->op, key_parts,
                                   accepted_ms, write_was_noop ? &state(n)->ages : NULL);
    send_ages(n);
}

static bool lacks_a_member(struct node *n)
{
    for (size_t i = 0; i < replica_members(n)->n; i++) {
        uint64_t id = replica_members(n)->members[i].id;
        if (id != n->header.member_id && !peers_connected(n, id))
            return true;
    }
    return false;
}

/* Records when a client reported a TTL check's status. Another member may have accepted a different
 * status without a quorum. Before that member merges its write, it asks us for the recorded time,
 * to decide which status is newer.
 *
 * We may have stopped by then. So while any member is unreachable, we also broadcast the time of a
 * warning or critical status at once. The time of a passing status is not broadcast. If that
 * message were delayed, the passing status would look newer than it is, and could override a later
 * failure. */
void registry_record_ttl_check_update_time(struct node *n, const struct catalog_write *w,
                                           const struct catalog_key_parts *key_parts,
                                           int64_t accepted_ms)
{
    bool shares = w->status != CATALOG_PASSING && lacks_a_member(n);
    provisional_record_ttl_time(registry_get_provisional_writes(n), w, key_parts, accepted_ms,
                                shares ? &state(n)->ages : NULL);
    send_ages(n);
}

bool registry_any_may_be_provisional(struct node *n)
{
    struct partition *p = state(n);
    int64_t now = loop_lasting_ms();
    bool complete = p->complete_term == n->header.term;
    for (size_t i = 0; complete && i < replica_members(n)->n; i++) {
        uint64_t id = replica_members(n)->members[i].id;
        struct raft_progress progress;
        complete = id == n->header.member_id ||
                   (replica_get_follower_progress(n, id, &progress) && !progress.snapshot &&
                    now - progress.heard_ms < ABSENT_MS);
    }
    p->complete_term = n->header.term;
    if (!complete)
        p->complete_ms = now;
    return registry_supports_writes_without_quorum(n) && now - p->complete_ms < MERGE_MS;
}

int64_t registry_all_reachable_for_ms(const struct node *n)
{
    return replica_members(n)->alone ? INT64_MAX : loop_lasting_ms() - state(n)->complete_ms;
}

/* ---- health by this member's own probes ---- */

void registry_record_provisional_heartbeat(struct node *n, const struct catalog_instance *i)
{
    state(n)->good += !replica_leader_id(n);
    if (!registry_has_no_provisional(n))
        provisional_record_heartbeat(registry_get_provisional_writes(n), i);
}

bool registry_try_provisional_probe(struct node *n, const struct catalog_instance *i,
                                    const struct catalog_probe_report *report)
{
    struct partition *p = state(n);
    bool good = report->status != CATALOG_CRITICAL,
         uncommitted = kv_version_is_standalone(i->record);
    if (good && !report->look && uncommitted)
        provisional_record_heartbeat(registry_get_provisional_writes(n), i);
    if (!registry_is_provisional(n))
        return uncommitted;
    *(good ? &p->good : &p->bad) += 1;
    /* Trust a failed probe only while at most half of the probes fail. Beyond that, this member's
     * own network is the more likely cause. */
    provisional_record_probe_result(registry_get_mutable_provisional_writes(n), i, report,
                                    p->bad <= p->good);
    registry_notify_provisional(n);
    return true;
}

/* ---- time ---- */

/* Periodic work for the registry writes that were accepted without a quorum. If there is a leader,
 * it commits them. Otherwise it fetches those that other members have accepted. The timer runs only
 * while such writes are pending or there is no leader. */
static void tick(void *context)
{
    struct node *n = context;
    struct partition *p = state(n);
    if (!registry_get_catalog_if_ready(n) || n->state.stopping)
        return;
    provisional_show_in_catalog(registry_get_mutable_provisional_writes(n),
                                replica_leader_id(n) != 0);
    registry_notify_provisional(n);
    p->journal.failed = false;
    registry_journal_start_flush(n);
    if (replica_leader_id(n)) {
        p->good = p->bad = 0;
        registry_merge_step(n);
        return;
    }
    p->no_leader_ms = loop_lasting_ms();
    for (size_t i = 0; i < replica_members(n)->n; i++)
        request_entries(n, registry_recovery_state(n, replica_members(n)->members[i].id));
    arm_timer(n);
}

static void each_second(struct node *n)
{
    struct partition *p = state(n);
    if (++p->sweeps % HALF_LIFE_S == 0) {
        p->good = (p->good + 1) / 2;
        p->bad /= 2;
    }
    if (!replica_leader_id(n) || !registry_has_no_provisional(n) || p->journal.failed)
        arm_timer(n);
}

/* ---- state changes ---- */

/* True if a slow link makes this member apply writes long after they were committed. Normally a
 * member assumes that a write was made when it arrived. A late member must not, or the write would
 * look newer than provisional writes that were really made after it. */
static bool applies_late(struct node *n)
{
    return !registry_has_no_provisional(n) &&
           replica_staleness_ms(n) >= n->params.election_timeout_ms / 2;
}

static void changed(struct node *n, const struct machine_done *d)
{
    if (!registry_supports_writes_without_quorum(n) && registry_has_no_provisional(n))
        return;
    bool fresh = replica_is_caught_up(n) && !applies_late(n) &&
                 !may_be_delayed(n, state(n)->merging.since_ms);
    provisional_on_commit(registry_get_provisional_writes(n), d->own, d->n_own, fresh,
                          &state(n)->ages);
    send_ages(n);
    if (!registry_has_no_provisional(n))
        arm_timer(n);
}

static void rebuild(struct node *n)
{
    provisional_prepare_rebuild(state(n)->entries);
}

static void measure(struct node *n, struct gauges *g)
{
    g->provisional_entries = (double)provisional_get_stats(state(n)->entries)->entries;
    g->provisional_history_bytes =
        (double)catalog_provisional_value_history_bytes(n->state.registry->catalog);
}

static void health(struct node *n, struct buf *out)
{
    size_t entries = provisional_get_stats(state(n)->entries)->entries;
    if (entries)
        buf_format(out, "services: %zu provisional writes wait to be merged\n", entries);
}

/* ---- lifecycle ---- */

static bool open(struct node *n)
{
    struct registry *d = n->state.registry;
    struct partition *p = d->partition = mem_zero(&n->alloc, sizeof(*p));
    p->entries = provisional_open(d->catalog, loop_random());
    p->process = loop_random() | 1;
    p->timer = (struct loop_timer){ .callback = tick, .context = n };
    p->journal.node = p->merging.node = n;
    p->no_leader_ms = loop_lasting_ms();
    p->journal.worker = thread_pool_open(&n->alloc, n->loop, "confman-journal", THREAD_NORMAL, 1);
    buf_open(&p->journal.batch, &n->alloc);
    buf_open(&p->merging.question, &n->alloc);
    buf_open(&p->ages, &n->alloc);
    return true;
}

static void close(struct node *n)
{
    struct partition *p = state(n);
    loop_timer_clear(n->loop, &p->timer);
    provisional_close(p->entries);
    buf_close(&p->journal.batch);
    buf_close(&p->merging.question);
    buf_close(&p->ages);
    mem_free(&n->alloc, p, sizeof(*p));
}

const struct subsystem partition_subsystem = { .name = "partition",
                                               .open = open,
                                               .begin = registry_journal_load,
                                               .end = registry_journal_stop,
                                               .close = close,
                                               .changed = changed,
                                               .ours_alone = true,
                                               .dropped = rebuild,
                                               .installed = rebuild,
                                               .tick = each_second,
                                               .frame = on_frame,
                                               .measure = measure,
                                               .health = health };
