/* The proposer: drives the commands of each loop iteration through Raft, the disk and the state
 * machine.
 *
 * At the end of an iteration, its commands are submitted as entries. If the disk is idle, all
 * pending records go to it as one batch. When the write completes, Raft receives PERSISTED, and
 * committed entries are applied and answered. The next batch grows while the disk is busy, which
 * gives group commit without a timer. */
#include "node/replica/replica_int.h"
#include "base/check.h"
#include "core/txn/txn.h"
#include "node/replica/reconfigure.h"

/* Placeholder for a proposal that needs a read barrier but has not requested one yet. */
#define FENCE_DUE UINT64_MAX

/* Delay of a commit record. Each record can cost a sync of its own. */
enum { COMMIT_RECORD_MS = 200 };

/* ---- proposals ---- */

bool replica_has_applied_known_commit(const struct node *n)
{
    struct raft_known known = raft_known(n->state.replica->raft);
    return known.at_ms && n->machine.applied_index >= known.index;
}

/* Below the floor, only the raise may enter the log. It comes soon, so the error is retryable. */
static enum err check_cluster_version(const struct node *n, const struct request *r)
{
    bool allowed = r->type == REQUEST_LEVEL || machine_supports(&n->machine, FEATURE_FLOOR);
    return allowed ? ERR_OK : ERR_NO_LEADER;
}

static enum err check_regions(struct node *n, const struct request *r)
{
    const struct replica_region_hooks *hooks = region_hooks_of(n);
    return hooks ? hooks->admit(n, r, &n->state.replica->stamped) : ERR_OK;
}

static enum err check_admission(struct node *n, const struct request *r, bool asked)
{
    enum err e = check_cluster_version(n, r);
    if (e == ERR_OK)
        e = check_regions(n, r);
    if (e == ERR_OK)
        e = store_space_admit_write(n, r);
    if (e != ERR_OK)
        return e;
    /* The leader would commit the write, but this member could not apply it and respond. */
    if (asked && n->state.replica->space.log_blocked && !replica_is_leader(n))
        return ERR_UNHEALTHY;
    bool urgent = !asked || r->type == REQUEST_LEASE_REVOKE;
    return replica_is_overloaded(n, urgent) ? ERR_TOO_MANY_REQUESTS : ERR_OK;
}

/* Pending commands must fit into one log batch, and each into the send queue of a peer. A small
 * request can make a large command: a rollback takes its values from the history. */
enum {
    COMMAND_BYTES_MAX = 30 << 20,
    WAITING_BYTES_MAX = 40 << 20,
    COMMAND_SMALL_BYTES = 64, /* Commands up to this size may exceed WAITING_BYTES_MAX. */
};
_Static_assert((int)WAITING_BYTES_MAX < (int)LOG_BATCH_BYTES_MAX, "they must fit into a batch");

/* Removes the last command, which begins at offset start, if it exceeds the size limits or the log
 * has no space for it. */
static enum err check_command_size(struct node *n, const struct request *request, size_t start)
{
    struct replica *r = n->state.replica;
    size_t size = r->commands.len - start;
    bool full = r->commands.len + r->records.len > WAITING_BYTES_MAX && size > COMMAND_SMALL_BYTES;
    enum err e = size > COMMAND_BYTES_MAX ? ERR_REQUEST_TOO_LARGE
                 : full                   ? ERR_TOO_MANY_REQUESTS
                                          : store_space_check_log(n, request);
    if (e != ERR_OK)
        r->commands.len = start;
    return e;
}

/* Returns a random positive lease id that is not in use. */
static int64_t random_lease_id(struct node *n)
{
    int64_t id;
    do
        id = (int64_t)(prng_next(&n->state.replica->prng) >> 1);
    while (id == 0 || lease_known(n->machine.lease, id));
    return id;
}

/* True if only the leader may propose the request. */
static bool is_leader_only(const struct request *r)
{
    if (r->type == REQUEST_REGION)
        return r->region.kind != REGION_DO_CHANGE && r->region.kind != REGION_DO_GOSSIP;
    return r->type == REQUEST_LEASE_EXPIRE || r->type == REQUEST_LEASE_NOTE ||
           r->type == REQUEST_LEVEL;
}

