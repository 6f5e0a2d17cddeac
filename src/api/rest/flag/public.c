/* Parses the requests of a public key, and answers those of OFREP. */
#include "api/rest/flag/public.h"
#include "api/rest/flag/values.h"
#include "api/rest/rest_int.h"
#include "base/format.h"
#include "base/hash.h"
#include "core/flagset/part.h"

#define ONE_FLAG "/ofrep/v1/evaluate/flags/"

static const struct {
    const char *path, *methods;
    enum public_route route;
} routes[] = {
    { "/ofrep/v1/evaluate/flags", "POST", PUBLIC_ALL },
    { ONE_FLAG, "POST", PUBLIC_ONE },
    { "/ofrep/v1/events", "GET", PUBLIC_EVENTS },
    { "/api/frontend", "GET, POST", PUBLIC_TOGGLES },
    { "/api/frontend/", "GET, POST", PUBLIC_TOGGLES },
    { "/api/frontend/client/metrics", "POST", PUBLIC_REPORT },
    { "/api/frontend/client/register", "POST", PUBLIC_REPORT },
};
enum { ROUTES = sizeof(routes) / sizeof(routes[0]) };

/* A browser's EventSource cannot send headers, so the stream has the key in its URL. */
static struct span find_token(const struct public_request *r, struct arena *arena)
{
    const size_t scheme = sizeof("bearer ") - 1;
    struct span token;
    bool found;
    if (http_header_find(r->http, "authorization", &token))
        return token.len > scheme && http_is_word(span_of(token.data, scheme), "bearer ")
                   ? http_trim(span_from(token, scheme))
                   : token;
    if (http_header_find(r->http, "x-api-key", &token))
        return token;
    bool in_url = r->route == PUBLIC_EVENTS &&
                  http_query(r->http->query, "access", arena, &token, &found) == ERR_OK && found;
    return in_url ? token : SPAN_NONE;
}

bool public_match(const struct http_request *http, struct arena *arena, struct public_request *out)
{
    if (!http_is_ofrep_path(http->path) && !span_starts(http->path, SPAN("/api/")))
        return false;
    *out = (struct public_request){ .http = http };
    if (span_starts(http->path, SPAN(ONE_FLAG))) {
        out->route = PUBLIC_ONE;
        out->flag = span_from(http->path, sizeof(ONE_FLAG) - 1);
    }
    for (size_t i = 0; i < ROUTES && !out->route; i++)
        if (span_is(http->path, routes[i].path))
            out->route = routes[i].route;
    out->token = find_token(out, arena);
    return out->route != PUBLIC_NO_ROUTE;
}

static struct span named_environment(const struct public_request *r, struct arena *arena)
{
    struct span name, selected = r->environment;
    enum flagset_hash unused;
    bool found;
    if ((http_query(r->http->query, "environment", arena, &name, &found) == ERR_OK && found) ||
        http_header_find(r->http, "x-confman-environment", &name))
        return name;
    if (http_header_find(r->http, "flagd-selector", &name))
        (void)flagset_parse_selector(name, &selected, &unused);
    return selected;
}

enum err public_check(const struct public_request *r, struct arena *arena, const char **detail)
{
    for (size_t i = 0; i < ROUTES; i++)
        if (routes[i].route == r->route && !http_method_in_list(routes[i].methods, r->http->method))
            return http_refuse(detail, ERR_METHOD_NOT_ALLOWED, routes[i].methods);
    /* For Unleash, `environment` is an attribute of the context. */
    if (r->route < PUBLIC_TOGGLES && !span_equal(named_environment(r, arena), r->environment))
        return http_refuse(detail, ERR_PERMISSION_DENIED,
                           "a public key selects its environment; do not name another one");
    return ERR_OK;
}

/* ---- responses ---- */

static void refuse(const struct public_request *r, int status, const char *code, const char *detail,
                   struct arena *arena, struct http_answer *out)
{
    struct jsonw *w = http_begin_json_response(arena);
    jsonw_put_text_if_set(w, "key", r->flag);
    jsonw_put_string(w, "errorCode", code);
    jsonw_put_string(w, "errorDetails", detail);
    http_finish_json_response(w, status, arena, out);
}

