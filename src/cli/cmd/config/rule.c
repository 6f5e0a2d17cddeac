/* `confman schema` and `confman guard`: what configs must hold, over the REST door. */
#include <string.h>
#include "cli/changes.h"
#include "cli/cmd/cmd.h"
#include "cli/cmd/short_names.h"
#include "cli/document.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/request.h"
#include "cli/table.h"

static void note_hooks(const json_t *guard)
{
    const json_t *gates = json_object_get(json_object_get(guard, "rollout"), "gates");
    bool hooks = false;
    for (size_t i = 0; i < json_array_size(gates); i++)
        hooks |= json_object_get(json_array_get(gates, i), "hook") != NULL;
    if (hooks)
        fputs("note: rollouts need this guard's hooks in the setting rollout-hooks\n",
              stderr);
}

static void note_flag_waves(const json_t *guard)
{
    const json_t *waves = json_object_get(json_object_get(guard, "rollout"), "waves"), *wave;
    bool each = false;
    size_t i;
    json_array_foreach(waves, i, wave)
    {
        each = each || json_object_get(wave, "each");
    }
    if (each && jsonr_get_bool(guard, "flags"))
        fputs(
            "note: a rollout of flags alone cannot start with this plan, because \"each\" applies "
            "only to configs; use \"where\" or \"percent\"\n",
            stderr);
}

/* A name without a slash is easily taken for a prefix of configs. */
static void note_name(const char *name, const json_t *guard)
{
    if (*name && jsonr_get_bool(guard, "flags"))
        fprintf(stderr, "note: this guard is for flags; the configs under %s/ need their own\n",
                name);
    else if (guard && *name && !strchr(name, '/') && !jsonr_get_integer(guard, "approvals") &&
             !json_object_get(guard, "rollout"))
        fprintf(stderr,
                "note: of the configs, this guard covers only %s; a prefix ends with a slash\n",
                name);
}

static void print_schema(const json_t *answer)
{
    door_print(json_object_get(answer, "schema"), true);
}

static void print_guard(const json_t *answer)
{
    door_print(json_object_get(answer, "guard"), true);
}

static void print_list(const json_t *answer, const char *field)
{
    const struct column columns[] = {
        { "NAME", "%s", .field = "key" },
        { "VERSION", "\tversion %s", .field = "version", .kind = COLUMN_NUMBER },
        { "UPDATED", "\t%s", .field = "updated_at", .kind = COLUMN_TIME },
        { "BY", "\t%s", .field = "updated_by" },
        { "DEFINITION", "\t%s", .field = field, .optional = true },
        { 0 },
    };
    table_print(columns, NULL, json_object_get(answer, "items"), NULL);
}

static void print_schemas(const json_t *answer)
{
    print_list(answer, "schema");
}

static void print_guards(const json_t *answer)
{
    print_list(answer, "guard");
}

/* Which values that stand are not as a schema asks. */
static void print_values(const json_t *values)
{
    size_t i;
    json_t *one;
    long long broken = jsonr_get_integer(values, "broken"),
              all = jsonr_get_integer(values, "checked");
    if (broken)
        printf("The schema refuses %lld of the %lld existing value%s", broken, all,
               all == 1 ? "" : "s");
    else
        printf("The schema accepts the %lld existing value%s", all, all == 1 ? "" : "s");
    if (json_is_false(json_object_get(values, "complete")))
        fputs("; further values were not checked", stdout);
    puts(".");
    json_array_foreach(json_object_get(values, "errors"), i, one)
    {
        printf("  %s:%s %s: %s\n", json_string_value(json_object_get(one, "environment")),
               json_string_value(json_object_get(one, "key")),
               json_string_value(json_object_get(one, "pointer")),
               json_string_value(json_object_get(one, "detail")));
    }
}

static int read_rule(const struct options *o, struct cli_request *r)
{
    return cli_read_document(o, 2, &r->body);
}

