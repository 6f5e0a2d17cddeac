/* Forwards client requests to another region or to this region's leader, and returns the
 * responses. */
#include "node/replication/replication_int.h"

enum {
    FORWARDINGS_MAX = 10000,
    CONNECT_MS = 2500, /* how long a request waits for a connection to a live region */
};

#define THIS_MEMBER UINT64_MAX /* channel id for requests that run locally */

struct region_forwarding {
    uint64_t id;
    uint64_t channel; /* id of the channel it was sent on; 0 if not sent yet */
    char region[REGION_NAME_MAX + 1];
    struct buf frame;
    int64_t begun_ms, deadline_ms;
    enum err failed;
    region_forward_callback *done;
    void *context;
};

static size_t index_of(const struct region *r, uint64_t id)
{
    size_t low = 0;
    for (size_t count = r->forwardings.n; count; count /= 2)
        if (r->forwardings.items[low + count / 2]->id < id)
            low += count-- / 2 + 1;
    return low;
}

void region_forward_cancel(struct node *n, struct region_forwarding *f)
{
    struct region *r = n->state.region;
    size_t at = index_of(r, f->id);
    CHECK(at < r->forwardings.n);
    memmove(r->forwardings.items + at, r->forwardings.items + at + 1,
            (--r->forwardings.n - at) * sizeof(struct region_forwarding *));
    buf_close(&f->frame);
    mem_free(&n->alloc, f, sizeof(*f));
}

static void finish(struct region *r, struct region_forwarding *f, enum err e,
                   const struct feed_answer *a)
{
    region_forward_callback *done = f->done;
    void *context = f->context;
    r->refused += e == ERR_REGION_UNREACHABLE;
    region_forward_cancel(r->n, f);
    done(context, e, a);
}

static void try_to_send(struct region *r, struct region_forwarding *f)
{
    struct span name = span_text(f->region);
    struct remote *x = span_equal(name, region_own_name(r)) ? r->leader : remote_find(r, name);
    if (region_silent_ms(r->n, name) > REGION_AWAY_MS ||
        region_now_ms(r) - f->begun_ms > CONNECT_MS) {
        f->failed = ERR_REGION_UNREACHABLE;
    } else if (x && x->channel.current &&
               region_conn_queued_bytes(x->channel.line) < PEER_QUEUE_BYTES_MAX) {
        f->channel = x->channel.id;
        r->n->metrics.region_requests_sent++;
        r->n->metrics.region_sent_bytes += f->frame.len;
        region_conn_send(x->channel.line, buf_all(&f->frame));
        mem_wipe(f->frame.data, f->frame.len); /* the request may contain a secret */
        buf_shrink(&f->frame, 0);
    }
}

static bool fits_in_frame(const struct feed_request *q)
{
    return q->key.len <= FEED_KEY_MAX && q->user.len <= FEED_USER_MAX &&
           q->method.len <= FEED_TEXT_MAX && q->path.len <= FEED_PATH_MAX &&
           q->query.len <= FEED_PATH_MAX && q->headers.len <= FEED_PATH_MAX &&
           q->body.len <= FEED_BODY_MAX;
}

struct region_forwarding *region_forward_request(struct node *n, struct span region,
                                                 const struct feed_request *q, int64_t timeout_ms,
                                                 region_forward_callback *done, void *context)
{
    struct region *r = n->state.region;
    struct region_forwarding *f = mem_alloc(&n->alloc, sizeof(*f));
    struct feed_frame frame = { FEED_REQUEST, .request = *q };
    *f = (struct region_forwarding){ .id = ++r->last_id,
                                     .begun_ms = region_now_ms(r),
                                     .deadline_ms = region_now_ms(r) + timeout_ms,
                                     .done = done,
                                     .context = context };
    snprintf(f->region, sizeof(f->region), "%.*s", SPAN_ARG(region));
    buf_open(&f->frame, &n->alloc);
    VEC_PUSH(&r->forwardings, &n->alloc, f);
    if (!fits_in_frame(q) || r->forwardings.n > FORWARDINGS_MAX) {
        f->failed = fits_in_frame(q) ? ERR_TOO_MANY_REQUESTS : ERR_REQUEST_TOO_LARGE;
    } else {
        frame.request.id = f->id;
        feed_encode(&frame, &f->frame);
        if (region.len)
            try_to_send(r, f);
        r->local_requests |= !region.len;
    }
    region_schedule_work(r, 0);
    return f;
}

