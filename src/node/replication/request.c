/* Forwards client requests to another region or to this region's leader, and returns the
 * responses. If the link to a region is down, a third region relays the request. If a member
 * declines a request, the other members of its region are tried, each at most once. */
#include "node/replication/replication_int.h"

enum {
    FORWARDINGS_MAX = 10000,
    CONNECT_MS = 2500, /* how long a request waits for a connection to a live region */
    /* A relaying region must have had contact with the target region within this many seconds. */
    RELAY_SILENCE_S = 2,
    RELAY_TIMEOUT_MS_MAX = 3600 * 1000,
    /* Status values of a REGION_FRAME_ANSWER frame that carries no HTTP response. */
    STATUS_NOT_EXECUTED = 0,
    STATUS_UNKNOWN = 1, /* a relay forwarded the request, but received no response */
};

#define THIS_MEMBER UINT64_MAX /* channel id for requests that run locally */

struct region_forwarded_request {
    uint64_t id;
    uint64_t channel; /* id of the channel it was sent on; 0 if not sent yet */
    char region[REGION_NAME_MAX + 1];
    uint32_t groups;
    /* The region on whose behalf the request is relayed, or empty. */
    char from[REGION_NAME_MAX + 1];
    struct region_caller caller; /* where the response to a relayed request goes */
    struct buf frame;
    /* A member can decline a request, which means that it cannot serve it but another member might.
     * This holds the first such response. */
    struct buf declined;
    /* Bit i is set if the request was already sent to the target region's i-th address. */
    uint32_t tried;
    int64_t begun_ms; /* when the current attempt began */
    int64_t deadline_ms;
    enum err failed;
    region_forward_callback *done;
    void *context;
};

static size_t index_of(const struct replication *r, uint64_t id)
{
    size_t low = 0;
    for (size_t count = r->forwardings.n; count; count /= 2)
        if (r->forwardings.items[low + count / 2]->id < id)
            low += count-- / 2 + 1;
    return low;
}

void region_cancel_forwarded_request(struct node *n, struct region_forwarded_request *f)
{
    struct replication *r = n->state.region;
    size_t at = index_of(r, f->id);
    CHECK(at < r->forwardings.n && r->forwardings.items[at] == f);
    memmove(r->forwardings.items + at, r->forwardings.items + at + 1,
            (--r->forwardings.n - at) * sizeof(struct region_forwarded_request *));
    mem_wipe(f->frame.data, f->frame.len); /* the request may contain a secret */
    buf_close(&f->frame);
    buf_close(&f->declined);
    mem_free(&n->alloc, f, sizeof(*f));
}

static void finish(struct replication *r, struct region_forwarded_request *f, enum err e,
                   const struct region_frame_answer *a)
{
    region_forward_callback *done = f->done;
    void *context = f->context;
    struct region_caller caller = f->caller;
    bool relayed = f->from[0] != 0;
    struct region_frame_answer none = { .status = f->channel && e != ERR_REGION_UNREACHABLE
                                                      ? STATUS_UNKNOWN
                                                      : STATUS_NOT_EXECUTED };
    r->refused += e == ERR_REGION_UNREACHABLE && !relayed;
    region_cancel_forwarded_request(r->n, f);
    if (relayed)
        region_respond_to_forwarded_request(r->n, caller, a ? a : &none);
    else
        done(context, e, a);
}

static void finish_with_answer(struct replication *r, struct region_forwarded_request *f,
                               const struct region_frame_answer *a)
{
    if (a->status > STATUS_UNKNOWN)
        finish(r, f, ERR_OK, a);
    else
        finish(r, f, a->status == STATUS_UNKNOWN ? ERR_TIMEOUT : ERR_REGION_UNREACHABLE, NULL);
}

/* Fails a forwarded request that no member has served. If a member has declined the request, the
 * caller normally gets that member's response, which says that the request had no effect. But a
 * later attempt may still be unanswered, and may have executed the request. In that case the caller
 * gets the error f->failed instead. */
static void finish_failed(struct replication *r, struct region_forwarded_request *f)
{
    struct region_frame frame;
    if (!f->channel && f->declined.len &&
        region_frame_decode(arena_copy(&r->n->turn, buf_all(&f->declined)), &frame) == ERR_OK)
        finish_with_answer(r, f, &frame.answer);
    else
        finish(r, f, f->failed, NULL);
}

static bool is_in_groups(const struct region_table *t, struct span name, uint32_t groups)
{
    for (size_t i = 0; i < t->n_groups; i++)
        if (groups >> i & 1 && !region_is_in_replication_group(t, name, t->groups[i].id))
            return false;
    return region_find_index_by_name(t, name) >= 0;
}

