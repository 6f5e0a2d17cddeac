/* Registers the application as a service instance, keeps the instance alive with heartbeats, and
 * registers it again if the server no longer knows it. */
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "libconfman/confman_int.h"
#include "libconfman/service_list.h"
#include "wire/protobuf/protobuf.h"

enum {
    INSTANCE_TTL_MS = 30000,
    INSTANCE_TTL_MAX_MS = 86400000,
    INSTANCE_RETRY_MS = 1000, /* retry delay after a failure */
    /* Retry delay after the server rejected the request, which only an operator can fix. */
    INSTANCE_REFUSED_MS = 10000,
    INSTANCE_OUTPUT_MAX = 4096,
    INSTANCE_ID_MAX = 4096,
};

struct confman_instance {
    struct confman *client;
    struct confman_instance *next;
    struct alloc alloc;
    struct buf body; /* body of the registration request */
    int64_t ttl_ms;
    /* The following fields are protected by the client's lock. */
    bool closing, closed, registered;
    char shared_id[INSTANCE_ID_MAX + 1]; /* a copy of `id` */
    struct confman_error error;          /* result of the last request */
    enum confman_health health;
    char output[INSTANCE_OUTPUT_MAX + 1];
    bool health_unsent; /* the health changed, and has not been sent yet */
    /* The following fields are used only by the library's background thread. */
    char id[INSTANCE_ID_MAX + 1]; /* assigned by the server; "" if not registered */
    struct rpc *in_flight;
    int64_t due_ms;
    bool leaving; /* the deregistration has been sent */
};

/* ---- request bodies ---- */

static void member(struct buf *b, const char *name, const char *value)
{
    if (!value)
        return;
    buf_format(b, ",\"%s\":", name);
    jdoc_write_text(span_text(value), b);
}

static void write_tags(struct buf *b, const char *tags)
{
    const char *before = ",\"tags\":[";
    for (const char *at = tags; at && *at;) {
        size_t n = strcspn(at, ",");
        if (n) {
            buf_text(b, before);
            jdoc_write_text(span_of(at, n), b);
            before = ",";
        }
        at += n + (at[n] == ',');
    }
    if (before[1] == 0)
        buf_text(b, "]");
}

static void write_body(const struct confman_instance_options *o, int64_t ttl_ms, struct buf *b)
{
    buf_format(b, "{\"port\":%d,\"ttl_s\":%lld", o->port, (long long)((ttl_ms + 999) / 1000));
    member(b, "service", o->service);
    member(b, "host", o->host);
    member(b, "ns", o->ns);
    member(b, "id", o->id);
    member(b, "zone", o->zone);
    write_tags(b, o->tags);
    if (o->metadata)
        buf_format(b, ",\"metadata\":%s", o->metadata);
    buf_text(b, "}");
}

static void write_id(const struct confman_instance *i, struct buf *b)
{
    buf_text(b, "{\"instance_id\":");
    jdoc_write_text(span_text(i->id), b);
}

static void write_heartbeat(struct confman_instance *i, struct buf *b)
{
    static const char *const words[] = { "passing", "warning", "critical" };
    struct confman *c = i->client;
    write_id(i, b);
    monitor_enter(c->monitor);
    member(b, "status", words[i->health]);
    member(b, "output", i->output[0] ? i->output : NULL);
    i->health_unsent = false;
    monitor_leave(c->monitor);
    buf_text(b, "}");
}

/* ---- functions that run on the library's background thread ---- */

/* Reads "instance_id" from the response. */
static bool read_id(const struct rpc *call, char out[INSTANCE_ID_MAX + 1])
{
    struct arena arena;
    struct alloc heap;
    struct jdoc *root;
    struct jdoc_fault error;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    bool ok = jdoc_read(buf_all(&call->in), &arena, &root, &error) == ERR_OK;
    const struct jdoc *id =
        ok && root->type == JDOC_OBJECT ? jdoc_member(root, SPAN("instance_id")) : NULL;
    ok = id && id->type == JDOC_STRING && id->text.len && id->text.len <= INSTANCE_ID_MAX &&
         !memchr(id->text.data, 0, id->text.len);
    if (ok) {
        memcpy(out, id->text.data, id->text.len);
        out[id->text.len] = 0;
    }
    arena_close(&arena);
    return ok;
}

