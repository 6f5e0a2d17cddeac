/* `confman diff`, `rollback`, `import` of a file and `export`: several configs at once, over the
 * REST door. */
#include <stdlib.h>
#include <string.h>
#include "base/format.h"
#include "cli/cli_int.h"

/* ---- output ---- */

static void print_value(const json_t *value)
{
    if (value)
        door_print(value, false);
}

/* A place, and what was and is there; each on a line of its own, as diff has them. */
static void print_op(const json_t *op)
{
    const json_t *from = json_object_get(op, "from"), *to = json_object_get(op, "to");
    printf("  %s\n",
           jsonr_get_string(op, "path")[0] ? jsonr_get_string(op, "path") : "(all of it)");
    if (from) {
        fputs("  - ", stdout);
        print_value(from);
        putchar('\n');
    }
    if (to) {
        fputs("  + ", stdout);
        print_value(to);
        putchar('\n');
    }
}

static void print_side(const json_t *item, const char *side, const char *sign)
{
    const json_t *s = json_object_get(item, side);
    if (!s)
        return;
    printf("  %s ", sign);
    print_value(json_object_get(s, "value"));
    putchar('\n');
}

static void print_item(const json_t *item)
{
    static const char *const signs[] = { "added", "+", "removed", "-", "changed", "~" };
    const char *change = jsonr_get_string(item, "change"),
               *environment = jsonr_get_string(item, "environment");
    const char *sign = "?", *kind = jsonr_get_string(item, "kind");
    const json_t *ops = json_object_get(item, "diff"), *op;
    size_t i;
    for (size_t k = 0; k < sizeof(signs) / sizeof(signs[0]); k += 2)
        if (strcmp(change, signs[k]) == 0)
            sign = signs[k + 1];
    printf("%s %s%s", sign, kind[0] && strcmp(kind, "config") != 0 ? kind : "",
           kind[0] && strcmp(kind, "config") != 0 ? " " : "");
    printf("%s%s%s\n", environment, environment[0] ? "/" : "",
           terminal_escape(jsonr_get_string(item, "key")));
    if (json_object_get(item, "text")) {
        fputs(jsonr_get_string(item, "text"), stdout);
    } else if (ops) {
        json_array_foreach(ops, i, op)
        {
            print_op(op);
        }
    } else {
        print_side(item, "from", "-");
        print_side(item, "to", "+");
    }
}

static void print_reached_guard(FILE *to, const json_t *guard)
{
    const char *name = json_string_value(json_object_get(guard, "name"));
    if (name)
        fprintf(to, "  guard \"%s\"", terminal_escape(name));
    else
        fputs("  a guard of keys that you cannot read", to);
    if (jsonr_get_integer(guard, "approvals"))
        fprintf(to, ", approvals: %lld", jsonr_get_integer(guard, "approvals"));
    fputs(jsonr_get_bool(guard, "rollout") ? ", requires a rollout\n" : "\n", to);
}

void print_reach(FILE *to, const json_t *answer)
{
    const json_t *all = json_object_get(answer, "reaches"), *one, *x;
    size_t i, k;
    json_array_foreach(all, i, one)
    {
        const json_t *guards = json_object_get(one, "guards");
        const json_t *dependents = json_object_get(one, "dependents");
        if (json_array_size(all) == 1 && !json_array_size(guards) && !json_array_size(dependents))
            return; /* the list of changes says it all */
        fprintf(to, "reaches environment %s\n",
                terminal_escape(jsonr_get_string(one, "environment")));
        json_array_foreach(guards, k, x)
        {
            print_reached_guard(to, x);
        }
        json_array_foreach(dependents, k, x)
        {
            fprintf(to, "  dependent %s %s\n", jsonr_get_string(x, "kind"),
                    terminal_escape(jsonr_get_string(x, "key")));
        }
    }
}

void print_changes(const json_t *answer)
{
    size_t i, n = json_array_size(json_object_get(answer, "items"));
    long long all = jsonr_get_integer(answer, "changed");
    json_t *item;
    json_array_foreach(json_object_get(answer, "items"), i, item)
    {
        print_item(item);
    }
    if (all > (long long)n)
        printf("(and %lld more)\n", all - (long long)n);
    else if (jsonr_get_bool(answer, "truncated"))
        puts("(there is more than is told)");
    print_reach(stdout, answer);
}

/* ---- diff ---- */

int run_diff(const struct options *o, struct arena *arena)
{
    struct buf path;
    json_t *a;
    buf_open(&path, arena->alloc);
    buf_text(&path, "/v1/diff");
    path_query(&path, o->prefix ? "prefix" : "key", o->n_args ? o->args[0] : "");
    path_query(&path, "environment", o->environment);
    path_query(&path, "to_environment", o->to_environment);
    path_query(&path, "own", o->inherited ? "false" : NULL);
    path_number(&path, "from", o->from);
    path_number(&path, "to", o->to);
    int status = door_ask(o, "GET", &path, SPAN_NONE, &a);
    if (status == EXIT_DONE && a)
        print_changes(a);
    json_decref(a);
    buf_close(&path);
    return status;
}

/* ---- rollback ---- */

/* A revision, a version as v3, or a time, which the server reads. */
static bool rollback_target(struct jsonw *w, const char *word)
{
    int64_t number;
    bool version = word[0] == 'v';
    if (strchr(word, '-')) {
        jsonw_put_string_if_set(w, "time", word);
        return true;
    }
    if (!options_number(word + version, &number) || number < 1)
        return false;
    jsonw_put_number(w, version ? "version" : "revision", number);
    return true;
}

