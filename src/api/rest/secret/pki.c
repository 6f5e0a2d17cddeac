/* Parses the requests about the CAs for projects and their certificates. */
#include "api/rest/secret/pki.h"
#include "api/rest/rest_int.h"
#include "base/format.h"

/* The parameters and fields of each request. A letter gives a field's type, as in has_type. */
static const struct shape {
    int route;
    const char *method, *parameters, *fields;
} shapes[] = {
    { ROUTE_CA, "PUT", "force",
      "kind:s common_name:s key_type:s key_bits:i ttl_s:i certificate:s key:s replace:b" },
    { ROUTE_CA, "DELETE", "force", "" },
    { ROUTE_CA_GRANTS, "POST", "",
      "project:s environment:s names:l ips:l wildcards:b ttl_s:i max_ttl_s:i" },
    { ROUTE_CA_GRANTS, "DELETE", "project environment", "" },
    { ROUTE_CERTIFICATES, "GET, HEAD", "project environment", "" },
    { ROUTE_CERTIFICATES, "POST", "project environment", "csr:s ttl_s:i ca:s" },
    { ROUTE_CERTIFICATE_SERVED, "PUT", "project environment",
      "certificate:s instance_id:s ttl_s:i" },
    { ROUTE_CERTIFICATE_ACME, "POST", "project environment", "ca:s" },
    { -1, "", "", "" },
};

struct parser {
    const struct shape *shape;
    struct pki_rest_request *request;
    struct arena *arena;
    const char **detail;
};

/* Returns the name's type, a space if it has none, or 0 if it is not in the list. */
static int find_name(const char *list, struct span name)
{
    for (struct span rest = span_text(list); rest.len;) {
        struct span type = span_cut(&rest, ' ');
        if (span_equal(span_cut(&type, ':'), name))
            return type.len ? type.data[0] : ' ';
    }
    return 0;
}

static enum err parse_parameter(void *context, struct span name, struct span value)
{
    struct parser *p = context;
    *p->detail = arena_format(p->arena, "this request does not take %.*s=%.*s", SPAN_ARG(name),
                              SPAN_ARG(value));
    if (!find_name(p->shape->parameters, name))
        return ERR_BAD_REQUEST;
    if (span_is(name, "force"))
        return query_parse_bool(value, &p->request->forced);
    *(span_is(name, "project") ? &p->request->project : &p->request->environment) =
        arena_copy(p->arena, value);
    return ERR_OK;
}

static const char *find_fault(const struct jdoc *v, int type)
{
    int64_t number;
    bool is_list = v->type == JDOC_ARRAY;
    for (size_t i = 0; is_list && i < v->n; i++)
        is_list = v->items[i].type == JDOC_STRING;
    if (type == 's')
        return v->type == JDOC_STRING ? NULL : "must be a string";
    if (type == 'b')
        return v->type == JDOC_BOOL ? NULL : "must be true or false";
    if (type == 'l')
        return is_list ? NULL : "must be a list of strings";
    if (type != 'i')
        return "is not a field of this request";
    bool fits = jdoc_to_uint(v, &number) && number && number <= UINT32_MAX;
    return fits ? NULL : "must be a whole number from 1 to 4294967295";
}

static enum err parse_body(const struct http_request *http, const struct parser *p)
{
    struct jdoc *body;
    struct jdoc_fault fault;
    if (!http_body_is_json(http))
        return http_refuse(p->detail, ERR_MEDIA_TYPE, NULL);
    enum err e = jdoc_read(arena_copy(p->arena, http->body), p->arena, &body, &fault);
    if (e != ERR_OK || body->type != JDOC_OBJECT)
        return http_refuse(p->detail, e ? e : ERR_BAD_REQUEST, "the body must be a JSON object");
    for (const struct jdoc *v = body->items; v < body->items + body->n; v++) {
        const char *why = find_fault(v, find_name(p->shape->fields, v->name));
        if (why)
            return http_refuse(p->detail, ERR_BAD_REQUEST,
                               arena_format(p->arena, "%.*s %s", SPAN_ARG(v->name), why));
    }
    p->request->body = body;
    return ERR_OK;
}

enum err rest_parse_pki_request(const struct http_request *http, struct arena *arena,
                                struct rest_call *c, const char **detail)
{
    struct parser p = { shapes, c->pki = ARENA_NEW(arena, struct pki_rest_request), arena, detail };
    while (p.shape->route >= 0 &&
           (p.shape->route != c->route || !http_method_in_list(p.shape->method, http->method)))
        p.shape++;
    *detail = "a percent escape in the query is not valid";
    enum err e = http_query_each(http->query, arena, parse_parameter, &p);
    if (e == ERR_OK && c->part.len)
        e = rest_decode_path_param(c, arena, &c->pki->name, detail);
    if (e == ERR_OK && (c->route == ROUTE_CERTIFICATES || c->route == ROUTE_CERTIFICATE_SERVED))
        e = rest_parse_client_labels(http, arena, c, detail);
    bool has_body = http->body.len && http_method_in_list("PUT, POST", http->method);
    return e == ERR_OK && has_body ? parse_body(http, &p) : e;
}
