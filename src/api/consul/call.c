/* Parses an HTTP request into a struct consul_call: its route in route.def, its query and its
 * body.
 *
 * The agent's check updates and deregistrations also accept GET, because python-consul sends that.
 * An update of an unknown check gets 500 instead of Consul's 404, because that makes older clients
 * register again. A caller who may not read a service gets the same response as for an unknown ID.
 *
 * As in Consul, kv, session/list, catalog/datacenters and agent/health/service ignore ?filter.
 * Unlike there, "." and ".." are ordinary parts of a key, and node names are case-sensitive.
 *
 * At a member, ?cached reads the member's own state and ignores Cache-Control. agent/members
 * ignores ?wan, and lists the local members. */
#include <stdio.h>
#include "api/consul/consul_int.h"
#include "api/http/dry_run.h"
#include "base/check.h"
#include "base/format.h"
#include "base/number.h"
#include "base/time.h"

bool consul_reject_request(struct consul_request_parser *r, int status, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    consul_build_text_response(status, arena_vformat(r->arena, format, args), r->refusal);
    va_end(args);
    return false;
}

/* ---- numbers and durations ---- */

bool consul_parse_uint(struct span s, uint64_t *out)
{
    return s.len && number_digits(s, out) == s.len;
}

bool consul_parse_duration(struct span s, int64_t *ns)
{
    bool minus = s.len && s.data[0] == '-';
    s = span_from(s, s.len && (minus || s.data[0] == '+'));
    if (!duration_parse_ns(s, DURATION_GO, ns))
        return false;
    *ns = minus ? -*ns : *ns;
    return true;
}

bool consul_parse_bool(struct span s, bool *out)
{
    *out = span_is(s, "1") || span_is(s, "t") || span_is(s, "T") || span_is(s, "true") ||
           span_is(s, "True") || span_is(s, "TRUE");
    return *out || span_is(s, "0") || span_is(s, "f") || span_is(s, "F") || span_is(s, "false") ||
           span_is(s, "False") || span_is(s, "FALSE");
}

/* ---- the query ---- */

/* Handles the parameters that are plain flags or whose value is stored unparsed. If a parameter is
 * repeated, the first value is used, as in Consul. */
static void read_plain_parameter(struct consul_request_parser *r, struct span name,
                                 struct span value)
{
    struct consul_call *c = r->call;
    const struct {
        const char *name;
        bool *given;
        struct span *value;
    } rows[] = {
        { "stale", &r->stale, NULL },
        { "consistent", &r->consistent, NULL },
        { "index", &r->has_index, &r->index },
        { "passing", &r->has_passing, &r->passing },
        { "enable", &r->has_enable, &r->enable },
        { "pretty", &c->pretty, NULL },
        { "cached", &c->cached, NULL },
        { "filter", NULL, &r->filter },
        { "reason", NULL, &c->reason },
        { "note", NULL, &c->output },
        { "hash", NULL, &c->hash },
        { "cas", &r->has_cas, &r->cas },
        { "flags", &r->has_flags, &r->flags },
        { "acquire", &r->has_acquire, &r->acquire },
        { "release", &r->has_release, &r->release },
        { "recurse", &c->recurse, NULL },
        { "keys", &c->keys, NULL },
        { "raw", &c->raw, NULL },
        { "separator", NULL, &c->separator },
        { "seperator", NULL, &c->separator }, /* Consul accepts this spelling too. */
        { "name", NULL, &c->event },
        { "limit", NULL, &r->limit },
        { "connect", NULL, &r->connect },
        { "wait", NULL, &r->wait },
        { "leader", &r->leader, NULL },
        { "max_stale", NULL, &r->max_stale },
        { "format", NULL, &r->format },
        { "replace-existing-checks", &r->has_replace, &r->replace },
    };
    for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
        if (!span_is(name, rows[i].name) || (r->seen >> i & 1))
            continue;
        r->seen |= UINT64_C(1) << i;
        if (rows[i].given)
            *rows[i].given = true;
        if (rows[i].value)
            *rows[i].value = value;
    }
}

/* Parses "name:value". As in Consul, a name without a colon has an empty value. */
static void read_node_meta(struct consul_request_parser *r, struct span s)
{
    const uint8_t *colon = s.len ? memchr(s.data, ':', s.len) : NULL;
    size_t len = colon ? (size_t)(colon - s.data) : s.len;
    r->node_meta[r->call->n_node_meta++] =
        (struct catalog_pair){ span_of(s.data, len), span_from(s, colon ? len + 1 : len) };
}

