/* Parses the requests about a project's locks, and encodes their responses. */
#include "api/rest/service/lock.h"
#include "api/rest/rest_int.h"
#include "base/format.h"
#include "core/lease/lease.h"
#include "core/project/project.h"
#include "wire/jdoc/jdoc.h"

/* ---- requests ---- */

struct parser {
    struct lock_request *request;
    struct arena *arena;
    const char **detail;
};

static enum err parse_parameter(void *context, struct span name, struct span value)
{
    struct parser *p = context;
    struct lock_request *r = p->request;
    if (span_is(name, "project")) {
        r->lock.project = arena_copy(p->arena, value);
        *p->detail = project_name_error(value);
        return *p->detail ? ERR_BAD_REQUEST : ERR_OK;
    }
    if (span_is(name, "environment")) {
        r->lock.environment = arena_copy(p->arena, value);
        *p->detail = "environment must be the name of one of the project's environments";
        return lock_word_is_valid(value, 1, LOCK_NAME_MAX) ? ERR_OK : ERR_BAD_REQUEST;
    }
    if (span_is(name, "token") && (r->verb == LOCK_GET || r->verb == LOCK_DELETE)) {
        *p->detail = "token must be a holder's token, or 0 for nobody";
        return query_parse_int(value, 0, INT64_MAX, &r->token);
    }
    if (span_is(name, "wait_ms") && r->verb == LOCK_GET) {
        *p->detail = "wait_ms must be from 0 to 60000";
        return query_parse_int(value, 0, LOCK_WAIT_MAX_MS, &r->wait_ms);
    }
    if (span_is(name, "last_run") && r->verb == LOCK_DELETE) {
        *p->detail = "last_run must be true or false";
        return query_parse_bool(value, &r->of_last_run);
    }
    return http_refuse(p->detail, ERR_BAD_REQUEST,
                       arena_format(p->arena, "this request does not take %.*s=%.*s",
                                    SPAN_ARG(name), SPAN_ARG(value)));
}

static bool get_number(const struct jdoc *v, int64_t low, int64_t high, int64_t *out)
{
    return jdoc_to_uint(v, out) && *out >= low && *out <= high;
}

/* Returns what is wrong with a field that only LOCK_ACQUIRE has, or NULL. */
static const char *parse_acquire_field(const struct jdoc *v, struct lock_request *r)
{
    if (span_is(v->name, "ttl_ms"))
        return get_number(v, LEASE_TTL_MIN_S * 1000, LOCK_TTL_MAX_S * 1000, &r->ttl_ms) &&
                       r->ttl_ms % 1000 == 0
                   ? NULL
                   : "a lock's TTL (ttl_ms) must be whole seconds, from 2 seconds to 1 day";
    if (span_is(v->name, "once_per_ms"))
        return get_number(v, 1000, LOCK_PERIOD_MAX_S * INT64_C(1000), &r->period_ms)
                   ? NULL
                   : "the period (once_per_ms) must be from 1 second to 366 days";
    if (!span_is(v->name, "value"))
        return "the fields are id, ttl_ms, wait_ms, value and once_per_ms";
    r->value = v->text;
    return v->type == JDOC_STRING && v->text.len <= LOCK_VALUE_MAX
               ? NULL
               : "value must be text of at most 1024 bytes";
}

static const char *parse_field(const struct jdoc *v, struct lock_request *r)
{
    if (span_is(v->name, "id"))
        return NULL;
    if (r->verb == LOCK_RELEASE)
        return "the only field is id";
    if (span_is(v->name, "wait_ms"))
        return get_number(v, 0, LOCK_WAIT_MAX_MS, &r->wait_ms) ? NULL
                                                               : "wait_ms must be from 0 to 60000";
    return r->verb == LOCK_RENEW ? "the fields are id and wait_ms" : parse_acquire_field(v, r);
}

static enum err parse_body(const struct http_request *http, const struct parser *p)
{
    struct jdoc *body;
    struct jdoc_fault fault;
    if (!http_body_is_json(http))
        return http_refuse(p->detail, ERR_MEDIA_TYPE, NULL);
    enum err e = jdoc_read(arena_copy(p->arena, http->body), p->arena, &body, &fault);
    if (e != ERR_OK || body->type != JDOC_OBJECT)
        return http_refuse(p->detail, e ? e : ERR_BAD_REQUEST, "the body must be a JSON object");
    for (const struct jdoc *v = body->items; v < body->items + body->n; v++) {
        const char *why = parse_field(v, p->request);
        if (why)
            return http_refuse(p->detail, ERR_BAD_REQUEST,
                               arena_format(p->arena, "%.*s: %s", SPAN_ARG(v->name), why));
    }
    p->request->id = jdoc_get_text(body, "id");
    *p->detail = "id must be 16 to 64 letters and digits; choose a random one for each turn";
    return lock_word_is_valid(p->request->id, LOCK_ID_MIN, LOCK_ID_MAX) ? ERR_OK : ERR_BAD_REQUEST;
}

static enum lock_verb find_verb(const struct rest_call *c)
{
    if (c->route == ROUTE_LOCK)
        return c->deletes ? LOCK_DELETE : LOCK_GET;
    return c->route == ROUTE_LOCK_ACQUIRE   ? LOCK_ACQUIRE
           : c->route == ROUTE_LOCK_RENEW   ? LOCK_RENEW
           : c->route == ROUTE_LOCK_RELEASE ? LOCK_RELEASE
                                            : LOCK_LIST;
}

