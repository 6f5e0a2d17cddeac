/* Looks up the selected project, and turns short names into full ones. */
#include "cli/cmd/short_names.h"
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "agent/run/run.h"
#include "base/format.h"
#include "base/nearest.h"
#include "cli/client.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/output.h"
#include "io/loop/loop.h"
#include "wire/jdoc/jdoc.h"

enum { RETRY_MS = 200 };

static bool starts_with(const char *name, const char *stem, char separator)
{
    size_t n = strlen(stem);
    return strncmp(name, stem, n) == 0 && name[n] == separator;
}

static bool contains(const json_t *strings, struct span wanted)
{
    for (size_t i = 0; i < json_array_size(strings); i++)
        if (span_equal(jsonr_string_to_span(json_array_get(strings, i)), wanted))
            return true;
    return false;
}

/* True if this is the full name of one of the project's configs or flags, or of its guard. */
static bool is_full_name(const struct options *o, const char *name)
{
    return starts_with(name, o->project, '/') || starts_with(name, o->project, '.') ||
           (starts_with(name, "project", ':') && strcmp(strchr(name, ':') + 1, o->project) == 0);
}

/* ---- the project's record ---- */

static json_t *find_project(const json_t *list, const char *name)
{
    json_t *project, *page = json_object_get(list, "items");
    size_t i;
    json_array_foreach(page ? page : json_object_get(list, "projects"), i, project)
    {
        if (strcmp(jsonr_get_string(project, "name"), name) == 0)
            return json_incref(project);
    }
    return NULL;
}

/* Reads this member's copy, so that a verb that works without a quorum does so in a project too.
 * The project's own route would also list its members and keys, and audit a refusal. */
static int list_quietly(const struct options *o, const char *name, json_t **list)
{
    struct options quiet = *o;
    struct buf path;
    quiet.quiet = true;
    quiet.consistency = "serializable";
    quiet.confirm_deletions = 0;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/projects");
    client_enable_rate_limit_retries(); /* This read may use up the rate that the verb needs. */
    int status = door_read_names(&quiet, &path, name, 1, list);
    buf_close(&path);
    return status;
}

static int report_unknown(const struct options *o, const json_t *list, struct arena *arena)
{
    const json_t *projects = json_object_get(list, "projects");
    size_t n = json_array_size(projects);
    const char **names = ARENA_ARRAY(arena, const char *, n + 1);
    for (size_t i = 0; i < n; i++)
        names[i] = jsonr_get_string(json_array_get(projects, i), "name");
    const char *meant = nearest_word(o->project, names, n);
    return cli_error(EXIT_REFUSED,
                     "there is no project \"%s\" in which you have a role; %s. --project, "
                     "CONFMAN_PROJECT or the context selects it, and --project '' selects none",
                     o->project,
                     meant ? arena_format(arena, "check whether you mean \"%s\"", meant)
                           : "see confman project list");
}

/* The project may be newer than this member's copy, so a miss is checked in the home region. */
static int find_latest(struct options *o, struct arena *arena)
{
    struct options reader = *o;
    struct buf path;
    json_t *list;
    reader.consistency = NULL;
    reader.confirm_deletions = 0;
    buf_open(&path, arena->alloc);
    buf_text(&path, "/v1/projects");
    cli_set_error_prefix(arena_format(arena, "project %s", o->project));
    int status = door_read_latest(&reader, &path, &list);
    cli_set_error_prefix(NULL);
    o->project_record = find_project(list, o->project);
    if (status == EXIT_DONE && !o->project_record)
        status = report_unknown(o, list, arena);
    json_decref(list);
    buf_close(&path);
    return status;
}

static int load_record(struct options *o, struct arena *arena)
{
    json_t *list;
    int status = list_quietly(o, o->project, &list);
    bool answered = list != NULL; /* Otherwise the error has been printed. */
    o->project_record = find_project(list, o->project);
    json_decref(list);
    return answered && !o->project_record ? find_latest(o, arena) : status;
}

static const char *key_environment(const struct options *o)
{
    bool is_key = json_is_string(json_object_get(o->project_record, "environment"));
    return is_key ? cli_environment_of(o->project_record) : NULL;
}

