/* `confman flag fix`: proposes to correct the rules that earlier releases generated wrongly. */
#include "base/text.h"
#include "cli/changes.h"
#include "cli/client.h"
#include "cli/cmd/flag/flag_int.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "core/flagset/simple_rule.h"

struct proposal {
    const struct options *o;
    struct arena *arena;
    const char *environment;
    const struct jdoc *types;
    json_t *changes;
    size_t n_open; /* rules whose type nobody has named */
};

static struct span text_of(const json_t *value, struct arena *arena)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    jsonr_write_lossless(value, &b);
    return arena_take(arena, &b);
}

static int read_types(struct proposal *p)
{
    static const char *const types[] = { "number", "version" };
    json_t *named = json_object();
    struct jdoc *doc = NULL;
    struct jdoc_fault fault;
    bool valid = true;
    for (size_t i = 0; i < 2; i++) {
        const struct option_list *given = option_list(p->o, i ? "as-version" : "as-number");
        for (int k = 0; k < given->n; k++)
            valid &= !json_object_get(named, given->items[k]) &&
                     json_object_set_new(named, given->items[k], json_string(types[i])) == 0;
    }
    valid = valid && jdoc_read(text_of(named, p->arena), p->arena, &doc, &fault) == ERR_OK;
    json_decref(named);
    p->types = doc;
    return valid ? EXIT_DONE : cli_error(EXIT_USAGE, "flag fix: name each attribute only once");
}

static const char *shown(struct span text, struct arena *arena)
{
    return arena_text(arena, span_text(terminal_escape_single_line(arena_text(arena, text))));
}

/* Prints the findings, and adds their correction to the proposal. `key` names a flag, or is NULL
 * for the shared segments. */
static void fix(struct proposal *p, const char *key, const json_t *stored)
{
    char why[JSONR_WHY_MAX];
    json_t *value = json_object_get(stored, key ? "definition" : "value");
    const char *name = key ? shown(span_text(key), p->arena) : "shared segments";
    struct span json = text_of(value, p->arena);
    const struct wrong_rule *found = flagset_fix(json, key != NULL, p->types, p->arena, &json);
    for (const struct wrong_rule *w = found; w; w = w->next) {
        const char *text = shown(w->text, p->arena), *attribute = shown(w->attribute, p->arena);
        if (!w->correction.len)
            cli_error(EXIT_DONE,
                      "%s: the type in '%s' was guessed; give --as-number %s or --as-version %s",
                      name, text, attribute, attribute);
        else if (!p->o->json)
            printf("%s: %s\n", name, shown(w->correction, p->arena));
        p->n_open += !w->correction.len;
    }
    if (found && jsonr_read_lossless(json, &value, why) == ERR_OK)
        json_array_append_new(
            p->changes, json_pack("{s:s,s:s*,s:s,s:o,s:I}", "kind", key ? "flag" : "flagset", "key",
                                  key, "environment", p->environment, "value", value, "if_version",
                                  (json_int_t)jsonr_get_integer(stored, "version")));
}

static int fix_flags(struct proposal *p)
{
    json_t *flags = json_array(), *flag;
    int status = flag_read_all(p->o, p->environment, "?own=true&stable=true", flags);
    for (size_t i = 0; (flag = json_array_get(flags, i)) != NULL; i++)
        fix(p, jsonr_get_string(flag, "name"), flag);
    json_decref(flags);
    return status;
}

/* Only the plan of a change tells the version of the environment's own shared segments. */
static void fix_shared_segments(struct proposal *p)
{
    struct buf path;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/txn?dry_run=draft&force=true");
    path_query(&path, "environment", p->environment);
    json_t *plan = door_try(p->o, "POST", &path,
                            SPAN("{\"changes\":[{\"kind\":\"flagset\",\"op\":\"delete\"}]}"));
    buf_close(&path);
    const json_t *stored =
        json_object_get(json_array_get(json_object_get(plan, "items"), 0), "from");
    if (stored)
        fix(p, NULL, stored);
    json_decref(plan);
}

int flag_run_fix(const struct options *o, struct arena *arena)
{
    struct options drafting = *o;
    struct proposal p = { o, arena, option_text_or(o, "environment", "default"),
                          .changes = json_array() };
    drafting.previewed = true; /* The corrections are printed in words, and not as JSONLogic. */
    int status = read_types(&p);
    if (status == EXIT_DONE)
        status = fix_flags(&p);
    if (status == EXIT_DONE && !o->args[1])
        fix_shared_segments(&p);
    if (!cli_change_way(o) && !option_flag(o, "now"))
        option_set(&drafting, "draft", "true");
    if (status == EXIT_DONE && p.n_open)
        status =
            cli_error(EXIT_REFUSED,
                      "flag fix: nothing is proposed until each of these attributes has a type");
    else if (status == EXIT_DONE && json_array_size(p.changes))
        status = flag_send_changes(&drafting, p.changes);
    else if (status == EXIT_DONE)
        printf(o->json ? "%s{\"items\":[]}\n" : "%sno rule needs a correction\n",
               o->dry_run && !o->json ? "dry run: " : "");
    json_decref(p.changes);
    return status;
}
