/* Implements /v1/deliveries: asks every member which config revisions its clients have applied, and
 * merges the members' result pages.
 *
 * The states are the clients' own reports, which members keep in memory and clients repeat when
 * they reconnect. A new connection with the same user, client and instance takes over the entry. A
 * member may not know what a client received elsewhere, so a client that resumes without `resolve`
 * can be listed as running with an older revision. Rollouts still wait for it. */
#include "base/check.h"
#include "api/rest/push/push.h"
#include "core/rollout/client_error.h"
#include "node/streams/streams_int.h"

_Static_assert((int)DELIVERY_QUERY_BYTES == (int)PEER_QUERY_MAX, "a query fits");
_Static_assert((int)DELIVERY_PAGE_BYTES * 2 <= (int)PEER_ANSWER_MAX, "a page fits");
_Static_assert((int)AUTH_NAME_MAX <= (int)DELIVERY_USER_MAX, "a user's name fits");
_Static_assert((int)RAFT_MEMBERS_MAX <= (int)DELIVERY_PAGES_MAX, "a page of each member");

/* The state of one request. Allocated in the call's arena. */
struct gathering {
    struct call_request request;
    struct call_resource resource;
    struct call *call;
    uint64_t id;       /* id of the query to the other members; 0 until it is sent */
    size_t n, waiting; /* all members, and those that have not replied yet */
    struct rest_delivery_member members[RAFT_MEMBERS_MAX];
    struct delivery_page pages[RAFT_MEMBERS_MAX];
    struct loop_timer timer;
};

/* The state of the permission checks for one page. */
struct page_filter {
    struct node *node;
    struct arena scratch;
};

static bool may_read_within(struct node *n, struct span user, struct push_range keys,
                            struct arena *arena)
{
    struct auth_permission part;
    struct call_resource whole = { CALL_READ, keys.key, keys.end };
    return !auth_enabled(n->machine.auth) ||
           authorize_user_for_resource(n, user, whole) == ERR_OK ||
           (keys.end.len &&
            auth_first_readable(n->machine.auth, user, keys.key, keys.end, arena, &part));
}

static bool may_read_any(const struct delivery_query *part)
{
    struct page_filter *f = part->context;
    arena_reset(&f->scratch);
    return may_read_within(f->node, part->reader, deliveries_get_key_range(part, &f->scratch),
                           &f->scratch);
}

/* Each member filters its own page, so that counts and page tokens reveal no hidden client. */
static void write_own_page(struct node *n, struct delivery_query q, struct buf *out)
{
    struct page_filter filter = { .node = n };
    arena_open(&filter.scratch, &n->alloc);
    q.may_read_any = may_read_any;
    q.context = &filter;
    delivery_page_write(subscription_get_delivery_table(n), &q, out);
    arena_close(&filter.scratch);
}

/* A client is also listed if it inherits the requested keys or reads more than them. Its error may
 * then quote values that the caller may not read. */
static void hide_unreadable_error(struct gathering *g, struct delivery_item *item)
{
    struct delivery_query own = {
        .has_text = true, .kind = item->kind, .environment = item->environment, .text = item->text
    };
    if (!item->error.len)
        return;
    struct push_range keys = deliveries_get_key_range(&own, &g->call->arena);
    if (!call_may_access_list_item(&g->request,
                                   (struct call_resource){ CALL_READ, keys.key, keys.end }))
        item->error = SPAN(CLIENT_ERROR_HIDDEN);
}

static void respond(struct gathering *g)
{
    struct call *call = g->call;
    struct node *n = call->node;
    struct http_answer a;
    struct delivery_page page, answered[RAFT_MEMBERS_MAX];
    size_t count = 0;
    for (size_t i = 0; i < g->n; i++)
        if (g->members[i].answered)
            answered[count++] = g->pages[i];
    delivery_merge(answered, count, call->rest->deliveries->limit, &call->arena, &page);
    for (size_t i = 0; i < page.n; i++)
        for (size_t k = 0; k < page.entries[i].n; k++)
            hide_unreadable_error(g, &page.entries[i].items[k]);
    page.filtered = call->rest->deliveries->reader.len > 0;
    call_prepare_rest(call);
    rest_respond_deliveries(call->rest, &page, g->members, g->n, n->machine.kv,
                            config_get_rollout_index(n), &call->arena, &a);
    call_detach_request_without_response(&g->request);
    call_answer_http(call, &a);
}

static void on_timeout(void *context)
{
    struct gathering *g = context;
    g->call->node->metrics.deliveries_partial++;
    call_resume(&g->request);
}

static void store_page(struct gathering *g, size_t i, struct span bytes)
{
    struct call *call = g->call;
    struct delivery_page *page = &g->pages[i];
    if (delivery_page_read(arena_copy(&call->arena, bytes), &call->arena, page) != ERR_OK)
        return; /* an incompatible page counts as no reply */
    for (size_t k = 0; k < page->n; k++)
        page->entries[k].member = g->members[i].id;
    g->members[i].answered = true;
}