static bool rollback_body(const struct options *o, struct buf *b)
{
    struct jsonw w;
    jsonw_open(&w, b);
    jsonw_object(&w);
    if (!rollback_target(&w, o->args[0]))
        return false;
    jsonw_put_string_if_set(&w, "environment", o->environment);
    jsonw_put_string_if_set(&w, "change_log", o->change_log);
    if (o->everything) {
        jsonw_put_bool(&w, "everything", true);
    } else if (o->prefix) {
        jsonw_put_string_if_set(&w, "prefix", o->n_args > 1 ? o->args[1] : "");
    } else if (o->n_args == 2) {
        jsonw_put_string_if_set(&w, "key", o->args[1]);
    } else {
        jsonw_put_array(&w, "keys");
        for (int i = 1; i < o->n_args; i++)
            jsonw_text(&w, span_text(o->args[i]));
        jsonw_array_end(&w);
    }
    jsonw_object_end(&w);
    return true;
}

int run_rollback(const struct options *o, struct arena *arena)
{
    struct buf path, body;
    if (!o->everything && !o->prefix && o->n_args < 2)
        return cli_complain(EXIT_USAGE, "rollback: which keys? or --prefix, or --everything");
    if (o->everything && (o->prefix || o->environment || o->n_args > 1))
        return cli_complain(EXIT_USAGE, "rollback: --everything covers all environments, so it "
                                        "excludes keys, --prefix and --environment; for one "
                                        "whole environment use --prefix without a key");
    if (o->prefix && o->n_args > 2)
        return cli_complain(EXIT_USAGE, "rollback: --prefix takes one prefix");
    buf_open(&path, arena->alloc);
    buf_open(&body, arena->alloc);
    buf_text(&path, "/v1/rollback");
    path_query(&path, "dry_run", o->dry_run ? "true" : NULL);
    path_query(&path, "confirm", o->confirm ? "true" : NULL);
    path_query(&path, "force", o->force ? "true" : NULL);
    if (!rollback_body(o, &body)) {
        buf_close(&path);
        buf_close(&body);
        return cli_complain(EXIT_USAGE,
                            "rollback: \"%s\" is no revision, time or version: 120, "
                            "2026-12-01T04:00:00Z, v3",
                            o->args[0]);
    }
    int status = change_many(o, &path, buf_all(&body));
    buf_close(&path);
    buf_close(&body);
    return status;
}

/* ---- files ---- */

/* As the file's name ends; NULL: it says nothing. */
static const char *format_of(const char *name)
{
    static const char *const ends[] = { ".json", "json", ".yaml", "yaml",
                                        ".yml",  "yaml", ".env",  "env" };
    size_t len = strlen(name);
    for (size_t i = 0; i < sizeof(ends) / sizeof(ends[0]); i += 2) {
        size_t n = strlen(ends[i]);
        if (len >= n && strcasecmp(name + len - n, ends[i]) == 0)
            return ends[i + 1];
    }
    return NULL;
}

static int bring(const struct options *o, const char *format, const struct buf *file,
                 struct arena *arena)
{
    struct buf path;
    buf_open(&path, arena->alloc);
    buf_text(&path, "/v1/import");
    path_query(&path, "format", format);
    path_query(&path, "environment", o->environment);
    path_query(&path, "prefix", o->below);
    path_query(&path, "change_log", o->change_log);
    path_query(&path, "nested", o->nested ? "true" : NULL);
    path_query(&path, "replace", o->replace ? "true" : NULL);
    path_query(&path, "dry_run", o->dry_run ? "true" : NULL);
    path_query(&path, "confirm", o->confirm ? "true" : NULL);
    path_query(&path, "force", o->force ? "true" : NULL);
    int status = change_many(o, &path, buf_all(file));
    buf_close(&path);
    return status;
}

int run_import(const struct options *o, struct arena *arena)
{
    const char *format = o->format ? o->format : format_of(o->args[0]);
    struct buf file;
    if (import_is_system(o))
        return import_system(o, arena);
    if (strcmp(o->args[0], "etcd") == 0)
        return cli_complain(EXIT_USAGE, "import etcd: wants --from-endpoint, --from-snapshot or "
                                        "--from-data-dir; a file of that name is ./etcd");
    if (!format)
        return cli_complain(EXIT_USAGE,
                            "import: --format json, yaml or env? The name of %s does "
                            "not say",
                            o->args[0]);
    buf_open(&file, arena->alloc);
    int status = door_file(o->args[0], &file);
    if (status == EXIT_DONE && !file.len)
        status = cli_complain(EXIT_USAGE, "import: %s is empty", o->args[0]);
    if (status == EXIT_DONE && !o->dry_run)
        status = environment_check(o);
    if (strcmp(o->args[0], "-") != 0)
        cli_about(arena_format(arena, "import of %s", o->args[0]));
    if (status == EXIT_DONE)
        status = bring(o, format, &file, arena);
    cli_about(NULL);
    buf_close(&file);
    return status;
}

static int put_out(void *context, struct span s)
{
    (void)context;
    return write_bytes(s) ? EXIT_DONE
                          : cli_complain(EXIT_REFUSED, "standard output cannot be written");
}

int run_export(const struct options *o, struct arena *arena)
{
    struct buf path;
    buf_open(&path, arena->alloc);
    buf_text(&path, "/v1/export");
    path_query(&path, "format", o->format ? o->format : "yaml");
    path_query(&path, "prefix", o->n_args ? o->args[0] : NULL);
    path_query(&path, "environment", o->environment);
    path_query(&path, "own", o->inherited ? "false" : NULL);
    path_number(&path, "revision", o->revision);
    buf_u8(&path, 0);
    struct client *c = client_open(o);
    int status = c ? client_download(c, (const char *)path.data, put_out, NULL) : EXIT_UNREACHABLE;
    if (c)
        client_close(c);
    buf_close(&path);
    return status;
}