static bool is_default(struct span name)
{
    return !name.len || span_is(name, "default");
}

/* Records a query parameter that is not implemented. Such a parameter must not be silently ignored,
 * because it narrows the request or demands a guarantee. */
static void note_unsupported(struct consul_request_parser *r, struct span name, struct span value)
{
    static const struct {
        const char *name;
        enum consul_op op; /* the route that rejects the parameter, or CONSUL_OPS for all routes */
    } rows[] = {
        { "partition", CONSUL_OPS },         { "peer", CONSUL_OPS },
        { "sameness-group", CONSUL_OPS },    { "node", CONSUL_EVENT_FIRE },
        { "service", CONSUL_EVENT_FIRE },    { "tag", CONSUL_EVENT_FIRE },
        { "near", CONSUL_QUERY_EXECUTE },    { "filter", CONSUL_QUERY_EXECUTE },
        { "filter", CONSUL_QUERIES },        { "segment", CONSUL_AGENT_MEMBERS },
        { "wan", CONSUL_AGENT_FORCE_LEAVE },
    };
    bool partition = span_is(name, "partition");
    bool all_segments = span_is(name, "segment") && span_is(value, "_all");
    if (!value.len || all_segments || (partition && is_default(value)))
        return;
    for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++)
        if (span_is(name, rows[i].name) && (rows[i].op == CONSUL_OPS || rows[i].op == r->call->op))
            r->unsupported = rows[i].name;
}

/* Consul ignores ?consistency=, which belongs to confman's other APIs. A level that asks for more
 * than Consul's default mode is met or refused. */
static void read_consistency_level(struct consul_request_parser *r, struct span level)
{
    if (http_is_word(level, "global_quorum") || http_is_word(level, "home") ||
        http_is_word(level, "bounded"))
        r->unsupported = "consistency";
    r->linearizable = r->linearizable || http_is_word(level, "linearizable") ||
                      http_is_word(level, "local_quorum") || http_is_word(level, "local");
}

/* Returns the canonical name of a query parameter that has two names in Consul, such as "dc" for
 * "datacenter". Other names are returned unchanged. */
static struct span resolve_alias(struct span name)
{
    static const struct {
        const char *alias, *name;
    } rows[] = {
        { "datacenter", "dc" },
        { "namespace", "ns" },
        { "ap", "partition" },
        { "sg", "sameness-group" },
    };
    for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++)
        if (span_is(name, rows[i].alias))
            return span_text(rows[i].name);
    return name;
}

static enum err read_parameter(void *context, struct span name, struct span value)
{
    struct consul_request_parser *r = context;
    struct consul_call *c = r->call;
    name = resolve_alias(name);
    read_plain_parameter(r, name, value);
    note_unsupported(r, name, value);
    if (span_is(name, "tag")) {
        if (c->n_tags == CONSUL_TAGS_MAX)
            return ERR_TOO_MANY_OPS;
        r->tags[c->n_tags++] = value;
    } else if (span_is(name, "node-meta")) {
        if (c->n_node_meta == CONSUL_TAGS_MAX)
            return ERR_TOO_MANY_OPS;
        read_node_meta(r, value);
    } else if (span_is(name, "consistency")) {
        read_consistency_level(r, value);
    } else if (span_is(name, "dc") && !c->datacenter.len) {
        c->datacenter = value;
    } else if (span_is(name, "ns") && !c->name_space.len) {
        c->name_space = value;
    }
    return ERR_OK; /* Unknown parameters are ignored, as in Consul. */
}

static bool read_blocking_parameters(struct consul_request_parser *r)
{
    struct consul_call *c = r->call;
    int64_t ns;
    c->wait_ms = CONSUL_WAIT_MS;
    if (r->has_index && r->index.len && !consul_parse_uint(r->index, &c->index))
        return consul_reject_request(r, 400, "Invalid index");
    c->blocks = c->index > 0;
    if (!r->wait.len)
        return true;
    if (!consul_parse_duration(r->wait, &ns))
        return consul_reject_request(r, 400, "Invalid wait time");
    if (ns > 0)
        c->wait_ms = ns / 1000000 + (ns % 1000000 > 0);
    if (c->wait_ms > CONSUL_WAIT_MAX_MS)
        c->wait_ms = CONSUL_WAIT_MAX_MS;
    return true;
}