struct remote_region *region_find_nearest_relay_region(const struct replication *r,
                                                       struct span target,
                                                       uint32_t required_group_mask)
{
    const struct region_table *t = region_active_table(r);
    int place = regions_all_confirmed_version(r->n->machine.regions)
                    ? region_find_index_by_name(t, target)
                    : -1;
    struct remote_region *best = NULL;
    for (size_t i = 0; place >= 0 && i < r->remotes.n; i++) {
        struct remote_region *x = r->remotes.items[i];
        if (span_equal(x->name, target) || !remote_region_is_alive(r, x) || !x->channel.current ||
            x->epoch != t->epoch || x->silences_s[place] >= RELAY_SILENCE_S ||
            !is_in_groups(t, x->name, required_group_mask))
            continue;
        if (!best || region_round_trip_us(r->n, x->name) < region_round_trip_us(r->n, best->name))
            best = x;
    }
    return best;
}

static void send_through(struct replication *r, struct region_forwarded_request *f,
                         struct region_channel *c, bool relayed)
{
    struct region_frame_relay relay = { f->from[0] ? span_text(f->from) : region_own_name(r),
                                        span_text(f->region),
                                        (uint64_t)(f->deadline_ms - f->begun_ms),
                                        buf_all(&f->frame) };
    struct buf wrapped;
    buf_open(&wrapped, &r->n->alloc);
    if (relayed)
        region_frame_encode(&(struct region_frame){ REGION_FRAME_RELAY, .relay = relay }, &wrapped);
    struct span bytes = buf_all(relayed ? &wrapped : &f->frame);
    CHECK(!f->channel && c->up);
    f->channel = c->id;
    r->n->metrics.region_requests_sent++;
    r->n->metrics.region_sent_bytes += bytes.len;
    region_conn_send(c->line, bytes);
    if (relayed)
        mem_wipe(wrapped.data, wrapped.len);
    buf_close(&wrapped);
}

static const struct region_info *target_of(const struct replication *r,
                                           const struct region_forwarded_request *f)
{
    const struct region_table *t = region_active_table(r);
    int at = t ? region_find_index_by_name(t, span_text(f->region)) : -1;
    return at < 0 ? NULL : &t->regions[at];
}

/* Tries to send the request to another member of the target region. Returns false if no untried
 * member is left and no connection is still being opened. */
static bool try_another_member(struct replication *r, struct region_forwarded_request *f)
{
    const struct region_info *target = target_of(r, f);
    bool connecting;
    if (!target || target->n_urls < 2 || region_partition_drill_is_active(r))
        return false;
    struct region_channel *c =
        region_fallback_pick_untried(r, target, &f->tried, f->deadline_ms, &connecting);
    if (c)
        send_through(r, f, c, f->from[0] != 0);
    return c || connecting;
}

static bool is_current(const struct remote_region *x)
{
    return x && x->channel.current;
}

static void mark_tried(const struct replication *r, struct region_forwarded_request *f,
                       const char *url)
{
    const struct region_info *target = target_of(r, f);
    for (size_t i = 0; target && i < target->n_urls; i++)
        f->tried |= (uint32_t)span_is(target->urls[i], url) << i;
}

static void try_first_attempt(struct replication *r, struct region_forwarded_request *f)
{
    struct span name = span_text(f->region);
    bool to_leader = span_equal(name, region_own_name(r));
    bool silent = region_ms_since_heartbeat(r->n, name) > REGION_AWAY_MS;
    bool late = region_now_ms(r) - f->begun_ms > CONNECT_MS;
    struct remote_region *x = to_leader ? r->leader : remote_region_find(r, name), *via = NULL;
    if (!to_leader && !f->from[0] && (silent || !is_current(x)))
        via = region_find_nearest_relay_region(r, name, f->groups);
    x = via ? via : x;
    bool current = is_current(x);
    if ((silent && !via) || late) {
        f->failed = ERR_REGION_UNREACHABLE;
    } else if (current && region_conn_queued_bytes(x->channel.line) < PEER_QUEUE_BYTES_MAX) {
        if (!via && !to_leader)
            mark_tried(r, f, x->url);
        send_through(r, f, &x->channel, via || f->from[0]);
    } else if (x && x->channel.line && !current && !to_leader) {
        (void)try_another_member(r, f);
    }
}

