/* Validates the health checks of a registration: members must be able to run them. */
#include "io/tcp/tcp.h"
#include "link/probe/probe.h"
#include "node/registry/registry_int.h"

const char *registry_validate_health_check(struct node *n, const struct catalog_check *c)
{
    struct probe_options words = {
        .method = c->method, .body = c->body, .headers = c->headers, .n_headers = c->n_headers
    };
    struct probe_target t;
    enum probe_kind kind;
    if (!c->target.len)
        return NULL;
    if (!probe_parse_kind(c->type, &kind))
        return "unknown kind of check";
    struct span target = tcp_resolve_port(c->target, c->type, &n->turn);
    if (!probe_parse_target(kind, target, c->tls, &t))
        return kind == PROBE_HTTP     ? "http must be a URL such as http://10.0.0.5:8080/health"
               : kind == PROBE_SCRIPT ? "script must be the name of a file in the members' folder"
                                      : "the target of a check must be HOST:PORT";
    if (t.tls && kind == PROBE_UDP)
        return "UDP checks cannot use TLS";
    return probe_validate_options(&words);
}

const char *registry_validate_health_checks(struct node *n, const struct catalog_record *r)
{
    const char *why = NULL;
    for (size_t i = 0; i < r->n_checks && !why; i++)
        why = registry_validate_health_check(n, &r->checks[i]);
    return why;
}

void registry_record_who_registered_checks(struct call *call, struct catalog_check *checks,
                                           size_t n)
{
    for (struct catalog_check *c = checks; n--; c++) {
        if (!c->target.len)
            continue;
        if (call_authorize(call, call_acl_resource_for_key(CALL_ADMIN, SPAN_NONE)) == ERR_OK)
            c->source = SPAN(CATALOG_SOURCE_ROOT);
        else if (!call->from->relayed)
            c->source = registry_get_caller_host_ip(call, &call->http);
    }
}