static void on_response(struct confman *c, struct rpc *call)
{
    struct confman_instance *i = call->owner;
    struct confman_error error = call->error;
    bool was = i->id[0] != 0, ok = error.code == CONFMAN_OK;
    int64_t wait_ms = ok                          ? i->ttl_ms / 3
                      : error_refuses(error.code) ? INSTANCE_REFUSED_MS
                                                  : INSTANCE_RETRY_MS;
    if (ok && !was && !read_id(call, i->id))
        error_set(&error, CONFMAN_PROTOCOL,
                  "the server's response cannot be decoded: is it a confman server?");
    if (was && error.code == CONFMAN_NOT_FOUND) {
        i->id[0] = 0; /* The server no longer knows the instance, so it is registered again. */
        wait_ms = 0;
    }
    i->in_flight = NULL;
    i->due_ms = client_now(c) + wait_ms;
    rpc_free(call);
    monitor_enter(c->monitor);
    i->registered = i->id[0] != 0;
    memcpy(i->shared_id, i->id, sizeof(i->id));
    i->error = error;
    i->health_unsent = i->health_unsent || (ok && !was && i->health != CONFMAN_PASSING);
    monitor_wake(c->monitor);
    monitor_leave(c->monitor);
}

static void send_request(struct confman_instance *i, const char *path)
{
    struct rpc *call = rpc_new("POST");
    CHECK(call != NULL);
    call->on_done = on_response;
    call->owner = i;
    call->deadline_ms = client_now(i->client) + i->client->timeout_ms;
    buf_text(&call->path, path);
    if (i->leaving) {
        write_id(i, &call->body);
        buf_text(&call->body, "}");
    } else if (i->id[0]) {
        write_heartbeat(i, &call->body);
    } else {
        buf_span(&call->body, buf_all(&i->body));
    }
    i->in_flight = call;
    rpc_start(i->client, call);
}

/* Sends the next request if one is due. Returns true once the instance has finished closing. */
static bool step(struct confman_instance *i)
{
    struct confman *c = i->client;
    monitor_enter(c->monitor);
    bool closing = i->closing, health_unsent = i->health_unsent;
    monitor_leave(c->monitor);
    if (i->in_flight)
        return false;
    if (closing && (i->leaving || !i->id[0]))
        return true;
    if (closing) {
        i->leaving = true;
        send_request(i, "/v1/deregister");
    } else if (i->due_ms <= client_now(c) || (health_unsent && i->id[0])) {
        send_request(i, i->id[0] ? "/v1/heartbeat" : "/v1/register");
    }
    return false;
}

void instance_list_attach_to_client(struct confman *c, struct confman_instance *list)
{
    while (list) {
        struct confman_instance *next = list->next;
        list->next = c->instances;
        c->instances = list;
        list = next;
    }
}

void instance_tick_all(struct confman *c)
{
    for (struct confman_instance **at = &c->instances; *at;) {
        struct confman_instance *i = *at;
        if (!step(i)) {
            at = &i->next;
            continue;
        }
        *at = i->next;
        monitor_enter(c->monitor);
        i->closed = true;
        monitor_wake(c->monitor);
        monitor_leave(c->monitor);
    }
}

int64_t instance_cap_timeout_at_next_heartbeat(const struct confman *c, int64_t ms)
{
    int64_t now_ms = client_now((struct confman *)(uintptr_t)c);
    for (const struct confman_instance *i = c->instances; i; i = i->next)
        if (!i->in_flight && i->due_ms - now_ms < ms)
            ms = i->due_ms > now_ms ? i->due_ms - now_ms : 1;
    return ms;
}

/* ---- public API ---- */

#define HAS(o, member)                                                                             \
    ((o)->size >= offsetof(struct confman_instance_options, member) + sizeof((o)->member))

struct open_args {
    struct work work;
    const struct confman_instance_options *o;
    struct confman_instance *instance;
};

static bool is_text(const char *s)
{
    return !s || utf8_valid(span_text(s));
}

