/* `confman promote`: copies effective configs and flags from one environment to another. */
#include <unistd.h>
#include "cli/changes.h"
#include "cli/cmd/cmd.h"
#include "cli/dry_run.h"
#include "cli/message.h"
#include "cli/table.h"

static struct span body_of(const struct options *o, struct arena *arena)
{
    const struct option_list *flags = option_list(o, "flag"), *segments = option_list(o, "segment");
    struct jsonw w;
    struct buf b;
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_string(&w, "from", option_text(o, "from"));
    jsonw_put_string(&w, "to", option_text(o, "to"));
    jsonw_put_string_if_set(&w, "project", o->project);
    jsonw_put_string_if_set(&w, "change_log", option_text(o, "change-log"));
    jsonw_put_bool(&w, "prune", option_flag(o, "prune"));
    jsonw_put_array(&w, "configs");
    for (int i = 0; i < o->n_args + option_flag(o, "all"); i++)
        jsonw_text(&w, span_text(i < o->n_args ? o->args[i] : ""));
    jsonw_array_end(&w);
    jsonw_put_array(&w, "flags");
    for (int i = 0; i < flags->n; i++)
        jsonw_text(&w, span_text(flags->items[i]));
    jsonw_array_end(&w);
    jsonw_put_array(&w, "segments");
    for (int i = 0; i < segments->n; i++)
        jsonw_text(&w, span_text(segments->items[i]));
    jsonw_array_end(&w);
    jsonw_object_end(&w);
    return arena_take(arena, &b);
}

static void add_values(struct table *t, const json_t *item)
{
    cli_describe_value(item, "to", isatty(STDOUT_FILENO), table_add_cell_buffer(t));
    cli_describe_value(item, "from", isatty(STDOUT_FILENO), table_add_cell_buffer(t));
}

static void print_differences(const struct options *o, const json_t *answer)
{
    const struct column columns[] = { { "KIND", "%s", .field = "kind" },
                                      { "NAME", "\t%s", .field = "key" },
                                      { option_text(o, "from"), .pipe = "\t%s" },
                                      { option_text(o, "to"), .pipe = "\t%s" },
                                      { 0 } };
    const json_t *items = json_object_get(answer, "items");
    long long n = jsonr_get_integer(answer, "changed");
    table_print(columns, NULL, items, add_values);
    fflush(stdout);
    cli_error(EXIT_DONE, "differences: %lld%s%s", n,
              n > (long long)json_array_size(items) ? ", not all of them shown" : "",
              n ? ". To promote, add names of configs, --flag NAME, --segment NAME, or --all for "
                  "all configs"
                : "");
}

static void print_notes(const json_t *preview, const char *field, const char *start)
{
    const json_t *notes = json_object_get(preview, field);
    for (size_t i = 0; i < json_array_size(notes); i++)
        cli_error(EXIT_DONE, "warning: %s%s", start,
                  terminal_escape_single_line(json_string_value(json_array_get(notes, i))));
}

/* Prints the differences, or the warnings of a promotion. On a terminal it also prints the changes
 * and asks, and then sets *plan. Elsewhere a refusal is left for the real request to report. */
static int preview(const struct options *o, bool lists, struct buf *path, const char **plan,
                   struct arena *arena)
{
    bool asks = !lists && !o->json && cli_needs_confirmation(o) && isatty(STDOUT_FILENO);
    struct span body = body_of(o, arena);
    json_t *a = lists || asks ? NULL : door_try(o, "POST", path, body);
    int status = lists || asks ? door_ask(o, "POST", path, body, &a) : EXIT_DONE;
    if (status == EXIT_DONE && a && lists)
        print_differences(o, a);
    if (status == EXIT_DONE && asks)
        cli_print_changes(a);
    print_notes(a, "warnings", "");
    print_notes(a, "missing_secrets", "secrets are not promoted, and the target lacks ");
    if (status == EXIT_DONE && asks) {
        *plan = arena_text(arena, jsonr_get_text(a, "plan"));
        status = jsonr_get_integer(a, "changed") ? cli_prompt_confirmation(o) : EXIT_DONE;
    }
    json_decref(a);
    return status;
}

static int run_promote(const struct options *o, struct arena *arena)
{
    bool lists = !o->n_args && !option_given(o, "flag") && !option_given(o, "segment") &&
                 !option_flag(o, "all");
    const char *plan = NULL;
    struct buf path, dry;
    if (!option_text(o, "from") || !option_text(o, "to"))
        return cli_error(EXIT_USAGE, "promote: name both environments, with --from and --to");
    for (int i = 0; i < o->n_args; i++)
        if (!o->args[i][0])
            return cli_error(EXIT_USAGE, "promote: a name is empty; for all configs, give --all");
    buf_open(&path, arena->alloc);
    buf_open(&dry, arena->alloc);
    buf_text(&path, "/v1/promote");
    path_query(&path, "confirm", option_flag(o, "confirm") ? "true" : NULL);
    path_query(&path, "force", option_flag(o, "force") ? "true" : NULL);
    buf_span(&dry, buf_all(&path));
    path_query(&dry, "dry_run", "true");
    path_query(&dry, "as", cli_change_way(o) ? "draft" : NULL);
    path_query(&path, "dry_run", o->dry_run ? "true" : NULL);
    int status = preview(o, lists, &dry, &plan, arena);
    path_query(&path, "if_plan", plan);
    struct options confirmed = *o;
    confirmed.previewed = plan != NULL;
    if (status == EXIT_DONE && !lists)
        status = cli_run_bulk_write(&confirmed, &path, body_of(o, arena));
    buf_close(&path);
    buf_close(&dry);
    return status;
}

static const struct cli_option options[] = {
    { "from", OPTION_TEXT, "ENVIRONMENT", .text = "the environment to copy from" },
    { "to", OPTION_TEXT, "ENVIRONMENT", .text = "the environment to change" },
    { "flag", OPTION_LIST, "NAME",
      .text = "promote this flag, with the segments that the target lacks", .names = NAMES_FLAG },
    { "segment", OPTION_LIST, "NAME", .text = "promote this segment", .names = NAMES_FLAG },
    { "all", OPTION_FLAG, .text = "promote all configs, of the project if one is selected" },
    { "prune", OPTION_FLAG, .text = "also delete what --from lacks" },
};

static const struct cli_verb promote_verbs[] = {
    { "[KEY|PREFIX/...]", VERB_WRITES, run_promote, .names = { NAMES_CONFIG, .arg = 0 },
      .options = { options, options + 1, options + 2, options + 3, options + 4, options + 5,
                   &opt_draft, &opt_rollout, &opt_wait, &opt_watch, &opt_change_log, &opt_dry_run,
                   &opt_confirm, &opt_force, &opt_now, &opt_parts },
      .risk = "This changes the target environment.", .confirms = true, .patient = true },
    { 0 },
};

const struct cli_command promote_command = {
    .name = "promote",
    .group = GROUP_CONFIGS,
    .summary = "copy configs and flags to another environment",
    .text = "give an environment the values of another, inherited ones included. Without names, "
            "list the differences. Secrets are never copied",
    .example = "confman promote app/ --flag new-checkout --from staging --to prod --draft",
    .verbs = promote_verbs,
};
