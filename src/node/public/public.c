/* Takes the requests of public keys through the pipeline, and defines the subsystem. */
#include "base/format.h"
#include "core/region/region.h"
#include "core/region/table/table.h"
#include "node/config/config.h"
#include "node/public/public_int.h"
#include "node/registry/registry.h"
#include "wire/websocket/websocket.h"

enum { FORGET_KEYS_TICKS = 600 }; /* The cache of keys is emptied, so that removed ones leave it. */

struct public_call {
    struct call_request request;
    struct public_request asked;
    struct public_token token;
    struct visitor *visitor;
};

/* A member without all of the flags must not report any as missing, or a key as invalid. */
static enum err check_member(struct node *n)
{
    return replica_is_stalled_alone(n) ? ERR_UNHEALTHY
                                       : region_check_configs_complete(n->machine.region);
}

static enum err check_key(struct public_call *c, const struct public_key *k, const char **detail)
{
    struct call *call = c->request.call;
    const struct regions *regions = call->node->machine.regions;
    struct span origin;
    if (!k)
        return http_refuse(detail, ERR_AUTH_TOKEN,
                           "this public key is unknown, has expired or was removed");
    if (http_header_find(&call->http, "origin", &origin) &&
        !public_origin_is_allowed(&k->account, origin))
        return http_refuse(detail, ERR_ORIGIN,
                           "this page's origin may not use the key; an owner of the project can "
                           "add it with confman project key set --origin");
    c->asked.environment = k->account.public_environment;
    c->asked.prefix = k->prefix;
    c->asked.flags = &k->flags;
    c->asked.set = k->set;
    struct span flags = flagset_key(&call->arena, c->asked.environment, k->prefix);
    if (regions && region_get_key_placement(regions, flags).may == REGION_ABSENT)
        return ERR_REGION_ABSENT;
    if (c->asked.route == PUBLIC_EVENTS && ws_wanted(&call->http))
        return http_refuse(detail, ERR_BAD_REQUEST, "a public key gets server-sent events only");
    return public_check(&c->asked, &call->arena, detail);
}

static void refuse(struct call *call, enum err e, const char *detail)
{
    call->node->metrics.public_limited += e == ERR_RATE_LIMITED || e == ERR_OVERLOADED;
    call_refuse_http(call, e, detail);
}

static void serve(struct public_call *c, const struct public_key *k)
{
    struct call *call = c->request.call;
    struct node *n = call->node;
    int64_t steps = FLAG_ALL_STEPS_MAX;
    const char *detail = NULL;
    struct http_answer a;
    enum err e = check_key(c, k, &detail);
    if (e == ERR_OK && c->asked.route == PUBLIC_EVENTS) {
        e = replica_is_stalled(n) ? ERR_UNHEALTHY : public_admit_stream(n, c->visitor);
        detail = "no further event stream can be opened now; poll, or try again later";
    }
    call_detach_request_without_response(&c->request);
    if (e != ERR_OK) {
        refuse(call, e, detail);
    } else if (c->asked.route == PUBLIC_EVENTS) {
        public_stream_open(call, &c->token, c->visitor);
    } else {
        c->asked.context.now_ms = loop_wall_ms(n->loop);
        c->asked.context.steps = &steps;
        public_respond(&c->asked, &call->arena, &a);
        call_answer_http(call, &a);
    }
}

static void run(struct call_request *request)
{
    struct public_call *c = request->context;
    struct node *n = request->call->node;
    enum err e = check_member(n);
    if (e != ERR_OK) {
        call_refuse(request, e);
        return;
    }
    int64_t began_us = loop_clock_us();
    const struct public_key *k = public_key_find(n, &c->token);
    /* The key may just have been created at another member. */
    if (!k && !call_pass_or_await_read_barrier(request, CALL_AVAILABLE))
        return;
    serve(c, k);
    public_charge(n, c->visitor, loop_clock_us() - began_us);
}