/* Reads the namespace, and rejects partitions and other unsupported scopes. Ignoring them would
 * make the request affect more than its caller intended. */
static bool read_scope(struct consul_request_parser *r)
{
    struct consul_call *c = r->call;
    struct span header;
    if (!c->name_space.len && http_header_find(r->http, "x-consul-namespace", &header))
        c->name_space = header;
    c->names_namespace = c->name_space.len > 0;
    if (!c->names_namespace)
        c->name_space = SPAN("default");
    if (http_header_find(r->http, "x-consul-partition", &header) && !is_default(header))
        return consul_reject_request(
            r, 400, "Invalid header \"X-Consul-Partition\": partitions are not supported");
    if (r->unsupported)
        return consul_reject_request(r, 400, "Invalid query parameter: \"%s\" is not supported",
                                     r->unsupported);
    if (c->kind == CONSUL_KEYS && !is_default(c->name_space))
        return consul_reject_request(
            r, 400,
            "Invalid namespace: keys, sessions and events have only the namespace "
            "\"default\"; remove ?ns= and X-Consul-Namespace, and use a key prefix");
    if (c->kind == CONSUL_PREPARED && !is_default(c->name_space))
        return consul_reject_request(r, 400,
                                     "Invalid namespace: prepared queries have only \"default\"");
    return !span_is(c->name_space, "*") ||
           consul_reject_request(r, 400,
                                 "Invalid namespace: \"*\" is not supported; name one namespace");
}

static bool read_consistency(struct consul_request_parser *r)
{
    struct consul_call *c = r->call;
    int64_t ns = 0;
    if (r->stale && r->consistent)
        return consul_reject_request(
            r, 400, "Cannot specify ?stale with ?consistent, conflicting semantics.");
    r->consistent = r->consistent || (r->linearizable && !r->stale);
    c->consistency = r->stale ? CONSUL_STALE : r->consistent ? CONSUL_CONSISTENT : CONSUL_DEFAULT;
    if (r->consistent || c->kind == CONSUL_LOCAL || c->kind == CONSUL_WRITE)
        return true;
    if (r->max_stale.len && !consul_parse_duration(r->max_stale, &ns))
        return consul_reject_request(r, 400, "Invalid max_stale value \"%.*s\"",
                                     SPAN_ARG(r->max_stale));
    if (ns > 0) {
        c->consistency = CONSUL_STALE;
        c->max_stale_ms = (ns - 1) / 1000000 + 1;
    } else if (r->leader && !r->stale) {
        c->consistency = CONSUL_CONSISTENT;
        c->leader = true;
    }
    return true;
}

static bool read_query(struct consul_request_parser *r)
{
    struct consul_call *c = r->call;
    enum err e = http_query_each(r->http->query, r->arena, read_parameter, r);
    if (e == ERR_TOO_MANY_OPS)
        return consul_reject_request(r, 400,
                                     "a query has at most %d tag and %d node-meta parameters",
                                     CONSUL_TAGS_MAX, CONSUL_TAGS_MAX);
    if (e != ERR_OK)
        return consul_reject_request(r, 400, "a percent escape in the query is not valid");
    c->tags = c->n_tags ? ARENA_ARRAY(r->arena, struct span, c->n_tags) : NULL;
    for (size_t i = 0; i < c->n_tags; i++)
        ((struct span *)(uintptr_t)c->tags)[i] = r->tags[i];
    struct catalog_pair *pairs = ARENA_ARRAY(r->arena, struct catalog_pair, c->n_node_meta + 1);
    memcpy(pairs, r->node_meta, c->n_node_meta * sizeof(*pairs));
    c->node_meta = pairs;
    c->text = span_is(r->format, "text");
    c->replaces_checks =
        r->has_replace && !span_is(r->replace, "false") && !span_is(r->replace, "0");
    if (!read_scope(r) || !read_blocking_parameters(r) || !read_consistency(r))
        return false;
    if (!r->has_passing)
        return true;
    c->passing = true;
    return !r->passing.len || consul_parse_bool(r->passing, &c->passing) ||
           consul_reject_request(r, 400, "Invalid value for ?passing");
}

/* Rejects a write that asks for a dry run, because Consul's API has none. A GET can be a write too,
 * because some Consul routes write on GET. */
