/* `confman deliveries`: who runs which revision, over the REST door. */
#include <string.h>
#include "base/text.h"
#include "cli/client.h"
#include "cli/cmd/cmd.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/table.h"

static const char *text_of(const json_t *object, const char *name)
{
    const char *text = json_string_value(json_object_get(object, name));
    return text ? text : "-";
}

static const struct column columns[] = {
    { "CLIENT", .pipe = "%-20s" },
    { "INSTANCE", .pipe = " %-20s" },
    { "USER", .optional = true },
    { "STATE", " %-8s", .field = "state", .otherwise = "-" },
    { "REVISION", " %-9s", .field = "revision", .otherwise = "-" },
    { "WANTED", " %-9s", .field = "wanted_revision", .kind = COLUMN_NUMBER },
    { "SINCE", " %-25s", .field = "revision_since", .kind = COLUMN_TIME, .otherwise = "-" },
    { "SUBSCRIPTION", .pipe = " %s" },
    { "ERROR", "  (%s)", .optional = true },
    { "RUNS", "  %s", .optional = true },
    { 0 },
};

static void add_value(struct buf *b, const json_t *served)
{
    enum { SHOWN_MAX = 40 };
    const json_t *value = json_object_get(served, "value");
    size_t start = b->len;
    if (value)
        jsonr_write_lossless(value, b);
    else
        buf_text(b, !served                            ? "?"
                    : jsonr_get_bool(served, "absent") ? "(none)"
                                                       : jsonr_get_string(served, "preview"));
    if (b->len - start > SHOWN_MAX || json_object_get(served, "preview")) {
        b->len = start + utf8_truncate(span_from(buf_all(b), start), SHOWN_MAX).len;
        buf_text(b, "...");
    }
    if (json_object_get(served, "rollout"))
        buf_format(b, " of %srollout %lld",
                   jsonr_get_bool(served, "rolled_back") ? "rolled-back " : "",
                   jsonr_get_integer(served, "rollout"));
}

/* As in "shop/workers=16 of rolled-back rollout 22, not 12". */
static void add_values(struct buf *b, const json_t *s)
{
    const json_t *v;
    size_t i;
    json_array_foreach(json_object_get(s, "values"), i, v)
    {
        buf_format(b, "%s%s=", i ? "; " : "", text_of(v, "key"));
        add_value(b, json_object_get(v, "runs"));
        if (json_object_get(v, "wanted")) {
            buf_text(b, ", not ");
            add_value(b, json_object_get(v, "wanted"));
        }
    }
    if (jsonr_get_integer(s, "more_values"))
        buf_format(b, "; and %lld more", jsonr_get_integer(s, "more_values"));
}

static void add_subscription(struct table *t, const json_t *client, const json_t *s)
{
    static const char *const kinds[] = { "key", "prefix", "flags" };
    table_add_cell(t, "%s", text_of(client, "client"));
    table_add_cell(t, "%s", text_of(client, "instance"));
    table_add_cell(t, "%s", jsonr_get_string(client, "user"));
    struct buf *what = table_add_cell_buffer(t);
    for (size_t i = 0; i < sizeof(kinds) / sizeof(kinds[0]); i++)
        if (json_object_get(s, kinds[i]))
            buf_format(what, "%s:%s=%s", text_of(s, "environment"), kinds[i], text_of(s, kinds[i]));
    if (json_object_get(s, "error"))
        table_add_cell(t, "failed at %lld: %s", jsonr_get_integer(s, "failed_revision"),
                       text_of(s, "error"));
    else if (json_object_get(s, "restart"))
        /* A client reports either a list of keys or a sentence about the restart. */
        table_add_cell(t, "%s%s%s",
                       jsonr_get_bool(s, "old_secret") ? "runs an old version of a secret; " : "",
                       strstr(text_of(s, "restart"), " restart") ? "" : "needs a restart for ",
                       text_of(s, "restart"));
    else if (jsonr_get_bool(s, "old_secret"))
        table_add_cell(t, "runs an old version of a secret");
    else
        table_add_cell(t, "%s", "");
    add_values(table_add_cell_buffer(t), s);
    table_end_row(t, s);
}

