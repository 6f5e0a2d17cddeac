/* Opens, updates and closes the client's live copies of services. */
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include "base/backoff.h"
#include "libconfman/service_int.h"
#include "libconfman/service_list.h"
#include "wire/protobuf/protobuf.h"

enum { SAVE_MS = 1000, SERVICE_NAME_MAX = 255 };

/* ---- the subscription stream (copy_follow.c) ---- */

static int64_t id_of(const struct confman_service *s)
{
    return s->id * OF_KINDS;
}

static struct confman_service *service_of(struct confman *c, int64_t id)
{
    struct confman_service *s = c->services;
    while (s && (!s->watching || id_of(s) != id))
        s = s->next;
    return s;
}

static void subscribe(struct confman_service *s)
{
    struct confman *c = s->client;
    struct buf b;
    if (c->say_not_before_ms > client_now(c) || s->not_before_ms > client_now(c))
        return;
    s->id = c->next_copy++;
    buf_open(&b, &s->alloc);
    buf_format(&b, "{\"type\":\"subscribe\",\"id\":%lld,\"topic\":\"services\",\"service\":",
               (long long)id_of(s));
    jdoc_write_text(span_text(s->service), &b);
    if (s->names_ns) {
        buf_text(&b, ",\"ns\":");
        jdoc_write_text(span_text(s->ns), &b);
    }
    buf_text(&b, "}");
    s->watching = follow_say(c, id_of(s), buf_all(&b));
    buf_close(&b);
}

static void set_live(struct confman_service *s, bool live, const struct confman_error *error)
{
    if (s->live == live && !error)
        return;
    monitor_enter(s->client->monitor);
    s->live = live;
    s->resolving = live && s->event < 0 && service_is_waiting_for_dns(s);
    if (live)
        s->error = (struct confman_error){ .code = CONFMAN_OK };
    else if (error)
        s->error = *error;
    monitor_wake(s->client->monitor);
    monitor_leave(s->client->monitor);
    if (s->event >= 0)
        monitor_signal(s->event);
}

static void publish_list(struct confman_service *s)
{
    if (s->event < 0 || !s->known)
        return;
    monitor_enter(s->client->monitor);
    buf_reset(&s->listed);
    buf_varint(&s->listed, s->seats.n);
    for (size_t i = 0; i < s->seats.n; i++)
        buf_sized(&s->listed, s->seats.items[i]->json);
    monitor_leave(s->client->monitor);
    monitor_signal(s->event);
}

bool service_list_read(struct confman_service *s, struct buf *out)
{
    monitor_enter(s->client->monitor);
    bool known = s->listed.len > 0;
    buf_span(out, buf_all(&s->listed));
    monitor_leave(s->client->monitor);
    return known;
}

static void back_off(struct confman_service *s, const struct confman_error *error)
{
    int64_t ms = backoff_nth_delay_ms(s->failures++, BACKOFF_MS, BACKOFF_MAX_MS);
    s->watching = false;
    s->not_before_ms = client_now(s->client) + ms;
    set_live(s, false, error);
}

void service_on_subscribe_error(struct confman *c, int64_t id, const struct confman_error *error)
{
    struct confman_service *s = service_of(c, id);
    if (s)
        back_off(s, error);
}

bool service_on_stream_message(struct confman *c, const struct told *t, struct arena *arena)
{
    struct confman_service *s = service_of(c, t->id);
    struct confman_error error;
    if (!s || t->kind == TOLD_SUBSCRIBED)
        return true;
    if (t->kind == TOLD_DENIED) {
        follow_on_denied(c, t, s->live, &error);
        back_off(s, &error);
        return true;
    }
    if (t->kind != TOLD_SERVICES)
        return true;
    if (!service_apply_instance_list_update(s, t->root, arena))
        return false;
    s->failures = 0;
    if (s->cache_file && !s->save_ms)
        s->save_ms = client_now(c) + SAVE_MS;
    service_update_balancer(s);
    publish_list(s);
    set_live(s, true, NULL);
    return true;
}

/* Handles a pushed message that is too large to parse. If it lists a service's instances, fails
 * only that service's subscription and returns true. The other subscriptions on the stream
 * continue. */
bool service_on_oversized_message(struct confman *c, struct span line)
{
    static const char head[] = "data: {\"type\":\"services\",\"id\":";
    struct confman_error error;
    char number[24] = "";
    if (!span_starts(line, SPAN(head)) || line.len < sizeof(head) + sizeof(number))
        return false;
    memcpy(number, line.data + sizeof(head) - 1, sizeof(number) - 1);
    struct confman_service *s = service_of(c, atoll(number));
    if (!s)
        return true;
    VEC_PUSH(&c->leaving, &c->alloc, id_of(s));
    s->failures = 10; /* forces a long backoff */
    error_set(&error, CONFMAN_PROTOCOL, "%.150s has too many instances for one message",
              s->service);
    back_off(s, &error);
    return true;
}

