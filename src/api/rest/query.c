/* Parses the query parameters and preconditions that most REST routes share. */
#include "api/rest/rest_int.h"

struct query_parser {
    struct arena *arena;
    struct rest_call *call;
    struct query *query;
    const char **detail;
};

/* ---- query parameters ---- */

static const char *const known_params[] = { "prefix",      "key",        "environment", "own",
                                            "consistency", "revision",   "limit",       "version",
                                            "page_token",  "confirm",    "resolve",     "dry_run",
                                            "force",       "change_log", "lease",       "stable",
                                            "now" };

enum err query_parse_int(struct span value, int64_t low, int64_t high, int64_t *out)
{
    return number_read(value, out) && *out >= low && *out <= high ? ERR_OK : ERR_BAD_REQUEST;
}

enum err query_parse_bool(struct span value, bool *out)
{
    *out = span_is(value, "true");
    return *out || span_is(value, "false") ? ERR_OK : ERR_BAD_REQUEST;
}

/* Returns the field for a boolean parameter, or NULL if the name is not one. */
static bool *bool_param(struct rest_call *c, struct span name)
{
    if (c->route == ROUTE_WATCH && span_is(name, "secrets"))
        return &c->watches_secrets;
    return span_is(name, "own")       ? &c->own
           : span_is(name, "resolve") ? &c->resolve
           : span_is(name, "stable")  ? &c->stable
           : span_is(name, "dry_run") ? &c->dry_run
           : span_is(name, "confirm") ? &c->consent.confirmed
           : span_is(name, "force")   ? &c->consent.forced
                                      : NULL;
}

static enum err refuse_unknown(struct query_parser *r)
{
    struct buf b;
    buf_open(&b, r->arena->alloc);
    buf_text(&b, "unknown query parameter; the valid ones are:");
    for (size_t i = 0; i < sizeof(known_params) / sizeof(known_params[0]); i++)
        buf_format(&b, " %s", known_params[i]);
    return http_refuse(r->detail, ERR_BAD_REQUEST, arena_take_text(r->arena, &b));
}

static enum err parse_number(struct query_parser *r, struct span value, int64_t low, int64_t high,
                             int64_t *out, const char *detail)
{
    return number_read(value, out) && *out >= low && *out <= high
               ? ERR_OK
               : http_refuse(r->detail, ERR_BAD_REQUEST, detail);
}

static enum err parse_revision(struct query_parser *r, struct span value)
{
    struct query *q = r->query;
    q->has_revision = true;
    if (r->call->route == ROUTE_WATCH &&
        watch_parse_resume_token(value, &r->call->token_region, &q->revision))
        return ERR_OK;
    return parse_number(r, value, 0, INT64_MAX - 1, &q->revision,
                        "revision must be an integer, 0 or more");
}

static enum err parse_query_param(void *context, struct span name, struct span value)
{
    struct query_parser *r = context;
    struct query *q = r->query;
    bool *yes = bool_param(r->call, name);
    if (yes) {
        *yes = span_is(value, "true");
        return *yes || span_is(value, "false")
                   ? ERR_OK
                   : http_refuse(r->detail, ERR_BAD_REQUEST,
                                 "own, resolve, stable, dry_run, confirm and force must be true or "
                                 "false");
    }
    if (span_is(name, "prefix")) {
        q->prefix = value;
        q->has_prefix = true;
    } else if (span_is(name, "key")) {
        q->key = value;
        q->has_key = true;
    } else if (span_is(name, "environment")) {
        r->call->environment = value;
        r->call->names_environment = true;
    } else if (span_is(name, "change_log")) {
        r->call->why = value;
        if (value.len > CHANGE_LOG_MAX)
            return http_refuse(r->detail, ERR_BAD_REQUEST, "change_log has at most 1000 bytes");
        if (r->call->route != ROUTE_CONFIG || (!r->call->writes && !r->call->deletes))
            return http_refuse(r->detail, ERR_BAD_REQUEST, "change_log is for writes of a config");
    } else if (span_is(name, "lease") && r->call->route == ROUTE_KEY) {
        q->lease = value;
        /* Reject an empty lease ID, because ignoring it would create a key that never expires. */
        if (!value.len)
            return http_refuse(r->detail, ERR_BAD_REQUEST,
                               "lease is empty; give the ID of a lease");
    } else if (span_is(name, "page_token")) {
        q->page_token = value;
    } else if (span_is(name, "revision")) {
        return parse_revision(r, value);
    } else if (span_is(name, "limit")) {
        return parse_number(r, value, 1, REST_PAGE_MAX, &q->limit,
                            "limit must be a number from 1 to 1000");
    } else if (span_is(name, "version")) {
        r->call->has_version = true;
        return parse_number(r, value, 0, INT64_MAX, &r->call->version,
                            "version must be an integer, 0 or more");
    } else {
        return refuse_unknown(r);
    }
    return ERR_OK;
}

