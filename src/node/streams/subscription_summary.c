/* Subscriptions to deliveries: a summary of the revisions that clients run, sent whenever it
 * changes.
 *
 * Subscribers with the same query share a summary. Once a second, each member is asked for its part
 * (PEER_4: a page without clients, but with a hash of the full page), and the replies of that
 * second are merged; a member that does not reply is listed as such. Observers therefore add no
 * delivery state, and nothing runs without them. */
#include "base/check.h"
#include "api/rest/push/push.h"
#include "base/hash.h"
#include "node/streams/subscription_int.h"

struct summary_sub {
    struct push_stream *stream;
    struct summary *of;
    struct summary_sub *next, *sibling; /* next: within the summary; sibling: within the stream */
    int64_t id;
    bool outdated; /* the latest summary has not been sent to this subscriber */
};

struct summary {
    struct summary *next;
    struct summary_sub *first;
    struct buf query; /* the encoded query; `asks` points into it */
    struct delivery_query asks;
    /* The current polling round. */
    struct arena arena;
    uint64_t id;
    size_t n, waiting;
    struct rest_delivery_member members[RAFT_MEMBERS_MAX];
    struct delivery_page pages[RAFT_MEMBERS_MAX];
    /* The summary that was last sent. */
    bool known;
    uint64_t mark;
    struct buf tail;
};

/* ---- sending ---- */

static void send_summary(struct summary_sub *u)
{
    struct push_stream *s = u->stream;
    struct buf *b = push_get_message_buffer(s);
    u->outdated = !push_has_queue_space(s);
    if (u->outdated)
        return; /* the next polling round tries again */
    push_begin_message(PUSH_DELIVERIES, u->id, b);
    push_send_message(s, PUSH_DELIVERIES, 0, buf_all(b), buf_all(&u->of->tail));
    s->spoke = true;
}

static void store_page(struct summary *y, size_t i, struct span bytes)
{
    struct delivery_page *page = &y->pages[i];
    if (delivery_page_read(arena_copy(&y->arena, bytes), &y->arena, page) != ERR_OK)
        return;
    y->members[i].answered = true;
}

/* Merges the replies so far, and sends the summary to the subscribers that do not have it. */
static void merge_and_send(struct node *n, struct summary *y)
{
    struct delivery_page page, answered[RAFT_MEMBERS_MAX];
    uint64_t mark = 1;
    size_t count = 0;
    y->waiting = 0;
    for (size_t i = 0; i < y->n; i++) {
        uint64_t one[] = { y->members[i].id, y->members[i].answered ? y->pages[i].mark : 0 };
        mark = hash_bytes(span_of(one, sizeof(one)), mark);
        if (y->members[i].answered)
            answered[count++] = y->pages[i];
    }
    bool changed = !y->known || mark != y->mark;
    if (changed) {
        delivery_merge(answered, count, 1, &y->arena, &page);
        buf_reset(&y->tail);
        push_encode_deliveries(&page, y->members, y->n, kv_revision(n->machine.kv), &y->tail);
        y->known = true;
        y->mark = mark;
    }
    for (struct summary_sub *u = y->first; u; u = u->next)
        if (changed || u->outdated)
            send_summary(u);
}

/* ---- polling the members ---- */

static void poll_member(struct node *n, struct summary *y, const struct member *m, struct span own)
{
    struct peer_frame f = { .type = PEER_DELIVERIES };
    struct delivery_query q = y->asks;
    struct buf b;
    size_t i = y->n++;
    y->members[i] =
        (struct rest_delivery_member){ m->id, arena_copy(&y->arena, m->info.name), false };
    if (m->id == n->header.member_id) {
        store_page(y, i, own);
        return;
    }
    q.summary = true;
    buf_open(&b, &n->alloc);
    delivery_query_write(&q, &b);
    f.deliveries.id = y->id;
    f.deliveries.query = buf_all(&b);
    if (peers_connected(n, m->id) && peers_send(n, m->id, &f))
        y->waiting++;
    buf_close(&b);
}

static void poll_all_members(struct node *n, struct summary *y)
{
    struct buf own;
    arena_reset(&y->arena);
    y->id = ++n->state.streams->gathering_id;
    y->n = y->waiting = 0;
    buf_open(&own, &n->alloc);
    delivery_page_write(n->state.streams->subscriptions->table, &y->asks, &own);
    for (size_t i = 0; i < replica_members(n)->n; i++)
        poll_member(n, y, &replica_members(n)->members[i], buf_all(&own));
    buf_close(&own);
    if (!y->waiting)
        merge_and_send(n, y);
}

void push_refresh_delivery_stats(struct node *n)
{
    for (struct summary *y = n->state.streams->subscriptions->summaries; y; y = y->next) {
        if (y->waiting)
            merge_and_send(n, y); /* without the members that did not reply */
        poll_all_members(n, y);
    }
}

