/* The rounds of a request with GLOBAL_QUORUM. Both compare chain hashes too, because a disk that
 * was set back has other records under the same numbers. */
#include "core/region/quorum.h"
#include "core/region/sync_int.h"

enum {
    SILENT_MS = 3000,               /* no vote is expected of a region that is silent for longer */
    BEHIND_MS = 10,                 /* that a blind write's clock may be behind a majority's */
    PASSED_MS = 2 * BEHIND_MS,      /* the rest is for errors in measuring clocks */
    OLD_MS = REGION_FRESH_MS + 100, /* the rest is for clocks that tick at different rates */
};

enum phase { BEGINS, CATCHES_UP, RUNS, CONFIRMS, FAILED };

struct ballot {
    uint64_t line; /* on which it was asked in this round */
    struct span heads;
    bool answered, counts;
};

struct region_quorum {
    struct region_sync *y;
    struct region_voters voters;
    struct arena arena;
    uint32_t group;
    struct region_need need;
    uint8_t request[REGION_REQUEST_BYTES];
    enum phase phase;
    bool has_request, has_run, early; /* early: it runs before it has caught up */
    bool keeps_answer;                /* it catches up after it has run */
    uint64_t id, epoch, turns;
    int64_t deadline_ms;
    int64_t least_stamp_ms; /* of a blind write that runs early */
    /* What a majority is to have, the newest stamp in it, and since when a majority has it. */
    struct span heads;
    int64_t newest_ms, reached_ms;
    struct ballot ballots[REGIONS_MAX]; /* by place in the table of that epoch */
};

/* ---- heads: origin, number and chain hash of the last record of each stream ---- */

static void head_put(struct buf *out, uint64_t origin, struct tail tail)
{
    buf_u64(out, origin);
    buf_varint(out, tail.number);
    buf_u64(out, tail.chain);
}

static bool head_take(struct take *in, uint64_t *origin, struct tail *tail)
{
    if (!in->rest.len)
        return false;
    *origin = take_id(in);
    tail->number = take_number(in);
    tail->chain = take_id(in);
    return !in->bad;
}

static void own_heads(const struct region_state *s, uint32_t group, struct buf *out)
{
    const struct region_vector *v = region_applied(s, group);
    for (const struct region_dot *d = v->items; d < v->items + v->n; d++)
        head_put(
            out, d->origin,
            (struct tail){ .number = d->number, .chain = region_chain_at(s, group, d->origin) });
}

static bool has_heads(const struct region_sync *y, uint32_t group, struct span heads)
{
    struct take in = { .rest = heads };
    struct tail tail;
    for (uint64_t origin; head_take(&in, &origin, &tail);)
        if (region_vector_at(region_applied(*y->state, group), origin) < tail.number ||
            sync_differs(y, group, origin, tail))
            return false;
    return !in.bad;
}

/* Both are by origin, and of one branch. */
static bool heads_cover(struct span heads, struct span wanted)
{
    struct take has = { .rest = heads }, wants = { .rest = wanted };
    struct tail tail, own = { 0 };
    for (uint64_t origin, at = 0; head_take(&wants, &origin, &tail);) {
        while (at < origin && head_take(&has, &at, &own))
            continue;
        if (at != origin || own.number < tail.number)
            return false;
    }
    return true;
}

static bool may_vote(const struct region_state *s, uint32_t group)
{
    return s && group <= REGION_GROUPS_MAX && state_member(s, group) &&
           !regions_renewing(s->table) && !regions_joining(s->table, group) &&
           !region_comparing(s, group);
}

bool region_quorum_vote(const struct region_sync *y, struct span to, const struct region_poll *p,
                        struct buf *out)
{
    const struct region_state *s = *y->state;
    if (!may_vote(s, p->group) || state_table(s)->epoch != p->epoch ||
        !region_in_group(state_table(s), to, p->group) || !has_heads(y, p->group, p->heads))
        return false;
    own_heads(s, p->group, out);
    return true;
}

/* ---- rounds ---- */

static void begin_round(struct region_quorum *q, enum phase phase, int64_t now_ms)
{
    q->phase = phase;
    q->id = ++*q->voters.last_id;
    q->deadline_ms = now_ms + REGION_QUORUM_MS;
}

struct region_quorum *region_quorum_open(struct region_sync *y, const struct region_voters *voters,
                                         uint32_t group, struct region_need need,
                                         const uint8_t *request, int64_t now_ms)
{
    struct region_quorum *q = mem_alloc(y->alloc, sizeof(*q));
    *q = (struct region_quorum){ .y = y, .voters = *voters, .group = group, .need = need };
    arena_open_small(&q->arena, y->alloc);
    q->need.key = arena_copy(&q->arena, need.key);
    q->has_request = request != NULL;
    if (request)
        memcpy(q->request, request, sizeof(q->request));
    begin_round(q, BEGINS, now_ms);
    return q;
}