/* Rejects query parameters that this write does not support, such as ?revision= or ?prefix=.
 * Ignoring them would be unsafe, because the client may expect them to limit what the write
 * changes. */
static enum err check_write(const struct rest_call *c, const struct query *q, const char **detail)
{
    bool rule = c->route == ROUTE_SCHEMA || c->route == ROUTE_GUARD;
    bool quota = c->route == ROUTE_QUOTA_PREFIX || c->route == ROUTE_QUOTA_USER;
    if (q->has_revision)
        return http_refuse(detail, ERR_BAD_REQUEST,
                           "revision is for reads; make a write conditional with if-match");
    if (q->has_prefix || q->has_key)
        return http_refuse(detail, ERR_BAD_REQUEST,
                           "prefix and key are for reads; a write changes what its path names");
    if (c->has_version && !rule && c->route != ROUTE_CONFIG && c->route != ROUTE_KEY)
        return http_refuse(detail, ERR_BAD_REQUEST, "this route does not support version");
    if ((rule || quota) && !span_is(c->environment, "default"))
        return http_refuse(detail, ERR_BAD_REQUEST,
                           "this route does not support environment: it changes all of them");
    return ERR_OK;
}

/* Rejects query parameters that this read does not support, such as ?prefix= on a single config. If
 * they were ignored, the client would get different data than it asked for. */
static enum err check_read(const struct rest_call *c, const struct query *q, const char **detail)
{
    bool has_prefix =
        c->route == ROUTE_CONFIG_LIST || c->route == ROUTE_KEYS || c->route == ROUTE_WATCH;
    bool has_past = has_prefix || c->route == ROUTE_CONFIG || c->route == ROUTE_KEY ||
                    c->route == ROUTE_HISTORY;
    if (c->version)
        return http_refuse(detail, ERR_BAD_REQUEST,
                           "version is for conditional writes; read an old value with revision");
    if (q->key.len && c->route != ROUTE_WATCH)
        return http_refuse(detail, ERR_BAD_REQUEST, "this route does not support key");
    if (q->prefix.len && !has_prefix)
        return http_refuse(detail, ERR_BAD_REQUEST, "this route does not support prefix");
    if (q->revision && !has_past)
        return http_refuse(detail, ERR_BAD_REQUEST, "this route does not support revision");
    return ERR_OK;
}

enum err rest_parse_query(const struct http_request *http, struct arena *arena,
                          struct rest_call *call, struct query *out, const char **detail)
{
    struct query_parser r = { .arena = arena, .call = call, .query = out, .detail = detail };
    *out = (struct query){ .limit = 0 };
    call->environment = SPAN("default");
    *detail = "a percent escape in the query is not valid";
    enum err e = http_query_each(http->query, arena, parse_query_param, &r);
    if (e == ERR_OK)
        e = call->writes || call->deletes ? check_write(call, out, detail)
                                          : check_read(call, out, detail);
    if (e != ERR_OK)
        return e;
    if (!environment_name_is_valid(call->environment))
        return http_refuse(r.detail, ERR_BAD_REQUEST, ENVIRONMENT_RULE);
    call->request.serializable = true;
    *detail = NULL;
    return ERR_OK;
}

