/* Users, roles, logins and who asks, over REST: what is asked. access_answer.c has the responses.
 * The node has the passwords, and takes the steps to what users and roles shall be. */
#include "api/rest/rest_int.h"
#include "api/rest/access/access.h"
#include "base/check.h"
#include "wire/protobuf/protobuf.h"

enum { VERB_SHOWN_MAX = 64 };

struct reading {
    const struct http_request *http;
    struct arena *arena;
    struct access_request *ask;
    const char **detail;
    struct span action;
    int route;
};

static struct span copy(const struct reading *r, const json_t *text)
{
    return arena_copy(r->arena, jsonr_string_to_span(text));
}

/* ---- what a body says ---- */

bool access_has_only_fields(const json_t *object, const char *const *names)
{
    size_t known = 0;
    for (; *names; names++)
        known += json_object_get(object, *names) != NULL;
    return known == json_object_size(object);
}

static enum err read_role_names(struct reading *r, const json_t *list, const struct span **out,
                                size_t *count)
{
    size_t n = json_array_size(list);
    struct span *roles = ARENA_ARRAY(r->arena, struct span, n + 1);
    if (!json_is_array(list) || n > REST_USER_ROLES_MAX)
        return http_refuse(r->detail, ERR_BAD_REQUEST,
                           "the body wants {\"roles\": [...]}, names of 64 roles at most");
    for (size_t i = 0; i < n; i++) {
        const json_t *name = json_array_get(list, i);
        if (!json_is_string(name))
            return http_refuse(r->detail, ERR_BAD_REQUEST, "a role is given by its name");
        roles[i] = copy(r, name);
    }
    *out = roles;
    *count = n;
    return ERR_OK;
}

static enum err read_roles(struct reading *r, const json_t *body)
{
    struct auth_goal *g = &r->ask->goal;
    g->exact = true;
    return read_role_names(r, json_object_get(body, "roles"), &g->roles, &g->n_roles);
}

/* A client may send back the account that it has read, including its keys. */
static void read_listed_keys(struct reading *r, const json_t *list)
{
    size_t n = json_array_size(list);
    struct span *ids = ARENA_ARRAY(r->arena, struct span, n + 1);
    for (size_t i = 0; i < n; i++)
        ids[i] = arena_copy(r->arena, jsonr_get_text(json_array_get(list, i), "id"));
    r->ask->listed_keys = json_is_array(list) ? ids : NULL;
    r->ask->n_listed_keys = n;
}

static bool read_key(struct reading *r, const json_t *value, struct span *out)
{
    const json_t *text = json_object_get(value, "base64");
    struct buf b;
    *out = SPAN_NONE;
    if (!value || json_is_string(value)) {
        *out = value ? copy(r, value) : SPAN_NONE;
        return true;
    }
    buf_open(&b, r->arena->alloc);
    bool ok = json_is_string(text) && base64_decode(jsonr_string_to_span(text), false, &b);
    if (ok)
        *out = arena_copy(r->arena, buf_all(&b));
    buf_close(&b);
    return ok;
}

const char *const access_right_names[AUTH_RIGHTS] = { "read", "write", "readwrite" };

static enum err read_permission(struct reading *r, const json_t *value, struct grants *out)
{
    static const char *const of_prefix[] = { "right", "prefix", NULL };
    static const char *const of_key[] = { "right", "key", "range_end", NULL };
    struct auth_permission p = { .right = AUTH_RIGHTS };
    const char *right = json_string_value(json_object_get(value, "right"));
    const json_t *prefix = json_object_get(value, "prefix");
    const json_t *end = json_object_get(value, "range_end");
    for (int i = 0; i < AUTH_RIGHTS && right; i++)
        if (strcmp(right, access_right_names[i]) == 0)
            p.right = i;
    if (p.right == AUTH_RIGHTS)
        return http_refuse(r->detail, ERR_BAD_REQUEST,
                           "a permission's right is read, write or readwrite");
    const json_t *key = prefix ? prefix : json_object_get(value, "key");
    if (!read_key(r, key, &p.key) || !read_key(r, end, &p.range_end) || !key ||
        !access_has_only_fields(value, prefix ? of_prefix : of_key))
        return http_refuse(r->detail, ERR_BAD_REQUEST,
                           "a permission has only right and prefix, or right, key and an optional "
                           "range_end; keys are strings or {\"base64\": ...}");
    if (prefix) {
        p.range_end = kv_prefix_end(p.key, r->arena);
        p.key = p.key.len ? p.key : SPAN("\0");
    }
    return grants_add(out, p) ? ERR_OK : http_refuse(r->detail, ERR_BAD_REQUEST, GRANTS_RULE);
}