void region_quorum_close(struct region_quorum *q)
{
    arena_close(&q->arena);
    mem_free(q->y->alloc, q, sizeof(*q));
}

void region_quorum_voted(struct region_quorum *q, struct span from, uint64_t id, struct span heads)
{
    const struct region_state *s = *q->y->state;
    int place = s && id == q->id ? region_find(state_table(s), from) : -1;
    if (place < 0 || state_table(s)->epoch != q->epoch || q->ballots[place].answered)
        return;
    q->ballots[place].answered = true;
    q->ballots[place].heads = arena_copy(&q->arena, heads);
}

/* The other regions of the group, by their places; NULL for the rest. */
static const struct peer *voter_at(const struct region_quorum *q, size_t place)
{
    const struct region_table *t = state_table(*q->y->state);
    struct span name = t->regions[place].name;
    return region_in_group(t, name, q->group) &&
                   !span_equal(name, regions_self((*q->y->state)->table))
               ? sync_peer_find(q->y, name)
               : NULL;
}

/* Whether the answer may rest on a key that has a home. */
static bool minds_homes(const struct region_quorum *q)
{
    if (q->need.kind == REGION_NEEDS_KEY)
        return region_place((*q->y->state)->table, q->need.key).kind == REGION_HOME;
    return q->need.kind != REGION_NEEDS_NOTHING;
}

/* Rises whenever a home of the group moves. */
static uint64_t turns_of(const struct region_state *s, uint32_t group)
{
    const struct region_table *t = state_table(s);
    uint64_t sum = 0;
    for (const struct region_rule *rule = t->rules; rule < t->rules + t->n_rules; rule++)
        sum += rule->group == group ? regions_home_of(s->table, rule).turn : 0;
    return sum;
}

static bool counts(struct region_quorum *q, struct ballot *b, struct span name)
{
    uint64_t line = b->answered || b->counts ? 0 : q->voters.line(q->voters.context, name);
    if (b->answered && !b->counts)
        b->counts =
            (q->phase == CONFIRMS && !minds_homes(q)) || has_heads(q->y, q->group, b->heads);
    if (line && line != b->line) {
        b->line = line;
        q->voters.poll(q->voters.context, name,
                       &(struct region_poll){ q->id, q->epoch, q->group, q->heads });
    }
    return b->counts;
}

/* Numbers of regions, this one included. */
struct tally {
    size_t all, heard, votes;
    size_t passed; /* votes of regions whose clocks have passed the newest stamp */
};

static struct tally tally(struct region_quorum *q, int64_t now_ms)
{
    const struct region_table *t = state_table(*q->y->state);
    struct tally n = { 1, 1, 1, 1 };
    if (q->epoch != t->epoch) {
        q->epoch = t->epoch;
        q->id = ++*q->voters.last_id;
        q->reached_ms = 0;
        memset(q->ballots, 0, sizeof(q->ballots));
    }
    for (size_t i = 0; i < t->n_regions; i++) {
        const struct peer *p = voter_at(q, i);
        if (!p)
            continue;
        bool votes = counts(q, &q->ballots[i], t->regions[i].name);
        n.all++;
        n.heard += now_ms - p->heard_ms <= SILENT_MS;
        n.votes += votes;
        n.passed += votes && p->timed && now_ms + p->clock_base_ms >= q->newest_ms + PASSED_MS;
    }
    return n;
}

/* ---- before it runs ---- */

/* Until all regions know that this one has taken a home, the old home may have written there. */
static bool has_new_home(const struct region_state *s, uint32_t group)
{
    const struct regions *r = s->table;
    for (const struct home *h = r->homes.items; h < r->homes.items + r->homes.n; h++)
        if (h->turn && h->mark.origin == r->origin && table_home_in(r, h, group) &&
            h->mark.number > region_vector_at(region_stable(s, group), r->origin))
            return true;
    return false;
}

static bool may_run_early(struct region_quorum *q, struct region_moment at)
{
    const struct region_state *s = *q->y->state;
    const struct region_table *t = state_table(s);
    bool blind = q->need.kind == REGION_NEEDS_NOTHING;
    int64_t stamp_ms = at.leader_wall_ms < at.wall_ms ? at.leader_wall_ms : at.wall_ms;
    size_t all = 1, good = 1;
    if (q->need.kind < REGION_NEEDS_HOME || !q->has_request ||
        region_request_revision(s, q->request) || (!blind && has_new_home(s, q->group)))
        return false;
    for (size_t i = 0; i < t->n_regions; i++) {
        const struct peer *p = voter_at(q, i);
        all += p != NULL;
        if (!p || !q->voters.line(q->voters.context, t->regions[i].name) ||
            !sync_peer_fresh(q->y, p, q->group, at.now_ms - REGION_FRESH_MS))
            continue;
        int64_t least_ms = at.now_ms + p->clock_base_ms - BEHIND_MS;
        if (blind && stamp_ms < least_ms)
            continue;
        good++;
        if (blind && least_ms > q->least_stamp_ms)
            q->least_stamp_ms = least_ms;
    }
    return good > all / 2;
}

