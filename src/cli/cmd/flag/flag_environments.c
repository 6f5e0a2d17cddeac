/* `confman flag list` and `confman flag delete` with --all-environments. */
#include <stdlib.h>
#include <string.h>
#include "base/format.h"
#include "cli/changes.h"
#include "cli/client.h"
#include "cli/cmd/flag/flag_int.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/table.h"

int flag_read_pages(const struct options *o, struct buf *path, const char *field, int64_t *revision,
                    json_t *out, json_t **first)
{
    json_t *page = NULL;
    size_t len = path->len;
    int status;
    do {
        path->len = len;
        path_query(path, "after", json_string_value(json_object_get(page, "next")));
        path_number(path, "revision", revision ? *revision : 0);
        json_decref(page);
        status = door_read(o, "GET", path, SPAN_NONE, &page);
        if (revision && !*revision)
            *revision = jsonr_get_integer(page, "revision");
        json_array_extend(out, json_object_get(page, field));
        if (first && !*first)
            *first = json_incref(page);
    } while (status == EXIT_DONE && json_object_get(page, "next"));
    json_decref(page);
    buf_close(path);
    return status;
}

int flag_read_all(const struct options *o, const char *environment, const char *query, json_t *out)
{
    struct buf path;
    buf_open(&path, &cli_heap);
    buf_format(&path, "/v1/flags%s", query);
    path_query(&path, "environment", environment);
    path_query(&path, "prefix", o->args[1]);
    return flag_read_pages(o, &path, "flags", NULL, out, NULL);
}

int flag_send_changes(const struct options *o, json_t *changes)
{
    struct buf path, body;
    json_t *request =
        json_pack("{s:O,s:s*}", "changes", changes, "change_log", option_text(o, "change-log"));
    if (!request)
        return cli_error(EXIT_USAGE, "%s: --change-log is not UTF-8", o->of->name);
    buf_open(&path, &cli_heap);
    buf_open(&body, &cli_heap);
    buf_text(&path, "/v1/txn");
    const json_t *first = json_object_get(json_array_get(changes, 0), "environment");
    path_query(&path, "environment",
               first ? json_string_value(first) : option_text(o, "environment"));
    path_query(&path, "dry_run", o->dry_run ? "true" : NULL);
    path_query(&path, "force", option_flag_if_declared(o, "force") ? "true" : NULL);
    jsonr_write_lossless(request, &body);
    json_decref(request);
    int status = cli_run_bulk_write(o, &path, buf_all(&body));
    buf_close(&path);
    buf_close(&body);
    return status;
}

/* Adds the environment and its ancestors as fields of `names`. */
static void add_with_ancestors(json_t *names, const char *name, const json_t *known)
{
    const json_t *item;
    size_t i;
    if (!name[0] || json_object_get(names, name))
        return;
    json_object_set_new(names, name, json_true());
    json_array_foreach(known, i, item)
    {
        if (strcmp(jsonr_get_string(item, "name"), name) == 0)
            add_with_ancestors(names, jsonr_get_string(item, "parent"), known);
    }
}

/* The environments are those of the project, or else all. */
static int read_environments(const struct options *o, bool with_ancestors, json_t *names)
{
    const json_t *listed = json_object_get(o->project_record, "environments"), *item;
    json_t *answer;
    struct buf path;
    size_t i;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/environments");
    int status = door_read(o, "GET", &path, SPAN_NONE, &answer);
    buf_close(&path);
    const json_t *known = json_object_get(answer, "items");
    if (!listed || with_ancestors)
        add_with_ancestors(names, "default", NULL);
    json_array_foreach((listed ? listed : known), i, item)
    {
        add_with_ancestors(names, listed ? json_string_value(item) : jsonr_get_string(item, "name"),
                           with_ancestors ? known : NULL);
    }
    json_decref(answer);
    return status;
}

/* Fills `flags` with {flag: {environment: item}}, and `names` with the environments. Outside a
 * project, it leaves out those without flags. */
static int read_everywhere(const struct options *o, bool own, json_t *names, json_t *flags)
{
    const char *environment;
    json_t *unused, *item;
    void *next;
    size_t i;
    int status = read_environments(o, own, names);
    json_object_foreach_safe(names, next, environment, unused)
    {
        json_t *items = json_array();
        if (status == EXIT_DONE)
            status = flag_read_all(o, environment, own ? "?own=true&usage=true" : "", items);
        json_array_foreach(items, i, item)
        {
            const char *name = jsonr_get_string(item, "name");
            if (!json_object_get(flags, name))
                json_object_set_new(flags, name, json_object());
            json_object_set(json_object_get(flags, name), environment, item);
        }
        if (!json_array_size(items) && !o->project_record)
            json_object_del(names, environment);
        json_decref(items);
    }
    return status;
}