/* True if the client's credential needs no further check before its proposal enters the log. */
static bool is_confirmed(const struct node *n, const struct proposal *p)
{
    return !p->fence ||
           (replica_is_leader(n) && p->confirmed_term == n->state.replica->update.term);
}

/* Checks the client's credential again once the local state is recent enough to show a
 * revocation. */
static void try_confirm(struct node *n, struct proposal *p)
{
    if (is_confirmed(n, p))
        return;
    if (read_barrier_has_passed(n, p->fence))
        p->fence = 0;
    else if (read_barrier_is_unnecessary(n))
        p->confirmed_term = n->state.replica->update.term;
    else
        return;
    p->refused = p->waiter->ops->confirm(p->waiter);
}

/* Returns a copy of the request with its reserve class, for the leader and the state machine. */
static struct request with_reserve_class(struct node *n, const struct request *r)
{
    struct request copy = *r;
    copy.reserve = store_space_get_write_priority(n, r);
    return copy;
}

/* Queues the proposal of the command that was appended last. */
static void push_proposal(struct node *n, struct proposal p)
{
    VEC_PUSH(&n->state.replica->command_ends, &n->alloc, n->state.replica->commands.len);
    VEC_PUSH(&n->state.replica->submitted, &n->alloc, p);
}

static enum err propose(struct node *n, const struct request *r, struct proposal p)
{
    struct request classified = with_reserve_class(n, r);
    r = &classified;
    struct waiter *t = p.waiter;
    p.own = is_leader_only(r);
    /* A switch-off or a revocation does not wait for another write's turn. */
    p.planned &= r->reserve.class != RESERVE_EMERGENCY || p.conflicts >= WRITE_TURN_CONFLICTS;
    p.since_ms = loop_now_ms(n->loop);
    if (t && t->dry_run && r->type != REQUEST_AUTHENTICATE)
        return ERR_NOT_BUILT;
    if (t && t->ops->unconfirmed && t->ops->unconfirmed(t))
        p.fence = FENCE_DUE;
    try_confirm(n, &p);
    enum err e = p.refused != ERR_OK ? p.refused : check_admission(n, r, t != NULL);
    if (e != ERR_OK)
        return e;
    bool choose = r->type == REQUEST_LEASE_GRANT && r->lease.id == 0;
    size_t start = n->state.replica->commands.len;
    struct request compact;
    if (r->type == REQUEST_COMPACT)
        r = compactor_add_retention(n, r, &compact);
    machine_command(r, loop_wall_ms(n->loop), choose ? random_lease_id(n) : 0,
                    &n->state.replica->commands);
    CHECK(n->state.replica->commands.len > start);
    e = check_command_size(n, r, start);
    if (e != ERR_OK)
        return e;
    if (t) {
        t->waiting++;
        p.note = t->ops->note ? t->ops->note(t, r) : NULL;
    }
    if (p.planned && write_turn_delay_write_if_contended(
                         n, span_from(buf_all(&n->state.replica->commands), start), &p)) {
        n->state.replica->commands.len = start;
    } else {
        store_space_charge_write_to_reserve(n, r);
        push_proposal(n, p);
    }
    n->state.replica->has_new_work = true;
    return ERR_OK;
}

enum err replica_propose(struct node *n, const struct request *r, struct waiter *t, int64_t lease)
{
    return propose(n, r, (struct proposal){ .waiter = t, .lease = lease });
}

enum err replica_propose_planned(struct node *n, const struct request *r, struct waiter *t,
                                 uint8_t conflicts)
{
    return propose(n, r, (struct proposal){ .waiter = t, .planned = true, .conflicts = conflicts });
}

enum err replica_propose_txn(struct node *n, const struct txn *t)
{
    if (replica_is_stalled(n) && !replica_is_leader(n))
        return ERR_UNHEALTHY;
    struct request r = txn_to_request(t, true);
    enum err e = request_check(&r, &n->turn);
    return e == ERR_OK ? replica_propose(n, &r, NULL, 0) : e;
}

