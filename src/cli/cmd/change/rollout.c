/* `confman rollout`: starts, shows and controls rollouts through the REST API. */
#include "cli/changes.h"
#include "cli/cmd/change/rollout.h"
#include <string.h>
#include "base/format.h"
#include "cli/cmd/cmd.h"
#include "cli/cmd/short_names.h"
#include "cli/document.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/request.h"
#include "cli/table.h"

static const char *cell(const json_t *o, const char *name)
{
    return terminal_escape_single_line(jsonr_get_string(o, name));
}

static bool has_state(const json_t *r, const char *state)
{
    return strcmp(cell(r, "state"), state) == 0;
}

/* ---- printing ---- */

static void print_state(const json_t *r)
{
    const json_t *clients = json_object_get(r, "clients");
    long long left_s = (jsonr_get_integer(r, "bake_left_ms") + 999) / 1000;
    fputs(cli_rollout_words(r, cell(r, "state")), stdout);
    if (jsonr_get_integer(r, "wave") && !has_state(r, "done"))
        printf(" in wave %lld of %lld", jsonr_get_integer(r, "wave"),
               jsonr_get_integer(r, "wave_count"));
    if (*cell(r, "why"))
        printf(": %s", cli_rollout_words(r, cell(r, "why")));
    if (jsonr_get_integer(clients, "units"))
        printf("; %lld of %lld %s have it, %lld run it", jsonr_get_integer(clients, "in"),
               jsonr_get_integer(clients, "units"), cli_rollout_words(r, "units"),
               jsonr_get_integer(clients, "running"));
    if (left_s)
        printf("; baking, %lld:%02lld left", left_s / 60, left_s % 60);
    putchar('\n');
}

static void print_unstable(const json_t *o)
{
    const json_t *all = json_object_get(o, "unstable");
    for (size_t i = 0; i < json_array_size(all); i++) {
        const json_t *p = json_array_get(all, i);
        printf("  %s: restarts %lld, disconnections %lld%s%s\n", cell(p, "name"),
               jsonr_get_integer(p, "restarts"), jsonr_get_integer(p, "disconnects"),
               json_is_true(json_object_get(p, "crash_loop")) ? ", in a crash loop" : "",
               json_is_true(json_object_get(p, "ended")) ? ", ended soon after the change" : "");
    }
}

static void print_silent_member(const json_t *clients)
{
    if (*cell(clients, "silent_member"))
        cli_error(EXIT_DONE, "member %s does not answer: its clients are not listed",
                  cell(clients, "silent_member"));
}

static void print_still_running(const json_t *clients)
{
    const json_t *items = json_object_get(clients, "items");
    long long total = jsonr_get_integer(clients, "total");
    if (total)
        printf("still running the values that were rolled back: %lld\n", total);
    else if (clients && !*cell(clients, "silent_member"))
        puts("no client reports that it still runs the values");
    for (size_t i = 0; i < json_array_size(items); i++) {
        const json_t *c = json_array_get(items, i);
        printf("  %s", cell(c, "client"));
        printf(" (%s): ", cell(c, "instance"));
        printf("%s", cell(c, "state"));
        printf("%s%s\n", *cell(c, "error") ? ": " : "", cell(c, "error"));
    }
    if (total > (long long)json_array_size(items))
        puts("  confman rollout clients lists all");
    print_silent_member(clients);
}

static void print_status(const json_t *r)
{
    const json_t *gates = json_object_get(r, "gates"), *log = json_object_get(r, "log");
    cli_print_rollout_changes(r);
    print_state(r);
    print_unstable(r);
    for (size_t i = 0; i < json_array_size(json_object_get(r, "regions")); i++)
        print_unstable(json_array_get(json_object_get(r, "regions"), i));
    if (has_state(r, "done") || has_state(r, "undone")) {
        for (size_t i = 0; i < json_array_size(log); i++)
            cli_print_rollout_event(r, json_array_get(log, i));
        cli_print_rollout_outcomes(r);
        print_still_running(json_object_get(r, "still_running"));
        return;
    }
    cli_print_rollout_waves(r);
    for (size_t i = 0; i < json_array_size(gates); i++) {
        const json_t *g = json_array_get(gates, i);
        printf("  %-8s %-8s ", cell(g, "gate"),
               *cell(g, "verdict") ? cell(g, "verdict") : "unknown");
        printf("%s%s%s\n", cell(g, "hook"), *cell(g, "hook") ? ": " : "",
               cli_rollout_words(r, cell(g, "why")));
    }
}

