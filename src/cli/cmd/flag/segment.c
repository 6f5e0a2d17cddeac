/* `confman segment`: manages the groups of users that flags refer to. */
#include <string.h>
#include "cli/changes.h"
#include "cli/cmd/cmd.h"
#include "cli/message.h"
#include "cli/output.h"
#include "cli/request.h"
#include "cli/table.h"
#include "wire/http/http.h"

int cli_read_segments(const struct options *o, const char *prefix, bool own, int64_t revision,
                      json_t *items, json_t **shared)
{
    json_t *page = NULL;
    int status;
    do {
        struct buf path;
        buf_open(&path, &cli_heap);
        buf_text(&path, "/v1/segments");
        path_query(&path, "environment", option_text(o, "environment"));
        path_query(&path, "prefix", prefix);
        path_query(&path, "own", own ? "true" : NULL);
        path_query(&path, "after", json_string_value(json_object_get(page, "next")));
        path_number(&path, "revision", revision);
        json_decref(page);
        status = door_read(o, "GET", &path, SPAN_NONE, &page);
        buf_close(&path);
        json_array_extend(items, json_object_get(page, "segments"));
        if (shared && !*shared)
            *shared = json_incref(json_object_get(page, "shared"));
    } while (status == EXIT_DONE && json_object_get(page, "next"));
    json_decref(page);
    return status;
}

static int run_list(const struct options *o, struct arena *arena)
{
    static const struct column columns[] = {
        { "NAME", "%s", .field = "name" },
        { "VERSION", "\t%s", .field = "version", .kind = COLUMN_NUMBER },
        { "WHO IS IN IT", "\t%s", .field = "audience" },
        { "UPDATED", NULL, .field = "updated_at", .kind = COLUMN_TIME },
        { "FROM", "\t(from %s)", .field = "from", .optional = true },
        { 0 },
    };
    json_t *items = json_array(), *all = json_pack("{s:o}", "segments", items), *shared = NULL;
    int status = cli_read_segments(o, o->args[1], option_flag(o, "own"), 0, items, &shared);
    (void)arena;
    if (status == EXIT_DONE && o->json) {
        json_object_set(all, "shared", shared);
        door_print(all, false);
        putchar('\n');
    } else if (status == EXIT_DONE) {
        for (void *at = json_object_iter(shared); at; at = json_object_iter_next(shared, at))
            json_array_append_new(items, json_pack("{s:s,s:s}", "name", json_object_iter_key(at),
                                                   "audience", "(shared by all projects)"));
        table_print(columns, NULL, items, NULL);
    }
    json_decref(shared);
    json_decref(all);
    return status;
}

static int run_get(const struct options *o, struct arena *arena)
{
    json_t *segment;
    int status = request_ask(o, arena, &segment);
    if (segment)
        door_print(json_object_get(segment, "definition"), true);
    json_decref(segment);
    return status;
}

/* ---- writing ---- */

/* Writes a field with the values of an option that can be repeated, or an empty one for `none`. */
static void put_list(const struct options *o, struct jsonw *w, const char *field,
                     const char *option, const char *none, char separator)
{
    const struct option_list *given = option_list(o, option);
    if (!given->n && !option_flag(o, none))
        return;
    jsonw_put_array(w, field);
    for (int i = 0; i < given->n; i++) {
        struct span rest = span_text(given->items[i]);
        do
            jsonw_text(w, http_trim(span_cut(&rest, separator)));
        while (rest.len);
    }
    jsonw_array_end(w);
}