/* As core/catalog writes names into keys; "web/" is that service alone. */
static void name_services(struct reading *r, struct grant *g)
{
    struct span name = g->prefix;
    bool alone = name.len && name.data[name.len - 1] == '/';
    struct buf b;
    name.len -= alone;
    buf_open(&b, r->arena->alloc);
    buf_span(&b, catalog_escape_name(name, r->arena));
    buf_text(&b, alone ? "/" : "");
    g->place = catalog_escape_name(g->place, r->arena);
    g->prefix = arena_take(r->arena, &b);
}

static enum err read_verbs(struct reading *r, const json_t *value, struct grant *g)
{
    const json_t *verb;
    size_t i;
    json_array_foreach(json_object_get(value, "verbs"), i, verb)
    {
        const char *word = json_string_value(verb), *why = grant_verb(g, word);
        if (why && word && strlen(word) <= VERB_SHOWN_MAX)
            why = arena_format(r->arena, "\"%s\" is not valid here: %s", word, why);
        if (why)
            return http_refuse(r->detail, ERR_BAD_REQUEST, why);
    }
    if (!g->verbs)
        return http_refuse(
            r->detail, ERR_BAD_REQUEST,
            "a grant wants verbs: read, propose, approve, put, delete, publish, "
            "write, admin; of secrets reveal, write, admin; of services read, write");
    return ERR_OK;
}

/* {"environment", "namespace" or "services", "prefix", "verbs": [...]} */
static enum err read_grant(struct reading *r, const json_t *value, struct grants *out)
{
    static const char *const places[] = { [GRANT_CONFIGS] = "environment",
                                          [GRANT_SECRETS] = "namespace",
                                          [GRANT_SERVICES] = "services" };
    static const char *const fields[] = { "environment", "namespace", "services",
                                          "prefix",      "verbs",     NULL };
    const json_t *prefix = json_object_get(value, "prefix"), *place = NULL;
    struct grant g = { .of = GRANT_CONFIGS };
    size_t named = 0;
    for (int of = 0; of <= GRANT_SERVICES; of++) {
        const json_t *one = json_object_get(value, places[of]);
        g.of = one ? (enum grant_of)of : g.of;
        place = one ? one : place;
        named += one != NULL;
    }
    if (named != 1)
        return http_refuse(r->detail, ERR_BAD_REQUEST,
                           "a grant needs exactly one of environment, namespace and services");
    /* Skipping a misspelled prefix would grant the whole environment. */
    if (!json_is_string(place) || (prefix && !json_is_string(prefix)) ||
        !access_has_only_fields(value, fields))
        return http_refuse(r->detail, ERR_BAD_REQUEST,
                           "a grant is {environment, namespace or services, prefix, verbs}, and "
                           "has no other field");
    g.place = copy(r, place);
    g.prefix = prefix ? copy(r, prefix) : SPAN_NONE;
    if (!g.place.len || memchr(g.place.data, '/', g.place.len))
        return http_refuse(r->detail, ERR_BAD_REQUEST,
                           "the name of an environment or a namespace is empty or has a slash");
    if (g.of == GRANT_SERVICES)
        name_services(r, &g);
    enum err e = read_verbs(r, value, &g);
    if (e != ERR_OK)
        return e;
    if (r->ask->verb == ACCESS_ROLE_REVOKE) { /* see access_plan_revocation */
        r->ask->revoked = ARENA_NEW(r->arena, struct grant);
        *r->ask->revoked = g;
        return ERR_OK;
    }
    if (r->ask->grants)
        r->ask->grants[r->ask->n_grants++] = g;
    return grant_expand(&g, r->arena, out) ? ERR_OK
                                           : http_refuse(r->detail, ERR_BAD_REQUEST, GRANTS_RULE);
}

