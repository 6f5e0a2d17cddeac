/* `confman auth can-i` and `confman who-can`. */
#include "cli/cmd/cmd.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/request.h"
#include "cli/table.h"

static void print_field(const json_t *answer, const char *before, const char *name)
{
    if (!jsonr_get_text(answer, name).len)
        return;
    fputs(before, stdout);
    print_name(jsonr_get_text(answer, name));
}

/* Runs `confman auth can-i`. If the server rejects the query itself, returns EXIT_USAGE instead of
 * EXIT_REFUSED, because exit status 1 is reserved for the answer "no". */
int cli_run_can_i_command(const struct options *o, struct arena *arena)
{
    json_t *answer;
    int status = request_read(o, arena, &answer);
    if (status == EXIT_DONE && !json_is_boolean(json_object_get(answer, "allowed")))
        status = cli_error(EXIT_UNREACHABLE, "auth can-i: the server's response is not valid");
    if (status != EXIT_DONE) {
        json_decref(answer);
        return status == EXIT_REFUSED ? EXIT_USAGE : status;
    }
    bool allowed = jsonr_get_bool(answer, "allowed");
    if (o->json) {
        door_print(answer, false);
    } else {
        print_field(answer, allowed ? "yes: " : "no: ", "reason");
        print_field(answer, "to proceed: ", "remedy");
    }
    json_decref(answer);
    return allowed ? EXIT_DONE : EXIT_REFUSED;
}

static void add_answer(struct table *t, const json_t *subject)
{
    table_add_cell(t, "%s", jsonr_get_bool(subject, "allowed") ? "yes" : "guarded");
}

void cli_print_who_can(const json_t *answer)
{
    static const struct column columns[] = {
        { "TYPE", "%s", .field = "type" },
        { "NAME", "\t%s", .field = "name" },
        { "ALLOWED", .pipe = "\t%s" },
        { "REASON", "\t%s", .field = "reason", .last = true },
        { "DETAIL", "\t%s", .field = "detail", .optional = true },
        { 0 },
    };
    if (jsonr_get_bool(answer, "everyone"))
        puts("everyone: authentication is disabled");
    else
        table_print(columns, NULL, json_object_get(answer, "subjects"), add_answer);
    if (jsonr_get_bool(answer, "truncated"))
        cli_error(EXIT_DONE, "warning: the list is incomplete, because it is too long");
}
