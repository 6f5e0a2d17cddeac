/* Prints which environments a write affects, checks the name of its
 * environment for typing errors, and warns of local overrides that hide its effect. */
#include "cli/changes.h"
#include <string.h>
#include <unistd.h>
#include "base/nearest.h"
#include "cli/dry_run.h"
#include "cli/message.h"
#include "cli/missing.h"
#include "cli/output.h"

/* ---- output ---- */

static void print_reached_guard(FILE *to, const json_t *guard, bool waived)
{
    const char *name = json_string_value(json_object_get(guard, "name"));
    if (name && span_starts(span_text(name), SPAN("project:")))
        fprintf(to, "  review of project %s", terminal_escape_single_line(strchr(name, ':') + 1));
    else if (name)
        fprintf(to, "  guard \"%s\"", terminal_escape_single_line(name));
    else if (jsonr_get_bool(guard, "other_project"))
        fputs("  review of another project", to);
    else
        fputs("  a guard of keys that you cannot read", to);
    if (waived) {
        fputs(", which does not delay switching a flag off\n", to);
        return;
    }
    long long n = jsonr_get_integer(guard, "approvals");
    if (n && terminal_stdout_is_tty())
        fprintf(to, ", requires %lld approval%s", n, n > 1 ? "s" : "");
    else if (n)
        fprintf(to, ", approvals: %lld", n);
    fputs(jsonr_get_bool(guard, "rollout") ? ", requires a rollout\n" : "\n", to);
}

static void print_source(FILE *to, const json_t *side, char sign)
{
    struct buf b;
    if (!side) {
        fprintf(to, "    %c (no value)\n", sign);
        return;
    }
    buf_open(&b, &cli_heap);
    jsonr_write_lossless(json_object_get(side, "value"), &b);
    fprintf(to, "    %c %.*s (from %s)\n", sign, SPAN_ARG(buf_all(&b)),
            terminal_escape_single_line(cli_environment_of(side)));
    buf_close(&b);
}

/* Maximum number of inherited values per environment that are printed for a refused write. A longer
 * list would scroll the error message out of view. */
enum { REFUSAL_INHERITED_MAX = 5 };

static void print_inherited(FILE *to, const json_t *reached)
{
    const json_t *all = json_object_get(reached, "inherited"), *x;
    size_t i;
    json_array_foreach(all, i, x)
    {
        if (to == stderr && !dry_run_is_active() && i == REFUSAL_INHERITED_MAX) {
            fprintf(to, "  and %zu more\n", json_array_size(all) - i);
            break;
        }
        fprintf(to, "  guarded %s %s\n", jsonr_get_string(x, "kind"),
                terminal_escape_single_line(jsonr_get_string(x, "key")));
        print_source(to, json_object_get(x, "from"), '-');
        print_source(to, json_object_get(x, "to"), '+');
    }
    if (jsonr_get_bool(reached, "more_inherited"))
        fputs("  some inherited values are not shown: you cannot read them, or they are too many\n",
              to);
}

void cli_print_change_impact(FILE *to, const json_t *answer)
{
    const json_t *all = json_object_get(answer, "reaches"), *one, *x;
    size_t i, k;
    json_array_foreach(all, i, one)
    {
        const json_t *guards = json_object_get(one, "guards");
        const json_t *dependents = json_object_get(one, "dependents");
        fprintf(to, "%s %s\n", terminal_stdout_is_tty() ? "this affects" : "reaches environment",
                terminal_escape_single_line(cli_environment_of(one)));
        json_array_foreach(guards, k, x)
        {
            print_reached_guard(to, x, false);
        }
        json_array_foreach(json_object_get(one, "waived_guards"), k, x)
        {
            print_reached_guard(to, x, true);
        }
        json_array_foreach(dependents, k, x)
        {
            fprintf(to, "  dependent %s %s\n", jsonr_get_string(x, "kind"),
                    terminal_escape_single_line(jsonr_get_string(x, "key")));
        }
        json_array_foreach(json_object_get(one, "shared_with"), k, x)
        {
            fprintf(to, "  shared with project %s\n",
                    terminal_escape_single_line(json_string_value(x)));
        }
        print_inherited(to, one);
    }
    json_array_foreach(json_object_get(answer, "shared_secrets"), i, one)
    {
        fprintf(to, "secret %s ", terminal_escape_single_line(jsonr_get_string(one, "name")));
        fprintf(to, "is shared with project %s\n",
                terminal_escape_single_line(jsonr_get_string(one, "with")));
    }
}

