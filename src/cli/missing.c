/* Looks up why a config, flag or secret was not found. */
#include "cli/missing.h"
#include <string.h>
#include <unistd.h>
#include "base/format.h"
#include "base/nearest.h"
#include "cli/client.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/output.h"
#include "wire/protobuf/etcd_pb.h"

static bool is_about_flags(const struct options *o)
{
    return strcmp(o->of->name, "flag") == 0;
}

static bool is_about_segments(const struct options *o)
{
    return strcmp(o->of->name, "segment") == 0;
}

/* Requests `path`, and returns true if the named list in the response is empty and was not filtered
 * by permissions. Closes path. */
static bool is_empty(const struct options *o, struct buf *path, const char *list)
{
    json_t *page = door_try(o, "GET", path, SPAN_NONE);
    const json_t *items = json_object_get(page, list);
    bool empty = items && !json_array_size(items) && !jsonr_get_bool(page, "filtered");
    json_decref(page);
    buf_close(path);
    return empty;
}

/* ---- configs and flags ---- */

bool cli_config_or_flag_has_no_history(const struct options *o, const char *environment,
                                       const char *name)
{
    struct buf path;
    bool flag = is_about_flags(o) || is_about_segments(o);
    buf_open(&path, &cli_heap);
    buf_text(&path, is_about_segments(o) ? "/v1/segments/" : flag ? "/v1/flags/" : "/v1/history/");
    path_add(&path, name, flag ? "" : "/");
    buf_text(&path, flag ? "?history=true" : "?own=true&limit=1");
    path_query(&path, "environment", environment);
    return is_empty(o, &path, "items");
}

bool cli_prefix_has_no_keys(const struct options *o, const char *environment, const char *prefix)
{
    struct buf path;
    bool flag = is_about_flags(o);
    buf_open(&path, &cli_heap);
    buf_text(&path, flag ? "/v1/flags?own=true" : "/v1/config?own=true&limit=1");
    path_query(&path, "prefix", prefix);
    path_query(&path, "environment", environment);
    return is_empty(o, &path, flag ? "flags" : "items");
}

int cli_print_no_history_message(const struct options *o, int exit_status, const char *name)
{
    const char *kind = is_about_flags(o) || is_about_segments(o) ? o->of->name : "config";
    const char *environment = option_text(o, "environment");
    return cli_error(exit_status,
                     "%s%s %s has no history in environment %s; `confman %s list%s%s` shows the "
                     "names, and where an inherited one comes from",
                     exit_status == EXIT_DONE ? "warning: " : "", kind, name,
                     environment ? environment : "default", kind,
                     environment ? " --environment " : "", environment ? environment : "");
}

/* Returns an environment that has its own config `key`, or NULL. One request reads them all. */
static const char *find_config(struct client *c, const char *key, struct arena *arena)
{
    enum { ASKED_MAX = 100 };
    struct pb_request_op ops[ASKED_MAX];
    struct pb_txn_request txn = { .success = ops };
    struct pb_txn_response r = { 0 };
    const char *names[ASKED_MAX];
    char why[JSONR_WHY_MAX];
    struct span answer;
    struct buf request;
    json_t *list;
    if (client_http(c, "GET", "/v1/environments", SPAN_NONE, &answer) != EXIT_DONE ||
        jsonr_read(answer, &list, why) != ERR_OK)
        return NULL;
    const json_t *items = json_object_get(list, "items");
    for (size_t i = 0; i < json_array_size(items) && i < ASKED_MAX; txn.n_success = ++i) {
        struct pb_range_request *range = ARENA_NEW(arena, struct pb_range_request);
        names[i] = arena_text(arena, jsonr_get_text(json_array_get(items, i), "name"));
        range->key = arena_format_span(arena, "confman/config/%s/%s", names[i], key);
        range->count_only = range->serializable = true;
        ops[i] = (struct pb_request_op){ 1, .request_range = range };
    }
    json_decref(list);
    buf_open(&request, &cli_heap);
    pb_txn_request_encode(&txn, &request);
    bool read = txn.n_success &&
                client_call(c, "/etcdserverpb.KV/Txn", &request, &answer) == EXIT_DONE &&
                pb_txn_response_decode(answer, arena, &r) == ERR_OK;
    buf_close(&request);
    for (size_t i = 0; read && i < r.n_responses && i < txn.n_success; i++)
        if (r.responses[i].response_range && r.responses[i].response_range->count)
            return names[i];
    return NULL;
}

