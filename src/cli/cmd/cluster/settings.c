/* `confman settings`: each member's effective settings, and those stored in the cluster. */
#include <string.h>
#include "base/format.h"
#include "base/number.h"
#include "cli/cmd/cluster/health.h"
#include "cli/cmd/cluster/setup.h"
#include "cli/cmd/cmd.h"
#include "cli/dry_run.h"
#include "cli/message.h"
#include "cli/output.h"
#include "cli/request.h"
#include "cli/table.h"
#include "io/process/process.h"
#include "io/terminal/terminal.h"

enum { FILE_CHECK_TIMEOUT_MS = 60000, FILE_CHECK_OUTPUT_MAX = 1 << 20 };

/* Names the members that gave no answer, and returns the exit status. */
static int report_members(const json_t *answer, const char *consequence)
{
    const json_t *member;
    size_t i;
    int status = EXIT_DONE;
    fflush(stdout);
    json_array_foreach(json_object_get(answer, "members"), i, member)
    {
        if (json_object_get(member, "error"))
            status =
                cli_error(EXIT_INCOMPLETE, "the member %s %s: %s", jsonr_get_string(member, "name"),
                          consequence, jsonr_get_string(member, "error"));
    }
    return status;
}

/* ---- list ---- */

/* On a terminal, a size or duration gets the largest unit that divides it. Nothing is rounded, so
 * that values which differ look different, and can be typed as they are shown. */
static void put_value(struct buf *out, const json_t *setting, struct span value)
{
    static const struct step {
        const char *unit, *suffix; /* `unit` is NULL if no setting counts in it. */
        int per_next;
    } steps[] = { { "us", "us", 1000 },   { "ms", "ms", 1000 },   { "seconds", "s", 60 },
                  { NULL, "m", 60 },      { "hours", "h", 24 },   { "days", "d", 0 },
                  { "bytes", "B", 1024 }, { NULL, "KiB", 1024 },  { NULL, "MiB", 1024 },
                  { NULL, "GiB", 0 },     { "bytes", "B", 1000 }, { NULL, "kB", 1000 },
                  { NULL, "MB", 1000 },   { NULL, "GB", 0 } };
    const char *suffix = NULL;
    int64_t number = 0, least = INT64_MAX;
    bool scales = terminal_stdout_is_tty() && number_read(value, &number) && number > 0;
    for (size_t i = 0; scales && i < sizeof(steps) / sizeof(*steps); i++) {
        const struct step *s = &steps[i];
        int64_t n = number;
        if (!s->unit || !span_is(jsonr_get_text(setting, "unit"), s->unit))
            continue;
        for (; s->per_next && n % s->per_next == 0; s++)
            n /= s->per_next;
        suffix = n < least ? s->suffix : suffix;
        least = n < least ? n : least;
    }
    if (suffix)
        buf_format(out, "%lld%s", (long long)least, suffix);
    else
        buf_span(out, value);
}

static void add_row(struct table *t, const json_t *setting, const json_t *value, size_t n_members)
{
    const json_t *members = json_object_get(value, "members");
    table_add_cell(t, "%s", jsonr_get_string(setting, "name"));
    put_value(table_add_cell_buffer(t), setting, jsonr_get_text(value, "value"));
    if (json_array_size(members) == n_members)
        table_add_cell(t, "all");
    else
        table_add_list_cell(t, members);
    struct buf *note = table_add_cell_buffer(t);
    if (json_object_get(value, "overrides")) {
        buf_text(note, "overrides ");
        put_value(note, setting, jsonr_get_text(value, "overrides"));
        buf_format(note, " of the %s", jsonr_get_string(value, "overrides_source"));
    } else if (jsonr_get_bool(setting, "differs")) {
        buf_text(note, "differs");
    }
    table_end_row(t, value);
}

enum rank { RANK_DIFFERS, RANK_STORED, RANK_OTHER, RANKS };

