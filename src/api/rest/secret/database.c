/* Parses the requests about databases and rotations. */
#include "api/rest/secret/database.h"
#include "api/rest/change/change.h"
#include "base/format.h"
#include "base/text.h"
#include "base/time.h"
#include "core/secret/secret.h"

#define BAD(why) http_refuse(detail, ERR_BAD_REQUEST, why)

#define DURATION_MAX_MS (3650LL * 86400 * 1000)

static enum err take_parameter(void *context, struct span name, struct span value)
{
    struct database_request *q = context;
    if (span_is(name, "namespace") && q->of_rotation && secret_namespace_good(value))
        q->name_space = value;
    else if (span_is(name, "force") && q->of_rotation && q->verb == DATABASE_ASK_DELETE &&
             (span_is(value, "true") || span_is(value, "false")))
        q->force = span_is(value, "true");
    else if (span_is(name, "account") && database_is_account(value))
        q->retiring = value;
    else if (!span_is(name, "action"))
        return ERR_BAD_REQUEST;
    else if (span_is(value, "rotate"))
        q->verb = DATABASE_ASK_ROTATE;
    else if (span_is(value, q->of_rotation ? "confirm" : "resume"))
        q->verb = q->of_rotation ? DATABASE_ASK_CONFIRM : DATABASE_ASK_RESUME;
    else
        return ERR_BAD_REQUEST;
    return ERR_OK;
}

static enum err begin(const struct http_request *http, struct arena *arena, struct rest_call *c,
                      enum database_verb read, const char **detail)
{
    struct database_request *q = c->database = ARENA_NEW(arena, struct database_request);
    q->of_rotation = c->route == ROUTE_ROTATIONS || c->route == ROUTE_ROTATION;
    q->verb = span_is(http->method, "PUT")      ? DATABASE_ASK_PUT
              : span_is(http->method, "DELETE") ? DATABASE_ASK_DELETE
                                                : read;
    if (http_query_each(arena_copy(arena, http->query), arena, take_parameter, q) == ERR_OK &&
        span_is(http->method, "POST") == (q->verb >= DATABASE_ASK_ROTATE) &&
        (!q->retiring.len || q->verb == DATABASE_ASK_CONFIRM))
        return ERR_OK;
    return BAD(q->of_rotation ? "the parameters are namespace, force=true for a DELETE, "
                                "action=rotate or action=confirm for a POST, and account=NAME "
                                "with action=confirm"
                              : "a POST needs action=rotate or action=resume, and there are no "
                                "other parameters");
}

static enum err read_body(const struct http_request *http, const char *const *fields,
                          struct arena *arena, struct jdoc **body, const char **detail)
{
    enum err e = change_body(arena_copy(arena, http->body), arena, body, detail);
    return e == ERR_OK ? change_members(*body, fields, arena, detail) : e;
}

static bool read_text(const struct jdoc *body, const char *name, struct span *out)
{
    const struct jdoc *v = jdoc_get(body, name);
    if (jdoc_is(v, JDOC_STRING))
        *out = v->text;
    return !v || (out->len && !memchr(out->data, 0, out->len));
}

/* ---- databases ---- */

static bool read_allowed(const struct jdoc *allow, struct arena *arena, struct span *out)
{
    struct buf b;
    bool ok = jdoc_is(allow, JDOC_OBJECT);
    buf_open(&b, arena->alloc);
    for (uint32_t i = 0; ok && i < allow->n; i++) {
        const struct jdoc *list = &allow->items[i];
        ok = list->type == JDOC_ARRAY && secret_path_good(list->name) &&
             !span_contains(list->name, SPAN("="));
        for (uint32_t k = 0; ok && k < list->n; k++) {
            ok = list->items[k].type == JDOC_STRING && database_is_account(list->items[k].text);
            if (ok)
                buf_format(&b, "%.*s=%.*s\n", SPAN_ARG(list->name), SPAN_ARG(list->items[k].text));
        }
    }
    *out = span_text(arena_take_text(arena, &b));
    return ok;
}

enum err rest_parse_databases_request(const struct http_request *http, struct arena *arena,
                                      struct rest_call *c, const char **detail)
{
    return begin(http, arena, c, DATABASE_ASK_LIST, detail);
}

