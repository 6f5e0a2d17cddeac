/* `confman environment`: which environments there are, and what each inherits from. */
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "base/nearest.h"
#include "cli/cli_int.h"

static void print_line(const json_t *item)
{
    const char *parent = json_string_value(json_object_get(item, "parent"));
    printf("%s\t%s\n", json_string_value(json_object_get(item, "name")), parent ? parent : "-");
}

static void print(const json_t *answer)
{
    size_t i;
    json_t *item, *items = json_object_get(answer, "items");
    json_array_foreach(items, i, item)
    {
        print_line(item);
    }
    if (!items)
        print_line(answer);
    if (jsonr_get_bool(answer, "more"))
        fputs("confman: there are more environments than are listed\n", stderr);
}

static void set_body(const struct options *o, struct buf *body)
{
    struct jsonw w;
    jsonw_open(&w, body);
    jsonw_object(&w);
    jsonw_put_string_if_set(&w, "parent", o->parent);
    jsonw_object_end(&w);
}

int run_environment(const struct options *o, struct arena *arena)
{
    static const struct {
        const char *name, *method;
        int words; /* this one too */
    } verbs[] = {
        { "list", "GET", 1 }, { "get", "GET", 2 }, { "set", "PUT", 2 }, { "delete", "DELETE", 2 }
    };
    struct buf path, body;
    json_t *answer = NULL;
    size_t v = 0, n = sizeof(verbs) / sizeof(verbs[0]);
    while (v < n && strcmp(verbs[v].name, o->args[0]) != 0)
        v++;
    if (v == n || o->n_args != verbs[v].words)
        return cli_usage(o);
    buf_open(&path, arena->alloc);
    buf_open(&body, arena->alloc);
    buf_text(&path, "/v1/environments");
    if (o->n_args == 2) {
        buf_text(&path, "/");
        path_add(&path, o->args[1], "");
    }
    bool writes = strcmp(verbs[v].method, "GET") != 0;
    path_query(&path, "dry_run", writes && o->dry_run ? "true" : NULL);
    path_query(&path, "confirm", writes && o->confirm ? "true" : NULL);
    if (strcmp(verbs[v].method, "PUT") == 0)
        set_body(o, &body);
    int status = door_ask(o, verbs[v].method, &path, buf_all(&body), &answer);
    if (answer && strcmp(verbs[v].method, "GET") == 0)
        print(answer);
    else if (status == EXIT_DONE && !o->json)
        puts(o->dry_run ? "would be changed" : "OK");
    print_reach(stdout, answer);
    json_decref(answer);
    buf_close(&path);
    buf_close(&body);
    return status;
}

/* ---- slips ---- */

/* The one that there is and that name is nearly; NULL: it is there, or is like none. */
static const char *meant(const json_t *list, const char *name)
{
    enum { LOOKED_AT = 200 };
    const char *names[LOOKED_AT];
    const json_t *item;
    size_t i, n = 0;
    json_array_foreach(json_object_get(list, "items"), i, item)
    {
        const char *there = json_string_value(json_object_get(item, "name"));
        if (there && strcmp(there, name) == 0)
            return NULL;
        if (there && n < LOOKED_AT)
            names[n++] = there;
    }
    return nearest_word(name, names, n);
}

static bool confirmed(const char *name, const char *near)
{
    char answer[16] = "";
    fprintf(stderr, "There is no environment \"%s\" yet, but \"%s\". Make \"%s\"? [y/N] ", name,
            near, name);
    fflush(stderr);
    return fgets(answer, sizeof(answer), stdin) && (answer[0] == 'y' || answer[0] == 'Y');
}

int environment_check(const struct options *o)
{
    struct options quiet = *o;
    struct buf path;
    json_t *list = NULL;
    int status = EXIT_DONE;
    if (!o->environment)
        return EXIT_DONE;
    quiet.quiet = true;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/environments");
    cli_hush(true); /* whoever may write need not be allowed to look */
    bool told = door_read(&quiet, "GET", &path, SPAN_NONE, &list) == EXIT_DONE;
    cli_hush(false);
    told = told && !jsonr_get_bool(list, "filtered"); /* The environment may be a hidden one. */
    const char *near = told ? meant(list, o->environment) : NULL;
    if (near && isatty(STDIN_FILENO) && isatty(STDERR_FILENO))
        status = confirmed(o->environment, near) ? EXIT_DONE : EXIT_USAGE;
    else if (near)
        cli_complain(EXIT_DONE, "this makes the environment \"%s\"; there is a \"%s\"",
                     o->environment, near);
    json_decref(list);
    buf_close(&path);
    return status;
}