void delivery_summary_on_peer_reply(struct node *n, uint64_t from, const struct peer_delivered *d)
{
    struct summary *y = n->state.streams->subscriptions->summaries;
    while (y && (y->id != d->id || !y->waiting))
        y = y->next;
    for (size_t i = 0; y && i < y->n; i++)
        if (y->members[i].id == from && !y->members[i].answered) {
            store_page(y, i, d->page);
            if (--y->waiting == 0)
                merge_and_send(n, y);
            return;
        }
}

/* ---- subscriptions ---- */

/* Finds or creates the summary for a query. Returns NULL if there are too many. */
static struct summary *summary_of(struct node *n, const struct push_message *m)
{
    struct subscriptions *p = n->state.streams->subscriptions;
    struct delivery_query q;
    struct buf bytes;
    push_build_deliveries_query(m, &q);
    buf_open(&bytes, &n->alloc);
    delivery_query_write(&q, &bytes);
    struct summary *y = p->summaries;
    while (y && !span_equal(buf_all(&y->query), buf_all(&bytes)))
        y = y->next;
    if (y || p->n_summaries == PUSH_SUMMARIES_MAX) {
        buf_close(&bytes);
        return y;
    }
    y = mem_zero(&n->alloc, sizeof(*y));
    y->query = bytes;
    enum err e = delivery_query_read(buf_all(&y->query), &y->asks);
    CHECK(e == ERR_OK);
    arena_open(&y->arena, &n->alloc);
    buf_open(&y->tail, &n->alloc);
    y->next = p->summaries;
    p->summaries = y;
    p->n_summaries++;
    return y;
}

static void summary_close(struct node *n, struct summary *y)
{
    struct summary **at = &n->state.streams->subscriptions->summaries;
    while (*at != y)
        at = &(*at)->next;
    *at = y->next;
    n->state.streams->subscriptions->n_summaries--;
    arena_close(&y->arena);
    buf_close(&y->query);
    buf_close(&y->tail);
    mem_free(&n->alloc, y, sizeof(*y));
}

static void drop_subscription(struct summary_sub *u)
{
    struct push_stream *s = u->stream;
    struct node *n = s->call->node;
    struct summary_sub **at = &s->sums, **in = &u->of->first;
    while (*at != u)
        at = &(*at)->sibling;
    *at = u->sibling;
    while (*in != u)
        in = &(*in)->next;
    *in = u->next;
    if (!u->of->first)
        summary_close(n, u->of);
    s->n--;
    mem_free(&n->alloc, u, sizeof(*u));
}

static enum err permitted(struct push_stream *s, const struct delivery_query *q)
{
    struct arena scratch;
    arena_open(&scratch, &s->call->node->alloc);
    struct push_range range = deliveries_get_key_range(q, &scratch);
    enum err e = push_check_read_permission(s, &range, 1);
    arena_close(&scratch);
    return e;
}

void push_subscribe_to_delivery_stats(struct push_stream *s, const struct push_message *m)
{
    struct node *n = s->call->node;
    struct delivery_query q;
    push_build_deliveries_query(m, &q);
    enum err e = permitted(s, &q);
    if (e != ERR_OK) {
        n->metrics.watch_denied++;
        push_send_error(s, PUSH_DENIED, &m->id, e, NULL);
        return;
    }
    struct summary *y = summary_of(n, m);
    if (!y) {
        push_send_error(s, PUSH_ERROR, &m->id, ERR_OVERLOADED,
                        "this node watches 64 different deliveries, and takes no more");
        return;
    }
    struct summary_sub *u = mem_zero(&n->alloc, sizeof(*u));
    *u = (struct summary_sub){
        .stream = s, .of = y, .next = y->first, .sibling = s->sums, .id = m->id
    };
    y->first = u;
    s->sums = u;
    s->n++;
    push_send_notice(s, PUSH_SUBSCRIBED, &u->id, kv_revision(n->machine.kv));
    if (y->known)
        send_summary(u);
    /* Otherwise the next tick polls. */
    else if (!y->waiting && !call_event_loop_budget_is_spent(n))
        poll_all_members(n, y);
}

bool push_has_delivery_stats_subscription(const struct push_stream *s, int64_t id)
{
    const struct summary_sub *u = s->sums;
    while (u && u->id != id)
        u = u->sibling;
    return u != NULL;
}

bool push_unsubscribe_delivery_stats(struct push_stream *s, int64_t id)
{
    struct summary_sub *u = s->sums;
    while (u && u->id != id)
        u = u->sibling;
    if (u)
        drop_subscription(u);
    return u != NULL;
}

void push_unsubscribe_all_delivery_stats(struct push_stream *s)
{
    while (s->sums)
        drop_subscription(s->sums);
}

void push_reauthorize_delivery_stats(struct push_stream *s)
{
    for (struct summary_sub *u = s->sums, *next; u; u = next) {
        int64_t id = u->id;
        next = u->sibling;
        enum err e = permitted(s, &u->of->asks);
        if (e == ERR_OK)
            continue;
        s->call->node->metrics.watch_denied++;
        drop_subscription(u);
        push_send_error(s, PUSH_DENIED, &id, e, NULL);
    }
}