static void rollout_cells(struct table *t, const json_t *r)
{
    const json_t *changes = json_object_get(r, "changes"), *first = json_array_get(changes, 0);
    const char *state = jsonr_get_string(r, "state"); /* A script gets the values of --state. */
    table_add_cell(t, "%s", terminal_stdout_is_tty() ? cli_rollout_words(r, state) : state);
    table_add_cell(t, "%lld of %lld", jsonr_get_integer(r, "wave"),
                   jsonr_get_integer(r, "wave_count"));
    struct buf *keys = table_add_cell_buffer(t);
    buf_format(keys, "%s/%s", cli_environment_of(first), jsonr_get_string(first, "key"));
    if (json_array_size(changes) > 1)
        buf_format(keys, " and %zu more", json_array_size(changes) - 1);
    table_add_cell(t, "%s", cli_rollout_words(r, jsonr_get_string(r, "why")));
}

static void print_list(const json_t *answer)
{
    static const struct column columns[] = {
        { "ID", "%s", .field = "id", .kind = COLUMN_NUMBER },
        { "STATE", .pipe = "\t%s" },
        { "WAVE", .pipe = "\twave %s" },
        { "KEYS", .pipe = "\t%s" },
        { "BY", "\t%s", .field = "started_by" },
        { "REASON", .pipe = "\t%s" },
        { 0 },
    };
    table_print(columns, NULL, json_object_get(answer, "items"), rollout_cells);
    if (json_object_get(answer, "next_before"))
        cli_error(EXIT_DONE, "there may be older rollouts; raise --limit to see them");
}

static void print_clients(const json_t *answer)
{
    static const struct column columns[] = {
        { "CLIENT", "%s", .field = "client" },
        { "INSTANCE", "\t%s", .field = "instance" },
        { "USER", .field = "reporter", .optional = true },
        { "ZONE", "\t%s", .field = "zone" },
        { "HAS", "\t%s", .field = "has" },
        { "STATE", "\t%s", .field = "state" },
        { "ERROR", "\t%s", .field = "error" },
        { 0 },
    };
    const json_t *items = json_object_get(answer, "items");
    table_print(columns, NULL, items, NULL);
    if (jsonr_get_integer(answer, "total") > (long long)json_array_size(items))
        printf("and %lld more\n",
               jsonr_get_integer(answer, "total") - (long long)json_array_size(items));
    print_silent_member(answer);
}

/* ---- requests ---- */

static int write_watch(const struct options *o, struct cli_request *r)
{
    path_query(&r->path, "watch", cli_watched_metrics(o, r->arena));
    return EXIT_DONE;
}

static int write_plan(const struct options *o, struct cli_request *r)
{
    write_watch(o, r);
    return rollout_build_start_request(o, r->arena, &r->body);
}

static int run_start(const struct options *o, struct arena *arena)
{
    /* Uses a long timeout, because the server counts clients and evaluates the gates before it
     * starts a rollout. */
    struct options patient = *o;
    json_t *r;
    patient.patient = true;
    int status = request_read(&patient, arena, &r);
    if (status == EXIT_DONE)
        status = cli_follow_rollout(o, r);
    json_decref(r);
    return status;
}

/* The draft is read first, because a rollout's precondition is its edit and not its revision. */
int cli_roll_out_draft(const struct options *o, struct arena *arena)
{
    struct cli_verb verb = *o->verb;
    struct options sender = *o;
    json_t *draft;
    sender.verb = &verb;
    sender.consistency = o->consistency || option_given(o, "revision") ? o->consistency : "home";
    verb.method = "GET";
    verb.path = "/v1/drafts/#1?revision";
    int status = request_read(&sender, arena, &draft);
    sender.consistency = o->consistency;
    verb.method = "POST";
    verb.prepare = write_watch;
    verb.path =
        o->dry_run ? "/v1/rollouts?dry_run=true&confirm&force" : "/v1/rollouts?confirm&force";
    verb.body = arena_format(arena, "{draft=%lld, draft_edit=%lld}", jsonr_get_integer(draft, "id"),
                             jsonr_get_integer(draft, "edit"));
    json_decref(draft);
    return status == EXIT_DONE ? run_start(&sender, arena) : status;
}

