/* `confman environment`: which environments there are, and what each inherits from. */
#include "cli/changes.h"
#include "cli/cmd/cmd.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/request.h"
#include "cli/table.h"

static void print(const json_t *answer)
{
    static const struct column columns[] = {
        { "NAME", "%s", .field = "name" },
        { "PARENT", "\t%s", .field = "parent", .otherwise = "-" },
        { 0 },
    };
    const json_t *items = json_object_get(answer, "items");
    if (items)
        table_print(columns, NULL, items, NULL);
    else
        table_print_single_row(columns, answer, NULL);
    if (jsonr_get_bool(answer, "more"))
        fputs("confman: there are more environments than are listed\n", stderr);
}

/* Only the response to a dry run has the field "reaches". */
static void print_affected(const json_t *answer)
{
    const json_t *reaches = json_object_get(answer, "reaches");
    cli_print_change_impact(stdout, answer);
    if (jsonr_get_bool(answer, "reaches_truncated"))
        puts("the change is too large to list everything that it affects");
    else if (reaches && !json_array_size(reaches))
        puts("reaches no environment: no config or flag that you can read would change");
}

static int run_change(const struct options *o, struct arena *arena)
{
    json_t *answer;
    int status = request_ask(o, arena, &answer);
    if (status == EXIT_DONE && !o->json)
        puts(option_flag(o, "dry-run") ? "would be changed" : "OK");
    print_affected(answer);
    cli_print_warning(answer);
    json_decref(answer);
    return status;
}

/* ---- confman environment ---- */

static const struct cli_option opt_parent = {
    "parent", OPTION_TEXT, "NAME", .text = "the environment to inherit from, or '' for none"
};

static const struct cli_option opt_force_detach = {
    "force", OPTION_FLAG,
    .text = "proceed even if configs refer to values that would no longer be inherited, or if "
            "other environments inherit from the deleted one"
};

static const struct cli_verb environment_verbs[] = {
    { "list", VERB_READS, .method = "GET", .path = "/v1/environments", .print = print,
      .text = "list environments with their parents" },
    { "get NAME", VERB_READS, .method = "GET", .path = "/v1/environments/$1", .print = print,
      .text = "show an environment" },
    { "set NAME", VERB_WRITES, run_change, .method = "PUT",
      .path = "/v1/environments/$1?dry_run&confirm&force", .body = "{parent}",
      .text = "create an environment, or change its parent",
      .options = { &opt_parent, &opt_dry_run, &opt_confirm, &opt_force_detach, &opt_now } },
    { "delete NAME", VERB_WRITES, run_change, .method = "DELETE",
      .path = "/v1/environments/$1?dry_run&confirm&force",
      .text = "detach an environment from its "
              "parent; no configs are deleted",
      .options = { &opt_dry_run, &opt_confirm, &opt_force_detach, &opt_now } },
    { HISTORY_VERB("[NAME]") },
    { 0 },
};

const struct cli_command environment_command = {
    .name = "environment",
    .group = GROUP_CONFIGS,
    .summary = "choose which environment inherits from which",
    .text = "manage environments. An environment inherits from its parent every config that it "
            "does not set itself",
    .example = "confman environment set prod --parent base",
    .verbs = environment_verbs,
};
