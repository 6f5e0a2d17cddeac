/* `confman project share`, `unshare` and `shares`. */
#include "cli/cmd/access/project_share.h"
#include "cli/cmd/cmd.h"
#include "cli/message.h"
#include "cli/table.h"

const struct cli_option opt_share_with = { "with", OPTION_TEXT, "PROJECT",
                                           .text = "the project that reads it" };
const struct cli_option opt_unshare_force = {
    "force", OPTION_FLAG, .text = "end it although the other project's references will then fail"
};

int cli_check_share(const struct options *o, struct cli_request *r)
{
    (void)r;
    if (option_given(o, "with"))
        return EXIT_DONE;
    return cli_error(EXIT_USAGE, "project %s: name the other project with --with", o->args[0]);
}

void cli_print_share(const json_t *share)
{
    const json_t *environments = json_object_get(share, "environments");
    print_template("shared the {kind} {name} with project {with} in", share);
    for (size_t i = 0; i < json_array_size(environments); i++)
        printf("%s %s", i ? "," : "",
               terminal_escape_single_line(json_string_value(json_array_get(environments, i))));
    print_template("\nIts members refer to it as {reference}\n", share);
    cli_print_warning(share);
}

static void share_cells(struct table *t, const json_t *share)
{
    table_add_list_cell(t, json_object_get(share, "environments"));
}

void cli_print_shares(const json_t *answer)
{
    static const struct column columns[] = {
        { "KIND", "%s", .field = "kind" },
        { "NAME", "\t%s", .field = "name" },
        { "FROM", "\t%s", .field = "from" },
        { "WITH", "\t%s", .field = "with" },
        { "ENVIRONMENTS", .pipe = "\t%s", .otherwise = "-" },
        { "REFERENCE", "\t%s", .field = "reference" },
        { 0 },
    };
    table_print(columns, NULL, json_object_get(answer, "shares"), share_cells);
}
