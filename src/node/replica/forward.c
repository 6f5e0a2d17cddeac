/* Forwards requests from followers to the leader, answers them on the leader, and batches
 * linearizable reads. */
#include "node/replica/replica_int.h"
#include "base/check.h"
#include "node/replica/peer/peers.h"

/* ---- proposals that wait for their log index ---- */

void proposal_queue_close(struct awaited_queue *q, struct alloc *alloc)
{
    VEC_CLOSE(&q->items, alloc);
    q->head = 0;
}

size_t proposal_queue_count(const struct awaited_queue *q)
{
    return q->items.n - q->head;
}

void proposal_queue_add(struct awaited_queue *q, struct alloc *alloc, struct awaited a)
{
    if (q->head > 1024 && q->head >= q->items.n / 2) {
        q->items.n -= q->head;
        memmove(q->items.items, q->items.items + q->head, q->items.n * sizeof(a));
        q->head = 0;
    }
    VEC_PUSH(&q->items, alloc, a);
    /* Indexes from one leader increase, but a new leader's may start lower. */
    size_t i = q->items.n - 1;
    for (; i > q->head && q->items.items[i - 1].index > a.index; i--)
        q->items.items[i] = q->items.items[i - 1];
    q->items.items[i] = a;
}

struct awaited *proposal_queue_peek(struct awaited_queue *q)
{
    return q->head < q->items.n ? &q->items.items[q->head] : NULL;
}

void proposal_queue_pop(struct awaited_queue *q)
{
    CHECK(q->head < q->items.n);
    if (++q->head == q->items.n)
        q->head = q->items.n = 0;
}

/* ---- requests to the leader ---- */

/* The leader replies on its own connection to this member, so a reply to a request of the previous
 * process can arrive here. Request IDs start at a random value, so that it matches no request. */
void forward_open(struct node *n)
{
    n->state.replica->forward =
        (struct forward){ .ask_first = prng_next(&n->state.replica->prng) >> 1 };
}

void forward_close(struct node *n)
{
    struct forward *f = &n->state.replica->forward;
    for (size_t i = 0; i < f->batches.n; i++)
        VEC_CLOSE(&f->batches.items[i].readers, &n->alloc);
    VEC_CLOSE(&f->batches, &n->alloc);
    VEC_CLOSE(&f->gathered, &n->alloc);
    VEC_CLOSE(&f->asks, &n->alloc);
}

bool forward_can_reach_leader(const struct node *n)
{
    return n->state.replica->update.role != RAFT_LEADER && n->state.replica->update.leader != 0 &&
           n->state.replica->update.leader != n->header.member_id &&
           peers_connected(n, n->state.replica->update.leader);
}

static uint64_t add_request(struct node *n, struct ask a)
{
    struct forward *f = &n->state.replica->forward;
    a.peer = n->state.replica->update.leader;
    a.proposal.since_ms = loop_now_ms(n->loop);
    if (f->asks_head > 1024 && f->asks_head >= f->asks.n / 2) {
        f->ask_first += f->asks_head;
        f->asks.n -= f->asks_head;
        memmove(f->asks.items, f->asks.items + f->asks_head, f->asks.n * sizeof(a));
        f->asks_head = 0;
    }
    VEC_PUSH(&f->asks, &n->alloc, a);
    return f->ask_first + f->asks.n;
}

/* Marks the request with this id as answered and copies it to out. Returns false if it was answered
 * already, or has another peer or type. */
static bool complete_request(struct node *n, uint64_t id, uint64_t peer, enum peer_type type,
                             struct ask *out)
{
    struct forward *f = &n->state.replica->forward;
    if (id <= f->ask_first + f->asks_head || id > f->ask_first + f->asks.n)
        return false;
    struct ask *a = &f->asks.items[id - f->ask_first - 1];
    bool same = a->type == type || (type == PEER_FORWARD && a->type == PEER_CHANGE);
    if (a->done || a->peer != peer || !same)
        return false;
    a->done = true;
    *out = *a;
    while (f->asks_head < f->asks.n && f->asks.items[f->asks_head].done)
        f->asks_head++;
    return true;
}

