/* GET /v1/timeline: keeps the index of events up to date, and runs the queries in steps that share
 * a small time budget. */
#include <stddef.h>
#include "base/check.h"
#include "api/rest/change/timeline.h"
#include "core/project/project.h"
#include "core/region/outage.h"
#include "core/region/table/table.h"
#include "node/rest/rest_int.h"

enum {
    STEP_US = 300,   /* time per loop iteration, shared by all timeline requests */
    SCANS_MAX = 100, /* concurrent requests on one member */
};

struct timeline_scan {
    struct call_request request;
    struct timeline *timeline; /* NULL until the scan begins */
};

struct looks {
    VEC(struct timeline_scan *) items;
    size_t turn;
    struct timeline_index *index;
};

/* A project's auditors see its secrets' names in the audit log, so they may see their history. */
static bool audits_secret(const struct timeline_scan *x, struct span key)
{
    struct node *n = x->request.call->node;
    struct event e;
    return span_starts(key, keys_prefix(KEYS_SECRET)) && event_subject_of_key(key, &e) &&
           project_may_audit(n->machine.kv, n->machine.auth, x->request.user, e.name_space,
                             &n->apply) &&
           !call_policy_hides(n, x->request.user, key);
}

static bool may_read(const void *context, struct span key, struct span end)
{
    const struct timeline_scan *x = context;
    if (end.len)
        return call_may_access_list_item(&x->request,
                                         (struct call_resource){ CALL_READ, key, end });
    return call_may_access_list_item(&x->request, call_acl_resource_for_key(CALL_READ, key)) ||
           audits_secret(x, key);
}

static bool is_member(const void *context, struct span project)
{
    const struct timeline_scan *x = context;
    struct node *n = x->request.call->node;
    struct project_role role;
    return project_role_of(n->machine.auth, x->request.user, project, &role) &&
           role.kind <= PROJECT_OWNER &&
           project_owns_role(n->machine.kv, project_role_name(role, &n->turn), &n->turn);
}

static void on_call_ended(struct call_request *request)
{
    struct timeline_scan *x = request->context;
    struct looks *all = request->call->node->state.looks;
    for (size_t i = 0; i < all->items.n; i++)
        if (all->items.items[i] == x)
            all->items.items[i] = all->items.items[--all->items.n];
    if (x->timeline)
        timeline_close(x->timeline);
}

static void respond(struct timeline_scan *x)
{
    struct call *call = x->request.call;
    struct http_answer a;
    timeline_add_journal_entries(x->timeline, call->node->machine.journal,
                                 &(struct event_reader){ may_read, is_member, x }, &call->arena);
    const struct regions *regions = call->node->machine.regions;
    call->rest->timeline->undoes_by_time =
        regions &&
        (region_home_moved_ms(regions, KEYS_RESERVED) ||
         region_get_key_placement(regions, keys_prefix(KEYS_CONFIG)).may == REGION_ELSEWHERE);
    rest_respond_timeline(call->rest->timeline, x->timeline, call->node->machine.kv, &call->arena,
                          &a);
    call->reports_age = true;
    call_detach_request_without_response(&x->request);
    call_answer_http(call, &a);
}

/* Called twice: to begin the scan, and to respond when the scan is complete. */
static void run(struct call_request *request)
{
    struct timeline_scan *x = request->context;
    struct node *n = request->call->node;
    if (x->timeline) {
        respond(x);
    } else if (replica_is_stalled(n)) {
        call_refuse(request, ERR_UNHEALTHY);
    } else if (n->state.looks->items.n >= SCANS_MAX) {
        call_refuse(request, ERR_TOO_MANY_REQUESTS);
    } else {
        x->timeline =
            timeline_open(&n->alloc, request->call->rest->timeline, kv_revision(n->machine.kv));
        VEC_PUSH(&n->state.looks->items, &n->alloc, x);
        node_schedule_immediate_loop_iteration(n);
    }
}

static void refused(struct call_request *request, enum err e)
{
    call_detach_request_without_response(request);
    call_end(request->call, e);
}

void timeline_handle_rest(struct call *call)
{
    static const struct call_ops ops = { .run = run, .refused = refused, .gone = on_call_ended };
    static const struct call_resource any_user = { .verb = CALL_USER };
    struct timeline_scan *x = ARENA_NEW(&call->arena, struct timeline_scan);
    x->request = (struct call_request){ .ops = &ops,
                                        .context = x,
                                        .resources = &any_user,
                                        .n_resources = 1,
                                        .consistency = CALL_LOCAL,
                                        .runs_if_corrupt = true };
    call_submit(call, &x->request);
}

struct draft_outlines *timeline_draft_outlines(const struct node *n)
{
    return timeline_index_outlines(n->state.looks->index);
}

static bool step(struct node *n)
{
    struct looks *all = n->state.looks;
    bool is_indexing = timeline_index_step(all->index, n->machine.kv);
    if (!all->items.n || !timeline_index_has(all->index, 0))
        return is_indexing;
    loop_spend(n->loop, STEP_US);
    do {
        struct timeline_scan *x = all->items.items[all->turn++ % all->items.n];
        const struct event_reader reader = { may_read, is_member, x };
        bool more = timeline_step(x->timeline, all->index, n->machine.kv, &reader, &n->apply);
        arena_reset(&n->apply);
        if (!more)
            call_resume(&x->request);
    } while (all->items.n && loop_left(n->loop));
    return is_indexing || all->items.n > 0;
}

static void changed(struct node *n, const struct machine_done *d)
{
    timeline_index_note(n->state.looks->index, d->own, d->n_own);
}

static void tick(struct node *n)
{
    timeline_index_tick(n->state.looks->index);
}

static void reset(struct node *n)
{
    timeline_index_reset(n->state.looks->index);
}

static bool open(struct node *n)
{
    n->state.looks = mem_zero(&n->alloc, sizeof(*n->state.looks));
    n->state.looks->index = timeline_index_open(&n->alloc);
    return true;
}

static void close(struct node *n)
{
    struct looks *all = n->state.looks;
    CHECK(!all->items.n);
    timeline_index_close(all->index);
    VEC_CLOSE(&all->items, &n->alloc);
    mem_free(&n->alloc, all, sizeof(*all));
}

const struct subsystem timeline_subsystem = {
    .name = "timeline",
    .open = open,
    .close = close,
    .changed = changed,
    .ours_alone = true,
    .dropped = reset,
    .installed = reset,
    .step = step,
    .tick = tick,
};