static enum rank rank_of(const json_t *setting)
{
    return jsonr_get_bool(setting, "differs")   ? RANK_DIFFERS
           : json_object_get(setting, "stored") ? RANK_STORED
                                                : RANK_OTHER;
}

static void print_settings(const json_t *answer)
{
    static const struct column columns[] = {
        { "NAME", .pipe = "%s" },
        { "VALUE", .pipe = "\t%s" },
        { "SOURCE", "\t%s", .field = "source" },
        { "MEMBERS", .pipe = "\t%s" },
        { "NOTE", .pipe = "\t%s", .optional = true },
        { 0 },
    };
    const json_t *members = json_object_get(answer, "members"), *item, *part;
    struct table *t = table_open(columns, NULL);
    size_t i, k;
    for (enum rank rank = 0; rank < RANKS; rank++) {
        json_array_foreach(json_object_get(answer, "settings"), i, item)
        {
            const json_t *values = rank_of(item) == rank ? json_object_get(item, "values") : NULL;
            json_array_foreach(values, k, part) add_row(t, item, part, json_array_size(members));
        }
    }
    table_close(t);
}

static int run_list(const struct options *o, struct arena *arena)
{
    const json_t *member, *ignored;
    json_t *answer;
    size_t i, k;
    int status = request_ask(o, arena, &answer);
    if (status == EXIT_DONE)
        status = report_members(answer, "is missing or outdated");
    json_array_foreach(json_object_get(answer, "members"), i, member)
    {
        json_array_foreach(json_object_get(member, "ignored"), k, ignored)
        {
            status = cli_error(EXIT_REFUSED, "the member %s ignores the stored %s: %s",
                               jsonr_get_string(member, "name"), jsonr_get_string(ignored, "name"),
                               jsonr_get_string(ignored, "reason"));
        }
    }
    json_decref(answer);
    return status;
}

/* ---- set and unset ---- */

static bool unsets(const struct options *o)
{
    return strncmp(o->verb->usage, "unset", 5) == 0;
}

static struct span name_of(const char *argument)
{
    return span_of(argument, strcspn(argument, "="));
}

static int write_changes(const struct options *o, struct cli_request *r)
{
    const char *names = "";
    struct jsonw w;
    jsonw_open(&w, &r->body);
    jsonw_object(&w);
    jsonw_put_string_if_set(&w, "reason", option_text(o, "reason"));
    jsonw_put_object(&w, "settings");
    for (int i = 1; i < o->n_args; i++) {
        struct span name = name_of(o->args[i]);
        const char *equals = strchr(o->args[i], '=');
        if (unsets(o) == (equals != NULL))
            return cli_error(EXIT_USAGE, "%s",
                             equals ? "settings unset takes names without values"
                                    : "settings set takes NAME=VALUE, such as history-keep=50");
        for (int k = 1; k < i; k++)
            if (span_equal(name, name_of(o->args[k])))
                return cli_error(EXIT_USAGE, "%.*s is given twice; give it once", SPAN_ARG(name));
        jsonw_key(&w, name);
        if (equals)
            jsonw_text(&w, span_text(equals + 1));
        else
            jsonw_raw(&w, SPAN("null"));
        names = arena_format(r->arena, "%s%s%.*s", names, i > 1 ? ", " : "", SPAN_ARG(name));
    }
    jsonw_object_end(&w);
    jsonw_object_end(&w);
    if (dry_run_is_active())
        dry_run_set_description("%s %s on all members", unsets(o) ? "unset" : "set", names);
    return EXIT_DONE;
}

static int run_change(const struct options *o, struct arena *arena)
{
    json_t *answer;
    int status = request_ask(o, arena, &answer);
    if (status == EXIT_DONE && !o->json) {
        size_t n = json_array_size(json_object_get(answer, "changed"));
        if (n)
            printf("%s %zu setting%s", unsets(o) ? "unset" : "stored", n, n == 1 ? "" : "s");
        else
            printf("%s", unsets(o) ? "none of these was stored" : "already stored");
        puts(!jsonr_get_bool(answer, "applied") ? ""
             : unsets(o)                        ? "; every member uses its own value"
                                                : "; in use on every member");
    }
    if (status == EXIT_DONE)
        status = report_members(answer, "has not confirmed the change");
    json_decref(answer);
    return status;
}

