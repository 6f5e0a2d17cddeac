/* `confman segment`: manages the groups of users that flags refer to. */
#include <string.h>
#include "cli/changes.h"
#include "cli/cmd/flag/flag_int.h"
#include "cli/message.h"
#include "cli/output.h"
#include "cli/request.h"
#include "cli/table.h"
#include "wire/http/http.h"

static int run_list(const struct options *o, struct arena *arena)
{
    static const struct column columns[] = {
        { "NAME", "%s", .field = "name" },
        { "VERSION", "\t%s", .field = "version", .kind = COLUMN_NUMBER },
        { "WHO IS IN IT", "\t%s", .field = "audience" },
        { "UPDATED", NULL, .field = "updated_at", .kind = COLUMN_TIME },
        { "FROM", "\t(from %s)", .field = "from", .kind = COLUMN_ENVIRONMENT, .optional = true },
        { 0 },
    };
    json_t *items = json_array(), *all = json_pack("{s:o}", "segments", items), *first = NULL;
    struct buf path;
    buf_open(&path, arena->alloc);
    buf_text(&path, "/v1/segments");
    path_query(&path, "environment", option_text(o, "environment"));
    path_query(&path, "prefix", o->args[1]);
    path_query(&path, "own", option_flag(o, "own") ? "true" : NULL);
    int status = flag_read_pages(o, &path, "segments", NULL, items, &first);
    json_t *shared = json_object_get(first, "shared");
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
    json_decref(first);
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

/* Sets a field to the values of an option that can be repeated, or to an empty list for `none`.
 * Returns false if a value is not UTF-8. */
static bool put_list(const struct options *o, json_t *change, const char *field, const char *option,
                     const char *none, char separator)
{
    const struct option_list *given = option_list(o, option);
    int failed = 0;
    if (given->n || option_flag(o, none))
        json_object_set_new(change, field, json_array());
    for (int i = 0; i < given->n; i++) {
        struct span rest = span_text(given->items[i]);
        do {
            struct span one = http_trim(span_cut(&rest, separator));
            failed |= json_array_append_new(json_object_get(change, field),
                                            json_stringn((const char *)one.data, one.len));
        } while (rest.len);
    }
    return !failed;
}

static int run_change(const struct options *o, struct arena *arena)
{
    bool sets = strcmp(o->args[0], "set") == 0;
    json_t *changes = json_pack("[{s:s,s:s,s:s}]", "op", sets ? "update" : "delete", "kind",
                                "segment", "key", o->args[1]);
    json_t *change = json_array_get(changes, 0);
    bool valid = change != NULL;
    (void)arena;
    if (sets && option_given(o, "description"))
        valid = !json_object_set_new(change, "description",
                                     json_string(option_text_or(o, "description", "")));
    valid = valid && (!sets || (put_list(o, change, "users", "users", "no-users", ',') &&
                                put_list(o, change, "rules", "rule", "no-rules", 0)));
    int status = valid ? flag_send_changes(o, changes)
                       : cli_error(EXIT_USAGE, "segment: the name and the options must be UTF-8");
    json_decref(changes);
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

#define WRITE_OPTIONS                                                                              \
    &opt_environment, &opt_change_log, &opt_dry_run, &opt_now, &opt_draft, &opt_emergency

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
