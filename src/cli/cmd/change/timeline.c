/* `confman timeline` lists all changes around a point in time, and `confman undo` reverts one. */
#include <stdio.h>
#include <string.h>
#include <time.h>
#include "cli/changes.h"
#include "cli/cmd/cmd.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/table.h"
#include "cli/cmd/moment.h"

static const struct column columns[] = {
    { "TIME", .pipe = "%-19s" },
    { "CHANGE", "  %s", .last = true },
    { "BY", "  by %s", .field = "by", .optional = true },
    { NULL, "  (%s)", .field = "change_log", .optional = true },
    { 0 },
};

/* Appends a UTC timestamp as local time. Text that cannot be parsed is appended unchanged. */
static void append_time(const char *utc, struct buf *out)
{
    struct tm t = { .tm_isdst = 0 };
    char text[40];
    time_t at;
    struct tm here;
    if (sscanf(utc, "%4d-%2d-%2dT%2d:%2d:%2d", &t.tm_year, &t.tm_mon, &t.tm_mday, &t.tm_hour,
               &t.tm_min, &t.tm_sec) != 6) {
        buf_text(out, utc);
        return;
    }
    t.tm_year -= 1900;
    t.tm_mon--;
    at = timegm(&t);
    strftime(text, sizeof(text), "%Y-%m-%d %H:%M:%S", localtime_r(&at, &here));
    buf_text(out, text);
}

/* Scripts depend on this layout, which is the same for every kind of event. */
static void append_fields(const json_t *c, struct buf *out)
{
    const char *scope = cli_environment_of(c), *about = jsonr_get_string(c, "about");
    scope = scope[0] ? scope : jsonr_get_string(c, "namespace");
    buf_format(out, "%s ", jsonr_get_string(c, "kind"));
    if (scope[0])
        buf_format(out, "%s/", scope);
    if (jsonr_get_string(c, "name")[0])
        buf_format(out, "%s ", jsonr_get_string(c, "name"));
    buf_text(out, jsonr_get_string(c, "action"));
    if (about[0])
        buf_format(out, ": %s", about);
    if (json_object_get(c, "switched"))
        buf_format(out, ", switched %s", jsonr_get_string(c, "switched"));
}

static void append_change(const json_t *c, struct buf *out)
{
    if (terminal_stdout_is_tty() && json_object_get(c, "sentence"))
        buf_text(out, jsonr_get_string(c, "sentence"));
    else
        append_fields(c, out);
    /* A change that says more than its version, as of a secret's settings, has added none. */
    if (json_object_get(c, "version"))
        buf_format(out, ", %sversion %lld", json_object_get(c, "about") ? "newest " : "",
                   jsonr_get_integer(c, "version"));
}

