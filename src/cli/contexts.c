/* Reads and writes the file that stores the CLI's contexts. As in kubectl, a context is a named set
 * of connection settings for one cluster.
 *
 * If no stored endpoint answers, a short-lived command falls back to the members of the last login,
 * provided that the context has a CA and the member has the same cluster ID. The context that
 * `confman join` creates relies on this, because its only endpoint is the local member. */
#include "cli/contexts.h"
#include <stddef.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include "base/format.h"
#include "base/text.h"
#include "cli/message.h"
#include "cli/sdk_logins.h"

static const struct {
    const char *name;
    size_t offset;
} texts[] = {
    { "endpoint", offsetof(struct context, endpoint) },
    { "cacert", offsetof(struct context, cacert) },
    { "cert", offsetof(struct context, cert) },
    { "key", offsetof(struct context, key) },
    { "user", offsetof(struct context, user) },
    { "password_file", offsetof(struct context, password_file) },
    { "token", offsetof(struct context, token) },
    { "members", offsetof(struct context, members) },
};
enum { TEXTS = sizeof(texts) / sizeof(texts[0]) };

static bool is_valid_field(const char *name, const json_t *value)
{
    for (int i = 0; i < TEXTS; i++)
        if (strcmp(name, texts[i].name) == 0)
            return json_is_string(value);
    if (strcmp(name, "timeout") == 0 || strcmp(name, "timeout_ms") == 0)
        return json_is_integer(value) && json_integer_value(value) > 0 &&
               json_integer_value(value) <= INT32_MAX;
    return strcmp(name, "insecure_skip_tls_verify") == 0 && json_is_boolean(value);
}

/* Validates the contexts file. Unknown fields in a context are refused, because otherwise a
 * misspelt "cacert" would silently turn TLS off. */
static bool is_valid(const json_t *root, char why[JSONR_WHY_MAX])
{
    json_t *all = json_object_get(root, "contexts"), *one, *value;
    const json_t *current = json_object_get(root, "current");
    const char *name, *field;
    snprintf(why, JSONR_WHY_MAX, "\"contexts\" must be an object, and \"current\" a name");
    if (!json_is_object(all) || (current && !json_is_string(current)))
        return false;
    json_object_foreach(all, name, one)
    {
        snprintf(why, JSONR_WHY_MAX, "context \"%.64s\" has no endpoint", name);
        if (!json_object_get(one, "endpoint"))
            return false;
        json_object_foreach(one, field, value)
        {
            snprintf(why, JSONR_WHY_MAX,
                     "\"%.40s\" of context \"%.64s\" is unknown or has an invalid value", field,
                     name);
            if (!is_valid_field(field, value))
                return false;
        }
    }
    return true;
}

int contexts_open(struct contexts *c, bool for_writing, struct arena *arena)
{
    char why[JSONR_WHY_MAX] = "it is too large";
    const char *path = c->file.path;
    struct span text = SPAN_NONE;
    struct stat s;
    c->root = c->all = NULL;
    user_file_resolve_path(&c->file, "contexts", "CONFMAN_CONTEXTS");
    int status = for_writing ? user_file_lock(&c->file) : EXIT_DONE;
    if (status == EXIT_DONE)
        status = user_file_read(&c->file, arena, &text);
    if (status != EXIT_DONE)
        return status;
    /* Refuse a file that others can write, because they could change an endpoint to capture the
     * password. */
    if (text.len && stat(path, &s) == 0 && s.st_mode & (S_IWGRP | S_IWOTH))
        return cli_error(EXIT_REFUSED, "other users can write %s; check it, then run chmod 600 %s",
                         path, path);
    if (jsonr_read(text.len ? text : SPAN("{\"contexts\":{}}"), &c->root, why) != ERR_OK ||
        !is_valid(c->root, why))
        return cli_error(EXIT_REFUSED, "%s is not a file of contexts: %s; correct or remove it",
                         path, why);
    c->all = json_object_get(c->root, "contexts");
    return EXIT_DONE;
}

int contexts_save(const struct contexts *c, struct arena *arena)
{
    struct buf compact, lines;
    buf_open(&compact, arena->alloc);
    buf_open(&lines, arena->alloc);
    jsonr_write(c->root, &compact);
    jsonw_indent(buf_all(&compact), 2, &lines);
    buf_u8(&lines, '\n');
    int status = user_file_write(&c->file, buf_all(&lines));
    buf_close(&compact);
    buf_close(&lines);
    return status == EXIT_DONE ? sdk_logins_follow_contexts(c, arena) : status;
}

