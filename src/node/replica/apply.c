/* Applies committed entries to the state machine and notifies the subsystems and waiters.
 *
 * An entry that deletes many keys is applied in steps, for a slice of each loop iteration, while
 * Raft, disk writes and reads continue. Later entries wait, and none of its effects are visible
 * until it is complete. */
#include "node/replica/replica_int.h"
#include "base/check.h"
#include "core/keys/keys.h"
#include "node/replica/peer/peers.h"
#include "node/replica/reconfigure.h"

static bool is_revoke(enum request_type type)
{
    return type == REQUEST_LEASE_REVOKE || type == REQUEST_LEASE_EXPIRE;
}

/* Counts operations as etcd does (mvcc/metrics_txn.go): each op, plus one transaction if there is
 * more than one op. */
static size_t count_ops(struct metrics *m, const struct kv_txn_result *t)
{
    size_t n = 0;
    for (size_t i = 0; i < t->n_ops; i++) {
        enum kv_op_type type = t->ops[i].type;
        m->ranges += type == KV_OP_RANGE;
        m->deletes += type == KV_OP_DELETE;
        n += type == KV_OP_TXN ? count_ops(m, t->ops[i].txn) : 1;
    }
    return n;
}

void replica_record_txn_metrics(struct metrics *m, const struct kv_txn_result *t)
{
    m->txns += count_ops(m, t) > 1;
}

static void count_changes(struct metrics *m, const struct kv_change *changes, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        const struct kv_version *v = changes[i].now;
        m->puts += !v->tombstone;
        m->puts_bytes += v->tombstone ? 0 : kv_key(v).len + v->value_size;
    }
}

static void count_applied(struct metrics *m, const struct reply *reply)
{
    if (reply->err != ERR_OK)
        return;
    m->deletes += reply->type == REQUEST_DELETE;
    if (reply->type == REQUEST_TXN)
        replica_record_txn_metrics(m, &reply->txn);
    m->leases_granted += reply->type == REQUEST_LEASE_GRANT;
    m->leases_revoked += is_revoke(reply->type);
}

/* Sends the subsystems one notification for all changes of an auth update. Its type is
 * REQUEST_USER_ADD or REQUEST_USER_DELETE if the update creates or deletes a user. */
static void publish_auth_changes(struct node *n, struct auth_changes changes)
{
    struct reply summary = { .type = REQUEST_AUTH_UPDATE };
    for (size_t i = 0; i < changes.n; i++) {
        struct request r = request_for_auth_change(&changes.items[i]);
        if (r.type == REQUEST_USER_ADD || r.type == REQUEST_USER_DELETE)
            summary = (struct reply){ .type = r.type, .login.user = r.auth.user };
    }
    subsystems_on_auth_command_applied(n, &summary);
}

/* Publishes the effects of an applied command. This runs before the next entry is applied, and the
 * waiter is notified last so that its next request sees all the effects.
 *
 * `auth_before` is the auth revision before the command. Other commands than those about users and
 * roles raise it too: a change of a project or of a parent, and a change from another region. */
static void publish_applied(struct node *n, const struct proposal *p, const struct machine_done *d,
                            uint64_t auth_before)
{
    const struct reply *reply = d->reply;
    count_applied(&n->metrics, reply);
    if (region_hooks_of(n))
        region_hooks_of(n)->applied(n, reply);
    if (reply->auth_changes.n)
        publish_auth_changes(n, reply->auth_changes);
    else if (request_of_auth(reply->type) && reply->err == ERR_OK)
        subsystems_on_auth_command_applied(n, reply);
    else if (auth_revision(n->machine.auth) != auth_before)
        publish_auth_changes(n, (struct auth_changes){ NULL, 0 });
    count_changes(&n->metrics, d->puts, d->n_puts);
    if (p->note)
        p->note->end(n, p->note, reply->err, reply, d);
    if (d->n_changes || d->n_own)
        subsystems_on_keys_changed(n, d);
    if (reply->type == REQUEST_LEVEL)
        cluster_version_on_applied(n);
    if (reply->type == REQUEST_LEASE_GRANT)
        leasing_arm_timer(n);
    if (is_revoke(reply->type) || reply->type == REQUEST_LEASE_NOTE)
        n->state.replica->renewals_due = true;
    if (p->waiter)
        waiter_deliver_reply(p->waiter, reply);
    arena_reset(&n->apply);
}

static bool any_reserved_key(const struct kv_change *changes, size_t n)
{
    for (size_t i = 0; i < n; i++)
        if (keys_is_reserved(kv_key(changes[i].now)))
            return true;
    return false;
}

/* Half of a large change can be the keys that hold its reason, which no subsystem follows. Without
 * them the other keys are in order, so that watchers are matched by ranges instead of by keys. */
