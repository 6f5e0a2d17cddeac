/* Parses requests to /v1/regions and /v1/conflicts, which the node then handles. */
#include "api/rest/admin/region.h"
#include "api/rest/change/change.h"

struct request_parser {
    struct region_rest_request *request;
    struct arena *arena;
    const char **detail;
};

/* Maps a route, an HTTP method and the ":action" suffix of the path to a verb. */
static const struct action {
    enum rest_route route;
    const char *methods, *suffix;
    enum region_verb verb;
    const char *members[6]; /* fields allowed in the body */
} actions[] = {
    { ROUTE_REGIONS, "GET, HEAD", "", REGIONS_STATUS, { NULL } },
    { ROUTE_REGIONS_ACTION, "GET, HEAD", "health", REGIONS_HEALTH, { NULL } },
    { ROUTE_REGIONS_ACTION, "GET, HEAD", "explain", REGIONS_EXPLAIN, { NULL } },
    { ROUTE_REGIONS_ACTION,
      "POST",
      "share",
      REGIONS_SHARE,
      { "prefix", "policy", "regions", "webhook", "force" } },
    { ROUTE_REGIONS_ACTION, "POST", "unshare", REGIONS_UNSHARE, { "prefix" } },
    { ROUTE_REGIONS_ACTION, "POST", "home", REGIONS_HOME, { "prefix", "region", "force" } },
    { ROUTE_REGIONS_ACTION, "POST", "failover", REGIONS_FAILOVER, { "region", "from" } },
    { ROUTE_REGIONS_ACTION, "POST", "recover", REGIONS_RECOVER, { "from" } },
    { ROUTE_REGIONS_ACTION, "POST", "withdraw", REGIONS_WITHDRAW, { NULL } },
    { ROUTE_REGIONS_ACTION, "POST", "restamp", REGIONS_RESTAMP, { NULL } },
    { ROUTE_REGIONS_ACTION, "POST", "repair", REGIONS_REPAIR, { "region" } },
    { ROUTE_REGIONS_ACTION, "POST", "rejoin", REGIONS_REJOIN, { "region" } },
    { ROUTE_REGIONS_ACTION, "POST", "accept-clock", REGIONS_ACCEPT_CLOCK, { NULL } },
    { ROUTE_REGIONS_ACTION, "POST", "failover-mode", REGIONS_FAILOVER_MODE, { "mode" } },
    { ROUTE_REGION, "POST", "mark", REGIONS_MARK, { "kind" } },
    { ROUTE_REGION, "GET, HEAD", "", REGIONS_STATUS, { NULL } },
    { ROUTE_REGION, "PUT", "", REGIONS_ADD, { "peers" } },
    { ROUTE_REGION, "DELETE", "", REGIONS_REMOVE, { NULL } },
    { ROUTE_REGION, "GET, HEAD", "what-if-lost", REGIONS_WHAT_IF_LOST, { NULL } },
    { ROUTE_REGION, "POST", "drain", REGIONS_DRAIN, { NULL } },
    { ROUTE_REGION, "POST", "drill", REGIONS_DRILL, { NULL } },
    { ROUTE_CONFLICTS, "GET, HEAD", "", REGIONS_CONFLICTS, { NULL } },
    { ROUTE_CONFLICT, "GET, HEAD", "", REGIONS_CONFLICT, { NULL } },
    { ROUTE_CONFLICT, "DELETE", "", REGIONS_DISCARD, { NULL } },
    { ROUTE_CONFLICT, "POST", "restore", REGIONS_RESTORE, { NULL } },
};

static const struct action *action_of(const struct rest_call *c, struct span method,
                                      struct span *name)
{
    const uint8_t *colon = name->len ? memchr(name->data, ':', name->len) : NULL;
    struct span suffix = SPAN_NONE;
    if (c->route == ROUTE_REGIONS_ACTION) {
        suffix = *name;
        name->len = 0;
    } else if (colon) {
        suffix = span_from(*name, (size_t)(colon - name->data) + 1);
        name->len -= suffix.len + 1;
    }
    for (size_t i = 0; i < sizeof(actions) / sizeof(*actions); i++)
        if ((int)actions[i].route == c->route && span_is(suffix, actions[i].suffix) &&
            http_method_in_list(actions[i].methods, method))
            return &actions[i];
    return NULL;
}

