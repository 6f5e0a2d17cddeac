/* Parses the requests under /v1/mesh. */
#include "api/rest/service/mesh.h"
#include <stddef.h>
#include "api/rest/change/change.h"
#include "api/rest/rest_int.h"
#include "base/check.h"
#include "base/format.h"
#include "base/number.h"
#include "base/text.h"
#include "core/authority/authority.h"

_Static_assert(ROUTE_MESH_RENEW - ROUTE_MESH == MESH_RENEW, "a verb for each route");

enum { SERIAL_DIGITS = 32 };
#define VERB_BIT(verb) (1U << MESH_##verb)
#define VERBS_WITH_SERVICE                                                                         \
    (VERB_BIT(EXPLAIN) | VERB_BIT(CERTIFICATE) | VERB_BIT(ADMIT) | VERB_BIT(REMOVE))
#define FIELD_OFFSET(member) offsetof(struct mesh_rest_request, member)

static const struct field {
    const char *name;
    size_t at;
    enum jdoc_type type;
    unsigned verbs;
    int64_t max;
} members[] = {
    { "service", FIELD_OFFSET(service), JDOC_STRING, VERBS_WITH_SERVICE, 0 },
    { "ns", FIELD_OFFSET(ns), JDOC_STRING, VERBS_WITH_SERVICE, 0 },
    { "from", FIELD_OFFSET(from), JDOC_STRING, VERB_BIT(EXPLAIN), 0 },
    { "method", FIELD_OFFSET(method), JDOC_STRING, VERB_BIT(EXPLAIN), 0 },
    { "path", FIELD_OFFSET(path), JDOC_STRING, VERB_BIT(EXPLAIN), 0 },
    { "after", FIELD_OFFSET(after), JDOC_STRING, VERB_BIT(TRUST), 0 },
    { "csr", FIELD_OFFSET(csr), JDOC_STRING, VERB_BIT(CERTIFICATE), 0 },
    { "token", FIELD_OFFSET(token), JDOC_STRING, VERB_BIT(CERTIFICATE), 0 },
    { "old.chain", FIELD_OFFSET(chain), JDOC_STRING, VERB_BIT(CERTIFICATE), 0 },
    { "old.signature", FIELD_OFFSET(signature), JDOC_STRING, VERB_BIT(CERTIFICATE), 0 },
    { "domain", FIELD_OFFSET(domain), JDOC_STRING, VERB_BIT(INIT), 0 },
    { "root_key", FIELD_OFFSET(root_key), JDOC_STRING, VERB_BIT(RENEW), 0 },
    { "serial", FIELD_OFFSET(serial), JDOC_STRING, VERB_BIT(REVOKE), 0 },
    { "environment", FIELD_OFFSET(environment), JDOC_STRING, VERB_BIT(ADMIT), 0 },
    { "configs", FIELD_OFFSET(configs), JDOC_STRING, VERB_BIT(ADMIT), 0 },
    { "secrets", FIELD_OFFSET(secrets), JDOC_STRING, VERB_BIT(ADMIT), 0 },
    { "ttl_s", FIELD_OFFSET(ttl_s), JDOC_NUMBER, VERB_BIT(INIT) | VERB_BIT(RENEW) | VERB_BIT(ADMIT),
      AUTHORITY_TTL_MAX_S },
    { "uses", FIELD_OFFSET(uses), JDOC_NUMBER, VERB_BIT(ADMIT), AUTHORITY_JOINS_MAX },
    { "export_root", FIELD_OFFSET(export_root), JDOC_BOOL, VERB_BIT(INIT) | VERB_BIT(ROTATE), 0 },
    { "local", FIELD_OFFSET(local), JDOC_BOOL, VERB_BIT(REVOKE) | VERB_BIT(RENEW), 0 },
    { "force", FIELD_OFFSET(force), JDOC_BOOL, VERB_BIT(ROTATE), 0 },
};

struct request_parser {
    struct mesh_rest_request *request;
    struct arena *arena;
    const char **detail;
};

#define REFUSE(r, ...)                                                                             \
    http_refuse((r)->detail, ERR_BAD_REQUEST, arena_format((r)->arena, __VA_ARGS__))

