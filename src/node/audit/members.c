/* Searches the audit logs of all members, and merges the results by time.
 *
 * The member that has the request authorizes it. The others trust that, as they do for a forwarded
 * write. A member that gives no result is named, and never skipped. */
#include "api/rest/access/audit.h"
#include "base/format.h"
#include "node/audit/audit_int.h"
#include "node/replica/replica.h"
#include "wire/jdoc/jdoc.h"

struct asked_member {
    uint64_t id;
    bool awaited;
    struct audit_missing missing;
};

struct audit_gathering {
    struct audit_gathering *next;
    struct node *node;
    uint64_t id;
    const struct audit_query *query;
    audit_done *done;
    void *context;
    struct loop_timer timer;
    struct arena arena;
    size_t n;
    struct asked_member members[RAFT_MEMBERS_MAX + 1]; /* This member is the first. */
    struct audit_found results[RAFT_MEMBERS_MAX + 1];
};

static struct span gap_of(const struct audit_found *own)
{
    return own->n_missing ? own->missing->error : SPAN_NONE;
}

/* ---- answering another member ---- */

struct peer_search {
    struct node *node;
    uint64_t from, id;
    struct arena arena;
    struct audit_query query;
};

static void answer_peer(struct peer_search *p, enum err e, const struct audit_found *found)
{
    struct node *n = p->node;
    struct peer_frame f = { .type = PEER_AUDIT, .audit = { .id = p->id, .error = e } };
    if (found && found->lines.len > PEER_ANSWER_MAX) {
        f.audit.error = ERR_ANSWER_TOO_LARGE;
    } else if (found) {
        f.audit.lines = found->lines;
        f.audit.last = found->last;
        f.audit.gap = gap_of(found);
    }
    if (!(n->state.audit && n->state.audit->closing))
        peers_send(n, p->from, &f);
    arena_close(&p->arena);
    mem_free(&n->alloc, p, sizeof(*p));
}

static void on_searched_for_peer(void *context, const struct audit_found *found)
{
    answer_peer(context, ERR_OK, found);
}

static void search_for_peer(struct node *n, uint64_t from, const struct peer_audit_ask *ask)
{
    struct peer_search *p = mem_zero(&n->alloc, sizeof(*p));
    const char *unused;
    *p = (struct peer_search){ .node = n, .from = from, .id = ask->id };
    arena_open_small(&p->arena, &n->alloc);
    enum err e = rest_read_audit_query(ask->query, &p->arena, &p->query, &unused);
    p->query.as_owner = ask->as_owner;
    if (e == ERR_OK)
        e = audit_search_own_log(n, &p->query, on_searched_for_peer, p);
    if (e != ERR_OK)
        answer_peer(p, e, NULL);
}

/* ---- merging ---- */

static struct span read_first_time(struct span lines, struct arena *scratch)
{
    struct jdoc *line;
    struct jdoc_fault fault;
    arena_reset(scratch);
    bool valid = lines.len && jdoc_read(span_cut(&lines, '\n'), scratch, &line, &fault) == ERR_OK;
    return valid ? jdoc_get_text(line, "time") : SPAN_NONE;
}

/* The page ends where the first result does, because that one may have older matches. Like a
 * member's own search, it ends only between two different times. */
static void merge_lines(struct audit_found *results, size_t n, int64_t limit, struct arena *arena,
                        struct audit_found *out)
{
    struct span *times = ARENA_ARRAY(arena, struct span, n), previous = SPAN_NONE;
    struct arena scratch;
    struct buf b;
    arena_open(&scratch, arena->alloc);
    buf_open(&b, arena->alloc);
    for (size_t i = 0; i < n; i++)
        times[i] = arena_copy(arena, read_first_time(results[i].lines, &scratch));
    for (int64_t count = 0;; count++) {
        size_t newest = 0;
        for (size_t i = 1; i < n; i++)
            newest = span_compare(times[i], times[newest]) > 0 ? i : newest;
        if (!times[newest].len || span_compare(times[newest], out->last) < 0)
            break;
        if ((count >= limit || b.len > AUDIT_FOUND_BYTES_MAX) &&
            !span_equal(times[newest], previous)) {
            out->last = previous;
            break;
        }
        previous = times[newest];
        buf_span(&b, span_cut(&results[newest].lines, '\n'));
        buf_u8(&b, '\n');
        times[newest] = arena_copy(arena, read_first_time(results[newest].lines, &scratch));
    }
    arena_close(&scratch);
    out->lines = arena_take(arena, &b);
}

struct audit_found audit_merge(struct audit_found *results, size_t n, int64_t limit,
                               struct arena *arena)
{
    struct audit_found out = { .refusal = results->refusal };
    size_t room = 0;
    for (size_t i = 0; i < n; i++)
        room += results[i].n_missing;
    struct audit_missing *missing = ARENA_ARRAY(arena, struct audit_missing, room);
    for (const struct audit_found *r = results; r < results + n; r++) {
        for (size_t i = 0; i < r->n_missing; i++)
            missing[out.n_missing++] = r->missing[i];
        if (span_compare(r->last, out.last) > 0)
            out.last = r->last;
        if (r->refusal == ERR_OK)
            out.refusal = ERR_OK;
    }
    out.missing = missing;
    merge_lines(results, n, limit, arena, &out);
    return out;
}

/* ---- asking the members ---- */