static int set(const struct options *o, struct arena *arena)
{
    json_t *answer;
    int status = request_ask(o, arena, &answer);
    if (answer) {
        const json_t *values = json_object_get(answer, "values");
        cli_print_warning(answer);
        note_hooks(json_object_get(answer, "guard"));
        note_flag_waves(json_object_get(answer, "guard"));
        note_name(o->args[1], json_object_get(answer, "guard"));
        if (values)
            print_values(values);
    }
    json_decref(answer);
    return status;
}

/* ---- confman schema ---- */

static const struct cli_verb schema_verbs[] = {
    { "get NAME", VERB_READS, .names = { NAMES_ANY, .arg = 1 }, .method = "GET",
      .path = "/v1/schemas/$1*", .print = print_schema, .text = "print a schema" },
    { "set NAME [JSON|FILE|-]", VERB_WRITES, set, .names = { NAMES_ANY, .arg = 1 }, .method = "PUT",
      .path = "/v1/schemas/$1*", .prepare = read_rule, .says = "OK", .options = { &opt_file },
      .text = "write a schema, and report how many existing values violate it",
      .would = "set the schema of $1" },
    { "list", VERB_READS, .names = { NAMES_FULL, .keeps = project_has_rule }, .method = "GET",
      .path = "/v1/schemas", .print = print_schemas, .text = "list schemas" },
    { "delete NAME", VERB_WRITES, .names = { NAMES_ANY, .arg = 1 }, .method = "DELETE",
      .path = "/v1/schemas/$1*", .says = "OK", .text = "delete a schema",
      .would = "delete the schema of $1" },
    { "check NAME [JSON|FILE|-]", VERB_READS, set, .names = { NAMES_ANY, .arg = 1 },
      .method = "PUT", .path = "/v1/schemas/$1*?dry_run=true", .prepare = read_rule, .says = "OK",
      .options = { &opt_file }, .text = "report how many existing values would violate a schema" },
    { HISTORY_VERB("[NAME]"), .names = { NAMES_ANY, .arg = 1 } },
    { 0 },
};

const struct cli_command schema_command = {
    .name = "schema",
    .group = GROUP_CONFIGS,
    .summary = "validate configs with JSON Schemas",
    .text = "manage the JSON Schemas that configs must match in every environment. NAME is a "
            "config's key, or a prefix that ends with a slash. The verbs set and check report how "
            "many existing values violate the schema; check writes nothing. FILE is JSON or YAML",
    .example = "confman schema set app/ app.schema.json",
    .verbs = schema_verbs,
};

/* ---- confman guard ---- */

static const struct cli_verb guard_verbs[] = {
    { "get NAME", VERB_READS, .names = { NAMES_ANY, .arg = 1 }, .method = "GET",
      .path = "/v1/guards/$1*", .print = print_guard, .text = "print a guard" },
    { "set NAME [JSON|FILE|-]", VERB_WRITES, set, .names = { NAMES_ANY, .arg = 1 }, .method = "PUT",
      .path = "/v1/guards/$1*", .prepare = read_rule, .says = "OK", .options = { &opt_file },
      .text = "write a guard. Omitted fields keep their values, and null removes one",
      .would = "set the guard of $1" },
    { "list", VERB_READS, .names = { NAMES_FULL, .keeps = project_has_rule }, .method = "GET",
      .path = "/v1/guards", .print = print_guards, .text = "list guards" },
    { "delete NAME", VERB_WRITES, .names = { NAMES_ANY, .arg = 1 }, .method = "DELETE",
      .path = "/v1/guards/$1*", .says = "OK", .text = "delete a guard",
      .would = "delete the guard of $1" },
    { HISTORY_VERB("[NAME]"), .names = { NAMES_ANY, .arg = 1 } },
    { 0 },
};

const struct cli_command guard_command = {
    .name = "guard",
    .group = GROUP_CONFIGS,
    .summary = "restrict how configs may be changed",
    .text = "a guard restricts how configs may be changed. It is a JSON object with the fields "
            "max_value_bytes, max_deleted_percent, approvals, author_may_approve, rollout, "
            "environments, flags, refuse_raw. NAME is a key, or a prefix that ends with a slash",
    .example = "confman guard set app/ '{\"max_deleted_percent\": 20}'",
    .verbs = guard_verbs,
};