/* True if this member would forward the write, and the leader would refuse it for full disks. */
static bool leader_lacks_space_for(struct node *n, const struct request *r)
{
    uint64_t leader = replica_leader_id(n);
    return leader && !replica_is_leader(n) && request_cost(r) &&
           (replica_member_has_full_disk(n, leader) ||
            replica_is_quorum_blocked_by_full_disks(n)) &&
           !store_space_get_write_priority(n, r).class;
}

enum err replica_dry_run(struct node *n, const struct request *r)
{
    struct request classified = with_reserve_class(n, r);
    r = &classified;
    enum err e = check_admission(n, r, true);
    if (e == ERR_OK)
        e = leader_lacks_space_for(n, r) ? ERR_NOSPACE : store_space_check_log(n, r);
    if (e == ERR_OK)
        e = request_barred(&n->machine.alarms, r);
    return e == ERR_OK ? machine_would(&n->machine, r, &n->turn) : e;
}

void replica_set_author_check(struct node *n, author_check *check)
{
    n->state.replica->check_author = check;
}

/* Validates a forwarded command. It must be applicable and must not be leader-only. */
static enum err check_forwarded(struct node *n, struct span command, struct request *r)
{
    enum err e = machine_command_read(command, &n->turn, r);
    if (e == ERR_OK && is_leader_only(r))
        e = ERR_BAD_REQUEST;
    if (e == ERR_OK)
        e = check_cluster_version(n, r);
    if (e == ERR_OK)
        e = request_check(r, &n->turn);
    /* etcd's clients may not delete and put one key in a transaction, but Consul's may. */
    if (e == ERR_KEY_DUPLICATE && r->auth_revision == REQUEST_BY_NODE)
        e = ERR_OK;
    if (e == ERR_OK && n->state.replica->check_author)
        e = n->state.replica->check_author(n, r);
    if (e == ERR_OK)
        e = check_regions(n, r);
    /* The log does not show which writes are raw, so only their proposer can classify them. */
    r->plain = true;
    return e == ERR_OK ? store_space_admit_write(n, r) : e;
}

static enum err add_command(struct node *n, struct span command, struct proposal p)
{
    struct request r, compact;
    enum err e = check_forwarded(n, command, &r);
    if (e != ERR_OK)
        return e;
    size_t start = n->state.replica->commands.len;
    if (r.type == REQUEST_COMPACT) /* the leader decides how much history is kept */
        machine_command(compactor_add_retention(n, &r, &compact), loop_wall_ms(n->loop), 0,
                        &n->state.replica->commands);
    else
        buf_span(&n->state.replica->commands, command);
    e = check_command_size(n, &r, start);
    if (e != ERR_OK)
        return e;
    store_space_charge_write_to_reserve(n, &r);
    push_proposal(n, p);
    return ERR_OK;
}

enum err proposer_add_forwarded(struct node *n, struct span command, struct proposal p)
{
    if (n->state.replica->update.role != RAFT_LEADER)
        return ERR_NO_LEADER;
    if (replica_is_overloaded(n, false))
        return ERR_TOO_MANY_REQUESTS;
    return write_turn_delay_write_if_contended(n, command, &p) ? ERR_OK
                                                               : add_command(n, command, p);
}

enum err proposer_add_released(struct node *n, struct span command, struct proposal p)
{
    p.confirmed_term = 0;              /* A revocation may have overtaken the write. */
    p.since_ms = loop_now_ms(n->loop); /* The wait for a turn is not a sign of overload. */
    return add_command(n, command, p);
}

struct proposal *proposer_newest_proposal(struct node *n)
{
    struct replica *r = n->state.replica;
    return r->submitted.n ? &r->submitted.items[r->submitted.n - 1] : NULL;
}

void replica_await_last_proposal(struct node *n, struct waiter *waiter)
{
    struct proposal *p = proposer_newest_proposal(n);
    CHECK(p && !p->waiter);
    p->waiter = waiter;
    waiter->waiting++;
}

void replica_observe_last_proposal(struct node *n, struct proposal_observer *note)
{
    struct proposal *p = proposer_newest_proposal(n);
    CHECK(p && !p->note);
    p->note = note;
}

