/* Plans large changes between other requests. A thread parses an imported file, and the planner
 * (core/config/change/planner.h) then gets a little time in each loop iteration. */
#include <stddef.h>
#include "api/rest/change/transaction.h"
#include "base/check.h"
#include "core/config/change/planner.h"
#include "core/config/change/share.h"
#include "io/charset/charset.h"
#include "node/rest/rest_int.h"
#include "wire/docfile/docfile.h"

enum {
    LARGE_MAX = 16, /* concurrent requests on one member */
    STEP_US = 1000, /* the time for planning in one loop iteration */
    /* A plan must get ahead of the writes that keep touching it, so that time doubles with each
     * repetition, up to this many times. */
    DOUBLINGS_MAX = 7,
    /* The retry after a conflict may have a write turn, which lasts only for this iteration. */
    RETRY_DOUBLINGS = 5,
};

struct large {
    struct job job; /* Must be first, because it is cast to this struct. */
    struct node *node;
    struct call *call;
    struct call_request *request; /* NULL once it is gone */
    struct alloc heap;            /* The thread uses it while is_parsing is set. */
    struct arena arena;
    struct span user; /* Each user may use only a share of LARGE_MAX. May be empty. */
    struct buf file;
    enum err err; /* of parsing the file */
    const char *detail;
    struct change_planner *planner;
    bool is_parsing, is_planning;
    int64_t repeating_since_ms;
};

struct larges {
    VEC(struct large *) items;
    struct worker *worker;
    VEC(const struct span *) borrowers; /* the users of the requests that hold a large body */
    size_t turn;
};

void large_close(struct large *x)
{
    struct node *n = x->node;
    struct larges *all = n->state.larges;
    x->request = NULL;
    if (x->is_parsing)
        return;
    for (size_t i = 0; i < all->items.n; i++)
        if (all->items.items[i] == x)
            all->items.items[i] = all->items.items[--all->items.n];
    if (x->planner)
        change_planner_close(x->planner);
    arena_close(&x->arena);
    buf_close(&x->file);
    CHECK(x->heap.used == 0);
    mem_free(&n->alloc, x, sizeof(*x));
}

static void begin_planning(struct large *x)
{
    if (x->planner)
        change_planner_close(x->planner);
    x->planner = change_planner_open(x->call->rest->change, &x->heap);
    x->is_planning = true;
    node_schedule_immediate_loop_iteration(x->node);
}

/* ---- parsing, on the worker thread ---- */

static void parse(struct job *job)
{
    struct large *x = (struct large *)job;
    const struct rest_call *rest = x->call->rest;
    struct span file = buf_all(&x->file);
    const char *code_page = docfile_code_page(file, (enum docfile_format)rest->format);
    x->detail = charset_decode(file, code_page, &x->arena, &file);
    x->err = x->detail ? ERR_BODY_NOT_JSON
                       : rest_parse_import_file(rest, file, code_page, &x->arena, &x->detail);
}

static void on_parsed(struct job *job)
{
    struct large *x = (struct large *)job;
    node_schedule_immediate_loop_iteration(x->node);
    bool is_alive = call_release_hold(x->call);
    x->is_parsing = false;
    buf_close(&x->file);
    if (!x->request)
        large_close(x);
    else if (is_alive && x->err == ERR_BODY_TOO_LARGE && !x->detail)
        call_refuse_http(x->call, x->err,
                         "a file may have 64 MiB, 2,000,000 values and 500,000 names");
    else if (is_alive && x->err != ERR_OK)
        call_refuse_http(x->call, x->err,
                         x->detail ? arena_text(&x->call->arena, span_text(x->detail)) : NULL);
    else if (is_alive)
        begin_planning(x);
}

struct worker *large_borrow_worker(struct node *n, const struct span *user)
{
    struct larges *all = n->state.larges;
    size_t own = 0;
    for (size_t i = 0; i < all->borrowers.n && user->len; i++)
        own += span_equal(*all->borrowers.items[i], *user);
    if (user_has_reached_fair_share(own, all->borrowers.n, LARGE_MAX))
        return NULL;
    VEC_PUSH(&all->borrowers, &n->alloc, user);
    return all->worker;
}

