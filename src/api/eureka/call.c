/* Parses an HTTP request into a struct eureka_call: its path, query and response format. */
#include "api/eureka/eureka_int.h"
#include "api/http/dry_run.h"
#include "base/check.h"
#include "base/text.h"

enum { SEGMENTS_MAX = 4 };

static const struct {
    const char *methods, *path;
    enum eureka_metering metering;
} routes[EUREKA_OPS] = {
#define EUREKA(NAME, methods, path, metering) { methods, path, EUREKA_##metering },
#include "api/eureka/route.def"
#undef EUREKA
};

enum eureka_metering eureka_metering_of(enum eureka_op op)
{
    return routes[op].metering;
}

/* ---- paths ---- */

bool eureka_handles_path(struct span path)
{
    struct span front = SPAN("/eureka");
    return span_starts(path, front) && (path.len == front.len || path.data[front.len] == '/');
}

/* Returns the next path segment. Extra slashes are skipped, because clients join URLs
 * carelessly. */
static struct span next_segment(struct span *path)
{
    while (path->len && path->data[0] == '/')
        *path = span_from(*path, 1);
    size_t n = 0;
    while (n < path->len && path->data[n] != '/')
        n++;
    struct span s = span_of(path->data, n);
    *path = span_from(*path, n);
    return s;
}

/* Splits the path into segments and drops the API version, which Netflix's server has in its paths
 * and Spring's does not. */
static size_t split(struct span path, struct span out[SEGMENTS_MAX + 1])
{
    size_t n = 0;
    path = span_from(path, sizeof("/eureka") - 1);
    for (struct span s; n <= SEGMENTS_MAX && (s = next_segment(&path)).len;)
        if (n || !(span_is(s, "v2") || span_is(s, "v1")))
            out[n++] = s;
    return n;
}

static bool route_matches(const char *pattern, const struct span *segments, size_t n)
{
    struct span rest = span_text(pattern), part;
    size_t i = 0;
    while ((part = next_segment(&rest)).len) {
        if (i == n || !(span_is(part, "{}") || span_equal(part, segments[i])))
            return false;
        i++;
    }
    return i == n;
}

/* Returns the matching route. If there is none, returns EUREKA_OPS, and *allow lists any methods
 * that the path does support. */
static enum eureka_op route_of(struct span method, const struct span *segments, size_t n,
                               struct buf *allow)
{
    for (int op = 0; op < EUREKA_OPS; op++) {
        if (!route_matches(routes[op].path, segments, n))
            continue;
        if (http_method_in_list(routes[op].methods, method))
            return (enum eureka_op)op;
        buf_format(allow, "%s%s", allow->len ? " " : "", routes[op].methods);
    }
    return EUREKA_OPS;
}

/* Converts "GET HEAD POST" to the comma-separated form of the Allow header. */
static const char *format_allow(struct buf *methods, struct arena *arena)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    for (size_t i = 0; i < methods->len; i++)
        if (methods->data[i] == ' ')
            buf_text(&b, ", ");
        else
            buf_u8(&b, methods->data[i]);
    return arena_take_text(arena, &b);
}

static enum err read_path(const struct http_request *http, struct arena *arena,
                          struct eureka_call *c, const char **detail)
{
    struct span segments[SEGMENTS_MAX + 1];
    struct buf allow;
    size_t n = split(http->path, segments);
    buf_open(&allow, arena->alloc);
    c->op = n <= SEGMENTS_MAX ? route_of(http->method, segments, n, &allow) : EUREKA_OPS;
    bool method = allow.len > 0;
    *detail = method ? format_allow(&allow, arena)
                     : "Eureka's API has no such path here: see apps, instances, vips and svips";
    buf_close(&allow);
    if (c->op == EUREKA_OPS)
        return method ? ERR_METHOD_NOT_ALLOWED : ERR_NOT_FOUND;
    *detail = "a percent escape in the path is not valid";
    bool app = n > 1 && c->op != EUREKA_DELTA && span_is(segments[0], "apps");
    enum err e = ERR_OK;
    if (app)
        e = http_decode(segments[1], false, arena, &c->app);
    if (e == ERR_OK && c->op != EUREKA_DELTA && n > 1 + (size_t)app)
        e = http_decode(segments[1 + app], false, arena, &c->id);
    return e;
}

/* ---- the query ---- */

static bool read_number(struct span s, int64_t *out)
{
    *out = 0;
    for (size_t i = 0; i < s.len; i++) {
        if (s.data[i] < '0' || s.data[i] > '9' || *out > INT64_MAX / 10 - 1)
            return false;
        *out = *out * 10 + (s.data[i] - '0');
    }
    return s.len > 0;
}

