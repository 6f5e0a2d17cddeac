/* `confman draft`: changes that are proposed, reviewed and published, over the REST door. */
#include <string.h>
#include <unistd.h>
#include "cli/changes.h"
#include "cli/cmd/cmd.h"
#include "cli/cmd/short_names.h"
#include "cli/document.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/request.h"
#include "cli/table.h"


static const char *text_in(const json_t *o, const char *name)
{
    return terminal_escape_single_line(jsonr_get_string(o, name));
}

static const struct column draft_columns[] = {
    { "ID", "%s", .field = "id", .kind = COLUMN_NUMBER },
    { "STATE", "\t%s", .field = "state" },
    { "AUTHOR", "\t%s", .field = "author" },
    { "CHANGES", "\t%s changes", .field = "change_count", .kind = COLUMN_NUMBER },
    { "TITLE", "\t%s", .field = "title", .last = true },
    { "SCHEDULED", "\t%s", .field = "publish_at", .kind = COLUMN_TIME, .optional = true },
    { "EMERGENCY", "\t%s emergency", .field = "emergency", .optional = true },
    { 0 },
};

/* Returns why a review is no help to a draft that still needs approvals, or NULL. */
static const char *why_not_counted(const json_t *d, const json_t *review)
{
    const json_t *approvals = json_object_get(d, "approvals"), *name;
    const json_t *given = json_object_get(approvals, "given"), *by = json_object_get(review, "by");
    size_t i;
    if (!json_object_get(review, "not_counted") ||
        json_array_size(given) >= (size_t)jsonr_get_integer(approvals, "needed"))
        return NULL;
    json_array_foreach(given, i, name)
    {
        if (json_equal(name, by))
            return NULL;
    }
    return text_in(review, "not_counted");
}

static void print_rollback(const json_t *d)
{
    const json_t *rollback = json_object_get(d, "rolled_back");
    if (!rollback)
        return;
    print_template(json_object_get(d, "rollout") ? "rollout {rollout} was rolled back"
                                                 : "its rollout was rolled back",
                   d);
    print_template(json_object_get(rollback, "by")     ? " by {by}\n"
                   : json_object_get(rollback, "gate") ? " by the gate {gate}\n"
                                                       : "\n",
                   rollback);
}

static void print_heading(const json_t *d)
{
    print_template("Draft {id}: {title}\nauthor: {author} (edit {edit}, revision {revision})\n", d);
    print_template("state: {state}\n", d);
    if (json_object_get(d, "changed"))
        print_template("changes: {changed} ({added} added, {removed} removed)\n", d);
}

static void print_ending(const json_t *d, bool approved, bool blocked)
{
    if (strcmp(text_in(d, "emergency"), "unreviewed") == 0)
        print_template("Draft {id} is an emergency change, and needs the review of a second "
                       "person: confman draft approve {id}\n",
                       d);
    else if (strcmp(text_in(d, "state"), "published") == 0)
        print_template("Draft {id} is published.\n", d);
    else if (strcmp(text_in(d, "state"), "open") == 0 && !blocked) {
        print_template(approved ? "Draft {id} is ready: confman draft publish {id}"
                                : "Draft {id} needs approval: confman draft approve {id}",
                       d);
        puts(approved ? cli_publish_option(d) : "");
    }
}

static void print_neighbors(const json_t *d, const char *field, const char *words)
{
    const json_t *ids = json_object_get(d, field);
    for (size_t i = 0; i < json_array_size(ids); i++)
        printf("%s draft %lld, which is scheduled to change the same key\n", words,
               (long long)json_integer_value(json_array_get(ids, i)));
}

