/* Parses and validates check definitions. The fields follow Consul's agent/structs/check_type.go
 * and check_definition.go.
 *
 * Unlike in Consul, the thresholds for successes and failures also apply to a check's first result,
 * except for a first success of a check that the members run. */
#include "api/consul/check.h"
#include "base/check.h"
#include "base/format.h"
#include "base/redact.h"

enum { ALIAS_INTERVAL_MS = 1000 };

#define AT(field) offsetof(struct parsed_check, field)

/* Converts {"Name": ["value", ...]} to lines of the form "Name: value". */
static bool read_headers(struct consul_request_parser *r, const struct jdoc *v, void *into)
{
    struct texts *out = &((struct parsed_check *)into)->headers;
    size_t n = 0, name_bytes = 0;
    if (v->type != JDOC_OBJECT)
        return consul_reject_wrong_json_type(r, v, "Header", "map[string][]string");
    for (uint32_t i = 0; i < v->n; i++) {
        n += v->items[i].n;
        name_bytes += v->items[i].n * v->items[i].name.len;
    }
    if (name_bytes > CATALOG_RECORD_MAX)
        return consul_reject_request(
            r, 400, "Invalid check: the header names exceed 64 KiB, counted once per value");
    struct span *lines = ARENA_ARRAY(r->arena, struct span, n + 1);
    n = 0;
    for (uint32_t i = 0; i < v->n; i++)
        for (uint32_t k = 0; k < v->items[i].n; k++) {
            const struct jdoc *value = &v->items[i].items[k];
            if (v->items[i].type != JDOC_ARRAY || value->type != JDOC_STRING)
                return consul_reject_wrong_json_type(r, value, "Header", "string");
            lines[n++] = ARENA_JOIN(r->arena, v->items[i].name, SPAN(": "), value->text);
        }
    *out = (struct texts){ lines, n, true };
    return true;
}

/* H2PingUseTLS defaults to true, so an absent field must be distinguished from false. */
static bool read_h2ping_tls(struct consul_request_parser *r, const struct jdoc *v, void *into)
{
    if (v->type != JDOC_BOOL)
        return consul_reject_wrong_json_type(r, v, "H2PingUseTLS", "bool");
    ((struct parsed_check *)into)->h2ping_tls = v->truth ? OPTIONAL_TRUE : OPTIONAL_FALSE;
    return true;
}

static const struct member members[] = {
    { "CheckID", SHAPE_TEXT, AT(id), NULL },
    { "ID", SHAPE_TEXT, AT(id), NULL },
    { "Name", SHAPE_TEXT, AT(name), NULL },
    { "Notes", SHAPE_TEXT, AT(notes), NULL },
    { "Status", SHAPE_TEXT, AT(status), NULL },
    { "ServiceID", SHAPE_TEXT, AT(service_id), NULL },
    { "TTL", SHAPE_DURATION, AT(ttl_ms), NULL },
    { "Interval", SHAPE_DURATION, AT(interval_ms), NULL },
    { "Timeout", SHAPE_DURATION, AT(timeout_ms), NULL },
    { "DeregisterCriticalServiceAfter", SHAPE_DURATION, AT(hide_after_ms), NULL },
    { "HTTP", SHAPE_TEXT, AT(http), NULL },
    { "TCP", SHAPE_TEXT, AT(tcp), NULL },
    { "UDP", SHAPE_TEXT, AT(udp), NULL },
    { "GRPC", SHAPE_TEXT, AT(grpc), NULL },
    { "H2PING", SHAPE_TEXT, AT(h2ping), NULL },
    { "Script", SHAPE_TEXT, AT(script), NULL },
    { "Args", SHAPE_TEXTS, AT(args), NULL },
    { "ScriptArgs", SHAPE_TEXTS, AT(args), NULL },
    { "AliasService", SHAPE_TEXT, AT(alias), NULL },
    { "AliasNode", SHAPE_TEXT, AT(alias_node), NULL },
    { "DockerContainerID", SHAPE_TARGET, AT(foreign), NULL },
    { "OSService", SHAPE_TARGET, AT(foreign), NULL },
    { "Method", SHAPE_TEXT, AT(method), NULL },
    { "Body", SHAPE_TEXT, AT(body), NULL },
    { "Header", SHAPE_CUSTOM, 0, read_headers },
    { "GRPCUseTLS", SHAPE_BOOLEAN, AT(grpc_tls), NULL },
    { "TCPUseTLS", SHAPE_BOOLEAN, AT(tcp_tls), NULL },
    { "H2PingUseTLS", SHAPE_CUSTOM, 0, read_h2ping_tls },
    { "TLSServerName", SHAPE_TEXT, AT(server_name), NULL },
    { "TLSSkipVerify", SHAPE_BOOLEAN, AT(skip_verify), NULL },
    { "SuccessBeforePassing", SHAPE_INTEGER, AT(successes), NULL },
    { "FailuresBeforeWarning", SHAPE_INTEGER, AT(warnings), NULL },
    { "FailuresBeforeCritical", SHAPE_INTEGER, AT(failures), NULL },
    { "DisableRedirects", SHAPE_BOOLEAN, AT(no_redirects), NULL },
    { "OutputMaxSize", SHAPE_INTEGER, AT(output_max), NULL },
    { "AgentCheckType", SHAPE_TEXT, AT(agent_type), NULL },
    /* Shell is ignored: Consul uses it only for Docker checks, which confman rejects. So are
     * ProxyHTTP and ProxyGRPC, which only Consul's mesh uses. */
    { "Shell", SHAPE_IGNORED, 0, NULL },
    { "ProxyHTTP", SHAPE_IGNORED, 0, NULL },
    { "ProxyGRPC", SHAPE_IGNORED, 0, NULL },
    { "Token", SHAPE_IGNORED, 0, NULL }, /* As in Consul, the request's token counts. */
    { "Namespace", SHAPE_EMPTY, 0, NULL },
    { "Partition", SHAPE_EMPTY, 0, NULL },
    { NULL, SHAPE_EMPTY, 0, NULL },
};