/* The body replaces the role, so skipping a misspelled field would revoke all it was to keep. */
static bool is_role(const json_t *body)
{
    const char *name;
    json_t *value;
    json_object_foreach((json_t *)(uintptr_t)body, name, value)
    {
        bool list = strcmp(name, "permissions") == 0 || strcmp(name, "grants") == 0;
        if (list ? !json_is_array(value) && !json_is_null(value)
                 : strcmp(name, "name") != 0 && strcmp(name, "version") != 0)
            return false;
    }
    return true;
}

static enum err read_role(struct reading *r, const json_t *body, struct grants *out)
{
    const json_t *value;
    size_t i;
    enum err e = ERR_OK;
    if (!is_role(body))
        return http_refuse(
            r->detail, ERR_BAD_REQUEST,
            "the body of a role has only version and the arrays permissions and grants");
    json_array_foreach(json_object_get(body, "permissions"), i, value)
    {
        e = e == ERR_OK ? read_permission(r, value, out) : e;
    }
    size_t n_grants = json_array_size(json_object_get(body, "grants"));
    if (n_grants > REST_GRANTS_MAX * 4) /* Grants can repeat a range. */
        return http_refuse(r->detail, ERR_BAD_REQUEST, GRANTS_RULE);
    r->ask->grants = ARENA_ARRAY(r->arena, struct grant, n_grants + 1);
    json_array_foreach(json_object_get(body, "grants"), i, value)
    {
        e = e == ERR_OK ? read_grant(r, value, out) : e;
    }
    return e;
}

/* A program that logs in for a user received the code on a port of its own machine, so any other
 * redirect_uri is refused. */
static enum err read_code(struct reading *r, const json_t *body)
{
    struct access_request *a = r->ask;
    const struct {
        const char *name;
        struct span *out;
    } all[] = { { "code", &a->code },
                { "code_verifier", &a->verifier },
                { "redirect_uri", &a->back },
                { "nonce", &a->nonce } };
    for (size_t i = 0; i < sizeof(all) / sizeof(all[0]); i++) {
        const json_t *v = json_object_get(body, all[i].name);
        if (!json_is_string(v) || !json_string_length(v))
            return http_refuse(
                r->detail, ERR_BAD_REQUEST,
                "a login by a code wants code, code_verifier, redirect_uri and nonce");
        *all[i].out = copy(r, v);
    }
    a->verb = ACCESS_OIDC_CODE;
    return span_starts(a->back, SPAN("http://127.0.0.1:"))
               ? ERR_OK
               : http_refuse(r->detail, ERR_BAD_REQUEST,
                             "redirect_uri begins with http://127.0.0.1:");
}

static enum err read_device(struct reading *r, const json_t *code)
{
    r->ask->verb = code ? ACCESS_OIDC_POLL : ACCESS_OIDC_DEVICE;
    if (code && (!json_is_string(code) || !json_string_length(code)))
        return http_refuse(r->detail, ERR_BAD_REQUEST, "device_code is a text");
    r->ask->code = code ? copy(r, code) : SPAN_NONE;
    return ERR_OK;
}

/* The body must have the fields of one way to log in. */
static bool is_login(const json_t *body)
{
    static const char *const ways[][5] = { { "user", "password", "cookie" },
                                           { "code", "code_verifier", "redirect_uri", "nonce" },
                                           { "device", "device_code" } };
    const json_t *cookie = json_object_get(body, "cookie");
    bool known = false;
    for (size_t i = 0; i < sizeof(ways) / sizeof(ways[0]); i++)
        known = known || access_has_only_fields(body, ways[i]);
    return known && (!cookie || json_is_boolean(cookie));
}