/* ---- query parameters ---- */

static bool read_policy(struct span value, struct region_rest_request *a)
{
    if (span_starts(value, SPAN("home:"))) {
        a->preview = POLICY_HOME;
        a->name = span_from(value, sizeof("home:") - 1);
        return region_name_is_valid(a->name);
    }
    a->preview = span_is(value, "siblings") ? POLICY_SIBLINGS : POLICY_FIRST_WRITER;
    return span_is(value, "siblings") || span_is(value, "first-writer");
}

static enum err parse_number(const struct request_parser *r, struct span value, int64_t max,
                             int64_t *out, const char *rule)
{
    *r->detail = rule;
    return query_parse_int(value, 1, max, out);
}

/* A conflict ID is four hexadecimal numbers separated by hyphens. All but the third have a fixed
 * width. */
static bool is_conflict_id(struct span id)
{
    enum { DIGITS = 16 };
    if (id.len < 3 * (DIGITS + 1) + 1 || id.len > 3 * (DIGITS + 1) + DIGITS)
        return false;
    for (size_t i = 0; i < id.len; i++) {
        bool hyphen = i == DIGITS || i == 2 * DIGITS + 1 || i == id.len - DIGITS - 1;
        if (!id.data[i] || !strchr(hyphen ? "-" : "0123456789abcdef", id.data[i]))
            return false;
    }
    return true;
}

static enum err parse_conflicts_param(const struct request_parser *r, struct span name,
                                      struct span value)
{
    struct region_rest_request *a = r->request;
    if (span_is(name, "limit"))
        return parse_number(r, value, REST_PAGE_MAX, &a->limit, "limit must be from 1 to 1000");
    *r->detail = "preview must be first-writer, siblings or home:REGION";
    if (span_is(name, "preview"))
        return read_policy(value, a) ? ERR_OK : ERR_BAD_REQUEST;
    *r->detail = "page_token must be the next_page_token of the previous page";
    if (span_is(name, "page_token") && value.len && !is_conflict_id(value))
        return ERR_BAD_REQUEST;
    *r->detail =
        "unknown query parameter; the valid ones are: prefix limit page_token preview region";
    if (span_is(name, "prefix"))
        a->prefix = value;
    else if (span_is(name, "page_token"))
        a->after = value;
    else
        return ERR_BAD_REQUEST;
    return ERR_OK;
}

static enum err parse_scope(const struct request_parser *r, struct span value)
{
    bool any = span_is(value, "any") && r->request->verb != REGIONS_CONFLICTS;
    if (!any && !span_is(value, "*"))
        return http_refuse(r->detail, ERR_BAD_REQUEST,
                           "region must be * for all regions, or any for a single conflict");
    r->request->scope = any ? CONFLICTS_ANY : CONFLICTS_ALL;
    return ERR_OK;
}

static bool takes_force(enum region_verb verb)
{
    return verb == REGIONS_REMOVE || verb == REGIONS_DRAIN || verb == REGIONS_SHARE ||
           verb == REGIONS_RESTORE || verb == REGIONS_HOME || verb == REGIONS_REJOIN ||
           verb == REGIONS_FAILOVER;
}