void proposal_report_failure(struct node *n, const struct proposal *p, enum err e)
{
    n->metrics.proposals_failed += !p->timed_out;
    if (p->note)
        p->note->end(n, p->note, e, NULL, NULL);
    if (p->lease) {
        lease_not_proposed(n->machine.lease, p->lease);
        leasing_arm_timer(n);
        n->state.replica->renewals_due = true;
    }
    if (p->peer)
        forward_send_proposal_result(n, p, e, 0, 0);
    if (p->waiter)
        waiter_deliver_error(n, p->waiter, e);
}

/* ---- Raft and disk ---- */

static void queue_records(struct node *n, const struct raft_update *u)
{
    if (!u->number)
        return;
    size_t start = n->state.replica->records.len;
    n->state.replica->records_number = u->number;
    if (u->cut) {
        struct log_record r = { .type = LOG_TRUNCATE, .index = u->cut };
        log_batch_record(&n->state.replica->records, &r);
        n->state.replica->records_last = u->cut - 1;
    }
    if (u->hard_state_changed) {
        struct log_record r = { .type = LOG_HARD_STATE, .term = u->term, .vote = u->vote };
        log_batch_record(&n->state.replica->records, &r);
    }
    for (size_t i = 0; i < u->n_entries; i++) {
        const struct raft_entry *e = &u->entries[i];
        struct log_record r = { .type = LOG_ENTRY,
                                .index = e->index,
                                .term = e->term,
                                .entry_type = (uint8_t)e->type,
                                .data = e->data };
        log_batch_record(&n->state.replica->records, &r);
        n->state.replica->records_last = e->index;
    }
    store_space_update_follower(n, n->state.replica->records.len - start);
}

/* A member that restarts without a leader applies its log only up to the last commit record. Every
 * applied entry therefore needs one, or the member would return to old data and credentials. */
static bool needs_commit_record(const struct node *n)
{
    const struct replica *r = n->state.replica;
    return n->machine.applied_index > r->stored_commit && !r->cluster.alone &&
           !transfer_is_installing_snapshot(n);
}

static void schedule_commit_record(struct node *n)
{
    struct replica *r = n->state.replica;
    if (r->upkeep && !r->commit_timer.place && needs_commit_record(n))
        loop_timer_set(n->loop, &r->commit_timer, loop_now_ms(n->loop) + COMMIT_RECORD_MS);
}

void proposer_on_commit_timer(void *context)
{
    struct node *n = context;
    struct log_record r = { .type = LOG_COMMIT,
                            .index = n->machine.applied_index,
                            .term = n->machine.applied_term };
    if (!needs_commit_record(n))
        return;
    n->state.replica->stored_commit = r.index;
    store_space_update_follower(n, 0);
    log_batch_record(&n->state.replica->records, &r);
    node_schedule_immediate_loop_iteration(n);
}

/* A leader may discard uncommitted entries that were read at startup, by a truncation or with a
 * checkpoint. They will never be applied, and the entries that replace them are new. */
static void forget_discarded_entries(struct replica *r, const struct raft_update *u)
{
    uint64_t kept = u->cut ? u->cut - 1 : raft_last_index(r->raft);
    if (r->ready_index > kept)
        r->ready_index = kept;
    if (r->auth_index > kept)
        r->auth_index = kept;
}

void proposer_handle_update(struct node *n, const struct raft_update *u)
{
    CHECK(!n->state.replica->taking); /* an update must be handled before the next step */
    n->state.replica->taking = true;
    if (u->leader != n->state.replica->update.leader && u->leader != 0) {
        n->metrics.leader_changes++;
        slog(SLOG_INFO, "leader", "term=%llu leader=%llx self=%llx", (unsigned long long)u->term,
             (unsigned long long)u->leader, (unsigned long long)n->header.member_id);
    }
    n->metrics.elections +=
        u->role == RAFT_CANDIDATE && n->state.replica->update.role != RAFT_CANDIDATE;
    leasing_on_raft_update(n, u);
    queue_records(n, u);
    forget_discarded_entries(n->state.replica, u);
    n->state.replica->update = *u;
    n->header.term = u->term;
    forward_on_raft_update(n, u);
    cluster_on_raft_update(n, u);
    if (n->state.replica->upkeep)
        proposer_arm_raft_timer(n);
    n->state.replica->taking = false;
}

