/* Reads the requests below /v1/mesh. */
#include "api/rest/mesh.h"
#include <stddef.h>
#include "api/rest/change.h"
#include "api/rest/rest_int.h"
#include "base/check.h"
#include "base/format.h"
#include "base/number.h"
#include "core/authority/authority.h"

_Static_assert(ROUTE_MESH_RENEW - ROUTE_MESH == MESH_RENEW, "a verb for each route");

enum { SERIAL_DIGITS = 32 };
#define OF(verb) (1U << MESH_##verb)
#define NAMED (OF(EXPLAIN) | OF(CERTIFICATE) | OF(ADMIT) | OF(REMOVE))
#define AT(member) offsetof(struct mesh_ask, member)

static const struct member {
    const char *name;
    size_t at;
    enum jdoc_type type;
    unsigned verbs;
    int64_t max;
} members[] = {
    { "service", AT(service), JDOC_STRING, NAMED, 0 },
    { "ns", AT(ns), JDOC_STRING, NAMED, 0 },
    { "from", AT(from), JDOC_STRING, OF(EXPLAIN), 0 },
    { "method", AT(method), JDOC_STRING, OF(EXPLAIN), 0 },
    { "path", AT(path), JDOC_STRING, OF(EXPLAIN), 0 },
    { "after", AT(after), JDOC_STRING, OF(TRUST), 0 },
    { "csr", AT(csr), JDOC_STRING, OF(CERTIFICATE), 0 },
    { "token", AT(token), JDOC_STRING, OF(CERTIFICATE), 0 },
    { "old.chain", AT(chain), JDOC_STRING, OF(CERTIFICATE), 0 },
    { "old.signature", AT(signature), JDOC_STRING, OF(CERTIFICATE), 0 },
    { "domain", AT(domain), JDOC_STRING, OF(INIT), 0 },
    { "root_key", AT(root_key), JDOC_STRING, OF(RENEW), 0 },
    { "serial", AT(serial), JDOC_STRING, OF(REVOKE), 0 },
    { "environment", AT(environment), JDOC_STRING, OF(ADMIT), 0 },
    { "configs", AT(configs), JDOC_STRING, OF(ADMIT), 0 },
    { "secrets", AT(secrets), JDOC_STRING, OF(ADMIT), 0 },
    { "ttl_s", AT(ttl_s), JDOC_NUMBER, OF(INIT) | OF(RENEW) | OF(ADMIT), AUTHORITY_TTL_MAX_S },
    { "uses", AT(uses), JDOC_NUMBER, OF(ADMIT), AUTHORITY_JOINS_MAX },
    { "export_root", AT(export_root), JDOC_BOOL, OF(INIT) | OF(ROTATE), 0 },
    { "local", AT(local), JDOC_BOOL, OF(REVOKE) | OF(RENEW), 0 },
    { "force", AT(force), JDOC_BOOL, OF(ROTATE), 0 },
};

struct reading {
    struct mesh_ask *ask;
    struct arena *arena;
    const char **detail;
};

#define REFUSE(r, ...)                                                                             \
    http_refuse((r)->detail, ERR_BAD_REQUEST, arena_format((r)->arena, __VA_ARGS__))

static enum err take_value(struct reading *r, const struct member *m, const struct jdoc *v)
{
    void *to = (char *)r->ask + m->at;
    int64_t n;
    if (m->type == JDOC_BOOL) {
        if (v->type != JDOC_BOOL)
            return REFUSE(r, "%s must be true or false", m->name);
        *(bool *)to = v->truth;
    } else if (m->type == JDOC_NUMBER) {
        if (v->type != JDOC_NUMBER || !jdoc_decimal_count(jdoc_decimal(v->text), &n) || !n ||
            n > m->max)
            return REFUSE(r, "%s must be a whole number from 1 to %lld", m->name,
                          (long long)m->max);
        *(int64_t *)to = n;
    } else {
        if (v->type != JDOC_STRING || !v->text.len || v->text.len > MESH_TEXT_MAX)
            return REFUSE(r, "%s must be a string of 1 to %d bytes", m->name, MESH_TEXT_MAX);
        *(struct span *)to = v->text;
    }
    return ERR_OK;
}

static enum err take(struct reading *r, struct span name, const struct jdoc *v)
{
    for (size_t i = 0; i < sizeof(members) / sizeof(*members); i++)
        if (span_is(name, members[i].name) && (members[i].verbs >> r->ask->verb & 1))
            return take_value(r, &members[i], v);
    return REFUSE(r, "this request takes no \"%.64s\"", arena_text(r->arena, name));
}

static enum err take_pair(void *context, struct span name, struct span value)
{
    return take(context, name, &(struct jdoc){ .type = JDOC_STRING, .text = value });
}

static enum err take_body(struct reading *r, const struct http_request *http)
{
    struct jdoc *body;
    if (http->query.len)
        return REFUSE(r, "this route takes a JSON body and no query");
    if (!http_is_json(http))
        return ERR_MEDIA_TYPE;
    enum err e = change_body(http->body, r->arena, &body, r->detail);
    if (e == ERR_OK && body->type != JDOC_OBJECT)
        return REFUSE(r, "the body must be a JSON object");
    for (uint32_t i = 0; e == ERR_OK && i < body->n; i++) {
        const struct jdoc *v = &body->items[i];
        bool old = span_is(v->name, "old") && v->type == JDOC_OBJECT;
        e = old ? ERR_OK : take(r, v->name, v);
        for (uint32_t k = 0; old && e == ERR_OK && k < v->n; k++)
            e = take(r, arena_format_span(r->arena, "old.%.*s", SPAN_ARG(v->items[k].name)),
                     &v->items[k]);
    }
    return e;
}