enum err rest_parse_lock_request(const struct http_request *http, struct arena *arena,
                                 struct rest_call *c, const char **detail)
{
    struct lock_request *r = c->lock = ARENA_NEW(arena, struct lock_request);
    struct parser p = { r, arena, detail };
    *r = (struct lock_request){ .verb = find_verb(c), .ttl_ms = LOCK_TTL_DEFAULT_MS, .token = -1 };
    *detail = "a percent escape in the query is not valid";
    enum err e = http_query_each(http->query, arena, parse_parameter, &p);
    if (e != ERR_OK || r->verb == LOCK_LIST)
        return e;
    if (r->wait_ms && r->token < 0)
        return http_refuse(detail, ERR_BAD_REQUEST, "wait_ms needs the token that you last saw");
    if (r->of_last_run && r->token >= 0)
        return http_refuse(detail, ERR_BAD_REQUEST, "give either token or last_run");
    e = rest_decode_path_param(c, arena, &r->lock.name, detail);
    if (e == ERR_OK && !lock_word_is_valid(r->lock.name, 1, LOCK_NAME_MAX))
        return http_refuse(detail, ERR_BAD_REQUEST,
                           "the name of a project's lock has 1 to 128 letters, digits, dots, "
                           "hyphens and underscores");
    return e != ERR_OK || c->route == ROUTE_LOCK ? e : parse_body(http, &p);
}

/* Only a write that is one command in the log can be fenced. Without a quorum, the registry's
 * writes are not. */
static bool can_be_fenced(const struct rest_call *c)
{
    if (c->route == ROUTE_TXN)
        return c->change && !c->change->services;
    return (c->route == ROUTE_CONFIG || c->route == ROUTE_FLAG) && (c->writes || c->deletes);
}

enum err lock_parse_fence_header(const struct http_request *http, struct arena *arena,
                                 struct rest_call *call, const char **detail)
{
    struct span value;
    if (!http_header_find(http, "x-confman-fence", &value))
        return ERR_OK;
    if (!can_be_fenced(call))
        return http_refuse(detail, ERR_BAD_REQUEST,
                           "a fence applies only to a write of a config or a flag, and to a "
                           "transaction of those");
    call->fence = ARENA_NEW(arena, struct lock_fence);
    if (!lock_fence_parse(arena_copy(arena, value), call->fence))
        return http_refuse(detail, ERR_BAD_REQUEST,
                           "the fence must be the one that came with the lock, such as "
                           "shop/prod/nightly:412");
    return ERR_OK;
}

/* ---- responses ---- */

static void write_holder(struct jsonw *w, const struct kv *kv, struct lock_name lock,
                         const struct kv_version *holder, struct arena *arena)
{
    if (!holder) {
        jsonw_put_raw(w, "holder", SPAN("null"));
        return;
    }
    jsonw_put_object(w, "holder");
    struct lock_fence fence = { lock, kv_create_revision(holder) };
    jsonw_put_number(w, "token", fence.token);
    jsonw_put_text(w, "fence", lock_fence_format(fence, arena));
    jsonw_put_text(w, "value", kv_value(holder));
    jsonw_put_text(w, "user", kv_author(kv, holder));
    jsonw_put_time(w, "queued_at", kv_updated_ms(holder));
    jsonw_object_end(w);
}

void lock_answer_outcome(const struct kv *kv, const struct lock_outcome *outcome,
                         struct arena *arena, struct http_answer *out)
{
    struct jsonw *w = http_begin_json_response(arena);
    jsonw_put_bool(w, "held", outcome->fence.token != 0);
    jsonw_put_number_if_set(w, "token", outcome->fence.token);
    if (outcome->fence.token)
        jsonw_put_text(w, "fence", lock_fence_format(outcome->fence, arena));
    jsonw_put_number_if_set(w, "ttl_ms", outcome->ttl_ms);
    if (outcome->holder)
        write_holder(w, kv, outcome->fence.lock, outcome->holder, arena);
    jsonw_put_bool_if_set(w, "skipped", outcome->skipped);
    http_finish_json_response(w, 200, arena, out);
}

static void write_lock(struct jsonw *w, const struct kv *kv, struct lock_name lock,
                       struct arena *arena)
{
    struct span queue = lock_queue(lock, arena);
    struct kv_range all;
    lock_queue_range(queue, arena, &all);
    int64_t contenders = kv_count(kv, all.key, all.range_end);
    const struct kv_version *run = kv_get(kv, ARENA_JOIN(arena, queue, SPAN("/")), 0);
    jsonw_put_text(w, "name", lock.name);
    jsonw_put_text(w, "project", lock.project);
    jsonw_put_text(w, "environment", own_environment_shorten(kv, lock.project, lock.environment));
    write_holder(w, kv, lock, lock_find_key(kv, queue, 0, arena), arena);
    jsonw_put_number(w, "waiting", contenders ? contenders - 1 : 0);
    if (run)
        jsonw_put_time(w, "last_run_at", kv_updated_ms(run));
}

void lock_answer_one(const struct kv *kv, struct lock_name lock, struct arena *arena,
                     struct http_answer *out)
{
    struct jsonw *w = http_begin_json_response(arena);
    write_lock(w, kv, lock, arena);
    http_finish_json_response(w, 200, arena, out);
}

void lock_answer_list(const struct kv *kv, const struct lock_name *locks, size_t n,
                      struct arena *arena, struct http_answer *out)
{
    struct jsonw *w = http_begin_json_response(arena);
    jsonw_put_array(w, "locks");
    for (size_t i = 0; i < n; i++) {
        jsonw_object(w);
        write_lock(w, kv, locks[i], arena);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
    http_finish_json_response(w, 200, arena, out);
}
