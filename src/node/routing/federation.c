/* Sets up the federation subsystem, and lets calls wait for records from other regions. Also has
 * helpers for responses. */
#include "node/routing/routing_int.h"

struct routing_call_state *routing_get_call_state(struct call *call)
{
    if (!call->regional) {
        call->regional = ARENA_NEW(&call->arena, struct routing_call_state);
        call->regional->call = call;
    }
    return call->regional;
}

/* ---- waiting ---- */

static void stop_waiting(struct call *call)
{
    struct federation *f = call->node->state.federation;
    struct routing_call_state *x = call->regional, *last = f->waiting.items[--f->waiting.n];
    f->waiting.items[x->place] = last;
    last->place = x->place;
    loop_timer_clear(call->node->loop, &x->timer);
}

static const struct work_ops waiting = { .gone = stop_waiting };

static void wake(void *context)
{
    struct routing_call_state *x = context;
    stop_waiting(x->call);
    call_pop_work_item(x->call, &x->work);
    x->then(x);
}

void routing_wait_until(struct routing_call_state *routing,
                        bool (*ready)(struct routing_call_state *routing), int64_t ms,
                        void (*then)(struct routing_call_state *routing))
{
    struct node *n = routing->call->node;
    struct federation *f = n->state.federation;
    if (ready(routing) || f->waiting.n >= CALLS_MAX) {
        then(routing);
        return;
    }
    routing->ready = ready;
    routing->then = then;
    routing->place = f->waiting.n;
    routing->timer = (struct loop_timer){ .callback = wake, .context = routing };
    VEC_PUSH(&f->waiting, &n->alloc, routing);
    loop_timer_set(n->loop, &routing->timer, loop_now_ms(n->loop) + ms);
    call_push_work_item(routing->call, &routing->work, &waiting);
}

/* Schedules the calls whose wait is over. They are resumed by a timer and not directly, so that the
 * list cannot change during this loop. */
static void on_replication_progress(struct node *n)
{
    const struct federation *f = n->state.federation;
    for (size_t i = 0; i < f->waiting.n; i++)
        if (f->waiting.items[i]->ready(f->waiting.items[i]))
            loop_timer_set(n->loop, &f->waiting.items[i]->timer, loop_now_ms(n->loop));
}

/* ---- responses ---- */

void routing_reject_with_text(struct call *call, enum err e, const char *text)
{
    if (call->method)
        call_finish(call, err_grpc(e), text);
    else
        call_refuse_http(call, e, text);
}

bool routing_reject_call_if_on_standby(struct call *call, enum err e)
{
    if (!region_is_on_standby(call->node))
        return false;
    routing_reject_with_text(
        call, e,
        "this cluster is on standby for its region, and cannot write shared keys or "
        "read their current values: use another cluster, or see confman region "
        "status here");
    return true;
}

void routing_reject_call(struct call *call, enum err e, const char *format, ...)
{
    struct buf b;
    va_list args;
    buf_open(&b, &call->node->alloc);
    buf_format(&b, "%s (", err_text(e));
    va_start(args, format);
    buf_vformat(&b, format, args);
    va_end(args);
    buf_text(&b, ")");
    routing_reject_with_text(call, e, arena_take_text(&call->arena, &b));
}

struct jsonw *json_response_begin(struct call *call, struct json_response *response)
{
    buf_open(&response->body, &call->node->alloc);
    jsonw_open(&response->w, &response->body);
    jsonw_object(&response->w);
    return &response->w;
}

void json_response_send(struct call *call, struct json_response *response)
{
    struct http_answer out;
    jsonw_object_end(&response->w);
    http_answer_set_body(&out, 200, "application/json", &response->body, &call->arena);
    call_answer_http(call, &out);
}

/* ---- lifecycle ---- */

static bool open(struct node *n)
{
    static const struct region_hooks hooks = { .request = forward_handle_incoming_request,
                                               .advanced = on_replication_progress };
    n->state.federation = mem_zero(&n->alloc, sizeof(*n->state.federation));
    buf_open(&n->state.federation->push_token, &n->alloc);
    region_set_hooks(n, &hooks);
    return true;
}

static void tick(struct node *n)
{
    routing_set_caught_up_flag_if_ready(n);
    forward_reject_if_partitioned(n);
    flag_overrides_reconcile(n);
    mass_delete_sample_prefix_sizes(n);
}

static void end(struct node *n)
{
    forward_abort_incoming(n);
    flag_overrides_close(n);
}

static void close(struct node *n)
{
    struct federation *f = n->state.federation;
    CHECK(!f->waiting.n && !f->incoming && !f->n_forwarded);
    mass_delete_free_per_caller_counters(n);
    buf_close(&f->push_token);
    VEC_CLOSE(&f->waiting, &n->alloc);
    VEC_CLOSE(&f->blocking, &n->alloc);
    mem_free(&n->alloc, f, sizeof(*f));
}

const struct subsystem federation_subsystem = { .name = "federation",
                                                .open = open,
                                                .stop = forward_end_blocking_queries,
                                                .end = end,
                                                .close = close,
                                                .dropped = routing_reset_before_load,
                                                .reauthorize = forward_reauthorize_blocking_queries,
                                                .tick = tick };
