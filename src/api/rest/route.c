/* Routing of the native REST API: finds a request's row in route.def and calls its handlers. */
#include "api/rest/rest_int.h"
#include "api/http/dry_run.h"
#include "api/rest/service/lock.h"
#include "api/rest/service/service.h"
#include "api/rest/admin/region.h"
#include "api/rest/change/rollout.h"
#include "api/rest/project_key.h"
#include "api/rest/read_only.h"
#include "api/rest/secret/secret.h"
#include "base/check.h"
#include "base/format.h"
#include "base/text.h"
#include "wire/jdoc/jdoc.h"

/* Flags for the options column of route.def. */
enum {
    IF_MATCH = 1 << 0,
    STALE = 1 << 1,
    HOT = 1 << 2,
    EVENTS = 1 << 3,
    DRY_RUN = 1 << 4,
    DRY_REKEY = 1 << 5,
    UNMETERED = 1 << 6,
    COMMANDS = 1 << 7,
    OPERATIONS = 1 << 8,
    REGISTRY = 1 << 9,
};

static const struct route {
    const char *methods, *path;
    unsigned options;
    enum err (*read)(const struct http_request *http, struct arena *arena, struct rest_call *call,
                     const char **detail);
    enum err (*plan)(struct rest_call *call, const struct kv *kv, struct arena *arena,
                     const char **detail);
    void (*answer)(const struct rest_call *call, const struct kv *kv, const struct reply *reply,
                   struct arena *arena, struct http_answer *out);
} routes[] = {
#define ROUTE(NAME, methods, path, options, handler, read, plan, answer)                           \
    { methods,          path,                                                                      \
      options,          rest_parse_##read##_request,                                               \
      rest_plan_##plan, rest_build_##answer##_response },
#include "api/rest/route.def"
#undef ROUTE
};

/* Offset of the first byte after "/v1/". Comparing it rules out most routes quickly. */
enum { DISPATCH_OFFSET = 4 };
static struct http_path_pattern forms[REST_ROUTES];
/* Linked lists of route indexes, one list for each value of the path's first byte after "/v1/". The
 * value REST_ROUTES ends a list. */
static uint16_t first_route[UINT8_MAX + 1], next_route[REST_ROUTES];

/* Runs once before main. The table is read-only afterwards. */
__attribute__((constructor)) static void init_forms(void)
{
    for (size_t byte = 0; byte <= UINT8_MAX; byte++)
        first_route[byte] = REST_ROUTES;
    for (uint16_t i = REST_ROUTES; i-- > 0;) {
        forms[i] = http_path_pattern_parse(routes[i].path);
        CHECK(forms[i].before.len > DISPATCH_OFFSET);
        uint16_t *first = &first_route[forms[i].before.data[DISPATCH_OFFSET]];
        next_route[i] = *first;
        *first = i;
    }
}

bool rest_handles_path(struct span path)
{
    return span_is(path, "/v1") || span_starts(path, SPAN("/v1/")) || http_is_ofrep_path(path) ||
           span_is(path, "/sd/prometheus") || span_starts(path, SPAN("/spring/"));
}

/* Returns the route that matches the path, or -1, and sets *part to its path parameter. If several
 * routes match, the one with the shortest parameter wins, because it is the most specific. */
static int route_of(struct span path, struct span *part)
{
    int found = -1;
    if (path.len <= DISPATCH_OFFSET)
        return found;
    for (int i = first_route[path.data[DISPATCH_OFFSET]]; i < REST_ROUTES; i = next_route[i]) {
        struct span rest;
        if (!http_path_pattern_match(&forms[i], path, &rest) ||
            (found >= 0 && rest.len >= part->len))
            continue;
        found = i;
        *part = rest;
    }
    return found;
}

int rest_route_of_path(struct span path)
{
    struct span part;
    return route_of(path, &part);
}

bool rest_can_parse_on_network_thread(struct span path)
{
    int route = rest_route_of_path(path);
    return route >= 0 && routes[route].options & HOT;
}

bool rest_is_event_stream(const struct rest_call *call)
{
    return call && call->route >= 0 && routes[call->route].options & EVENTS;
}

bool rest_supports_dry_run(const struct rest_call *call)
{
    unsigned options = call->route >= 0 ? routes[call->route].options : 0;
    if (!(options & DRY_REKEY))
        return options & DRY_RUN;
    enum secret_verb verb = call->secret->verb;
    return verb == SECRET_INIT || verb == SECRET_ROTATE_ROOT || verb == SECRET_MIGRATE ||
           verb == SECRET_REWRAP;
}

bool rest_is_unmetered(const struct rest_call *call)
{
    unsigned options = call->route >= 0 ? routes[call->route].options : 0;
    return options & (UNMETERED | REGISTRY) ||
           (options & COMMANDS && call->rollout->what == ROLLOUTS_COMMAND) ||
           (options & OPERATIONS && call->regions->verb != REGIONS_EXPLAIN);
}

/* A route that does not support preconditions rejects them, because ignoring one could overwrite
 * another client's write. */
static enum err reject_preconditions(const struct http_request *http, const char **detail)
{
    struct span value;
    *detail = "this route does not support if-match";
    if (http_header_find(http, "if-match", &value))
        return ERR_BAD_REQUEST;
    *detail = "this route does not support if-none-match";
    return http_header_find(http, "if-none-match", &value) ? ERR_BAD_REQUEST : ERR_OK;
}

/* Rejects a body that has a "dry_run" field. A dry run can be requested only with the query
 * parameter. Some routes ignore unknown fields or the whole body, so without this check they would
 * really perform the write. A body that holds the user's own data, such as a config value, is not
 * checked. */
static enum err check_body_dry_run(const struct http_request *http, const struct rest_call *c,
                                   struct arena *arena, const char **detail)
{
    bool document = c->route == ROUTE_KEY || c->route == ROUTE_CONFIG || c->route == ROUTE_SCHEMA ||
                    c->route == ROUTE_IMPORT || c->route == ROUTE_APPLY;
    if ((document && !c->deletes) || !http_body_wants_dry_run(http->body, arena))
        return ERR_OK;
    return http_refuse(detail, ERR_BAD_REQUEST,
                       "dry_run is not a field of the body; a route that supports it takes "
                       "?dry_run=true");
}

/* Rejects a write that has dry_run as an HTTP header but not as a query parameter. Routes ignore
 * that header, so they would perform the write. */
static enum err check_header_dry_run(const struct http_request *http, const struct rest_call *c,
                                     struct arena *arena, const char **detail)
{
    struct http_request query_only = { .query = http->query };
    if (!rest_request_modifies_state(c, http) || !http_wants_dry_run(http, arena) ||
        http_wants_dry_run(&query_only, arena))
        return ERR_OK;
    return http_refuse(detail, ERR_BAD_REQUEST,
                       "dry_run is not a header; a route that supports it takes ?dry_run=true");
}

/* Rejects JSON fields in a request that takes no body. A caller may have sent {"environment":
 * "dev"} or {"if_version": 3} to limit a deletion. If the body were ignored, the request would
 * delete something that the caller did not mean to delete. */
static enum err check_unused_body(const struct http_request *http, const struct rest_call *c,
                                  struct arena *arena, const char **detail)
{
    struct jdoc *body;
    struct jdoc_fault error;
    bool unused = c->deletes || c->route == ROUTE_LOGOUT ||
                  ((c->route == ROUTE_DATABASE || c->route == ROUTE_ROTATION) &&
                   span_is(http->method, "POST"));
    if (!http->body.len || !unused || jdoc_read(http->body, arena, &body, &error) != ERR_OK ||
        body->type != JDOC_OBJECT || body->n == (jdoc_get(body, "dry_run") ? 1 : 0))
        return ERR_OK;
    if (c->route == ROUTE_CONFIG && body->n == 1 && jdoc_get(body, "change_log"))
        return ERR_OK;
    return http_refuse(
        detail, ERR_BAD_REQUEST,
        "this request takes no fields in its body; its options are query parameters");
}

/* The parameters that select what a write changes, or make it conditional. */
static const char *const selectors[] = { "environment", "namespace", "prefix",   "keep",
                                         "key",         "action",    "all",      "replace",
                                         "dry_run",     "version",   "revision", "lease" };
enum { SELECTORS = sizeof(selectors) / sizeof(*selectors) };

struct selection {
    bool given[SELECTORS];
    struct span values[SELECTORS];
    const char *conflict;
};

static enum err record_selector(void *context, struct span name, struct span value)
{
    struct selection *s = context;
    for (size_t i = 0; i < SELECTORS; i++) {
        if (!span_is(name, selectors[i]))
            continue;
        if (s->given[i] && !span_equal(s->values[i], value))
            s->conflict = selectors[i];
        s->given[i] = true;
        s->values[i] = value;
    }
    return ERR_OK;
}

/* Some query parameters select what a write changes. Rejects a query that gives one of them twice
 * with different values. A route would use only the last value, so an import with keep=a&keep=b
 * would delete a. A malformed query is left for the route to report. */
static enum err check_repeated_params(struct span query, struct arena *arena, const char **detail)
{
    if (!query.len || !memchr(query.data, '&', query.len))
        return ERR_OK;
    struct selection s = { .conflict = NULL };
    if (http_query_each(query, arena, record_selector, &s) != ERR_OK || !s.conflict)
        return ERR_OK;
    *detail =
        arena_format(arena, "%s is given twice with different values; give it once", s.conflict);
    return ERR_BAD_REQUEST;
}

/* True if Content-Encoding names a compression, and the body is not plain text. Only known codings
 * are recognized, because some clients put a character set in this header. */
static bool has_compressed_body(const struct http_request *http)
{
    static const char *const codings[] = { "gzip", "x-gzip", "deflate", "br", "zstd", "compress" };
    struct span value;
    if (!http->body.len || !http_header_find(http, "content-encoding", &value))
        return false;
    for (size_t i = 0; i < sizeof(codings) / sizeof(*codings); i++)
        if (http_lists(value, codings[i]))
            return !utf8_valid(http->body);
    return false;
}

/* Checks a write, and removes the read-only fields from its body. */
static enum err check_write(struct http_request *http, const struct rest_call *c,
                            struct arena *arena, const char **detail)
{
    if (c->route != ROUTE_KEY && has_compressed_body(http)) /* A key's value is any bytes. */
        return http_refuse(detail, ERR_MEDIA_TYPE,
                           "Content-Encoding is not supported; send the body uncompressed");
    enum err e = check_body_dry_run(http, c, arena, detail);
    if (e == ERR_OK)
        e = check_repeated_params(http->query, arena, detail);
    if (e == ERR_OK)
        e = rest_drop_read_only(http, c, arena, detail);
    return e == ERR_OK ? check_unused_body(http, c, arena, detail) : e;
}

static bool is_param(struct span pair, struct span name)
{
    return pair.len > name.len && pair.data[name.len] == '=' && span_starts(pair, name);
}

bool query_remove_param(struct span *query, const char *name, struct arena *arena,
                        struct span *value)
{
    struct span q = *query, key = span_text(name);
    for (size_t at = 0, end; at < q.len; at = end + 1) {
        const uint8_t *next = memchr(q.data + at, '&', q.len - at);
        end = next ? (size_t)(next - q.data) : q.len;
        struct span pair = span_of(q.data + at, end - at);
        if (!is_param(pair, key))
            continue;
        struct span rest = span_from(q, next ? end + 1 : end);
        uint8_t *left = arena_alloc(arena, q.len);
        memcpy(left, q.data, at);
        memcpy(left + at, rest.data, rest.len);
        *query = span_of(left, at + rest.len);
        *value = span_from(pair, key.len + 1);
        return true;
    }
    return false;
}

void query_remove_params_by_name(struct span *query, struct span name, struct arena *arena)
{
    uint8_t *kept = arena_alloc(arena, query->len);
    size_t len = 0;
    for (struct span rest = *query; rest.len;) {
        struct span pair = span_cut(&rest, '&');
        if (is_param(pair, name))
            continue;
        if (len)
            kept[len++] = '&';
        memcpy(kept + len, pair.data, pair.len);
        len += pair.len;
    }
    *query = span_of(kept, len);
}

/* Parses ?consistency= and removes it from the query. The parameter may be repeated. Once a value
 * has selected a level that needs a read index, later values cannot change the level. */
static enum err extract_consistency(struct span *query, struct arena *arena, struct rest_call *c,
                                    const char **detail)
{
    const struct span name = SPAN("consistency");
    bool found = false;
    for (struct span rest = *query; rest.len;) {
        struct span pair = span_cut(&rest, '&');
        if (!is_param(pair, name))
            continue;
        struct span value = span_from(pair, name.len + 1);
        found = true;
        if (consistency_needs_read_index(c->consistency) &&
            (span_is(value, "linearizable") || span_is(value, "serializable")))
            continue;
        if (consistency_needs_read_index(c->consistency))
            return http_refuse(detail, ERR_BAD_REQUEST, "give consistency only once");
        enum err e = consistency_parse_level(value, c->bounded, &c->consistency);
        if (e != ERR_OK)
            return http_refuse(detail, e == ERR_CONSISTENCY ? ERR_BAD_REQUEST : e, err_text(e));
    }
    if (found)
        query_remove_params_by_name(query, name, arena);
    return ERR_OK;
}

/* Parses the query parameters that all routes share, and removes them from the query. */
static enum err extract_common_params(struct http_request *http, struct arena *arena,
                                      struct rest_call *out, const char **detail)
{
    struct span value;
    out->bounded = query_remove_param(&http->query, "max_staleness_ms", arena, &value);
    *detail = "max_staleness_ms must be an integer, 0 or more";
    if (out->bounded && !number_read(value, &out->staleness_ms))
        return ERR_BAD_REQUEST;
    *detail = "confirm_deletions must be the number of keys that may be deleted";
    if (query_remove_param(&http->query, "confirm_deletions", arena, &value) &&
        !number_read(value, &out->confirm_deletions))
        return ERR_BAD_REQUEST;
    if (query_remove_param(&http->query, "now", arena, &value)) {
        out->consent.now = span_is(value, "true");
        if (!out->consent.now && !span_is(value, "false"))
            return http_refuse(detail, ERR_BAD_REQUEST, "now must be true or false");
    }
    return extract_consistency(&http->query, arena, out, detail);
}

/* Makes the read linearizable within this region if its consistency level is "linearizable",
 * "session", "home" or "global". */
static void apply_consistency(struct rest_call *c)
{
    if (!consistency_needs_read_index(c->consistency))
        return;
    c->request.serializable = false;
    if (c->service)
        c->service->linearizable = true;
}

/* Rejects max_staleness_ms unless the request is a read whose route supports it. Also turns the
 * limit off for a linearizable read, which is never stale. */
static enum err check_staleness(struct rest_call *c, bool reads, const char **detail)
{
    if (!reads)
        return http_refuse(detail, ERR_BAD_REQUEST, "max_staleness_ms is for reads");
    if (!(routes[c->route].options & STALE))
        return http_refuse(detail, ERR_BAD_REQUEST, "this route does not accept max_staleness_ms");
    c->has_max_staleness = true;
    c->bounded = c->request.serializable || c->service;
    return ERR_OK;
}

/* True if the request may write configs in the environment "default". In a list of changes, only
 * the changes without their own "environment" field are considered. */
static bool writes_default(const struct rest_call *c)
{
    if (c->route == ROUTE_CONFIG)
        return span_is(c->environment, "default");
    const struct change_set *set = c->rollout ? c->rollout->start.set : c->change;
    if (!set || set->undo || (set->environment.len && !span_is(set->environment, "default")))
        return false;
    if (c->route == ROUTE_IMPORT || c->route == ROUTE_ROLLBACK)
        return !c->consent.restores_all;
    for (uint32_t i = 0; jdoc_is(set->list, JDOC_ARRAY) && i < set->list->n; i++) {
        const struct jdoc *item = &set->list->items[i];
        if (!change_item_is_service_registry_write(item) && !jdoc_get_text(item, "environment").len)
            return true;
    }
    return false;
}

/* Rejects a write that names its environment only in a header. Only the flag routes read that
 * header, so the write would change the environment "default" by mistake. */
static enum err check_environment_header(const struct http_request *http, const struct rest_call *c,
                                         bool reads, struct arena *arena, const char **detail)
{
    struct span header, value;
    bool named = false;
    if (reads || !http_header_find(http, "x-confman-environment", &header) || !header.len ||
        span_is(header, "default") || !writes_default(c))
        return ERR_OK;
    enum err e = http_query(http->query, "environment", arena, &value, &named);
    if (e != ERR_OK || named)
        return e;
    return http_refuse(
        detail, ERR_BAD_REQUEST,
        "X-Confman-Environment applies only to flags; select the environment of "
        "this write with ?environment=, or in gRPC and MCP with the field environment");
}

static enum err check_headers(const struct http_request *http, struct rest_call *c, bool reads,
                              struct arena *arena, const char **detail)
{
    struct span range;
    if (c->writes && http_header_find(http, "content-range", &range)) /* RFC 9110 14.5 */
        return http_refuse(detail, ERR_BAD_REQUEST,
                           "Content-Range is not supported; send the whole value");
    enum err e = check_environment_header(http, c, reads, arena, detail);
    if (e == ERR_OK && !reads)
        e = lock_parse_fence_header(http, arena, c, detail);
    return e == ERR_OK ? check_header_dry_run(http, c, arena, detail) : e;
}

bool rest_takes_large_body(struct span path)
{
    bool edits_draft = span_starts(path, SPAN("/v1/drafts/")) && !span_contains(path, SPAN(":"));
    return edits_draft || span_is(path, "/v1/drafts") || span_is(path, "/v1/import") ||
           span_is(path, "/v1/apply") || span_is(path, "/v1/rollback");
}

enum err rest_parse_request(const struct http_request *http, struct arena *arena,
                            struct rest_call *out, const char **detail)
{
    struct span part = SPAN_NONE;
    *out =
        (struct rest_call){ .route = route_of(http->path, &part), .answer_bytes_max = INT32_MAX };
    out->part = part;
    *detail = "no such path below /v1";
    if (out->route < 0)
        return ERR_NOT_FOUND;
    const struct route *r = &routes[out->route];
    *detail = r->methods;
    if (!http_method_in_list(r->methods, http->method))
        return ERR_METHOD_NOT_ALLOWED;
    out->head = span_is(http->method, "HEAD");
    out->writes = span_is(http->method, "PUT");
    out->deletes = span_is(http->method, "DELETE");
    bool reads = out->head || span_is(http->method, "GET");
    enum err e = reads || r->options & IF_MATCH ? ERR_OK : reject_preconditions(http, detail);
    struct http_request request = *http;
    if (e == ERR_OK && !reads)
        e = check_write(&request, out, arena, detail);
    if (e != ERR_OK)
        return e;
    e = request.query.len ? extract_common_params(&request, arena, out, detail) : ERR_OK;
    if (e == ERR_OK && reads && request.query.len)
        e = rest_convert_paging_params(&request, arena, out, detail);
    if (e != ERR_OK)
        return e;
    *detail = NULL;
    e = r->read(&request, arena, out, detail);
    if (e == ERR_OK)
        e = check_headers(http, out, reads, arena, detail);
    apply_consistency(out);
    bool evaluates = out->flag && !out->writes && !out->deletes;
    return e == ERR_OK && out->bounded ? check_staleness(out, reads || evaluates, detail) : e;
}

/* Changes the transaction's version compares to use the cumulative version
 * (kv_get_cumulative_version_number), which is the number that REST clients see. Unlike etcd's
 * version, it does not restart at 1 when a key is deleted and recreated. */
static void plan_versions(struct rest_call *c, const struct kv *kv, struct arena *arena)
{
    struct kv_txn *t = &c->request.txn;
    if (c->request.type != REQUEST_TXN || !t->n_compares || !kv_is_retention_enabled(kv))
        return;
    struct kv_compare *compares = ARENA_ARRAY(arena, struct kv_compare, t->n_compares);
    memcpy(compares, t->compares, t->n_compares * sizeof(*compares));
    for (size_t i = 0; i < t->n_compares; i++)
        if (compares[i].target == KV_IF_VERSION && compares[i].result == KV_IF_EQUAL &&
            compares[i].number > 0)
            compares[i].target = KV_IF_NUMBER;
    t->compares = compares;
}

enum err rest_plan_store_request(struct rest_call *c, const struct kv *kv, struct arena *arena,
                                 const char **detail)
{
    *detail = NULL;
    if (c->writes || c->deletes)
        plan_versions(c, kv, arena);
    return c->route < 0 ? ERR_OK : routes[c->route].plan(c, kv, arena, detail);
}

void rest_encode_response(const struct rest_call *call, const struct kv *kv,
                          const struct reply *reply, struct arena *arena, struct http_answer *out)
{
    CHECK(call->route >= 0);
    if (reply->err == ERR_OK)
        routes[call->route].answer(call, kv, reply, arena, out);
    else if (http_is_ofrep_path(span_text(routes[call->route].path)))
        http_build_ofrep_error(reply->err, NULL, arena, out);
    else
        http_build_error(reply->err, NULL, arena, out);
}

/* ---- placeholders for routes without a plan or response handler ---- */

enum err rest_plan_nothing(struct rest_call *c, const struct kv *kv, struct arena *arena,
                           const char **detail)
{
    (void)c, (void)kv, (void)arena, (void)detail;
    return ERR_OK;
}

void rest_build_nothing_response(const struct rest_call *call, const struct kv *kv,
                                 const struct reply *reply, struct arena *arena,
                                 struct http_answer *out)
{
    (void)call, (void)kv, (void)reply, (void)arena, (void)out;
    UNREACHABLE("the route's handler encodes the response itself");
}
