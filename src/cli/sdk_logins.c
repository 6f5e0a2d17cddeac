/* Writes logins.json; see sdk_logins.h. A user who has moved the contexts or the sessions with a
 * variable gets no copy of their tokens in the usual folder. */
#include "cli/sdk_logins.h"
#include <stdlib.h>
#include <string.h>
#include "base/format.h"
#include "cli/client.h"
#include "cli/connection.h"
#include "cli/endpoints.h"
#include "cli/message.h"
#include "cli/output.h"

static bool is_set(const char *variable)
{
    const char *value = getenv(variable);
    return value && value[0];
}

static const char *without_scheme(const char *endpoint)
{
    const char *end = strstr(endpoint, "://");
    return end && strncmp(endpoint, "http", 4) == 0 ? end + 3 : endpoint;
}

/* An SDK may run in another directory. */
static json_t *absolute(const char *path)
{
    char resolved[PATH_MAX];
    return json_string(!path ? "" : realpath(path, resolved) ? resolved : path);
}

static json_t *new_entry(const struct context *c, const char *name, struct arena *arena)
{
    char one[TCP_ADDRESS_MAX];
    const char *endpoints = "";
    json_t *addresses = json_array();
    bool tls = c->cacert || c->insecure_skip_verify;
    for (const char *rest = c->endpoint; endpoints_next(&rest, one);) {
        bool adds_scheme = tls && strncmp(one, "unix", 4) != 0;
        endpoints =
            arena_format(arena, "%s%s%s%s", endpoints, endpoints[0] ? "," : "",
                         adds_scheme ? "https://" : "", adds_scheme ? without_scheme(one) : one);
    }
    const char *known = arena_format(arena, "%s,%s", c->endpoint, c->members ? c->members : "");
    while (endpoints_next(&known, one))
        json_array_append_new(addresses, json_string(without_scheme(one)));
    return json_pack("{ss so ss ss so so so sb sb}", "context", name, "addresses", addresses,
                     "endpoint", endpoints, "token", c->token ? c->token : "", "cacert",
                     absolute(c->cacert), "cert", absolute(c->cert), "key", absolute(c->key),
                     "insecure_skip_tls_verify", c->insecure_skip_verify, "session", !c->name);
}

static bool shares_address(const json_t *a, const json_t *b)
{
    const json_t *first = json_object_get(a, "addresses"),
                 *second = json_object_get(b, "addresses");
    for (size_t i = 0; i < json_array_size(first); i++)
        for (size_t k = 0; k < json_array_size(second); k++)
            if (json_equal(json_array_get(first, i), json_array_get(second, k)))
                return true;
    return false;
}

/* Replaces the entries of all contexts, or else those that `session` outdates. */
static json_t *merge(const json_t *old, json_t *contexts, json_t *session)
{
    json_t *first = contexts ? json_incref(contexts) : json_array(), *last = json_array(), *one;
    size_t i;
    if (jsonr_get_text(session, "token").len)
        json_array_append(last, session);
    json_array_foreach(old, i, one)
    {
        if (jsonr_get_bool(one, "session") ? !shares_address(one, session) : !contexts)
            json_array_append(jsonr_get_bool(one, "session") ? last : first, one);
    }
    json_array_extend(first, last);
    json_decref(last);
    return json_pack("{so}", "logins", first);
}

static int update(json_t *contexts, json_t *session, bool has_token, struct arena *arena)
{
    char why[JSONR_WHY_MAX];
    struct user_file file;
    struct span text = SPAN_NONE;
    struct buf out;
    json_t *old = NULL;
    user_file_resolve_path(&file, "logins.json", "");
    if (!has_token && (user_file_read(&file, arena, &text) != EXIT_DONE || !text.len))
        return EXIT_DONE;
    int status = user_file_lock(&file);
    if (status == EXIT_DONE)
        status = user_file_read(&file, arena, &text);
    if (status == EXIT_DONE) {
        json_t *all =
            merge(jsonr_read(text, &old, why) == ERR_OK ? json_object_get(old, "logins") : NULL,
                  contexts, session);
        buf_open(&out, arena->alloc);
        jsonr_write(all, &out);
        status = user_file_write(&file, buf_all(&out));
        buf_close_wiped(&out);
        json_decref(all);
        json_decref(old);
    }
    user_file_unlock(&file);
    return status;
}

int sdk_logins_follow_contexts(const struct contexts *all, struct arena *arena)
{
    const char *current = jsonr_get_string(all->root, "current"), *name;
    bool has_token = false;
    if (is_set("CONFMAN_CONTEXTS"))
        return EXIT_DONE;
    json_t *entries = json_array(), *stored;
    json_object_foreach(all->all, name, stored)
    {
        const struct context *c = contexts_get(all, name, arena);
        has_token |= c->token != NULL;
        json_array_append_new(entries, new_entry(c, name, arena));
        if (strcmp(name, current) == 0)
            json_array_insert_new(entries, 0, new_entry(c, "", arena));
    }
    int status = update(entries, NULL, has_token, arena);
    json_decref(entries);
    return status;
}

int sdk_logins_follow_session(const struct options *o, const char *token, const char *members,
                              struct arena *arena)
{
    const struct context c = { .endpoint = o->endpoint,
                               .cacert = o->cacert,
                               .cert = o->cert,
                               .key = o->key,
                               .token = token,
                               .members = members,
                               .insecure_skip_verify = o->insecure_skip_verify };
    if (is_set("CONFMAN_SESSIONS"))
        return EXIT_DONE;
    json_t *entry = new_entry(&c, "", arena);
    int status = update(NULL, entry, token != NULL, arena);
    json_decref(entry);
    return status;
}

void sdk_logins_set_variables(const struct options *o, const char *environment)
{
    struct buf token;
    /* Such a variable is for another cluster, and the child must not send it to this one. */
    if (!o->project || !o->project[0] || o->token || is_set("CONFMAN_TOKEN") ||
        is_set("CONFMAN_TOKEN_FILE") || is_set("CONFMAN_TOKEN_COMMAND") || is_set("CONFMAN_USER") ||
        (o->user && !(o->context && o->user == o->context->user)))
        return;
    buf_open(&token, &cli_heap);
    if (login_find_saved_token(o, o->endpoint, &token)) {
        setenv("CONFMAN_ENDPOINT", o->endpoint, 1);
        setenv("CONFMAN_CONTEXT", o->context ? o->context->name : "", 1);
        setenv("CONFMAN_PROJECT", o->project, 1);
        setenv("CONFMAN_ENVIRONMENT", environment ? environment : "", 1);
    }
    buf_close_wiped(&token);
}