static void query_member(struct gathering *g, uint64_t id, struct span name, struct span own)
{
    struct node *n = g->call->node;
    size_t i = g->n++;
    struct peer_frame f = { .type = PEER_DELIVERIES };
    struct buf b;
    g->members[i] = (struct rest_delivery_member){ .id = id, .name = name };
    if (id == n->header.member_id) {
        store_page(g, i, own);
        return;
    }
    buf_open(&b, &n->alloc);
    delivery_query_write(g->call->rest->deliveries, &b);
    f.deliveries.id = g->id;
    f.deliveries.query = buf_all(&b);
    if (peers_connected(n, id) && peers_send(n, id, &f))
        g->waiting++;
    buf_close(&b);
}

/* A caller that may read only some of the keys gets a filtered list. The choice is final once the
 * members have been queried. */
static enum err describe(struct call_request *request)
{
    struct gathering *g = request->context;
    struct node *n = g->call->node;
    struct delivery_query *q = g->call->rest->deliveries;
    struct push_range keys = { g->resource.key, g->resource.range_end };
    g->resource.verb = CALL_READ;
    if (!g->id) {
        bool filters = call_authorize_list_item(request, g->resource) == ERR_PERMISSION_DENIED;
        q->reader = filters ? arena_copy(&g->call->arena, request->user) : SPAN_NONE;
    }
    if (q->reader.len && may_read_within(n, q->reader, keys, &n->turn))
        g->resource.verb = CALL_USER;
    return ERR_OK;
}

/* Runs twice: first to query the members, then to respond once they have answered or the time is
 * up. */
static void run(struct call_request *request)
{
    struct gathering *g = request->context;
    struct call *call = g->call;
    struct node *n = call->node;
    struct buf own;
    if (g->id) {
        respond(g);
        return;
    }
    if (n->state.streams->gatherings.n >= DELIVERIES_REQUESTS_MAX) {
        call_refuse(request, ERR_OVERLOADED);
        return;
    }
    g->id = ++n->state.streams->gathering_id;
    g->timer = (struct loop_timer){ .callback = on_timeout, .context = g };
    VEC_PUSH(&n->state.streams->gatherings, &n->alloc, g);
    struct delivery_query *q = call->rest->deliveries;
    q->with_users = true;
    buf_open(&own, &n->alloc);
    write_own_page(n, *q, &own);
    for (size_t i = 0; i < replica_members(n)->n; i++) {
        const struct member *m = &replica_members(n)->members[i];
        query_member(g, m->id, arena_copy(&call->arena, m->info.name), buf_all(&own));
    }
    buf_close(&own);
    if (g->waiting)
        loop_timer_set(n->loop, &g->timer, loop_now_ms(n->loop) + DELIVERIES_WAIT_MS);
    else
        respond(g);
}

static void end_gathering(struct call_request *request)
{
    struct gathering *g = request->context;
    struct node *n = g->call->node;
    if (!g->id)
        return;
    loop_timer_clear(n->loop, &g->timer);
    size_t i = 0;
    while (n->state.streams->gatherings.items[i] != g)
        i++;
    n->state.streams->gatherings.items[i] =
        n->state.streams->gatherings.items[--n->state.streams->gatherings.n];
}

static void refused(struct call_request *request, enum err e)
{
    call_detach_request_without_response(request);
    call_end(request->call, e);
}

void deliveries_handle_rest(struct call *call)
{
    static const struct call_ops ops = {
        .describe = describe, .run = run, .refused = refused, .gone = end_gathering
    };
    const struct kv_range *range = &call->rest->request.range;
    struct gathering *g = ARENA_NEW(&call->arena, struct gathering);
    g->call = call;
    g->resource = (struct call_resource){ CALL_READ, range->key, range->range_end };
    g->request = (struct call_request){ .ops = &ops,
                                        .context = g,
                                        .resources = &g->resource,
                                        .n_resources = 1,
                                        .consistency = CALL_LOCAL };
    call_submit(call, &g->request);
}

static void on_peer_query(struct node *n, uint64_t from, const struct peer_deliveries *d)
{
    struct delivery_query q;
    struct buf page;
    struct peer_frame f = { .type = PEER_DELIVERED };
    if (delivery_query_read(d->query, &q) != ERR_OK)
        return;
    if (q.reader.len && !(cluster_can_serve_reads(n) && auth_enabled(n->machine.auth)))
        return; /* This member does not know the reader's permissions yet. */
    buf_open(&page, &n->alloc);
    write_own_page(n, q, &page);
    f.delivered.id = d->id;
    f.delivered.page = buf_all(&page);
    peers_send(n, from, &f);
    buf_close(&page);
}

static void answered(struct node *n, uint64_t from, const struct peer_delivered *d)
{
    struct gathering *g = NULL;
    for (size_t i = 0; i < n->state.streams->gatherings.n; i++)
        if (n->state.streams->gatherings.items[i]->id == d->id)
            g = n->state.streams->gatherings.items[i];
    for (size_t i = 0; g && i < g->n; i++)
        if (g->members[i].id == from && !g->members[i].answered) {
            store_page(g, i, d->page);
            g->waiting--;
            break;
        }
    if (!g)
        delivery_summary_on_peer_reply(n, from, d);
    else if (!g->waiting)
        call_resume(&g->request);
}

void deliveries_on_peer_frame(struct node *n, uint64_t from, const struct peer_frame *f)
{
    if (f->type == PEER_DELIVERIES)
        on_peer_query(n, from, &f->deliveries);
    else
        answered(n, from, &f->delivered);
}
