/* Parses the requests about a project's metrics, and writes their responses. */
#include "api/rest/access/metric.h"
#include "api/rest/change/change.h"
#include "api/rest/rest_int.h"
#include "base/format.h"
#include "core/project/project.h"

struct parser {
    struct rest_call *call;
    struct arena *arena;
    const char **detail;
};

static enum err parse_parameter(void *context, struct span name, struct span value)
{
    struct parser *p = context;
    if (!p->call->deletes || !span_is(name, "metric"))
        return http_refuse(p->detail, ERR_BAD_REQUEST,
                           arena_format(p->arena, "this request does not take %.*s=%.*s",
                                        SPAN_ARG(name), SPAN_ARG(value)));
    p->call->metric->metric.name = arena_copy(p->arena, value);
    return ERR_OK;
}

static enum err parse_body(const struct http_request *http, struct arena *arena,
                           struct metric_request *r, const char **detail)
{
    struct jdoc *body;
    if (!http_body_is_json(http))
        return http_refuse(detail, ERR_MEDIA_TYPE, NULL);
    enum err e = change_body(arena_copy(arena, http->body), arena, &body, detail);
    if (e != ERR_OK)
        return e;
    r->fields = body;
    r->metric.name = jdoc_get_text(body, "name");
    *detail = jdoc_is(body, JDOC_OBJECT) ? outcome_check_name(r->metric.name)
                                         : "a metric is an object with a name, a kind and a margin";
    return *detail ? ERR_BAD_REQUEST : ERR_OK;
}

static void write_field(const struct jdoc *field, struct buf *out)
{
    buf_u8(out, out->len ? ',' : '{');
    jdoc_write_text(field->name, out);
    buf_u8(out, ':');
    jdoc_write(field, out);
}

const char *metric_apply_fields(struct metric_request *r, struct span stored, struct arena *arena)
{
    struct jdoc *old, *merged;
    struct jdoc_fault fault;
    struct buf text;
    if (jdoc_read(stored, arena, &old, &fault) != ERR_OK || old->type != JDOC_OBJECT)
        return outcome_metric_parse(r->fields, arena, &r->metric);
    bool same_kind = !jdoc_get(r->fields, "kind") ||
                     span_equal(jdoc_get_text(r->fields, "kind"), jdoc_get_text(old, "kind"));
    if (!same_kind && !jdoc_get(r->fields, "margin"))
        return "a change of the kind needs a new margin";
    buf_open(&text, arena->alloc);
    for (uint32_t i = 0; i < r->fields->n; i++)
        write_field(&r->fields->items[i], &text);
    for (const struct jdoc *field = old->items; field < old->items + old->n; field++)
        if (!jdoc_member(r->fields, field->name) && (same_kind || !span_is(field->name, "limit")))
            write_field(field, &text);
    buf_u8(&text, '}');
    return jdoc_read(arena_take(arena, &text), arena, &merged, &fault) == ERR_OK
               ? outcome_metric_parse(merged, arena, &r->metric)
               : fault.why;
}

enum err rest_parse_metric_request(const struct http_request *http, struct arena *arena,
                                   struct rest_call *c, const char **detail)
{
    struct metric_request *r = c->metric = ARENA_NEW(arena, struct metric_request);
    struct parser p = { c, arena, detail };
    *detail = "a percent escape in the query is not valid";
    enum err e = http_query_each(http->query, arena, parse_parameter, &p);
    if (e == ERR_OK)
        e = rest_decode_path_param(c, arena, &r->project, detail);
    if (e != ERR_OK)
        return e;
    if (project_name_error(r->project))
        return http_refuse(detail, ERR_PROJECT_INVALID, project_name_error(r->project));
    if (c->deletes && outcome_check_name(r->metric.name))
        return http_refuse(detail, ERR_BAD_REQUEST,
                           arena_format(arena, "metric: %s", outcome_check_name(r->metric.name)));
    return http_method_in_list("POST", http->method) ? parse_body(http, arena, r, detail) : ERR_OK;
}

void metric_answer_list(struct project_metrics all, struct arena *arena, struct http_answer *out)
{
    struct jsonw *w = http_begin_json_response(arena);
    jsonw_put_array(w, "metrics");
    for (size_t i = 0; i < all.n; i++) {
        jsonw_object(w);
        outcome_metric_write_json(w, &all.items[i]);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
    http_finish_json_response(w, 200, arena, out);
}

void metric_answer_done(const struct rest_call *call, struct arena *arena, struct http_answer *out)
{
    struct jsonw *w = http_begin_json_response(arena);
    if (call->deletes)
        jsonw_put_bool(w, "deleted", true);
    else
        outcome_metric_write_json(w, &call->metric->metric);
    http_finish_json_response(w, 200, arena, out);
}
