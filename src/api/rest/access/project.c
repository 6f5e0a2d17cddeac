/* Parses the requests about projects, their members and their keys. */
#include "api/rest/access/project.h"
#include "api/rest/rest_int.h"
#include "base/format.h"
#include "core/account/public.h"
#include "wire/oidc/oidc.h"

struct parser {
    struct rest_call *call;
    struct project_request *request;
    struct arena *arena;
    const char **detail;
    enum project_verb key_verb; /* of a POST to the keys */
};

static enum err parse_parameter(void *context, struct span name, struct span value)
{
    struct parser *p = context;
    struct rest_call *c = p->call;
    if (c->route == ROUTE_PROJECT && c->writes && span_is(name, "dry_run")) {
        *p->detail = "dry_run must be true or false";
        return query_parse_bool(value, &c->dry_run);
    }
    if (c->route == ROUTE_PROJECT && c->writes && span_is(name, "force")) {
        *p->detail = "force must be true or false";
        return query_parse_bool(value, &p->request->forced);
    }
    if (c->route == ROUTE_PROJECT_MEMBERS && c->deletes && span_is(name, "user"))
        p->request->user = arena_copy(p->arena, value);
    else if (c->route == ROUTE_PROJECT_KEYS && span_is(name, "key"))
        p->request->key = arena_copy(p->arena, value);
    else if (c->route == ROUTE_PROJECT_KEYS && !c->deletes && span_is(name, "action") &&
             (span_is(value, "rotate") || span_is(value, "set")))
        p->key_verb = span_is(value, "set") ? PROJECT_KEY_SET : PROJECT_KEY_ROTATE;
    else
        return http_refuse(p->detail, ERR_BAD_REQUEST,
                           arena_format(p->arena, "this request does not take %.*s=%.*s",
                                        SPAN_ARG(name), SPAN_ARG(value)));
    return ERR_OK;
}

static enum project_verb find_verb(const struct parser *p)
{
    const struct rest_call *c = p->call;
    if (c->route == ROUTE_PROJECT_MEMBERS)
        return c->deletes ? PROJECT_MEMBER_REMOVE : PROJECT_MEMBER_SET;
    if (c->route == ROUTE_PROJECT_KEYS)
        return c->deletes ? PROJECT_KEY_REMOVE : p->key_verb;
    if (c->route == ROUTE_PROJECTS)
        return PROJECT_LIST;
    return c->deletes ? PROJECT_DELETE : c->writes ? PROJECT_PUT : PROJECT_GET;
}

/* `fields` lists the known names, with a comma and a space after each but the last. */
static enum err parse_body(struct parser *p, const struct http_request *http, const char *fields)
{
    struct jdoc *body;
    struct jdoc_fault fault;
    if (!http_body_is_json(http))
        return http_refuse(p->detail, ERR_MEDIA_TYPE, NULL);
    enum err e = jdoc_read(http->body.len ? arena_copy(p->arena, http->body) : SPAN("{}"), p->arena,
                           &body, &fault);
    if (e != ERR_OK || body->type != JDOC_OBJECT)
        return http_refuse(p->detail, e ? e : ERR_BAD_REQUEST, "the body must be a JSON object");
    struct span known = ARENA_JOIN(p->arena, SPAN(" "), span_text(fields), SPAN(","));
    for (const struct jdoc *v = body->items; v < body->items + body->n; v++)
        if (span_contains(v->name, SPAN(",")) ||
            !span_contains(known, ARENA_JOIN(p->arena, SPAN(" "), v->name, SPAN(","))))
            return http_refuse(p->detail, ERR_BAD_REQUEST,
                               arena_format(p->arena, "unknown field %.*s; the fields are %s",
                                            SPAN_ARG(v->name), fields));
    p->request->fields = body;
    return ERR_OK;
}

