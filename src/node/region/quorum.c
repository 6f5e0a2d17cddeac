/* The two rounds of a request at a majority of regions (Attiya, Bar-Noy and Dolev's register).
 *
 * First this member learns what a majority has, and waits until that is applied here. After the
 * request has run, it waits until a majority has all that is applied here. Both rounds compare
 * chain hashes too, because a disk that was set back has other records under the same numbers. */
#include "node/region/region_int.h"
#include "base/take.h"

enum { POLLS_MAX = 10000 }; /* of other regions that wait here */

struct ballot {
    uint64_t channel; /* on which it was asked in this round */
    struct span heads;
    bool answered, counts;
};

struct region_quorum {
    struct arena arena;
    uint64_t id, epoch;
    uint32_t group;
    bool confirms;
    struct span heads; /* that a majority is to have */
    int64_t deadline_ms;
    struct ballot ballots[REGIONS_MAX]; /* by place in the table of that epoch */
    region_decided *done;               /* NULL: no round is under way */
    void *context;
    bool closed;
};

/* Another region's question. */
struct poll {
    struct proposer reader;
    uint64_t channel, id, epoch;
    uint32_t group;
    struct buf heads;
    int64_t deadline_ms;
};

/* ---- heads: origin, number and chain hash of the last record of each stream ---- */

static struct span own_heads(struct region *r, uint32_t group)
{
    const struct region_vector *v = region_applied(r->n->machine.region, group);
    buf_reset(&r->scratch);
    for (size_t i = 0; i < v->n; i++) {
        buf_u64(&r->scratch, v->items[i].origin);
        buf_varint(&r->scratch, v->items[i].number);
        buf_u64(&r->scratch, region_chain_at(r->n->machine.region, group, v->items[i].origin));
    }
    return buf_all(&r->scratch);
}

static bool may_vote(const struct region *r, uint32_t group)
{
    const struct machine *m = &r->n->machine;
    return room_table(r) && region_in_group(room_table(r), room_self(r), group) &&
           !regions_renewing(m->regions) && !regions_joining(m->regions, group) &&
           !region_comparing(m->region, group);
}

static bool has_heads(struct region *r, uint32_t group, struct span heads)
{
    for (struct take in = { .rest = heads }; in.rest.len;) {
        struct region_dot dot = { .origin = take_id(&in) };
        dot.number = take_number(&in);
        uint64_t chain = take_id(&in), own;
        if (in.bad || room_applied(r, group, dot.origin) < dot.number ||
            (outbox_chain(&r->outbox, r->n->machine.region, group, dot, &own) && own && chain &&
             own != chain))
            return false;
    }
    return true;
}

/* ---- asking ---- */

static void begin_round(struct region *r, struct region_quorum *q, region_decided *done)
{
    q->id = ++r->last_id;
    q->done = done;
    q->deadline_ms = room_now(r) + REGION_QUORUM_MS;
    room_wake(r, 0);
}

struct region_quorum *region_quorum_open(struct node *n, uint32_t group, region_decided *done,
                                         void *context)
{
    struct region *r = n->state.region;
    struct region_quorum *q = mem_alloc(&n->alloc, sizeof(*q));
    *q = (struct region_quorum){ .group = group, .context = context };
    arena_open_small(&q->arena, &n->alloc);
    VEC_PUSH(&r->quorums, &n->alloc, q);
    begin_round(r, q, done);
    return q;
}

void region_quorum_confirm(struct node *n, struct region_quorum *q, region_decided *done)
{
    struct region *r = n->state.region;
    q->confirms = true;
    q->heads = arena_copy(&q->arena, own_heads(r, q->group));
    for (struct ballot *b = q->ballots; b < q->ballots + REGIONS_MAX; b++)
        *b = (struct ballot){ .counts = b->answered && span_equal(b->heads, q->heads) };
    begin_round(r, q, done);
    if (transfer_loading(n) || !may_vote(r, q->group)) /* the heads do not tell what is here */
        q->deadline_ms = 0;
}

void region_quorum_close(struct node *n, struct region_quorum *q)
{
    q->closed = true;
    room_wake(n->state.region, 0);
}

void quorum_voted(struct region *r, const struct remote *x, const struct feed_vote *v)
{
    int place = room_table(r) ? region_find(room_table(r), x->name) : -1;
    for (size_t i = 0; place >= 0 && i < r->quorums.n; i++) {
        struct region_quorum *q = r->quorums.items[i];
        struct ballot *b = &q->ballots[place];
        if (q->id != v->id || b->channel != x->channel.id || b->answered)
            continue;
        b->answered = true;
        b->heads = arena_copy(&q->arena, v->heads);
    }
}

static bool counts(struct region *r, struct region_quorum *q, struct ballot *b, struct remote *x)
{
    if (b->answered && !b->counts)
        b->counts = q->confirms || has_heads(r, q->group, b->heads);
    if (!b->answered && !b->counts && x && x->channel.current && b->channel != x->channel.id) {
        struct feed_poll p = { q->id, q->epoch, q->group, q->heads };
        b->channel = x->channel.id;
        channel_post(r, &x->channel, &(struct feed_frame){ FEED_POLL, .poll = p });
    }
    return b->counts;
}

