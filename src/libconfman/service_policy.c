/* A service's mesh settings, which arrive with its instances: traffic policy, identity and allowed
 * callers. */
#include "libconfman/service_int.h"

static struct span string_field(const struct jdoc *message, const char *name, struct arena *arena)
{
    const struct jdoc *v = jdoc_get(message, name);
    return jdoc_is(v, JDOC_STRING) ? arena_copy(arena, v->text) : SPAN_NONE;
}

/* Parses the service's mesh settings. If this release cannot parse the traffic policy, the default
 * applies; if it cannot parse the allowed callers, they count as unknown. */
static struct service_mesh_policy *read_policy(struct confman_service *s,
                                               const struct jdoc *message)
{
    struct service_mesh_policy *p = mem_zero(&s->alloc, sizeof(*p));
    struct arena *arena = &p->memory;
    struct buf json;
    arena_open_small(arena, &s->alloc);
    if (!mesh_parse_service_name(span_text(s->service), span_text(s->ns), arena, &p->name) ||
        !jdoc_is(message, JDOC_OBJECT))
        message = NULL;
    buf_open(&json, &s->alloc);
    if (message)
        jdoc_write(message, &json);
    p->json = arena_take(arena, &json);
    p->domain = string_field(message, "domain", arena);
    struct span traffic = string_field(message, "traffic", arena),
                callers = string_field(message, "callers", arena);
    p->has_traffic =
        traffic.len && mesh_parse_traffic_config(&(struct mesh_config_parser){ .arena = arena },
                                                 traffic, p->name, &p->traffic);
    if (!p->has_traffic)
        mesh_build_default_traffic_config(p->name, arena, &p->traffic);
    p->has_callers = callers.len && p->domain.len &&
                     mesh_parse_allowed_callers(&(struct mesh_config_parser){ .arena = arena },
                                                callers, p->name.ns, false, &p->callers);
    return p;
}

void service_mesh_policy_free(struct service_mesh_policy *p)
{
    if (!p)
        return;
    struct alloc *alloc = p->memory.alloc;
    arena_close(&p->memory);
    mem_free(alloc, p, sizeof(*p));
}

/* Applies the service's mesh settings from the server. The application's own options take
 * precedence over them. */
void service_set_mesh_policy(struct confman_service *s, const struct jdoc *message)
{
    static const enum balance_policy ways[] = { [MESH_PICK_LEAST] = BALANCE_LEAST,
                                                [MESH_PICK_ROUND] = BALANCE_ROUND,
                                                /* If the mesh config asks for hash-based balancing,
                                                 * pick the least-loaded instance instead. Hashing
                                                 * works only if the application passes a hash with
                                                 * each call, so only the application can enable
                                                 * it. */
                                                [MESH_PICK_HASH] = BALANCE_LEAST };
    struct service_mesh_policy *old = s->policy, *p = read_policy(s, message);
    const struct mesh_traffic *t = &p->traffic;
    monitor_enter(s->client->monitor);
    s->policy = p;
    monitor_leave(s->client->monitor);
    s->way = s->own_way != BALANCE_LEAST ? s->own_way : ways[t->pick];
    s->calls_max = s->own_calls_max ? s->own_calls_max : (int32_t)t->requests;
    s->again_percent = (int32_t)t->budget_percent;
    s->eject_failures = t->eject_failures;
    s->tries_max = p->has_traffic ? t->retries : UINT32_MAX;
    if (s->mesh && p->domain.len && !(old && span_equal(old->domain, p->domain)))
        s->identity = (const char *)mesh_format_spiffe_id(p->domain, p->name, &s->identities).data;
    s->changed = s->changed || (old && !span_equal(old->json, p->json));
    service_mesh_policy_free(old);
}

struct call_authorization {
    struct confman_service *service;
    struct span peer, method, path;
    enum confman_code code;
};

static void authorize_call(void *context)
{
    struct call_authorization *q = context;
    struct mesh_name from;
    struct span domain;
    int rule;
    monitor_enter(q->service->client->monitor);
    const struct service_mesh_policy *p = q->service->policy;
    if (!p->has_callers)
        q->code = CONFMAN_UNAVAILABLE;
    else if (mesh_parse_spiffe_id(q->peer, &domain, &from) && span_equal(domain, p->domain) &&
             mesh_rules_allow_request(&p->callers.lists[MESH_ALLOW], from, q->method, q->path,
                                      &rule))
        q->code = CONFMAN_OK;
    else
        q->code = CONFMAN_DENIED;
    monitor_leave(q->service->client->monitor);
}

enum confman_code confman_may_call(struct confman_service *s, const char *peer, const char *method,
                                   const char *path)
{
    struct check_catch bug;
    if (!s || !peer || s->client->process != monitor_process())
        return CONFMAN_MISUSE;
    struct call_authorization q = { s, span_text(peer), span_text(method ? method : ""),
                                    span_text(path ? path : ""), CONFMAN_BUG };
    (void)check_caught(authorize_call, &q, &bug);
    return q.code;
}