/* Returns false if it has built a refusal. */
static bool read_context(struct public_request *r, struct arena *arena, struct http_answer *out)
{
    struct fval *body = ARENA_NEW(arena, struct fval), *values = ARENA_NEW(arena, struct fval);
    char *why = arena_alloc(arena, FLAG_WHY_MAX);
    body->type = values->type = FVAL_OBJECT;
    r->context.values = values;
    if (r->http->body.len + r->http->query.len > PUBLIC_CONTEXT_BYTES_MAX) {
        refuse(r, 400, "INVALID_CONTEXT", "a context has at most 16 KiB; send fewer fields", arena,
               out);
        return false;
    }
    if (r->http->body.len && fval_read(r->http->body, arena, body, why) != ERR_OK) {
        refuse(r, 400, "PARSE_ERROR", "the body is not JSON, or is nested too deeply", arena, out);
        return false;
    }
    const struct fval *context = fval_find(body, SPAN("context"));
    if (context && context->type != FVAL_NULL)
        *values = *context;
    if (body->type == FVAL_OBJECT && values->type == FVAL_OBJECT &&
        (r->route != PUBLIC_TOGGLES || unleash_read_context(r, values, arena, values)))
        return true;
    refuse(r, 400, "INVALID_CONTEXT", "the context must be an object, with text in UTF-8", arena,
           out);
    return false;
}

/* Returns false if the evaluation has failed. */
static bool write_result(struct public_request *r, struct span name, struct jsonw *w)
{
    struct flag_result result = { .reason = FLAG_FAILED, .error = FLAG_GENERAL };
    (void)flagset_evaluate_named(r->set, name, &r->context, &result);
    flag_result_adapt_to_ofrep(&result);
    result.metadata = SPAN_NONE;
    result.detail = result.error == FLAG_NO_TARGETING_KEY
                        ? "the context needs a targetingKey"
                        : "the flag cannot be evaluated; confman flag explain shows why";
    flag_result_write_json_fields(w, name, &result);
    return result.reason != FLAG_FAILED;
}

static void respond_one(struct public_request *r, struct arena *arena, struct http_answer *out)
{
    if (!flagset_public_has(r->flags, r->flag)) {
        refuse(r, 404, "FLAG_NOT_FOUND", "there is no public flag of this name", arena, out);
        return;
    }
    struct jsonw *w = http_begin_json_response(arena);
    bool evaluated = write_result(r, r->flag, w);
    http_finish_json_response(w, evaluated ? 200 : 400, arena, out);
}

static void write_stream(const struct public_request *r, struct arena *arena, struct jsonw *w)
{
    jsonw_put_array(w, "eventStreams");
    jsonw_object(w);
    jsonw_put_string(w, "type", "sse");
    jsonw_put_object(w, "endpoint");
    jsonw_put_text(w, "requestUri", ARENA_JOIN(arena, SPAN("/ofrep/v1/events?access="), r->token));
    jsonw_object_end(w);
    jsonw_object_end(w);
    jsonw_array_end(w);
}

/* A proxy that compresses the response makes its tag weak, so the tag is searched for. */
static void add_tag(const struct public_request *r, struct arena *arena, struct http_answer *out)
{
    struct span known,
        tag = arena_format_span(arena, "\"%016llx\"", (unsigned long long)hash_bytes(out->body, 0));
    if (http_header_find(r->http, "if-none-match", &known) && span_contains(known, tag))
        *out = (struct http_answer){ .status = 304 };
    http_answer_add_header(out, "etag", tag);
}

static void respond_all(struct public_request *r, struct arena *arena, struct http_answer *out)
{
    struct jsonw *w = http_begin_json_response(arena);
    size_t compiled_max = flagset_uncached_compiled_bytes(r->set) + FLAGSET_UNCACHED_BYTES_MAX;
    bool fits = true;
    jsonw_put_array(w, r->route == PUBLIC_ALL ? "flags" : "toggles");
    for (size_t i = 0; fits && i < r->flags->n; i++) {
        if (r->route == PUBLIC_ALL) {
            jsonw_object(w);
            (void)write_result(r, r->flags->names[i], w);
            jsonw_object_end(w);
        } else {
            unleash_write_toggle(r, r->flags->names[i], arena, w);
        }
        fits = w->out->len <= PUBLIC_RESPONSE_BYTES_MAX &&
               flagset_uncached_compiled_bytes(r->set) <= compiled_max;
    }
    jsonw_array_end(w);
    if (r->route == PUBLIC_ALL)
        write_stream(r, arena, w);
    http_finish_json_response(w, 200, arena, out);
    if (fits)
        add_tag(r, arena, out);
    else
        http_build_ofrep_error(ERR_ANSWER_TOO_LARGE,
                               "the public flags are too many or too large; make fewer public",
                               arena, out);
}

void public_respond(struct public_request *r, struct arena *arena, struct http_answer *out)
{
    struct span name;
    if (r->flag.len && http_decode(r->flag, false, arena, &name) == ERR_OK)
        r->flag = name;
    /* Evaluations are counted when the server makes them. Visitors' own counts prove nothing. */
    if (r->route == PUBLIC_REPORT)
        *out = (struct http_answer){ .status = 200 };
    else if (read_context(r, arena, out))
        (r->route == PUBLIC_ONE ? respond_one : respond_all)(r, arena, out);
}