static const char BAD_ESCAPE[] = "a percent escape in the query is not valid";

struct query {
    struct arena *arena;
    struct eureka_call *call;
    const char **detail;
    struct catalog_pair *pairs; /* for EUREKA_METADATA */
    bool has_status;
};

static enum err read_parameter(void *context, struct span name, struct span value)
{
    struct query *q = context;
    struct eureka_call *c = q->call;
    if (c->op == EUREKA_METADATA) {
        *q->detail = "too many metadata pairs";
        if (c->n_pairs == EUREKA_META_MAX)
            return ERR_BAD_REQUEST;
        *q->detail = "a metadata name must have at most 999 bytes";
        if (name.len > EUREKA_META_NAME_MAX)
            return ERR_BAD_REQUEST;
        *q->detail = "metadata names and values must be valid UTF-8";
        if (!utf8_valid(name) || !utf8_valid(value))
            return ERR_BAD_REQUEST;
        *q->detail = BAD_ESCAPE; /* restore the default error message */
        q->pairs[c->n_pairs++] = (struct catalog_pair){ name, value };
    } else if (span_is(name, "ns") && value.len) {
        *q->detail =
            "Eureka's API serves only the namespace default; remove ns, or use the REST API";
        c->ns = value;
        return span_is(value, CATALOG_NS) ? ERR_OK : ERR_BAD_REQUEST;
    } else if (span_is(name, "lastDirtyTimestamp")) {
        *q->detail = "lastDirtyTimestamp must be a number of milliseconds";
        return read_number(value, &c->dirty_ms) ? ERR_OK : ERR_BAD_REQUEST;
    } else if (span_is(name, "value") && c->op == EUREKA_OVERRIDE) {
        *q->detail = "value must be UP, DOWN, STARTING, OUT_OF_SERVICE or UNKNOWN";
        q->has_status = eureka_parse_status(value, &c->status);
        return q->has_status ? ERR_OK : ERR_BAD_REQUEST;
    }
    /* Ignore other parameters, such as "regions"; their features are not supported. */
    return ERR_OK;
}

static enum err read_query(const struct http_request *http, struct arena *arena,
                           struct eureka_call *c, const char **detail)
{
    struct query q = { .arena = arena, .call = c, .detail = detail };
    if (c->op == EUREKA_METADATA)
        c->pairs = q.pairs = ARENA_ARRAY(arena, struct catalog_pair, EUREKA_META_MAX);
    *detail = BAD_ESCAPE;
    enum err e = http_query_each(http->query, arena, read_parameter, &q);
    if (e == ERR_OK && c->op == EUREKA_OVERRIDE && !q.has_status) {
        *detail = "?value= is missing: give the status to set";
        e = ERR_BAD_REQUEST;
    }
    return e;
}

/* ---- the request ---- */

enum err eureka_parse_request(const struct http_request *http, struct arena *arena,
                              struct eureka_call *out, const char **detail)
{
    struct span accept, eureka;
    *out = (struct eureka_call){ .op = EUREKA_APPS };
    if (http_header_find(http, "accept", &accept))
        out->json = http_find_text(accept, "json", NULL);
    if (http_header_find(http, "x-eureka-accept", &eureka))
        out->compact = http_is_word(eureka, "compact");
    enum err e = read_path(http, arena, out, detail);
    if (e == ERR_OK)
        e = read_query(http, arena, out, detail);
    if (e == ERR_OK && !http_method_in_list("GET", http->method) &&
        http_wants_dry_run(http, arena)) {
        *detail = "Eureka's API has no dry_run; remove it to make the change";
        e = ERR_BAD_REQUEST;
    }
    if (e == ERR_OK && out->op == EUREKA_REGISTER)
        e = eureka_parse_instance_info(http, arena, &out->info, detail);
    if (e == ERR_OK && out->op == EUREKA_REGISTER &&
        !eureka_equal_ignoring_case(out->app, out->info.texts[EUREKA_APP_NAME])) {
        *detail = "the path and the instance name different apps";
        e = ERR_BAD_REQUEST;
    }
    if (e == ERR_OK)
        *detail = NULL;
    return e;
}

void eureka_append_cache_key(const struct eureka_call *c, struct buf *out)
{
    buf_u8(out, (uint8_t)c->op);
    buf_u8(out, (uint8_t)(c->json | c->compact << 1));
    buf_sized(out, c->ns);
    buf_sized(out, c->app);
    buf_span(out, c->id);
}