static void do_open(void *context)
{
    struct open_args *p = context;
    const struct confman_instance_options *o = p->o;
    struct confman_instance *i = p->instance;
    struct confman *c = p->work.c;
    const char *texts[] = { o->service, o->host, o->ns, o->id, o->zone, o->tags, o->metadata };
    bool good = o->service && o->service[0] && o->port >= 0 && o->port <= 65535 && o->ttl_ms >= 0 &&
                o->ttl_ms <= INSTANCE_TTL_MAX_MS;
    for (size_t k = 0; k < sizeof(texts) / sizeof(texts[0]); k++)
        good = good && is_text(texts[k]);
    if (!good) {
        error_set(p->work.error, CONFMAN_INVALID,
                  "an instance requires a service, a port from 0 to 65535 and strings in UTF-8");
        return;
    }
    i->client = c;
    i->ttl_ms = o->ttl_ms ? (o->ttl_ms + 999) / 1000 * 1000 : INSTANCE_TTL_MS;
    write_body(o, i->ttl_ms, &i->body);
    monitor_enter(c->monitor);
    i->next = c->joining;
    c->joining = i;
    if (!c->broken)
        loop_wake(c->loop);
    monitor_leave(c->monitor);
}

static void free_instance(struct confman_instance *i)
{
    buf_close(&i->body);
    free(i);
}

enum confman_code confman_instance_open(struct confman *c,
                                        const struct confman_instance_options *options,
                                        struct confman_instance **out, struct confman_error *error)
{
    struct open_args p = { .o = options };
    if (!out || !options || !HAS(options, ttl_ms))
        return error_set(error, CONFMAN_MISUSE, "out or options is NULL");
    *out = NULL;
    p.instance = calloc(1, sizeof(*p.instance));
    if (!p.instance)
        return error_set(error, CONFMAN_NO_MEMORY, "no memory");
    alloc_heap(&p.instance->alloc);
    buf_open(&p.instance->body, &p.instance->alloc);
    enum confman_code code = work_run(&p.work, c, error, do_open);
    if (code == CONFMAN_OK)
        *out = p.instance;
    else
        free_instance(p.instance);
    return code;
}

static void do_close(void *context)
{
    struct confman_instance *i = context;
    struct confman *c = i->client;
    monitor_enter(c->monitor);
    i->closing = true;
    if (!c->broken)
        loop_wake(c->loop);
    while (!i->closed && !c->broken)
        (void)client_wait(c, loop_clock_us() + 1000000);
    bool closed = i->closed;
    monitor_leave(c->monitor);
    /* If `closed` is not set, the background thread failed while it was still using the instance.
     * Freeing it would be unsafe, so it is leaked. */
    if (closed)
        free_instance(i);
}

void confman_instance_close(struct confman_instance *i)
{
    struct check_catch bug;
    if (i && i->client->process == monitor_process() && !client_inside(i->client))
        (void)check_caught(do_close, i, &bug);
}

enum confman_code confman_instance_wait(struct confman_instance *i, int64_t timeout_ms,
                                        struct confman_error *error)
{
    struct confman_error own;
    struct confman_error *e = error ? error : &own;
    if (!i)
        return error_set(e, CONFMAN_MISUSE, "the instance is NULL");
    struct confman *c = i->client;
    int64_t until_us = loop_clock_us() + (timeout_ms > 0 ? timeout_ms : 0) * 1000;
    if (!client_enter(c, e))
        return e->code;
    bool in_time = true;
    monitor_enter(c->monitor);
    while (!i->registered && !c->broken && !error_refuses(i->error.code) && in_time)
        in_time = client_wait(c, until_us);
    if (!i->registered) {
        *e = i->error;
        if (e->code == CONFMAN_OK)
            client_explain_timeout(c, e);
    }
    monitor_leave(c->monitor);
    return e->code;
}

enum confman_code confman_instance_health(struct confman_instance *i, enum confman_health health,
                                          const char *output)
{
    if (!i || health < CONFMAN_PASSING || health > CONFMAN_CRITICAL)
        return CONFMAN_MISUSE;
    if (!is_text(output) || (output && strlen(output) > INSTANCE_OUTPUT_MAX))
        return CONFMAN_INVALID;
    struct confman *c = i->client;
    monitor_enter(c->monitor);
    i->health_unsent = i->health_unsent || i->health != health;
    i->health = health;
    snprintf(i->output, sizeof(i->output), "%s", output ? output : "");
    if (!c->broken)
        loop_wake(c->loop);
    monitor_leave(c->monitor);
    return CONFMAN_OK;
}

void instance_append_id(struct confman_instance *i, struct buf *out)
{
    monitor_enter(i->client->monitor);
    buf_text(out, i->shared_id);
    monitor_leave(i->client->monitor);
}