/* A project's key selects that project. A service account that is older than projects may have
 * a name like that of a key, so the server decides, and an error is left for the verb to meet. */
static void load_record_of_key(struct options *o, struct arena *arena)
{
    const char *name = arena_text(arena, credentials_key_project(o));
    json_t *list;
    bool of_environments =
        o->verb->names.kind == NAMES_FULL && strcmp(o->of->name, "environment") == 0;
    if (!name[0] || (o->verb->names.kind < NAMES_CONFIG && !of_environments))
        return;
    bool muted = cli_mute_errors(true);
    bool failed = list_quietly(o, name, &list) != EXIT_DONE;
    cli_mute_errors(muted);
    o->project_record = find_project(list, name);
    const char *role = jsonr_get_string(o->project_record, "role");
    o->project =
        key_environment(o) || strcmp(role, "ci") == 0 || (failed && of_environments) ? name : NULL;
    json_decref(list);
}

/* ---- the record for confman run, which also starts during an outage ---- */

/* Like libconfman, keeps trying for the length of --timeout, unless there is a cache to use. */
static int list_for_run(const struct options *o, const char *name, bool has_cache, json_t **list)
{
    bool muted = cli_mute_errors(true);
    int64_t deadline_ms = loop_lasting_ms() + (has_cache ? 0 : o->timeout_ms);
    int status;
    while ((status = list_quietly(o, name, list)) == EXIT_UNREACHABLE &&
           loop_lasting_ms() < deadline_ms) {
        json_decref(*list);
        usleep(RETRY_MS * 1000);
    }
    cli_mute_errors(muted);
    return status;
}

static int load_record_for_run(struct options *o, struct arena *arena)
{
    const char *name = o->project ? o->project : arena_text(arena, credentials_key_project(o));
    json_t *list;
    if (!name[0])
        return EXIT_DONE;
    const char *cached = run_cached_environment(o, name, arena);
    int status = list_for_run(o, name, cached != NULL, &list);
    o->project_record = find_project(list, name);
    bool failed = status != EXIT_DONE;
    bool is_key = span_is(credentials_key_project(o), name);
    json_decref(list);
    if (failed && cached && !cached[0] && !o->project)
        return EXIT_DONE;
    if (failed && cached && cached[0])
        o->project_record = json_pack("{s:s*}", "environment", is_key ? cached : NULL);
    /* A service account that is older than projects may have a name like that of a key. Without a
     * prefix, the reason of a failure matters more. */
    if (!o->project && status != EXIT_UNREACHABLE && (!failed || option_given(o, "prefix")) &&
        !json_object_get(o->project_record, "environment"))
        return !o->project_record
                   ? EXIT_DONE
                   : cli_error(EXIT_DONE, "warning: only an application's key supplies a project "
                                          "and an environment; give --project and -e");
    o->project = name;
    return o->project_record ? EXIT_DONE : find_latest(o, arena);
}

/* ---- environments ---- */

static bool is_callers(const struct options *o, const json_t *environment)
{
    struct buf path;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/me");
    json_t *me = door_try(o, "GET", &path, SPAN_NONE);
    bool is =
        me && span_equal(jsonr_get_text(me, "user"), jsonr_get_text(environment, "created_by"));
    json_decref(me);
    buf_close(&path);
    return is;
}

/* Adds the project's own environments to the record, which has only the shared ones. Returns the
 * short name of the one that `name` stands for, or else `name`, which may be NULL. The server
 * resolves environments, but not the folders of secrets and the namespaces of services. */
static const char *load_own_environments(const struct options *o, const char *name,
                                         struct arena *arena)
{
    json_t *all = json_object_get(o->project_record, "environments"), *one;
    json_t *namespaces = json_object_get(o->project_record, "service_namespaces");
    struct buf path;
    size_t i;
    if (!all || (name && contains(all, span_text(name))))
        return name;
    buf_open(&path, &cli_heap);
    buf_format(&path, "/v1/projects/%s/environments", o->project);
    json_t *list = door_try(o, "GET", &path, SPAN_NONE);
    json_array_foreach(json_object_get(list, "environments"), i, one)
    {
        const char *own = jsonr_get_string(one, "name"), *full = jsonr_get_string(one, "full_name");
        if (!jsonr_get_bool(one, "own") || contains(all, span_text(own)))
            continue;
        json_array_append_new(all, json_string(own));
        json_object_set_new(namespaces, own, json_string(full));
        if (name &&
            (strcmp(name, full) == 0 || (strcmp(name, "personal") == 0 &&
                                         jsonr_get_bool(one, "personal") && is_callers(o, one))))
            name = arena_text(arena, span_text(own));
    }
    json_decref(list);
    buf_close(&path);
    return name;
}