static enum err read_login(struct reading *r, const json_t *body)
{
    const json_t *device = json_object_get(body, "device_code");
    if (!is_login(body))
        return http_refuse(r->detail, ERR_BAD_REQUEST,
                           "a login has only user, password and cookie (true or false); or code, "
                           "code_verifier, redirect_uri and nonce; or device and device_code");
    if (json_object_get(body, "code"))
        return read_code(r, body);
    if (device || jsonr_get_bool(body, "device"))
        return read_device(r, device);
    const json_t *user = json_object_get(body, "user"), *word = json_object_get(body, "password");
    r->ask->cookie = jsonr_get_bool(body, "cookie");
    if (!json_is_string(user) || !json_is_string(word))
        return http_refuse(r->detail, ERR_BAD_REQUEST,
                           "the body wants {\"user\": ..., \"password\": ...}");
    r->ask->name = copy(r, user);
    r->ask->password = copy(r, word);
    return ERR_OK;
}

static enum err read_password(struct reading *r, const json_t *body)
{
    const json_t *word = json_object_get(body, "password");
    const json_t *old = json_object_get(body, "old_password");
    if (!json_is_string(word) || !json_string_length(word))
        return http_refuse(r->detail, ERR_BAD_REQUEST, "the body wants {\"password\": ...}");
    r->ask->password = copy(r, word);
    if (!old)
        return ERR_OK;
    if (!json_is_string(old))
        return http_refuse(r->detail, ERR_BAD_REQUEST, "old_password must be a text");
    r->ask->old = copy(r, old);
    r->ask->verb = ACCESS_USER_OWN_PASSWORD;
    return ERR_OK;
}

static enum err read_grants(struct reading *r, const json_t *body)
{
    struct access_request *a = r->ask;
    struct grants *list = ARENA_NEW(r->arena, struct grants);
    bool one = a->verb == ACCESS_ROLE_GRANT || a->verb == ACCESS_ROLE_REVOKE;
    enum err e = one ? read_grant(r, body, list) : read_role(r, body, list);
    a->goal.permissions = list->items;
    a->goal.n_permissions = list->n;
    a->goal.exact = !one;
    return e;
}

static enum err read_role_changes(struct reading *r, const json_t *body)
{
    struct auth_goal *g = &r->ask->goal;
    const json_t *add = json_object_get(body, "add_roles");
    const json_t *remove = json_object_get(body, "remove_roles");
    if (json_object_get(body, "roles"))
        return add || remove ? http_refuse(r->detail, ERR_BAD_REQUEST,
                                           "roles excludes add_roles and remove_roles")
                             : read_roles(r, body);
    if ((add && read_role_names(r, add, &g->roles, &g->n_roles) != ERR_OK) ||
        (remove && read_role_names(r, remove, &g->roles_taken, &g->n_roles_taken) != ERR_OK))
        return http_refuse(r->detail, ERR_BAD_REQUEST,
                           "add_roles and remove_roles are arrays of at most 64 names");
    for (size_t i = 0; i < g->n_roles; i++)
        if (span_list_contains(g->roles_taken, g->n_roles_taken, g->roles[i]))
            return http_refuse(r->detail, ERR_BAD_REQUEST,
                               "a role is in both add_roles and remove_roles");
    return ERR_OK;
}

static enum err read_permission_changes(struct reading *r, const json_t *body)
{
    struct auth_goal *g = &r->ask->goal;
    const json_t *add = json_object_get(body, "add_permissions");
    const json_t *remove = json_object_get(body, "remove_permissions"), *list = add ? add : remove;
    struct grants *wanted = ARENA_NEW(r->arena, struct grants);
    struct grants *taken = ARENA_NEW(r->arena, struct grants);
    enum err e = ERR_OK;
    if ((add && remove) || (list && !json_is_array(list)))
        return http_refuse(r->detail, ERR_BAD_REQUEST,
                           "give either add_permissions or remove_permissions, as an array");
    for (size_t i = 0; i < json_array_size(list) && e == ERR_OK; i++)
        e = read_permission(r, json_array_get(list, i), add ? wanted : taken);
    /* Removing only read or only write leaves the other one, if the role has it. */
    for (size_t i = 0; i < taken->n; i++) {
        struct auth_permission p = taken->items[i];
        if (p.right == AUTH_READ_WRITE)
            continue;
        p.right = p.right == AUTH_READ ? AUTH_WRITE : AUTH_READ;
        wanted->items[wanted->n++] = p;
    }
    g->permissions = wanted->items;
    g->n_permissions = wanted->n;
    g->taken = taken->items;
    g->n_taken = taken->n;
    return e;
}

