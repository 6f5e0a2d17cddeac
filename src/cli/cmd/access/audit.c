/* `confman audit`: what the audit logs of one server, or of all members, have, newest first. */
#include <stdlib.h>
#include <string.h>
#include "base/format.h"
#include "cli/cmd/cmd.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/table.h"
#include "cli/cmd/moment.h"
#include "io/terminal/terminal.h"

static void path_of(const struct options *o, bool brief, struct buf *path, struct arena *arena)
{
    buf_text(path, "/v1/audit");
    path_query(path, "prefix", o->n_args ? o->args[0] : NULL);
    path_query(path, "project", o->project);
    path_query(path, "brief", brief ? "true" : NULL);
    path_query(path, "previews", option_flag(o, "previews") ? "true" : NULL);
    path_query(path, "user", option_text(o, "by"));
    path_query(path, "since", cli_time_argument_to_unix_ms(option_text(o, "since"), arena));
    path_query(path, "until", cli_time_argument_to_unix_ms(option_text(o, "until"), arena));
    path_number(path, "limit", option_number(o, "limit"));
}

static const char *time_of(const void *item)
{
    return jsonr_get_string(*(json_t *const *)item, "time");
}

static int newer_first(const void *a, const void *b)
{
    return strcmp(time_of(b), time_of(a));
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

static void print_newest(const struct options *o, json_t *all, struct arena *arena)
{
    int64_t limit = option_number(o, "limit");
    size_t n = json_array_size(all);
    json_t **items = calloc(n + 1, sizeof(json_t *));
    if (!items)
        return;
    for (size_t i = 0; i < n; i++)
        items[i] = json_array_get(all, i);
    qsort(items, n, sizeof(json_t *), newer_first);
    struct table *t = n && !o->json ? table_open(columns, NULL) : NULL;
    json_t *logins = json_object();
    size_t repeated = 0;
    for (size_t i = 0; i < n && (!limit || (int64_t)i < limit); i++) {
        if (!t) {
            door_print(items[i], false);
            putchar('\n');
        } else if (terminal_stdout_is_tty() && repeats_login(logins, items[i], arena)) {
            repeated++;
        } else {
            add_record(t, items[i]);
        }
    }
    table_close(t);
    json_decref(logins);
    if (repeated)
        printf("(repeated logins within a minute: %zu; --json shows all)\n", repeated);
    if (limit && (int64_t)n > limit)
        cli_error(EXIT_DONE, "warning: --limit hides some of the records that were found");
    free(items);
}

/* What one server has is added to all. */
static int gather(const struct options *o, json_t *all, struct arena *arena)
{
    struct options quiet = *o;
    struct buf path;
    json_t *a = NULL;
    buf_open(&path, arena->alloc);
    /* A server of release 0.3 refuses the parameter brief. */
    if (!o->json && terminal_stdout_is_tty()) {
        path_of(o, true, &path, arena);
        a = door_try(o, "GET", &path, SPAN_NONE);
        buf_reset(&path);
    }
    path_of(o, option_flag(o, "brief"), &path, arena);
    int status = a ? EXIT_DONE : door_read(&quiet, "GET", &path, SPAN_NONE, &a);
    if (jsonr_get_integer(a, "members") > 1 && !option_flag(o, "all-members"))
        cli_error(EXIT_DONE,
                  "warning: searched the log of only 1 of %lld members; add --all-members",
                  (long long)jsonr_get_integer(a, "members"));
    if (status == EXIT_DONE && a)
        json_array_extend(all, json_object_get(a, "items"));
    const char *next = json_string_value(json_object_get(a, "next_until"));
    if (next)
        cli_error(EXIT_DONE,
                  "warning: the search of member %s stopped early; for older records, repeat it "
                  "with --until %s",
                  jsonr_get_string(a, "member"), next);
    json_decref(a);
    buf_close(&path);
    return status;
}

/* Whoever does not answer is told of, and makes it a failure; the others' lines are printed. */
static int gather_all(const struct options *o, json_t *all, struct arena *arena)
{
    struct options quiet = *o;
    struct buf path;
    json_t *a, *m;
    size_t i;
    buf_open(&path, arena->alloc);
    buf_text(&path, "/v1/cluster");
    int status = door_read(&quiet, "GET", &path, SPAN_NONE, &a);
    buf_close(&path);
    json_array_foreach(json_object_get(a, "members"), i, m)
    {
        const char *url = json_string_value(json_object_get(m, "client"));
        quiet.endpoint = url;
        int one = url && url[0] ? gather(&quiet, all, arena) : EXIT_UNREACHABLE;
        if (one != EXIT_DONE) {
            const char *name = json_string_value(json_object_get(m, "name"));
            status = cli_error(
                one, "audit: member %s did not return its log, so the output is incomplete",
                name ? name : "?");
        }
    }
    json_decref(a);
    return status;
}

static int run_audit(const struct options *o, struct arena *arena)
{
    json_t *all = json_array();
    int status = option_flag(o, "all-members") ? gather_all(o, all, arena) : gather(o, all, arena);
    print_newest(o, all, arena);
    json_decref(all);
    return status;
}

/* ---- confman audit ---- */

static const struct cli_option opt_all_members = {
    "all-members", OPTION_FLAG, .text = "read the log of every member of the cluster"
};

static const struct cli_option opt_brief = {
    "brief", OPTION_FLAG, .text = "search as on a terminal: by name too, without steps or previews"
};

static const struct cli_option opt_previews = { "previews", OPTION_FLAG,
                                                .text =
                                                    "also show refused dry runs on a terminal" };

static const struct cli_verb audit_verbs[] = {
    { "[PREFIX]", VERB_READS, run_audit, .names = { NAMES_ANY, .arg = 0 },
      .options = { &opt_by, &opt_since, &opt_until, &opt_limit, &opt_all_members, &opt_brief,
                   &opt_previews },
      .per_member = true },
    { 0 },
};

const struct cli_command audit_command = {
    .name = "audit",
    .group = GROUP_OPERATIONS,
    .summary = "see who changed what",
    .text = "search the server's audit log for who did what, newest first. PREFIX begins a store "
            "key; on a terminal, in a project or with --brief, also a name. Piped output is JSON "
            "lines. A project's owners need --project",
    .example = "confman audit shop/workers --by ann --since 2d",
    .verbs = audit_verbs,
};
