/* Keeps leases alive on the library's background thread, along with the lock or leadership attached
 * to them. A lease is granted, renewed three times per TTL, and finally revoked.
 *
 * To acquire a lock or leadership, the client sends one Lock or Campaign request that names the
 * lease. The server responds once the client has acquired it. As in etcd, that request can be
 * retried with the same lease. */
#include <stdlib.h>
#include "libconfman/lease_holder.h"
#include "wire/protobuf/etcd_pb.h"
#include "wire/protobuf/protobuf.h"

enum {
    HOLDER_TTL_S = 30,
    HOLDER_TTL_MAX_S = 86400,
    HOLDER_RETRY_MS = 500, /* retry delay after a failure */
    /* Retry delay after the server rejected the request, which only an operator can fix. */
    HOLDER_REFUSED_MS = 10000,
};
#define FOREVER_MS (INT64_C(100) * 365 * 86400 * 1000)

static void discard_result(struct confman *c, struct rpc *call)
{
    (void)c;
    rpc_free(call);
}

/* Cancels a call in any state. Its result is discarded. */
static void abandon(struct rpc **call)
{
    if (!*call)
        return;
    (*call)->on_done = discard_result;
    (*call)->owner = NULL;
    (*call)->deadline_ms = 1;
    *call = NULL;
}

static struct rpc *new_call(struct lease_holder *t, const char *path, int64_t timeout_ms,
                            void (*on_done)(struct confman *c, struct rpc *call))
{
    struct rpc *call = rpc_new("POST");
    CHECK(call != NULL);
    buf_text(&call->path, path);
    call->grpc = call->writes = call->repeats = true;
    call->on_done = on_done;
    call->owner = t;
    call->deadline_ms = client_now(t->client) + timeout_ms;
    return call;
}

static void schedule_retry(struct lease_holder *t, const struct confman_error *error)
{
    t->due_ms =
        client_now(t->client) + (error_refuses(error->code) ? HOLDER_REFUSED_MS : HOLDER_RETRY_MS);
    monitor_enter(t->client->monitor);
    t->error = *error;
    monitor_wake(t->client->monitor);
    monitor_leave(t->client->monitor);
}

/* ---- the lock or leadership ---- */

static void on_acquired(struct confman *c, struct rpc *call)
{
    struct lease_holder *t = call->owner;
    struct pb_lock_response lock = { .key = SPAN_NONE };
    struct pb_campaign_response office;
    struct arena arena;
    struct span message;
    arena_open(&arena, &c->alloc);
    t->taking = NULL;
    bool ok = call->error.code == CONFMAN_OK && rpc_message(call, &message);
    if (t->kind == HOLDER_LOCK)
        ok = ok && pb_lock_response_decode(message, &arena, &lock) == ERR_OK && lock.key.len;
    else
        ok = ok && pb_campaign_response_decode(message, &arena, &office) == ERR_OK;
    if (ok) {
        monitor_enter(c->monitor);
        t->held = true;
        buf_reset(&t->key);
        buf_span(&t->key, lock.key);
        buf_u8(&t->key, 0);
        t->error = (struct confman_error){ .code = CONFMAN_OK };
        monitor_wake(c->monitor);
        monitor_leave(c->monitor);
    } else {
        if (call->error.code == CONFMAN_OK)
            error_set(&call->error, CONFMAN_PROTOCOL, "the server's response cannot be decoded");
        schedule_retry(t, &call->error);
    }
    arena_close(&arena);
    rpc_free(call);
}

static void start_acquire(struct lease_holder *t)
{
    bool lock = t->kind == HOLDER_LOCK;
    t->taking = new_call(t, lock ? "/v3lockpb.Lock/Lock" : "/v3electionpb.Election/Campaign",
                         FOREVER_MS, on_acquired);
    struct pb_lock_request l = { .name = buf_all(&t->name), .lease = t->lease };
    struct pb_campaign_request e = { .name = l.name,
                                     .lease = t->lease,
                                     .value = buf_all(&t->value) };
    if (lock)
        pb_lock_request_encode(&l, &t->taking->body);
    else
        pb_campaign_request_encode(&e, &t->taking->body);
    rpc_start(t->client, t->taking);
}

/* ---- the lease ---- */

/* Records the lease's new TTL. If ttl_s is 0, the lease has expired and the lock or leadership is
 * lost; an election then starts again. */
static void update_lease(struct lease_holder *t, int64_t lease, int64_t ttl_s)
{
    struct confman *c = t->client;
    bool ended = ttl_s <= 0;
    if (ended)
        abandon(&t->taking);
    monitor_enter(c->monitor);
    t->lease = ended ? 0 : lease;
    t->until_ms = ended ? 0 : t->requested_ms + ttl_s * 1000;
    t->held = t->held && !ended;
    t->over = t->over || (ended && t->kind != HOLDER_ELECTION);
    monitor_wake(c->monitor);
    monitor_leave(c->monitor);
    t->due_ms = client_now(c) + (ended ? 0 : ttl_s * 1000 / 3);
}

