/* `confman audit`: searches the audit logs of all members, newest first. */
#include <string.h>
#include "base/format.h"
#include "cli/client.h"
#include "cli/cmd/cmd.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/table.h"
#include "cli/cmd/moment.h"
#include "io/terminal/terminal.h"

static void path_of(const struct options *o, const char *route, struct buf *path,
                    struct arena *arena)
{
    buf_reset(path);
    buf_text(path, route);
    path_query(path, "prefix", o->n_args ? o->args[0] : NULL);
    path_query(path, "project", o->project);
    path_query(path, "brief", option_flag(o, "steps") ? NULL : "true");
    path_query(path, "previews", option_flag(o, "previews") ? "true" : NULL);
    path_query(path, "user", option_text(o, "by"));
    path_query(path, "since", cli_time_argument_to_unix_ms(option_text(o, "since"), arena));
    path_query(path, "until", cli_time_argument_to_unix_ms(option_text(o, "until"), arena));
    path_number(path, "limit", option_number(o, "limit"));
}

/* A pipe gets each record as a line of JSON. */
static const struct column columns[] = {
    { NULL, .pipe = "%s" },
    { "TIME", NULL, .field = "time", .kind = COLUMN_TIME },
    { "API", NULL, .field = "door" },
    { .heading = "WHAT HAPPENED" },
    { 0 },
};

/* A record that release 0.3 wrote has no summary, and is shown as it is. */
static void add_record(struct table *t, json_t *record)
{
    jsonr_write_lossless(record, table_add_cell_buffer(t));
    if (json_object_get(record, "summary"))
        table_add_cell(t, "%s", jsonr_get_string(record, "summary"));
    else
        jsonr_write_lossless(record, table_add_cell_buffer(t));
    table_end_row(t, record);
}

/* With --user, every command logs in, which would hide the actions among logins. Returns true if
 * `seen` has the same successful login in the same minute, and adds it otherwise. */
static bool repeats_login(json_t *seen, const json_t *record, struct arena *arena)
{
    if (strcmp(jsonr_get_string(record, "action"), "user.log_in") != 0 ||
        strcmp(jsonr_get_string(record, "result"), "ok") != 0)
        return false;
    const char *id = arena_format(arena, "%.16s %s", jsonr_get_string(record, "time"),
                                  jsonr_get_string(record, "summary"));
    bool repeats = json_object_get(seen, id);
    json_object_set_new(seen, id, json_true());
    return repeats;
}

static void print_records(const struct options *o, const json_t *records, struct arena *arena)
{
    size_t n = json_array_size(records), repeated = 0;
    size_t limit = (size_t)option_number(o, "limit");
    struct table *t = n && !o->json ? table_open(columns, NULL) : NULL;
    json_t *logins = json_object();
    for (size_t i = 0; i < n && (!limit || i < limit); i++) {
        json_t *record = json_array_get(records, i);
        if (!t) {
            door_print(record, false);
            putchar('\n');
        } else if (terminal_stdout_is_tty() && repeats_login(logins, record, arena)) {
            repeated++;
        } else {
            add_record(t, record);
        }
    }
    table_close(t);
    json_decref(logins);
    if (repeated)
        printf("(repeated logins within a minute: %zu; --json shows all)\n", repeated);
    if (limit && n > limit)
        cli_error(EXIT_DONE, "warning: --limit hides some of the records that were found");
}

/* The records of the other members are printed even if one is missing, but the command fails. */
static int run_audit(const struct options *o, struct arena *arena)
{
    struct options patient = *o;
    struct buf path;
    json_t *answer = NULL, *m;
    size_t i;
    buf_open(&path, arena->alloc);
    path_of(o, "/v1/audit?partial=true", &path, arena);
    patient.patient = true; /* The server waits for the other members. */
    cli_suppress_http_errors_containing("unknown query parameter");
    int status = door_read(&patient, "GET", &path, SPAN_NONE, &answer);
    if (cli_suppress_http_errors_containing(NULL)) {
        path_of(o, "/v1/audit", &path, arena);
        status = door_read(o, "GET", &path, SPAN_NONE, &answer);
        if (status == EXIT_DONE)
            status = cli_error(EXIT_UNREACHABLE, "audit: this member has searched only its own "
                                                 "log, because it is older than release 0.5");
    }
    buf_close(&path);
    print_records(o, json_object_get(answer, "items"), arena);
    if (json_object_get(answer, "next_until"))
        cli_error(EXIT_DONE,
                  "warning: the search stopped early; for older records, repeat it with --until %s",
                  jsonr_get_string(answer, "next_until"));
    json_array_foreach(json_object_get(answer, "missing"), i, m)
    {
        status = cli_error(EXIT_UNREACHABLE,
                           "audit: the output is incomplete, because the log of member %s was not "
                           "searched: %s",
                           jsonr_get_string(m, "member"), jsonr_get_string(m, "error"));
    }
    json_decref(answer);
    return status;
}

/* ---- confman audit ---- */

static const struct cli_option opt_all_members = {
    "all-members", OPTION_FLAG, .text = "search the log of every member (always on)", .always = true
};
static const struct cli_option opt_brief = {
    "brief", OPTION_FLAG, .text = "leave out steps and refused dry runs, which is the default",
    .excludes = "steps"
};
static const struct cli_option opt_previews = { "previews", OPTION_FLAG,
                                                .text = "also show refused dry runs" };
static const struct cli_option opt_steps = {
    "steps", OPTION_FLAG,
    .text = "show every record, also refused dry runs and the steps of actions such as imports"
};

static const struct cli_verb audit_verbs[] = {
    { "[PREFIX]", VERB_READS, run_audit, .names = { NAMES_ANY, .arg = 0 },
      .options = { &opt_by, &opt_since, &opt_until, &opt_limit, &opt_all_members, &opt_brief,
                   &opt_previews, &opt_steps } },
    { 0 },
};

const struct cli_command audit_command = {
    .name = "audit",
    .group = GROUP_OPERATIONS,
    .summary = "see who changed what",
    .text = "search the audit logs of all members for who did what, newest first. PREFIX begins a "
            "name or a store key. Piped output is JSON lines. The command fails if the log of a "
            "member is missing. A project's owners need --project",
    .example = "confman audit shop/workers --by ann --since 2d",
    .verbs = audit_verbs,
};