/* Returns false if the field is there, but is not a string with some text. */
static bool get_name(const struct jdoc *body, const char *field, struct span *out)
{
    *out = jdoc_get_text(body, field);
    return out->len || !jdoc_get(body, field);
}

static bool get_seconds(const struct jdoc *body, const char *field, int64_t *out)
{
    const struct jdoc *v = jdoc_get(body, field);
    return !v || (jdoc_to_uint(v, out) && *out <= REST_KEY_TTL_MAX_S);
}

static const char *parse_member(struct project_request *r)
{
    struct span word = jdoc_get_text(r->fields, "role");
    if (!get_name(r->fields, "user", &r->user) || !r->user.len)
        return "user must be the name of a user";
    for (r->role.kind = PROJECT_VIEWER; r->role.kind <= PROJECT_OWNER; r->role.kind++)
        if (span_is(word, project_role_words[r->role.kind]))
            return NULL;
    return "a member's role is viewer, auditor, developer, approver or owner; applications "
           "and CI get keys";
}

static const char *parse_binding(struct project_request *r)
{
    if (!get_name(r->fields, "issuer", &r->issuer) ||
        !get_name(r->fields, "subject", &r->subject) || !r->issuer.len != !r->subject.len)
        return "give both an issuer and a subject, as text";
    if (r->subject.len && r->role.kind == PROJECT_PUBLIC)
        return "a public key cannot be bound to a subject";
    bool plain = r->subject.len <= OIDC_USER_MAX;
    for (size_t i = 0; i < r->subject.len; i++)
        plain = plain && r->subject.data[i] >= ' ' && !strchr("*\177", r->subject.data[i]);
    return plain ? NULL
                 : "a subject is the exact claim sub of the tokens; it has at most 200 bytes, and "
                   "no wildcards or control characters";
}

void project_name_new_key(struct project_request *r, struct arena *arena)
{
    struct span name = r->role.environment, rest = name;
    if (jdoc_get(r->fields, "name"))
        return;
    if (span_equal(span_cut(&rest, '.'), r->name) && rest.len)
        name = rest;
    r->key = r->role.kind == PROJECT_CI       ? SPAN("ci")
             : r->role.kind == PROJECT_PUBLIC ? ARENA_JOIN(arena, SPAN("public-"), name)
                                              : name;
    r->account.name = project_key_account(r->name, r->key, arena);
}

static const char *parse_new_key(struct project_request *r, struct arena *arena)
{
    struct span word;
    if (r->key.len)
        return "?key= needs ?action=rotate or set; the name of a new key is the field name";
    if (!get_name(r->fields, "role", &word) || !get_name(r->fields, "name", &r->key) ||
        !get_name(r->fields, "environment", &r->role.environment))
        return "name, role and environment must be text";
    r->role.kind = span_is(word, "ci")       ? PROJECT_CI
                   : span_is(word, "public") ? PROJECT_PUBLIC
                                             : PROJECT_APP;
    if (r->role.kind == PROJECT_APP && word.len && !span_is(word, "app"))
        return "a key's role is app, public or ci";
    if ((r->role.kind == PROJECT_CI) == (r->role.environment.len > 0))
        return "give an environment for an application's or a public key, or the role ci without "
               "one";
    if (r->role.kind != PROJECT_PUBLIC && jdoc_get(r->fields, "origins"))
        return "only a public key has origins, because no other key is safe in a browser";
    project_name_new_key(r, arena);
    return parse_binding(r);
}

static const char *parse_origins(struct project_request *r, struct arena *arena)
{
    const struct jdoc *list = jdoc_get(r->fields, "origins");
    if (!list && r->verb != PROJECT_KEY_SET)
        return NULL;
    if (!list || list->type != JDOC_ARRAY || list->n > PUBLIC_ORIGINS_MAX)
        return "origins must be a list of at most 50 origins";
    r->origins.items = ARENA_ARRAY(arena, struct span, list->n + 1);
    for (const struct jdoc *v = list->items; v < list->items + list->n; v++) {
        struct span origin = v->text;
        if (v->type != JDOC_STRING || !public_origin_normalize(&origin, arena))
            return "an origin has a scheme and a host, and no path, such as https://shop.example, "
                   "https://*.shop.example or http://localhost:3000; * allows every page";
        if (!span_list_contains(r->origins.items, r->origins.n, origin))
            r->origins.items[r->origins.n++] = origin;
    }
    return NULL;
}

