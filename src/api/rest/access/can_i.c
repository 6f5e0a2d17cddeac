/* Parses and answers GET /v1/can-i and /v1/who-can. */
#include "api/rest/access/can_i.h"
#include "api/rest/rest_int.h"
#include "base/format.h"
#include "base/text.h"
#include "core/secret/secret.h"

enum { RESOURCE_BYTES_MAX = 2048 };

#define CONFIG_VERBS "read, propose, approve, put, delete, publish, write, admin, override"
#define KEY_VERBS "read, put, delete, write"

static const struct kind {
    const char *name, *verbs;
    /* The query parameter that names the environment or namespace, and its default value. */
    const char *scope, *default_scope;
} kinds[CAN_I_KINDS] = {
    [CAN_I_CONFIG] = { "config", CONFIG_VERBS, "environment", "default" },
    [CAN_I_FLAG] = { "flag", CONFIG_VERBS, "environment", "default" },
    [CAN_I_SECRET] = { "secret", "reveal, write, admin", "namespace", "secret" },
    [CAN_I_SERVICE] = { "service", "read, write", "services", "default" },
    [CAN_I_PROJECT] = { "project", "read, manage", NULL, NULL },
    [CAN_I_LOCK] = { "lock", "read, write", "environment", "default" },
    [CAN_I_CONSUL] = { "consul", KEY_VERBS, NULL, NULL },
    [CAN_I_KEY] = { "key", KEY_VERBS, NULL, NULL },
    [CAN_I_VAULT] = { "vault", "read, list, write, patch, delete", NULL, NULL },
};

struct parser {
    struct can_i_query *query;
    struct span kind, scope_name;
    struct arena *arena;
    const char **detail;
};

static struct span *find_field(struct parser *p, struct span name)
{
    if (span_is(name, "user"))
        return &p->query->user;
    if (span_is(name, "verb"))
        return &p->query->verb;
    if (span_is(name, "resource"))
        return &p->query->resource;
    return span_is(name, "kind") ? &p->kind : NULL;
}

static enum err parse_parameter(void *context, struct span name, struct span value)
{
    struct parser *p = context;
    struct can_i_query *q = p->query;
    bool scope =
        span_is(name, "environment") || span_is(name, "namespace") || span_is(name, "services");
    struct span *field = scope ? &q->scope : find_field(p, name);
    if (!field || field->len)
        return http_refuse(p->detail, ERR_BAD_REQUEST,
                           "the parameters are user, verb, kind, resource, and one of environment, "
                           "namespace and services; each can be given once");
    if (!value.len || value.len > RESOURCE_BYTES_MAX || !utf8_valid(value) ||
        memchr(value.data, 0, value.len))
        return http_refuse(p->detail, ERR_BAD_REQUEST,
                           arena_format(p->arena, "%.*s must be 1 to %d bytes of UTF-8 text",
                                        SPAN_ARG(name), RESOURCE_BYTES_MAX));
    *field = arena_copy(p->arena, value);
    if (scope)
        p->scope_name = arena_copy(p->arena, name);
    return ERR_OK;
}

/* Determines which kind of resource the query is about. If the parameter "kind" is missing, the
 * kind is inferred from whether the query names an environment or a namespace. Returns an error
 * message, or NULL. */
static const char *select_kind(struct parser *p)
{
    struct can_i_query *q = p->query;
    const struct kind *k = kinds;
    for (; k < kinds + CAN_I_KINDS; k++)
        if (p->kind.len ? span_is(p->kind, k->name)
                        : !p->scope_name.len || span_is(p->scope_name, k->scope))
            break;
    if (k == kinds + CAN_I_KINDS)
        return "kind must be config, flag, secret, service, project, lock, consul, key or vault";
    q->kind = (enum can_i_kind)(k - kinds);
    if (p->scope_name.len && (!k->scope || !span_is(p->scope_name, k->scope)))
        return arena_format(p->arena, "%.*s does not apply to the kind %s", SPAN_ARG(p->scope_name),
                            k->name);
    if (!q->scope.len && k->scope)
        q->scope = span_text(k->default_scope);
    return NULL;
}

static bool has_verb(const char *list, struct span verb)
{
    while (*list) {
        size_t n = strcspn(list, ",");
        if (span_equal(span_of(list, n), verb))
            return true;
        list += n + strspn(list + n, ", ");
    }
    return false;
}

static const char *validate(const struct can_i_query *q, struct arena *arena)
{
    const struct kind *k = &kinds[q->kind];
    if (!has_verb(k->verbs, q->verb))
        return arena_format(arena, "verb must be one of %s for the kind %s", k->verbs, k->name);
    if (!q->resource.len)
        return "resource is missing: give a key, a name or a path";
    if (q->kind == CAN_I_LOCK && !memchr(q->resource.data, '/', q->resource.len))
        return "name a lock with its project, such as shop/nightly";
    if (q->kind == CAN_I_SECRET &&
        (!secret_namespace_good(q->scope) || !secret_path_good(q->resource)))
        return "the secret's namespace or path is not valid: name one secret, such as db/password";
    return NULL;
}