void large_return_worker(struct node *n, const struct span *user)
{
    struct larges *all = n->state.larges;
    for (size_t i = 0; i < all->borrowers.n; i++)
        if (all->borrowers.items[i] == user)
            all->borrowers.items[i] = all->borrowers.items[--all->borrowers.n];
}

/* ---- planning ---- */

static bool has_room(const struct larges *all, struct span user)
{
    size_t own = 0;
    for (size_t i = 0; i < all->items.n && user.len; i++)
        own += span_equal(all->items.items[i]->user, user);
    return !user_has_reached_fair_share(own, all->items.n, LARGE_MAX);
}

void large_begin(struct large **out, struct call_request *request)
{
    struct call *call = request->call;
    struct node *n = call->node;
    const struct import *import = call->rest->change->import;
    struct span user = user_name_for_fair_share_limit(call->rest->world);
    if (*out) {
        begin_planning(*out);
        return;
    }
    if (!has_room(n->state.larges, user)) {
        call_refuse_http(call, ERR_TOO_MANY_REQUESTS,
                         "too many large changes are in progress on this member, or the remaining "
                         "slots are kept for other users: try again later");
        return;
    }
    struct large *x = *out = mem_zero(&n->alloc, sizeof(*x));
    x->node = n;
    x->call = call;
    x->request = request;
    alloc_heap(&x->heap);
    x->heap.wipes = call->rest->change->secrets != NULL;
    arena_open(&x->arena, &x->heap);
    x->user = arena_copy(&x->arena, user);
    buf_open(&x->file, &n->alloc);
    VEC_PUSH(&n->state.larges->items, &n->alloc, x);
    n->metrics.larges++;
    if (!import || import->file) {
        begin_planning(x);
        return;
    }
    buf_span(&x->file, call->http.body);
    x->is_parsing = true;
    x->job = (struct job){ .run = parse, .done = on_parsed };
    call_hold(call);
    thread_submit(n->state.larges->worker, &x->job);
}

/* Returns true if the plan is ready. */
static bool run_planner(struct large *x, unsigned doublings)
{
    struct node *n = x->node;
    unsigned rounds = change_planner_rounds(x->planner);
    doublings = rounds > doublings ? rounds : doublings;
    loop_spend(n->loop, STEP_US << (doublings < DOUBLINGS_MAX ? doublings : DOUBLINGS_MAX));
    do
        x->is_planning = change_planner_step(x->planner, n->machine.kv);
    while (x->is_planning && loop_left(n->loop));
    return !x->is_planning;
}

bool large_catch_up(struct large *x)
{
    if (run_planner(x, x->request->conflicts ? RETRY_DOUBLINGS : 0))
        return true;
    node_schedule_immediate_loop_iteration(x->node);
    return false;
}

/* ---- the subsystem ---- */

static bool step(struct node *n)
{
    struct larges *all = n->state.larges;
    for (size_t i = 0; i < all->items.n; i++) {
        struct large *x = all->items.items[all->turn++ % all->items.n];
        if (!x->is_planning || x->call->ended)
            continue;
        unsigned rounds = change_planner_rounds(x->planner);
        if (!rounds)
            x->repeating_since_ms = 0;
        if (rounds && !call_may_retry(x->call, rounds, &x->repeating_since_ms))
            call_refuse(x->request, ERR_TOO_MANY_REQUESTS);
        else if (run_planner(x, 0))
            call_resume(x->request);
        return true;
    }
    return false;
}

static bool open(struct node *n)
{
    struct larges *all = n->state.larges = mem_zero(&n->alloc, sizeof(*all));
    all->worker = thread_pool_open(&n->alloc, n->loop, "import", THREAD_BACKGROUND, 1);
    return true;
}

/* At shutdown, waits for the thread to finish its jobs. Only calls that have such a job are still
 * open at this point. */
static void end(struct node *n)
{
    thread_drain(n->state.larges->worker);
}

static void close(struct node *n)
{
    struct larges *all = n->state.larges;
    CHECK(!all->items.n);
    thread_close(all->worker);
    VEC_CLOSE(&all->items, &n->alloc);
    VEC_CLOSE(&all->borrowers, &n->alloc);
    mem_free(&n->alloc, all, sizeof(*all));
}

const struct subsystem large_subsystem = {
    .name = "large", .open = open, .end = end, .close = close, .step = step
};
