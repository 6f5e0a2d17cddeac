/* Parses the requests for the cluster CA, join tokens and joining. */
#include "api/rest/admin/enroll.h"
#include <stddef.h>
#include "api/rest/change/change.h"
#include "api/rest/rest_int.h"
#include "base/format.h"
#include "core/enroll/enroll.h"
#include "core/region/table/table.h"

#define VERB(name) (1U << ENROLL_##name)
#define AT(field) #field, offsetof(struct enroll_request, field)
#define REFUSE(...) http_refuse(detail, ERR_BAD_REQUEST, arena_format(arena, __VA_ARGS__))

static const struct field {
    const char *name;
    size_t at;
    enum jdoc_type type;
    unsigned verbs;
    int64_t max;
} fields[] = {
    { AT(certificate), JDOC_STRING, VERB(CREATE_CA) | VERB(ROTATE_CA), ENROLL_TEXT_MAX },
    { AT(key), JDOC_STRING, VERB(CREATE_CA) | VERB(ROTATE_CA), ENROLL_TEXT_MAX },
    { AT(uses), JDOC_NUMBER, VERB(CREATE_TOKEN), ENROLL_USES_MAX },
    { AT(ttl_s), JDOC_NUMBER, VERB(CREATE_TOKEN), ENROLL_TOKEN_TTL_MAX_S },
    { AT(region), JDOC_STRING, VERB(CREATE_TOKEN), REGION_NAME_MAX },
    { AT(this_region), JDOC_STRING, VERB(CREATE_TOKEN), REGION_NAME_MAX },
    { AT(token), JDOC_STRING, VERB(JOIN), ENROLL_TEXT_MAX },
    { AT(csr), JDOC_STRING, VERB(JOIN), ENROLL_TEXT_MAX },
    { AT(name), JDOC_STRING, VERB(JOIN), ENROLL_NAME_MAX },
    { AT(host), JDOC_STRING, VERB(JOIN), ENROLL_HOST_MAX },
    { AT(replace), JDOC_STRING, VERB(JOIN), ENROLL_HOST_MAX },
    { AT(peer_port), JDOC_NUMBER, VERB(JOIN), UINT16_MAX },
    { AT(own_seal), JDOC_BOOL, VERB(JOIN), 0 },
};

static enum err parse_value(const struct field *f, const struct jdoc *v, void *to,
                            struct arena *arena, const char **detail)
{
    int64_t n;
    if (f->type == JDOC_BOOL) {
        if (v->type != JDOC_BOOL)
            return REFUSE("%s must be true or false", f->name);
        *(bool *)to = v->truth;
    } else if (f->type == JDOC_NUMBER) {
        if (v->type != JDOC_NUMBER || !jdoc_decimal_count(jdoc_decimal(v->text), &n) || !n ||
            n > f->max)
            return REFUSE("%s must be an integer from 1 to %lld", f->name, (long long)f->max);
        *(int64_t *)to = n;
    } else {
        if (v->type != JDOC_STRING || !v->text.len || v->text.len > (size_t)f->max)
            return REFUSE("%s must be a string of 1 to %lld bytes", f->name, (long long)f->max);
        *(struct span *)to = v->text;
    }
    return ERR_OK;
}

static enum err parse_field(const struct jdoc *v, struct enroll_request *r, struct arena *arena,
                            const char **detail)
{
    for (const struct field *f = fields; f < fields + sizeof(fields) / sizeof(*fields); f++)
        if (span_is(v->name, f->name) && (f->verbs >> r->verb & 1))
            return parse_value(f, v, (char *)r + f->at, arena, detail);
    return REFUSE("this request does not accept \"%.64s\"", arena_text(arena, v->name));
}

static enum err parse_body(const struct http_request *http, struct enroll_request *r,
                           struct arena *arena, const char **detail)
{
    struct jdoc *body;
    if (!http_body_is_json(http))
        return ERR_MEDIA_TYPE;
    enum err e = change_body(http->body, arena, &body, detail);
    if (e == ERR_OK && body->type != JDOC_OBJECT)
        return REFUSE("the body must be a JSON object");
    for (uint32_t i = 0; e == ERR_OK && i < body->n; i++)
        e = parse_field(&body->items[i], r, arena, detail);
    return e;
}

static enum err validate_regions(const struct enroll_request *r, struct arena *arena,
                                 const char **detail)
{
    if (!r->region.len)
        return REFUSE("this_region is only for a token that has a region");
    if (!region_name_is_valid(r->region) ||
        (r->this_region.len && !region_name_is_valid(r->this_region)))
        return ERR_REGION_NAME;
    if (span_equal(r->region, r->this_region))
        return REFUSE("the new region and this one must have different names");
    if (r->uses > 1)
        return REFUSE("a region's token is for one machine; its other members join with tokens "
                      "that are created there");
    return ERR_OK;
}

static enum err validate(const struct enroll_request *r, struct arena *arena, const char **detail)
{
    if (!r->certificate.len != !r->key.len)
        return REFUSE("certificate and key must be given together");
    if (r->region.len || r->this_region.len)
        return validate_regions(r, arena, detail);
    if (r->verb != ENROLL_JOIN)
        return ERR_OK;
    if (!r->token.len || !r->csr.len || !r->peer_port)
        return REFUSE("token, csr, name, host and peer_port are required");
    if (!enroll_is_valid_member_name(r->name))
        return REFUSE("name must have 1 to %d letters, digits and . _ -", ENROLL_NAME_MAX);
    return enroll_is_valid_host(r->host) ? ERR_OK
                                         : REFUSE("host must be a host name or an IP address");
}

static enum enroll_verb verb_of(int route, bool posts)
{
    switch (route) {
    case ROUTE_CLUSTER_TRUST:
        return ENROLL_GET_TRUST;
    case ROUTE_CLUSTER_CA:
        return posts ? ENROLL_CREATE_CA : ENROLL_GET_STATUS;
    case ROUTE_CLUSTER_CA_ROTATE:
        return ENROLL_ROTATE_CA;
    case ROUTE_CLUSTER_CA_FINISH:
        return ENROLL_FINISH_ROTATION;
    case ROUTE_JOIN_TOKENS:
        return posts ? ENROLL_CREATE_TOKEN : ENROLL_LIST_TOKENS;
    case ROUTE_JOIN_TOKEN:
        return ENROLL_REVOKE_TOKEN;
    default:
        return ENROLL_JOIN;
    }
}

enum err rest_parse_enroll_request(const struct http_request *http, struct arena *arena,
                                   struct rest_call *c, const char **detail)
{
    bool posts = span_is(http->method, "POST");
    struct enroll_request *r = c->enroll = ARENA_NEW(arena, struct enroll_request);
    r->verb = verb_of(c->route, posts);
    r->token_id = c->part;
    if (http->query.len)
        return REFUSE("this route has no parameters");
    enum err e = posts ? parse_body(http, r, arena, detail) : ERR_OK;
    return e == ERR_OK ? validate(r, arena, detail) : e;
}