/* ---- history ---- */

static void history_cells(struct table *t, const json_t *change)
{
    table_add_cell(t, "%s",
                   json_object_get(change, "value")      ? jsonr_get_string(change, "value")
                   : jsonr_get_bool(change, "malformed") ? "(malformed)"
                                                         : "(unset)");
}

static void print_history(const json_t *answer)
{
    static const struct column columns[] = {
        { "REVISION", "%s", .field = "revision", .kind = COLUMN_NUMBER },
        { "TIME", "\t%s", .field = "time", .kind = COLUMN_TIME },
        { "AUTHOR", "\t%s", .field = "author" },
        { "NAME", "\t%s", .field = "name" },
        { "VALUE", .pipe = "\t%s" },
        { "REASON", "\t%s", .field = "reason", .optional = true },
        { 0 },
    };
    table_print(columns, NULL, json_object_get(answer, "changes"), history_cells);
    if (jsonr_get_bool(answer, "truncated"))
        cli_error(EXIT_DONE, "older changes are not shown; name one setting to see more of it");
}

/* ---- check ---- */

/* Runs the server's own checks in a child process. `stored` are the settings of GET /v1/settings,
 * whose stored values then replace those of the file, or NULL. Returns the problem, or NULL. */
static const char *check_file(const char *path, const json_t *stored, struct arena *arena,
                              json_t **out)
{
    const char **argv = ARENA_ARRAY(arena, const char *, json_array_size(stored) + 5);
    const json_t *item;
    char why[JSONR_WHY_MAX];
    size_t i, n = 0;
    struct buf output;
    argv[n++] = "confman";
    argv[n++] = "__check-file";
    argv[n++] = arena_format(arena, "--config-file=%s", path);
    json_array_foreach(stored, i, item)
    {
        const json_t *record = json_object_get(item, "stored");
        if (record && jsonr_get_bool(item, "storable"))
            argv[n++] = arena_format(arena, "--%s=%s", jsonr_get_string(item, "name"),
                                     jsonr_get_string(record, "value"));
    }
    struct process_filter f = { .path = PROCESS_SELF,
                                .argv = argv,
                                .output = &output,
                                .output_max = FILE_CHECK_OUTPUT_MAX,
                                .timeout_ms = FILE_CHECK_TIMEOUT_MS };
    buf_open(&output, &cli_heap);
    enum err e = process_run_and_capture_output(&f);
    const char *text = arena_take_text(arena, &output);
    if (e == ERR_OK && (!out || jsonr_read(span_text(text), out, why) == ERR_OK))
        return NULL;
    const char *logged = setup_describe_logged_problem(text, arena);
    return logged ? logged : arena_format(arena, "%s", f.why);
}

/* Adds to `result` which of the file's values the cluster overrides. */
static const char *compare_with_cluster(const struct options *o, json_t *result,
                                        struct arena *arena)
{
    const json_t *item;
    struct buf path;
    size_t i;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/settings");
    json_t *answer = door_try(o, "GET", &path, SPAN_NONE), *overridden = json_array();
    const json_t *all = json_object_get(answer, "settings");
    buf_close(&path);
    json_array_foreach(all, i, item)
    {
        const char *name = jsonr_get_string(item, "name");
        if (json_object_get(item, "stored") &&
            json_object_get(json_object_get(result, "settings"), name))
            json_array_append_new(
                overridden, json_pack("{s:s,s:s}", "name", name, "stored",
                                      jsonr_get_string(json_object_get(item, "stored"), "value")));
    }
    json_object_set_new(result, "compared", json_boolean(all != NULL));
    json_object_set_new(result, "overridden", overridden);
    const char *problem = all ? check_file(o->args[1], all, arena, NULL) : NULL;
    json_decref(answer);
    return problem;
}