/* Appends a shell argument, in single quotes if a shell would otherwise interpret it. */
static void append_shell_word(const char *text, struct buf *out)
{
    static const char plain[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
                                "-_./:@%+=,";
    if (text[0] && text[0] != '-' && strspn(text, plain) == strlen(text)) {
        buf_text(out, text);
        return;
    }
    buf_u8(out, '\'');
    for (const char *s = text; *s; s++)
        if (*s == '\'')
            buf_text(out, "'\\''");
        else
            buf_u8(out, (uint8_t)*s);
    buf_u8(out, '\'');
}

/* False if the text has control characters, which cannot be copied from a terminal, or if it could
 * be read as an option. */
static bool can_be_typed(const char *text)
{
    for (const char *s = text; *s; s++)
        if ((unsigned char)*s < ' ' || *s == 127)
            return false;
    return text[0] != '-';
}

/* Begins a further row of an event, and returns the buffer of its text. The other cells are blank
 * and not empty, because a terminal shows a dash for an empty cell. */
static struct buf *begin_detail(struct table *t)
{
    table_add_cell(t, " ");
    return table_add_cell_buffer(t);
}

static void end_detail(struct table *t)
{
    json_t *blank = terminal_stdout_is_tty() ? json_pack("{s:s}", "by", " ") : NULL;
    table_end_row(t, blank);
    json_decref(blank);
}

static void add_undo(struct table *t, const json_t *undo)
{
    static const char *const filters[] = { "prefix", "project", "environment", "kind" };
    const char *time = jsonr_get_string(undo, "undo");
    if (!json_object_get(undo, "undo") || json_object_get(undo, "key") ||
        !can_be_typed(jsonr_get_string(undo, "prefix")))
        return;
    struct buf *out = begin_detail(t);
    if (time[0])
        buf_format(out, "undo: confman undo %s", time);
    else
        buf_format(out, "undo: confman undo %lld", jsonr_get_integer(undo, "undo"));
    for (size_t i = 0; i < sizeof(filters) / sizeof(*filters); i++) {
        if (!json_object_get(undo, filters[i]))
            continue;
        if (i)
            buf_format(out, " --%s", filters[i]);
        buf_u8(out, ' ');
        append_shell_word(jsonr_get_string(undo, filters[i]), out);
    }
    end_detail(t);
}

/* Appends "500 changes, such as: Flag a was created in prod, version 1". */
static void append_summary(const json_t *e, struct buf *out)
{
    const json_t *changes = json_object_get(e, "changes");
    buf_format(out, "%lld changes, such as: ",
               (long long)json_array_size(changes) + jsonr_get_integer(e, "more"));
    append_change(json_array_get(changes, 0), out);
}

/* These stand below the changes, where long texts push nothing off the screen. */
static void add_review_and_reason(struct table *t, const json_t *e)
{
    const json_t *name;
    size_t i;
    if (json_object_get(e, "emergency")) {
        buf_format(begin_detail(t), "EMERGENCY by %s, %s: draft %lld",
                   jsonr_get_string(e, "author"), jsonr_get_string(e, "emergency"),
                   jsonr_get_integer(e, "draft"));
        end_detail(t);
    } else if (json_object_get(e, "draft")) {
        struct buf *out = begin_detail(t);
        buf_format(out, "draft %lld, proposed by %s", jsonr_get_integer(e, "draft"),
                   jsonr_get_string(e, "author"));
        json_array_foreach(json_object_get(e, "approvers"), i, name)
        {
            buf_format(out, "%s%s", i ? " and " : ", approved by ", json_string_value(name));
        }
        if (json_object_get(e, "by"))
            buf_format(out, ", published by %s", jsonr_get_string(e, "by"));
        end_detail(t);
    }
    if (json_object_get(e, "change_log") && terminal_stdout_is_tty()) { /* A pipe has a column. */
        buf_format(begin_detail(t), "reason: %s", jsonr_get_string(e, "change_log"));
        end_detail(t);
    }
}

static void add_event(struct table *t, const json_t *e)
{
    const json_t *changes = json_object_get(e, "changes");
    bool terminal = terminal_stdout_is_tty(), large = json_object_get(e, "more");
    append_time(jsonr_get_string(e, "time"), table_add_cell_buffer(t));
    if (terminal && large)
        append_summary(e, table_add_cell_buffer(t));
    else
        append_change(json_array_get(changes, 0), table_add_cell_buffer(t));
    table_end_row(t, e);
    for (size_t i = 1; !(terminal && large) && i < json_array_size(changes); i++) {
        append_change(json_array_get(changes, i), begin_detail(t));
        end_detail(t);
    }
    if (large && !terminal) {
        buf_format(begin_detail(t), "and %lld more", jsonr_get_integer(e, "more"));
        end_detail(t);
    }
    if (json_object_get(e, "written_at")) {
        struct buf *out = begin_detail(t);
        buf_text(out, "arrived late from another region; written at ");
        append_time(jsonr_get_string(e, "written_at"), out);
        end_detail(t);
    }
    add_review_and_reason(t, e);
    add_undo(t, json_object_get(e, "undo"));
}

/* Completes the query in `path`, which it closes, and prints the events. */
static int print_events(const struct options *o, struct buf *path, struct arena *arena)
{
    json_t *a, *e;
    size_t i;
    path_query(path, "by", option_text(o, "by"));
    path_query(path, "since", cli_time_argument_to_unix_ms(option_text(o, "since"), arena));
    path_query(path, "until", cli_time_argument_to_unix_ms(option_text(o, "until"), arena));
    path_number(path, "limit", option_number(o, "limit"));
    int status = door_read(o, "GET", path, SPAN_NONE, &a);
    buf_close(path);
    if (status != EXIT_DONE || !a)
        return status;
    if (o->json) {
        door_print(a, false);
        putchar('\n');
    } else {
        struct table *t = table_open(columns, NULL);
        json_array_foreach(json_object_get(a, "items"), i, e) add_event(t, e);
        table_close(t);
        if (!i)
            puts("nothing was changed then, in the history that is kept and that you may read");
        if (json_object_get(a, "next_before"))
            puts("there is more: raise --limit, or narrow the time range");
    }
    json_decref(a);
    return status;
}

static int run_timeline(const struct options *o, struct arena *arena)
{
    struct buf path;
    if (option_given(o, "minutes") && !option_given(o, "around"))
        return cli_error(EXIT_USAGE, "timeline: --minutes has no effect without --around");
    if (option_flag(o, "prefix") && !o->n_args)
        return cli_error(EXIT_USAGE, "timeline: --prefix has no effect without PREFIX");
    buf_open(&path, arena->alloc);
    buf_text(&path, "/v1/timeline");
    path_query(&path, "prefix", o->n_args ? o->args[0] : NULL);
    path_query(&path, "environment", option_text(o, "environment"));
    path_query(&path, "project", o->project);
    path_query(&path, "kind", option_text(o, "kind"));
    path_query(&path, "around", cli_time_argument_to_unix_ms(option_text(o, "around"), arena));
    path_number(&path, "minutes", option_number(o, "minutes"));
    return print_events(o, &path, arena);
}

int cli_run_history(const struct options *o, struct arena *arena)
{
    const char *name = o->n_args > 1 ? o->args[1] : NULL;
    bool of_project = o->of == &project_command;
    struct buf path;
    if (name && !name[0])
        return cli_error(EXIT_USAGE, "%s history: the name is empty; leave it out to list all",
                         o->of->name);
    buf_open(&path, arena->alloc);
    buf_text(&path, "/v1/timeline");
    path_query(&path, "project", of_project ? name : o->project);
    if (!of_project) {
        path_query(&path, "kind",
                   o->of == &service_account_command ? "service account" : o->of->name);
        path_query(&path, "name", name);
    }
    return print_events(o, &path, arena);
}

/* ---- confman timeline ---- */

static const struct cli_option opt_around = {
    "around", OPTION_TEXT, "TIME",
    .text = "only changes within 30 minutes of this time, such as 03:12, 2h (ago), or "
            "2026-11-21T09:00:00Z"
};
static const struct cli_option opt_minutes = {
    "minutes", OPTION_MINUTES, "DURATION",
    .text = "the period to include before and after --around; a number without a unit means "
            "minutes (default: 30)"
};
static const struct cli_option opt_timeline_prefix = { "prefix", OPTION_FLAG,
                                                       .text = "has no effect, because PREFIX is "
                                                               "always a prefix" };
static const struct cli_option opt_timeline_environment = {
    "environment", OPTION_TEXT, "NAME", .text = "only changes in this environment"
};
static const struct cli_option opt_timeline_kind = {
    "kind", OPTION_TEXT, "KIND,...",
    .text = "only these kinds of change, such as config, flag, draft, secret, role or region"
};

static const struct cli_verb timeline_verbs[] = {
    { "[PREFIX]", VERB_READS, run_timeline, .names = { NAMES_ANY, .arg = 0 },
      .options = { &opt_around, &opt_minutes, &opt_timeline_prefix, &opt_timeline_environment,
                   &opt_timeline_kind, &opt_by, &opt_since, &opt_until, &opt_limit } },
    { 0 },
};

const struct cli_command timeline_command = {
    .name = "timeline",
    .group = GROUP_OPERATIONS,
    .summary = "show the changes around a point in time, and undo them",
    .text = "list all changes, newest first, with the author, the reason, and the command that "
            "undoes each change. The list includes configs, flags, secrets, drafts, "
            "rollouts and, without PREFIX, what happened to users and to the cluster. "
            "For retention, see docs/configs/history.md",
    .example = "confman timeline --around 03:12 --prefix payments/",
    .verbs = timeline_verbs,
};

/* ---- confman undo ---- */

/* Posts the body, which it consumes, with the verb's reason and consents. */
static int post_undo(const struct options *o, json_t *body, struct arena *arena)
{
    struct buf path, text;
    buf_open(&path, arena->alloc);
    buf_open(&text, arena->alloc);
    buf_text(&path, "/v1/rollback");
    path_query(&path, "dry_run", option_flag(o, "dry-run") ? "true" : NULL);
    path_query(&path, "confirm", option_flag(o, "confirm") ? "true" : NULL);
    path_query(&path, "force", option_flag(o, "force") ? "true" : NULL);
    const char *reason = option_text(o, "change-log");
    bool is_text =
        body && (!reason || !json_object_set_new(body, "change_log", json_string(reason)));
    if (is_text)
        jsonr_write_lossless(body, &text);
    int status = is_text ? cli_run_bulk_write(o, &path, buf_all(&text))
                         : cli_error(EXIT_USAGE, "undo: an argument is not UTF-8 text");
    json_decref(body);
    buf_close(&path);
    buf_close(&text);
    return status;
}

static int run_undo(const struct options *o, struct arena *arena)
{
    const char *const names[] = { "prefix", "project", "environment", "kind" };
    const char *const values[] = { o->n_args > 1 ? o->args[1] : NULL, o->project,
                                   option_text(o, "environment"), option_text(o, "kind") };
    int64_t revision;
    json_t *body = options_number(o->args[0], &revision)
                       ? json_pack("{sI}", "undo", (json_int_t)revision)
                       : json_pack("{ss}", "undo", o->args[0]);
    for (size_t i = 0; body && i < sizeof(names) / sizeof(*names); i++) {
        if (!values[i] || !json_object_set_new(body, names[i], json_string(values[i])))
            continue;
        json_decref(body);
        body = NULL;
    }
    return post_undo(o, body, arena);
}

static const struct cli_verb undo_verbs[] = {
    { "REVISION|TIME [PREFIX]", VERB_WRITES, run_undo, .names = { NAMES_ANY, .arg = 1 },
      .options = { &opt_timeline_environment, &opt_timeline_kind, &opt_change_log, &opt_dry_run,
                   &opt_confirm, &opt_force, &opt_now, &opt_draft, &opt_rollout, &opt_wait,
                   &opt_watch, &opt_parts, &opt_emergency } },
    { 0 },
};

const struct cli_command undo_command = {
    .name = "undo",
    .group = GROUP_CONFIGS,
    .summary = "undo one change of the timeline",
    .text = "restore the configs, flags, segments, schemas and environments that one revision "
            "changed, as a new change. It fails if one of them has changed again, unless you give "
            "--force. confman timeline prints this command for each change",
    .example = "confman undo 120 --dry-run",
    .verbs = undo_verbs,
};
