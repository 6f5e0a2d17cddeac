/* Parses the requests about a project's environments, and encodes their responses. */
#include "api/rest/access/own_environment.h"
#include "api/rest/change/change.h"
#include "api/rest/rest_int.h"
#include "base/format.h"
#include "core/config/secret_refs.h"

static enum err parse_parameter(void *context, struct span name, struct span value)
{
    struct rest_call *c = context;
    if (c->deletes && span_is(name, "name")) {
        c->own_environment->name = value;
        return ERR_OK;
    }
    return c->deletes && span_is(name, "force")
               ? query_parse_bool(value, &c->own_environment->forced)
               : ERR_BAD_REQUEST;
}

static enum err parse_body(const struct http_request *http, struct arena *arena,
                           struct own_environment_request *r, const char **detail)
{
    static const char *const fields[] = { "name", "parent", "ttl_s", "personal", NULL };
    struct jdoc *body;
    if (!http_body_is_json(http))
        return http_refuse(detail, ERR_MEDIA_TYPE, NULL);
    enum err e = change_body(arena_copy(arena, http->body), arena, &body, detail);
    if (e == ERR_OK)
        e = change_members(body, fields, arena, detail);
    if (e == ERR_OK)
        e = change_text(body, "name", ENVIRONMENT_NAME_MAX, arena, &r->name, detail);
    if (e == ERR_OK)
        e = change_text(body, "parent", ENVIRONMENT_NAME_MAX, arena, &r->parent, detail);
    if (e != ERR_OK)
        return e;
    const struct jdoc *ttl = jdoc_get(body, "ttl_s"), *personal = jdoc_get(body, "personal");
    r->personal = jdoc_get_bool(body, "personal");
    *detail = NULL;
    if (ttl && (!jdoc_to_uint(ttl, &r->ttl_s) || !r->ttl_s ||
                r->ttl_s > OWN_ENVIRONMENT_TTL_MAX_DAYS * 86400))
        *detail = "the lifetime, ttl_s, is from one second to 90 days";
    else if (personal && personal->type != JDOC_BOOL)
        *detail = "personal must be true or false";
    else if (!environment_name_is_valid(r->parent))
        *detail = "name the environment that it inherits from, with --parent or the field parent";
    return *detail ? ERR_BAD_REQUEST : ERR_OK;
}

enum err rest_parse_own_environment_request(const struct http_request *http, struct arena *arena,
                                            struct rest_call *c, const char **detail)
{
    struct own_environment_request *r = c->own_environment =
        ARENA_NEW(arena, struct own_environment_request);
    *detail = "only a DELETE has parameters: name, and optionally force=true";
    enum err e = http_query_each(http->query, arena, parse_parameter, c);
    if (e == ERR_OK)
        e = rest_decode_path_param(c, arena, &r->project, detail);
    if (e != ERR_OK)
        return e;
    r->name = arena_copy(arena, r->name);
    if (c->deletes && !r->name.len)
        return http_refuse(detail, ERR_BAD_REQUEST, "name the environment with ?name=");
    if (project_name_error(r->project))
        return http_refuse(detail, ERR_PROJECT_INVALID, project_name_error(r->project));
    return span_is(http->method, "POST") ? parse_body(http, arena, r, detail) : ERR_OK;
}

static void write_environment(struct jsonw *w, const struct kv *kv, const struct project *p,
                              const struct project_environment *e, struct arena *arena)
{
    struct span parent = environment_load_parent(kv, e->name, arena);
    jsonw_put_text(w, "name", e->own ? e->own->short_name : e->name);
    jsonw_put_text(w, "full_name", e->name);
    jsonw_put_text_if_set(w, "parent", own_environment_shorten(kv, p->name, parent));
    jsonw_put_bool(w, "own", e->own != NULL);
    jsonw_put_bool(w, "reviewed", e->reviewed);
    jsonw_put_bool(w, "inherits_secrets", project_is_open_preview(kv, p, e->name, arena));
    jsonw_put_bool(w, "personal", e->own && e->own->personal);
    if (!e->own)
        return;
    jsonw_put_text_if_set(w, "created_by", e->own->created_by);
    if (e->own->expires_ms)
        jsonw_put_time(w, "expires", e->own->expires_ms);
}

void own_environment_answer_list(const struct kv *kv, const struct project *p, struct arena *arena,
                                 struct http_answer *out)
{
    struct jsonw *w = http_begin_json_response(arena);
    struct project_scope scope = project_scope(kv, p, arena);
    jsonw_put_array(w, "environments");
    for (const struct project_environment *e = scope.items; e < scope.items + scope.n; e++) {
        if (!e->listed)
            continue;
        jsonw_object(w);
        write_environment(w, kv, p, e, arena);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
    http_finish_json_response(w, 200, arena, out);
}

void own_environment_answer_added(const struct kv *kv, const struct project *p, struct span name,
                                  bool is_new, struct arena *arena, struct http_answer *out)
{
    struct project_environment e;
    if (!project_find_environment(kv, p, name, arena, &e)) {
        http_build_error(ERR_PROJECT_CONFLICT, "the environment was removed at once", arena, out);
        return;
    }
    struct jsonw *w = http_begin_json_response(arena);
    struct project_names missing = secret_refs_list_missing(kv, p->name, name, arena);
    write_environment(w, kv, p, &e, arena);
    jsonw_put_texts(w, "missing_secrets", missing.items, missing.n);
    http_finish_json_response(w, is_new ? 201 : 200, arena, out);
}