static enum err parse_value(struct request_parser *r, const struct field *m, const struct jdoc *v)
{
    void *to = (char *)r->request + m->at;
    int64_t n;
    if (m->type == JDOC_BOOL) {
        if (v->type != JDOC_BOOL)
            return REFUSE(r, "%s must be true or false", m->name);
        *(bool *)to = v->truth;
    } else if (m->type == JDOC_NUMBER) {
        if (v->type != JDOC_NUMBER || !jdoc_decimal_count(jdoc_decimal(v->text), &n) || !n ||
            n > m->max)
            return REFUSE(r, "%s must be an integer from 1 to %lld", m->name, (long long)m->max);
        *(int64_t *)to = n;
    } else {
        if (v->type != JDOC_STRING || !v->text.len || v->text.len > MESH_TEXT_MAX)
            return REFUSE(r, "%s must be a string of 1 to %d bytes", m->name, MESH_TEXT_MAX);
        *(struct span *)to = v->text;
    }
    return ERR_OK;
}

static enum err parse_field(struct request_parser *r, struct span name, const struct jdoc *v)
{
    for (size_t i = 0; i < sizeof(members) / sizeof(*members); i++)
        if (span_is(name, members[i].name) && (members[i].verbs >> r->request->verb & 1))
            return parse_value(r, &members[i], v);
    return REFUSE(r, "this request does not accept \"%.64s\"", arena_text(r->arena, name));
}

static enum err parse_query_param(void *context, struct span name, struct span value)
{
    return parse_field(context, name, &(struct jdoc){ .type = JDOC_STRING, .text = value });
}

static enum err parse_body(struct request_parser *r, const struct http_request *http)
{
    struct jdoc *body;
    if (http->query.len)
        return REFUSE(r, "this route takes a JSON body and no query");
    if (!http_body_is_json(http))
        return ERR_MEDIA_TYPE;
    enum err e = change_body(http->body, r->arena, &body, r->detail);
    if (e == ERR_OK && body->type != JDOC_OBJECT)
        return REFUSE(r, "the body must be a JSON object");
    for (uint32_t i = 0; e == ERR_OK && i < body->n; i++) {
        const struct jdoc *v = &body->items[i];
        bool old = span_is(v->name, "old") && v->type == JDOC_OBJECT;
        e = old ? ERR_OK : parse_field(r, v->name, v);
        for (uint32_t k = 0; old && e == ERR_OK && k < v->n; k++)
            e = parse_field(r, arena_format_span(r->arena, "old.%.*s", SPAN_ARG(v->items[k].name)),
                            &v->items[k]);
    }
    return e;
}

/* Converts a certificate serial number to lower-case hex without colons, so that both Envoy's log
 * format and OpenSSL's format are accepted. */
static enum err read_serial(struct request_parser *r)
{
    char *digits = arena_text(r->arena, r->request->serial);
    size_t n = 0;
    for (const char *c = digits; *c; c++)
        if (*c != ':')
            digits[n++] = *c >= 'A' ? (char)(*c | 0x20) : *c;
    r->request->serial = span_of(digits, n);
    if (n != SERIAL_DIGITS || strspn(digits, "0123456789abcdef") < n)
        return REFUSE(r, "serial must be %d hexadecimal digits", SERIAL_DIGITS);
    return ERR_OK;
}

static enum err read_proof(struct request_parser *r)
{
    struct mesh_rest_request *a = r->request;
    struct buf b;
    buf_open(&b, r->arena->alloc);
    bool good = base64_decode_standard_or_url(a->signature, &b) && !b.len == !a->chain.len;
    a->signature = arena_take(r->arena, &b);
    if (!good)
        return REFUSE(r, "old needs chain, and signature in base64");
    if (a->chain.len && a->token.len)
        return REFUSE(r, "give token or old, not both");
    return a->csr.len ? ERR_OK : REFUSE(r, "csr is missing");
}

static void grant(struct request_parser *r, struct grant g, const char *verb, struct grants *out)
{
    bool good = !grant_verb(&g, verb) && grant_expand(&g, r->arena, out);
    CHECK(good);
}

/* Builds the role of a service that is admitted to the mesh. In the namespace "default", the
 * service "web" may read the configs and secrets under "web/", unless the request names other
 * prefixes. Services in other namespaces get no automatic prefix, because services named "web" in
 * different namespaces would all share "web/". */