enum tally { TALLY_OPEN, TALLY_REACHED, TALLY_FAILED };

static enum tally tally(struct region *r, struct region_quorum *q)
{
    const struct region_table *t = room_table(r);
    size_t all = 0, possible = 0, votes = 0;
    if (room_now(r) >= q->deadline_ms)
        return TALLY_FAILED;
    if (!may_vote(r, q->group))
        return TALLY_OPEN;
    if (q->epoch != t->epoch) {
        q->epoch = t->epoch;
        q->id = ++r->last_id;
        memset(q->ballots, 0, sizeof(q->ballots));
    }
    for (size_t i = 0; i < t->n_regions; i++) {
        struct span name = t->regions[i].name;
        if (!region_in_group(t, name, q->group))
            continue;
        all++;
        possible += region_silent_ms(r->n, name) <= REGION_AWAY_MS;
        votes +=
            span_equal(name, room_self(r)) || counts(r, q, &q->ballots[i], remote_find(r, name));
    }
    if (votes > all / 2 && has_heads(r, q->group, q->heads))
        return TALLY_REACHED;
    return q->confirms || possible > all / 2 ? TALLY_OPEN : TALLY_FAILED;
}

/* ---- answering ---- */

static void poll_read(struct ticket *t, enum err e)
{
    struct poll *p = (struct poll *)t;
    if (e != ERR_OK)
        p->deadline_ms = 0;
    room_wake(p->reader.room, 0);
}

/* In the first round this member answers for its whole region, so it needs a read index. */
void quorum_polled(struct region *r, const struct channel *c, const struct feed_poll *f)
{
    static const struct ticket_ops ops = { .read = poll_read };
    if (r->polls.n >= POLLS_MAX || f->group > REGION_GROUPS_MAX)
        return;
    struct poll *p = mem_alloc(&r->n->alloc, sizeof(*p));
    *p = (struct poll){ .reader = { { .ops = &ops }, r },
                        .channel = c->id,
                        .id = f->id,
                        .epoch = f->epoch,
                        .group = (uint32_t)f->group,
                        .deadline_ms = room_now(r) + REGION_QUORUM_MS };
    buf_open(&p->heads, &r->n->alloc);
    buf_span(&p->heads, f->heads);
    VEC_PUSH(&r->polls, &r->n->alloc, p);
    if (!f->heads.len && !pump_may_read(r->n))
        forward_gather(r->n, &p->reader.ticket, 0);
}

static bool poll_is_over(struct region *r, const struct poll *p)
{
    struct channel *c = channel_with_id(r, p->channel);
    if (!c || room_now(r) >= p->deadline_ms)
        return true;
    if (!may_vote(r, p->group) || room_table(r)->epoch != p->epoch || !channel_trusted(r, c) ||
        !region_in_group(room_table(r), span_text(c->name), p->group) ||
        !has_heads(r, p->group, buf_all(&p->heads)))
        return false;
    channel_post(r, c,
                 &(struct feed_frame){ FEED_VOTE, .vote = { p->id, own_heads(r, p->group) } });
    return true;
}

/* ---- both ---- */

static void poll_free(struct region *r, size_t at)
{
    struct poll *p = r->polls.items[at];
    r->polls.items[at] = r->polls.items[--r->polls.n];
    buf_close(&p->heads);
    mem_free(&r->n->alloc, p, sizeof(*p));
}

static void quorum_free(struct region *r, size_t at)
{
    struct region_quorum *q = r->quorums.items[at];
    r->quorums.items[at] = r->quorums.items[--r->quorums.n];
    arena_close(&q->arena);
    mem_free(&r->n->alloc, q, sizeof(*q));
}

void quorums_work(struct region *r)
{
    for (size_t i = r->polls.n; i-- > 0;)
        if (!r->polls.items[i]->reader.ticket.waiting && poll_is_over(r, r->polls.items[i]))
            poll_free(r, i);
    for (size_t i = r->quorums.n; i-- > 0;) {
        struct region_quorum *q = r->quorums.items[i];
        region_decided *done = q->closed ? NULL : q->done;
        enum tally result = done ? tally(r, q) : TALLY_OPEN;
        if (result != TALLY_OPEN) {
            q->done = NULL;
            r->n->metrics.region_quorums_failed += result == TALLY_FAILED;
            r->refused += result == TALLY_FAILED;
            done(q->context, result == TALLY_REACHED);
        }
        if (q->closed)
            quorum_free(r, i);
    }
}

void quorums_close(struct region *r)
{
    while (r->polls.n)
        poll_free(r, 0);
    while (r->quorums.n)
        quorum_free(r, 0);
    VEC_CLOSE(&r->polls, &r->n->alloc);
    VEC_CLOSE(&r->quorums, &r->n->alloc);
}