void contexts_close(struct contexts *c)
{
    json_decref(c->root);
    user_file_unlock(&c->file);
}

const char *contexts_current_name(const struct contexts *c)
{
    const char *name = getenv("CONFMAN_CONTEXT");
    return name && name[0] ? name : json_string_value(json_object_get(c->root, "current"));
}

/* Reads a context's timeout. A whole number of seconds is stored as "timeout", and any other
 * duration as "timeout_ms". */
static int64_t read_timeout_ms(const json_t *stored)
{
    int64_t seconds = jsonr_get_integer(stored, "timeout");
    return seconds ? seconds * 1000 : jsonr_get_integer(stored, "timeout_ms");
}

struct context *contexts_get(const struct contexts *c, const char *name, struct arena *arena)
{
    const json_t *stored = json_object_get(c->all, name);
    if (!stored) {
        cli_error(EXIT_USAGE,
                  "there is no context \"%s\"; see `confman context list`, or add it with "
                  "`confman context add`",
                  name);
        return NULL;
    }
    struct context *one = ARENA_NEW(arena, struct context);
    *one = (struct context){
        .name = arena_text(arena, span_text(name)),
        .timeout_ms = read_timeout_ms(stored),
        .insecure_skip_verify = jsonr_get_bool(stored, "insecure_skip_tls_verify"),
    };
    for (int i = 0; i < TEXTS; i++) {
        const char *text = json_string_value(json_object_get(stored, texts[i].name));
        const char *copy = text ? arena_text(arena, span_text(text)) : NULL;
        memcpy((char *)one + texts[i].offset, &copy, sizeof(copy));
    }
    const char *renewable = jsonr_get_string(json_object_get(c->root, "renewable"), name);
    one->login_is_renewable =
        one->user && one->password_file && one->token && strcmp(one->token, renewable) == 0;
    const char *cluster = jsonr_get_string(json_object_get(c->root, "clusters"), name);
    one->cluster = cluster[0] ? arena_text(arena, span_text(cluster)) : NULL;
    const char *project = jsonr_get_string(json_object_get(c->root, "projects"), name);
    one->project = project[0] ? arena_text(arena, span_text(project)) : NULL;
    return one;
}

/* Stores a setting of the context `name` in the top-level field `object` of the contexts file, such
 * as root["clusters"][name]. A NULL value removes the setting. */
static void set_extra(struct contexts *c, const char *object, const char *name, const char *value)
{
    if (value && !json_is_object(json_object_get(c->root, object)))
        json_object_set_new(c->root, object, json_object());
    json_t *all = json_object_get(c->root, object);
    if (value)
        json_object_set_new(all, name, json_string(value));
    else
        json_object_del(all, name);
}

void contexts_delete(struct contexts *c, const char *name)
{
    json_object_del(c->all, name);
    set_extra(c, "renewable", name, NULL);
    set_extra(c, "clusters", name, NULL);
    set_extra(c, "projects", name, NULL);
}

bool contexts_put(struct contexts *c, const struct context *context)
{
    json_t *stored = json_object();
    bool ok = !context->project || utf8_valid(span_text(context->project));
    for (int i = 0; i < TEXTS; i++) {
        const char *text;
        memcpy(&text, (const char *)context + texts[i].offset, sizeof(text));
        if (text && json_object_set_new(stored, texts[i].name, json_string(text)) != 0)
            ok = false;
    }
    if (context->timeout_ms % 1000)
        json_object_set_new(stored, "timeout_ms", json_integer(context->timeout_ms));
    else if (context->timeout_ms)
        json_object_set_new(stored, "timeout", json_integer(context->timeout_ms / 1000));
    if (context->insecure_skip_verify)
        json_object_set_new(stored, "insecure_skip_tls_verify", json_true());
    set_extra(c, "renewable", context->name, context->login_is_renewable ? context->token : NULL);
    set_extra(c, "clusters", context->name, context->cluster);
    set_extra(c, "projects", context->name, context->project);
    return json_object_set_new(c->all, context->name, stored) == 0 && ok;
}
