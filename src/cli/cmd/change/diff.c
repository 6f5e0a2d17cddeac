/* `confman diff`: compares revisions or environments. */
#include "cli/changes.h"
#include "cli/cmd/cmd.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/missing.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/refusal.h"

/* Prints the likely cause of an empty diff, such as a mistyped name. `name` is NULL if the diff was
 * of a prefix. */
static void explain_empty_diff(const struct options *o, const char *name)
{
    const char *from = option_text(o, "environment");
    const char *to = option_text(o, "to-environment");
    if (!to && !option_given(o, "from") && !option_given(o, "to"))
        cli_error(EXIT_DONE,
                  "warning: this compares the newest revision with itself; give "
                  "--to-environment, or --from with a revision from confman %s history",
                  o->of == &flag_command ? "flag" : "config");
    if (!name || option_flag(o, "inherited"))
        cli_explain_empty_result(o, "no differences; if you expected some, check the name");
    else if (cli_config_or_flag_has_no_history(o, from, name) &&
             (!to || cli_config_or_flag_has_no_history(o, to, name)))
        cli_print_no_history_message(o, EXIT_DONE, name);
}

/* A name that ends with a slash is a prefix, unless a config has had this very key. */
static bool names_prefix(const struct options *o, const char *name)
{
    const char *to = option_text(o, "to-environment");
    return name[0] && name[span_text(name).len - 1] == '/' &&
           cli_config_or_flag_has_no_history(o, option_text(o, "environment"), name) &&
           (!to || cli_config_or_flag_has_no_history(o, to, name));
}

/* Runs `confman diff KEY` and `confman flag diff NAME`. In the latter, args[0] is "diff", so the
 * name is in args[1]. */
int cli_run_diff_command(const struct options *o, struct arena *arena)
{
    int first = o->of == &flag_command;
    const char *name = o->n_args > first ? o->args[first] : "";
    bool all = option_flag(o, "prefix") || (first ? o->n_args == first : names_prefix(o, name));
    struct buf path, effective;
    if (!o->n_args && !all)
        return cli_error(EXIT_USAGE, "diff: name a KEY, or give --prefix to compare all configs");
    buf_open(&path, arena->alloc);
    buf_text(&path, "/v1/diff");
    path_query(&path, all ? "prefix" : "key", name);
    path_query(&path, "kind", o->of == &flag_command ? "flag" : NULL);
    path_query(&path, "environment", option_text(o, "environment"));
    path_query(&path, "to_environment", option_text(o, "to-environment"));
    path_number(&path, "from", option_number(o, "from"));
    path_number(&path, "to", option_number(o, "to"));
    /* List the keys whose effective values differ, if the user may read them all. */
    buf_open(&effective, arena->alloc);
    buf_format(&effective, "%.*s&own=false", SPAN_ARG(buf_all(&path)));
    json_t *a = !o->json ? door_try(o, "GET", &effective, SPAN_NONE) : NULL;
    buf_close(&effective);
    path_query(&path, "own", option_flag(o, "inherited") ? "false" : NULL);
    int status = a ? EXIT_DONE : door_ask(o, "GET", &path, SPAN_NONE, &a);
    if (status == EXIT_DONE && a)
        cli_print_changes(a);
    if (status == EXIT_DONE && a && !json_array_size(json_object_get(a, "items")))
        explain_empty_diff(o, all ? NULL : o->args[first]);
    json_decref(a);
    buf_close(&path);
    return status;
}

/* ---- confman diff ---- */

const struct cli_option opt_diff_from = { "from", OPTION_NUMBER, "REVISION",
                                          .text = "the revision to compare from (default: the "
                                                  "newest)" };
const struct cli_option opt_diff_to = { "to", OPTION_NUMBER, "REVISION",
                                        .text = "the revision to compare to (default: the "
                                                "newest)" };
const struct cli_option opt_to_environment = { "to-environment", OPTION_TEXT, "NAME",
                                               .text = "the environment to compare to (default: "
                                                       "--environment)" };
const struct cli_option opt_inherited = {
    "inherited", OPTION_FLAG, .text = "include inherited values; diff omits them only with --json"
};

static const struct cli_verb diff_verbs[] = {
    { "[KEY]", VERB_READS, cli_run_diff_command, .names = { NAMES_CONFIG, .arg = 0 },
      .options = { &opt_prefix, &opt_diff_from, &opt_diff_to, &opt_environment, &opt_to_environment,
                   &opt_inherited } },
    { 0 },
};

const struct cli_command diff_command = {
    .name = "diff",
    .group = GROUP_CONFIGS,
    .summary = "compare revisions or environments",
    .text = "show the differences between two revisions or two environments, for one config or for "
            "all configs below a prefix",
    .example = "confman diff app/ --environment staging --to-environment prod",
    .verbs = diff_verbs,
};
