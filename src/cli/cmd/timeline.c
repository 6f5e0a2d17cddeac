/* `confman timeline`: lists all changes around a point in time, newest first. */
#include <stdio.h>
#include <string.h>
#include <time.h>
#include "cli/cmd/cmd.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"

enum { DAY_S = 24 * 3600 };

/* Converts "03:12" or "03:12:30" to the most recent such local time, in Unix milliseconds. Any
 * other text is returned unchanged. */
static const char *resolve_time_of_day(const char *said, char *out, size_t size)
{
    int hour, minute, second = 0, end = 0, longer = 0;
    time_t now = time(NULL), at;
    struct tm day;
    if (!said || sscanf(said, "%2d:%2d%n:%2d%n", &hour, &minute, &end, &second, &longer) < 2 ||
        said[longer ? longer : end])
        return said;
    if (hour < 0 || hour > 23 || minute < 0 || minute > 59 || second < 0 || second > 60 ||
        !localtime_r(&now, &day))
        return said;
    day.tm_hour = hour;
    day.tm_min = minute;
    day.tm_sec = second;
    day.tm_isdst = -1;
    at = mktime(&day);
    if (at > now) {
        day.tm_mday--;
        day.tm_isdst = -1;
        at = mktime(&day);
    }
    snprintf(out, size, "%lld000", (long long)at);
    return out;
}

/* Prints a UTC timestamp as local time. Text that cannot be parsed is printed unchanged. */
static void print_time(const char *utc)
{
    struct tm t = { .tm_isdst = 0 };
    char text[40];
    time_t at;
    struct tm here;
    if (sscanf(utc, "%4d-%2d-%2dT%2d:%2d:%2d", &t.tm_year, &t.tm_mon, &t.tm_mday, &t.tm_hour,
               &t.tm_min, &t.tm_sec) != 6) {
        printf("%-19s", terminal_escape(utc));
        return;
    }
    t.tm_year -= 1900;
    t.tm_mon--;
    at = timegm(&t);
    strftime(text, sizeof(text), "%Y-%m-%d %H:%M:%S", localtime_r(&at, &here));
    fputs(text, stdout);
}

static void print_change(const json_t *c)
{
    const char *scope = jsonr_get_string(c, "environment"), *about = jsonr_get_string(c, "about");
    json_t *version = json_object_get(c, "version");
    scope = scope[0] ? scope : jsonr_get_string(c, "namespace");
    printf("%s ", jsonr_get_string(c, "kind"));
    if (scope[0])
        printf("%s/", terminal_escape(scope));
    if (jsonr_get_string(c, "name")[0])
        printf("%s ", terminal_escape(jsonr_get_string(c, "name")));
    fputs(jsonr_get_string(c, "action"), stdout);
    if (about[0])
        printf(": %s", terminal_escape(about));
    if (version)
        printf(", version %lld", (long long)json_integer_value(version));
}