/* Converts between clocks: Raft's clock keeps running during suspend, and the loop's does not. */
void proposer_arm_raft_timer(struct node *n)
{
    int64_t left_ms = n->state.replica->update.timeout_ms - loop_lasting_ms();
    if (n->state.replica->update.timeout_ms != INT64_MAX)
        loop_timer_set(n->loop, &n->state.replica->raft_timer, loop_clock_us() / 1000 + left_ms);
}

enum err proposer_step_raft(struct node *n, struct raft_event *event, struct raft_update *u)
{
    event->now_ms = loop_lasting_ms();
    return raft_step(n->state.replica->raft, event, u);
}

enum err proposer_step_raft_and_update(struct node *n, struct raft_event *event)
{
    struct raft_update u;
    enum err e = proposer_step_raft(n, event, &u);
    proposer_handle_update(n, &u);
    return e;
}

static struct span command_at(const struct node *n, size_t i)
{
    size_t start = i ? n->state.replica->command_ends.items[i - 1] : 0;
    return span_of(n->state.replica->commands.data + start,
                   n->state.replica->command_ends.items[i] - start);
}

/* Removes the first count pending commands. */
static void submitted_drop(struct node *n, size_t count)
{
    if (count == n->state.replica->submitted.n) {
        n->state.replica->submitted.n = n->state.replica->command_ends.n = 0;
        buf_shrink(&n->state.replica->commands, KEEP_BYTES);
        return;
    }
    size_t bytes = count ? n->state.replica->command_ends.items[count - 1] : 0,
           left = n->state.replica->submitted.n - count;
    buf_consume(&n->state.replica->commands, bytes);
    for (size_t i = 0; i < left; i++) {
        n->state.replica->submitted.items[i] = n->state.replica->submitted.items[count + i];
        n->state.replica->command_ends.items[i] =
            n->state.replica->command_ends.items[count + i] - bytes;
    }
    n->state.replica->submitted.n = n->state.replica->command_ends.n = left;
}

static void submitted_fail(struct node *n, size_t count, enum err e)
{
    if (!count)
        return;
    struct proposal *p = ARENA_ARRAY(&n->turn, struct proposal, count);
    memcpy(p, n->state.replica->submitted.items, count * sizeof(*p));
    submitted_drop(n, count);
    for (size_t i = 0; i < count; i++)
        proposal_report_failure(n, &p[i], e);
}

void proposer_fail_all(struct node *n)
{
    struct awaited *first;
    write_turn_fail_all_delayed_writes(n);
    large_delete_abort(n, ERR_TIMEOUT);
    submitted_fail(n, n->state.replica->submitted.n, ERR_STOPPED);
    while ((first = proposal_queue_peek(&n->state.replica->awaited)) != NULL) {
        struct proposal p = first->proposal;
        proposal_queue_pop(&n->state.replica->awaited);
        proposal_report_failure(n, &p, ERR_TIMEOUT);
    }
    forward_fail_pending_requests(n);
    leasing_fail_renewals(n);
    reconfigure_close(n);
}

/* Returns a command that carries the leader's clock reading, which orders the writes that are
 * replicated between regions. Returns an empty span if no pending command needs it. */
static struct span clock_command(struct node *n, size_t count)
{
    struct replica *r = n->state.replica;
    struct request clock;
    size_t start = r->commands.len;
    if (!r->stamped || !region_hooks_of(n))
        return SPAN_NONE;
    r->stamped = count < r->submitted.n; /* a remaining command may need the clock too */
    r->regions->clock(n, &clock);
    machine_command(&clock, loop_wall_ms(n->loop), 0, &r->commands);
    struct span bytes = arena_copy(&n->turn, span_from(buf_all(&r->commands), start));
    r->commands.len = start;
    return bytes;
}

/* Submits the first count commands as consecutive entries. Members that forwarded a command are
 * sent its index before they receive the entry. */