void service_on_stream_lost(struct confman *c, const struct confman_error *error)
{
    for (struct confman_service *s = c->services; s; s = s->next) {
        s->watching = false;
        set_live(s, false, error);
    }
}

/* ---- functions that run on the library's background thread ---- */

static void finish_close(struct confman_service *s)
{
    struct confman *c = s->client;
    if (s->watching && c->stream.len)
        VEC_PUSH(&c->leaving, &c->alloc, id_of(s));
    if (s->save_ms)
        service_save_cache(s);
    for (size_t i = 0; i < SERVICE_LOOKUPS_MAX; i++)
        dns_lookup_close(s->lookups[i].lookup);
    monitor_enter(c->monitor);
    s->closed = true;
    monitor_wake(c->monitor);
    monitor_leave(c->monitor);
}

void service_list_attach_to_client(struct confman *c, struct confman_service *list)
{
    while (list) {
        struct confman_service *next = list->next;
        list->next = c->services;
        c->services = list;
        list = next;
    }
}

static void step(struct confman_service *s)
{
    struct confman *c = s->client;
    if (!s->watching && c->watch && c->stream.len)
        subscribe(s);
    if (s->save_ms && s->save_ms <= client_now(c))
        service_save_cache(s);
    s->wait_ms = s->watching ? INT64_MAX : 2 * BACKOFF_MS;
    if (s->event < 0)
        s->wait_ms = service_resolve_hosts(s, s->wait_ms);
    service_update_balancer(s);
    if (s->resolving && !service_is_waiting_for_dns(s)) {
        monitor_enter(c->monitor);
        s->resolving = false;
        monitor_wake(c->monitor);
        monitor_leave(c->monitor);
    }
    if (service_free_old_balancer_tables(s) && s->wait_ms > TARGET_GRACE_MS)
        s->wait_ms = TARGET_GRACE_MS;
    int64_t look_ms = s->look_ms - client_now(c);
    if (look_ms < s->wait_ms)
        s->wait_ms = look_ms > 1 ? look_ms : 1;
}

void service_tick_all(struct confman *c)
{
    for (struct confman_service **at = &c->services; *at;) {
        struct confman_service *s = *at;
        monitor_enter(c->monitor);
        bool closing = s->closing;
        monitor_leave(c->monitor);
        if (closing) {
            *at = s->next;
            finish_close(s);
            continue;
        }
        step(s);
        at = &s->next;
    }
}

void service_close_all(struct confman *c)
{
    while (c->services) {
        struct confman_service *s = c->services;
        c->services = s->next;
        finish_close(s);
    }
}

int64_t service_next_timeout_ms(const struct confman *c, int64_t ms)
{
    for (const struct confman_service *s = c->services; s; s = s->next)
        ms = s->wait_ms < ms ? s->wait_ms : ms;
    return ms;
}

/* ---- public API ---- */

#define HAS(o, member)                                                                             \
    ((o)->size >= offsetof(struct confman_service_options, member) + sizeof((o)->member))

struct open_args {
    struct work work;
    const struct confman_service_options *o;
    struct confman_service *service;
};

static bool options_valid(const struct confman_service_options *o)
{
    const char *texts[] = { o->service, o->ns, o->tag, o->zone };
    bool good = o->service && o->service[0] && o->way >= CONFMAN_LEAST && o->way <= CONFMAN_HASH &&
                o->calls_max >= 0 && (!o->cache_file || strlen(o->cache_file) <= 4000);
    for (size_t i = 0; i < sizeof(texts) / sizeof(texts[0]); i++)
        good = good && (!texts[i] ||
                        (strlen(texts[i]) <= SERVICE_NAME_MAX && utf8_valid(span_text(texts[i]))));
    return good;
}

static char *copy_of(const char *text, bool *ok)
{
    char *copy = text ? strdup(text) : NULL;
    *ok = *ok && (copy || !text);
    return copy;
}

static bool copy_options(struct confman_service *s, const struct confman_service_options *o)
{
    bool ok = true;
    s->service = copy_of(o->service, &ok);
    s->names_ns = o->ns && o->ns[0];
    s->ns = copy_of(s->names_ns ? o->ns : "default", &ok);
    s->tag = copy_of(o->tag && o->tag[0] ? o->tag : NULL, &ok);
    s->zone = copy_of(o->zone && o->zone[0] ? o->zone : NULL, &ok);
    s->cache_file = copy_of(o->cache_file, &ok);
    s->own_way = (enum balance_policy)o->way;
    s->own_calls_max = o->calls_max;
    s->mesh = HAS(o, mesh) && o->mesh;
    return ok;
}

