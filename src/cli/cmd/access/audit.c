/* `confman audit`: searches the audit logs of all members and regions, newest first. */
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

enum { PAGE_RECORDS = 1000, SCAN_BYTES_MIN = 1 << 20, SCAN_BYTES_MAX = 64 << 20 };

struct search {
    const struct options *o;
    const char *since, *until; /* of the next page; NULL for no bound */
    int64_t left;              /* records that --limit still allows */
    int64_t scan_bytes;
    json_t *gaps; /* The keys say what was not searched. */
};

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

static void print_records(const struct options *o, const json_t *records, size_t n)
{
    size_t repeated = 0;
    struct table *t = n && !o->json ? table_open(columns, NULL) : NULL;
    struct arena arena;
    arena_open(&arena, &cli_heap);
    json_t *logins = json_object();
    for (size_t i = 0; i < n; i++) {
        json_t *record = json_array_get(records, i);
        if (!t) {
            door_print(record, false);
            putchar('\n');
        } else if (terminal_stdout_is_tty() && repeats_login(logins, record, &arena)) {
            repeated++;
        } else {
            add_record(t, record);
        }
    }
    table_close(t);
    json_decref(logins);
    arena_close(&arena);
    if (repeated)
        printf("(repeated logins within a minute: %zu; --json shows all)\n", repeated);
}

static int read_page(struct search *s, json_t **page)
{
    const struct options *o = s->o;
    struct options patient = *o;
    struct buf path;
    const json_t *gap;
    size_t i;
    patient.patient = true; /* The server waits for the other members. */
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/audit?partial=true");
    path_query(&path, "prefix", o->n_args ? o->args[0] : NULL);
    path_query(&path, "project", o->project);
    path_query(&path, "brief", option_flag(o, "steps") ? NULL : "true");
    path_query(&path, "previews", option_flag(o, "previews") ? "true" : NULL);
    path_query(&path, "user", option_text(o, "by"));
    path_query(&path, "since", s->since);
    path_query(&path, "until", s->until);
    path_number(&path, "limit", s->left < PAGE_RECORDS ? s->left : PAGE_RECORDS);
    path_number(&path, "scan_bytes", s->scan_bytes);
    int status = door_read(&patient, "GET", &path, SPAN_NONE, page);
    buf_close(&path);
    json_array_foreach(json_object_get(*page, "missing"), i, gap)
        json_object_set_new(s->gaps, jsonr_get_string(gap, "text"), json_true());
    return status;
}

/* Prints a page. Returns false if it is the last. */
static bool print_page(struct search *s, const json_t *page, struct arena *arena)
{
    const json_t *records = json_object_get(page, "items");
    int64_t n = (int64_t)json_array_size(records);
    bool more = json_object_get(page, "next_until") != NULL;
    print_records(s->o, records, (size_t)(n < s->left ? n : s->left));
    s->left -= n;
    s->until = arena_text(arena, jsonr_get_text(page, "next_until"));
    /* What a member has scanned beyond the end of a full page, it scans again for the next one. */
    s->scan_bytes = n >= PAGE_RECORDS ? s->scan_bytes / 2 : s->scan_bytes * 2;
    s->scan_bytes = s->scan_bytes < SCAN_BYTES_MIN   ? SCAN_BYTES_MIN
                    : s->scan_bytes > SCAN_BYTES_MAX ? SCAN_BYTES_MAX
                                                     : s->scan_bytes;
    if (s->left < 0)
        cli_error(EXIT_DONE, "warning: --limit hides some of the records that were found");
    if (more && s->left <= 0)
        cli_error(EXIT_DONE,
                  "warning: the search stopped early; for older records, repeat it with --until %s",
                  s->until);
    return more && s->left > 0 && fflush(stdout) == 0;
}

/* The records that were found are printed even if others are missing, but the command fails. */
static int run_audit(const struct options *o, struct arena *arena)
{
    struct search s = { .o = o,
                        .since = cli_time_argument_to_unix_ms(option_text(o, "since"), arena),
                        .until = cli_time_argument_to_unix_ms(option_text(o, "until"), arena),
                        .left = option_number(o, "limit") ? option_number(o, "limit") : INT64_MAX,
                        .scan_bytes = SCAN_BYTES_MIN,
                        .gaps = json_object() };
    const char *gap, *until = s.until;
    json_t *page, *unused;
    int status = EXIT_DONE;
    for (bool more = true, first = true; more; first = false) {
        page = NULL;
        status = read_page(&s, &page);
        more = status == EXIT_DONE && print_page(&s, page, arena);
        json_decref(page);
        if (status != EXIT_DONE && !first)
            status = cli_error(EXIT_UNREACHABLE,
                               "audit: the output is incomplete; go on with --until %s", s.until);
    }
    /* The server compares only `since` with its kept files, because `until` is also the cursor. */
    if (status == EXIT_DONE && until && !s.since && s.left > 0) {
        s.since = s.until = until;
        page = NULL;
        status = read_page(&s, &page);
        json_decref(page);
    }
    fflush(stdout);
    json_object_foreach(status == EXIT_DONE ? s.gaps : NULL, gap, unused)
        cli_error(EXIT_DONE, "audit: the output is incomplete: %s", gap);
    status = status == EXIT_DONE && json_object_size(s.gaps) ? EXIT_UNREACHABLE : status;
    json_decref(s.gaps);
    return status;
}

/* ---- confman audit ---- */

static const struct cli_option opt_previews = { "previews", OPTION_FLAG,
                                                .text = "also show refused dry runs" };
static const struct cli_option opt_steps = {
    "steps", OPTION_FLAG,
    .text = "show every record, also refused dry runs and the steps of actions such as imports"
};

static const struct cli_verb audit_verbs[] = {
    { "[PREFIX]", VERB_READS, run_audit, .names = { NAMES_ANY, .arg = 0 },
      .options = { &opt_by, &opt_since, &opt_until, &opt_limit, &opt_previews, &opt_steps } },
    { 0 },
};

const struct cli_command audit_command = {
    .name = "audit",
    .group = GROUP_OPERATIONS,
    .summary = "see who changed what",
    .text = "search the audit logs of all members and regions for who did what, newest first. "
            "PREFIX begins a name or a store key. Piped output is JSON lines. The command exits "
            "with 3 if something could not be searched. A project's owners need --project",
    .example = "confman audit shop/workers --by ann --since 2d",
    .verbs = audit_verbs,
};
