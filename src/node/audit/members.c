/* Searches the audit logs of all members, and merges the results by time.
 *
 * The member that has the request authorizes it. The others trust that, as they do for a forwarded
 * write. A member that gives no result is named, and never skipped. */
#include "api/rest/access/audit.h"
#include "base/format.h"
#include "node/audit/audit_int.h"
#include "node/replica/replica.h"
#include "wire/jdoc/jdoc.h"

struct member_result {
    uint64_t id;
    const char *name;
    bool awaited;
    const char *error;       /* why there is no result, or NULL */
    struct span lines, last; /* as in struct audit_found */
    struct span time;        /* of the first line; empty if none is left */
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
    struct member_result members[RAFT_MEMBERS_MAX + 1]; /* This member is the first. */
};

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

static void read_first_time(struct member_result *m, struct arena *arena)
{
    struct span rest = m->lines;
    struct jdoc *line;
    struct jdoc_fault fault;
    bool valid = rest.len && jdoc_read(span_cut(&rest, '\n'), arena, &line, &fault) == ERR_OK;
    m->time = valid ? jdoc_get_text(line, "time") : SPAN_NONE;
}

static struct member_result *find_newest(struct audit_gathering *g)
{
    struct member_result *newest = g->members;
    for (struct member_result *m = g->members; m < g->members + g->n; m++)
        if (span_compare(m->time, newest->time) > 0)
            newest = m;
    return newest->time.len ? newest : NULL;
}

/* The result ends where the first member's does, because that member may have older matches. Like a
 * member's own search, it ends only between two different times. */
static void merge(struct audit_gathering *g, struct audit_found *out)
{
    struct span previous = SPAN_NONE;
    struct member_result *m;
    struct buf b;
    for (m = g->members; m < g->members + g->n; m++) {
        read_first_time(m, &g->arena);
        if (span_compare(m->last, out->last) > 0)
            out->last = m->last;
    }
    buf_open(&b, g->arena.alloc);
    for (int64_t n = 0; (m = find_newest(g)) && span_compare(m->time, out->last) >= 0; n++) {
        if (n >= g->query->limit && !span_equal(m->time, previous)) {
            out->last = previous;
            break;
        }
        previous = m->time;
        buf_span(&b, span_cut(&m->lines, '\n'));
        buf_u8(&b, '\n');
        read_first_time(m, &g->arena);
    }
    out->lines = arena_take(&g->arena, &b);
}

static void finish_if_complete(struct audit_gathering *g)
{
    struct node *n = g->node;
    struct audit_missing *missing = NULL;
    struct audit_found found = { .lines = SPAN_NONE };
    for (size_t i = 0; i < g->n; i++)
        if (g->members[i].awaited)
            return;
    found.missing = missing = ARENA_ARRAY(&g->arena, struct audit_missing, g->n);
    for (const struct member_result *m = g->members; m < g->members + g->n; m++)
        if (m->error)
            missing[found.n_missing++] = (struct audit_missing){ m->name, m->error };
    merge(g, &found);
    struct audit_gathering **link = &n->state.audit->gatherings;
    while (*link != g)
        link = &(*link)->next;
    *link = g->next;
    loop_timer_clear(n->loop, &g->timer);
    g->done(g->context, &found);
    arena_close(&g->arena);
    mem_free(&n->alloc, g, sizeof(*g));
}

/* ---- asking the members ---- */

static void take_result(struct audit_gathering *g, struct member_result *m, struct span lines,
                        struct span last)
{
    m->awaited = false;
    m->lines = arena_copy(&g->arena, lines);
    m->last = arena_copy(&g->arena, last);
    finish_if_complete(g);
}

static void on_searched_here(void *context, const struct audit_found *found)
{
    struct audit_gathering *g = context;
    take_result(g, g->members, found->lines, found->last);
}

/* This member's own search always ends, and reads the query until then. */
static void stop_waiting(void *context)
{
    struct audit_gathering *g = context;
    for (struct member_result *m = g->members + 1; m < g->members + g->n; m++) {
        m->error = m->awaited ? "it did not answer in time" : m->error;
        m->awaited = false;
    }
    finish_if_complete(g);
}

static void ask_member(struct audit_gathering *g, const struct member *member)
{
    struct member_result *m = &g->members[g->n++];
    struct peer_frame f = { .type = PEER_AUDIT_ASK,
                            .audit_ask = { g->id, g->query->raw, g->query->as_owner } };
    m->id = member->id;
    m->name =
        arena_text(&g->arena, member->info.name.len ? member->info.name : member->info.peer_url);
    if (!peers_send(g->node, member->id, &f))
        m->error = peers_connected(g->node, member->id)
                       ? "it runs an earlier release, so ask it directly"
                       : "it cannot be reached";
    m->awaited = !m->error;
}

enum err audit_start_search(struct node *n, const struct audit_query *query, audit_done *done,
                            void *context)
{
    struct audit *a = n->state.audit;
    size_t running = 0;
    if (!a || query->local || replica_members(n)->alone)
        return audit_search_own_log(n, query, done, context);
    for (const struct audit_gathering *g = a->gatherings; g; g = g->next)
        running++;
    struct audit_gathering *g = mem_zero(&n->alloc, sizeof(*g));
    enum err e = running < AUDIT_SEARCHES_MAX ? audit_search_own_log(n, query, on_searched_here, g)
                                              : ERR_OVERLOADED;
    if (e != ERR_OK) {
        mem_free(&n->alloc, g, sizeof(*g));
        return e;
    }
    /* With a random ID, a late answer from before a restart matches no new search. */
    *g = (struct audit_gathering){ .next = a->gatherings,
                                   .node = n,
                                   .id = loop_random() >> 1,
                                   .query = query,
                                   .done = done,
                                   .context = context,
                                   .timer = { .callback = stop_waiting, .context = g },
                                   .n = 1,
                                   .members[0].awaited = true };
    a->gatherings = g;
    arena_open(&g->arena, &n->alloc);
    for (size_t i = 0; i < replica_members(n)->n; i++)
        if (replica_members(n)->members[i].id != n->header.member_id)
            ask_member(g, &replica_members(n)->members[i]);
    loop_timer_set(n->loop, &g->timer, loop_now_ms(n->loop) + AUDIT_MEMBER_WAIT_MS);
    return ERR_OK;
}

static void on_answer(struct node *n, uint64_t from, const struct peer_audit *answer)
{
    struct audit_gathering *g = n->state.audit ? n->state.audit->gatherings : NULL;
    while (g && g->id != answer->id)
        g = g->next;
    for (size_t i = 1; g && i < g->n; i++) {
        struct member_result *m = &g->members[i];
        if (m->id != from || !m->awaited)
            continue;
        m->error = answer->error == ERR_OK ? NULL : err_native_text(answer->error);
        take_result(g, m, answer->lines, answer->last);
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

void audit_stop_waiting_for_members(struct audit *a)
{
    for (struct audit_gathering *g = a->gatherings, *next; g; g = next) {
        next = g->next;
        stop_waiting(g);
    }
}