static void finish_if_complete(struct audit_gathering *g)
{
    struct node *n = g->node;
    for (size_t i = 0; i < g->n; i++)
        if (g->members[i].awaited)
            return;
    struct audit_found found = audit_merge(g->results, g->n, g->query->limit, &g->arena);
    struct audit_gathering **link = &n->state.audit_gatherings;
    while (*link != g)
        link = &(*link)->next;
    *link = g->next;
    loop_timer_clear(n->loop, &g->timer);
    g->done(g->context, &found);
    arena_close(&g->arena);
    mem_free(&n->alloc, g, sizeof(*g));
}

/* Takes the result of the i-th member. `gap` says what it lacks, and may be empty. */
static void take_result(struct audit_gathering *g, size_t i, struct span lines, struct span last,
                        struct span gap)
{
    struct asked_member *m = &g->members[i];
    m->awaited = false;
    m->missing.error = arena_copy(&g->arena, gap);
    g->results[i] = (struct audit_found){ .lines = arena_copy(&g->arena, lines),
                                          .last = arena_copy(&g->arena, last),
                                          .missing = &m->missing,
                                          .n_missing = gap.len > 0 };
}

static void take_refusal(struct audit_gathering *g, size_t i, enum err e, const char *why)
{
    take_result(g, i, SPAN_NONE, SPAN_NONE, span_text(why ? why : err_native_text(e)));
    g->results[i].refusal = e;
}

static void on_searched_here(void *context, const struct audit_found *found)
{
    take_result(context, 0, found->lines, found->last, gap_of(found));
    finish_if_complete(context);
}

/* This member's own search always ends, and reads the query until then. */
static void stop_waiting(void *context)
{
    struct audit_gathering *g = context;
    for (size_t i = 1; i < g->n; i++)
        if (g->members[i].awaited)
            take_refusal(g, i, ERR_TIMEOUT, "it did not answer in time");
    finish_if_complete(g);
}

/* Returns true if the member's answer is awaited. */
static bool ask_member(struct audit_gathering *g, const struct member *member)
{
    size_t i = g->n++;
    struct peer_frame f = { .type = PEER_AUDIT_ASK,
                            .audit_ask = { g->id, g->query->raw, g->query->as_owner } };
    struct span name = member->info.name.len ? member->info.name : member->info.peer_url;
    g->members[i] = (struct asked_member){ .id = member->id,
                                           .awaited = true,
                                           .missing.member = arena_copy(&g->arena, name) };
    if (!peers_send(g->node, member->id, &f))
        take_refusal(g, i, ERR_UNHEALTHY, "it cannot be reached");
    return g->members[i].awaited;
}

enum err audit_start_search(struct node *n, const struct audit_query *query, audit_done *done,
                            void *context)
{
    const struct cluster *c = replica_members(n);
    size_t running = 0;
    for (const struct audit_gathering *g = n->state.audit_gatherings; g; g = g->next)
        running++;
    struct audit_gathering *g = mem_zero(&n->alloc, sizeof(*g));
    enum err e = running < AUDIT_SEARCHES_MAX ? audit_search_own_log(n, query, on_searched_here, g)
                                              : ERR_OVERLOADED;
    if (e == ERR_OVERLOADED) {
        mem_free(&n->alloc, g, sizeof(*g));
        return e;
    }
    /* With a random ID, a late answer from before a restart matches no new search. */
    *g = (struct audit_gathering){ .next = n->state.audit_gatherings,
                                   .node = n,
                                   .id = loop_random() >> 1,
                                   .query = query,
                                   .done = done,
                                   .context = context,
                                   .timer = { .callback = stop_waiting, .context = g },
                                   .n = 1,
                                   .members[0].awaited = true };
    n->state.audit_gatherings = g;
    arena_open(&g->arena, &n->alloc);
    g->members[0].missing.member = arena_copy(&g->arena, span_text(n->params.name));
    if (e != ERR_OK)
        take_refusal(g, 0, e, NULL);
    bool awaits_others = false;
    for (size_t i = 0; !query->local && i < c->n; i++)
        if (c->members[i].id != n->header.member_id)
            awaits_others |= ask_member(g, &c->members[i]);
    loop_timer_set(n->loop, &g->timer,
                   loop_now_ms(n->loop) + (awaits_others ? AUDIT_MEMBER_WAIT_MS : 0));
    return ERR_OK;
}

static void on_answer(struct node *n, uint64_t from, const struct peer_audit *answer)
{
    struct audit_gathering *g = n->state.audit_gatherings;
    while (g && g->id != answer->id)
        g = g->next;
    for (size_t i = 1; g && i < g->n; i++) {
        if (g->members[i].id != from || !g->members[i].awaited)
            continue;
        if (answer->error == ERR_OK)
            take_result(g, i, answer->lines, answer->last, answer->gap);
        else
            take_refusal(g, i, answer->error, NULL);
        finish_if_complete(g);
        return;
    }
}

bool audit_on_peer_frame(struct node *n, uint64_t from, const struct peer_frame *f)
{
    if (f->type == PEER_AUDIT_ASK)
        search_for_peer(n, from, &f->audit_ask);
    else if (f->type == PEER_AUDIT)
        on_answer(n, from, &f->audit);
    return f->type == PEER_AUDIT_ASK || f->type == PEER_AUDIT;
}

void audit_stop_waiting_for_members(struct node *n)
{
    for (struct audit_gathering *g = n->state.audit_gatherings, *next; g; g = next) {
        next = g->next;
        stop_waiting(g);
    }
}