static void leave_out_reasons(struct machine_done *d, struct arena *arena)
{
    struct kv_change *others = arena_alloc(arena, d->n_own * sizeof(*others));
    size_t count = 0;
    for (size_t i = 0; i < d->n_own; i++)
        if (!span_starts(kv_key(d->own[i].now), keys_prefix(KEYS_LOG)))
            others[count++] = d->own[i];
    if (count) {
        d->own = others;
        d->n_own = count;
    }
}

static void apply_command(struct node *n, const struct raft_entry *e, struct proposal p)
{
    struct reply reply;
    struct machine_done d = { .reply = &reply };
    uint64_t auth_before = auth_revision(n->machine.auth);
    enum err err = machine_apply(&n->machine, e->index, e->term, e->data, loop_now_ms(n->loop),
                                 &n->apply, &reply, &d.changes, &d.n_changes);
    if (err != ERR_OK) {
        slog(SLOG_ERROR, "the log holds a command that this build cannot apply; run a newer one",
             "index=%llu error=%s", (unsigned long long)e->index, slog_quote(err_text(err)));
        loop_die();
    }
    if (machine_is_bulk_delete_running(&n->machine)) {
        CHECK(!n->state.replica->long_done && !n->state.replica->long_proposal.waiter);
        n->state.replica->long_proposal = p;
        arena_reset(&n->apply);
        return;
    }
    d.puts = d.own = d.changes;
    d.n_puts = d.n_changes;
    d.n_own = any_reserved_key(d.changes, d.n_changes) ? d.n_changes : 0;
    if (d.n_own > KV_OPS_MAX)
        leave_out_reasons(&d, &n->apply);
    publish_applied(n, &p, &d, auth_before);
}

static void apply_members(struct node *n, const struct raft_entry *e, struct proposal p)
{
    machine_members(&n->machine, e->index, e->term, e->data);
    cluster_on_members_applied(n);
    if (p.waiter)
        waiter_deliver_reply(p.waiter, &(struct reply){ .type = REQUEST_MEMBERS });
}

/* Removes and returns the proposal that waits for the log entry with this `index` and `term`. All
 * other proposals up to `index` fail:
 * - A proposal at `index` from another term had no effect, because a new leader overwrote it.
 * - A proposal at a lower index has an unknown outcome. */
static struct proposal pop_awaited(struct node *n, uint64_t index, uint64_t term)
{
    struct proposal found = { .waiter = NULL };
    struct awaited *first;
    while ((first = proposal_queue_peek(&n->state.replica->awaited)) != NULL &&
           first->index <= index) {
        struct awaited a = *first;
        proposal_queue_pop(&n->state.replica->awaited);
        if (a.index == index && a.term == term)
            found = a.proposal;
        else
            proposal_report_failure(n, &a.proposal,
                                    a.index == index ? ERR_LEADER_CHANGED : ERR_LEADER_FAILED);
    }
    return found;
}

static void apply_entry(struct node *n, const struct raft_entry *e)
{
    struct proposal p = pop_awaited(n, e->index, e->term);
    leasing_before_apply(n, e->term);
    if (e->type == RAFT_COMMAND)
        apply_command(n, e, p);
    else if (e->type == RAFT_MEMBERS)
        apply_members(n, e, p);
    else
        machine_skip(&n->machine, e->index, e->term);
    if (!machine_is_bulk_delete_running(&n->machine))
        digest_on_entry_applied(n);
}

/* ---- entries that are applied in steps ---- */

/* Runs one step of a log entry that deletes too many keys to apply at once. Returns true if more
 * work remains. */
static bool step_long_entry(struct node *n)
{
    if (n->state.replica->long_done)
        return machine_bulk_delete_cleanup_step(&n->machine, n->state.replica->long_step);
    uint64_t auth_before = auth_revision(n->machine.auth);
    n->state.replica->long_done =
        machine_bulk_delete_step(&n->machine, n->state.replica->long_step);
    if (n->state.replica->long_done) {
        struct proposal p = n->state.replica->long_proposal;
        n->state.replica->long_proposal = (struct proposal){ .waiter = NULL };
        publish_applied(n, &p, n->state.replica->long_done, auth_before);
        digest_on_entry_applied(n);
    }
    return true;
}

/* Continues applying a large delete for this loop iteration's time slice. Returns true if later log
 * entries must still wait. */
static bool continue_long_entry(struct node *n)
{
    loop_spend(n->loop, LONG_US);
    while (step_long_entry(n))
        if (!loop_left(n->loop)) {
            node_schedule_immediate_loop_iteration(n);
            return true;
        }
    n->state.replica->long_done = NULL;
    return false;
}