enum err rest_parse_database_request(const struct http_request *http, struct arena *arena,
                                     struct rest_call *c, const char **detail)
{
    static const char *const fields[] = { "url", "user", "password", "allow", "version", NULL };
    struct jdoc *body;
    enum err e = begin(http, arena, c, DATABASE_ASK_GET, detail);
    struct database_record *d = &c->database->database;
    if (e != ERR_OK || (e = rest_decode_path_param(c, arena, &d->name, detail)) != ERR_OK)
        return e;
    d->name = arena_copy(arena, d->name);
    if (c->database->verb != DATABASE_ASK_PUT ||
        (e = read_body(http, fields, arena, &body, detail)) != ERR_OK)
        return e;
    if (!read_text(body, "url", &d->url) || !read_text(body, "user", &d->user) ||
        !read_text(body, "password", &d->password))
        return BAD("url, user and password must be strings that are not empty");
    const struct jdoc *version = jdoc_get(body, "version");
    c->database->has_version = version != NULL;
    if (version &&
        (version->type != JDOC_NUMBER || !number_read(version->text, &c->database->version)))
        return BAD("version must be a whole number, 0 or more");
    if (jdoc_get(body, "allow") && !read_allowed(jdoc_get(body, "allow"), arena, &d->allowed))
        return BAD("allow must map a project or a folder of secrets to an array of accounts, as in "
                   "{\"shop/prod\": [\"shop_a\", \"shop_b\"]}");
    return ERR_OK;
}

void rest_write_database(const struct database_record *d, bool paused, struct jsonw *w)
{
    struct span last = SPAN_NONE;
    jsonw_put_text(w, "name", d->name);
    jsonw_put_text(w, "driver", d->driver);
    jsonw_put_text(w, "url", d->url);
    jsonw_put_text(w, "user", d->user);
    jsonw_put_bool(w, "paused", paused);
    jsonw_put_object(w, "allow");
    for (struct span rest = d->allowed; rest.len;) {
        struct span account = span_cut(&rest, '\n'), folder = span_cut(&account, '=');
        if (!span_equal(folder, last)) {
            if (last.len)
                jsonw_array_end(w);
            jsonw_key(w, folder);
            jsonw_array(w);
        }
        jsonw_text(w, account);
        last = folder;
    }
    if (last.len)
        jsonw_array_end(w);
    jsonw_object_end(w);
}

/* ---- rotations ---- */

static bool read_duration(const struct jdoc *body, const char *name, int64_t *ms)
{
    const struct jdoc *v = jdoc_get(body, name);
    *ms = -1;
    return !v || (v->type == JDOC_STRING &&
                  duration_parse_ms(v->text, DURATION_DAYS | DURATION_SECONDS, ms) &&
                  *ms <= DURATION_MAX_MS && *ms % 1000 == 0);
}

static bool read_accounts(const struct jdoc *list, struct rotation *r)
{
    if (!list)
        return true;
    if (list->type != JDOC_ARRAY || list->n < 1 || list->n > 2 ||
        list->items[0].type != JDOC_STRING || list->items[list->n - 1].type != JDOC_STRING)
        return false;
    r->accounts[0] = list->items[0].text;
    r->accounts[1] = list->items[list->n - 1].text;
    return database_is_account(r->accounts[0]) && database_is_account(r->accounts[1]) &&
           rotation_has_two_accounts(r) == (list->n == 2);
}

enum err rest_parse_rotations_request(const struct http_request *http, struct arena *arena,
                                      struct rest_call *c, const char **detail)
{
    return begin(http, arena, c, DATABASE_ASK_LIST, detail);
}

enum err rest_parse_rotation_request(const struct http_request *http, struct arena *arena,
                                     struct rest_call *c, const char **detail)
{
    static const char *const fields[] = { "database", "accounts", "every", "grace", NULL };
    struct jdoc *body;
    enum err e = begin(http, arena, c, DATABASE_ASK_GET, detail);
    struct database_request *q = c->database;
    struct rotation *r = &q->rotation;
    if (e != ERR_OK || (e = rest_decode_path_param(c, arena, &q->path, detail)) != ERR_OK)
        return e;
    if (!secret_path_good(q->path))
        return BAD("a path has 1 to 1024 bytes, no control characters, no empty part");
    q->path = arena_copy(arena, q->path);
    q->name_space = q->name_space.len ? q->name_space : SPAN(SECRET_NAMESPACE);
    r->name = rotation_name_for_secret(q->name_space, q->path, arena);
    if (q->verb != DATABASE_ASK_PUT || (e = read_body(http, fields, arena, &body, detail)))
        return e;
    if (!read_text(body, "database", &r->database))
        return BAD("database must be the name of a database");
    if (!read_accounts(jdoc_get(body, "accounts"), r))
        return BAD("accounts must be one name or two different names, each of 1 to 63 bytes");
    if (!read_duration(body, "every", &r->period_ms) || !read_duration(body, "grace", &r->grace_ms))
        return BAD("every and grace must be durations in whole seconds, such as \"30d\" or "
                   "\"1h30m\", of at most 3650d");
    return ERR_OK;
}