void forward_command_to_leader(struct node *n, struct span command, struct proposal p)
{
    struct ask a = { .type = PEER_FORWARD, .proposal = p };
    uint64_t id = add_request(n, a), leader = n->state.replica->update.leader;
    struct peer_frame f = { .type = PEER_FORWARD, .forward = { id, command } };
    if (p.planned)
        f = (struct peer_frame){ .type = PEER_FORWARD_PLANNED,
                                 .forward_planned = { id, p.conflicts, command } };
    n->metrics.forwarded++;
    peers_send(n, leader, &f);
}

void forward_membership_change(struct node *n, uint64_t base, struct span members,
                               struct proposal p)
{
    struct ask a = { .type = PEER_CHANGE, .proposal = p };
    struct peer_frame f = { .type = PEER_CHANGE };
    f.change.id = add_request(n, a);
    f.change.base = base;
    f.change.members = members;
    peers_send(n, n->state.replica->update.leader, &f);
}

void forward_await_read_index(struct node *n, struct waiter *t, int64_t lease)
{
    struct reader r = { .waiter = t, .lease = lease, .since_ms = loop_now_ms(n->loop) };
    t->waiting++;
    VEC_PUSH(&n->state.replica->forward.gathered, &n->alloc, r);
    n->state.replica->has_new_work = true;
}

void forward_get_lease_ttl(struct node *n, struct waiter *t, int64_t lease)
{
    struct ask a = { .type = PEER_LOOK, .proposal = { .waiter = t }, .lease = lease };
    struct peer_frame f = { .type = PEER_LOOK };
    t->waiting++;
    f.look.id = add_request(n, a);
    f.look.lease = lease;
    peers_send(n, n->state.replica->update.leader, &f);
}

/* ---- reads ---- */

static void refuse_reader(struct node *n, const struct reader *r, enum err e)
{
    struct peer_frame f = { .type = r->lease ? PEER_RENEWED : PEER_READ_INDEX };
    if (r->waiter) {
        n->metrics.reads_failed += !r->lease;
        if (r->lease)
            waiter_deliver_lease_renewal(r->waiter, r->lease, e, 0);
        else
            waiter_notify_read_index_done(r->waiter, e);
        return;
    }
    if (r->lease) {
        f.renewed.id = r->id;
        f.renewed.err = e;
    } else {
        f.read_index.id = r->id;
        f.read_index.err = e;
    }
    peers_send(n, r->peer, &f);
}

static void send_read_index(struct node *n, const struct reader *r, uint64_t index)
{
    struct peer_frame f = { .type = PEER_READ_INDEX };
    f.read_index.id = r->id;
    f.read_index.index = index;
    peers_send(n, r->peer, &f);
}

static void serve_batch(struct node *n, struct read_batch b)
{
    int64_t now = loop_now_ms(n->loop);
    for (size_t i = 0; i < b.readers.n; i++) {
        const struct reader *r = &b.readers.items[i];
        n->metrics.slow_reads += !r->lease && now - r->since_ms > SLOW_READ_MS;
        if (r->lease)
            leasing_process_renewal(
                n, (struct renewal){ r->waiter, r->peer, r->id, r->lease, r->since_ms });
        else
            waiter_notify_read_index_done(r->waiter, ERR_OK);
    }
    VEC_CLOSE(&b.readers, &n->alloc);
}

static void serve_ready(struct node *n)
{
    struct forward *f = &n->state.replica->forward;
    size_t i = 0;
    while (i < f->batches.n && !transfer_is_loading_snapshot(n)) {
        struct read_batch b = f->batches.items[i];
        bool behind =
            b.index > n->machine.applied_index || !machine_supports(&n->machine, FEATURE_FLOOR);
        if (!b.known || (b.readers.n && behind)) {
            i++;
            continue;
        }
        f->batches.n--;
        memmove(f->batches.items + i, f->batches.items + i + 1, (f->batches.n - i) * sizeof(b));
        serve_batch(n, b);
    }
}

/* Queues the batch's readers again. Reads have no side effects, so they can be retried with the
 * next leader. */