void cli_print_change_impact_if_nontrivial(FILE *to, const json_t *answer)
{
    const json_t *all = json_object_get(answer, "reaches"), *first = json_array_get(all, 0);
    if (json_array_size(all) > 1 || json_object_get(answer, "shared_secrets") ||
        json_array_size(json_object_get(first, "guards")) ||
        json_object_get(first, "waived_guards") || json_object_get(first, "shared_with") ||
        json_array_size(json_object_get(first, "dependents")))
        cli_print_change_impact(to, answer);
}

/* ---- local overrides of flags ---- */

bool cli_flag_is_overridden_in_region(const struct options *o, const char *environment,
                                      const char *name)
{
    struct buf path;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/flags/");
    path_add(&path, name, "");
    path_query(&path, "environment", environment);
    json_t *flag = door_try(o, "GET", &path, SPAN_NONE);
    bool overridden = jsonr_get_bool(flag, "local_override");
    json_decref(flag);
    buf_close(&path);
    return overridden;
}

void cli_warn_if_flag_overridden_in_region(const struct options *o, const char *environment,
                                           const char *name)
{
    if (cli_flag_is_overridden_in_region(o, environment, name))
        cli_error(EXIT_DONE,
                  "warning: flag %s was written, but a local override keeps it off in this region. "
                  "To switch it on, run confman flag disable in the home region, which ends the "
                  "override, and then write the flag again",
                  terminal_escape_single_line(name));
}

static bool region_has_local_overrides(const struct options *o)
{
    struct buf path;
    size_t i;
    json_t *alarm;
    bool found = false;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/regions");
    json_t *status = door_try(o, "GET", &path, SPAN_NONE);
    json_array_foreach(json_object_get(status, "alarms"), i, alarm)
    {
        found = found || span_is(jsonr_get_text(alarm, "kind"), "flag_override");
    }
    json_decref(status);
    buf_close(&path);
    return found;
}

static bool is_flag_change(const json_t *change)
{
    return span_is(jsonr_get_text(change, "kind"), "flag");
}

void cli_warn_of_flag_overrides(const struct options *o, const json_t *changes,
                                const char *environment, bool incomplete)
{
    size_t i, flags = 0;
    json_t *change;
    json_array_foreach(changes, i, change)
    {
        flags += is_flag_change(change);
    }
    /* First ask whether this region has any local flag overrides. It rarely does, so this one
     * request usually avoids a request for each changed flag. */
    if (dry_run_is_active() || (!flags && !incomplete) || !region_has_local_overrides(o))
        return;
    json_array_foreach(changes, i, change)
    {
        const char *own = json_string_value(json_object_get(change, "environment"));
        if (is_flag_change(change))
            cli_warn_if_flag_overridden_in_region(o, own ? own : environment,
                                                  jsonr_get_string(change, "key"));
    }
    if (incomplete)
        cli_error(EXIT_DONE, "warning: local overrides keep some flags off in this region, even if "
                             "this command switched them on; see confman region status");
}

void cli_print_warning(const json_t *result)
{
    cli_note_emergency(jsonr_get_integer(result, "emergency_draft"));
    if (json_object_get(result, "warning"))
        cli_error(EXIT_DONE, "warning: %s",
                  terminal_escape_single_line(jsonr_get_string(result, "warning")));
    const json_t *left;
    size_t i;
    json_array_foreach(json_object_get(result, "secrets_left"), i, left)
    {
        cli_error(EXIT_DONE, "warning: secret %s stays as it is, because %s",
                  terminal_escape_single_line(jsonr_get_string(left, "key")),
                  jsonr_get_string(left, "why"));
    }
}

void cli_print_change_result_warnings(const struct options *o, const json_t *result)
{
    const json_t *items = json_object_get(result, "items");
    cli_print_warning(result);
    if (!jsonr_get_bool(result, "local_override") && !jsonr_get_bool(result, "dry_run"))
        cli_warn_of_flag_overrides(o, items, NULL,
                                   jsonr_get_integer(result, "changed") >
                                       (long long)json_array_size(items));
}
