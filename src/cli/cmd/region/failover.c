/* `confman region failover` and `recover`. The server does the work; these show its plan, ask, and
 * print its report. */
#include <string.h>
#include "cli/cmd/cmd.h"
#include "cli/dry_run.h"
#include "cli/message.h"
#include "cli/output.h"
#include "cli/request.h"

static void print_each(const json_t *a, const char *list, const char *line)
{
    const json_t *items = json_object_get(a, list);
    for (size_t i = 0; i < json_array_size(items); i++) {
        json_t *item = json_array_get(items, i);
        json_t *fields = json_is_string(item) ? json_pack("{sO}", "name", item) : json_incref(item);
        print_template(line, fields);
        json_decref(fields);
    }
}

static size_t count(const json_t *a, const char *list)
{
    return json_array_size(json_object_get(a, list));
}

/* Returns the region from which all of the plan's prefixes move, or an empty span. */
static struct span only_source(const json_t *plan)
{
    const json_t *moves = json_object_get(plan, "moves");
    struct span from = jsonr_get_text(json_array_get(moves, 0), "from");
    for (size_t i = 1; i < json_array_size(moves); i++)
        if (!span_equal(from, jsonr_get_text(json_array_get(moves, i), "from")))
            return SPAN_NONE;
    return from;
}

/* Sends the verb's request. A preview is never printed as JSON, unless it is all that was asked.
 * `from` holds a failover to the region that its plan has shown, even if that one is back. */
static int ask(const struct options *o, struct arena *arena, bool preview, struct span from,
               json_t **out)
{
    struct options sender = *o;
    struct cli_request r;
    int status = request_open(o, arena, &r);
    *out = NULL;
    sender.patient = true;
    if (from.len) {
        struct jsonw w;
        buf_reset(&r.body);
        jsonw_open(&w, &r.body);
        jsonw_object(&w);
        jsonw_put_string(&w, "region", o->args[1]);
        jsonw_put_text(&w, "from", from);
        jsonw_object_end(&w);
    }
    path_query(&r.path, "dry_run", preview ? "true" : NULL);
    if (status == EXIT_DONE)
        status = door_read(&sender, "POST", &r.path, buf_all(&r.body), out);
    request_close(&r);
    if (status == EXIT_DONE && o->json && preview == option_flag(o, "dry-run")) {
        door_print(*out, false);
        putchar('\n');
    }
    return status;
}

static void print_plan(const json_t *a)
{
    print_each(a, "down", "down: {name}\n");
    print_each(a, "moves", "moves: {prefix} from {from}\n");
    for (size_t i = 0; i < count(a, "at_risk"); i++) {
        const json_t *risk = json_array_get(json_object_get(a, "at_risk"), i);
        print_template(json_object_get(risk, "silent_ms")
                           ? "may be lost: what {region} has written in the last {silent_ms} ms, "
                             "and {behind} earlier transactions\n"
                           : "may be lost: the last writes of {region}, for an unknown time; this "
                             "member has not heard from it since it started\n",
                       risk);
    }
    if (count(a, "at_risk"))
        puts("  If it returns, those writes take effect, unless they conflict: see confman region "
             "recover.");
    print_each(a, "rollouts", "continues: rollout {id} ({state}) by {started_by} {change_log}\n");
    print_each(a, "schedules", "continues: draft {id}, scheduled for {publish_at}: {title}\n");
    print_each(a, "not_shared",
               "cannot move: {name} is not shared with this region; if its home is lost, fail over "
               "to a region that shares it\n");
    fflush(stdout);
}

static int confirm_plan(const struct options *o, const json_t *plan)
{
    if (o->json) { /* The standard output is reserved for the result. */
        json_dumpf(plan, stderr, JSON_INDENT(2) | JSON_ENSURE_ASCII);
        fputc('\n', stderr);
    }
    return cli_prompt_confirmation(o);
}