static void submit_to_raft(struct node *n, size_t count)
{
    struct raft_update u;
    struct span *data = ARENA_ARRAY(&n->turn, struct span, count + 1);
    data[0] = clock_command(n, count);
    size_t clocks = data[0].len != 0;
    for (size_t i = 0; i < count; i++)
        data[clocks + i] = command_at(n, i);
    struct raft_event event = { .type = RAFT_SUBMIT, .submit = { data, clocks + count } };
    enum err e = proposer_step_raft(n, &event, &u);
    if (e != ERR_OK) {
        proposer_handle_update(n, &u);
        submitted_fail(n, count, e == ERR_OVERLOADED ? ERR_TOO_MANY_REQUESTS : e);
        return;
    }
    uint64_t first = u.entries[0].index + clocks;
    for (size_t i = 0; i < count; i++) {
        struct proposal p = n->state.replica->submitted.items[i];
        if (p.peer)
            forward_send_proposal_result(n, &p, ERR_OK, first + i, u.term);
        else
            proposal_queue_add(&n->state.replica->awaited, &n->alloc,
                               (struct awaited){ first + i, u.term, p });
    }
    submitted_drop(n, count);
    proposer_handle_update(n, &u);
}

static void forward_to_leader(struct node *n, size_t count)
{
    /* A proposal that another member forwarded is not forwarded again. */
    struct proposal *refused = ARENA_ARRAY(&n->turn, struct proposal, count);
    size_t n_refused = 0;
    for (size_t i = 0; i < count; i++) {
        struct proposal p = n->state.replica->submitted.items[i];
        if (p.peer) {
            refused[n_refused++] = p;
            continue;
        }
        forward_command_to_leader(n, command_at(n, i), p);
        n->state.replica->submitted.items[i].waiter = NULL;
        /* The forwarded copy now owns the waiter and the observer. */
        n->state.replica->submitted.items[i].note = NULL;
    }
    submitted_drop(n, count);
    for (size_t i = 0; i < n_refused; i++)
        proposal_report_failure(n, &refused[i], ERR_NO_LEADER);
}

/* Fails the proposals that have waited too long for a leader or a read barrier. */
static void fail_timed_out(struct node *n)
{
    int64_t before = loop_now_ms(n->loop) - REQUEST_TIMEOUT_MS;
    size_t old = 0;
    while (old < n->state.replica->submitted.n &&
           n->state.replica->submitted.items[old].since_ms < before)
        old++;
    if (old)
        submitted_fail(n, old, ERR_NO_LEADER);
}

/* Fails the proposals that must not go on: leader-only proposals after this node lost leadership,
 * proposals that require a leader when the cluster has had none for a while, and proposals whose
 * credential check failed. */
static void fail_invalidated(struct node *n)
{
    size_t kept = 0, bytes = 0, n_void = 0;
    struct proposal *voids =
        ARENA_ARRAY(&n->turn, struct proposal, n->state.replica->submitted.n + 1);
    for (size_t i = 0, start = 0; i < n->state.replica->submitted.n; i++) {
        struct proposal p = n->state.replica->submitted.items[i];
        size_t end = n->state.replica->command_ends.items[i];
        if (p.refused || (!replica_is_leader(n) &&
                          (p.own || waiter_must_fail_for_lack_of_leader(n, p.waiter)))) {
            voids[n_void++] = p;
        } else {
            memmove(n->state.replica->commands.data + bytes,
                    n->state.replica->commands.data + start, end - start);
            bytes += end - start;
            n->state.replica->submitted.items[kept] = p;
            n->state.replica->command_ends.items[kept++] = bytes;
        }
        start = end;
    }
    n->state.replica->submitted.n = n->state.replica->command_ends.n = kept;
    n->state.replica->commands.len = bytes;
    for (size_t i = 0; i < n_void; i++) /* done last, because a callback may propose again */
        proposal_report_failure(n, &voids[i], voids[i].refused ? voids[i].refused : ERR_NO_LEADER);
}

/* Submits the pending proposals to Raft, or forwards them to the leader. They keep their order, so
 * a proposal whose credential check waits for a read barrier delays those behind it. */
static void submit(struct node *n)
{
    struct replica *r = n->state.replica;
    bool refused = false;
    size_t count = 0;
    for (size_t i = 0; i < r->submitted.n; i++) {
        try_confirm(n, &r->submitted.items[i]);
        refused = refused || r->submitted.items[i].refused;
    }
    if (refused || r->update.role != RAFT_LEADER)
        fail_invalidated(n);
    while (count < r->submitted.n && is_confirmed(n, &r->submitted.items[count]))
        count++;
    if (count && r->update.role == RAFT_LEADER)
        submit_to_raft(n, count);
    else if (count && forward_can_reach_leader(n))
        forward_to_leader(n, count);
    else
        fail_timed_out(n);
}