static void on_granted(struct confman *c, struct rpc *call)
{
    struct lease_holder *t = call->owner;
    struct pb_lease_grant_response r;
    struct arena arena;
    struct span message;
    arena_open(&arena, &c->alloc);
    t->pending_rpc = NULL;
    if (call->error.code == CONFMAN_OK &&
        (!rpc_message(call, &message) ||
         pb_lease_grant_response_decode(message, &arena, &r) != ERR_OK || !r.id || r.ttl <= 0))
        error_set(&call->error, CONFMAN_PROTOCOL, "the server's response cannot be decoded");
    if (call->error.code == CONFMAN_OK)
        update_lease(t, r.id, r.ttl);
    else
        schedule_retry(t, &call->error);
    arena_close(&arena);
    rpc_free(call);
}

static void on_renewed(struct confman *c, struct rpc *call)
{
    struct lease_holder *t = call->owner;
    struct pb_lease_keep_alive_response r = { .ttl = 0 };
    struct arena arena;
    struct span message;
    arena_open(&arena, &c->alloc);
    t->pending_rpc = NULL;
    bool ok = call->error.code == CONFMAN_OK && rpc_message(call, &message) &&
              pb_lease_keep_alive_response_decode(message, &arena, &r) == ERR_OK;
    if (ok || call->error.code == CONFMAN_NOT_FOUND)
        update_lease(t, t->lease, r.ttl);
    else
        t->due_ms = client_now(c) + HOLDER_RETRY_MS;
    arena_close(&arena);
    rpc_free(call);
}

static void on_revoked(struct confman *c, struct rpc *call)
{
    struct lease_holder *t = call->owner;
    (void)c;
    t->pending_rpc = NULL;
    rpc_free(call);
}

static void send_lease_request(struct lease_holder *t)
{
    struct pb_lease_grant_request grant = { .ttl = t->ttl_s };
    struct pb_lease_keep_alive_request keep = { .id = t->lease };
    struct pb_lease_revoke_request revoke = { .id = t->lease };
    int64_t timeout_ms = t->client->timeout_ms;
    t->requested_ms = loop_lasting_ms();
    if (t->leaving) {
        t->pending_rpc = new_call(t, "/etcdserverpb.Lease/LeaseRevoke", timeout_ms, on_revoked);
        pb_lease_revoke_request_encode(&revoke, &t->pending_rpc->body);
    } else if (t->lease) {
        /* A renewal times out after at most a third of the TTL. A later response would be of little
         * use: the client counts the renewed TTL from when it first sent the request, so much of
         * the TTL would already be over. */
        t->pending_rpc = new_call(
            t, "/etcdserverpb.Lease/LeaseKeepAlive",
            t->ttl_s * 1000 / 3 < timeout_ms ? t->ttl_s * 1000 / 3 : timeout_ms, on_renewed);
        pb_lease_keep_alive_request_encode(&keep, &t->pending_rpc->body);
    } else {
        t->pending_rpc = new_call(t, "/etcdserverpb.Lease/LeaseGrant", timeout_ms, on_granted);
        pb_lease_grant_request_encode(&grant, &t->pending_rpc->body);
    }
    rpc_start(t->client, t->pending_rpc);
}

/* ---- functions that run on the library's background thread ---- */

/* Sends the lease and lock requests that are due. Returns true once the application has closed the
 * lease and no request is left to send. */
static bool step(struct lease_holder *t)
{
    struct confman *c = t->client;
    monitor_enter(c->monitor);
    bool closing = t->closing;
    monitor_leave(c->monitor);
    bool due = t->due_ms <= client_now(c);
    if (closing) {
        abandon(&t->taking);
        if (t->lease && !t->leaving)
            abandon(&t->pending_rpc); /* cancels a renewal in flight */
        if (t->pending_rpc)
            return false;
        if (!t->lease || t->leaving)
            return true;
        t->leaving = true;
        send_lease_request(t);
        return false;
    }
    if (t->over)
        return false;
    if (!t->pending_rpc && due)
        send_lease_request(t);
    if (t->lease && t->kind != HOLDER_LEASE && !t->held && !t->taking &&
        (due || t->error.code == CONFMAN_OK))
        start_acquire(t);
    return false;
}

void lease_holder_attach_to_client(struct confman *c, struct lease_holder *list)
{
    while (list) {
        struct lease_holder *next = list->next;
        list->next = c->tenures;
        c->tenures = list;
        list = next;
    }
}

void lease_holder_tick_all(struct confman *c)
{
    for (struct lease_holder **at = &c->tenures; *at;) {
        struct lease_holder *t = *at;
        if (!step(t)) {
            at = &t->next;
            continue;
        }
        *at = t->next;
        monitor_enter(c->monitor);
        t->closed = true;
        monitor_wake(c->monitor);
        monitor_leave(c->monitor);
    }
}