int region_run_failover(const struct options *o, struct arena *arena)
{
    json_t *a = NULL;
    bool dry = option_flag(o, "dry-run");
    int status = ask(o, arena, true, SPAN_NONE, &a);
    if (status == EXIT_DONE && !o->json)
        print_plan(a);
    if (status == EXIT_DONE && !dry && count(a, "moves") && cli_needs_confirmation(o))
        status = confirm_plan(o, a);
    /* Without a plan to confirm, a second request could make moves that nobody has seen. */
    if (status == EXIT_DONE && !dry && count(a, "moves")) {
        struct span from = arena_copy(arena, only_source(a));
        json_decref(a);
        status = ask(o, arena, false, from, &a);
    } else if (status == EXIT_DONE && !dry && o->json) {
        json_object_set_new(a, "dry_run", json_false());
        door_print(a, false);
        putchar('\n');
    }
    if (status == EXIT_DONE && !o->json)
        print_template(!count(a, "moves") ? "Nothing to move to {region}. To take over from a "
                                            "region that is up, add --from NAME.\n"
                       : dry              ? "Dry run: nothing was moved to {region}.\n"
                                          : "{region} is the home now.\n",
                       a);
    json_decref(a);
    return status;
}

/* Prints the old home's writes that took effect without a conflict, oldest first. */
static void print_applied(const json_t *events)
{
    for (size_t i = json_array_size(events); i-- > 0;) {
        const json_t *event = json_array_get(events, i), *change;
        size_t k;
        json_array_foreach(json_object_get(event, "changes"), k, change)
        {
            print_template(json_object_get(change, "environment")
                               ? "applied: {kind} {name} {action} in {environment}"
                               : "applied: {kind} {name} {action}",
                           change);
            print_template(json_object_get(event, "by") ? ", by {by} at {written_at}\n"
                                                        : ", at {written_at}\n",
                           event);
        }
        if (json_object_get(event, "more"))
            print_template("applied: {more} more changes with it\n", event);
    }
    if (json_array_size(events) == 500)
        puts("applied: perhaps earlier writes too; see confman timeline");
}

static void print_recovery(const json_t *a)
{
    bool dry = jsonr_get_bool(a, "dry_run");
    if (strcmp(jsonr_get_string(a, "rejoin"), "none") != 0)
        print_template(dry ? "{region} would rejoin ({rejoin}). Its unreplicated writes are not "
                             "counted below.\n"
                           : "{region} has rejoined (it was {rejoin}).\n",
                       a);
    print_template(dry ? "Dry run. Conflicts to drop: {dropped}, to add to counters: {added}, to "
                         "offer in drafts: {drafted}, to leave: {left}\n"
                       : "Conflicts dropped: {dropped}, added to counters: {added}, offered in "
                         "drafts: {drafted}, left: {left}\n",
                   a);
    print_applied(json_object_get(a, "applied"));
    print_each(a, "dropped_keys", dry ? "to drop: {key}: {why}\n" : "dropped: {key}: {why}\n");
    if (strcmp(jsonr_get_string(a, "rejoin"), "none") == 0)
        puts(json_object_get(a, "applied")
                 ? "Writes of plain keys without a conflict took effect too, and are not listed."
                 : "Writes without a conflict take effect by themselves; see confman timeline.");
    print_each(a, "drafts", "review: confman draft get {id}   # {environment}: {title}\n");
    print_each(a, "refused", "left: {key}: {why}\n");
    if (jsonr_get_integer(a, "left"))
        puts("review: confman region conflicts");
    print_each(a, "removed", "{name} is removed. To bring it back, run this command there.\n");
}

int region_run_recover(const struct options *o, struct arena *arena)
{
    json_t *a = NULL;
    bool dry = option_flag(o, "dry-run");
    int status = !dry && cli_needs_confirmation(o) ? ask(o, arena, true, SPAN_NONE, &a) : EXIT_DONE;
    if (status == EXIT_DONE && span_is(jsonr_get_text(a, "rejoin"), "split")) {
        fputs("The regions are split. This region will take the state of the other side, and its "
              "own writes will be offered for review.\n",
              stderr);
        status = cli_prompt_confirmation(o);
    }
    json_decref(a);
    if (status != EXIT_DONE)
        return status;
    status = ask(o, arena, dry, SPAN_NONE, &a);
    if (status == EXIT_DONE && !o->json)
        print_recovery(a);
    region_warn_about_unreachable_regions(a);
    if (status == EXIT_DONE && count(a, "unreachable"))
        status =
            cli_error(EXIT_REFUSED, "the recovery is incomplete, and counters wait for it; run "
                                    "the command again when all regions are up or removed");
    json_decref(a);
    return status;
}