enum err rest_parse_query_and_require_json_body(const struct http_request *http,
                                                struct arena *arena, struct rest_call *call,
                                                struct query *out, const char **detail)
{
    enum err e = rest_parse_query(http, arena, call, out, detail);
    return e == ERR_OK && !http_body_is_json(http) ? ERR_MEDIA_TYPE : e;
}

enum err rest_decode_path_param(const struct rest_call *call, struct arena *arena, struct span *out,
                                const char **detail)
{
    *detail = "a percent escape in the path is not valid";
    enum err e = http_decode(call->part, false, arena, out);
    if (e == ERR_OK)
        *detail = NULL;
    return e;
}

/* ---- preconditions, which become transaction compares and so are atomic with the write ---- */

enum err rest_parse_preconditions(const struct http_request *http, struct rest_call *c,
                                  const char **detail)
{
    struct span match, none;
    if (http_header_find(http, "if-match", &match)) {
        bool quoted = match.len >= 2 && match.data[0] == '"' && match.data[match.len - 1] == '"';
        struct span number = quoted ? span_of(match.data + 1, match.len - 2) : match;
        if (quoted && memchr(number.data, '/', number.len))
            return http_refuse(detail, ERR_ROLLOUT_UNDER_WAY, STAGED_TAG);
        *detail = "if-match must be one version, such as \"3\", or *";
        c->must_exist = span_is(match, "*");
        int64_t in_query = c->version;
        if (!c->must_exist && !number_read(number, &c->version))
            return ERR_BAD_REQUEST;
        if (c->has_version && c->version != in_query)
            return http_refuse(detail, ERR_BAD_REQUEST,
                               "version and if-match differ; give only one");
        c->has_version = c->has_version || !c->must_exist;
    }
    if (http_header_find(http, "if-none-match", &none)) {
        *detail = "if-none-match must be * for a write, and is not valid for a delete";
        c->create_only = span_is(none, "*");
        if (!c->create_only || c->deletes)
            return ERR_BAD_REQUEST;
    }
    return ERR_OK;
}

static size_t add_compare(struct kv_compare *out, size_t n, struct span key, int32_t target,
                          int32_t result, int64_t number)
{
    out[n] =
        (struct kv_compare){ .key = key, .target = target, .result = result, .number = number };
    return n + 1;
}

void rest_build_conditional_txn(struct rest_call *c, struct span key, struct kv_op write,
                                struct arena *arena)
{
    struct kv_compare *compares = ARENA_ARRAY(arena, struct kv_compare, 3);
    struct kv_op *success = ARENA_ARRAY(arena, struct kv_op, 3);
    struct kv_op get = { .type = KV_OP_RANGE, .range = { .key = key } };
    struct kv_op *failure = ARENA_NEW(arena, struct kv_op);
    size_t n = 0;
    if (c->has_version)
        n = add_compare(compares, n, key, KV_IF_VERSION, KV_IF_EQUAL, c->version);
    if (c->must_exist || c->deletes)
        n = add_compare(compares, n, key, KV_IF_VERSION, KV_IF_GREATER, 0);
    if (c->create_only)
        n = add_compare(compares, n, key, KV_IF_VERSION, KV_IF_EQUAL, 0);
    success[0] = write;
    success[1] = get;
    if (c->why.len)
        success[2] = change_log_build_put_op(key, c->why, arena);
    *failure = get;
    c->request.type = REQUEST_TXN;
    c->request.txn = (struct kv_txn){ compares, success, failure, n, 2 + (c->why.len > 0), 1 };
}
