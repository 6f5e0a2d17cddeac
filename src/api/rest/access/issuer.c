/* Parses the requests about issuers, and encodes the responses, which never contain a token. */
#include "api/rest/access/issuer.h"
#include "api/rest/rest_int.h"

enum err rest_parse_issuer_request(const struct http_request *http, struct arena *arena,
                                   struct rest_call *c, const char **detail)
{
    struct span name;
    c->issuer = ARENA_NEW(arena, struct issuer);
    if (http->query.len)
        return http_refuse(detail, ERR_BAD_REQUEST, "this request takes no such parameter");
    if (c->route == ROUTE_ISSUERS)
        return ERR_OK;
    enum err e = rest_decode_path_param(c, arena, &name, detail);
    c->issuer->name = name;
    if (e != ERR_OK || c->deletes)
        return e;
    if (!http_body_is_json(http))
        return http_refuse(detail, ERR_MEDIA_TYPE, NULL);
    *detail = issuer_parse(name, http->body, arena, c->issuer);
    return *detail ? ERR_BAD_REQUEST : ERR_OK;
}

static void write_issuer(struct jsonw *w, const struct issuer *i)
{
    jsonw_put_text(w, "name", i->name);
    jsonw_put_text(w, "url", i->url);
    jsonw_put_text(w, "audience", i->audience);
    jsonw_put_text_if_set(w, "keys_url", i->keys_url);
    jsonw_put_bool(w, "has_ca", i->ca.len > 0);
    jsonw_put_bool(w, "has_token", i->token.len > 0);
    jsonw_put_bool(w, "has_fixed_keys", i->keys.len > 0);
}

void issuer_answer_list(const struct issuer_status *all, size_t n, struct arena *arena,
                        struct http_answer *out)
{
    struct jsonw *w = http_begin_json_response(arena);
    jsonw_put_array(w, "issuers");
    for (size_t i = 0; i < n; i++) {
        jsonw_object(w);
        write_issuer(w, &all[i].issuer);
        jsonw_put_string_if_set(w, "error", all[i].error);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
    http_finish_json_response(w, 200, arena, out);
}

void issuer_answer_done(const struct rest_call *call, bool created, struct arena *arena,
                        struct http_answer *out)
{
    struct jsonw *w = http_begin_json_response(arena);
    if (call->deletes)
        jsonw_put_bool(w, "deleted", true);
    else
        write_issuer(w, call->issuer);
    http_finish_json_response(w, created ? 201 : 200, arena, out);
}