static enum err plan_role(struct request_parser *r)
{
    struct mesh_rest_request *a = r->request;
    struct grants *all = ARENA_NEW(r->arena, struct grants);
    struct span own = arena_format_span(r->arena, "%.*s/", SPAN_ARG(a->name.service));
    struct span secrets = a->secrets, space = span_cut(&secrets, '/');
    bool plain = span_is(a->name.ns, "default");
    if (a->secrets.len && (!space.len || space.len == a->secrets.len))
        return REFUSE(r, "secrets must be NAMESPACE/PREFIX");
    if (a->environment.len &&
        (memchr(a->environment.data, '/', a->environment.len) || (!plain && !a->configs.len)))
        return REFUSE(r, "environment must be a name without a slash; outside the namespace "
                         "default, also give a prefix in configs");
    if (plain || a->configs.len)
        grant(r,
              (struct grant){ .of = GRANT_CONFIGS,
                              .place = a->environment.len ? a->environment : SPAN("default"),
                              .prefix = a->configs.len ? a->configs : own },
              "read", all);
    if (plain || a->secrets.len)
        grant(r,
              (struct grant){ .of = GRANT_SECRETS,
                              .place = space.len ? space : SPAN("secret"),
                              .prefix = space.len ? secrets : own },
              "reveal", all);
    grant(r, (struct grant){ .of = GRANT_SERVICES, .place = a->name.ns, .prefix = own }, "write",
          all);
    grant(r,
          (struct grant){
              .of = GRANT_CONFIGS, .place = SPAN(MESH_ENVIRONMENT), .prefix = SPAN("mesh/") },
          "read", all);
    static const enum keys_prefix_id registry[] = { KEYS_SERVICE, KEYS_HEALTH, KEYS_MAINTENANCE };
    for (size_t i = 0; i < sizeof(registry) / sizeof(*registry); i++)
        grants_add(all, (struct auth_permission){ AUTH_READ, keys_prefix(registry[i]),
                                                  keys_prefix_end(registry[i]) });
    a->role = (struct auth_goal){ .role = mesh_format_namespaced_service_name(MESH_USER, a->name,
                                                                              r->arena),
                                  .permissions = all->items,
                                  .n_permissions = all->n };
    return ERR_OK;
}

static bool is_domain(struct span text)
{
    return mesh_is_valid_name(text) && mesh_is_host_name(text) && text.data[text.len - 1] > '9';
}

static enum err validate_request(struct request_parser *r)
{
    struct mesh_rest_request *a = r->request;
    if (((VERBS_WITH_SERVICE >> a->verb & 1) &&
         !mesh_parse_service_name(a->service, a->ns, r->arena, &a->name)) ||
        (a->verb == MESH_EXPLAIN &&
         !mesh_parse_service_name(a->from, a->name.ns, r->arena, &a->caller)))
        return REFUSE(r, "a service in the mesh is [NAMESPACE/]NAME, each 1 to %d of a-z 0-9 . _ -",
                      MESH_NAME_MAX);
    if (a->domain.len && !is_domain(a->domain))
        return REFUSE(r, "domain must be a host name in lower case that ends with a letter");
    if (a->after.len && !number_read(a->after, &a->version))
        return REFUSE(r, "after must be a number");
    if (a->force && a->export_root)
        return REFUSE(r, "force creates no new root, so there is none to export");
    if (a->local && a->verb == MESH_RENEW && (!a->root_key.len || a->ttl_s))
        return REFUSE(r, "local makes this region's issuer: it needs root_key, and takes no ttl_s");
    if (a->verb == MESH_ADMIT)
        return plan_role(r);
    if (a->ttl_s && a->ttl_s < AUTHORITY_TTL_MIN_S)
        return REFUSE(r, "a certificate's lifetime must be at least %d s", AUTHORITY_TTL_MIN_S);
    if (a->verb == MESH_REVOKE)
        return read_serial(r);
    return a->verb == MESH_CERTIFICATE ? read_proof(r) : ERR_OK;
}

enum err rest_parse_mesh_request(const struct http_request *http, struct arena *arena,
                                 struct rest_call *c, const char **detail)
{
    struct request_parser r = { ARENA_NEW(arena, struct mesh_rest_request), arena, detail };
    c->mesh = r.request;
    r.request->verb = (enum mesh_verb)(c->route - ROUTE_MESH);
    enum err e = r.request->verb < MESH_CERTIFICATE
                     ? http_query_each(http->query, arena, parse_query_param, &r)
                     : parse_body(&r, http);
    return e == ERR_OK ? validate_request(&r) : e;
}