static void requeue_batch(struct node *n, size_t i)
{
    struct forward *f = &n->state.replica->forward;
    struct read_batch b = f->batches.items[i];
    f->batches.n--;
    memmove(f->batches.items + i, f->batches.items + i + 1, (f->batches.n - i) * sizeof(b));
    for (size_t k = 0; k < b.readers.n; k++)
        VEC_PUSH(&f->gathered, &n->alloc, b.readers.items[k]);
    VEC_CLOSE(&b.readers, &n->alloc);
}

/* Answers the other members' reads and removes them from the batch. Followers send such requests
 * all the time, so they would pile up on a leader that cannot apply the index. */
static void set_batch_index(struct node *n, struct read_batch *b, uint64_t index)
{
    size_t kept = 0;
    b->known = true;
    b->index = index;
    b->term = n->state.replica->update.term;
    for (size_t i = 0; i < b->readers.n; i++) {
        struct reader r = b->readers.items[i];
        if (r.waiter || r.lease)
            b->readers.items[kept++] = r;
        else
            send_read_index(n, &r, index);
    }
    b->readers.n = kept;
}

void forward_on_raft_update(struct node *n, const struct raft_update *u)
{
    struct forward *f = &n->state.replica->forward;
    for (size_t i = 0; i < u->n_reads; i++)
        for (size_t k = 0; k < f->batches.n; k++)
            if (f->batches.items[k].here && f->batches.items[k].id == u->reads[i].id)
                set_batch_index(n, &f->batches.items[k], u->reads[i].index);
    for (size_t k = f->batches.n; u->reads_lost && k-- > 0;)
        if (f->batches.items[k].here && !f->batches.items[k].known)
            requeue_batch(n, k);
}

static struct read_batch *new_batch(struct node *n, uint64_t id, bool here)
{
    struct forward *f = &n->state.replica->forward;
    struct read_batch b = { .id = id, .here = here };
    VEC_PUSH(&f->batches, &n->alloc, b);
    return &f->batches.items[f->batches.n - 1];
}

static void request_local_read_index(struct node *n)
{
    struct forward *f = &n->state.replica->forward;
    struct raft_event event = { .type = RAFT_READ, .read_id = ++f->read_id };
    struct read_batch *b = new_batch(n, f->read_id, true);
    b->readers.items = f->gathered.items;
    b->readers.n = f->gathered.n;
    b->readers.cap = f->gathered.cap;
    f->gathered.items = NULL;
    f->gathered.n = f->gathered.cap = 0;
    if (proposer_step_raft_and_update(n, &event) != ERR_OK)
        for (size_t k = f->batches.n; k-- > 0;)
            if (f->batches.items[k].here && f->batches.items[k].id == f->read_id)
                requeue_batch(n, k);
}

static void forward_renewal(struct node *n, const struct reader *r)
{
    struct ask a = { .type = PEER_RENEW, .proposal = { .waiter = r->waiter }, .lease = r->lease };
    struct peer_frame f = { .type = PEER_RENEW };
    f.renew.id = add_request(n, a);
    f.renew.lease = r->lease;
    peers_send(n, n->state.replica->update.leader, &f);
}

uint64_t forward_request_read_index(struct node *n)
{
    struct ask a = { .type = PEER_READ, .sent_ms = loop_lasting_ms() };
    struct peer_frame frame = { .type = PEER_READ };
    frame.read.id = add_request(n, a);
    n->state.replica->forward.read_sent_ms = a.sent_ms;
    peers_send(n, n->state.replica->update.leader, &frame);
    return frame.read.id;
}

static void forward_queued_reads(struct node *n)
{
    struct forward *f = &n->state.replica->forward;
    struct read_batch b = { .here = false };
    for (size_t i = 0; i < f->gathered.n; i++) {
        struct reader *r = &f->gathered.items[i];
        if (!r->waiter)
            refuse_reader(n, r, ERR_NO_LEADER); /* the peer mistook us for the leader */
        else if (r->lease)
            forward_renewal(n, r);
        else
            VEC_PUSH(&b.readers, &n->alloc, *r);
    }
    f->gathered.n = 0;
    if (!b.readers.n)
        return;
    b.id = forward_request_read_index(n);
    VEC_PUSH(&f->batches, &n->alloc, b);
    n->metrics.reads_forwarded += b.readers.n;
}

/* Resends reads to the new leader. A former leader that hangs keeps its connection open but never
 * answers. A former leader's read index can also be an entry that is never committed. */
