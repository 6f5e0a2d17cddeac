/* `confman environment`: which environments there are, and what each inherits from. */
#include "cli/changes.h"
#include "cli/cmd/cmd.h"
#include "cli/cmd/config/own_environment.h"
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
    if (json_object_get(answer, "environments"))
        own_environment_print_list(json_object_get(answer, "environments"));
    else if (items)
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

static const struct cli_option opt_force_removal = {
    "force", OPTION_FLAG, .text = "remove a permanent environment although it has data"
};

static const struct cli_verb environment_verbs[] = {
    { "list", VERB_READS, .method = "GET", .path = "/v1/environments", .print = print,
      .names = { .kind = NAMES_FULL }, .prepare = own_environment_route_list,
      .text = "list environments with their parents; in a project, only its environments" },
    { "add [NAME]", VERB_WRITES, .method = "POST", .path = "/v1/projects/$1/environments",
      .body = "{name=$1, parent, ttl_s=--ttl, personal}", .names = { .kind = NAMES_FULL },
      .prepare = own_environment_write_new, .print = own_environment_print_new,
      .text = "add an environment to the project. A permanent one needs an owner; a short-lived or "
              "personal one needs a developer, and uses its parent's secrets",
      .options = { &opt_own_parent, &opt_own_ttl, &opt_own_personal },
      .would = "add the environment to the project" },
    { "remove NAME", VERB_WRITES, .method = "DELETE", .path = "/v1/environments/$1?confirm&force",
      .names = { .kind = NAMES_FULL }, .prepare = own_environment_route_removal, .says = "OK",
      .destroys_if = own_environment_is_in_project,
      .text = "remove a project's own environment with its configs, flags, secrets and keys; "
              "without a project, the same as delete",
      .options = { &opt_force_removal, &opt_confirm, &opt_now },
      .would = "remove environment $1" },
    { "get NAME", VERB_READS, .method = "GET", .path = "/v1/environments/$1", .print = print,
      .text = "show an environment" },
    { "set NAME", VERB_WRITES, run_change, .method = "PUT",
      .path = "/v1/environments/$1?dry_run&confirm&force", .body = "{parent}",
      .text = "create a shared environment, or change its parent",
      .options = { &opt_parent, &opt_dry_run, &opt_confirm, &opt_force_detach, &opt_now } },
    { "delete NAME", VERB_WRITES, run_change, .method = "DELETE",
      .path = "/v1/environments/$1?dry_run&confirm&force",
      .text = "detach a shared environment from its "
              "parent; no configs are deleted",
      .options = { &opt_dry_run, &opt_confirm, &opt_force_detach, &opt_now } },
    { HISTORY_VERB("[NAME]") },
    { 0 },
};

const struct cli_command environment_command = {
    .name = "environment",
    .group = GROUP_CONFIGS,
    .summary = "add environments, and choose what they inherit",
    .text = "manage environments. An environment inherits from its parent every config that it "
            "does not set itself",
    .example = "confman environment add pr-412 --parent staging --ttl 3d --project shop",
    .verbs = environment_verbs,
};