/* Reports that the environment is missing or not one of the project's. */
static int refuse_environment(const struct options *o, const char *what, const char *given)
{
    const json_t *all = json_object_get(o->project_record, "environments");
    struct buf b;
    buf_open(&b, &cli_heap);
    for (size_t i = 0; i < json_array_size(all); i++)
        buf_format(&b, "%s%s", i ? ", " : " with one of ",
                   json_string_value(json_array_get(all, i)));
    if (given)
        cli_error(EXIT_USAGE, "project %s has no environment \"%s\"; give -e%.*s", o->project,
                  given, SPAN_ARG(buf_all(&b)));
    else
        cli_error(EXIT_USAGE, "each environment of project %s has its own %s; give -e%.*s",
                  o->project, what, SPAN_ARG(buf_all(&b)));
    buf_close(&b);
    return EXIT_USAGE;
}

/* For secrets and services, -e has been turned into a folder or a namespace. */
static void drop_environment(struct options *o)
{
    int i = verb_find_option(o->verb, "environment");
    if (i >= 0)
        o->values[i] = (struct option_value){ 0 };
}

/* ---- names ---- */

/* Returns the environment of a project's secrets and services if -e is not given, or NULL. */
static const char *environment_of_variable(void)
{
    const char *name = getenv("CONFMAN_ENVIRONMENT");
    return name && name[0] ? name : NULL;
}

/* Returns the folder that -e or the variable selects, or NULL. Makes *given, the value of -e, that
 * folder too. The path may begin with the folder of an own environment. */
static const char *choose_folder(const struct options *o, const char *path, const char **given,
                                 struct arena *arena)
{
    const char *chosen = *given ? *given : environment_of_variable();
    if (chosen || strchr(path, '/') || !key_environment(o))
        chosen = load_own_environments(o, chosen, arena);
    *given = *given ? chosen : NULL;
    return chosen;
}

static bool is_unknown(const json_t *environments, const char *name)
{
    return name && environments && !contains(environments, span_text(name));
}

/* *name is NULL for a verb about the namespace, and "" for the whole folder or namespace. */
static int expand_secret(struct options *o, const char **name, struct arena *arena)
{
    const json_t *all = json_object_get(o->project_record, "environments");
    const char *given = option_text_if_declared(o, "environment");
    if (!*name)
        return given ? cli_error(EXIT_USAGE, "secret: the settings of a namespace apply in every "
                                             "environment; name a secret, or leave out -e")
                     : EXIT_DONE;
    const char *chosen = choose_folder(o, *name, &given, arena);
    const char *environment = chosen ? chosen : key_environment(o);
    struct span folder = span_of(*name, strcspn(*name, "/"));
    bool is_folder = (*name)[folder.len] == '/' || o->verb->names.or_all;
    if (is_unknown(all, given))
        return refuse_environment(o, NULL, given);
    if (is_folder && environment && span_is(folder, environment))
        return EXIT_DONE;
    if (is_folder && contains(all, folder))
        return given ? cli_error(EXIT_USAGE,
                                 "the secret's path starts with environment %.*s, but -e names "
                                 "%s; leave out one of them",
                                 SPAN_ARG(folder), given)
                     : EXIT_DONE;
    if (is_unknown(all, chosen))
        return refuse_environment(o, NULL, chosen);
    if (!environment)
        return **name ? refuse_environment(o, "secrets", NULL) : EXIT_DONE;
    *name = arena_format(arena, "%s/%s", environment, *name);
    return EXIT_DONE;
}

/* Decides whether the verb's secrets are those of the project, and if so sets --namespace. */
static bool select_secrets(struct options *o)
{
    const char *namespace = option_text(o, "namespace");
    if (!namespace)
        return option_set(o, "namespace", o->project);
    return strcmp(namespace, o->project) == 0 && option_text_if_declared(o, "environment");
}