/* Parses the body of ?action=update. */
static enum err read_update(struct reading *r, const json_t *body)
{
    static const char *const of_role[] = { "create", "add_permissions", "remove_permissions",
                                           NULL };
    bool role = r->route == ROUTE_ROLE;
    const char *of_user[] = { "create", "roles", "add_roles", "remove_roles", "disabled", NULL };
    const json_t *create = json_object_get(body, "create");
    if (!access_has_only_fields(body, role ? of_role : of_user))
        return http_refuse(r->detail, ERR_BAD_REQUEST,
                           role ? "unknown field; known are create, add_permissions and "
                                  "remove_permissions"
                                : "unknown field; known are create, roles, add_roles, "
                                  "remove_roles and disabled");
    if (create && !json_is_boolean(create))
        return http_refuse(r->detail, ERR_BAD_REQUEST, "create must be true or false");
    r->ask->must_exist = !json_is_true(create);
    return role ? read_permission_changes(r, body) : read_role_changes(r, body);
}

/* The version of a body that was read from another name says nothing about this one. */
static enum err read_version(struct reading *r, const json_t *body)
{
    const json_t *version = json_object_get(body, "version"), *name = json_object_get(body, "name");
    if (version && json_integer_value(version) <= 0)
        return http_refuse(r->detail, ERR_BAD_REQUEST, "version must be the one that a GET shows");
    if (!name || span_equal(jsonr_string_to_span(name), r->ask->name))
        r->ask->version = json_integer_value(version);
    return ERR_OK;
}

static enum err read_body(struct reading *r)
{
    char why[JSONR_WHY_MAX];
    json_t *body;
    enum err e = jsonr_read(r->http->body, &body, why);
    if (e != ERR_OK)
        return e; /* why might quote a password */
    if (!json_is_object(body))
        e = http_refuse(r->detail, ERR_BAD_REQUEST, "the body must be a JSON object");
    else if (r->ask->partial)
        e = read_update(r, body);
    else if (r->ask->verb == ACCESS_LOGIN)
        e = read_login(r, body);
    else if (r->ask->verb == ACCESS_USER_PASSWORD)
        e = read_password(r, body);
    else if (r->ask->verb == ACCESS_USER_SET || r->ask->verb == ACCESS_ACCOUNT_SET)
        e = read_roles(r, body);
    else if (r->ask->verb != ACCESS_ACCOUNT_KEY)
        e = read_grants(r, body);
    r->ask->keeps_disabled = !json_object_get(body, "disabled");
    if (e == ERR_OK)
        e = account_body(body, r->ask, r->detail);
    if (e == ERR_OK)
        e = read_version(r, body);
    if (e == ERR_OK && r->ask->verb == ACCESS_ACCOUNT_SET)
        read_listed_keys(r, json_object_get(body, "keys"));
    json_decref(body);
    return e;
}

/* ---- what is asked ---- */

static enum err take_pair(void *context, struct span name, struct span value)
{
    struct reading *r = context;
    bool is_role_flag =
        r->route == ROUTE_ROLE && (span_is(value, "true") || span_is(value, "false"));
    if (span_is(name, "key") && !value.len) /* as if absent, it would delete the whole account */
        return http_refuse(r->detail, ERR_BAD_REQUEST, "key is empty; give the ID of a key");
    if (span_is(name, "action"))
        r->action = value;
    else if (span_is(name, "key") && r->route == ROUTE_ACCOUNT)
        r->ask->key_id = arena_copy(r->arena, value);
    else if (span_is(name, "summary") && is_role_flag)
        r->ask->summary = span_is(value, "true");
    else if (span_is(name, "ranges") && is_role_flag)
        r->ask->ranges = span_is(value, "true");
    else if (r->route == ROUTE_LOGIN_OIDC && span_is(name, "moved"))
        return ERR_OK; /* the node reads it */
    else
        return http_refuse(r->detail, ERR_BAD_REQUEST,
                           "unknown query parameter; known are: action, key of an account, and "
                           "summary=true or ranges=true of a role");
    return ERR_OK;
}