static void print_draft(const json_t *d)
{
    const json_t *reviews = json_object_get(d, "reviews"), *r;
    const json_t *approvals = json_object_get(d, "approvals");
    const json_t *conflicts = json_object_get(d, "conflicts");
    size_t i;
    if (terminal_stdout_is_tty()) {
        print_heading(d);
    } else {
        table_print_single_row(draft_columns, d, NULL);
        printf("edit %lld, of revision %lld\n", jsonr_get_integer(d, "edit"),
               jsonr_get_integer(d, "revision"));
    }
    if (text_in(d, "publish_at")[0])
        printf("to be %s at %s, by %s\n",
               jsonr_get_bool(d, "rolls_out") ? "rolled out" : "published",
               text_in(d, "publish_at"), text_in(d, "state_by"));
    print_neighbors(d, "follows", "it comes after");
    print_neighbors(d, "followed_by", "it comes before");
    print_rollback(d);
    if (text_in(d, "why")[0])
        printf("why: %s\n", text_in(d, "why"));
    const json_t *holders = json_object_get(d, "key_holders");
    for (i = 0; i < json_array_size(holders); i++)
        printf("%s has seen the key that proposed it, and counts as an author\n",
               terminal_escape_single_line(json_string_value(json_array_get(holders, i))));
    if (text_in(d, "change_log")[0])
        printf("change log: %s\n", text_in(d, "change_log"));
    long long needed = json_object_get(d, "emergency") ? 0 : jsonr_get_integer(approvals, "needed");
    size_t given = json_array_size(json_object_get(approvals, "given"));
    if (needed && given > (size_t)needed)
        printf("approvals: %zu (%lld needed)\n", given, needed);
    else if (needed)
        printf("approvals: %zu of %lld\n", given, needed);
    json_array_foreach(json_object_get(approvals, "missing"), i, r)
    {
        print_template("missing: {text}\n", r);
    }
    if (text_in(approvals, "blocked")[0])
        printf("it cannot be published: %s\n", text_in(approvals, "blocked"));
    json_array_foreach(reviews, i, r)
    {
        printf("%s %s %s (edit %lld): %s\n", text_in(r, "at"), text_in(r, "by"), text_in(r, "type"),
               jsonr_get_integer(r, "edit"), text_in(r, "text"));
    }
    json_array_foreach(reviews, i, r)
    {
        const char *why = why_not_counted(d, r);
        if (why)
            printf("the approval of %s does not count: %s\n", text_in(r, "by"), why);
    }
    json_array_foreach(conflicts, i, r)
    {
        printf("conflict: %s%s", text_in(r, "environment"),
               text_in(r, "environment")[0] ? "/" : "");
        printf("%s was changed since\n", text_in(r, "key"));
    }
    cli_print_changes(d);
    if (terminal_stdout_is_tty())
        print_ending(d, given >= (size_t)needed,
                     json_array_size(conflicts) || text_in(approvals, "blocked")[0]);
}

static void print_with_warning(const json_t *d)
{
    print_draft(d);
    cli_print_warning(d);
}

static int read_proposal(const struct options *o, struct cli_request *r)
{
    int status = cli_read_document(o, o->n_args - 1, &r->body);
    if (status == EXIT_DONE)
        short_names_expand_changes(o, &r->body);
    return status;
}

/* Appends the remaining pages of the draft's items. Each must come from the same edit. */
static int read_all_items(const struct options *o, json_t *d, struct arena *arena)
{
    int status = EXIT_DONE;
    for (long long offset = jsonr_get_integer(d, "next_offset"); offset && status == EXIT_DONE;) {
        json_t *page = NULL;
        struct buf path;
        buf_open(&path, arena->alloc);
        buf_format(&path, "/v1/drafts/%lld?offset=%lld", jsonr_get_integer(d, "id"), offset);
        status = door_read(o, "GET", &path, SPAN_NONE, &page);
        buf_close(&path);
        bool is_same = jsonr_get_integer(page, "edit") == jsonr_get_integer(d, "edit");
        if (status == EXIT_DONE && !(is_same && json_object_get(page, "items")))
            status = cli_error(EXIT_REFUSED, "the draft has changed meanwhile: show it again");
        json_array_extend(json_object_get(d, "items"), json_object_get(page, "items"));
        offset = jsonr_get_integer(page, "next_offset");
        json_decref(page);
    }
    json_object_del(d, "next_offset");
    json_object_del(d, "truncated");
    return status;
}

static int run_show(const struct options *o, struct arena *arena)
{
    json_t *d = NULL;
    int status = request_read(o, arena, &d);
    if (status == EXIT_DONE)
        status = read_all_items(o, d, arena);
    if (status == EXIT_DONE && o->json) {
        door_print(d, false);
        putchar('\n');
    } else if (status == EXIT_DONE) {
        print_with_warning(d);
    }
    json_decref(d);
    return status;
}

static int run_list(const struct options *o, struct arena *arena)
{
    json_t *items = json_array(), *all = json_pack("{s:o}", "items", items), *page;
    int64_t before = 0;
    int status;
    do {
        struct buf path;
        buf_open(&path, arena->alloc);
        buf_text(&path, "/v1/drafts");
        path_query(&path, "state", option_text(o, "state"));
        path_query(&path, "project", o->project);
        path_number(&path, "before", before);
        status = door_read(o, "GET", &path, SPAN_NONE, &page);
        buf_close(&path);
        json_array_extend(items, json_object_get(page, "items"));
        before = jsonr_get_integer(page, "next_before");
        json_decref(page);
    } while (status == EXIT_DONE && before);
    if (status == EXIT_DONE && o->json) {
        door_print(all, false);
        putchar('\n');
    } else if (status == EXIT_DONE) {
        table_print(draft_columns, NULL, items, NULL);
    }
    json_decref(all);
    return status;
}

static int run_publish(const struct options *o, struct arena *arena)
{
    struct cli_request r;
    json_t *a = NULL;
    if (option_flag(o, "rollout"))
        return cli_roll_out_draft(o, arena);
    int status = request_open(o, arena, &r);
    if (status == EXIT_DONE)
        status = request_send(o, &r, &a);
    request_close(&r);
    if (a) {
        cli_print_change_result_warnings(o, a);
        cli_warn_of_flag_overrides(o, json_object_get(a, "changes"),
                                   jsonr_get_string(a, "environment"), false);
    }
    json_decref(a);
    return status;
}