enum err rest_parse_can_i_request(const struct http_request *http, struct arena *arena,
                                  struct rest_call *c, const char **detail)
{
    struct parser p = { .query = ARENA_NEW(arena, struct can_i_query),
                        .arena = arena,
                        .detail = detail };
    c->can_i = p.query;
    *detail = "a percent escape in the query is not valid";
    enum err e = http_query_each(http->query, arena, parse_parameter, &p);
    if (e != ERR_OK)
        return e;
    *detail = c->route == ROUTE_WHO_CAN && p.query->user.len
                  ? "user does not apply to who-can; ask /v1/can-i about one user"
                  : select_kind(&p);
    if (!*detail)
        *detail = validate(p.query, arena);
    return *detail ? ERR_BAD_REQUEST : ERR_OK;
}

static struct span escape(const char *before, struct span text, struct arena *arena)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    buf_text(&b, before);
    for (size_t i = 0; i < text.len; i++)
        buf_format(&b, "%%%02X", text.data[i]);
    return arena_take(arena, &b);
}

enum err can_i_build_sample_request(const struct can_i_query *q, const char *verb,
                                    struct arena *arena, struct rest_call *out, const char **detail)
{
    bool flag = q->kind == CAN_I_FLAG;
    struct http_request *http = ARENA_NEW(arena, struct http_request);
    http->method = SPAN("PUT");
    http->path = escape(flag ? "/v1/flags/" : "/v1/config/", q->resource, arena);
    http->query = escape("environment=", q->scope, arena);
    if (strcmp(verb, "admin") == 0) {
        http->path = escape("/v1/schemas/", q->resource, arena);
        http->query = SPAN_NONE;
        http->body = SPAN("{}");
    } else if (strcmp(verb, "put") == 0) {
        http->body = flag ? SPAN("{\"state\":\"ENABLED\",\"variants\":{\"on\":true},"
                                 "\"defaultVariant\":\"on\"}")
                          : SPAN("{\"value\":\"\"}");
    } else {
        http->method = strcmp(verb, "delete") == 0 ? SPAN("DELETE") : SPAN("GET");
    }
    return rest_parse_request(http, arena, out, detail);
}

const char *can_i_format_quoted_name_list(const struct span *names, size_t n, struct arena *arena)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    for (size_t i = 0; i < n; i++)
        buf_format(&b, "%s\"%.*s\"", i ? ", " : "", SPAN_ARG(names[i]));
    return arena_text(arena, arena_take(arena, &b));
}

static void write_question(struct jsonw *w, const struct can_i_query *q)
{
    jsonw_put_text(w, "verb", q->verb);
    jsonw_put_string(w, "kind", kinds[q->kind].name);
    jsonw_put_text(w, "resource", q->resource);
    if (kinds[q->kind].scope)
        jsonw_put_text(w, kinds[q->kind].scope, q->scope);
}

static void write_reasons(struct jsonw *w, const struct can_i_result *r)
{
    jsonw_put_string(w, "decided_by", r->decided_by);
    jsonw_put_texts(w, "names", r->names, r->n_names);
    if (r->api)
        jsonw_put_string(w, "api", r->api);
    jsonw_put_string(w, "reason", r->reason);
    if (r->remedy)
        jsonw_put_string(w, "remedy", r->remedy);
}

void can_i_encode_response(const struct can_i_query *q, const struct can_i_result *r,
                           struct arena *arena, struct http_answer *out)
{
    struct jsonw *w = http_begin_json_response(arena);
    jsonw_put_bool(w, "allowed", r->allowed);
    jsonw_put_text(w, "user", q->user);
    write_question(w, q);
    write_reasons(w, r);
    http_finish_json_response(w, 200, arena, out);
}

void who_can_encode_response(const struct can_i_query *q, const struct who_can_result *r,
                             struct arena *arena, struct http_answer *out)
{
    static const char *const types[WHO_CAN_TYPES] = { "user", "group",      "account",
                                                      "key",  "login_role", "token" };
    struct jsonw *w = http_begin_json_response(arena);
    write_question(w, q);
    jsonw_put_bool(w, "everyone", r->everyone);
    jsonw_put_bool(w, "truncated", r->truncated);
    jsonw_put_array(w, "subjects");
    for (size_t type = 0; type < WHO_CAN_TYPES; type++) {
        for (const struct who_can_subject *s = r->first[type]; s; s = s->next) {
            jsonw_object(w);
            jsonw_put_string(w, "type", types[type]);
            jsonw_put_text(w, "name", s->name);
            if (s->detail.len)
                jsonw_put_text(w, "detail", s->detail);
            jsonw_put_bool(w, "allowed", s->result->allowed);
            write_reasons(w, s->result);
            jsonw_object_end(w);
        }
    }
    jsonw_array_end(w);
    http_finish_json_response(w, 200, arena, out);
}