static void try_to_send(struct replication *r, struct region_forwarded_request *f)
{
    if (!f->declined.len)
        try_first_attempt(r, f);
    else if (region_now_ms(r) - f->begun_ms > CONNECT_MS || !try_another_member(r, f))
        f->failed = ERR_REGION_UNREACHABLE;
}

static bool fits_in_frame(const struct region_frame_request *q)
{
    return q->key.len <= REGION_FRAME_KEY_MAX && q->user.len <= REGION_FRAME_USER_MAX &&
           q->method.len <= REGION_FRAME_TEXT_MAX && q->path.len <= REGION_FRAME_PATH_MAX &&
           q->query.len <= REGION_FRAME_PATH_MAX && q->headers.len <= REGION_FRAME_PATH_MAX &&
           q->body.len <= REGION_FRAME_BODY_MAX;
}

/* Starts forwarding the request `q` to `region`. `how` is a template for the returned struct. It
 * holds the replication groups, the callback, and the sender of a relayed request. */
static struct region_forwarded_request *begin(struct replication *r, struct span region,
                                              const struct region_frame_request *q,
                                              int64_t timeout_ms,
                                              const struct region_forwarded_request *how)
{
    struct region_forwarded_request *f = mem_alloc(&r->n->alloc, sizeof(*f));
    struct region_frame frame = { REGION_FRAME_REQUEST, .request = *q };
    *f = *how;
    f->id = ++r->last_id;
    f->begun_ms = region_now_ms(r);
    f->deadline_ms = region_now_ms(r) + timeout_ms;
    snprintf(f->region, sizeof(f->region), "%.*s", SPAN_ARG(region));
    buf_open(&f->frame, &r->n->alloc);
    buf_open(&f->declined, &r->n->alloc);
    /* The list must stay sorted by id for index_of. */
    CHECK(!r->forwardings.n || r->forwardings.items[r->forwardings.n - 1]->id < f->id);
    VEC_PUSH(&r->forwardings, &r->n->alloc, f);
    if (!fits_in_frame(q) || r->forwardings.n > FORWARDINGS_MAX) {
        f->failed = fits_in_frame(q) ? ERR_TOO_MANY_REQUESTS : ERR_REQUEST_TOO_LARGE;
    } else {
        frame.request.id = f->id;
        region_frame_encode(&frame, &f->frame);
        if (region.len)
            try_to_send(r, f);
        r->local_requests |= !region.len;
    }
    region_schedule_replication_timer(r, 0);
    return f;
}

struct region_forwarded_request *
region_forward_request(struct node *n, struct span region, uint32_t groups,
                       const struct region_frame_request *q, int64_t timeout_ms,
                       region_forward_callback *done, void *context)
{
    struct region_forwarded_request how = { .groups = groups, .done = done, .context = context };
    return begin(n->state.region, region, q, timeout_ms, &how);
}

/* Runs the request on this member. f may have been freed on return. */
static void run_here(struct replication *r, struct region_forwarded_request *f)
{
    struct buf bytes = f->frame;
    struct region_frame frame;
    buf_open(&f->frame, &r->n->alloc);
    f->channel = THIS_MEMBER;
    CHECK(region_frame_decode(buf_all(&bytes), &frame) == ERR_OK);
    r->hooks->request(r->n, (struct region_caller){ THIS_MEMBER, f->id }, region_own_name(r),
                      &frame.request);
    mem_wipe(bytes.data, bytes.len);
    buf_close(&bytes);
}

void forwarded_requests_flush(struct replication *r)
{
    /* Visit only the requests that exist now, and track them by id, because callbacks may add and
     * cancel requests during the loop. */
    uint64_t last = r->last_id;
    r->local_requests = false;
    for (size_t at = 0; at < r->forwardings.n && r->forwardings.items[at]->id <= last;) {
        struct region_forwarded_request *f = r->forwardings.items[at];
        uint64_t id = f->id;
        if (!f->failed && region_now_ms(r) >= f->deadline_ms)
            f->failed = f->channel ? ERR_TIMEOUT : ERR_REGION_UNREACHABLE;
        if (!f->failed && !f->channel && f->region[0])
            try_to_send(r, f);
        if (f->failed)
            finish_failed(r, f);
        else if (!f->channel && !f->region[0])
            run_here(r, f);
        at = index_of(r, id + 1);
    }
}

void forwarded_requests_on_disconnect(struct replication *r, const struct region_channel *c)
{
    for (size_t i = 0; c->id && i < r->forwardings.n; i++)
        if (r->forwardings.items[i]->channel == c->id)
            r->forwardings.items[i]->failed = ERR_TIMEOUT;
}

