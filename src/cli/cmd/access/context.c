/* `confman context`: stores the connection settings of clusters, and chooses among them. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "base/format.h"
#include "cli/cmd/cmd.h"
#include "cli/contexts.h"
#include "cli/door.h"
#include "cli/endpoints.h"
#include "cli/message.h"
#include "cli/table.h"

enum { CONTEXT_NAME_MAX = 64 };

/* ---- add ---- */

/* Makes a path absolute without resolving symbolic links, because certificates are often renewed by
 * changing a link. */
static int make_absolute(const char **path, struct arena *arena)
{
    char here[PATH_MAX];
    if ((*path)[0] == '/')
        return EXIT_DONE;
    if (!getcwd(here, sizeof(here)))
        return cli_error(EXIT_REFUSED, "the current directory is unknown: %s", strerror(errno));
    *path = arena_format(arena, "%s/%s", here, *path + (strncmp(*path, "./", 2) == 0 ? 2 : 0));
    return EXIT_DONE;
}

static int read_files(struct context *c, struct arena *arena)
{
    const struct {
        const char *option, **path;
    } files[] = { { "cacert", &c->cacert },
                  { "cert", &c->cert },
                  { "key", &c->key },
                  { "password-file", &c->password_file } };
    int status = EXIT_DONE;
    for (size_t i = 0; i < sizeof(files) / sizeof(files[0]) && status == EXIT_DONE; i++) {
        const char *path = *files[i].path;
        if (path && access(path, R_OK) != 0)
            return cli_error(EXIT_USAGE, "--%s: the file \"%s\" cannot be read: %s",
                             files[i].option, path, strerror(errno));
        if (path)
            status = make_absolute(files[i].path, arena);
    }
    return status;
}

static int read_endpoints(struct context *c, struct arena *arena)
{
    char one[TCP_ADDRESS_MAX];
    const char *rest = c->endpoint ? c->endpoint : "";
    c->endpoint = NULL;
    while (endpoints_next(&rest, one)) {
        struct tcp_address a;
        const char *text = arena_text(arena, span_text(one)), *path = a.host;
        bool tls;
        int status = endpoint_validate(one, "--endpoint");
        if (status == EXIT_DONE && tcp_parse(one, &a, &tls) == ERR_OK && !a.port[0]) {
            status = make_absolute(&path, arena);
            text = arena_format(arena, "%s:%s", tls ? "unixs" : "unix", path);
        }
        if (status != EXIT_DONE)
            return status;
        c->endpoint = c->endpoint ? arena_format(arena, "%s,%s", c->endpoint, text) : text;
    }
    return c->endpoint ? EXIT_DONE
                       : cli_error(EXIT_USAGE, "context add: give the cluster's addresses with "
                                               "--endpoint HOST:PORT,...");
}

/* Validates a context's settings. Returns an error message, or NULL. */
static const char *find_mistake(const struct context *c)
{
    static const char allowed[] =
        "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-";
    size_t n = strlen(c->name);
    if (!n || n > CONTEXT_NAME_MAX || strspn(c->name, allowed) != n || c->name[0] == '-')
        return "a name has 1 to 64 letters, digits and . _ -, and does not start with -";
    if (c->user && strchr(c->user, ':'))
        return "a context stores no password; give --user NAME, and use --password-file or "
               "`confman login`";
    if (c->password_file && !c->user)
        return "--password-file needs --user";
    if (!c->cert != !c->key)
        return "--cert and --key must be given together";
    if (c->cert && !c->cacert && !c->insecure_skip_verify && !endpoints_use_tls(c->endpoint))
        return "--cert needs TLS; give --cacert, or an https:// endpoint";
    return NULL;
}

static int read_settings(const struct options *o, struct context *c, struct arena *arena)
{
    *c = (struct context){ .name = o->args[1],
                           .endpoint = o->endpoint,
                           .cacert = o->cacert,
                           .cert = o->cert,
                           .key = o->key,
                           .user = o->user,
                           .password_file = o->password_file,
                           .token = o->token,
                           .project = o->project && o->project[0] ? o->project : NULL,
                           .timeout_ms = o->timeout_given ? o->timeout_ms : 0,
                           .insecure_skip_verify = o->insecure_skip_verify };
    if (o->timeout_given && (!o->timeout_ms || o->timeout_ms > INT32_MAX))
        return cli_error(EXIT_USAGE, "context add: --timeout must be from 1ms to 24d");
    int status = read_endpoints(c, arena);
    const char *mistake = status == EXIT_DONE ? find_mistake(c) : NULL;
    if (mistake)
        return cli_error(EXIT_USAGE, "context add: %s", mistake);
    return status == EXIT_DONE ? read_files(c, arena) : status;
}

static int add(const struct options *o, struct contexts *all, struct arena *arena)
{
    struct context c;
    int status = read_settings(o, &c, arena);
    if (status != EXIT_DONE)
        return status;
    if (json_object_get(all->all, c.name) && !option_flag(o, "overwrite"))
        return cli_error(EXIT_REFUSED,
                         "context \"%s\" exists; --overwrite replaces it and forgets its login",
                         c.name);
    return contexts_put(all, &c)
               ? EXIT_DONE
               : cli_error(EXIT_USAGE, "context add: paths and names must be UTF-8");
}