/* ---- confman draft ---- */

static const struct cli_option opt_state = {
    "state", OPTION_TEXT, "NAME",
    .text = "only drafts in this state: open, scheduled, rolling, published, rejected or failed; "
            "or unreviewed, for the emergency changes that await their review"
};
static const struct cli_option opt_rolls_out = { "rollout", OPTION_FLAG,
                                                 .text = "start a rollout at that time",
                                                 .excludes = "now" };
static const struct cli_option opt_show_revision = {
    "revision", OPTION_NUMBER, "N",
    .text =
        "fail if the draft has changed since this revision; confman draft show prints the revision",
    .sends_zero = true
};

static const struct cli_verb draft_verbs[] = {
    { "list", VERB_READS, run_list, .names = { .kind = NAMES_FULL }, .text = "list drafts",
      .options = { &opt_state } },
    { "propose JSON|FILE|-", VERB_WRITES, .names = { .kind = NAMES_FULL }, .method = "POST",
      .path = "/v1/drafts?confirm&force&environment", .prepare = read_proposal,
      .print = print_with_warning,
      .text = "create a draft from {\"title\", \"change_log\", \"changes\"}; - is standard input",
      .options = { &opt_file, &opt_environment, &opt_confirm, &opt_force, &opt_now },
      .would = "propose the changes in $1 as a draft" },
    { "show ID", VERB_READS, run_show, .method = "GET", .path = "/v1/drafts/#1?revision",
      .text = "print a draft, and everything that publishing it now would change",
      .options = { &opt_show_revision } },
    { "edit ID JSON|FILE|-", VERB_WRITES, .names = { .kind = NAMES_FULL }, .method = "PUT",
      .path = "/v1/drafts/#1?confirm&force&revision&environment", .prepare = read_proposal,
      .print = print_with_warning,
      .text =
          "replace the contents of a draft; without --environment, the draft keeps its environment",
      .options = { &opt_file, &opt_environment, &opt_show_revision, &opt_confirm, &opt_force,
                   &opt_now },
      .would = "replace the changes of draft $1" },
    { "comment ID TEXT", VERB_WRITES, .method = "POST", .path = "/v1/drafts/#1:comment?revision",
      .body = "{text=$2}", .print = print_with_warning, .text = "add a comment",
      .options = { &opt_show_revision }, .would = "comment on draft $1" },
    { "approve ID [TEXT]", VERB_WRITES, .method = "POST", .path = "/v1/drafts/#1:approve?revision",
      .body = "{text=$2}?", .print = print_with_warning,
      .text = "approve a draft, or review an emergency change",
      .options = { &opt_show_revision }, .would = "approve draft $1" },
    { "reject ID [TEXT]", VERB_WRITES, .method = "POST", .path = "/v1/drafts/#1:reject?revision",
      .body = "{text=$2}?", .print = print_with_warning, .text = "reject a draft",
      .options = { &opt_show_revision }, .would = "reject draft $1" },
    { "publish ID", VERB_WRITES, run_publish, .method = "POST",
      .path = "/v1/drafts/#1:publish?confirm&force&revision", .print = print_draft, .patient = true,
      .text = "apply a draft's changes as one revision",
      .options = { &opt_show_revision, &opt_confirm, &opt_force, &opt_now, &opt_rollout,
                   &opt_wait, &opt_watch },
      .would = "publish draft $1" },
    { "schedule ID TIME", VERB_WRITES, .method = "POST",
      .path = "/v1/drafts/#1:schedule?force&revision", .body = "{at=$2, rollout}",
      .patient = true,
      .print = print_with_warning, .text = "publish a draft at a time such as 2026-12-01T04:00:00Z",
      .options = { &opt_show_revision, &opt_force, &opt_now, &opt_rolls_out },
      .would = "schedule draft $1 for $2" },
    { "cancel ID", VERB_WRITES, .method = "POST", .path = "/v1/drafts/#1:cancel?revision",
      .print = print_with_warning, .text = "cancel the scheduled publication",
      .options = { &opt_show_revision }, .would = "cancel the schedule of draft $1" },
    { "delete ID", VERB_DESTROYS, .method = "DELETE", .path = "/v1/drafts/#1?revision",
      .says = "OK", .text = "delete a draft", .options = { &opt_show_revision },
      .would = "delete draft $1 with its comments and approvals" },
    { 0 },
};

const struct cli_command draft_command = {
    .name = "draft",
    .group = GROUP_CONFIGS,
    .summary = "propose, review and publish changes",
    .text = "a draft is a set of changes that is proposed, reviewed, and published as one "
            "revision, at once or at a scheduled time. FILE is {\"title\", \"change_log\", "
            "\"changes\"} as JSON or YAML; - is standard input",
    .example = "confman draft schedule 17 2026-12-01T04:00:00Z",
    .verbs = draft_verbs,
};