static enum err parse_action_param(const struct request_parser *r, struct span name,
                                   struct span value)
{
    struct region_rest_request *a = r->request;
    if (a->verb == REGIONS_EXPLAIN && (span_is(name, "address") || span_is(name, "service"))) {
        *(span_is(name, "address") ? &a->address : &a->service) = value;
        return ERR_OK;
    }
    if (span_is(name, "limit") && a->verb == REGIONS_WHAT_IF_LOST)
        return parse_number(r, value, REGIONS_WRITES_MAX, &a->limit, "limit must be 1 to 100000");
    if (span_is(name, "seconds") && a->verb == REGIONS_DRILL)
        return parse_number(r, value, REGIONS_DRILL_MAX_S, &a->drill_s, "seconds must be 1 to 300");
    if (span_is(name, "wait_ms") && a->verb >= REGIONS_ADD)
        return parse_number(r, value, REGIONS_WAIT_MAX_MS, &a->wait_ms,
                            "wait_ms must be 1 to 600000");
    if (span_is(name, "unchanged_since") && a->verb == REGIONS_RESTORE)
        return parse_number(r, value, INT64_MAX, &a->unchanged_since,
                            "unchanged_since must be a stamp of a conflict or a restore");
    if (span_is(name, "dry_run") && (a->verb == REGIONS_ADD || a->verb >= REGIONS_FAILOVER)) {
        *r->detail = "dry_run must be true or false";
        return query_parse_bool(value, &a->dry_run);
    }
    if (!span_is(name, "force") || !takes_force(a->verb))
        return http_refuse(r->detail, ERR_BAD_REQUEST,
                           "this action does not accept that parameter");
    *r->detail = "force must be true or false";
    return query_parse_bool(value, &a->force);
}

static enum err parse_query_param(void *context, struct span name, struct span value)
{
    const struct request_parser *r = context;
    const struct region_rest_request *a = r->request;
    if (span_is(name, "region") && a->verb >= REGIONS_CONFLICTS && a->verb <= REGIONS_DISCARD)
        return parse_scope(r, value);
    if (span_is(name, "seconds") && a->verb == REGIONS_FAILOVER_MODE) {
        *r->detail = "seconds must be 3 to 31536000";
        return query_parse_int(value, REGIONS_FAILOVER_MIN_S, REGIONS_FAILOVER_MAX_S,
                               &r->request->failover_s);
    }
    if (a->verb == REGIONS_CONFLICTS)
        return parse_conflicts_param(r, name, value);
    return parse_action_param(r, name, value);
}

/* ---- the body ---- */

static bool read_list(const struct request_parser *r, const struct jdoc *list, size_t max,
                      size_t len_max)
{
    if (!list)
        return true;
    if (!jdoc_is(list, JDOC_ARRAY) || !list->n || list->n > max)
        return false;
    r->request->list = ARENA_ARRAY(r->arena, struct span, list->n);
    for (uint32_t i = 0; i < list->n; i++) {
        const struct jdoc *item = &list->items[i];
        if (item->type != JDOC_STRING || !item->text.len || item->text.len > len_max)
            return false;
        r->request->list[r->request->n_list++] = item->text;
    }
    return true;
}

static bool read_sharing(struct span policy, struct region_rest_request *a)
{
    a->kind = span_is(policy, "home") ? REGION_HOME : REGION_REPLICATED;
    if (a->kind == REGION_HOME || span_is(policy, "last-writer"))
        return true;
    while (a->type < REGION_TYPES && !span_is(policy, region_merge_policy_name(a->type)))
        a->type++;
    return a->type < REGION_TYPES;
}

static enum err read_body_fields(const struct request_parser *r, const struct jdoc *body)
{
    struct region_rest_request *a = r->request;
    struct span policy = SPAN("home");
    a->has_policy = jdoc_get(body, "policy") != NULL;
    enum err e = change_text(body, "prefix", REGION_PREFIX_MAX, r->arena, &a->prefix, r->detail);
    if (e == ERR_OK)
        e = change_text(body, "region", REGION_NAME_MAX, r->arena, &a->name, r->detail);
    if (e == ERR_OK)
        e = change_text(body, "from", REGION_NAME_MAX, r->arena, &a->from, r->detail);
    if (e == ERR_OK)
        e = change_text(body, "policy", REGION_NAME_MAX, r->arena, &policy, r->detail);
    if (e == ERR_OK)
        e = change_text(body, "webhook", REGION_URL_MAX, r->arena, &a->webhook, r->detail);
    if (e == ERR_OK && !a->force)
        e = change_yes(body, "force", r->arena, &a->force, r->detail);
    if (e != ERR_OK)
        return e;
    if (!read_sharing(policy, a))
        *r->detail = "/policy: must be home, replicated, counter, bounded-counter, set, siblings, "
                     "first-writer, max or min; prefixes that are not shared are local";
    else if (a->webhook.len && a->type != REGION_TYPE_SIBLINGS)
        *r->detail = "/webhook: is only for the policy siblings";
    else if (!read_list(r, jdoc_get(body, "peers"), REGION_URLS_MAX, REGION_URL_MAX))
        *r->detail = "/peers: must be an array of 1 to 9 peer addresses";
    else if (!read_list(r, jdoc_get(body, "regions"), REGIONS_MAX, REGION_NAME_MAX))
        *r->detail = "/regions: must be an array of 1 to 32 region names";
    else if (!a->prefix.len &&
             (a->verb == REGIONS_SHARE || a->verb == REGIONS_UNSHARE || a->verb == REGIONS_HOME))
        *r->detail = "/prefix: is required and cannot be empty";
    else
        return ERR_OK;
    return ERR_BAD_REQUEST;
}

