/* Transports the vote requests and votes of GLOBAL_QUORUM requests, and steps each request's state
 * machine. */
#include "node/replication/replication_int.h"

enum {
    /* Maximum number of vote requests from other regions that wait for our vote. */
    VOTE_REQUESTS_MAX = 10000,
    LINGER_MS = 2,
};

struct global_quorum_request {
    struct global_quorum_state *quorum;
    global_quorum_callback *next; /* NULL once closed */
    void *context;
};

/* Another region's request for our vote on a GLOBAL_QUORUM request, queued until we can answer. */
struct poll {
    struct proposer reader;
    uint64_t channel, id, epoch;
    uint32_t group;
    struct buf heads;
    int64_t deadline_ms;
};

/* ---- sending vote requests ---- */

static uint64_t connection_id(void *context, struct span region)
{
    const struct remote_region *x = remote_region_find(context, region);
    return x && x->channel.current ? x->channel.id : 0;
}

static void send_vote_request(void *context, struct span region,
                              const struct region_vote_request *p)
{
    struct region_frame_poll f = { p->id, p->epoch, p->group, p->heads };
    region_channel_send_frame(context, &remote_region_find(context, region)->channel,
                              &(struct region_frame){ REGION_FRAME_POLL, .poll = f });
}

struct global_quorum_request *
global_quorum_request_open(struct node *n, uint32_t group,
                           struct global_quorum_requirement requirement, const uint8_t *request_id,
                           global_quorum_callback *callback, void *context)
{
    struct replication *r = n->state.region;
    struct region_voters voters = { r, connection_id, send_vote_request, &r->last_id };
    struct global_quorum_request *q = mem_alloc(&n->alloc, sizeof(*q));
    *q = (struct global_quorum_request){ region_quorum_request_open(r->sync, &voters, group,
                                                                    requirement, request_id,
                                                                    region_now_ms(r)),
                                         callback, context };
    VEC_PUSH(&r->quorums, &n->alloc, q);
    region_schedule_replication_timer(r, 0);
    return q;
}

void global_quorum_mark_executed(struct node *n, struct global_quorum_request *q)
{
    CHECK(q->next); /* The request is still open. */
    region_quorum_on_executed(q->quorum, !transfer_is_loading_snapshot(n),
                              region_now_ms(n->state.region));
    region_schedule_replication_timer(n->state.region, 0);
}

void global_quorum_request_close(struct node *n, struct global_quorum_request *q)
{
    CHECK(q->next);
    q->next = NULL;
    region_schedule_replication_timer(n->state.region, 0);
}

bool region_may_lack_writes_after_failover(const struct node *n, struct span key)
{
    if (!n->machine.region || !regions_current_table(n->machine.regions))
        return false;
    uint32_t group = region_get_key_placement(n->machine.regions, key).group;
    return !region_is_caught_up_after_failover(n->state.region->sync, group);
}

void global_quorum_on_vote_frame(struct replication *r, const struct remote_region *remote,
                                 const struct region_frame_vote *v)
{
    for (size_t i = 0; !transfer_is_loading_snapshot(r->n) && i < r->quorums.n; i++)
        region_quorum_on_vote(r->quorums.items[i]->quorum, remote->name, v->id, v->heads);
}

static void step_request(struct replication *r, struct global_quorum_request *q)
{
    enum global_quorum_step next = region_quorum_advance_request(q->quorum, region_now_ms(r));
    bool failed = next == REGION_QUORUM_UNREACHABLE || next == REGION_QUORUM_UNKNOWN;
    r->n->metrics.region_quorums_failed += failed;
    r->n->metrics.region_quorums_early +=
        next == REGION_QUORUM_RUN && region_quorum_skipped_catch_up(q->quorum);
    r->refused += failed;
    if (next == REGION_QUORUM_LINGER)
        region_schedule_replication_timer(r, LINGER_MS);
    else if (next != REGION_QUORUM_WAIT)
        q->next(q->context, next);
}

/* ---- answering vote requests ---- */

static void on_read_index(struct waiter *t, enum err e)
{
    struct poll *p = (struct poll *)t;
    if (e != ERR_OK)
        p->deadline_ms = 0;
    region_schedule_replication_timer(p->reader.replication, 0);
}

/* Queues another region's request for our vote in a global quorum (core/region/quorum.h). In the
 * first round of voting, our reply must list the records that our region has. This member may lag
 * behind its leader, so it waits for a read index before it sends that list. */
void global_quorum_on_vote_request_frame(struct replication *r, const struct region_channel *c,
                                         const struct region_frame_poll *f)
{
    static const struct waiter_ops ops = { .read = on_read_index };
    if (r->polls.n >= VOTE_REQUESTS_MAX || f->group > REGION_GROUPS_MAX)
        return;
    struct poll *p = mem_alloc(&r->n->alloc, sizeof(*p));
    *p = (struct poll){ .reader = { { .ops = &ops }, r },
                        .channel = c->id,
                        .id = f->id,
                        .epoch = f->epoch,
                        .group = (uint32_t)f->group,
                        .deadline_ms = region_now_ms(r) + REGION_QUORUM_MS };
    buf_open(&p->heads, &r->n->alloc);
    buf_span(&p->heads, f->heads);
    VEC_PUSH(&r->polls, &r->n->alloc, p);
    if (!f->heads.len && !replica_can_skip_read_index(r->n))
        forward_await_read_index(r->n, &p->reader.waiter, 0);
}

static bool try_finish_vote_request(struct replication *r, const struct poll *p)
{
    struct region_channel *c = region_channel_find_by_id(r, p->channel);
    if (!c || region_now_ms(r) >= p->deadline_ms)
        return true;
    struct region_vote_request request = { p->id, p->epoch, p->group, buf_all(&p->heads) };
    buf_reset(&r->scratch);
    if (!region_channel_is_trusted(r, c) ||
        !region_quorum_answer_vote(r->sync, span_text(c->name), &request, &r->scratch))
        return false;
    region_channel_send_frame(
        r, c, &(struct region_frame){ REGION_FRAME_VOTE, .vote = { p->id, buf_all(&r->scratch) } });
    return true;
}

/* ---- stepping and cleanup ---- */

static void vote_request_free(struct replication *r, size_t at)
{
    struct poll *p = r->polls.items[at];
    r->polls.items[at] = r->polls.items[--r->polls.n];
    buf_close(&p->heads);
    mem_free(&r->n->alloc, p, sizeof(*p));
}

static void quorum_free(struct replication *r, size_t at)
{
    struct global_quorum_request *q = r->quorums.items[at];
    r->quorums.items[at] = r->quorums.items[--r->quorums.n];
    region_quorum_request_close(q->quorum);
    mem_free(&r->n->alloc, q, sizeof(*q));
}

void global_quorum_advance_pending_requests(struct replication *r)
{
    for (size_t i = r->polls.n; i-- > 0;)
        if (!r->polls.items[i]->reader.waiter.waiting &&
            try_finish_vote_request(r, r->polls.items[i]))
            vote_request_free(r, i);
    for (size_t i = r->quorums.n; i-- > 0;) {
        struct global_quorum_request *q = r->quorums.items[i];
        if (q->next)
            step_request(r, q);
        if (!q->next)
            quorum_free(r, i);
    }
}

void global_quorum_requests_close(struct replication *r)
{
    while (r->polls.n)
        vote_request_free(r, 0);
    while (r->quorums.n)
        quorum_free(r, 0);
    VEC_CLOSE(&r->polls, &r->n->alloc);
    VEC_CLOSE(&r->quorums, &r->n->alloc);
}