/* Requests read barriers (fences) for the proposals whose credential must be checked again. If a
 * barrier's read index request fails, any later barrier that passes releases the proposal too. */
static void request_fences(struct node *n)
{
    struct replica *r = n->state.replica;
    for (size_t i = 0; i < r->submitted.n; i++) {
        struct proposal *p = &r->submitted.items[i];
        if (is_confirmed(n, p))
            continue;
        if (p->fence == FENCE_DUE)
            p->fence = read_barrier_begin(n);
        else if (!r->fences.waiter.waiting)
            read_barrier_begin(n);
    }
    read_barrier_send_read_index_request(n);
}

static void disk_run(struct job *job)
{
    struct disk_job *d = (struct disk_job *)job;
    int64_t start_us = loop_clock_us();
    d->err = storage_append(d->node->state.replica->storage, buf_all(&d->records), d->last,
                            d->spare, &d->spare_used);
    d->took_us = loop_clock_us() - start_us;
    d->next_segment_bytes = storage_next_segment_bytes(d->node->state.replica->storage);
    d->unused_segment_bytes = storage_unused_segment_bytes(d->node->state.replica->storage);
}

static void disk_done(struct job *job)
{
    struct disk_job *d = (struct disk_job *)job;
    struct node *n = d->node;
    n->state.replica->disk_busy = false;
    n->state.replica->next_segment_bytes = d->next_segment_bytes;
    n->state.replica->space.unused_segment_bytes = d->unused_segment_bytes;
    if (d->spare_used)
        n->state.replica->spare = 0;
    n->state.replica->space.log_blocked = d->err == ERR_DISK_FULL;
    if (d->err == ERR_DISK_FULL) {
        d->waiting = true; /* nothing was written; retry the batch when there is space */
        d->may_retry = false;
        n->state.replica->space.disk_low = true;
        return;
    }
    if (d->err != ERR_OK) {
        /* After a failed write or sync the state of the disk is unknown, so the process must
         * stop. */
        slog(SLOG_ERROR, "writing the log failed; look at the disk, then start again", "error=%s",
             slog_quote(err_text(d->err)));
        loop_die();
    }
    n->metrics.batches++;
    n->metrics.log_bytes += d->records.len;
    store_space_check_disk_after_log_append(n, d->records.len);
    histogram_add(&n->metrics.sync_seconds, d->took_us);
    histogram_add(&n->metrics.fine_sync_seconds, d->took_us);
    if (!d->number) /* only a commit record: Raft has stored nothing since startup */
        return;
    struct raft_event event = { .type = RAFT_PERSISTED, .persisted = d->number };
    enum err e = proposer_step_raft_and_update(n, &event);
    CHECK(e == ERR_OK);
}

static void start_disk_write(struct node *n)
{
    struct disk_job *d = &n->state.replica->disk_job;
    if (n->state.replica->disk_busy ||
        (d->waiting ? !d->may_retry : !n->state.replica->records.len))
        return;
    if (!d->waiting) {
        struct buf empty = d->records;
        d->records = n->state.replica->records;
        d->last = n->state.replica->records_last;
        d->number = n->state.replica->records_number;
        buf_shrink(&empty, KEEP_BYTES);
        n->state.replica->records = empty;
    }
    d->waiting = false;
    d->spare = n->state.replica->spare;
    d->job = (struct job){ .run = disk_run, .done = disk_done };
    n->state.replica->disk_busy = true;
    thread_submit(n->state.replica->disk, &d->job);
}

/* A checkpoint from the leader has replaced the state. Proposals at or below its index fail with an
 * unknown outcome, because their entries will never be applied here. */
void proposer_on_checkpoint_installed(struct node *n)
{
    struct awaited *first;
    while ((first = proposal_queue_peek(&n->state.replica->awaited)) &&
           first->index <= n->machine.applied_index) {
        struct awaited a = *first;
        proposal_queue_pop(&n->state.replica->awaited);
        proposal_report_failure(n, &a.proposal, ERR_LEADER_FAILED);
    }
    n->state.replica->stored_commit = n->machine.applied_index;
    subsystems_on_state_machine_installed(n);
    subsystems_recheck_permissions(n);
    digest_on_entry_applied(n);
    cluster_version_refuse_older_peers(n);
    node_schedule_immediate_loop_iteration(n);
}

