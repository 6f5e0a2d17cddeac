/* Parses and validates check definitions. The fields follow Consul's agent/structs/check_type.go
 * and check_definition.go. */
#include "api/consul/check.h"
#include "base/check.h"
#include "base/format.h"

enum { ALIAS_INTERVAL_MS = 1000 };

#define AT(field) offsetof(struct parsed_check, field)

/* Converts {"Name": ["value", ...]} to lines of the form "Name: value". */
static bool read_headers(struct reading *r, const struct jdoc *v, void *into)
{
    struct texts *out = &((struct parsed_check *)into)->headers;
    size_t n = 0;
    if (v->type != JDOC_OBJECT)
        return consul_type_error(r, v, "Header", "map[string][]string");
    for (uint32_t i = 0; i < v->n; i++)
        n += v->items[i].n;
    struct span *lines = ARENA_ARRAY(r->arena, struct span, n + 1);
    n = 0;
    for (uint32_t i = 0; i < v->n; i++)
        for (uint32_t k = 0; k < v->items[i].n; k++) {
            const struct jdoc *value = &v->items[i].items[k];
            if (v->items[i].type != JDOC_ARRAY || value->type != JDOC_STRING)
                return consul_type_error(r, value, "Header", "string");
            lines[n++] = ARENA_JOIN(r->arena, v->items[i].name, SPAN(": "), value->text);
        }
    *out = (struct texts){ lines, n, true };
    return true;
}

/* H2PingUseTLS defaults to true, so an absent field must be distinguished from false. */
static bool read_h2ping_tls(struct reading *r, const struct jdoc *v, void *into)
{
    if (v->type != JDOC_BOOL)
        return consul_type_error(r, v, "H2PingUseTLS", "bool");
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
    /* Accepted but ignored. */
    { "DisableRedirects", SHAPE_IGNORED, 0, NULL },
    { "Shell", SHAPE_IGNORED, 0, NULL },
    { "OutputMaxSize", SHAPE_IGNORED, 0, NULL },
    { "ProxyHTTP", SHAPE_IGNORED, 0, NULL },
    { "ProxyGRPC", SHAPE_IGNORED, 0, NULL },
    { "Token", SHAPE_IGNORED, 0, NULL },
    { "Namespace", SHAPE_EMPTY, 0, NULL },
    { "Partition", SHAPE_EMPTY, 0, NULL },
    { NULL, SHAPE_EMPTY, 0, NULL },
};

bool consul_read_check_fields(struct reading *r, const struct jdoc *v, struct parsed_check *c)
{
    *c = (struct parsed_check){ .ttl_ms = 0 };
    if (!consul_decode_object(r, v, "Check", members, c))
        return false;
    if (c->args.n == 1 && !c->script.len)
        c->script = c->args.items[0];
    return true;
}

bool good_status(struct span s)
{
    return !s.len || span_is(s, "passing") || span_is(s, "warning") || span_is(s, "critical");
}

/* ---- the type of a check ---- */

static const struct kind {
    const char *type;
    size_t at;
} kinds[] = {
    { "http", AT(http) },   { "tcp", AT(tcp) },       { "udp", AT(udp) },
    { "grpc", AT(grpc) },   { "h2ping", AT(h2ping) }, { "script", AT(script) },
    { "alias", AT(alias) },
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
    return SPAN_NONE;
}

static bool is_count(int64_t n)
{
    return n >= 0 && n <= UINT16_MAX;
}

static const char *unsupported_error(const struct parsed_check *c)
{
    if (c->alias_node.len)
        return "AliasNode is not offered here: AliasService names another service of the same host";
    if (c->args.n > 1)
        return "a script gets no arguments here: Args is the name of a file in check-scripts";
    return is_count(c->successes) && is_count(c->warnings) && is_count(c->failures)
               ? NULL
               : "a number of results in a row is from 0 to 65535";
}

/* Applies the rules of Consul's CheckType.Validate, then rejects unsupported features. */
bool consul_validate_check(struct reading *r, const struct parsed_check *c)
{
    const char *why = NULL, *type;
    bool alias = c->alias.len || c->alias_node.len;
    bool asks = target_of(c, &type).len || c->args.n || c->foreign;
    if (c->interval_ms > 0 && c->ttl_ms > 0)
        why = "Interval and TTL cannot both be specified";
    else if (asks && !alias && c->interval_ms <= 0)
        why = "Interval must be > 0 for Script, HTTP, or TCP checks";
    else if (alias && c->ttl_ms > 0)
        why = "TTL must be not be set for Alias checks";
    else if (!asks && !alias && c->ttl_ms <= 0)
        why = "TTL must be > 0 for TTL checks";
    else
        why = unsupported_error(c);
    if (why)
        return refuse(r, 400, "Invalid check: %s", why);
    return !c->foreign ||
           refuse(r, 400, "Invalid check: %s checks are not offered here: use a TTL", c->foreign);
}

struct catalog_check check_taken(const struct parsed_check *g)
{
    const char *type;
    struct span target = target_of(g, &type);
    struct catalog_check c = { .id = g->id,
                               .name = g->name,
                               .notes = g->notes,
                               .type = span_text(type),
                               .target = target,
                               .method = g->method,
                               .body = g->body,
                               .server_name = g->server_name,
                               .headers = g->headers.items,
                               .n_headers = g->headers.n,
                               .tls = (g->grpc.len && g->grpc_tls) || (g->tcp.len && g->tcp_tls) ||
                                      (g->h2ping.len && g->h2ping_tls != OPTIONAL_FALSE),
                               .skip_verify = g->skip_verify,
                               .failures = (uint16_t)g->failures,
                               .warnings = (uint16_t)g->warnings,
                               .successes = (uint16_t)g->successes,
                               .interval_ms = g->alias.len ? ALIAS_INTERVAL_MS : g->interval_ms,
                               .timeout_ms = g->timeout_ms,
                               .ttl_ms = g->ttl_ms,
                               .hide_after_ms = g->hide_after_ms,
                               .initial = CATALOG_CRITICAL };
    if (c.hide_after_ms > 0 && c.hide_after_ms < CONSUL_HIDE_MIN_MS)
        c.hide_after_ms = CONSUL_HIDE_MIN_MS;
    if (g->status.len)
        CHECK(catalog_status_read(g->status, &c.initial));
    c.status = c.initial;
    return c;
}