static void do_open(void *context)
{
    struct open_args *p = context;
    struct confman_service *s = p->service;
    struct confman *c = p->work.c;
    if (!options_valid(p->o)) {
        error_set(p->work.error, CONFMAN_INVALID,
                  "a service name is required; names must be UTF-8 of at most 255 bytes");
        return;
    }
    if (!copy_options(s, p->o)) {
        error_set(p->work.error, CONFMAN_NO_MEMORY, "no memory");
        return;
    }
    s->client = c;
    arena_open_small(&s->identities, &s->alloc);
    service_set_mesh_policy(s, NULL);
    s->look_ms = INT64_MAX;
    for (int i = 0; i < STRIPES; i++) {
        s->stripes[i].random = loop_random() | 1;
        s->stripes[i].turn = (uint32_t)loop_random();
    }
    if (s->cache_file && service_load_cache(s, p->work.error)) {
        service_update_balancer(s);
        publish_list(s);
    }
    monitor_enter(c->monitor);
    s->next = c->serving;
    c->serving = s;
    if (!c->broken)
        loop_wake(c->loop);
    monitor_leave(c->monitor);
}

static void free_service(struct confman_service *s)
{
    char *texts[] = { s->service, s->ns, s->tag, s->zone, s->cache_file };
    service_remove_all_instances(s);
    service_free_balancer(s);
    service_mesh_policy_free(s->policy);
    if (s->client)
        arena_close(&s->identities);
    VEC_CLOSE(&s->seats, &s->alloc);
    map_close(&s->by_id);
    buf_close(&s->listed);
    for (size_t i = 0; i < sizeof(texts) / sizeof(texts[0]); i++)
        free(texts[i]);
    free(s);
}

enum confman_code confman_service_open(struct confman *c,
                                       const struct confman_service_options *options,
                                       struct confman_service **out, struct confman_error *error)
{
    return service_list_open(c, options, -1, out, error);
}

enum confman_code service_list_open(struct confman *c,
                                    const struct confman_service_options *options, int event,
                                    struct confman_service **out, struct confman_error *error)
{
    struct open_args p = { .o = options };
    if (!out || !options || !HAS(options, calls_max))
        return error_set(error, CONFMAN_MISUSE, "out or options is NULL");
    *out = NULL;
    p.service = aligned_alloc(BALANCE_CACHE_LINE, sizeof(*p.service));
    if (!p.service)
        return error_set(error, CONFMAN_NO_MEMORY, "no memory");
    memset(p.service, 0, sizeof(*p.service));
    alloc_heap(&p.service->alloc);
    map_open(&p.service->by_id, &p.service->alloc);
    buf_open(&p.service->listed, &p.service->alloc);
    p.service->event = event;
    enum confman_code code = work_run(&p.work, c, error, do_open);
    if (code == CONFMAN_OK || code == CONFMAN_FILE) {
        *out = p.service;
        return CONFMAN_OK;
    }
    /* After a failed CHECK the service's state is unknown, so its memory is leaked rather than
     * freed. */
    if (code != CONFMAN_BUG)
        free_service(p.service);
    return code;
}

static void do_close(void *context)
{
    struct confman_service *s = context;
    struct confman *c = s->client;
    monitor_enter(c->monitor);
    s->closing = true;
    if (!c->broken)
        loop_wake(c->loop);
    while (!s->closed && !c->broken)
        (void)client_wait(c, loop_clock_us() + 1000000);
    bool closed = s->closed;
    monitor_leave(c->monitor);
    /* If `closed` is not set, the background thread failed while it was still using the service.
     * Freeing it would be unsafe, so it is leaked. */
    if (closed)
        free_service(s);
}

void confman_service_close(struct confman_service *s)
{
    struct check_catch bug;
    if (s && s->client->process == monitor_process() && !client_inside(s->client))
        (void)check_caught(do_close, s, &bug);
}

enum confman_code confman_service_wait(struct confman_service *s, int64_t timeout_ms,
                                       struct confman_error *error)
{
    struct confman_error own;
    struct confman_error *e = error ? error : &own;
    if (!s)
        return error_set(e, CONFMAN_MISUSE, "the service is NULL");
    struct confman *c = s->client;
    int64_t until_us = loop_clock_us() + (timeout_ms > 0 ? timeout_ms : 0) * 1000;
    if (!client_enter(c, e))
        return e->code;
    bool in_time = true;
    monitor_enter(c->monitor);
    while ((!s->live || s->resolving) && !c->broken && !error_refuses(s->error.code) && in_time)
        in_time = client_wait(c, until_us);
    if (!s->live) {
        *e = s->error;
        if (e->code == CONFMAN_OK || e->code == CONFMAN_FILE)
            client_explain_timeout(c, e);
    }
    monitor_leave(c->monitor);
    return e->code;
}