/* If a check has several targets, keeps only the first in the order below, because Consul
 * probes only that one. */
static void keep_first_target(struct parsed_check *c)
{
    struct span *targets[] = { &c->http, &c->tcp, &c->udp, &c->grpc, &c->h2ping, &c->script };
    bool found = false;
    for (size_t i = 0; i < sizeof(targets) / sizeof(targets[0]); i++) {
        if (found)
            *targets[i] = SPAN_NONE;
        found = found || targets[i]->len;
    }
    if (found && !c->script.len)
        c->args.n = 0;
}

bool consul_decode_check_fields(struct consul_request_parser *r, const struct jdoc *v,
                                struct parsed_check *c)
{
    *c = (struct parsed_check){ .ttl_ms = 0 };
    if (!consul_decode_object(r, v, "Check", members, c))
        return false;
    if (c->args.n && !c->script.len)
        c->script = c->args.items[0];
    keep_first_target(c);
    if (c->no_redirects && c->http.len)
        c->http = ARENA_JOIN(r->arena, c->http, SPAN(CATALOG_NO_REDIRECTS));
    return true;
}

bool consul_is_valid_check_status(struct span s)
{
    return !s.len || span_is(s, "passing") || span_is(s, "warning") || span_is(s, "critical");
}

/* ---- the type of a check ---- */

static const struct kind {
    const char *type, *field, *tls_field;
    size_t at;
} kinds[] = {
    { "http", "HTTP", NULL, AT(http) },
    { "tcp", "TCP", "TCPUseTLS", AT(tcp) },
    { "udp", "UDP", NULL, AT(udp) },
    { "grpc", "GRPC", "GRPCUseTLS", AT(grpc) },
    { "h2ping", "H2PING", "H2PingUseTLS", AT(h2ping) },
    { "script", "ScriptArgs", NULL, AT(script) },
    { "alias", "AliasService", NULL, AT(alias) },
};

static struct span target_of(const struct parsed_check *c, const char **type)
{
    for (size_t i = 0; i < sizeof(kinds) / sizeof(kinds[0]); i++) {
        const struct span *text = (const struct span *)((const uint8_t *)c + kinds[i].at);
        if (text->len) {
            *type = kinds[i].type;
            return *text;
        }
    }
    *type = "ttl";
    for (size_t i = 0; i < sizeof(kinds) / sizeof(kinds[0]); i++)
        if (span_is(c->agent_type, kinds[i].type))
            *type = kinds[i].type;
    return SPAN_NONE;
}