static enum err read_failover_fields(const struct request_parser *r, const struct jdoc *body)
{
    struct region_rest_request *a = r->request;
    struct span kind = jdoc_get_text(body, "kind");
    a->shard = span_is(kind, "shard");
    a->failover_mode = region_failover_mode_of(jdoc_get_text(body, "mode"));
    if (a->verb == REGIONS_MARK && !a->shard && !span_is(kind, "region"))
        return http_refuse(r->detail, ERR_BAD_REQUEST, "/kind: must be shard or region");
    if (a->verb == REGIONS_FAILOVER_MODE && !a->failover_mode)
        return http_refuse(r->detail, ERR_BAD_REQUEST,
                           "/mode: must be manual, automatic or unfenced");
    if (a->failover_s && a->failover_mode != REGION_FAILOVER_AUTOMATIC)
        return http_refuse(r->detail, ERR_BAD_REQUEST, "seconds is only for the mode automatic");
    if (!a->failover_s && a->failover_mode == REGION_FAILOVER_AUTOMATIC)
        a->failover_s = REGIONS_FAILOVER_S;
    return ERR_OK;
}

enum err rest_parse_regions_request(const struct http_request *http, struct arena *arena,
                                    struct rest_call *c, const char **detail)
{
    struct region_rest_request *a = c->regions = ARENA_NEW(arena, struct region_rest_request);
    struct request_parser r = { a, arena, detail };
    struct jdoc *body;
    enum err e = rest_decode_path_param(c, arena, &a->name, detail);
    if (e != ERR_OK)
        return e;
    const struct action *action = action_of(c, http->method, &a->name);
    if (!action)
        return http_refuse(detail, ERR_NOT_FOUND, "there is no such action for this method");
    a->verb = action->verb;
    a->limit = a->verb == REGIONS_CONFLICTS ? REST_PAGE_DEFAULT : REGIONS_WRITES_MAX;
    a->wait_ms = REGIONS_WAIT_MS;
    a->drill_s = a->verb == REGIONS_DRILL ? REGIONS_DRILL_S : 0;
    *detail = NULL;
    e = http_body_is_json(http) ? http_query_each(http->query, arena, parse_query_param, &r)
                                : ERR_MEDIA_TYPE;
    if (e == ERR_OK)
        e = change_body(http->body.len ? http->body : SPAN("{}"), arena, &body, detail);
    if (e == ERR_OK)
        e = change_members(body, action->members, arena, detail);
    if (e == ERR_OK)
        e = read_body_fields(&r, body);
    if (e == ERR_OK)
        e = read_failover_fields(&r, body);
    if (e != ERR_OK)
        return e;
    *detail = NULL;
    a->wait_ms += a->drill_s * 1000;
    bool named = c->route == ROUTE_REGION || a->verb == REGIONS_HOME || a->verb == REGIONS_FAILOVER;
    if (a->from.len && !region_name_is_valid(a->from))
        return ERR_REGION_NAME;
    return named && !region_name_is_valid(a->name) ? ERR_REGION_NAME : ERR_OK;
}