enum { ANY = -1 };

/* The verb of each route and method, and the request that the core checks first: it refuses callers
 * without the right. */
static const struct {
    int route;
    const char *method, *action;
    enum access_verb verb;
    bool body;
    enum request_type type; /* NONE: nobody is asked who they are */
} verbs[] = {
    { ROUTE_ME, "GET", "", ACCESS_ME, false, REQUEST_AUTH_STATUS },
    { ROUTE_LOGIN, "GET", "", ACCESS_LOGINS, false, REQUEST_NONE },
    { ROUTE_LOGIN, "POST", "", ACCESS_LOGIN, true, REQUEST_AUTHENTICATE },
    { ROUTE_LOGIN_OIDC, "GET", "", ACCESS_OIDC_START, false, REQUEST_NONE },
    { ROUTE_LOGIN_BACK, "GET", "", ACCESS_OIDC_CALLBACK, false, REQUEST_NONE },
    { ROUTE_LOGOUT, "POST", "", ACCESS_LOGOUT, false, REQUEST_NONE },
    { ROUTE_LOGOUT_OIDC, "GET", "", ACCESS_OIDC_LOGOUT, false, REQUEST_NONE },
    { ROUTE_LOGOUT_OIDC, "POST", "", ACCESS_OIDC_BACKCHANNEL, false, REQUEST_NONE },
    { ROUTE_ACCOUNTS, "GET", "", ACCESS_ACCOUNTS, false, REQUEST_RANGE },
    { ROUTE_ACCOUNT, "GET", "", ACCESS_ACCOUNT, false, REQUEST_RANGE },
    { ROUTE_ACCOUNT, "PUT", "", ACCESS_ACCOUNT_SET, true, REQUEST_USER_LIST },
    { ROUTE_ACCOUNT, "POST", "key", ACCESS_ACCOUNT_KEY, true, REQUEST_USER_LIST },
    { ROUTE_ACCOUNT, "POST", "rotate", ACCESS_ACCOUNT_KEY, true, REQUEST_USER_LIST },
    { ROUTE_ACCOUNT, "POST", "update", ACCESS_ACCOUNT_SET, true, REQUEST_USER_LIST },
    { ROUTE_ACCOUNT, "DELETE", "", ACCESS_ACCOUNT_DELETE, false, REQUEST_USER_LIST },
    { ROUTE_USERS, "GET", "", ACCESS_USERS, false, REQUEST_USER_LIST },
    { ROUTE_USER, "GET", "", ACCESS_USER, false, REQUEST_USER_GET },
    { ROUTE_USER, "PUT", "", ACCESS_USER_SET, true, REQUEST_USER_LIST },
    { ROUTE_USER, "POST", "password", ACCESS_USER_PASSWORD, true, REQUEST_USER_PASSWORD },
    { ROUTE_USER, "POST", "update", ACCESS_USER_SET, true, REQUEST_USER_LIST },
    { ROUTE_USER, "DELETE", "", ACCESS_DELETE, false, REQUEST_USER_DELETE },
    { ROUTE_ROLES, "GET", "", ACCESS_ROLES, false, REQUEST_ROLE_LIST },
    { ROUTE_ROLE, "GET", "", ACCESS_ROLE, false, REQUEST_ROLE_GET },
    { ROUTE_ROLE, "PUT", "", ACCESS_ROLE_SET, true, REQUEST_ROLE_LIST },
    { ROUTE_ROLE, "POST", "grant", ACCESS_ROLE_GRANT, true, REQUEST_ROLE_LIST },
    { ROUTE_ROLE, "POST", "revoke", ACCESS_ROLE_REVOKE, true, REQUEST_ROLE_LIST },
    { ROUTE_ROLE, "POST", "update", ACCESS_ROLE_SET, true, REQUEST_ROLE_LIST },
    { ROUTE_ROLE, "DELETE", "", ACCESS_DELETE, false, REQUEST_ROLE_DELETE },
};
enum { VERBS = sizeof(verbs) / sizeof(verbs[0]) };