static const char *parse_key(struct project_request *r, struct arena *arena)
{
    struct access_request *a = &r->account;
    const char *why = r->verb == PROJECT_KEY_ADD ? parse_new_key(r, arena) : NULL;
    if (why || !r->key.len)
        return why ? why : "name the key with ?key=";
    a->verb = r->verb == PROJECT_KEY_REMOVE ? ACCESS_ACCOUNT_DELETE : ACCESS_ACCOUNT_KEY;
    a->rotates = r->verb == PROJECT_KEY_ROTATE;
    a->has_ttl = jdoc_get(r->fields, "ttl_s") != NULL;
    a->name = project_key_account(r->name, r->key, arena);
    if (r->key.len > PROJECT_KEY_NAME_MAX || !account_name_good(r->key))
        return "a key's name has 1 to 26 letters, digits and hyphens; it defaults to the "
               "environment's name";
    if (!get_seconds(r->fields, "ttl_s", &a->ttl_s) ||
        !get_seconds(r->fields, "grace_s", &a->grace_s))
        return "ttl_s and grace_s are seconds, ten years at most";
    return parse_origins(r, arena);
}

static const char *parse_fields(struct project_request *r, struct arena *arena)
{
    if (r->verb >= PROJECT_KEY_ADD)
        return parse_key(r, arena);
    if (r->verb == PROJECT_MEMBER_SET)
        return parse_member(r);
    if (r->verb == PROJECT_MEMBER_REMOVE && !r->user.len)
        return "name the member with ?user=";
    if (r->verb == PROJECT_PUT && !get_name(r->fields, "owner", &r->user))
        return "owner must be the name of a user";
    return NULL;
}

enum err rest_parse_project_request(const struct http_request *http, struct arena *arena,
                                    struct rest_call *c, const char **detail)
{
    static const char record[] =
        "environments, review, approvals, services, service_environment, strict, emergencies, "
        "git_review, git_key, owner";
    static const char *const bodies[PROJECT_KEY_REMOVE + 1] = {
        [PROJECT_PUT] = record,
        [PROJECT_MEMBER_SET] = "user, role",
        [PROJECT_KEY_ADD] = "name, role, environment, origins, issuer, subject, ttl_s",
        [PROJECT_KEY_SET] = "origins",
        [PROJECT_KEY_ROTATE] = "ttl_s, grace_s",
    };
    struct project_request *r = c->project = ARENA_NEW(arena, struct project_request);
    struct parser p = { c, r, arena, detail, PROJECT_KEY_ADD };
    *detail = "a percent escape in the query is not valid";
    enum err e = http_query_each(http->query, arena, parse_parameter, &p);
    r->verb = find_verb(&p);
    if (e != ERR_OK || r->verb == PROJECT_LIST)
        return e;
    e = rest_decode_path_param(c, arena, &r->name, detail);
    if (e == ERR_OK && project_name_error(r->name))
        return http_refuse(detail, ERR_PROJECT_INVALID, project_name_error(r->name));
    if (e == ERR_OK && (r->verb == PROJECT_PUT || r->verb == PROJECT_DELETE))
        e = rest_parse_preconditions(http, c, detail);
    if (e == ERR_OK && bodies[r->verb])
        e = parse_body(&p, http, bodies[r->verb]);
    if (e != ERR_OK)
        return e;
    r->role.project = r->name;
    *detail = parse_fields(r, arena);
    return *detail ? ERR_BAD_REQUEST : ERR_OK;
}