static size_t count_targets(const struct parsed_check *c)
{
    size_t n = 0;
    for (size_t i = 0; i < sizeof(kinds) / sizeof(kinds[0]); i++)
        n += ((const struct span *)((const uint8_t *)c + kinds[i].at))->len > 0;
    return n;
}

static bool is_count(int64_t n)
{
    return n >= 0 && n <= UINT16_MAX;
}

static const char *unsupported_error(const struct consul_request_parser *r,
                                     const struct parsed_check *c)
{
    const char *type;
    if (c->agent_type.len &&
        (r->for_agent || target_of(c, &type).len || !span_is(c->agent_type, type)))
        return "AgentCheckType is for confman agent to send to the members: leave it out";
    if (c->alias_node.len)
        return "AliasNode is not supported: AliasService names another service of the same host";
    if (count_targets(c) > 1)
        return "an alias check has no other target: register a check for each";
    if (c->args.n > 1 && !r->for_agent)
        return "script arguments are not supported: Args must be the name of a file in "
               "check-scripts";
    return is_count(c->successes) && is_count(c->warnings) && is_count(c->failures)
               ? NULL
               : "success and failure thresholds must be from 0 to 65535";
}

bool consul_validate_check_id(struct consul_request_parser *r, struct span id,
                              struct span service_id)
{
    struct span prefix = SPAN("_service_maintenance:");
    bool of_service = span_starts(id, prefix);
    if (service_id.len && span_is(id, CONSUL_HOST_CHECK))
        return consul_reject_request(
            r, 400, "Invalid check: the ID \"" CONSUL_HOST_CHECK "\" is reserved for the node");
    if (!of_service && !span_is(id, "_node_maintenance"))
        return true;
    bool is_own = of_service && span_equal(span_from(id, prefix.len), service_id);
    if (!r->for_agent && (is_own || !service_id.len))
        return true;
    return consul_reject_request(
        r, 400, "Invalid check: the ID \"%.*s\" is reserved for maintenance mode", SPAN_ARG(id));
}

/* Applies the rules of Consul's CheckType.Validate, then rejects unsupported features. */
bool consul_validate_check(struct consul_request_parser *r, const struct parsed_check *c)
{
    const char *why = NULL, *type;
    bool alias = c->alias.len || c->alias_node.len;
    bool is_active = target_of(c, &type).len || c->args.n || c->foreign;
    if (c->interval_ms > 0 && c->ttl_ms > 0)
        why = "Interval and TTL cannot both be specified";
    else if (is_active && !alias && c->interval_ms <= 0)
        why = "Interval must be > 0 for Script, HTTP, or TCP checks";
    else if (alias && c->ttl_ms > 0)
        why = "TTL must be not be set for Alias checks";
    else if (!is_active && !alias && c->ttl_ms <= 0)
        why = "TTL must be > 0 for TTL checks";
    else if (c->output_max < 0)
        why = "MaxOutputMaxSize must be positive";
    else
        why = unsupported_error(r, c);
    if (why)
        return consul_reject_request(r, 400, "Invalid check: %s", why);
    return !c->foreign ||
           consul_reject_request(r, 400, "Invalid check: %s checks are not supported: use a TTL",
                                 c->foreign);
}

struct catalog_check consul_convert_to_catalog_check(const struct parsed_check *check)
{
    const char *type;
    struct span target = target_of(check, &type);
    struct catalog_check c = { .id = check->id,
                               .name = check->name,
                               .notes = check->notes,
                               .type = span_text(type),
                               .target = target,
                               .method = check->method,
                               .body = check->body,
                               .server_name = check->server_name,
                               .headers = check->headers.items,
                               .n_headers = check->headers.n,
                               .tls = (check->grpc.len && check->grpc_tls) ||
                                      (check->tcp.len && check->tcp_tls) ||
                                      (check->h2ping.len && check->h2ping_tls != OPTIONAL_FALSE),
                               .skip_verify = check->skip_verify,
                               .failures = (uint16_t)check->failures,
                               .warnings = (uint16_t)check->warnings,
                               .successes = (uint16_t)check->successes,
                               .interval_ms =
                                   check->alias.len ? ALIAS_INTERVAL_MS : check->interval_ms,
                               .timeout_ms = check->timeout_ms,
                               .ttl_ms = check->ttl_ms,
                               .hide_after_ms = check->hide_after_ms,
                               .initial = CATALOG_CRITICAL };
    if (check->output_max > 0)
        c.output_max = (uint16_t)(check->output_max < CATALOG_OUTPUT_MAX ? check->output_max
                                                                         : CATALOG_OUTPUT_MAX);
    if (check->status.len)
        CHECK(catalog_parse_status(check->status, &c.initial));
    c.status = c.initial;
    return c;
}