/* Without -e, the server uses the namespace of a key's environment, or else "default". */
static int select_services(struct options *o, struct arena *arena)
{
    const char *option = verb_find_option(o->verb, "ns") >= 0 ? "ns" : "services";
    const char *given = option_text_or(o, "environment", environment_of_variable());
    const json_t *namespaces = json_object_get(o->project_record, "service_namespaces");
    bool registers = o->verb->effect != VERB_READS || o->command;
    if (option_given(o, option))
        return EXIT_DONE;
    if (key_environment(o) && (!given || strcmp(given, key_environment(o)) == 0) && registers)
        return EXIT_DONE;
    if (!given)
        return registers ? refuse_environment(o, "instances", NULL) : EXIT_DONE;
    given = load_own_environments(o, given, arena);
    if (!namespaces)
        return cli_error(EXIT_UNREACHABLE,
                         "no server tells the namespace of the instances in "
                         "environment %s; give --ns",
                         given);
    if (!json_is_string(json_object_get(namespaces, given)))
        return refuse_environment(o, NULL, given);
    struct span ns = jsonr_get_text(namespaces, given);
    /* Only a lookup that names no namespace falls back to an own environment's parent. */
    if (!registers && o->verb->names.kind == NAMES_SERVICE &&
        cli_short_environment(ns).len < ns.len &&
        (!key_environment(o) || strcmp(given, key_environment(o)) == 0))
        o->own_environment = jsonr_get_string(namespaces, given);
    else
        option_set(o, option, jsonr_get_string(namespaces, given));
    return EXIT_DONE;
}

static int expand_name(struct options *o, enum name_kind kind, const char **name,
                       struct arena *arena)
{
    char separator = kind == NAMES_FLAG ? '.' : '/';
    if (kind == NAMES_SECRET)
        return expand_secret(o, name, arena);
    if (*name && !starts_with(*name, o->project, separator) &&
        !starts_with(*name, "application", '/') && !(kind == NAMES_ANY && is_full_name(o, *name)))
        *name = arena_format(arena, "%s%c%s", o->project, separator, *name);
    return EXIT_DONE;
}

/* ---- the verb ---- */

static enum name_kind kind_of_resource(const struct options *o)
{
    static const char *const words[] = { [NAMES_CONFIG] = "config",
                                         [NAMES_FLAG] = "flag",
                                         [NAMES_SECRET] = "secret",
                                         [NAMES_SERVICE] = "service" };
    const char *kind = option_text(o, "kind");
    for (enum name_kind k = NAMES_CONFIG; kind && k <= NAMES_SERVICE; k++)
        if (strcmp(kind, words[k]) == 0)
            return k;
    if (kind)
        return strcmp(kind, "lock") == 0 ? NAMES_CONFIG : NAMES_FULL;
    if (option_given(o, "namespace") || strcmp(o->args[o->verb->names.arg - 1], "reveal") == 0)
        return NAMES_SECRET;
    return option_given(o, "services") ? NAMES_SERVICE : NAMES_CONFIG;
}

/* In most verbs, --flag says that the argument is a flag. In others it lists flags. */
static int find_flag_list(const struct options *o)
{
    int i = verb_find_option(o->verb, "flag");
    return i >= 0 && o->verb->options[i]->type == OPTION_LIST ? i : -1;
}

static enum name_kind kind_of_verb(const struct options *o)
{
    enum name_kind kind = o->verb->names.kind;
    if (kind == NAMES_RESOURCE)
        return kind_of_resource(o);
    if (option_text_if_declared(o, "dir")) /* A directory holds more than configs. */
        return NAMES_FULL;
    if (find_flag_list(o) >= 0)
        return kind;
    return option_flag_if_declared(o, "flag") || option_flag_if_declared(o, "flags") ? NAMES_FLAG
                                                                                     : kind;
}

