/* Parses reports of evaluation counts. */
#include "api/rest/flag/usage.h"
#include "api/rest/rest_int.h"

struct report_query {
    struct flag_report *report;
    const char **detail;
};

static enum err take_parameter(void *context, struct span name, struct span value)
{
    struct report_query *q = context;
    if (!span_is(name, "environment"))
        return http_refuse(q->detail, ERR_BAD_REQUEST,
                           "unknown query parameter; the only one is environment");
    q->report->environment = value;
    return ERR_OK;
}

static enum err read_counts(struct span text, struct arena *arena, struct flag_report *report,
                            const char **detail)
{
    struct jdoc *body;
    struct jdoc_fault fault = { .why = NULL };
    int64_t count;
    enum err e = jdoc_read(arena_copy(arena, text), arena, &body, &fault);
    if (e != ERR_OK)
        return http_refuse(detail, e, fault.why);
    report->counts = jdoc_get_typed(body, "counts", JDOC_OBJECT);
    if (!report->counts || body->n != 1)
        return http_refuse(detail, ERR_BAD_REQUEST,
                           "the body must look like {\"counts\": {\"new-checkout\": 17}}");
    if (report->counts->n > FLAG_REPORT_NAMES_MAX)
        return http_refuse(detail, ERR_BODY_TOO_LARGE,
                           "a report has at most 20,000 flags; send several reports");
    for (uint32_t i = 0; i < report->counts->n; i++)
        if (!jdoc_to_uint(&report->counts->items[i], &count))
            return http_refuse(detail, ERR_BAD_REQUEST,
                               "each count must be a whole number, and not negative");
    return ERR_OK;
}

enum err rest_parse_flag_usage_request(const struct http_request *http, struct arena *arena,
                                       struct rest_call *c, const char **detail)
{
    struct report_query q = { ARENA_NEW(arena, struct flag_report), detail };
    struct span header;
    c->flag_report = q.report;
    q.report->environment = http_header_find(http, "x-confman-environment", &header)
                                ? arena_copy(arena, header)
                                : SPAN("default");
    *detail = "a percent escape in the query is not valid";
    enum err e = http_query_each(http->query, arena, take_parameter, &q);
    if (e == ERR_OK && !flag_is_environment_name(q.report->environment))
        e = http_refuse(detail, ERR_BAD_REQUEST, FLAG_ENVIRONMENT_RULE);
    return e == ERR_OK ? read_counts(http->body, arena, q.report, detail) : e;
}

void rest_respond_flag_report(size_t counted, struct arena *arena, struct http_answer *out)
{
    struct jsonw *w = http_begin_json_response(arena);
    jsonw_put_number(w, "counted", (int64_t)counted);
    http_finish_json_response(w, 200, arena, out);
}
