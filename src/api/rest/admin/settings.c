/* Parses the requests about the cluster's settings. */
#include "api/rest/admin/settings.h"
#include "api/rest/admin/region.h"
#include "api/rest/rest_int.h"
#include "wire/jdoc/jdoc.h"

static const char *parse_changes(const struct jdoc *body, struct settings_request *r)
{
    const struct jdoc *reason = jdoc_get_typed(body, "reason", JDOC_STRING);
    r->changes = jdoc_get_typed(body, "settings", JDOC_OBJECT);
    r->reason = jdoc_get_text(body, "reason");
    if (!r->changes || body->n != (reason ? 2u : 1u))
        return "the body takes the object \"settings\", and optionally the string \"reason\"";
    if (!r->changes->n || r->changes->n > SETTINGS_CHANGES_MAX)
        return "a request changes from 1 to 30 settings";
    if (r->reason.len > CHANGE_LOG_MAX)
        return "a reason has at most 1000 bytes";
    for (size_t i = 0; i < r->changes->n; i++)
        if (r->changes->items[i].type == JDOC_ARRAY || r->changes->items[i].type == JDOC_OBJECT)
            return "a setting takes one value, or null to unset it; write a list with commas";
    return NULL;
}

static enum err parse_query(const struct http_request *http, struct arena *arena,
                            struct rest_call *c, const char **detail)
{
    struct span rest = http->query, all = SPAN("false");
    bool reads = !span_is(http->method, "POST");
    if (reads)
        query_remove_param(&rest, "name", arena, &c->settings->name);
    if (reads && c->route == ROUTE_SETTINGS)
        query_remove_param(&rest, "all", arena, &all);
    if (rest.len)
        return http_refuse(detail, ERR_BAD_REQUEST, "this request takes no such parameter");
    if (query_parse_bool(all, &c->settings->all) != ERR_OK)
        return http_refuse(detail, ERR_BAD_REQUEST, "all is true or false");
    return ERR_OK;
}

enum err rest_parse_settings_request(const struct http_request *http, struct arena *arena,
                                     struct rest_call *c, const char **detail)
{
    struct jdoc *body;
    struct jdoc_fault fault;
    c->settings = ARENA_NEW(arena, struct settings_request);
    enum err e = parse_query(http, arena, c, detail);
    if (e != ERR_OK || !span_is(http->method, "POST"))
        return e;
    if (!http_body_is_json(http))
        return http_refuse(detail, ERR_MEDIA_TYPE, NULL);
    e = jdoc_read(arena_copy(arena, http->body), arena, &body, &fault);
    if (e != ERR_OK)
        return http_refuse(detail, e, NULL);
    *detail = parse_changes(body, c->settings);
    return *detail ? ERR_BAD_REQUEST : ERR_OK;
}