static void redirect_reads(struct node *n)
{
    struct forward *f = &n->state.replica->forward;
    const struct raft_update *u = &n->state.replica->update;
    uint64_t leader = u->leader;
    for (size_t k = f->batches.n; leader && k-- > 0;) {
        const struct read_batch *b = &f->batches.items[k];
        if (b->known && b->term != u->term && b->index > u->commit_index) {
            requeue_batch(n, k);
            continue;
        }
        if (b->here || b->known)
            continue;
        struct ask a;
        uint64_t asked = f->asks.items[b->id - f->ask_first - 1].peer;
        if (asked != leader && complete_request(n, b->id, asked, PEER_READ, &a))
            requeue_batch(n, k);
    }
}

/* A stalled member may never apply a read index. Its reads fail at once if its disk is full, and
 * otherwise after the usual timeout. */
static void fail_stalled_reads(struct node *n)
{
    struct forward *f = &n->state.replica->forward;
    int64_t before = loop_now_ms(n->loop) - REQUEST_TIMEOUT_MS;
    for (size_t k = f->batches.n; k-- > 0;) {
        struct read_batch b = f->batches.items[k];
        bool overdue = b.readers.n && b.readers.items[0].since_ms < before;
        if (!b.known || b.here || !(overdue || n->state.replica->space.log_blocked))
            continue;
        f->batches.n--;
        memmove(f->batches.items + k, f->batches.items + k + 1, (f->batches.n - k) * sizeof(b));
        for (size_t i = 0; i < b.readers.n; i++)
            refuse_reader(n, &b.readers.items[i], ERR_UNHEALTHY);
        VEC_CLOSE(&b.readers, &n->alloc);
    }
}

void forward_process_reads(struct node *n)
{
    struct forward *f = &n->state.replica->forward;
    redirect_reads(n);
    if (f->gathered.n && n->state.replica->update.role == RAFT_LEADER)
        request_local_read_index(n);
    else if (f->gathered.n && forward_can_reach_leader(n))
        forward_queued_reads(n);
    replica_recompute_staleness(n); /* so that the responses report the age of their read index */
    serve_ready(n);
    if (replica_is_stalled(n))
        fail_stalled_reads(n);
}

/* ---- responses from the leader ---- */

static void on_forwarded(struct node *n, uint64_t from, const struct peer_forwarded *m)
{
    struct ask a;
    if (!complete_request(n, m->id, from, PEER_FORWARD, &a))
        return;
    if (m->err != ERR_OK)
        proposal_report_failure(n, &a.proposal, m->err);
    /* Applied before the response arrived. */
    else if (m->index <= n->machine.applied_index)
        proposal_report_failure(n, &a.proposal, ERR_LEADER_FAILED);
    else
        proposal_queue_add(&n->state.replica->awaited, &n->alloc,
                           (struct awaited){ m->index, m->term, a.proposal });
}

static void on_read_index(struct node *n, uint64_t from, const struct peer_read_index *m)
{
    struct forward *f = &n->state.replica->forward;
    struct ask a;
    if (!complete_request(n, m->id, from, PEER_READ, &a))
        return;
    if (m->err == ERR_OK)
        n->state.replica->age.read_index = (struct raft_known){ m->index, a.sent_ms };
    for (size_t k = f->batches.n; k-- > 0;) {
        struct read_batch *b = &f->batches.items[k];
        if (b->here || b->id != m->id)
            continue;
        if (m->err == ERR_OK)
            set_batch_index(n, b, m->index);
        else
            requeue_batch(n, k);
        return;
    }
}

static void on_renewed(struct node *n, uint64_t from, const struct peer_renewed *m)
{
    struct ask a;
    if (complete_request(n, m->id, from, PEER_RENEW, &a))
        waiter_deliver_lease_renewal(a.proposal.waiter, a.lease, m->err, m->ttl_s);
}

static void on_lease_ttl_response(struct node *n, uint64_t from, const struct peer_looked *m)
{
    struct ask a;
    if (complete_request(n, m->id, from, PEER_LOOK, &a))
        waiter_deliver_lease_ttl(a.proposal.waiter, m->err, m->ttl_ms);
}

