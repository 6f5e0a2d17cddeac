/* A census lists the clients that a rollout affects. It collects them from all members, page by
 * page. */
#include "node/rollout/rollout_int.h"
#include "base/format.h"

struct client_census {
    struct client_census *next;
    struct node *node;
    struct arena arena;
    uint64_t id;
    int64_t rollout, last_seen_ms;
    struct span plan, report;
    struct queried_member {
        uint64_t id;
        struct span name;
        bool awaited, complete;
    } members[RAFT_MEMBERS_MAX];
    size_t n_members;
    struct buf cursor; /* position among this member's own clients */
    bool own_done;
    struct rollout_census clients;
    struct loop_timer timer;
    void (*done)(void *context);
    void *context;
};

static bool has_state(struct node *n)
{
    return cluster_can_serve_reads(n) && !transfer_is_loading_snapshot(n);
}

static void request_page(struct client_census *c, struct queried_member *m, struct span after)
{
    struct peer_frame f = { .type = PEER_CENSUS };
    f.census.id = c->id;
    f.census.rollout = (uint64_t)c->rollout;
    f.census.plan = c->plan;
    f.census.after = after;
    m->awaited = peers_connected(c->node, m->id) && peers_send(c->node, m->id, &f);
}

static void count_own(struct client_census *c)
{
    struct node *n = c->node;
    struct buf page;
    if (!has_state(n)) {
        c->clients.silent = span_text(n->params.name);
        c->own_done = true;
        return;
    }
    buf_open(&page, &n->alloc);
    rollout_encode_page_of_affected_clients(n, c->rollout, c->plan, &c->cursor, &page);
    CHECK(rollout_census_add_encoded_clients(&c->clients, buf_all(&page), &c->arena));
    buf_close(&page);
    c->own_done = !c->cursor.len;
}

static void finish(struct client_census *c)
{
    for (struct queried_member *m = c->members; m < c->members + c->n_members; m++) {
        m->awaited = false;
        if (!m->complete)
            c->clients.silent = m->name;
    }
    if (replica_is_leader(c->node))
        c->report = rollout_format_gate_status_json_by_id(c->node, c->rollout, &c->arena);
    rollout_census_sort_and_dedup(&c->clients, &c->arena);
    c->done(c->context);
}

static void on_timer(void *context)
{
    struct client_census *c = context;
    struct loop *loop = c->node->loop;
    int64_t now = loop_now_ms(loop);
    bool awaits = false;
    if (!c->own_done)
        count_own(c);
    for (size_t i = 0; i < c->n_members; i++)
        awaits = awaits || c->members[i].awaited;
    if (!c->own_done)
        loop_timer_set(loop, &c->timer, now + 1);
    else if (awaits && now < c->last_seen_ms + CENSUS_WAIT_MS)
        loop_timer_set(loop, &c->timer, c->last_seen_ms + CENSUS_WAIT_MS);
    else
        finish(c);
}

struct client_census *client_census_open(struct node *n, int64_t rollout_id, struct span plan,
                                         void (*done)(void *context), void *context)
{
    struct rollouts *all = n->state.rollouts;
    const struct cluster *cluster = replica_members(n);
    struct client_census *c = mem_alloc(&n->alloc, sizeof(*c));
    *c = (struct client_census){ .next = all->censuses,
                                 .node = n,
                                 .id = ++all->census_id,
                                 .rollout = rollout_id,
                                 .last_seen_ms = loop_now_ms(n->loop),
                                 .timer = { .callback = on_timer, .context = c },
                                 .done = done,
                                 .context = context };
    all->censuses = c;
    arena_open(&c->arena, &n->alloc);
    buf_open(&c->cursor, &n->alloc);
    c->plan = arena_copy(&c->arena, plan);
    for (const struct member *m = cluster->members; m < cluster->members + cluster->n; m++) {
        if (m->id == n->header.member_id)
            continue;
        struct queried_member *a = &c->members[c->n_members++];
        a->id = m->id;
        a->name = m->info.name.len
                      ? arena_copy(&c->arena, m->info.name)
                      : span_text(arena_format(&c->arena, "%llx", (unsigned long long)m->id));
        request_page(c, a, SPAN_NONE);
    }
    loop_timer_set(n->loop, &c->timer, c->last_seen_ms + 1);
    return c;
}

void client_census_close(struct client_census **owner)
{
    struct client_census *c = *owner;
    if (!c)
        return;
    struct client_census **at = &c->node->state.rollouts->censuses;
    while (*at != c)
        at = &(*at)->next;
    *at = c->next;
    *owner = NULL;
    loop_timer_clear(c->node->loop, &c->timer);
    buf_close(&c->cursor);
    arena_close(&c->arena);
    mem_free(&c->node->alloc, c, sizeof(*c));
}

const struct rollout_census *client_census_get_clients(const struct client_census *c)
{
    return &c->clients;
}

struct span client_census_get_gate_status_json(const struct client_census *c)
{
    return c->report;
}

/* ---- peer messages ---- */

static void send_page(struct node *n, uint64_t to, const struct peer_census *q)
{
    struct peer_frame f = { .type = PEER_COUNTED };
    struct buf cursor, page;
    buf_open(&cursor, &n->alloc);
    buf_open(&page, &n->alloc);
    buf_span(&cursor, q->after);
    rollout_encode_page_of_affected_clients(n, (int64_t)q->rollout, q->plan, &cursor, &page);
    f.counted.id = q->id;
    f.counted.next = buf_all(&cursor);
    f.counted.clients = buf_all(&page);
    f.counted.report = rollout_format_gate_status_json_by_id(n, (int64_t)q->rollout, &n->turn);
    peers_send(n, to, &f);
    buf_close(&page);
    buf_close(&cursor);
}

static void on_page(struct client_census *c, struct queried_member *m,
                    const struct peer_counted *page)
{
    bool good = rollout_census_add_encoded_clients(&c->clients, page->clients, &c->arena);
    m->awaited = false;
    m->complete = good && !page->next.len;
    if (page->report.len)
        c->report = arena_copy(&c->arena, page->report);
    if (good && page->next.len)
        request_page(c, m, page->next);
    c->last_seen_ms = loop_now_ms(c->node->loop);
    loop_timer_set(c->node->loop, &c->timer, c->last_seen_ms);
}

bool client_census_handle_frame(struct node *n, uint64_t from, const struct peer_frame *f)
{
    if (f->type == PEER_CENSUS && has_state(n))
        send_page(n, from, &f->census);
    if (f->type != PEER_COUNTED)
        return f->type == PEER_CENSUS;
    for (struct client_census *c = n->state.rollouts->censuses; c; c = c->next)
        for (size_t i = 0; i < c->n_members && c->id == f->counted.id; i++)
            if (c->members[i].id == from && c->members[i].awaited)
                on_page(c, &c->members[i], &f->counted);
    return true;
}