/* Runs the request on this member. f may have been freed on return. */
static void run_here(struct region *r, struct region_forwarding *f)
{
    struct buf bytes = f->frame;
    struct feed_frame frame;
    buf_open(&f->frame, &r->n->alloc);
    f->channel = THIS_MEMBER;
    CHECK(feed_decode(buf_all(&bytes), &frame) == ERR_OK);
    r->hooks->request(r->n, (struct region_caller){ THIS_MEMBER, f->id }, region_own_name(r),
                      &frame.request);
    mem_wipe(bytes.data, bytes.len);
    buf_close(&bytes);
}

void forwarded_requests_tick(struct region *r)
{
    uint64_t last = r->last_id; /* callbacks may add and cancel other requests */
    r->local_requests = false;
    for (size_t at = 0; at < r->forwardings.n && r->forwardings.items[at]->id <= last;) {
        struct region_forwarding *f = r->forwardings.items[at];
        uint64_t id = f->id;
        if (!f->failed && region_now_ms(r) >= f->deadline_ms)
            f->failed = f->channel ? ERR_TIMEOUT : ERR_REGION_UNREACHABLE;
        if (!f->failed && !f->channel && f->region[0])
            try_to_send(r, f);
        if (f->failed)
            finish(r, f, f->failed, NULL);
        else if (!f->channel && !f->region[0])
            run_here(r, f);
        at = index_of(r, id + 1);
    }
}

void forwarded_requests_on_disconnect(struct region *r, const struct channel *c)
{
    for (size_t i = 0; c->id && i < r->forwardings.n; i++)
        if (r->forwardings.items[i]->channel == c->id)
            r->forwardings.items[i]->failed = ERR_TIMEOUT;
}

void forwarded_requests_close(struct region *r)
{
    while (r->forwardings.n)
        finish(r, r->forwardings.items[0], ERR_STOPPED, NULL);
    VEC_CLOSE(&r->forwardings, &r->n->alloc);
}

void forwarded_on_response(struct region *r, uint64_t channel, const struct feed_answer *a)
{
    size_t at = index_of(r, a->id);
    struct region_forwarding *f = at < r->forwardings.n ? r->forwardings.items[at] : NULL;
    if (f && f->id == a->id && f->channel == channel)
        finish(r, f, a->status ? ERR_OK : ERR_REGION_UNREACHABLE, a->status ? a : NULL);
}

/* ---- the receiving side ---- */

void forwarded_on_request(struct region *r, struct channel *c, const struct feed_request *q)
{
    struct region_caller caller = { c->id, q->id };
    if (r->hooks && channel_is_trusted(r, c) && !r->n->state.stopping)
        r->hooks->request(r->n, caller, span_text(c->name), q);
    /* Status 0 tells the sender that the request was not executed. */
    else
        region_send_response(r->n, caller, &(struct feed_answer){ .status = 0 });
}

void region_send_response(struct node *n, struct region_caller caller, const struct feed_answer *a)
{
    struct region *r = n->state.region;
    struct feed_frame f = { FEED_ANSWER, .answer = *a };
    if (a->headers.len > FEED_PATH_MAX || a->body.len > FEED_BODY_MAX)
        f.answer = (struct feed_answer){ .status = 502,
                                         .body = SPAN("the answer is too large to be forwarded") };
    f.answer.id = caller.id;
    struct channel *c = channel_find_by_id(r, caller.connection);
    if (c)
        channel_send_frame(r, c, &f);
    else if (caller.connection == THIS_MEMBER)
        forwarded_on_response(r, THIS_MEMBER, &f.answer);
    node_request_iteration(n);
}