/* ---- requests from followers ---- */

static void on_forward(struct node *n, uint64_t from, const struct peer_frame *f)
{
    bool planned = f->type == PEER_FORWARD_PLANNED;
    struct proposal p = { .peer = from,
                          .id = planned ? f->forward_planned.id : f->forward.id,
                          .planned = planned,
                          .conflicts = planned ? f->forward_planned.conflicts : 0,
                          .since_ms = loop_now_ms(n->loop) };
    enum err e =
        proposer_add_forwarded(n, planned ? f->forward_planned.command : f->forward.command, p);
    if (e != ERR_OK)
        forward_send_proposal_result(n, &p, e, 0, 0);
}

static void on_change(struct node *n, uint64_t from, const struct peer_change *m)
{
    struct proposal p = { .peer = from, .id = m->id, .since_ms = loop_now_ms(n->loop) };
    struct raft_member members[RAFT_MEMBERS_MAX];
    size_t count;
    enum err e = raft_members_decode(m->members, members, &count);
    if (e == ERR_OK)
        e = cluster_propose_members(n, m->base, members, count, p);
    if (e != ERR_OK)
        forward_send_proposal_result(n, &p, e, 0, 0);
}

static void on_read_index_request(struct node *n, uint64_t from, uint64_t id, int64_t lease)
{
    struct reader r = { .peer = from, .id = id, .lease = lease, .since_ms = loop_now_ms(n->loop) };
    if (n->state.replica->update.role != RAFT_LEADER)
        refuse_reader(n, &r, ERR_NO_LEADER);
    else if (n->state.replica->forward.gathered.n >= FORWARD_PENDING_MAX)
        refuse_reader(n, &r, ERR_TOO_MANY_REQUESTS);
    else
        VEC_PUSH(&n->state.replica->forward.gathered, &n->alloc, r);
}

static void on_lease_ttl_request(struct node *n, uint64_t from, const struct peer_look *m)
{
    struct peer_frame f = { .type = PEER_LOOKED };
    struct lease_info info;
    f.looked.id = m->id;
    if (!n->state.replica->counting) {
        f.looked.err = ERR_NO_LEADER;
    } else {
        f.looked.err =
            lease_look(n->machine.lease, m->lease, loop_now_ms(n->loop), false, &n->turn, &info);
        if (f.looked.err == ERR_OK) {
            f.looked.ttl_ms = info.remaining_ms;
            f.looked.granted_s = info.ttl_s;
        }
    }
    peers_send(n, from, &f);
}

void forward_send_proposal_result(struct node *n, const struct proposal *p, enum err e,
                                  uint64_t index, uint64_t term)
{
    struct peer_frame f = { .type = PEER_FORWARDED };
    f.forwarded.id = p->id;
    f.forwarded.err = e;
    f.forwarded.index = index;
    f.forwarded.term = term;
    peers_send(n, p->peer, &f);
}

void forward_on_frame(struct node *n, uint64_t from, const struct peer_frame *f)
{
    if (f->type == PEER_FORWARD || f->type == PEER_FORWARD_PLANNED)
        on_forward(n, from, f);
    else if (f->type == PEER_FORWARDED)
        on_forwarded(n, from, &f->forwarded);
    else if (f->type == PEER_READ)
        on_read_index_request(n, from, f->read.id, 0);
    else if (f->type == PEER_READ_INDEX)
        on_read_index(n, from, &f->read_index);
    else if (f->type == PEER_RENEW && f->renew.lease)
        on_read_index_request(n, from, f->renew.id, f->renew.lease);
    else if (f->type == PEER_RENEWED)
        on_renewed(n, from, &f->renewed);
    else if (f->type == PEER_LOOK)
        on_lease_ttl_request(n, from, &f->look);
    else if (f->type == PEER_LOOKED)
        on_lease_ttl_response(n, from, &f->looked);
    else if (f->type == PEER_CHANGE)
        on_change(n, from, &f->change);
    else if (f->type == PEER_TURN || f->type == PEER_TURN_END)
        write_turn_on_start_or_end_frame(n, from, f);
}

/* ---- lost requests and timeouts ---- */