static enum region_quorum_step run(struct region_quorum *q, bool early)
{
    q->phase = RUNS;
    q->early = early;
    q->has_run = true;
    q->turns = turns_of(*q->y->state, q->group);
    return REGION_QUORUM_RUN;
}

bool region_quorum_early(const struct region_quorum *q)
{
    return q->early;
}

/* ---- after it has run ---- */

/* An entry stands for those that it has replaced. A key without one was never written, or all
 * regions have its deletion. */
static bool rests_on_entry(struct region_quorum *q, struct buf *heads)
{
    const struct region_state *s = *q->y->state;
    if (q->need.kind != REGION_NEEDS_KEY)
        return false;
    struct entry e = entry_find(s, REGION_KEY, q->need.key);
    struct tail tail = { .number = e.number };
    if (e.there && (e.fate || !sync_chain(q->y, q->group, e.origin, e.number, &tail.chain)))
        return false;
    if (e.there)
        head_put(heads, e.origin, tail);
    q->newest_ms = region_hlc_ms(e.hlc);
    return true;
}

static void confirm(struct region_quorum *q, int64_t now_ms)
{
    const struct region_state *s = *q->y->state;
    struct buf heads;
    buf_open(&heads, q->y->alloc);
    q->newest_ms = region_hlc_ms(region_last_hlc(s));
    if (!rests_on_entry(q, &heads))
        own_heads(s, q->group, &heads);
    q->heads = arena_take(&q->arena, &heads);
    for (struct ballot *b = q->ballots; b < q->ballots + REGIONS_MAX; b++)
        *b = (struct ballot){ .counts = b->counts && heads_cover(b->heads, q->heads) };
    begin_round(q, CONFIRMS, now_ms);
}

/* A member's vote for a new record speaks for its whole region, whose log has it behind all that
 * was committed before. So only a run that wrote a record makes up for the first round. */
void region_quorum_ran(struct region_quorum *q, bool whole, int64_t now_ms)
{
    const struct region_state *s = *q->y->state;
    bool blind = q->need.kind == REGION_NEEDS_NOTHING;
    if (!whole || !may_vote(s, q->group)) { /* the heads do not tell what is here */
        q->phase = FAILED;
    } else if (q->early && !region_request_revision(s, q->request)) {
        q->keeps_answer = !blind;
        begin_round(q, CATCHES_UP, now_ms);
    } else if (q->early && s->clock_ms < q->least_stamp_ms) { /* the leader's clock went back */
        q->phase = FAILED;
    } else {
        confirm(q, now_ms);
    }
}

static enum region_quorum_step failed(struct region_quorum *q)
{
    q->phase = FAILED;
    return q->has_run ? REGION_QUORUM_UNKNOWN : REGION_QUORUM_UNREACHABLE;
}

static enum region_quorum_step confirming(struct region_quorum *q, struct region_moment at)
{
    struct tally n = tally(q, at.now_ms);
    if (n.votes <= n.all / 2 || !has_heads(q->y, q->group, q->heads))
        return REGION_QUORUM_WAIT;
    if (minds_homes(q) && q->turns != turns_of(*q->y->state, q->group))
        return failed(q);
    if (!q->reached_ms)
        q->reached_ms = at.now_ms;
    bool passed = n.passed > n.all / 2 && at.wall_ms >= q->newest_ms + PASSED_MS;
    return passed || n.votes == n.all || at.now_ms - q->reached_ms > OLD_MS ? REGION_QUORUM_DONE
                                                                            : REGION_QUORUM_LINGER;
}

enum region_quorum_step region_quorum_step(struct region_quorum *q, struct region_moment at)
{
    if (q->phase == RUNS)
        return REGION_QUORUM_WAIT;
    if (q->phase == FAILED || at.now_ms >= q->deadline_ms)
        return failed(q);
    if (!may_vote(*q->y->state, q->group))
        return REGION_QUORUM_WAIT;
    q->y->now_ms = at.now_ms;
    sync_peers_follow_table(q->y);
    if (q->phase == BEGINS && may_run_early(q, at))
        return run(q, true);
    if (q->phase == CONFIRMS)
        return confirming(q, at);
    q->phase = CATCHES_UP;
    struct tally n = tally(q, at.now_ms);
    if (n.votes <= n.all / 2)
        return n.heard > n.all / 2 ? REGION_QUORUM_WAIT : failed(q);
    if (!q->keeps_answer)
        return run(q, false);
    confirm(q, at.now_ms);
    return confirming(q, at);
}