void large_delete_abort(struct node *n, enum err e)
{
    struct proposal p = n->state.replica->long_proposal;
    if (machine_is_bulk_delete_running(&n->machine) && !n->state.replica->long_done)
        proposal_report_failure(n, &p, e);
    n->state.replica->long_proposal = (struct proposal){ .waiter = NULL };
    n->state.replica->long_done = NULL;
}

void large_delete_time_out(struct node *n, int64_t wait_began_before_ms)
{
    if (n->state.replica->long_proposal.since_ms < wait_began_before_ms)
        proposal_time_out(n, &n->state.replica->long_proposal);
}

/* ---- once per loop iteration ---- */

enum { LARGE_ENTRY_BYTES = 256 << 10 };
enum { PREFETCH_AHEAD_BYTES = 8192, PREFETCH_ENTRY_BYTES = 512 };

/* Prefetches the keys that the next few log entries will write. Returns the index of the last entry
 * covered. */
static uint64_t prefetch_entries(const struct node *n, uint64_t index, uint64_t commit)
{
    struct span keys[KV_PREFETCH_KEYS_MAX];
    size_t n_keys = 0;
    for (size_t i = 0; i < KV_PREFETCH_KEYS_MAX && index < commit; i++) {
        struct raft_entry e;
        CHECK(raft_entry_at(n->state.replica->raft, ++index, &e));
        /* Entries follow each other in memory, and those of a long log are not in the cache. */
        for (size_t at = 0; at < e.data.len && at < PREFETCH_ENTRY_BYTES; at += 64)
            __builtin_prefetch((const void *)((uintptr_t)e.data.data + PREFETCH_AHEAD_BYTES + at));
        keys[n_keys] = e.type == RAFT_COMMAND ? machine_peek_put_key(e.data) : SPAN_NONE;
        n_keys += keys[n_keys].len > 0;
    }
    if (n_keys)
        kv_prefetch_for_puts(n->machine.kv, keys, n_keys);
    return index;
}

/* Applies committed entries until this iteration's limit on entries or time is reached. The time
 * limit keeps Raft's heartbeats going while costly entries are applied. It does not cover the
 * log that was read at startup, so that clients do not see a partly replayed state. */
static void apply_committed(struct node *n)
{
    const struct replica *r = n->state.replica;
    uint64_t index = n->machine.applied_index, prefetched = index, first = index;
    uint64_t commit = r->update.commit_index;
    CHECK(commit >= index);
    if (commit - index > APPLY_PER_TURN)
        commit = index + APPLY_PER_TURN;
    peers_flush(n); /* The other members write and apply their entries meanwhile. */
    int64_t ends_us = loop_coarse_clock_us() + APPLY_US;
    while (index < commit && !machine_is_bulk_delete_running(&n->machine)) {
        struct raft_entry e;
        if (index == prefetched && commit - index > 1)
            prefetched = prefetch_entries(n, index, commit);
        CHECK(raft_entry_at(n->state.replica->raft, index + 1, &e));
        /* The replies to the entries before a large one must not wait for it. */
        if (e.data.len > LARGE_ENTRY_BYTES && index >= r->ready_index && index > first)
            break;
        index++;
        apply_entry(n, &e);
        if (index < commit && index >= r->ready_index && loop_coarse_clock_us() > ends_us)
            break;
    }
    if (index < r->update.commit_index || machine_is_bulk_delete_running(&n->machine))
        node_schedule_immediate_loop_iteration(n);
}

/* Counts a slow apply, and logs it at most once per second, with the same message as etcd. */
static void report_slow_apply(struct node *n, uint64_t before, int64_t took_us)
{
    n->metrics.slow_applies++;
    if (loop_now_ms(n->loop) < n->state.replica->slow_apply_log_ms)
        return;
    n->state.replica->slow_apply_log_ms = loop_now_ms(n->loop) + 1000;
    slog(SLOG_WARN, "apply request took too long", "took_ms=%lld first_index=%llu entries=%llu",
         (long long)(took_us / 1000), (unsigned long long)before + 1,
         (unsigned long long)(n->machine.applied_index - before));
}

void apply_committed_entries(struct node *n)
{
    uint64_t before = n->machine.applied_index;
    if (transfer_is_loading_snapshot(n) || (before == n->state.replica->update.commit_index &&
                                            !machine_is_bulk_delete_running(&n->machine)))
        return;
    int64_t start_us = loop_clock_us();
    if (!machine_is_bulk_delete_running(&n->machine) || !continue_long_entry(n))
        apply_committed(n);
    store_space_check_full(n);
    raft_state_bytes(n->state.replica->raft, n->mem.store->used);
    if (n->machine.applied_index > before)
        raft_applied(n->state.replica->raft, n->machine.applied_index);
    int64_t took_us = loop_clock_us() - start_us;
    histogram_add(&n->metrics.apply_seconds, took_us);
    if (took_us > n->params.slow_apply_us)
        report_slow_apply(n, before, took_us);
}
