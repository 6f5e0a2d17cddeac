/* Parses the requests about shares, and writes their responses. */
#include "api/rest/access/share.h"
#include "api/rest/rest_int.h"
#include "base/format.h"
#include "core/flagset/segment.h"

struct parser {
    struct rest_call *call;
    struct arena *arena;
    const char **detail;
    struct span kind;
};

/* Returns false if there is no such field. */
static bool set_field(struct parser *p, struct span name, struct span value)
{
    struct share *s = &p->call->share->share;
    struct span *field = span_is(name, "kind")   ? &p->kind
                         : span_is(name, "name") ? &s->name
                         : span_is(name, "with") ? &s->reader
                                                 : NULL;
    if (field)
        *field = arena_copy(p->arena, value);
    return field != NULL;
}

static enum err parse_parameter(void *context, struct span name, struct span value)
{
    struct parser *p = context;
    if (p->call->deletes && span_is(name, "force")) {
        *p->detail = "force must be true or false";
        return query_parse_bool(value, &p->call->share->forced);
    }
    if (p->call->deletes && set_field(p, name, value))
        return ERR_OK;
    return http_refuse(p->detail, ERR_BAD_REQUEST,
                       arena_format(p->arena, "this request does not take %.*s=%.*s",
                                    SPAN_ARG(name), SPAN_ARG(value)));
}

static enum err parse_body(struct parser *p, const struct http_request *http)
{
    struct jdoc *body;
    struct jdoc_fault fault;
    if (!http_body_is_json(http))
        return http_refuse(p->detail, ERR_MEDIA_TYPE, NULL);
    enum err e = jdoc_read(http->body, p->arena, &body, &fault);
    if (e != ERR_OK || body->type != JDOC_OBJECT)
        return http_refuse(p->detail, e ? e : ERR_BAD_REQUEST, "the body must be a JSON object");
    for (uint32_t i = 0; i < body->n; i++) {
        const struct jdoc *v = &body->items[i];
        if (v->type != JDOC_STRING || !set_field(p, v->name, v->text))
            return http_refuse(p->detail, ERR_BAD_REQUEST,
                               arena_format(p->arena,
                                            "cannot use the field %.*s; the fields are kind, name "
                                            "and with, and each is text",
                                            SPAN_ARG(v->name)));
    }
    return ERR_OK;
}

/* Checks the share, and gives a short name its project's prefix. */
static const char *complete(struct share *s, struct arena *arena)
{
    if (s->kind == SHARE_KINDS)
        return "a project can share a config, a secret or a segment";
    if (project_name_error(s->reader))
        return "name the other project with --with, or with the field with";
    if (span_equal(s->reader, s->owner))
        return "a project reads its own objects already; name another project";
    if (!s->name.len)
        return "name the config, secret or segment";
    if (s->kind != SHARE_SECRET && !span_equal(project_name_of(s->name), s->owner))
        s->name =
            ARENA_JOIN(arena, s->owner, span_text(s->kind == SHARE_CONFIG ? "/" : "."), s->name);
    if (s->kind == SHARE_SEGMENT)
        return segment_name_is_valid(s->name) ? NULL : "that is not the name of a segment";
    return config_key_validation_error(s->name);
}

enum err rest_parse_share_request(const struct http_request *http, struct arena *arena,
                                  struct rest_call *c, const char **detail)
{
    struct share *s = &(c->share = ARENA_NEW(arena, struct share_request))->share;
    struct parser p = { .call = c, .arena = arena, .detail = detail };
    bool gives = http_method_in_list("POST", http->method);
    *detail = "a percent escape in the query is not valid";
    enum err e = http_query_each(http->query, arena, parse_parameter, &p);
    if (e == ERR_OK)
        e = rest_decode_path_param(c, arena, &s->owner, detail);
    if (e == ERR_OK && project_name_error(s->owner))
        return http_refuse(detail, ERR_PROJECT_INVALID, project_name_error(s->owner));
    if (e == ERR_OK && gives)
        e = parse_body(&p, http);
    if (e != ERR_OK || !(gives || c->deletes))
        return e;
    s->kind = share_kind_parse(p.kind);
    *detail = complete(s, arena);
    if (*detail)
        s->name = SPAN_NONE;
    return *detail ? ERR_BAD_REQUEST : ERR_OK;
}

/* ---- responses ---- */

static void write_share(struct jsonw *w, const struct kv *kv, const struct share *s,
                        struct arena *arena)
{
    struct project reader;
    struct project_names where = { NULL, 0 };
    if (project_load(kv, s->reader, arena, &reader))
        where = share_environments(kv, s->owner, &reader, s->kind, arena);
    jsonw_put_string(w, "kind", share_kind_words[s->kind]);
    jsonw_put_text(w, "name", s->name);
    jsonw_put_text(w, "from", s->owner);
    jsonw_put_text(w, "with", s->reader);
    jsonw_put_texts(w, "environments", where.items, where.n);
    jsonw_put_text(w, "reference",
                   s->kind == SHARE_CONFIG ? ARENA_JOIN(arena, SPAN("${"), s->name, SPAN("}"))
                   : s->kind == SHARE_SEGMENT
                       ? ARENA_JOIN(arena, SPAN("segment \""), s->name, SPAN("\""))
                       : ARENA_JOIN(arena, SPAN("${secret:"), s->owner, SPAN("/@env/"), s->name,
                                    SPAN("#FIELD}")));
}

static void write_shares(struct jsonw *w, const struct kv *kv, struct shares all,
                         struct arena *arena)
{
    struct arena scratch;
    arena_open(&scratch, arena->alloc);
    for (size_t i = 0; i < all.n; i++) {
        if (all.items[i].ended)
            continue;
        jsonw_object(w);
        write_share(w, kv, &all.items[i], &scratch);
        jsonw_object_end(w);
        arena_reset(&scratch);
    }
    arena_close(&scratch);
}

void share_answer_list(const struct kv *kv, struct span project, struct arena *arena,
                       struct http_answer *out)
{
    struct jsonw *w = http_begin_json_response(arena);
    jsonw_put_array(w, "shares");
    write_shares(w, kv, shares_given(kv, project, arena), arena);
    write_shares(w, kv, shares_received(kv, project, arena), arena);
    jsonw_array_end(w);
    http_finish_json_response(w, 200, arena, out);
}

void share_answer_done(const struct rest_call *call, const struct kv *kv, const char *warning,
                       struct arena *arena, struct http_answer *out)
{
    struct jsonw *w = http_begin_json_response(arena);
    if (call->deletes)
        jsonw_put_bool(w, "deleted", true);
    else
        write_share(w, kv, &call->share->share, arena);
    jsonw_put_string_if_set(w, "warning", warning);
    http_finish_json_response(w, 200, arena, out);
}
