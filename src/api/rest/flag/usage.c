/* Parses reports of evaluation counts, and decides which flags of a list are unused. */
#include "api/rest/flag/usage.h"
#include "api/rest/rest_int.h"
#include "base/format.h"
#include "base/time.h"

struct report_query {
    struct span *environment;
    const char **detail;
};

static enum err take_parameter(void *context, struct span name, struct span value)
{
    struct report_query *q = context;
    if (!span_is(name, "environment"))
        return http_refuse(q->detail, ERR_BAD_REQUEST,
                           "unknown query parameter; the only one is environment");
    *q->environment = value;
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

enum err flag_read_report_environment(const struct http_request *http, struct arena *arena,
                                      struct span *out, const char **detail)
{
    struct report_query q = { out, detail };
    struct span header;
    *out = http_header_find(http, "x-confman-environment", &header) ? arena_copy(arena, header)
                                                                    : SPAN("default");
    *detail = "a percent escape in the query is not valid";
    enum err e = http_query_each(http->query, arena, take_parameter, &q);
    if (e == ERR_OK && !flag_is_environment_name(*out))
        e = http_refuse(detail, ERR_BAD_REQUEST, FLAG_ENVIRONMENT_RULE);
    return e;
}

enum err rest_parse_flag_usage_request(const struct http_request *http, struct arena *arena,
                                       struct rest_call *c, const char **detail)
{
    c->flag_report = ARENA_NEW(arena, struct flag_report);
    enum err e = flag_read_report_environment(http, arena, &c->flag_report->environment, detail);
    return e == ERR_OK ? read_counts(http->body, arena, c->flag_report, detail) : e;
}

void rest_respond_flag_report(size_t counted, struct arena *arena, struct http_answer *out)
{
    struct jsonw *w = http_begin_json_response(arena);
    jsonw_put_number(w, "counted", (int64_t)counted);
    http_finish_json_response(w, 200, arena, out);
}

/* ---- lists ---- */

/* Returns NULL for a flag that was created while the members were being asked. */
static const struct usage_tally *tally_of(const struct flag_usage *u, struct span name)
{
    size_t low = 0, high = u->n;
    while (low < high) {
        size_t middle = (low + high) / 2;
        if (span_compare(u->names[middle], name) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low < u->n && span_equal(u->names[low], name) ? &u->tallies[low] : NULL;
}

/* The rule for unused flags. Returns the time since which the flag has certainly been neither
 * evaluated nor changed, or 0 if there is no such time. */
static int64_t unused_since_ms(const struct flag_usage *u, const struct usage_tally *t,
                               const struct kv_version *v)
{
    if (!t || u->incomplete || t->unknown_until_ms > u->now_ms)
        return 0;
    const int64_t times[] = { t->last_ms, t->unknown_until_ms, kv_updated_ms(v) };
    int64_t latest_ms = u->complete_since_ms;
    for (size_t i = 0; i < sizeof(times) / sizeof(*times); i++)
        latest_ms = times[i] > latest_ms ? times[i] : latest_ms;
    return latest_ms;
}

bool flag_usage_passes_filter(struct flag_usage *u, struct span name, const struct kv_version *v)
{
    if (!u->unused_for_ms)
        return true;
    const struct usage_tally *t = tally_of(u, name);
    int64_t since_ms = unused_since_ms(u, t, v);
    u->n_uncounted += t && !since_ms;
    return since_ms && u->now_ms - since_ms >= u->unused_for_ms;
}

void flag_usage_write(const struct flag_usage *u, const struct kv *kv, struct span name,
                      const struct kv_version *v, struct jsonw *w)
{
    const struct usage_tally *t = tally_of(u, name);
    int64_t since_ms;
    struct span author;
    if (!t)
        return;
    if (!kv_get_creation_time_and_author(kv, v, &since_ms, &author) || since_ms < u->since_ms)
        since_ms = u->since_ms;
    jsonw_put_object(w, "usage");
    jsonw_put_time(w, "since", t->last_ms && t->last_ms < since_ms ? t->last_ms : since_ms);
    if (t->last_ms) {
        jsonw_put_time(w, "last", t->last_ms);
        jsonw_put_array(w, "hours");
        for (size_t i = 0; i < USAGE_HOURS; i++)
            jsonw_number(w, usage_tally_hour(t, i, u->now_ms));
        jsonw_array_end(w);
    }
    if (unused_since_ms(u, t, v))
        jsonw_put_time(w, "unused_since", unused_since_ms(u, t, v));
    jsonw_object_end(w);
}

const char *flag_usage_warning(const struct flag_usage *u, struct arena *arena)
{
    char since[RFC3339_BYTES];
    if (u->incomplete)
        return arena_format(arena, "evaluations may be missing, because %s", u->incomplete);
    rfc3339_format(u->complete_since_ms, since);
    if (u->unused_for_ms && u->now_ms - u->complete_since_ms < u->unused_for_ms)
        return arena_format(arena,
                            "evaluations are known only since %.*s, so no flag is known to be "
                            "unused for that long",
                            RFC3339_BYTES, since);
    return u->n_uncounted ? "some flags are left out, because clients that report no counts "
                            "evaluate them, such as flagd's providers"
                          : NULL;
}
