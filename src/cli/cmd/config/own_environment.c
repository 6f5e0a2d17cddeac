/* Adds, lists and removes the environments of the selected project. */
#include "cli/cmd/config/own_environment.h"
#include "cli/message.h"
#include "cli/output.h"
#include "cli/table.h"

const struct cli_option opt_own_parent = { "parent", OPTION_TEXT, "NAME",
                                           .text = "the environment to inherit from" };
const struct cli_option opt_own_ttl = {
    "ttl", OPTION_SECONDS, "DURATION",
    .text = "make it short-lived: it ends after this time, unless the command is repeated",
    .sends_zero = true
};
const struct cli_option opt_own_personal = {
    "personal", OPTION_FLAG, .text = "add your personal environment, which -e personal selects"
};

static void set_path(const struct options *o, struct cli_request *r)
{
    buf_reset(&r->path);
    buf_text(&r->path, "/v1/projects/");
    path_add(&r->path, o->project, "");
    buf_text(&r->path, "/environments");
}

int own_environment_write_new(const struct options *o, struct cli_request *r)
{
    if (!o->project)
        return cli_error(EXIT_USAGE, "environment add: no project is selected; give --project, or "
                                     "set CONFMAN_PROJECT. For an environment that all projects "
                                     "share, use confman environment set NAME");
    if ((o->n_args > 1) == option_flag(o, "personal"))
        return cli_error(EXIT_USAGE, "environment add: give either NAME or --personal");
    if (!option_given(o, "parent"))
        return cli_error(EXIT_USAGE, "environment add: give --parent NAME, the environment to "
                                     "inherit from; see confman environment list");
    set_path(o, r);
    return EXIT_DONE;
}

void own_environment_print_new(const json_t *environment)
{
    print_template("environment {name} inherits from {parent}", environment);
    print_template(json_object_get(environment, "expires") ? ", and ends at {expires}\n" : "\n",
                   environment);
    cli_print_missing_secrets(environment);
}

bool own_environment_is_in_project(const struct options *o)
{
    return o->project != NULL;
}

int own_environment_route_list(const struct options *o, struct cli_request *r)
{
    if (o->project)
        set_path(o, r);
    return EXIT_DONE;
}

int own_environment_route_removal(const struct options *o, struct cli_request *r)
{
    if (!o->project)
        return EXIT_DONE;
    if (option_flag(o, "confirm") || option_flag(o, "now"))
        return cli_error(EXIT_USAGE, "environment remove: --confirm and --now are for shared "
                                     "environments; add --project '', or leave them out");
    set_path(o, r);
    path_query(&r->path, "name", o->args[1]);
    path_query(&r->path, "force", option_flag(o, "force") ? "true" : NULL);
    return EXIT_DONE;
}

static void add_kind_cell(struct table *t, const json_t *environment)
{
    const char *kind = !jsonr_get_bool(environment, "own")       ? "shared"
                       : jsonr_get_bool(environment, "personal") ? "personal"
                       : json_object_get(environment, "expires") ? "short-lived"
                                                                 : "own";
    table_add_cell(t, "%s%s", kind, jsonr_get_bool(environment, "reviewed") ? ", reviewed" : "");
}

void own_environment_print_list(const json_t *environments)
{
    static const struct column columns[] = {
        { "NAME", "%s", .field = "name" },
        { "PARENT", "\t%s", .field = "parent", .otherwise = "-" },
        { "KIND", .pipe = "\t%s" },
        { "CREATED BY", "\t%s", .field = "created_by", .otherwise = "-" },
        { "ENDS", "\t%s", .field = "expires", .kind = COLUMN_TIME, .otherwise = "never" },
        { 0 },
    };
    table_print(columns, NULL, environments, add_kind_cell);
}

void cli_print_missing_secrets(const json_t *answer)
{
    const json_t *missing = json_object_get(answer, "missing_secrets");
    struct buf names;
    buf_open(&names, &cli_heap);
    for (size_t i = 0; i < json_array_size(missing); i++) {
        const char *name =
            terminal_escape_single_line(json_string_value(json_array_get(missing, i)));
        if (strstr(name, "${"))
            cli_error(EXIT_DONE,
                      "warning: the application cannot start with %s, because this environment "
                      "gets no shared secrets; give its config another value here",
                      name);
        else
            buf_format(&names, "%s%s", names.len ? ", " : "", name);
    }
    if (names.len)
        cli_error(EXIT_DONE,
                  "warning: the application cannot start until these secrets exist: %.*s; add each "
                  "with confman secret put",
                  SPAN_ARG(buf_all(&names)));
    buf_close(&names);
}