static bool check_dry_run(struct consul_request_parser *r)
{
    bool reads = r->call->kind != CONSUL_WRITE && http_method_in_list("GET", r->http->method);
    return reads || !http_wants_dry_run(r->http, r->arena) ||
           consul_reject_request(r, 400,
                                 "Consul's API has no dry_run; remove it to make the change");
}

/* ---- the request parsers that route.def names in its `read` column ---- */

static bool consul_parse_nothing(struct consul_request_parser *r)
{
    (void)r;
    return true;
}

static bool consul_parse_id(struct consul_request_parser *r)
{
    return r->call->name.len > 0 ||
           consul_reject_request(r, 400, "Missing %s ID",
                                 r->call->op == CONSUL_SERVICE_DEREGISTER ? "service" : "check");
}

bool consul_parse_maintenance_check_id(struct span id, struct span *service_id)
{
    struct span prefix = SPAN("_service_maintenance:");
    bool of_service = span_starts(id, prefix) && id.len > prefix.len;
    if (!of_service && !span_is(id, "_node_maintenance"))
        return false;
    *service_id = of_service ? span_from(id, prefix.len) : SPAN_NONE;
    return true;
}

bool consul_call_deregisters(const struct consul_call *call)
{
    return call->op == CONSUL_SERVICE_DEREGISTER || call->op == CONSUL_CHECK_DEREGISTER ||
           call->maintenance_check.len;
}

/* Reads the ID of a check to deregister. Maintenance is represented as a check, so deregistering
 * that check ends the maintenance. */
static bool consul_parse_check_id(struct consul_request_parser *r)
{
    struct consul_call *c = r->call;
    struct span id = c->name;
    if (!consul_parse_maintenance_check_id(id, &c->name))
        return consul_parse_id(r);
    c->op = c->name.len ? CONSUL_SERVICE_MAINTENANCE : CONSUL_AGENT_MAINTENANCE;
    c->enable = false;
    c->maintenance_check = id;
    return true;
}

static bool consul_parse_maintenance(struct consul_request_parser *r)
{
    struct consul_call *c = r->call;
    if (c->op == CONSUL_SERVICE_MAINTENANCE && !c->name.len)
        return consul_reject_request(r, 400, "Missing service ID");
    if (!r->has_enable || !r->enable.len)
        return consul_reject_request(r, 400, "Missing value for enable");
    return consul_parse_bool(r->enable, &c->enable) ||
           consul_reject_request(r, 400, "Invalid value for enable: \"%.*s\"", SPAN_ARG(r->enable));
}

static bool consul_parse_heartbeat(struct consul_request_parser *r)
{
    struct consul_call *c = r->call;
    c->status = c->op == CONSUL_CHECK_WARN   ? SPAN("warning")
                : c->op == CONSUL_CHECK_FAIL ? SPAN("critical")
                                             : SPAN("passing");
    return consul_parse_id(r) && (c->op != CONSUL_CHECK_UPDATE || consul_decode_check_update(r));
}

static bool read_filter(struct consul_request_parser *r, const struct filter_field *fields)
{
    const char *why;
    if (!r->filter.len)
        return true;
    r->call->filter = consul_filter_compile(r->filter, fields, r->arena, &why);
    r->call->filter_text = r->filter;
    return r->call->filter ||
           consul_reject_request(r, 500, "Failed to create boolean expression evaluator: %s", why);
}

/* Rejects the request if the path lacks its final name. `what` describes that name for the error
 * message, or is NULL if no name is required. */
static bool require_name(struct consul_request_parser *r, const char *what)
{
    return !what || r->call->name.len > 0 || consul_reject_request(r, 400, "Missing %s", what);
}

#define READ_FILTERED(name, missing, fields)                                                       \
    static bool consul_parse_##name(struct consul_request_parser *r)                               \
    {                                                                                              \
        return require_name(r, missing) && read_filter(r, fields);                                 \
    }
READ_FILTERED(agent_services, NULL, consul_instance_fields)
READ_FILTERED(agent_checks, NULL, consul_check_fields)
READ_FILTERED(members, NULL, consul_member_fields)
READ_FILTERED(events, NULL, consul_event_fields)
READ_FILTERED(nodes, NULL, consul_node_fields)
READ_FILTERED(services, NULL, consul_flat_fields)
READ_FILTERED(catalog_service, "service name", consul_flat_fields)
READ_FILTERED(catalog_node, "node name", consul_instance_fields)
READ_FILTERED(health_service, "service name", consul_entry_fields)
READ_FILTERED(health_node, "node name", consul_check_fields)
READ_FILTERED(health_checks, "service name", consul_check_fields)
READ_FILTERED(health_state, "check state", consul_check_fields)