/* As Envoy logs it or as OpenSSL prints it. */
static enum err read_serial(struct reading *r)
{
    char *digits = arena_text(r->arena, r->ask->serial);
    size_t n = 0;
    for (const char *c = digits; *c; c++)
        if (*c != ':')
            digits[n++] = *c >= 'A' ? (char)(*c | 0x20) : *c;
    r->ask->serial = span_of(digits, n);
    if (n != SERIAL_DIGITS || strspn(digits, "0123456789abcdef") < n)
        return REFUSE(r, "serial must be %d hexadecimal digits", SERIAL_DIGITS);
    return ERR_OK;
}

static enum err read_proof(struct reading *r)
{
    struct mesh_ask *a = r->ask;
    struct buf b;
    buf_open(&b, r->arena->alloc);
    bool good = base64_decode_any(a->signature, &b) && !b.len == !a->chain.len;
    a->signature = arena_take(r->arena, &b);
    if (!good)
        return REFUSE(r, "old needs chain, and signature in base64");
    if (a->chain.len && a->token.len)
        return REFUSE(r, "give token or old, not both");
    return a->csr.len ? ERR_OK : REFUSE(r, "csr is missing");
}

static void grant(struct reading *r, struct grant g, const char *verb, struct grants *out)
{
    bool good = !grant_verb(&g, verb) && grant_expand(&g, r->arena, out);
    CHECK(good);
}

/* Outside the default namespace a service gets no configs or secrets unless they are named: two
 * services of one name would share them. */
static enum err plan_role(struct reading *r)
{
    struct mesh_ask *a = r->ask;
    struct grants *all = ARENA_NEW(r->arena, struct grants);
    struct span own = arena_format_span(r->arena, "%.*s/", SPAN_ARG(a->name.service));
    struct span secrets = a->secrets, space = mesh_cut(&secrets, '/');
    bool plain = span_is(a->name.ns, "default");
    if (a->secrets.len && (!space.len || space.len == a->secrets.len))
        return REFUSE(r, "secrets must be NAMESPACE/PREFIX");
    if (a->environment.len &&
        (memchr(a->environment.data, '/', a->environment.len) || (!plain && !a->configs.len)))
        return REFUSE(r, "environment must be a name, and outside the namespace default it needs "
                         "configs, a prefix");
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
    static const enum keys_name registry[] = { KEYS_SERVICE, KEYS_HEALTH, KEYS_MAINTENANCE };
    for (size_t i = 0; i < sizeof(registry) / sizeof(*registry); i++)
        grants_add(all, (struct auth_permission){ AUTH_READ, keys_prefix(registry[i]),
                                                  keys_end(registry[i]) });
    a->role = (struct auth_goal){ .role = mesh_name_text(MESH_USER, a->name, r->arena),
                                  .permissions = all->items,
                                  .n_permissions = all->n };
    return ERR_OK;
}

static bool is_domain(struct span text)
{
    return mesh_word(text) && mesh_is_host(text) && text.data[text.len - 1] > '9';
}

static enum err complete(struct reading *r)
{
    struct mesh_ask *a = r->ask;
    if (((NAMED >> a->verb & 1) && !mesh_name_read(a->service, a->ns, r->arena, &a->name)) ||
        (a->verb == MESH_EXPLAIN && !mesh_name_read(a->from, a->name.ns, r->arena, &a->caller)))
        return REFUSE(r, "a service in the mesh is [NAMESPACE/]NAME, each 1 to %d of a-z 0-9 . _ -",
                      MESH_NAME_MAX);
    if (a->domain.len && !is_domain(a->domain))
        return REFUSE(r, "domain must be a host name in lower case that ends with a letter");
    if (a->after.len && !number_read(a->after, &a->version))
        return REFUSE(r, "after must be a number");
    if (a->force && a->export_root)
        return REFUSE(r, "force makes no new root, so there is none to export");
    if (a->local && a->verb == MESH_RENEW && (!a->root_key.len || a->ttl_s))
        return REFUSE(r, "local makes this region's issuer: it needs root_key, and takes no ttl_s");
    if (a->verb == MESH_ADMIT)
        return plan_role(r);
    if (a->ttl_s && a->ttl_s < AUTHORITY_TTL_MIN_S)
        return REFUSE(r, "a certificate lasts at least %d s", AUTHORITY_TTL_MIN_S);
    if (a->verb == MESH_REVOKE)
        return read_serial(r);
    return a->verb == MESH_CERTIFICATE ? read_proof(r) : ERR_OK;
}

enum err rest_read_mesh(const struct http_request *http, struct arena *arena, struct rest_call *c,
                        const char **detail)
{
    struct reading r = { ARENA_NEW(arena, struct mesh_ask), arena, detail };
    c->kind = REST_MESH;
    c->mesh = r.ask;
    r.ask->verb = (enum mesh_verb)(c->route - ROUTE_MESH);
    enum err e = r.ask->verb < MESH_CERTIFICATE ? http_query_each(http->query, arena, take_pair, &r)
                                                : take_body(&r, http);
    return e == ERR_OK ? complete(&r) : e;
}