static int expand_arguments(struct options *o, enum name_kind kind, struct arena *arena)
{
    const struct verb_names *names = &o->verb->names;
    const char *none = NULL;
    bool by_prefix = option_flag_if_declared(o, "prefix");
    if (o->n_args == names->arg && (names->or_all || by_prefix)) {
        o->args[o->n_args++] = "";
        if (verb_find_option(o->verb, "prefix") >= 0)
            option_set(o, "prefix", "true");
    }
    /* In `secret configure`, a setting can stand in the place of the path. */
    if (o->n_args <= names->arg ||
        (strstr(o->verb->usage, "[PATH] [NAME=") && strchr(o->args[names->arg], '=')))
        return expand_name(o, kind, &none, arena);
    const char *word = verb_get_usage_suffix(o->verb, names->arg);
    int count = names->count ? names->count : 1;
    int end = memchr(word, '.', strcspn(word, " ")) ? o->n_args : names->arg + count;
    int status = EXIT_DONE;
    for (int i = names->arg; i < end && status == EXIT_DONE; i++)
        /* An empty name, as from an unset variable, must not become the project's prefix. */
        if (o->args[i][0] || names->or_all || by_prefix || kind == NAMES_ANY)
            status = expand_name(o, kind, &o->args[i], arena);
    return status;
}

static int expand_option(struct options *o, int i, struct arena *arena)
{
    enum name_kind kind = o->verb->options[i]->names;
    struct option_list *values = &o->values[i].given;
    int status = EXIT_DONE;
    if (kind == NAMES_NONE || !values->n || (kind == NAMES_SECRET && !select_secrets(o)))
        return EXIT_DONE;
    if (kind == NAMES_SERVICE)
        return select_services(o, arena);
    for (int k = 0; k < values->n && status == EXIT_DONE; k++)
        status = expand_name(o, kind, &values->items[k], arena);
    return status;
}

static int expand_options(struct options *o, struct arena *arena)
{
    const char *prefix = o->verb->names.option;
    int status = EXIT_DONE;
    if (!option_given(o, prefix))
        option_set(o, prefix, "");
    /* The program's cache and its secrets are named after the environment. */
    if (o->verb->run == run_run && !option_given(o, "environment") && key_environment(o))
        option_set(o, "environment", key_environment(o));
    for (int i = 0; i < VERB_OPTIONS_MAX && o->verb->options[i] && status == EXIT_DONE; i++)
        status = expand_option(o, i, arena);
    return status;
}

/* A read without an environment would show "default", which looks like an empty project. The server
 * refuses such a write itself. */
static bool reads_no_environment(const struct options *o, enum name_kind kind)
{
    const json_t *all = json_object_get(o->project_record, "environments");
    return (kind == NAMES_CONFIG || kind == NAMES_FLAG) && o->verb->effect == VERB_READS &&
           !o->verb->names.spans_environments && verb_find_option(o->verb, "environment") >= 0 &&
           !option_flag_if_declared(o, "all-environments") && !option_given(o, "environment") &&
           !key_environment(o) && all && !contains(all, SPAN("default"));
}

static int expand(struct options *o, struct arena *arena)
{
    enum name_kind kind = kind_of_verb(o);
    int status = EXIT_DONE;
    if (kind == NAMES_FULL)
        return EXIT_DONE;
    if (reads_no_environment(o, kind)) {
        (void)load_own_environments(o, NULL, arena);
        return refuse_environment(o, kind == NAMES_FLAG ? "flags" : "configs", NULL);
    }
    if (o->verb->names.option)
        return expand_options(o, arena);
    if (option_flag_if_declared(o, "everything"))
        return cli_error(EXIT_USAGE,
                         "--everything reaches beyond project %s; give --prefix instead, or add "
                         "--project ''",
                         o->project);
    if (kind == NAMES_SERVICE)
        status = select_services(o, arena);
    else if (kind != NAMES_SECRET || select_secrets(o))
        status = expand_arguments(o, kind, arena);
    else if (option_text_if_declared(o, "environment"))
        status = cli_error(EXIT_USAGE, "-e and --namespace exclude each other, because only the "
                                       "project's own secrets have environments");
    for (int i = 0; i < VERB_OPTIONS_MAX && o->verb->options[i] && status == EXIT_DONE; i++)
        if (o->verb->options[i]->type == OPTION_LIST && o->verb->options[i]->names == NAMES_FLAG)
            status = expand_option(o, i, arena);
    if (kind == NAMES_SECRET || kind == NAMES_SERVICE)
        drop_environment(o);
    return status;
}

