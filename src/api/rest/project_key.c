/* Completes the requests of a project's application key. */
#include "api/rest/project_key.h"
#include "api/rest/admin/region.h"
#include "api/rest/push/push.h"
#include "api/rest/rest_int.h"

enum {
    ENVIRONMENT = 1 << 0, /* The route has the parameter environment. */
    PREFIX = 1 << 1,      /* It selects configs with the parameter prefix. */
    HEADER = 1 << 2,      /* X-Confman-Environment can name the environment. */
    SELECTOR = 1 << 3,    /* So can Flagd-Selector. */
};

static const uint8_t parameters[REST_ROUTES] = {
    [ROUTE_CONFIG] = ENVIRONMENT,
    [ROUTE_TXN] = ENVIRONMENT,
    [ROUTE_HISTORY] = ENVIRONMENT,
    [ROUTE_CONFIG_LIST] = ENVIRONMENT | PREFIX,
    [ROUTE_DIFF] = ENVIRONMENT | PREFIX,
    [ROUTE_EXPORT] = ENVIRONMENT | PREFIX,
    [ROUTE_DOCUMENT] = ENVIRONMENT | PREFIX,
    [ROUTE_WATCH] = ENVIRONMENT | PREFIX,
    [ROUTE_DELIVERIES] = ENVIRONMENT | PREFIX,
    [ROUTE_FLAGS] = ENVIRONMENT | HEADER,
    [ROUTE_FLAG] = ENVIRONMENT | HEADER,
    [ROUTE_FLAG_EVALUATE] = ENVIRONMENT | HEADER,
    [ROUTE_FLAG_EXPLAIN] = ENVIRONMENT | HEADER,
    [ROUTE_SEGMENTS] = ENVIRONMENT | HEADER,
    [ROUTE_SEGMENT] = ENVIRONMENT | HEADER,
    [ROUTE_FLAG_USAGE] = ENVIRONMENT | HEADER,
    [ROUTE_OUTCOMES] = ENVIRONMENT | HEADER,
    [ROUTE_CERTIFICATES] = ENVIRONMENT,
    [ROUTE_CERTIFICATE_SERVED] = ENVIRONMENT,
    [ROUTE_CERTIFICATE_ACME] = ENVIRONMENT,
    [ROUTE_OFREP_ONE] = ENVIRONMENT | HEADER | SELECTOR,
    [ROUTE_OFREP_ALL] = ENVIRONMENT | HEADER | SELECTOR,
    [ROUTE_OFREP_EVENTS] = ENVIRONMENT | HEADER | SELECTOR,
};

struct given {
    bool environment, configs, flags;
};

static enum err note_parameter(void *context, struct span name, struct span value)
{
    struct given *given = context;
    given->environment |= span_is(name, "environment");
    given->configs |= span_is(name, "key") || (span_is(name, "prefix") && value.len);
    given->flags |= span_is(name, "flags");
    return ERR_OK;
}

static void add_parameter(struct span *query, struct span name, struct span value,
                          struct arena *arena)
{
    *query = ARENA_JOIN(arena, *query, query->len ? SPAN("&") : SPAN(""), name, SPAN("="), value);
}

/* A write of a config does not read X-Confman-Environment, but must not go to another environment
 * than that header names. Without the key's environment, it is refused. */
static bool header_has_environment(const struct http_request *http, unsigned options, bool flags)
{
    struct span value;
    bool counts = options & HEADER || flags || !http_method_in_list("GET, HEAD", http->method);
    return (counts && http_header_find(http, "x-confman-environment", &value)) ||
           (options & SELECTOR && flag_selector_has_environment(http));
}

bool rest_key_complete_query(const struct project_role *key, struct http_request *http,
                             struct arena *arena)
{
    int route = rest_route_of_path(http->path);
    unsigned options = route < 0 ? 0 : parameters[route];
    struct given given = { .environment = false };
    if (!options || http_query_each(http->query, arena, note_parameter, &given) != ERR_OK)
        return false;
    bool lacks_environment = key->environment.len && !given.environment &&
                             !header_has_environment(http, options, given.flags);
    bool lacks_prefix = options & PREFIX && !given.configs && !given.flags;
    if (lacks_environment)
        add_parameter(&http->query, SPAN("environment"), key->environment, arena);
    if (lacks_prefix) {
        query_remove_params_by_name(&http->query, SPAN("prefix"), arena);
        add_parameter(&http->query, SPAN("prefix"), ARENA_JOIN(arena, key->project, SPAN("/")),
                      arena);
    }
    return lacks_environment || lacks_prefix;
}

void rest_key_complete_call(const struct project_role *key, struct rest_call *call,
                            struct arena *arena)
{
    if (call->route == ROUTE_SPRING && key->environment.len)
        spring_complete_profiles(call, key->project, arena_copy(arena, key->environment));
    else if (call->route == ROUTE_FLAGS)
        flag_list_narrow(call, ARENA_JOIN(arena, key->project, SPAN(".")));
    else if (call->route == ROUTE_SUBSCRIBE && call->push->ask == PUSH_SUBSCRIBE)
        rest_key_complete_subscription(key, call->push, arena);
}

void rest_key_complete_subscription(const struct project_role *key, struct push_message *m,
                                    struct arena *arena)
{
    if (m->topic == PUSH_OF_DRAFTS || m->topic == PUSH_OF_SERVICES)
        return;
    if (!m->has_environment && key->environment.len)
        m->environment = arena_copy(arena, key->environment);
    /* With `reads`, the client needs every config that its own ones could refer to. */
    if (m->has_text && !m->text.len && !m->has_reads)
        m->text =
            ARENA_JOIN(arena, key->project, m->kind == DELIVERY_FLAGS ? SPAN(".") : SPAN("/"));
}