static void print_check(const char *path, const json_t *result)
{
    const json_t *item;
    size_t i;
    json_array_foreach(json_object_get(result, "warnings"), i, item)
    {
        cli_error(EXIT_DONE, "warning: %s", json_string_value(item));
    }
    printf("%s is valid; its ports, data and permissions to write were not checked\n",
           terminal_escape_single_line(path));
    json_array_foreach(json_object_get(result, "overridden"), i, item)
    {
        print_template("{name} is overridden by the stored value {stored}\n", item);
    }
    if (!jsonr_get_bool(result, "compared"))
        puts("it was not compared with the stored settings, which needs the cluster and root");
}

static int run_check(const struct options *o, struct arena *arena)
{
    json_t *result = NULL;
    if (!o->args[1][0])
        return cli_error(EXIT_USAGE, "settings check needs the name of a file");
    const char *problem = check_file(o->args[1], NULL, arena, &result);
    if (problem)
        return cli_error(EXIT_REFUSED, "a server would not start with this file: %s", problem);
    problem = compare_with_cluster(o, result, arena);
    if (problem) {
        cli_error(EXIT_REFUSED, "with this file, a member would ignore stored settings: %s",
                  problem);
    } else if (o->json) {
        door_print(result, false);
        puts("");
    } else {
        print_check(o->args[1], result);
    }
    json_decref(result);
    return problem ? EXIT_REFUSED : EXIT_DONE;
}

/* ---- confman settings ---- */

static const struct cli_option opt_all = { "all", OPTION_FLAG,
                                           .text = "include the settings that have their default" };
static const struct cli_option opt_reason = { "reason", OPTION_TEXT, "TEXT",
                                              .text = "why, for the history" };

static const struct cli_verb settings_verbs[] = {
    { "", VERB_READS, run_list, .method = "GET", .path = "/v1/settings?all",
      .print = print_settings, .patient = true, .options = { &opt_all },
      .text = "the same as list" },
    { "list", VERB_READS, run_list, .method = "GET", .path = "/v1/settings?all",
      .print = print_settings, .patient = true, .options = { &opt_all },
      .text = "show each member's settings, and where they come from" },
    { "get NAME", VERB_READS, run_list, .method = "GET", .path = "/v1/settings?name=$1",
      .print = print_settings, .patient = true, .text = "show one setting of each member" },
    { "set NAME=VALUE...", VERB_WRITES, run_change, .method = "POST", .path = "/v1/settings",
      .prepare = write_changes, .patient = true, .options = { &opt_reason },
      .text = "store settings for all members, which use them at once",
      .would = "store settings for all members" },
    { "unset NAME...", VERB_WRITES, run_change, .method = "POST", .path = "/v1/settings",
      .prepare = write_changes, .patient = true, .options = { &opt_reason },
      .text = "remove stored settings, so that each member uses its own value again",
      .would = "remove stored settings" },
    { "history [NAME]", VERB_READS, .method = "GET", .path = "/v1/settings/history?name=$1",
      .print = print_history, .text = "show who changed stored settings, when and why" },
    { "check FILE", VERB_READS, run_check,
      .text = "check a server's file before a restart. It needs no cluster, but with one, it also "
              "names the values that stored ones override" },
    { 0 },
};

const struct cli_command settings_command = {
    .name = "settings",
    .group = GROUP_OPERATIONS,
    .summary = "show and change the settings of all members",
    .text = "a stored setting overrides each member's option, variable and file, without a "
            "restart. Paths and programs stay in the file. Only root may read or change settings. "
            "Exits with 4 if a member has not answered",
    .example = "confman settings set history-keep=50 backup-keep=14 --reason 'less disk'",
    .verbs = settings_verbs,
};