static void print_step(const json_t *r)
{
    const json_t *log = json_object_get(r, "log");
    if (json_array_size(log))
        cli_print_rollout_event(r, json_array_get(log, json_array_size(log) - 1));
    else
        print_state(r);
}

static int list_active(const struct options *o)
{
    struct buf path;
    json_t *answer;
    if (option_flag(o, "wait"))
        return cli_error(EXIT_USAGE,
                         "rollout status: --wait needs an ID; see confman rollout list");
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/rollouts?state=active");
    path_number(&path, "limit", option_number(o, "limit"));
    int status = request_list(o, &path, &answer);
    if (answer)
        print_list(answer);
    json_decref(answer);
    buf_close(&path);
    return status;
}

static int run_status(const struct options *o, struct arena *arena)
{
    struct cli_request r;
    int64_t id;
    if (o->n_args == 1)
        return list_active(o);
    if (option_given(o, "limit"))
        return cli_error(EXIT_USAGE, "--limit has no effect on the status of one rollout");
    int status = request_open(o, arena, &r);
    if (status == EXIT_DONE && option_flag(o, "wait") && options_number(o->args[1], &id))
        status = cli_wait_for_rollout(o, id, false);
    else if (status == EXIT_DONE)
        status = request_send(o, &r, NULL);
    request_close(&r);
    return status;
}

/* ---- confman rollout ---- */

static const struct cli_option opt_type = { "type", OPTION_TEXT, "string|number|boolean|json|bytes",
                                            .text = "the type of the value (default: unchanged)" };
static const struct cli_option opt_flag = { "flag", OPTION_FLAG,
                                            .text =
                                                "KEY is a flag, and VALUE is its new definition" };
static const struct cli_option opt_of_draft = { "draft", OPTION_NUMBER, "ID",
                                                .text = "roll out this draft" };
static const struct cli_option opt_waves = {
    "waves", OPTION_TEXT, "WAVE,...",
    .text = "the waves, such as 1,10%,tier=canary,50%@zone=a,zone,all (default: 1,10%,zone,all)"
};
static const struct cli_option opt_bake = { "bake", OPTION_SECONDS, "DURATION",
                                            .text = "how long each wave must stay healthy "
                                                    "(default: 5m)" };
static const struct cli_option opt_query = {
    "query", OPTION_LIST, "PROMQL",
    .text = "a Prometheus query to use as a gate, followed by its --min or --max; $in and $out "
            "match the hosts with and without "
            "the new value"
};
static const struct cli_option opt_min = {
    "min", OPTION_LIST, "NUMBER",
    .text = "roll back when the result of the preceding --query is "
            "below this number"
};
static const struct cli_option opt_max = {
    "max", OPTION_LIST, "NUMBER",
    .text = "roll back when the result of the preceding --query is "
            "above this number"
};
static const struct cli_option opt_hook = {
    "hook", OPTION_LIST, "NAME",
    .text = "a webhook to use as a gate; NAME must be in the server's --rollout-hooks"
};
static const struct cli_option opt_approvals = {
    "approvals", OPTION_NUMBER, "N", .text = "the number of approvals that each wave needs"
};
static const struct cli_option opt_start_by = {
    "by", OPTION_TEXT, "LABEL,...",
    .text =
        "clients with equal values for these labels count as one host, and get the change together "
        "(default: client,host)"
};
static const struct cli_option opt_hours = {
    "hours", OPTION_TEXT, "TEXT",
    .text = "when waves may begin, in UTC, such as 'mon-fri 08:00-15:00'"
};
static const struct cli_option opt_beside = {
    "beside", OPTION_FLAG,
    .text = "start at once. By default, rollouts below one top-level prefix, such as app/, run one "
            "at a time"
};
static const struct cli_option opt_errors_max = { "errors-max", OPTION_NUMBER, "N",
                                                  .text =
                                                      "how many hosts (see "
                                                      "--by) may report an error (default: 0)" };