/* Prints a shell argument, in single quotes if a shell would otherwise interpret it. */
static void print_shell_word(const char *text)
{
    static const char plain[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
                                "-_./:@%+=,";
    if (text[0] && text[0] != '-' && strspn(text, plain) == strlen(text)) {
        fputs(text, stdout);
        return;
    }
    putchar('\'');
    for (const char *s = text; *s; s++)
        if (*s == '\'')
            fputs("'\\''", stdout);
        else
            putchar(*s);
    putchar('\'');
}

/* False if a key contains control characters, which cannot be copied from a terminal. */
static bool can_be_typed(const json_t *keys)
{
    size_t i;
    json_t *key;
    json_array_foreach(keys, i,
                       key) for (const char *s = json_string_value(key); s && *s;
                                 s++) if ((unsigned char)*s < ' ' || *s == 127) return false;
    return true;
}

static void print_undo(const json_t *undo)
{
    const json_t *keys = json_object_get(undo, "keys");
    size_t i;
    json_t *key;
    if (!undo || strcmp(jsonr_get_string(undo, "kind"), "config") != 0 || !can_be_typed(keys))
        return;
    printf("%21sundo: confman rollback %lld", "", jsonr_get_integer(undo, "revision"));
    json_array_foreach(keys, i, key)
    {
        putchar(' ');
        print_shell_word(json_string_value(key));
    }
    if (strcmp(jsonr_get_string(undo, "environment"), "default") != 0) {
        printf(" --environment ");
        print_shell_word(jsonr_get_string(undo, "environment"));
    }
    putchar('\n');
}

static void print_event(const json_t *e)
{
    const char *by = jsonr_get_string(e, "by"), *why = jsonr_get_string(e, "change_log");
    json_t *c;
    size_t i;
    json_array_foreach(json_object_get(e, "changes"), i, c)
    {
        if (i == 0)
            print_time(jsonr_get_string(e, "time"));
        printf(i ? "%21s" : "%2s", "");
        print_change(c);
        if (i == 0 && by[0])
            printf("  by %s", terminal_escape(by));
        if (i == 0 && why[0])
            printf("  (%s)", terminal_escape(why));
        putchar('\n');
    }
    if (json_object_get(e, "more"))
        printf("%21sand %lld more\n", "", jsonr_get_integer(e, "more"));
    print_undo(json_object_get(e, "undo"));
}

static int run_timeline(const struct options *o, struct arena *arena)
{
    char around[32], since[32], until[32];
    struct buf path;
    json_t *a, *e;
    size_t i;
    buf_open(&path, arena->alloc);
    buf_text(&path, "/v1/timeline");
    path_query(&path, "prefix", o->n_args ? o->args[0] : NULL);
    path_query(&path, "environment", option_text(o, "environment"));
    path_query(&path, "by", option_text(o, "by"));
    path_query(&path, "around",
               resolve_time_of_day(option_text(o, "around"), around, sizeof(around)));
    path_number(&path, "minutes", option_number(o, "minutes"));
    path_query(&path, "since", resolve_time_of_day(option_text(o, "since"), since, sizeof(since)));
    path_query(&path, "until", resolve_time_of_day(option_text(o, "until"), until, sizeof(until)));
    path_number(&path, "limit", option_number(o, "limit"));
    int status = door_read(o, "GET", &path, SPAN_NONE, &a);
    buf_close(&path);
    if (status != EXIT_DONE || !a)
        return status;
    if (o->json) {
        door_print(a, false);
        putchar('\n');
    } else {
        json_array_foreach(json_object_get(a, "items"), i, e) print_event(e);
        if (!i)
            puts("nothing was changed then, as far as it is kept and may be seen");
        if (json_object_get(a, "next_before"))
            puts("there is more: say --limit, or a narrower time");
    }
    json_decref(a);
    return status;
}

/* ---- confman timeline ---- */

static const struct cli_option opt_around = {
    "around", OPTION_TEXT, "TIME",
    .text = "half an hour before and after it: 03:12, or 2026-11-21T09:00:00Z"
};
static const struct cli_option opt_minutes = {
    "minutes", OPTION_MINUTES, "DURATION",
    .text = "how long before and after --around; a bare number counts minutes (30)"
};
static const struct cli_option opt_timeline_prefix = { "prefix", OPTION_FLAG,
                                                       .text =
                                                           "optional: PREFIX is always a prefix" };
static const struct cli_option opt_timeline_environment = {
    "environment", OPTION_TEXT, "NAME", .text = "only changes in this environment"
};

static const struct cli_verb timeline_verbs[] = {
    { "[PREFIX]", VERB_READS, run_timeline,
      .options = { &opt_around, &opt_minutes, &opt_timeline_prefix, &opt_timeline_environment,
                   &opt_by, &opt_since, &opt_until, &opt_limit } },
    { 0 },
};

const struct cli_command timeline_command = {
    .name = "timeline",
    .group = GROUP_OPERATIONS,
    .summary = "see what was changed around a moment, and undo it",
    .text = "everything that was changed, newest first: configs, flags, versions of secrets, "
            "schemas, guards, and without a PREFIX of their names also users, roles, members, "
            "alarms and quotas; who did it, why, and the command that undoes it. How long that is "
            "kept: docs/configs/history.md",
    .example = "confman timeline --around 03:12 --prefix payments/",
    .verbs = timeline_verbs,
};