void forwarded_requests_close(struct replication *r)
{
    while (r->forwardings.n)
        finish(r, r->forwardings.items[0], ERR_STOPPED, NULL);
    VEC_CLOSE(&r->forwardings, &r->n->alloc);
}

static bool is_declined(const struct region_frame_answer *a)
{
    struct span headers = a->headers, name;
    return a->status == STATUS_NOT_EXECUTED ||
           (span_sized(&headers, REGION_FRAME_PATH_MAX, &name) && span_is(name, DECLINED_HEADER));
}

void region_on_forwarded_response(struct replication *r, uint64_t channel,
                                  const struct region_frame_answer *a)
{
    size_t at = index_of(r, a->id);
    struct region_forwarded_request *f = at < r->forwardings.n ? r->forwardings.items[at] : NULL;
    if (!f || f->id != a->id || f->channel != channel)
        return;
    /* If the member declined the request, try another member until the deadline. Any other response
     * is final. A request that was relayed, or that stayed in this region, has no other member to
     * try; its `tried` is 0. */
    if (!f->tried || !is_declined(a) || region_now_ms(r) >= f->deadline_ms) {
        finish_with_answer(r, f, a);
        return;
    }
    if (!f->declined.len)
        region_frame_encode(&(struct region_frame){ REGION_FRAME_ANSWER, .answer = *a },
                            &f->declined);
    f->channel = 0;
    f->begun_ms = region_now_ms(r);
    try_to_send(r, f);
    if (f->failed)
        finish_failed(r, f);
}

/* ---- the receiving side ---- */

static bool accepts_requests(const struct replication *r, const struct region_channel *c)
{
    return r->hooks && region_channel_is_trusted(r, c) && !r->n->state.stopping;
}

static void decline(struct replication *r, struct region_caller caller)
{
    region_respond_to_forwarded_request(
        r->n, caller, &(struct region_frame_answer){ .status = STATUS_NOT_EXECUTED });
}

void region_on_forwarded_request(struct replication *r, struct region_channel *c,
                                 const struct region_frame_request *request)
{
    struct region_caller caller = { c->id, request->id };
    if (accepts_requests(r, c))
        r->hooks->request(r->n, caller, span_text(c->name), request);
    else
        decline(r, caller);
}

bool region_on_relayed_request_frame(struct replication *r, struct region_channel *c,
                                     const struct region_frame_relay *f)
{
    struct region_frame inner;
    if (region_frame_decode(f->request, &inner) != ERR_OK || inner.type != REGION_FRAME_REQUEST ||
        c->member || !region_name_is_valid(f->from) || !region_name_is_valid(f->to))
        return false;
    struct region_forwarded_request how = { .caller = { c->id, inner.request.id } };
    bool accepted = accepts_requests(r, c) &&
                    region_find_index_by_name(region_active_table(r), f->from) >= 0 &&
                    !span_equal(f->from, region_own_name(r));
    if (accepted && span_equal(f->to, region_own_name(r))) {
        r->hooks->request(r->n, how.caller, f->from, &inner.request);
    } else if (accepted && span_is(f->from, c->name) && f->timeout_ms <= RELAY_TIMEOUT_MS_MAX &&
               /* Relay another region's request only while more than half of the forwarding slots
                * are free. The rest are reserved for this region's own clients. */
               r->forwardings.n < FORWARDINGS_MAX / 2) {
        memcpy(how.from, c->name, sizeof(how.from));
        r->n->metrics.region_requests_relayed++;
        begin(r, f->to, &inner.request, (int64_t)f->timeout_ms, &how);
    } else {
        decline(r, how.caller);
    }
    return true;
}

void region_respond_to_forwarded_request(struct node *n, struct region_caller caller,
                                         const struct region_frame_answer *a)
{
    struct replication *r = n->state.region;
    struct region_frame f = { REGION_FRAME_ANSWER, .answer = *a };
    if (a->headers.len > REGION_FRAME_PATH_MAX || a->body.len > REGION_FRAME_BODY_MAX)
        f.answer = (struct region_frame_answer){
            .status = 502, .body = SPAN("the response is too large to be forwarded")
        };
    f.answer.id = caller.id;
    struct region_channel *c = region_channel_find_by_id(r, caller.connection);
    if (c)
        region_channel_send_frame(r, c, &f);
    else if (caller.connection == THIS_MEMBER)
        region_on_forwarded_response(r, THIS_MEMBER, &f.answer);
    node_schedule_immediate_loop_iteration(n);
}