/* A member cannot hear from the leader while it loads its state and replays its log. If that time
 * counted as time without a leader, a slow start would look like a partition, and the first
 * requests would be answered from the old state without waiting for a read index. */
static void exclude_startup_from_leaderless_time(struct node *n)
{
    struct replica *r = n->state.replica;
    if (r->log_replayed)
        return;
    r->log_replayed = n->machine.applied_index >= r->stored_commit;
    if (r->cluster.leaderless_ms)
        r->cluster.leaderless_ms = loop_clock_us() / 1000;
}

/* Starts the disk write before applying, so that the two overlap. Applying may propose more
 * commands, hence the second submit. */
void proposer_process_pending(struct node *n)
{
    submit(n);
    start_disk_write(n);
    apply_committed_entries(n);
    exclude_startup_from_leaderless_time(n);
    schedule_commit_record(n);
    leasing_retry_renewals(n);
    write_turn_pass_to_next_member_if_due(n);
    submit(n);
    write_turn_send_start_or_end_frame(n);
    start_disk_write(n);
    request_fences(n);
    n->state.replica->has_new_work = false;
    forward_process_reads(n); /* A write that waited for a read index is proposed here. */
}

void proposal_time_out(struct node *n, struct proposal *p)
{
    if (!p->waiter && !p->note)
        return;
    struct proposal late = *p;
    n->metrics.proposals_failed++;
    p->timed_out = true;
    p->note = NULL;
    p->waiter = NULL;
    if (late.note)
        late.note->end(n, late.note, ERR_TIMEOUT, NULL, NULL);
    if (late.waiter)
        waiter_deliver_error(n, late.waiter, ERR_TIMEOUT);
}

/* Times out the proposals of uncommitted entries. Such an entry may still be committed later. */
void proposer_expire_requests(struct node *n)
{
    struct awaited_queue *q = &n->state.replica->awaited;
    int64_t before = loop_now_ms(n->loop) - REQUEST_TIMEOUT_MS;
    for (size_t i = q->head; i < q->items.n; i++) {
        struct proposal *p = &q->items.items[i].proposal;
        if (p->since_ms < before)
            proposal_time_out(n, p);
    }
    large_delete_time_out(n, before);
    forward_expire_requests(n);
    n->state.replica->renewals_due = true; /* the retry fails those that are overdue */
}

/* ---- reads ---- */

bool replica_can_skip_read_index(struct node *n)
{
    if (n->state.replica->update.role != RAFT_LEADER || !n->state.replica->cluster.alone ||
        !machine_supports(&n->machine, FEATURE_FLOOR))
        return false;
    /* In a cluster of one, no client can have seen the effects of the large delete that is being
     * applied in steps, so the read can be ordered before that delete. */
    if (machine_is_bulk_delete_running(&n->machine) && n->state.replica->counting)
        return true;
    return raft_sole_voter_read_index(n->state.replica->raft) <= n->machine.applied_index;
}

inline void replica_read_local(struct node *n, const struct request *r, struct arena *arena,
                               struct reply *reply)
{
    machine_read(&n->machine, r, loop_now_ms(n->loop), arena, reply);
    n->metrics.ranges += r->type == REQUEST_RANGE;
    if (r->type == REQUEST_TXN && reply->err == ERR_OK)
        replica_record_txn_metrics(&n->metrics, &reply->txn);
}

/* ---- timers ---- */

void proposer_on_raft_timer(void *context)
{
    struct node *n = context;
    struct raft_event event = { .type = RAFT_TIMEOUT };
    if (transfer_is_installing_snapshot(
            n)) { /* no elections while a checkpoint is being installed */
        loop_timer_set(n->loop, &n->state.replica->raft_timer,
                       loop_now_ms(n->loop) + RAFT_HEARTBEAT_MS);
        return;
    }
    enum err e = proposer_step_raft_and_update(n, &event);
    CHECK(e == ERR_OK);
    replica_recompute_staleness(n);
}
