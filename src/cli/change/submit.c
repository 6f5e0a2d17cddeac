/* Sends a change as a draft or as a rollout, and says what to do next. */
#include <string.h>
#include "base/format.h"
#include "cli/changes.h"
#include "cli/message.h"
#include "cli/output.h"

const struct cli_option opt_draft = { "draft", OPTION_FLAG,
                                      .text = "propose the change as a draft, for review",
                                      .excludes = "rollout now" };
const struct cli_option opt_add_to = {
    "add-to",
    OPTION_NUMBER,
    "ID",
    .text = "add the change to this draft, so that they are published together",
    .excludes = "rollout now",
    .sends_zero = true
};
const struct cli_option opt_rollout = { "rollout", OPTION_FLAG,
                                        .text = "roll the change out in waves", .excludes = "now" };
const struct cli_option opt_emergency = {
    "emergency", OPTION_TEXT, "REASON",
    .text = "as an approver, skip the project's review and a required rollout; a second person "
            "reviews the change afterwards. Unless root allows more, only for a rollback",
    .excludes = "draft rollout"
};
const struct cli_option opt_wait = {
    "wait", OPTION_FLAG, .text = "wait until the rollout finishes; exit with 1 if it is rolled back"
};
const struct cli_option opt_watch = {
    "watch", OPTION_LIST, "METRIC",
    .text = "roll back if the change harms this metric of the project, and advance only if it "
            "does not"
};

const char *cli_watched_metrics(const struct options *o, struct arena *arena)
{
    const char *all = NULL;
    for (int i = 0; cli_verb_has_option(o, &opt_watch) && i < option_list(o, "watch")->n; i++)
        all = arena_format(arena, "%s%s%s", i ? all : "", i ? "," : "",
                           option_list(o, "watch")->items[i]);
    return all;
}

const char *cli_change_way(const struct options *o)
{
    if (option_flag_if_declared(o, "rollout"))
        return "rollout";
    if (cli_verb_has_option(o, &opt_add_to) && option_given(o, "add-to"))
        return "draft";
    return cli_verb_has_option(o, &opt_draft) && option_flag(o, "draft") ? "draft" : NULL;
}

const char *cli_emergency_reason(const struct options *o)
{
    return cli_verb_has_option(o, &opt_emergency) ? option_text(o, "emergency") : NULL;
}

void cli_note_emergency(long long draft)
{
    if (draft)
        cli_error(EXIT_DONE,
                  "this emergency change stays listed until a second approver reviews it: confman "
                  "draft approve %lld",
                  draft);
}

bool cli_verb_has_option(const struct options *o, const struct cli_option *option)
{
    int i = o->verb ? verb_find_option(o->verb, option->name) : -1;
    return i >= 0 && o->verb->options[i] == option;
}

/* Prints a new draft and the next commands, the dry run of one, or that nothing changes. */
static void print_proposal(const struct options *o, const json_t *draft)
{
    long long id = jsonr_get_integer(draft, "id"),
              needed = id ? jsonr_get_integer(json_object_get(draft, "approvals"), "needed")
                          : jsonr_get_integer(draft, "approvals_needed");
    cli_print_warning(draft);
    if (o->json) {
        door_print(draft, false);
        putchar('\n');
        return;
    }
    if (!id && !jsonr_get_integer(draft, "changed")) {
        printf("nothing changes, so no %s is needed\n", cli_change_way(o));
        return;
    }
    if (!o->previewed)
        cli_print_changes(draft);
    if (!id) {
        printf("dry run: would propose a draft; approvals needed: %lld\n", needed);
        return;
    }
    printf("draft %lld: %s\n", id, terminal_escape_single_line(jsonr_get_string(draft, "title")));
    if (needed)
        printf("it needs %lld approval%s: confman draft approve %lld\n", needed,
               needed > 1 ? "s" : "", id);
    printf("%s: confman draft publish %lld%s\n", needed ? "then publish it" : "to publish it", id,
           cli_publish_option(draft));
}

int cli_submit_change(const struct options *o, struct buf *path, struct span body)
{
    struct options patient = *o;
    struct arena arena;
    json_t *answer;
    patient.patient = true; /* The server counts clients before it starts a rollout. */
    path_query(path, "as", cli_change_way(o));
    arena_open(&arena, &cli_heap);
    path_query(path, "watch", cli_watched_metrics(o, &arena));
    arena_close(&arena);
    if (cli_verb_has_option(o, &opt_add_to) && option_given(o, "add-to"))
        buf_format(path, "&add_to=%lld", (long long)option_number(o, "add-to"));
    if (o->dry_run && !span_contains(buf_all(path), SPAN("dry_run=")))
        path_query(path, "dry_run", "true");
    int status = door_read(&patient, "POST", path, body, &answer);
    if (status == EXIT_DONE && json_object_get(answer, "waves"))
        status = cli_follow_rollout(o, answer);
    else if (status == EXIT_DONE)
        print_proposal(o, answer);
    json_decref(answer);
    return status;
}