static enum err read_name(struct reading *r, const struct rest_call *c)
{
    struct access_request *a = r->ask;
    int route = c->route;
    if (route != ROUTE_USER && route != ROUTE_ROLE && route != ROUTE_ACCOUNT)
        return ERR_OK;
    enum err e = http_decode(c->part, false, r->arena, &a->name);
    if (e != ERR_OK)
        return http_refuse(r->detail, ERR_BAD_REQUEST, "a percent escape is not valid");
    a->name = arena_copy(r->arena, a->name);
    if (!a->name.len || a->name.len > AUTH_NAME_MAX || !utf8_valid(a->name))
        return http_refuse(r->detail, ERR_BAD_REQUEST, "a name has 1 to 1024 bytes, in UTF-8");
    if (route == ROUTE_ACCOUNT && !account_name_good(a->name))
        return http_refuse(r->detail, ERR_BAD_REQUEST,
                           "an account's name has 1 to 60 letters, digits and hyphens");
    if (route == ROUTE_USER)
        a->goal.user = a->name;
    else if (route == ROUTE_ROLE)
        a->goal.role = a->name;
    return ERR_OK;
}

static void make_request(const struct access_request *a, struct request *out)
{
    if (a->verb >= ACCESS_OIDC_START && a->verb <= ACCESS_OIDC_BACKCHANNEL) {
        out->type = REQUEST_NONE;
        return;
    }
    if (a->verb == ACCESS_USER_OWN_PASSWORD) { /* first, whether he is that user */
        out->type = REQUEST_AUTHENTICATE;
        out->auth.user = a->name;
        out->auth.password = a->old;
        return;
    }
    if (out->type == REQUEST_ROLE_GET || out->type == REQUEST_ROLE_DELETE)
        out->auth.role = a->name;
    else if (out->type == REQUEST_USER_GET || out->type == REQUEST_USER_DELETE ||
             out->type == REQUEST_AUTHENTICATE || out->type == REQUEST_USER_PASSWORD)
        out->auth.user = a->name;
    out->auth.password = a->password;
    out->auth.without_names = out->type == REQUEST_USER_LIST || out->type == REQUEST_ROLE_LIST;
}

enum err rest_parse_access_request(const struct http_request *http, struct arena *arena,
                                   struct rest_call *c, const char **detail)
{
    struct access_request *a = ARENA_NEW(arena, struct access_request);
    struct reading r = {
        .http = http, .arena = arena, .ask = a, .detail = detail, .route = c->route
    };
    size_t i = 0;
    *detail = "a percent escape is not valid";
    bool back = c->route == ROUTE_LOGIN_BACK; /* its query is the issuer's */
    enum err e = back ? ERR_OK : http_query_each(http->query, arena, take_pair, &r);
    if (e == ERR_OK)
        e = read_name(&r, c);
    if (e != ERR_OK)
        return e;
    while (i < VERBS && (verbs[i].route != c->route ||
                         !span_is(c->head ? SPAN("GET") : http->method, verbs[i].method) ||
                         !span_is(r.action, verbs[i].action)))
        i++;
    if (i == VERBS)
        return http_refuse(
            r.detail, ERR_BAD_REQUEST,
            "POST wants ?action=: password of a user, grant or revoke of a role, key "
            "or rotate of an account, or update; the other methods want none");
    *detail = NULL;
    c->access = a;
    a->verb = verbs[i].verb;
    a->partial = span_is(r.action, "update");
    a->rotates = span_is(r.action, "rotate");
    if (a->verb == ACCESS_ACCOUNT_DELETE && a->key_id.len)
        a->verb = ACCESS_ACCOUNT_DROP;
    if (verbs[i].body && !http_body_is_json(http))
        return ERR_MEDIA_TYPE;
    e = verbs[i].body ? read_body(&r) : ERR_OK;
    if (e == ERR_OK && a->verb >= ACCESS_ROLE_SET && span_is(a->name, "root"))
        e = http_refuse(r.detail, ERR_BAD_REQUEST, "the role root may do everything, always");
    c->request.type = verbs[i].type;
    c->request.serializable = a->verb == ACCESS_ME;
    if (c->request.type == REQUEST_RANGE)
        account_request(a, arena, &c->request);
    else
        make_request(a, &c->request);
    return e;
}
