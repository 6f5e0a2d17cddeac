/* A service's cache file. It holds the last known good instances, in the format of a server
 * message. */
#include <stdio.h>
#include "libconfman/service_int.h"

static void write_body(const struct confman_service *s, struct buf *b)
{
    buf_text(b, "{\"service\":");
    jdoc_write_text(span_text(s->service), b);
    buf_text(b, ",\"ns\":");
    jdoc_write_text(span_text(s->ns), b);
    if (s->policy->json.len)
        buf_format(b, ",\"mesh\":%.*s", SPAN_ARG(s->policy->json));
    buf_text(b, ",\"full\":true,\"down\":[],\"changed\":[],\"up\":[");
    for (size_t i = 0; i < s->seats.n; i++) {
        buf_text(b, i ? ",\n" : "\n");
        buf_span(b, s->seats.items[i]->json);
    }
    buf_text(b, "]}\n");
}

void service_save_cache(struct confman_service *s)
{
    char why[CONFMAN_TEXT_MAX];
    struct buf body, b;
    s->save_ms = 0;
    buf_open(&body, &s->alloc);
    buf_open(&b, &s->alloc);
    write_body(s, &body);
    cache_seal(buf_all(&body), &b);
    if (!kept_write(s->cache_file, buf_all(&b), why)) {
        monitor_enter(s->client->monitor);
        error_set(&s->error, CONFMAN_FILE, "the service's file: %.200s", why);
        monitor_leave(s->client->monitor);
    }
    buf_close(&body);
    buf_close(&b);
}

static bool is_same_service(const struct confman_service *s, const struct jdoc *v)
{
    const struct jdoc *service = jdoc_get(v, "service");
    const struct jdoc *ns = service ? jdoc_member(v, SPAN("ns")) : NULL;
    return jdoc_is(service, JDOC_STRING) && span_is(service->text, s->service) &&
           jdoc_is(ns, JDOC_STRING) && span_is(ns->text, s->ns);
}

bool service_load_cache(struct confman_service *s, struct confman_error *error)
{
    struct arena arena;
    struct span text, body;
    struct jdoc *v = NULL;
    struct jdoc_fault problem;
    char why[CONFMAN_TEXT_MAX];
    arena_open(&arena, &s->alloc);
    bool ok = kept_read(s->cache_file, &arena, &text, why);
    if (ok && text.data) {
        ok = cache_body(text, &body, why);
        if (ok && (jdoc_read(body, &arena, &v, &problem) != ERR_OK || !is_same_service(s, v) ||
                   !service_apply_instance_list_update(s, v, &arena))) {
            snprintf(why, sizeof(why), "it belongs to another service");
            ok = false;
        }
    }
    if (!ok)
        error_set(error, CONFMAN_FILE, "%.120s: %.120s", s->cache_file, why);
    arena_close(&arena);
    return ok;
}
