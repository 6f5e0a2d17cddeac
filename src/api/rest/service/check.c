/* Parses the health checks of a service registration, which cluster members run against the
 * instance. */
#include "api/rest/rest_int.h"
#include "api/rest/service/service.h"
#include "base/format.h"
#include "api/rest/service/check.h"

enum { DEFAULT_FAILURES = 3, ALIAS_INTERVAL_S = 1 };

struct check_parser {
    struct catalog_check *check;
    int64_t interval_s, timeout_s, failures, warnings, successes;
    struct arena *arena;
};

static bool parse_text(const struct jdoc *v, struct span *out)
{
    *out = v->type == JDOC_STRING ? v->text : SPAN_NONE;
    return v->type == JDOC_STRING;
}

static const char *const kinds[] = { "http", "tcp", "udp", "grpc", "h2ping", "script", "alias" };

static bool is_kind(struct span name)
{
    for (size_t i = 0; i < sizeof(kinds) / sizeof(kinds[0]); i++)
        if (span_is(name, kinds[i]))
            return true;
    return false;
}

/* Converts {"Name": "value"} to lines of the form "Name: value". */
static bool parse_headers(const struct jdoc *v, struct check_parser *g)
{
    struct span *lines = ARENA_ARRAY(g->arena, struct span, v->n + 1);
    if (v->type != JDOC_OBJECT)
        return false;
    for (uint32_t i = 0; i < v->n; i++) {
        if (v->items[i].type != JDOC_STRING)
            return false;
        lines[i] = ARENA_JOIN(g->arena, v->items[i].name, SPAN(": "), v->items[i].text);
    }
    g->check->headers = lines;
    g->check->n_headers = v->n;
    return true;
}

static const char *parse_number_field(const struct jdoc *v, struct check_parser *g)
{
    const struct {
        const char *name, *rule;
        int64_t *out, least, most;
    } numbers[] = {
        { "interval_s", "interval_s of a check must be a number from 1 to 86400", &g->interval_s, 1,
          SERVICE_TTL_MAX_S },
        { "timeout_s", "timeout_s of a check must be a number from 1 to 86400", &g->timeout_s, 1,
          SERVICE_TTL_MAX_S },
        { "failures", "failures of a check must be a number from 1 to 1000", &g->failures, 1,
          1000 },
        { "warnings", "warnings of a check must be a number from 0 to 1000", &g->warnings, 0,
          1000 },
        { "successes", "successes of a check must be a number from 1 to 1000", &g->successes, 1,
          1000 },
    };
    for (size_t i = 0; i < sizeof(numbers) / sizeof(numbers[0]); i++) {
        if (!span_is(v->name, numbers[i].name))
            continue;
        bool ok = jdoc_to_uint(v, numbers[i].out) && *numbers[i].out >= numbers[i].least &&
                  *numbers[i].out <= numbers[i].most;
        return ok ? NULL : numbers[i].rule;
    }
    return "a check must have one of http, tcp, udp, grpc, h2ping, script or alias, and may have "
           "interval_s, timeout_s, failures, warnings, successes, method, headers, body, tls, "
           "server_name, skip_verify";
}

static const char *parse_field(const struct jdoc *v, struct check_parser *g)
{
    struct catalog_check *c = g->check;
    if (v->type == JDOC_NULL)
        return NULL;
    if (is_kind(v->name)) {
        if (c->target.len)
            return "a check can have only one target; define a separate check for each";
        c->type = v->name;
        return parse_text(v, &c->target) && c->target.len
                   ? NULL
                   : "the target of a check must be a string";
    }
    if (span_is(v->name, "method"))
        return parse_text(v, &c->method) ? NULL : "method must be a string such as HEAD";
    if (span_is(v->name, "body"))
        return parse_text(v, &c->body) ? NULL : "body must be a string";
    if (span_is(v->name, "server_name"))
        return parse_text(v, &c->server_name) ? NULL : "server_name must be a string";
    if (span_is(v->name, "headers"))
        return parse_headers(v, g) ? NULL : "headers must be an object of strings";
    bool tls = span_is(v->name, "tls");
    if (!tls && !span_is(v->name, "skip_verify"))
        return parse_number_field(v, g);
    *(tls ? &c->tls : &c->skip_verify) = v->truth;
    return v->type == JDOC_BOOL ? NULL : "tls and skip_verify must be true or false";
}

const char *service_parse_health_check(const struct jdoc *v, struct arena *arena,
                                       struct catalog_check *c)
{
    struct check_parser g = { .check = c,
                              .timeout_s = SERVICE_TIMEOUT_S,
                              .failures = DEFAULT_FAILURES,
                              .successes = 1,
                              .arena = arena };
    *c = (struct catalog_check){ .initial = CATALOG_CRITICAL };
    if (v->type != JDOC_OBJECT)
        return "a check must be an object such as {\"http\": \"http://10.0.0.5:8080/health\"}";
    for (uint32_t i = 0; i < v->n; i++) {
        const char *why = parse_field(&v->items[i], &g);
        if (why)
            return why;
    }
    bool alias = span_is(c->type, "alias");
    if (!g.interval_s)
        g.interval_s = alias ? ALIAS_INTERVAL_S : SERVICE_INTERVAL_S;
    c->interval_ms = g.interval_s * 1000;
    c->timeout_ms = g.timeout_s * 1000;
    c->failures = alias ? 1 : (uint16_t)g.failures;
    c->warnings = (uint16_t)g.warnings;
    c->successes = (uint16_t)(g.successes > 1 ? g.successes : 0);
    return c->target.len ? NULL
                         : "a check needs a target, such as \"http\": \"http://10.0.0.5:8080/\"";
}