static int compare_names(const void *a, const void *b)
{
    return strcmp(*(const char *const *)a, *(const char *const *)b);
}

static int print_side_by_side(json_t *environments, json_t *flags, struct arena *arena)
{
    struct column columns[TABLE_COLUMNS_MAX + 1] = { { "NAME", .pipe = "%s" } };
    const char **names = ARENA_ARRAY(arena, const char *, json_object_size(flags) + 1), *name;
    json_t *unused;
    size_t n = 0, n_columns = 1;
    if (json_object_size(environments) >= TABLE_COLUMNS_MAX)
        return cli_error(
            EXIT_REFUSED,
            "flag list: a table holds at most %d environments; use -e, or --output json",
            TABLE_COLUMNS_MAX - 1);
    json_object_foreach(environments, name, unused) columns[n_columns++] =
        (struct column){ name, .pipe = "\t%s" };
    json_object_foreach(flags, name, unused) names[n++] = name;
    qsort(names, n, sizeof(*names), compare_names);
    struct table *t = table_open(columns, TABLE_HEADINGS);
    for (size_t i = 0; i < n; i++) {
        table_add_cell(t, "%s", names[i]);
        for (size_t k = 1; k < n_columns; k++) {
            const json_t *item =
                json_object_get(json_object_get(flags, names[i]), columns[k].heading);
            table_add_cell(t, "%s%s", item ? jsonr_get_string(item, "audience") : "-",
                           json_object_get(item, "from") ? " (inherited)" : "");
        }
        table_end_row(t, NULL);
    }
    table_close(t);
    return EXIT_DONE;
}

int flag_list_everywhere(const struct options *o, struct arena *arena)
{
    if (option_given(o, "unused") || option_flag(o, "own"))
        return cli_error(EXIT_USAGE, "flag list: --unused and --own need one environment; give -e "
                                     "instead of --all-environments");
    json_t *names = json_object(), *flags = json_object();
    json_t *all = json_pack("{s:o}", "flags", flags);
    int status = read_everywhere(o, false, names, flags);
    if (status == EXIT_DONE && o->json) {
        door_print(all, false);
        putchar('\n');
    } else if (status == EXIT_DONE) {
        status = print_side_by_side(names, flags, arena);
    }
    json_decref(names);
    json_decref(all);
    return status;
}

static void tell_of_use(const char *flag, json_t *items)
{
    const char *environment, *where = NULL, *last = "", *since = "";
    bool certain = true;
    json_t *item;
    json_object_foreach(items, environment, item)
    {
        const json_t *usage = json_object_get(item, "usage");
        if (strcmp(jsonr_get_string(usage, "last"), last) > 0)
            last = jsonr_get_string(usage, "last"), where = environment;
        if (strcmp(jsonr_get_string(usage, "unused_since"), since) > 0)
            since = jsonr_get_string(usage, "unused_since");
        certain &= json_object_get(usage, "unused_since") != NULL;
    }
    if (where)
        cli_error(EXIT_DONE,
                  "warning: %s was last evaluated at %s, in %s; without it, applications use the "
                  "default in their code",
                  flag, last, where);
    else if (certain)
        cli_error(EXIT_DONE, "nobody has evaluated %s since %s", flag, since);
    else
        cli_error(EXIT_DONE, "warning: no evaluation of %s was counted, but some may be missing",
                  flag);
}

int flag_delete_everywhere(const struct options *o)
{
    json_t *names = json_object(), *flags = json_object(), *changes = json_array(), *item;
    const char *environment;
    int status = read_everywhere(o, true, names, flags);
    json_t *items = json_object_get(flags, o->args[1]);
    json_object_foreach(items, environment, item)
    {
        json_t *change =
            json_pack("{s:s,s:s,s:s}", "op", "delete", "kind", "flag", "key", o->args[1]);
        json_object_set_new(change, "environment", json_string(environment));
        json_object_set(change, "if_version", json_object_get(item, "version"));
        json_array_append_new(changes, change);
    }
    if (status == EXIT_DONE && !items)
        status = cli_error(
            EXIT_REFUSED,
            "flag delete: no environment has the flag %s; see confman flag list --all-environments",
            o->args[1]);
    if (status == EXIT_DONE) {
        tell_of_use(o->args[1], items);
        status = flag_send_changes(o, changes);
    }
    json_decref(names);
    json_decref(flags);
    json_decref(changes);
    return status;
}