static int run_change(const struct options *o, struct arena *arena)
{
    bool deletes = strcmp(o->args[0], "delete") == 0;
    struct buf path, body;
    struct jsonw w;
    buf_open(&path, arena->alloc);
    buf_open(&body, arena->alloc);
    buf_text(&path, "/v1/txn");
    path_query(&path, "environment", option_text(o, "environment"));
    path_query(&path, "force", option_flag_if_declared(o, "force") ? "true" : NULL);
    path_query(&path, "dry_run", option_flag(o, "dry-run") ? "true" : NULL);
    jsonw_open(&w, &body);
    jsonw_object(&w);
    jsonw_put_string_if_set(&w, "change_log", option_text(o, "change-log"));
    jsonw_put_array(&w, "changes");
    jsonw_object(&w);
    jsonw_put_string(&w, "op", deletes ? "delete" : "update");
    jsonw_put_string(&w, "kind", "segment");
    jsonw_put_string(&w, "key", o->args[1]);
    if (!deletes) {
        put_list(o, &w, "users", "users", "no-users", ',');
        put_list(o, &w, "rules", "rule", "no-rules", 0);
        if (option_given(o, "description"))
            jsonw_put_string(&w, "description", option_text_or(o, "description", ""));
    }
    jsonw_object_end(&w);
    jsonw_array_end(&w);
    jsonw_object_end(&w);
    int status = cli_run_bulk_write(o, &path, buf_all(&body));
    buf_close(&path);
    buf_close(&body);
    return status;
}

static const struct cli_option
    opt_users = { "users", OPTION_LIST, "ID,...",
                  .text = "these users are in it; replaces the list" },
    opt_rule = { "rule", OPTION_LIST, "RULE",
                 .text = "users who match are in it as well, such as 'plan = pro'; repeat it for "
                         "alternatives; replaces all rules" },
    opt_no_users = { "no-users", OPTION_FLAG, .text = "remove its users", .excludes = "users" },
    opt_no_rules = { "no-rules", OPTION_FLAG, .text = "remove its rules", .excludes = "rule" },
    opt_description = { "description", OPTION_TEXT, "TEXT", .text = "say what it is for" },
    opt_delete_force = { "force", OPTION_FLAG, .text = "remove it even if flags then fail" },
    opt_at = { "revision", OPTION_NUMBER, "N",
               .text = "list the versions at or before this revision" };

#define WRITE_OPTIONS &opt_environment, &opt_change_log, &opt_dry_run, &opt_now, &opt_draft

static const struct cli_verb segment_verbs[] = {
    { "list [PREFIX]", VERB_READS, run_list, .names = { NAMES_FLAG, .arg = 1, .or_all = true },
      .text = "list segments, and who is in each", .options = { &opt_environment, &opt_own } },
    { "get NAME", VERB_READS, run_get, .names = { NAMES_FLAG, .arg = 1 }, .method = "GET",
      .path = "/v1/segments/$1?environment&own", .text = "print a definition",
      .options = { &opt_environment, &opt_own } },
    { "set NAME", VERB_WRITES, run_change, .names = { NAMES_FLAG, .arg = 1 },
      .text =
          "create a segment, or change who is in it. Each option replaces only the part that it "
          "names",
      .options = { &opt_users, &opt_rule, &opt_no_users, &opt_no_rules, &opt_description,
                   WRITE_OPTIONS } },
    { "delete NAME", VERB_WRITES, run_change, .names = { NAMES_FLAG, .arg = 1 },
      .text = "delete a segment that no flag uses",
      .options = { WRITE_OPTIONS, &opt_delete_force } },
    { "history NAME", VERB_READS, cli_run_flag_history_command, .names = { NAMES_FLAG, .arg = 1 },
      .text = "list the versions, newest first", .options = { &opt_environment, &opt_at } },
    { "rollback REVISION|TIME|vVERSION [NAME...]", VERB_WRITES, cli_run_flag_rollback_command,
      .names = { NAMES_FLAG, .arg = 2 },
      .text =
          "restore earlier definitions; v3 means version 3, 1h one hour ago, and NAME alone the "
          "previous version",
      .options = { WRITE_OPTIONS, &opt_confirm, &opt_delete_force } },
    { 0 },
};

const struct cli_command segment_command = {
    .name = "segment",
    .group = GROUP_FEATURES,
    .summary = "name groups of users for flags",
    .text =
        "manage the segments of an environment. A segment is a group of users, which a flag uses "
        "with --rule 'segment NAME'. It is inherited, reviewed and promoted like a flag",
    .example = "confman segment set testers --users ann,bob --rule 'plan = beta' -e dev",
    .verbs = segment_verbs,
};