void cli_note_config_of_same_name(const struct options *o, const char *key, struct arena *arena)
{
    struct options quiet = *o;
    /* A script's lookups would use up its user's rate, and could be audited as denied requests. */
    if (((o->user || o->token || o->cert) && !isatty(STDERR_FILENO)) || key[0] == '/' || !key[0])
        return;
    quiet.quiet = true;
    quiet.consistency = "serializable";
    quiet.confirm_deletions = 0;
    bool muted = cli_mute_errors(true);
    struct client *c = client_borrow(&quiet);
    const char *found = c ? find_config(c, key, arena) : NULL;
    if (c)
        client_release(c);
    cli_mute_errors(muted);
    if (found)
        cli_error(EXIT_DONE,
                  "warning: %s works on raw keys, and changed no config; for the config %s in "
                  "environment %s, use confman config %s",
                  o->of->name, terminal_escape_single_line(key), found,
                  strcmp(o->of->name, "put") == 0 ? "set" : "delete");
}

/* ---- environments ---- */

/* True if the environment has flags. The server's list of environments omits those that have only
 * flags. */
static bool has_flags(const struct options *o, const char *name)
{
    struct buf path;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/flags");
    path_query(&path, "environment", name);
    json_t *page = door_try(o, "GET", &path, SPAN_NONE);
    bool has = json_array_size(json_object_get(page, "flags")) > 0;
    json_decref(page);
    buf_close(&path);
    return has;
}

bool cli_warn_if_name_contains_asterisk(const char *name)
{
    const char *star = strchr(name, '*');
    if (star)
        fprintf(stderr,
                "note: * is not a wildcard here, so \"%s\" applies only to names with a literal *; "
                "a prefix is written without it, as in \"app/\"\n",
                name);
    return star != NULL;
}

static bool exists_in_home_region(const struct options *o, const char *name)
{
    struct buf path;
    const json_t *one;
    size_t i;
    bool exists = false;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/environments");
    json_t *list = door_try_latest(o, &path);
    json_array_foreach(json_object_get(list, "items"), i, one)
    {
        exists = exists || strcmp(jsonr_get_string(one, "name"), name) == 0;
    }
    json_decref(list);
    buf_close(&path);
    return exists;
}

static bool is_own_environment(const struct options *o, const char *name)
{
    struct buf path;
    const json_t *one;
    size_t i;
    bool found = false;
    if (!o->project)
        return false;
    buf_open(&path, &cli_heap);
    buf_format(&path, "/v1/projects/%s/environments", o->project);
    json_t *list = door_try(o, "GET", &path, SPAN_NONE);
    json_array_foreach(json_object_get(list, "environments"), i, one)
    {
        found = found ||
                span_equal(jsonr_get_text(one, "name"), cli_short_environment(span_text(name))) ||
                (jsonr_get_bool(one, "personal") && strcmp(name, "personal") == 0);
    }
    json_decref(list);
    buf_close(&path);
    return found;
}

bool cli_warn_if_unknown_environment(const struct options *o, const char *name)
{
    struct buf path;
    const json_t *one;
    const char *suggestion = NULL;
    size_t i;
    /* The server gives these two a meaning, even while they are empty. */
    if (strcmp(name, "default") == 0 || strcmp(name, "mesh") == 0)
        return false;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/environments");
    json_t *list = door_try(o, "GET", &path, SPAN_NONE);
    bool known = !list || jsonr_get_bool(list, "more") || jsonr_get_bool(list, "filtered");
    json_array_foreach(json_object_get(list, "items"), i, one)
    {
        const char *listed = jsonr_get_string(one, "name");
        known = known || strcmp(listed, name) == 0 ||
                strcmp(jsonr_get_string(one, "parent"), name) == 0;
        suggestion = suggestion ? suggestion : nearest_word(name, &listed, 1);
    }
    known = known || is_own_environment(o, name) || has_flags(o, name) ||
            (o->verb->effect != VERB_READS && exists_in_home_region(o, name));
    if (!known && suggestion)
        fprintf(stderr, "note: environment %s does not exist; did you mean %s?\n", name,
                suggestion);
    else if (!known)
        fprintf(stderr, "note: environment %s does not exist; see confman environment list\n",
                name);
    json_decref(list);
    buf_close(&path);
    return !known;
}