/* ---- set, use, unset, delete ---- */

static int set(const struct options *o, struct contexts *all, struct arena *arena)
{
    const char *name = o->n_args > 1 ? o->args[1] : contexts_current_name(all);
    if (!o->project)
        return cli_error(EXIT_USAGE, "context set: give --project NAME, or --project '' for none");
    if (!name)
        return cli_error(EXIT_REFUSED,
                         "no context is current; name one, or add one with `confman context add`");
    struct context *c = contexts_get(all, name, arena);
    if (!c)
        return EXIT_REFUSED;
    c->project = o->project[0] ? o->project : NULL;
    return contexts_put(all, c)
               ? EXIT_DONE
               : cli_error(EXIT_USAGE, "context set: the project's name must be UTF-8");
}

static int use(const struct options *o, struct contexts *all, struct arena *arena)
{
    if (!contexts_get(all, o->args[1], arena))
        return EXIT_REFUSED;
    json_object_set_new(all->root, "current", json_string(o->args[1]));
    return EXIT_DONE;
}

static int unset(const struct options *o, struct contexts *all, struct arena *arena)
{
    (void)o, (void)arena;
    json_object_del(all->root, "current");
    return EXIT_DONE;
}

static int delete_context(const struct options *o, struct contexts *all, struct arena *arena)
{
    if (!contexts_get(all, o->args[1], arena))
        return EXIT_REFUSED;
    contexts_delete(all, o->args[1]);
    if (strcmp(jsonr_get_string(all->root, "current"), o->args[1]) == 0)
        json_object_del(all->root, "current");
    return EXIT_DONE;
}

/* Prints the current context, and warns if an environment variable overrides it. */
static void print_outcome(const struct options *o, const struct contexts *all)
{
    const char *current = contexts_current_name(all), *endpoint = getenv("CONFMAN_ENDPOINT");
    const char *chosen = jsonr_get_string(all->root, "current");
    json_t *result = json_pack("{s:s?}", "current", current);
    if (o->json)
        door_print(result, false);
    else if (current)
        printf("the current context is %s", terminal_escape_single_line(current));
    else
        printf("no context is current; choose one with `confman context use NAME`");
    putchar('\n');
    json_decref(result);
    if (current && chosen[0] && strcmp(current, chosen) != 0)
        cli_error(EXIT_DONE, "warning: CONFMAN_CONTEXT overrides context \"%s\"; unset it", chosen);
    if (current && endpoint && endpoint[0])
        cli_error(EXIT_DONE, "warning: CONFMAN_ENDPOINT overrides the context; unset it");
}

/* Rejects global options that would be ignored. Only `context add` uses the connection options. */
static int check_globals(const struct options *o)
{
    bool stored = o->endpoint || o->cacert || o->cert || o->key || o->user || o->password_file ||
                  o->token || o->insecure_given || o->timeout_given;
    if (o->session || o->consistency || o->confirm_deletions)
        return cli_error(EXIT_USAGE, "a context does not store --session, --consistency or "
                                     "--confirm-deletions; give them to each command");
    if (o->context_name && (strcmp(o->args[0], "show") != 0 || o->n_args > 1))
        return cli_error(EXIT_USAGE, "context %s does not support --context", o->args[0]);
    if (stored && strcmp(o->args[0], "add") != 0)
        return cli_error(EXIT_USAGE,
                         "context %s does not support connection options; change a context with "
                         "`confman context add NAME --overwrite`",
                         o->args[0]);
    return EXIT_DONE;
}

typedef int context_edit(const struct options *o, struct contexts *all, struct arena *arena);

/* Applies `edit` to the contexts file. It first tries the edit in memory without taking the lock,
 * so that an edit that fails or changes nothing creates no file. */
static int change(const struct options *o, context_edit *edit, struct arena *arena)
{
    int status = check_globals(o);
    bool done = false;
    for (bool locked = false; status == EXIT_DONE && !done; locked = true) {
        struct contexts all;
        status = contexts_open(&all, locked, arena);
        json_t *before = json_deep_copy(all.root);
        if (status == EXIT_DONE)
            status = edit(o, &all, arena);
        if (status == EXIT_DONE && locked)
            status = contexts_save(&all, arena);
        done = locked || json_equal(before, all.root);
        if (status == EXIT_DONE && done)
            print_outcome(o, &all);
        json_decref(before);
        contexts_close(&all);
    }
    return status;
}

static int run_add(const struct options *o, struct arena *arena)
{
    return change(o, add, arena);
}

static int run_set(const struct options *o, struct arena *arena)
{
    return change(o, set, arena);
}

static int run_use(const struct options *o, struct arena *arena)
{
    return change(o, use, arena);
}

static int run_unset(const struct options *o, struct arena *arena)
{
    return change(o, unset, arena);
}

static int run_delete(const struct options *o, struct arena *arena)
{
    return change(o, delete_context, arena);
}