int64_t lease_holder_next_timeout_ms(const struct confman *c, int64_t ms)
{
    int64_t now_ms = client_now((struct confman *)(uintptr_t)c);
    for (const struct lease_holder *t = c->tenures; t; t = t->next)
        if (!t->pending_rpc && !t->over && t->due_ms - now_ms < ms)
            ms = t->due_ms > now_ms ? t->due_ms - now_ms : 1;
    return ms;
}

/* ---- functions called by application threads ---- */

struct open_args {
    struct work work;
    struct lease_holder *holder;
    const char *name, *value;
    int64_t ttl_ms;
};

static void do_open(void *context)
{
    struct open_args *p = context;
    struct lease_holder *t = p->holder;
    struct confman *c = p->work.c;
    bool named =
        t->kind == HOLDER_LEASE || (p->name && p->name[0] && utf8_valid(span_text(p->name)));
    if (!named || p->ttl_ms < 0 || p->ttl_ms > HOLDER_TTL_MAX_S * INT64_C(1000)) {
        error_set(p->work.error, CONFMAN_INVALID,
                  "a name and a TTL of at most one day are required");
        return;
    }
    buf_text(&t->name, p->name ? p->name : "");
    buf_text(&t->value, p->value ? p->value : "");
    t->client = c;
    t->ttl_s = p->ttl_ms ? (p->ttl_ms + 999) / 1000 : HOLDER_TTL_S;
    monitor_enter(c->monitor);
    t->next = c->taking_part;
    c->taking_part = t;
    if (!c->broken)
        loop_wake(c->loop);
    monitor_leave(c->monitor);
}

static void free_holder(struct lease_holder *t)
{
    buf_close(&t->name);
    buf_close(&t->value);
    buf_close(&t->key);
    free(t);
}

enum confman_code lease_holder_open(struct confman *c, enum lease_holder_kind kind,
                                    const char *name, const char *value, int64_t ttl_ms,
                                    struct lease_holder **out, struct confman_error *error)
{
    struct open_args p = { .name = name, .value = value, .ttl_ms = ttl_ms };
    p.holder = calloc(1, sizeof(*p.holder));
    if (!p.holder)
        return error_set(error, CONFMAN_NO_MEMORY, "no memory");
    alloc_heap(&p.holder->alloc);
    p.holder->kind = kind;
    buf_open(&p.holder->name, &p.holder->alloc);
    buf_open(&p.holder->value, &p.holder->alloc);
    buf_open(&p.holder->key, &p.holder->alloc);
    enum confman_code code = work_run(&p.work, c, error, do_open);
    if (code == CONFMAN_OK)
        *out = p.holder;
    else
        free_holder(p.holder);
    return code;
}

static void do_close(void *context)
{
    struct lease_holder *t = context;
    struct confman *c = t->client;
    monitor_enter(c->monitor);
    t->closing = true;
    if (!c->broken)
        loop_wake(c->loop);
    while (!t->closed && !c->broken)
        (void)client_wait(c, loop_clock_us() + 1000000);
    bool closed = t->closed;
    monitor_leave(c->monitor);
    /* If `closed` is not set, the background thread failed while it was still using `t`. Freeing it
     * would be unsafe, so it is leaked. */
    if (closed)
        free_holder(t);
}

void lease_holder_close(struct lease_holder *holder)
{
    struct check_catch bug;
    if (holder && holder->client->process == monitor_process() && !client_inside(holder->client))
        (void)check_caught(do_close, holder, &bug);
}

static bool is_acquired(const struct lease_holder *t)
{
    return t->lease && (t->kind == HOLDER_LEASE || t->held);
}

enum confman_code lease_holder_wait_acquired(struct lease_holder *holder, int64_t timeout_ms,
                                             struct confman_error *error)
{
    struct confman_error own;
    struct confman_error *e = error ? error : &own;
    if (!holder)
        return error_set(e, CONFMAN_MISUSE, "there is none");
    struct confman *c = holder->client;
    int64_t until_us = loop_clock_us() + (timeout_ms > 0 ? timeout_ms : 0) * 1000;
    if (!client_enter(c, e))
        return e->code;
    bool in_time = true;
    monitor_enter(c->monitor);
    while (!is_acquired(holder) && !holder->over && !c->broken &&
           !error_refuses(holder->error.code) && in_time)
        in_time = client_wait(c, until_us);
    if (!is_acquired(holder)) {
        *e = holder->error;
        if (holder->over)
            error_set(e, CONFMAN_NOT_FOUND, "its lease has expired or was revoked");
        else if (e->code == CONFMAN_OK && holder->lease)
            error_set(e, CONFMAN_BUSY, "others have it");
        else if (e->code == CONFMAN_OK)
            error_set(e, CONFMAN_UNAVAILABLE, "no server has answered in time");
    }
    monitor_leave(c->monitor);
    return e->code;
}

int64_t lease_holder_remaining_ms(struct lease_holder *holder)
{
    if (!holder)
        return 0;
    monitor_enter(holder->client->monitor);
    int64_t left_ms = is_acquired(holder) ? holder->until_ms - loop_lasting_ms() : 0;
    monitor_leave(holder->client->monitor);
    return left_ms > 0 ? left_ms : 0;
}