static void fail_request(struct node *n, struct ask a, enum err e)
{
    if (a.type == PEER_FORWARD || a.type == PEER_CHANGE)
        proposal_report_failure(n, &a.proposal, e);
    else if (a.type == PEER_RENEW)
        waiter_deliver_lease_renewal(a.proposal.waiter, a.lease, ERR_NO_LEADER, 0);
    else if (a.type == PEER_LOOK)
        waiter_deliver_lease_ttl(a.proposal.waiter, ERR_NO_LEADER, 0);
}

static void requeue_lost_batch(struct node *n, uint64_t id)
{
    struct forward *f = &n->state.replica->forward;
    for (size_t k = f->batches.n; k-- > 0;)
        if (!f->batches.items[k].here && f->batches.items[k].id == id && !f->batches.items[k].known)
            requeue_batch(n, k);
}

static void fail_requests(struct node *n, uint64_t peer, int64_t before_ms, enum err e)
{
    struct forward *f = &n->state.replica->forward;
    uint64_t last = f->ask_first + f->asks.n;
    for (uint64_t id = f->ask_first + f->asks_head + 1; id <= last; id++) {
        struct ask a = f->asks.items[id - f->ask_first - 1];
        if (a.done || (peer && a.peer != peer) || a.proposal.since_ms >= before_ms)
            continue;
        f->asks.items[id - f->ask_first - 1].done = true;
        if (a.type == PEER_READ)
            requeue_lost_batch(n, id);
        else
            fail_request(n, a, e);
    }
    while (f->asks_head < f->asks.n && f->asks.items[f->asks_head].done)
        f->asks_head++;
}

void forward_fail_pending_requests(struct node *n)
{
    struct forward *f = &n->state.replica->forward;
    fail_requests(n, 0, INT64_MAX, ERR_STOPPED);
    for (size_t k = f->batches.n; k-- > 0;)
        requeue_batch(n, k);
    while (f->gathered.n)
        refuse_reader(n, &f->gathered.items[--f->gathered.n], ERR_STOPPED);
}

void forward_on_peer_lost(struct node *n, uint64_t peer)
{
    fail_requests(n, peer, INT64_MAX, ERR_LEADER_FAILED);
    write_turn_drop_writes_of_lost_peer(n, peer);
}

/* Takes the readers that began to wait before before_ms out of their batches, and queues them
 * again. The other readers keep waiting. Having a read index does not guarantee an answer: a new
 * leader's read index is its first entry, which it may be unable to commit. */
static void requeue_overdue_readers(struct node *n, int64_t before_ms)
{
    struct forward *f = &n->state.replica->forward;
    for (size_t k = f->batches.n; k-- > 0;) {
        struct read_batch *b = &f->batches.items[k];
        size_t kept = 0;
        if (b->known && !b->here && replica_is_stalled(n)) /* left to fail_stalled_reads */
            continue;
        for (size_t i = 0; i < b->readers.n; i++) {
            struct reader r = b->readers.items[i];
            if (r.since_ms < before_ms)
                VEC_PUSH(&f->gathered, &n->alloc, r);
            else
                b->readers.items[kept++] = r;
        }
        b->readers.n = kept;
        if (!kept)
            requeue_batch(n, k);
    }
}

void forward_expire_requests(struct node *n)
{
    struct forward *f = &n->state.replica->forward;
    int64_t before = loop_now_ms(n->loop) - REQUEST_TIMEOUT_MS;
    fail_requests(n, 0, before, ERR_TIMEOUT);
    /* Overdue readers must fail in this call. The next loop iteration would send them again. */
    requeue_overdue_readers(n, before);
    size_t kept = 0, count = f->gathered.n;
    for (size_t i = 0; i < count; i++) {
        struct reader r = f->gathered.items[i];
        if (r.since_ms >= before && !waiter_must_fail_for_lack_of_leader(n, r.waiter))
            f->gathered.items[kept++] = r;
        else
            refuse_reader(n, &r, n->state.replica->update.leader ? ERR_TIMEOUT : ERR_NO_LEADER);
    }
    if (f->gathered.n > count)
        memmove(f->gathered.items + kept, f->gathered.items + count,
                (f->gathered.n - count) * sizeof(*f->gathered.items));
    f->gathered.n -= count - kept;
}