/* ---- list, show ---- */

/* Returns a context's settings as JSON for display, without its login token. */
static json_t *describe(const struct contexts *all, const char *name)
{
    const char *current = contexts_current_name(all);
    json_t *stored = json_object_get(all->all, name);
    json_t *shown =
        json_pack("{s:s,s:b,s:b}", "name", name, "current", current && strcmp(current, name) == 0,
                  "logged_in", json_object_get(stored, "token") != NULL);
    json_object_update(shown, stored);
    json_object_del(shown, "token");
    json_object_set(shown, "project",
                    json_object_get(json_object_get(all->root, "projects"), name));
    return shown;
}

static const struct column columns[] = {
    { "NAME", "%s", .field = "name" },
    { "CURRENT", .pipe = "\t%s" },
    { "LOGIN", .pipe = "\t%s" },
    { "ENDPOINT", "\t%s", .field = "endpoint" },
    { "PROJECT", "\t%s", .field = "project", .optional = true },
    { 0 },
};

static void add_cells(struct table *t, const json_t *one)
{
    table_add_cell(t, "%s", jsonr_get_bool(one, "current") ? "*" : "-");
    table_add_cell(t, "%s", jsonr_get_bool(one, "logged_in") ? "yes" : "no");
}

static int run_list(const struct options *o, struct arena *arena)
{
    struct contexts all;
    const char *name;
    json_t *stored;
    if (check_globals(o) != EXIT_DONE)
        return EXIT_USAGE;
    int status = contexts_open(&all, false, arena);
    json_t *items = json_array(), *result = json_pack("{s:o}", "items", items);
    json_object_foreach(all.all, name, stored) json_array_append_new(items, describe(&all, name));
    if (status == EXIT_DONE && o->json) {
        door_print(result, false);
        putchar('\n');
    } else if (status == EXIT_DONE) {
        table_print(columns, NULL, items, add_cells);
    }
    json_decref(result);
    contexts_close(&all);
    return status;
}

static void print_settings(const struct options *o, json_t *shown)
{
    const char *field;
    json_t *value;
    if (o->json) {
        door_print(shown, false);
        putchar('\n');
        return;
    }
    json_object_foreach(shown, field, value)
    {
        printf("%-14s ", field);
        if (json_is_string(value))
            printf("%s", terminal_escape_single_line(json_string_value(value)));
        else
            door_print(value, false);
        putchar('\n');
    }
}

static int run_show(const struct options *o, struct arena *arena)
{
    struct contexts all;
    const char *name = o->n_args > 1 ? o->args[1] : o->context_name;
    if (check_globals(o) != EXIT_DONE)
        return EXIT_USAGE;
    int status = contexts_open(&all, false, arena);
    if (!name)
        name = contexts_current_name(&all);
    if (status == EXIT_DONE && !name)
        status = cli_error(EXIT_REFUSED, "no context is current; see `confman context list`");
    if (status == EXIT_DONE && !contexts_get(&all, name, arena))
        status = EXIT_REFUSED;
    if (status == EXIT_DONE) {
        json_t *shown = describe(&all, name);
        print_settings(o, shown);
        json_decref(shown);
    }
    contexts_close(&all);
    return status;
}

/* ---- confman context ---- */

static const struct cli_option opt_replace = {
    "overwrite", OPTION_FLAG, .text = "replace an existing context with the same name"
};

static const struct cli_verb context_verbs[] = {
    { "add NAME", VERB_WRITES, run_add, .names = { .kind = NAMES_FULL },
      .would = "store context $1",
      .text = "store --endpoint, the TLS options, --user, --password-file, --token, --timeout and "
              "--project",
      .options = { &opt_replace } },
    { "set [NAME]", VERB_WRITES, run_set, .names = { .kind = NAMES_FULL },
      .would = "change the context's project",
      .text = "store --project in a context, and keep its other settings and its login" },
    { "use NAME", VERB_WRITES, run_use, .would = "make $1 the current context",
      .text = "select the current context" },
    { "unset", VERB_WRITES, run_unset, .would = "unset the current context",
      .text = "clear the current context" },
    { "list", VERB_READS, run_list, .text = "list the contexts" },
    { "show [NAME]", VERB_READS, run_show, .text = "show a context's settings, without the token" },
    { "delete NAME", VERB_WRITES, run_delete, .would = "delete context $1 with its login",
      .text = "delete a context and its stored login" },
    { 0 },
};

const struct cli_command context_command = {
    .name = "context",
    .group = GROUP_ACCESS,
    .summary = "store how to reach each cluster",
    .text = "a context stores the endpoints, TLS files and login of one cluster. Commands use the "
            "current context unless you give --context. Options and environment variables override "
            "the context's settings. The verb add stores no password, and no option that comes "
            "from a variable. Contexts are kept in ~/.config/confman/contexts, or in the file "
            "that CONFMAN_CONTEXTS names",
    .example = "confman context add prod --endpoint 10.0.0.1:2379,10.0.0.2:2379 --cacert ca.pem",
    .verbs = context_verbs,
    .local = true,
};