static const struct cli_option opt_reporters = {
    "reporters", OPTION_TEXT, "USER,...",
    .text = "monitor only the clients that log in as one of these users; a trailing * is a "
            "wildcard (default: all)"
};
static const struct cli_option opt_restarts_percent = {
    "restarts-percent", OPTION_NUMBER, "N",
    .text = "percentage of an application's hosts (see --by) that may restart at the same time "
            "(default: 25)"
};
static const struct cli_option opt_away = {
    "away", OPTION_SECONDS, "DURATION",
    .text = "roll back when hosts (see --by) stay disconnected for this long (default: 60s)"
};
static const struct cli_option opt_unhealthy = {
    "unhealthy", OPTION_SECONDS, "DURATION",
    .text = "roll back when an instance is critical for this long (default: 10s)"
};
static const struct cli_option opt_state = {
    "state", OPTION_TEXT, "NAME",
    .text = "only rollouts in this state: active, waiting, going (running), held, paused, done or "
            "undone (rolled back)"
};

static const struct cli_verb rollout_verbs[] = {
    { "start [KEY VALUE]", VERB_WRITES, run_start, .names = { NAMES_CONFIG, .arg = 1 },
      .method = "POST", .path = "/v1/rollouts?environment&dry_run&confirm&force",
      .prepare = write_plan,
      .text = "roll out a value; with --draft, roll out all changes of a draft",
      .options = { &opt_environment, &opt_type,       &opt_flag,
                   &opt_file,        &opt_of_draft,   &opt_waves,
                   &opt_bake,        &opt_query,      &opt_min,
                   &opt_max,         &opt_hook,       &opt_approvals,
                   &opt_start_by,    &opt_hours,      &opt_beside,
                   &opt_errors_max,  &opt_reporters,  &opt_restarts_percent,
                   &opt_away,        &opt_unhealthy,  &opt_wait,
                   &opt_watch,       &opt_change_log, &opt_dry_run,
                   &opt_confirm,     &opt_force } },
    { "list", VERB_READS, .names = { NAMES_FULL, .keeps = project_has_rollout }, .method = "GET",
      .path = "/v1/rollouts?state&limit", .print = print_list,
      .text = "list rollouts, newest first", .options = { &opt_state, &opt_limit } },
    { "status [ID]", VERB_READS, run_status, .names = { NAMES_FULL, .keeps = project_has_rollout },
      .method = "GET", .path = "/v1/rollouts/#1", .print = print_status,
      .text = "show a rollout's waves and gates; without ID, list the active rollouts",
      .options = { &opt_limit, &opt_wait } },
    { "clients ID", VERB_READS, .method = "GET", .path = "/v1/rollouts/#1/clients?limit|1000",
      .print = print_clients,
      .text =
          "list which client has which value; after a rollback, those that still run the new one",
      .options = { &opt_limit } },
    { "pause ID [WHY]", VERB_WRITES, .method = "POST", .path = "/v1/rollouts/#1:pause",
      .body = "{why=$2|}", .print = print_step,
      .text = "do not start further waves; a failed gate can still roll the change back",
      .would = "pause rollout $1" },
    { "resume ID [WHY]", VERB_WRITES, .method = "POST", .path = "/v1/rollouts/#1:resume",
      .body = "{why=$2|}", .print = print_step, .text = "continue after a pause",
      .would = "resume rollout $1" },
    { "approve ID [WHY]", VERB_WRITES, .method = "POST", .path = "/v1/rollouts/#1:approve",
      .body = "{why=$2|}", .print = print_step, .text = "approve the next wave of a rollout",
      .would = "approve the next wave of rollout $1" },
    { "next ID [WHY]", VERB_WRITES, .method = "POST", .path = "/v1/rollouts/#1:next",
      .body = "{why=$2|}", .print = print_step,
      .text = "skip the bake time and any gates that block the rollout",
      .would = "advance rollout $1 to its next wave" },
    { "abort ID [WHY]", VERB_WRITES, .method = "POST", .path = "/v1/rollouts/#1:abort",
      .body = "{why=$2|}", .print = print_step,
      .text = "roll the change back for all clients "
              "at once",
      .would = "abort rollout $1" },
    { HISTORY_VERB("[ID]"), .names = { .kind = NAMES_FULL } },
    { 0 },
};

const struct cli_command rollout_command = {
    .name = "rollout",
    .group = GROUP_CONFIGS,
    .summary = "change configs and flags in waves, behind gates",
    .text = "change a config or flag in waves, starting with one host of each application; gates "
            "monitor each wave, "
            "and a failed gate rolls the change back",
    .example = "confman rollout start app/timeout 60 --environment prod --wait",
    .verbs = rollout_verbs,
};