static void submit(struct call *call)
{
    static const struct call_ops ops = { .run = run };
    struct public_call *c = call->protocol;
    struct node *n = call->node;
    n->metrics.public_requests++;
    c->asked.address = registry_get_caller_host_ip(call, &call->http);
    c->visitor = public_find_visitor(n, c->asked.address);
    call->retry_ms = public_admit(n, c->visitor);
    if (call->retry_ms) {
        refuse(call, ERR_RATE_LIMITED, "there are too many requests with public keys; try later");
    } else if (!public_token_split(c->asked.token, &c->token.account, &c->token.id)) {
        refuse(call, ERR_AUTH_TOKEN,
               "this needs a public key; create one with confman project key add --public");
    } else {
        login_hash_secret(c->asked.token, c->token.hash);
        c->request = (struct call_request){
            .ops = &ops, .context = c, .consistency = CALL_LOCAL, .unmetered = true
        };
        call_submit(call, &c->request);
    }
}

/* A preflight carries no key, so every origin passes it. The request that follows is checked, here
 * or against --cors. */
static void answer_preflight(struct call *call)
{
    struct http_answer a = { .status = 200 };
    struct span headers;
    http_answer_add_header(&a, "access-control-allow-methods", SPAN("GET, POST"));
    http_answer_add_header(&a, "access-control-max-age", SPAN("7200"));
    if (http_header_find(&call->http, "access-control-request-headers", &headers))
        http_answer_add_header(&a, "access-control-allow-headers", headers);
    call_answer_http(call, &a);
}

bool public_handle_request(struct call *call, const struct http_request *r)
{
    /* With `decode`, a refused POST is not audited as a write. */
    static const struct work_ops protocol = { "public", .decode = submit,
                                              .problem = http_build_ofrep_error };
    struct public_request asked;
    bool preflight = span_is(r->method, "OPTIONS");
    if (!public_match(r, &call->arena, &asked) ||
        !(preflight || asked.route >= PUBLIC_TOGGLES ||
          span_starts(asked.token, SPAN(PUBLIC_TOKEN_PREFIX))))
        return false;
    struct public_call *c = call->protocol = ARENA_NEW(&call->arena, struct public_call);
    call->http = *r;
    call->handler.ops = &protocol;
    call->from->must_reconnect |= !call->stream && public_is_crowded(call->node);
    c->asked = asked;
    c->asked.http = &call->http;
    call_allow_any_origin(call);
    if (preflight)
        answer_preflight(call);
    else
        submit(call);
    return true;
}

/* ---- the subsystem ---- */

static bool open(struct node *n)
{
    struct visitors *all = n->state.visitors = mem_zero(&n->alloc, sizeof(*all));
    all->seed = loop_random();
    map_open(&all->keys, &n->alloc);
    return true;
}

static void close(struct node *n)
{
    struct visitors *all = n->state.visitors;
    if (!all)
        return;
    loop_timer_clear(n->loop, &all->timer);
    public_keys_forget(n);
    public_close_visitors(n);
    map_close(&all->keys);
    VEC_CLOSE(&all->streams, &n->alloc);
    mem_free(&n->alloc, all, sizeof(*all));
}

static void changed(struct node *n, const struct machine_done *d)
{
    struct visitors *all = n->state.visitors;
    const struct flagsets *cache = config_get_flag_cache(n);
    (void)d;
    /* A stream's key is in the list, unless the stream is about to be checked anyway. */
    for (size_t i = 0; all->epoch != flagsets_epoch(cache) && i < all->key_list.n; i++) {
        const struct public_key *k = all->key_list.items[i];
        if (flagset_public_may_be_outdated(&k->flags, k->prefix, cache, all->epoch)) {
            public_streams_check(n);
            break;
        }
    }
    all->epoch = flagsets_epoch(cache);
}

static void dropped(struct node *n)
{
    public_streams_end(n);
    public_keys_forget(n);
}

/* Each second's pass notices schedules, and keys that have ended. */
static void tick(struct node *n)
{
    if (replica_is_stalled(n) || check_member(n) != ERR_OK || !cluster_can_serve_reads(n))
        public_streams_end(n);
    if (++n->state.visitors->ticks % FORGET_KEYS_TICKS == 0)
        public_keys_forget(n);
    public_streams_check(n);
}

static void measure(struct node *n, struct gauges *g)
{
    g->public_streams = (double)n->state.visitors->streams.n;
}

const struct subsystem public_subsystem = { .name = "public",
                                            .open = open,
                                            .close = close,
                                            .changed = changed,
                                            .ours_alone = true,
                                            .dropped = dropped,
                                            .tick = tick,
                                            .measure = measure };
