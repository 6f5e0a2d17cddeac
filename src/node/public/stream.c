/* OFREP's event stream for public keys.
 *
 * A stream gets an event when a public flag, or something that one needs, has changed. Events have
 * no ID, because a revision would tell of other writes. Instead, every stream begins with one. */
#include "base/check.h"
#include "node/public/public_int.h"

enum {
    PASS_INTERVAL_MS = 100, /* A burst of changes causes one event in this time. */
    STREAMS_PER_STEP = 500,
    KEEP_ALIVE_MS = 25000, /* Proxies close a response that stays idle for 30 or 60 seconds. */
    /* The client may evaluate the flag on a member whose clock is behind. */
    SCHEDULE_DELAY_MS = 1000,
    UNSENT_BYTES_MAX = 1024, /* A client that has not read this much gets its event later. */
};

struct public_stream {
    struct work work;
    struct call *call;
    const struct public_token *token;
    struct visitor *visitor;
    size_t place;
    uint64_t version; /* of the flags at the last event */
    int64_t sent_ms;  /* 0 before the first event */
};

static void on_call_ended(struct call *call)
{
    struct public_stream *s = (struct public_stream *)call->work;
    struct visitors *all = call->node->state.visitors;
    CHECK(s->place < all->streams.n && all->streams.items[s->place] == s);
    struct public_stream *last = all->streams.items[--all->streams.n];
    all->streams.items[s->place] = last;
    last->place = s->place;
    s->visitor->streams--;
    s->visitor->refetches -= s->visitor->refetches > s->visitor->streams;
}

static void send_text(struct public_stream *s, struct span text)
{
    s->sent_ms = loop_now_ms(s->call->node->loop);
    (void)call_send_text(s->call, text);
}

static void check(struct public_stream *s)
{
    struct node *n = s->call->node;
    struct span origin;
    const struct public_key *k = public_key_find(n, s->token);
    if (!k || (http_header_find(&s->call->http, "origin", &origin) &&
               !public_origin_is_allowed(&k->account, origin))) {
        call_end(s->call, ERR_AUTH_TOKEN);
        return;
    }
    if (call_queued_bytes(s->call) > UNSENT_BYTES_MAX)
        return;
    uint64_t version = k->flags.fingerprint;
    if (k->flags.timed)
        version +=
            (uint64_t)flagset_cacheable_period(k->set, loop_wall_ms(n->loop) - SCHEDULE_DELAY_MS)
                .from_ms;
    if (!s->sent_ms || version != s->version) {
        s->visitor->refetches += s->sent_ms && s->visitor->refetches < s->visitor->streams;
        s->version = version;
        send_text(s, SPAN("event: message\ndata: {\"type\":\"refetchEvaluation\"}\n\n"));
    } else if (loop_now_ms(n->loop) - s->sent_ms >= KEEP_ALIVE_MS) {
        send_text(s, SPAN(": nothing new\n\n"));
    }
}

void public_stream_open(struct call *call, const struct public_token *token, struct visitor *v)
{
    static const struct work_ops ops = { .gone = on_call_ended, .endless = true };
    struct visitors *all = call->node->state.visitors;
    if (!call_begin_events(call, NULL))
        return;
    struct public_stream *s = ARENA_NEW(&call->arena, struct public_stream);
    *s = (struct public_stream){ .call = call, .token = token, .visitor = v };
    s->place = all->streams.n;
    VEC_PUSH(&all->streams, &call->node->alloc, s);
    v->streams++;
    call_push_work_item(call, &s->work, &ops);
    call_mark_long_lived(call);
    check(s);
}

/* A pass runs backwards, because the last stream takes the place of one that ends. */
static void step(void *context)
{
    struct node *n = context;
    struct visitors *all = n->state.visitors;
    int64_t now_ms = loop_now_ms(n->loop);
    if (!all->unvisited) {
        all->again = false;
        all->unvisited = all->streams.n;
        all->next_pass_ms = now_ms + PASS_INTERVAL_MS;
    }
    for (int i = 0; i < STREAMS_PER_STEP && all->unvisited; i++)
        if (--all->unvisited < all->streams.n)
            check(all->streams.items[all->unvisited]);
    if (all->unvisited || all->again)
        loop_timer_set(n->loop, &all->timer, all->unvisited ? now_ms + 1 : all->next_pass_ms);
    node_schedule_immediate_loop_iteration(n);
}

void public_streams_check(struct node *n)
{
    struct visitors *all = n->state.visitors;
    bool is_due = all->again || all->unvisited;
    if (!all->streams.n)
        return;
    all->again = true;
    if (is_due)
        return;
    all->timer.callback = step;
    all->timer.context = n;
    int64_t now_ms = loop_now_ms(n->loop);
    loop_timer_set(n->loop, &all->timer, all->next_pass_ms > now_ms ? all->next_pass_ms : now_ms);
}

void public_streams_end(struct node *n)
{
    struct visitors *all = n->state.visitors;
    for (size_t i = all->streams.n; i > 0; i--)
        call_end(all->streams.items[i - 1]->call, ERR_UNHEALTHY);
}