/* ---- definitions in responses ---- */

/* Writes a duration as Go prints it, such as "1m30s", unless it is 0. It is capped at Go's maximum
 * of about 292 years, because Go clients reject a whole list that contains a longer one. */
static void write_duration(struct jsonw *w, const char *name, int64_t ms, struct arena *arena)
{
    if (ms > INT64_MAX / 1000000)
        ms = INT64_MAX / 1000000;
    long long s = ms / 1000;
    struct buf b;
    if (ms <= 0)
        return;
    buf_open(&b, arena->alloc);
    if (s >= 3600)
        buf_format(&b, "%lldh", s / 3600);
    if (s >= 60)
        buf_format(&b, "%lldm", s / 60 % 60);
    buf_format(&b, "%lld", s ? s % 60 : (long long)ms);
    if (s && ms % 1000) {
        buf_format(&b, ".%03d", (int)(ms % 1000));
        while (b.data[b.len - 1] == '0')
            b.len--;
    }
    buf_text(&b, s ? "s" : "ms");
    jsonw_put_text(w, name, arena_take(arena, &b));
}

static struct span header_name(struct span line)
{
    const uint8_t *colon = line.len ? memchr(line.data, ':', line.len) : NULL;
    return colon ? span_of(line.data, (size_t)(colon - line.data)) : line;
}

/* Writes a check's headers as {"Name": ["value", ...]}. Relies on read_headers having stored the
 * values of one name on consecutive lines. */
static void write_headers(struct jsonw *w, const struct catalog_check *c)
{
    jsonw_put_object(w, "Header");
    for (size_t i = 0; i < c->n_headers;) {
        struct span name = header_name(c->headers[i]);
        jsonw_key(w, name);
        jsonw_array(w);
        for (; i < c->n_headers && span_equal(header_name(c->headers[i]), name); i++) {
            struct span value = span_from(c->headers[i], name.len + (name.len < c->headers[i].len));
            jsonw_text(w, span_from(value, span_starts(value, SPAN(" "))));
        }
        jsonw_array_end(w);
    }
    jsonw_object_end(w);
}

static void write_target(struct jsonw *w, const struct catalog_check *c, struct span target)
{
    for (size_t i = 0; i < sizeof(kinds) / sizeof(kinds[0]); i++) {
        if (!span_is(c->type, kinds[i].type))
            continue;
        if (kinds[i].at == AT(script))
            jsonw_put_texts(w, kinds[i].field, &target, 1);
        else
            jsonw_put_text(w, kinds[i].field, target);
        if (c->tls && kinds[i].tls_field)
            jsonw_put_bool(w, kinds[i].tls_field, true);
    }
}

void consul_write_check_definition_json(struct jsonw *w, const struct catalog_check *c,
                                        bool include_credentials, struct arena *arena)
{
    jsonw_put_object(w, "Definition");
    if (c && !c->ttl_ms) {
        struct span url = catalog_get_health_check_url(c);
        write_duration(w, "Interval", c->interval_ms, arena);
        write_duration(w, "Timeout", c->timeout_ms, arena);
        if (c->hide_after_ms != NEVER_HIDE_MS)
            write_duration(w, "DeregisterCriticalServiceAfter", c->hide_after_ms, arena);
        jsonw_put_number_if_set(w, "OutputMaxSize", c->output_max);
        if (url.len)
            write_target(
                w, c, include_credentials ? url : span_text(redact_url_if_sensitive(url, arena)));
        jsonw_put_text_if_set(w, "Method", c->method);
        jsonw_put_text_if_set(w, "Body", include_credentials ? c->body : SPAN_NONE);
        if (include_credentials && c->n_headers)
            write_headers(w, c);
        jsonw_put_text_if_set(w, "TLSServerName", c->server_name);
        jsonw_put_bool_if_set(w, "TLSSkipVerify", c->skip_verify);
        if (!catalog_http_check_follows_redirects(c))
            jsonw_put_bool(w, "DisableRedirects", true);
    }
    jsonw_object_end(w);
}