static bool consul_parse_health_id(struct consul_request_parser *r)
{
    return require_name(r, "serviceID");
}

static bool consul_parse_health_name(struct consul_request_parser *r)
{
    return require_name(r, "service Name");
}

/* ---- paths ---- */

static const struct {
    const char *methods, *path;
    enum consul_kind kind;
    enum consul_metering metering;
    bool (*read)(struct consul_request_parser *r);
} rows[] = {
#define CONSUL(NAME, methods, path, kind, metering, read, answer)                                  \
    { methods, path, CONSUL_##kind, CONSUL_##metering, consul_parse_##read },
#include "api/consul/route.def"
#undef CONSUL
};

/* Matches a path against a route. What "{*}" matches is returned in *name. */
static bool route_matches(const char *row, struct span path, struct span *name)
{
    struct span pattern = span_text(row);
    const uint8_t *open = memchr(pattern.data, '{', pattern.len);
    *name = SPAN_NONE;
    if (!open)
        return span_equal(pattern, path);
    struct span front = span_of(pattern.data, (size_t)(open - pattern.data));
    struct span back = span_from(pattern, front.len + 3);
    if (path.len < front.len + back.len || !span_starts(path, front) ||
        !span_equal(span_from(path, path.len - back.len), back))
        return false;
    *name = span_of(path.data + front.len, path.len - front.len - back.len);
    return true;
}

static bool refuse_method(struct consul_request_parser *r, const char *methods)
{
    struct buf b;
    buf_open(&b, r->arena->alloc);
    buf_text(&b, "OPTIONS");
    for (const char *c = methods; *c; c++) {
        if (c == methods)
            buf_u8(&b, ',');
        buf_u8(&b, *c == ' ' ? ',' : (uint8_t)*c);
    }
    struct span allow = arena_take(r->arena, &b);
    consul_reject_request(r, 405, "method %.*s not allowed", SPAN_ARG(r->http->method));
    http_answer_add_header(r->refusal, "allow", allow);
    return false;
}

/* Redirects to the path without doubled slashes, as Go's ServeMux does. */
static bool redirect(struct consul_request_parser *r)
{
    struct buf b;
    struct span path = r->http->path;
    buf_open(&b, r->arena->alloc);
    for (size_t i = 0; i < path.len; i++)
        if (path.data[i] != '/' || !i || path.data[i - 1] != '/')
            buf_u8(&b, path.data[i]);
    if (r->http->query.len) {
        buf_u8(&b, '?');
        buf_span(&b, r->http->query);
    }
    consul_build_text_response(301, SPAN("Moved Permanently"), r->refusal);
    http_answer_add_header(r->refusal, "location", arena_take(r->arena, &b));
    return false;
}

static bool read_path(struct consul_request_parser *r)
{
    struct consul_call *c = r->call;
    struct span path = r->http->path;
    if (path.len > 1 && memmem(path.data, path.len, "//", 2))
        return redirect(r);
    if (!span_starts(path, SPAN("/v1/")))
        return consul_reject_request(r, 404,
                                     "Invalid URL path: not a recognized HTTP API endpoint");
    if (http_decode(span_from(path, 4), false, r->arena, &path) != ERR_OK)
        return consul_reject_request(r, 400, "a percent escape in the path is not valid");
    for (c->op = 0; c->op < CONSUL_OPS; c->op++)
        if (route_matches(rows[c->op].path, path, &c->name))
            break;
    if (c->op == CONSUL_OPS)
        return consul_reject_request(r, 404,
                                     "Invalid URL path: not a recognized HTTP API endpoint");
    c->kind = rows[c->op].kind;
    c->metering = rows[c->op].metering;
    if (c->kind == CONSUL_ABSENT)
        return consul_reject_request(r, 501, "/v1/%.*s is not supported by this server",
                                     SPAN_ARG(path));
    const char *methods = rows[c->op].methods;
    return http_method_in_list(methods, r->http->method) || refuse_method(r, methods);
}

bool consul_is_unmetered(const struct consul_call *c)
{
    if (c->metering == CONSUL_REGISTRY)
        return !c->entry || !c->entry->has_service;
    if (c->metering != CONSUL_UNLOCKS)
        return c->metering == CONSUL_UNMETERED;
    for (size_t i = 0; i < c->n_ops; i++)
        if (c->ops[i].verb != COORDINATE_UNLOCK)
            return false;
    return c->n_ops > 0;
}

void consul_append_cache_key(const struct consul_call *c, struct buf *out)
{
    buf_u8(out, (uint8_t)c->op);
    buf_u8(out, (uint8_t)(c->passing | c->pretty << 1 | c->text << 2));
    buf_sized(out, c->name_space);
    buf_sized(out, c->name);
    buf_sized(out, c->filter_text);
    buf_varint(out, c->n_tags);
    for (size_t i = 0; i < c->n_tags; i++)
        buf_sized(out, c->tags[i]);
    for (size_t i = 0; i < c->n_node_meta; i++) {
        buf_sized(out, c->node_meta[i].name);
        buf_sized(out, c->node_meta[i].value);
    }
}

bool consul_parse_request(const struct http_request *http, struct arena *arena,
                          struct consul_call *out, struct http_answer *refusal)
{
    struct consul_request_parser r = {
        .http = http, .arena = arena, .call = out, .refusal = refusal
    };
    *out = (struct consul_call){ .op = 0 };
    return read_path(&r) && read_query(&r) && check_dry_run(&r) && rows[out->op].read(&r);
}

bool consul_parse_route_and_query(const struct http_request *http, struct arena *arena,
                                  struct consul_call *out, struct http_answer *refusal)
{
    struct consul_request_parser r = {
        .http = http, .arena = arena, .call = out, .refusal = refusal
    };
    *out = (struct consul_call){ .op = 0 };
    return read_path(&r) && read_query(&r) && check_dry_run(&r);
}

/* ---- plain text responses ---- */

void consul_build_text_response(int status, struct span text, struct http_answer *out)
{
    *out = (struct http_answer){ .status = status, .body = text };
    http_answer_add_header(out, "content-type", SPAN("text/plain; charset=utf-8"));
}

void consul_build_formatted_text_response(struct arena *arena, int status, struct http_answer *out,
                                          const char *format, ...)
{
    va_list args;
    va_start(args, format);
    consul_build_text_response(status, arena_vformat(arena, format, args), out);
    va_end(args);
}

void consul_build_empty_response(struct http_answer *out)
{
    *out = (struct http_answer){ .status = 200 };
}

void consul_build_error_response(enum err e, const char *detail, struct arena *arena,
                                 struct http_answer *out)
{
    static const struct {
        enum err err;
        int status;
        const char *text;
    } known[] = {
        { ERR_PERMISSION_DENIED, 403, "Permission denied" },
        { ERR_USER_EMPTY, 403, "Permission denied" },
        { ERR_AUTH_TOKEN, 403, "ACL not found" },
        { ERR_AUTH_FAILED, 403, "ACL not found" },
        { ERR_AUTH_OLD_REVISION, 403, "ACL not found" },
        { ERR_NO_LEADER, 500, "No cluster leader" },
        { ERR_LEADER_CHANGED, 500, "No cluster leader" },
        { ERR_LEADER_FAILED, 500, "No cluster leader: " CONSUL_OUTCOME_UNKNOWN },
        { ERR_TIMEOUT, 500, "No cluster leader" },
        { ERR_UNHEALTHY, 500, "No cluster leader" },
    };
    if (detail && e == ERR_TIMEOUT) {
        consul_build_formatted_text_response(arena, 500, out, "No cluster leader: %s", detail);
        return;
    }
    for (size_t i = 0; i < sizeof(known) / sizeof(known[0]); i++)
        if (known[i].err == e) {
            consul_build_text_response(known[i].status, span_text(known[i].text), out);
            return;
        }
    /* Replace the default messages of the two errors below. They advise the client to use
     * pagination, which Consul's API does not have. */
    if (!detail && e == ERR_ANSWER_TOO_LARGE)
        detail = "the response is larger than the server sends at once; request less, for example "
                 "with a longer key prefix, a filter or a smaller transaction";
    if (!detail && e == ERR_ANSWERS_FULL)
        detail = "the server is sending too many large responses; try again later";
    consul_build_formatted_text_response(arena, err_http(e), out, "%s",
                                         detail ? detail : err_text(e));
}