/* A page; *next is where the one behind it begins, or NULL. */
static int print_page(struct table *t, struct span answer, struct arena *arena, const char **next)
{
    char why[JSONR_WHY_MAX];
    json_t *json, *client, *s, *member;
    size_t i, k;
    if (jsonr_parse_file_contents(answer, false, &json, why) != ERR_OK)
        return cli_report_malformed_response();
    json_array_foreach(json_object_get(json, "clients"), i, client)
    {
        json_array_foreach(json_object_get(client, "subscriptions"), k, s)
        {
            add_subscription(t, client, s);
        }
    }
    if (jsonr_get_bool(json, "filtered"))
        note_filtered_list();
    const char *token = json_string_value(json_object_get(json, "next_page_token"));
    *next = token ? arena_text(arena, span_text(token)) : NULL;
    json_array_foreach(json_object_get(json, "members"), i, member)
    {
        if (!*next && !jsonr_get_bool(member, "answered"))
            fprintf(stderr, "confman: %s did not answer: its clients are not listed\n",
                    text_of(member, text_of(member, "name")[0] ? "name" : "id"));
    }
    json_decref(json);
    return EXIT_DONE;
}

static int ask(const struct options *o, const char *query, struct arena *arena)
{
    struct client *c = client_borrow(o);
    int status = c ? EXIT_DONE : EXIT_UNREACHABLE;
    const char *next = "";
    struct table *t = NULL;
    while (status == EXIT_DONE && next) {
        struct span answer;
        struct buf path;
        buf_open(&path, &cli_heap);
        buf_text(&path, query);
        path_query(&path, "page_token", *next ? next : NULL);
        next = NULL;
        status = client_http(c, "GET", arena_text(arena, buf_all(&path)), SPAN_NONE, &answer);
        if (status == EXIT_DONE && !o->json && !t)
            t = table_open(columns, TABLE_HEADINGS);
        if (status == EXIT_DONE && o->json)
            printf("%.*s\n", SPAN_ARG(answer));
        else if (status == EXIT_DONE)
            status = print_page(t, answer, arena, &next);
        if (option_number(o, "limit"))
            next = NULL;
        buf_close(&path);
    }
    table_close(t);
    if (c)
        client_release(c);
    return status;
}

static int run_deliveries(const struct options *o, struct arena *arena)
{
    struct buf path;
    buf_open(&path, &cli_heap);
    buf_format(&path, "/v1/deliveries?limit=%lld", (long long)option_number_or(o, "limit", 1000));
    const char *kind = option_flag(o, "flags")    ? "flags"
                       : option_flag(o, "prefix") ? "prefix"
                                                  : "key";
    path_query(&path, kind, o->n_args ? o->args[0] : option_flag(o, "flags") ? "" : NULL);
    path_query(&path, "environment", option_text(o, "environment"));
    path_query(&path, "client", option_text(o, "client"));
    path_query(&path, "state", option_text(o, "state"));
    int status = ask(o, arena_take_text(arena, &path), arena);
    return status;
}

/* ---- confman deliveries ---- */

static const struct cli_option opt_flags = { "flags", OPTION_FLAG,
                                             .text = "show the flags whose names begin with KEY" };
static const struct cli_option opt_deliveries_environment = {
    "environment", OPTION_TEXT, "NAME", .text = "only clients of this environment"
};
static const struct cli_option opt_client = { "client", OPTION_TEXT, "NAME",
                                              .text = "only this client" };
static const struct cli_option opt_state = {
    "state", OPTION_TEXT, "running|behind|needs_restart|failed|silent|gone",
    .text = "only clients in this state; behind includes needs_restart"
};

static const struct cli_verb deliveries_verbs[] = {
    { "[KEY]", VERB_READS, run_deliveries,
      .names = { NAMES_CONFIG, .arg = 0, .or_all = true, .spans_environments = true },
      .options = { &opt_prefix, &opt_flags, &opt_deliveries_environment, &opt_client, &opt_state,
                   &opt_limit } },
    { 0 },
};

const struct cli_command deliveries_command = {
    .name = "deliveries",
    .group = GROUP_CONFIGS,
    .summary = "see which clients run which values",
    .text =
        "show which revision each subscribed client (/v1/subscribe) runs, and which changes "
        "the client rejected or cannot apply without a restart. With KEY, show the value that it "
        "runs; otherwise the values that are out of date or come from a rollout. The list "
        "includes the clients of all members",
    .example = "confman deliveries --prefix billing/ --environment prod --state failed",
    .verbs = deliveries_verbs,
};