static int insert_project(struct options *o, struct span of_key, struct arena *arena)
{
    int min, max, at = o->verb->names.arg;
    verb_get_arg_count_range(o->verb, &min, &max);
    if (!o->project && o->n_args < max && of_key.len)
        o->project = arena_text(arena, of_key);
    cli_shorten_environments_of(o->n_args == max ? o->args[at] : o->project, NULL);
    if (o->n_args == max)
        return EXIT_DONE;
    if (!o->project)
        return cli_error(EXIT_USAGE,
                         "project %s: no project is selected, so name it; or give --project, or "
                         "set CONFMAN_PROJECT",
                         o->verb->usage);
    memmove(&o->args[at + 1], &o->args[at], (size_t)(o->n_args++ - at) * sizeof(*o->args));
    o->args[at] = o->project;
    return EXIT_DONE;
}

static int check_without_project(const struct options *o)
{
    enum name_kind kind = o->verb->names.kind;
    if ((kind != NAMES_SECRET && kind != NAMES_SERVICE) ||
        !option_text_if_declared(o, "environment"))
        return EXIT_DONE;
    return cli_error(EXIT_USAGE,
                     "%s: only a project's %ss have environments; give --project, or leave out "
                     "--environment",
                     o->of->name, o->of->name);
}

int short_names_expand(struct options *o, struct arena *arena)
{
    bool unselected = o->project && !o->project[0];
    int status = EXIT_DONE;
    if (unselected)
        o->project = NULL;
    if (o->verb->names.kind == NAMES_PROJECT)
        return insert_project(o, unselected ? SPAN_NONE : credentials_key_project(o), arena);
    if (o->verb->run == run_run)
        run_default_cache_file(o, arena);
    if (o->verb->run == run_run && !unselected)
        status = load_record_for_run(o, arena);
    else if (o->project)
        status = load_record(o, arena);
    else if (!unselected)
        load_record_of_key(o, arena);
    if (!o->project)
        return check_without_project(o);
    cli_shorten_environments_of(o->project, o->project_record);
    cli_clear_session_token_unless_user_set(o);
    return status == EXIT_DONE ? expand(o, arena) : status;
}

void short_names_close(struct options *o)
{
    cli_shorten_environments_of(NULL, NULL);
    json_decref(o->project_record);
}

/* ---- files of changes ---- */

static void expand_change(const struct options *o, struct jdoc *change, struct arena *arena)
{
    struct span kind = jdoc_get_text(change, "kind"), project = span_text(o->project);
    struct jdoc *key = jdoc_at(change, SPAN("/key"), arena);
    bool is_flag = span_is(kind, "flag") || span_is(kind, "segment");
    if (jdoc_is(key, JDOC_STRING) && key->text.len &&
        !is_full_name(o, arena_text(arena, key->text)) &&
        (is_flag || !kind.len || span_is(kind, "config")))
        key->text = ARENA_JOIN(arena, project, span_text(is_flag ? "." : "/"), key->text);
}

void short_names_expand_changes(const struct options *o, struct buf *json)
{
    struct arena arena;
    struct jdoc *root = NULL;
    struct jdoc_fault fault;
    arena_open(&arena, &cli_heap);
    if (o->project &&
        jdoc_read(arena_copy(&arena, buf_all(json)), &arena, &root, &fault) == ERR_OK) {
        const struct jdoc *list = jdoc_get_typed(root, "changes", JDOC_ARRAY);
        for (uint32_t i = 0; list && i < list->n; i++)
            expand_change(o, &list->items[i], &arena);
        json->len = 0;
        jdoc_write(root, json);
    }
    arena_close(&arena);
}

/* ---- lists ---- */

bool project_has_rule(const struct options *o, const json_t *schema_or_guard)
{
    return is_full_name(o, jsonr_get_string(schema_or_guard, "key"));
}

bool project_has_rollout(const struct options *o, const json_t *rollout)
{
    const json_t *changes = json_object_get(rollout, "changes");
    for (size_t i = 0; i < json_array_size(changes); i++)
        if (is_full_name(o, jsonr_get_string(json_array_get(changes, i), "key")))
            return true;
    return false;
}