/* ---- secrets ---- */

static void explain_version(const struct options *o, const json_t *versions, long long wanted)
{
    const char *name = o->args[1], *namespace = option_text(o, "namespace");
    const char *option = namespace ? " --namespace " : "";
    const json_t *one, *found = NULL;
    size_t i;
    namespace = namespace ? namespace : "";
    json_array_foreach(versions, i, one)
    {
        if (jsonr_get_integer(one, "version") == wanted)
            found = one;
    }
    if (found && !jsonr_get_bool(found, "destroyed"))
        cli_error(EXIT_DONE,
                  "version %lld of secret %s is deleted; `confman secret undelete %s --versions "
                  "%lld%s%s` restores it",
                  wanted, name, name, wanted, option, namespace);
    else
        cli_error(EXIT_DONE,
                  "secret %s exists, but its version %lld %s; `confman secret versions %s%s%s` "
                  "lists its versions",
                  name, wanted, found ? "is destroyed" : "does not", name, option, namespace);
}

static bool explain_secret(const struct options *o)
{
    struct buf path;
    int64_t wanted = 0;
    /* Only in `secret get` does --version select the version to read. In `secret patch` it is a
     * precondition. */
    if (strcmp(o->args[0], "get") == 0 && option_text(o, "version") &&
        !options_number(option_text(o, "version"), &wanted))
        return false;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/secrets/");
    path_add(&path, o->args[1], "/");
    path_query(&path, "metadata", "true");
    path_query(&path, "namespace", option_text(o, "namespace"));
    json_t *metadata = door_try(o, "GET", &path, SPAN_NONE);
    const json_t *versions = json_object_get(metadata, "versions");
    size_t n = json_array_size(versions);
    if (n && !wanted)
        wanted = jsonr_get_integer(json_array_get(versions, n - 1), "version");
    if (n)
        explain_version(o, versions, wanted);
    json_decref(metadata);
    buf_close(&path);
    return n > 0;
}

/* Returns true if it has suggested a name. Only the first page of names is searched. */
static bool suggest_name(const struct options *o)
{
    enum { NAMES_MAX = 500 };
    const char *names[NAMES_MAX], *name = o->args[1];
    bool flag = is_about_flags(o);
    struct buf path;
    size_t n = 0;
    buf_open(&path, &cli_heap);
    buf_text(&path, flag ? "/v1/flags" : "/v1/config");
    path_number(&path, "limit", flag ? 0 : NAMES_MAX);
    path_query(&path, "environment", option_text(o, "environment"));
    path_query(&path, "prefix", o->project);
    json_t *page = door_try(o, "GET", &path, SPAN_NONE);
    const json_t *items = json_object_get(page, flag ? "flags" : "items");
    for (; n < NAMES_MAX && n < json_array_size(items); n++)
        names[n] = jsonr_get_string(json_array_get(items, n), flag ? "name" : "key");
    const char *meant = nearest_word(name, names, n);
    bool found = meant && strcmp(meant, name) != 0;
    if (found)
        cli_error(EXIT_DONE, "did you mean %s?", terminal_escape_single_line(meant));
    json_decref(page);
    buf_close(&path);
    return found;
}

bool cli_explain_not_found(const struct options *o, enum err e)
{
    if (!o->verb || cli_errors_are_muted())
        return false;
    if (e == ERR_SECRET_NOT_FOUND && strcmp(o->of->name, "secret") == 0)
        return space_separated_list_contains("get patch", o->args[0]) && explain_secret(o);
    if (e == ERR_CONFIG_NOT_FOUND && strcmp(o->verb->usage, "delete KEY") == 0)
        cli_error(EXIT_DONE, "delete takes one key, in the environment that sets it rather than "
                             "one that inherits it");
    if (e != ERR_CONFIG_NOT_FOUND && e != ERR_FLAG_NOT_FOUND)
        return false;
    if (option_text_if_declared(o, "environment") &&
        cli_warn_if_unknown_environment(o, option_text(o, "environment")))
        return true;
    return space_separated_list_contains("config flag", o->of->name) &&
           strcmp(o->args[0], "get") == 0 && isatty(STDERR_FILENO) && suggest_name(o);
}
