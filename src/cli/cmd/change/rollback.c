/* `confman rollback`: restores earlier versions of configs and flags. */
#include <ctype.h>
#include <string.h>
#include "cli/changes.h"
#include "cli/cmd/cmd.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/missing.h"
#include "cli/cmd/moment.h"
#include "cli/options.h"
#include "cli/output.h"

const char *rollback_target_field(const char *word, struct arena *arena)
{
    size_t digits = strspn(word, "0123456789");
    int64_t number;
    if (cli_time_argument_to_unix_ms(word, arena) != word ||
        (digits && word[digits] == '-' && isdigit((unsigned char)word[digits + 1])))
        return "time";
    if (strcmp(word, "previous") != 0 && !options_number(word + (word[0] == 'v'), &number))
        return NULL;
    return isalpha((unsigned char)word[0]) ? "version" : "revision";
}

static bool rollback_body(const struct options *o, struct buf *b, struct arena *arena)
{
    struct jsonw w;
    jsonw_open(&w, b);
    jsonw_object(&w);
    const char *word = o->args[0], *field = rollback_target_field(word, arena);
    int64_t number;
    if (!field)
        return false;
    if (!options_number(word + (word[0] == 'v'), &number))
        jsonw_put_string(&w, field, cli_time_argument_to_unix_ms(word, arena));
    else if (number < 1)
        return false;
    else
        jsonw_put_number(&w, field, number);
    if (o->of == &flag_command || o->of == &segment_command)
        jsonw_put_string(&w, "kind", o->of->name);
    jsonw_put_string_if_set(&w, "environment", option_text(o, "environment"));
    jsonw_put_string_if_set(&w, "change_log", option_text(o, "change-log"));
    if (option_flag_if_declared(o, "everything")) {
        jsonw_put_bool(&w, "everything", true);
    } else if (option_flag_if_declared(o, "prefix")) {
        jsonw_put_string_if_set(&w, "prefix", o->n_args > 1 ? o->args[1] : "");
    } else if (o->n_args == 2) {
        jsonw_put_string_if_set(&w, "key", o->args[1]);
    } else {
        jsonw_put_array(&w, "keys");
        for (int i = 1; i < o->n_args; i++)
            jsonw_text(&w, span_text(o->args[i]));
        jsonw_array_end(&w);
    }
    jsonw_object_end(&w);
    return true;
}

/* Reports the keys on the command line that have no history, such as mistyped ones, which the
 * server accepts silently. Fails if none of the keys has a history, because the user would
 * otherwise believe that the bad value was rolled back. */
static int check_names(const struct options *o, int64_t changed)
{
    const char *environment = option_text_or(o, "environment", "default");
    const char *unknown[VERB_ARGS_MAX];
    int n = 0;
    for (int i = 1; i < o->n_args && changed < o->n_args - 1; i++)
        if (cli_config_or_flag_has_no_history(o, environment, o->args[i]))
            unknown[n++] = o->args[i];
    int status = !changed && n == o->n_args - 1 ? EXIT_REFUSED : EXIT_DONE;
    for (int i = 0; i < n; i++)
        cli_print_no_history_message(o, status, unknown[i]);
    if (n)
        cli_warn_if_unknown_environment(o, environment);
    return status;
}

static int check_empty_prefix(const struct options *o)
{
    const char *environment = option_text_or(o, "environment", "default");
    const char *prefix = o->n_args > 1 ? o->args[1] : "";
    if (cli_warn_if_unknown_environment(o, environment))
        return cli_error(EXIT_REFUSED, "nothing was rolled back");
    if (cli_prefix_has_no_keys(o, environment, prefix))
        cli_error(EXIT_DONE,
                  "warning: environment %s has no %s of its own with the prefix \"%s\"; check "
                  "the prefix and --environment",
                  environment, o->of == &flag_command ? "flag" : "config", prefix);
    return EXIT_DONE;
}

/* Warns if the rollback deletes anything. A user can easily type 1 (a revision) instead of v1 (a
 * version), which deletes whatever was created after that revision. */
static void warn_of_deletions(const struct options *o, const json_t *result)
{
    const char *target = o->args[0];
    const json_t *item;
    int64_t revision;
    size_t i;
    bool is_revision = options_number(target, &revision);
    json_array_foreach(json_object_get(result, "items"), i, item)
    {
        if (strcmp(jsonr_get_string(item, "change"), "removed") != 0)
            continue;
        cli_error(EXIT_DONE, "warning: this deletes %s %s, because it did not exist at %s%s",
                  jsonr_get_string(item, "kind"),
                  terminal_escape_single_line(jsonr_get_string(item, "key")),
                  is_revision ? "revision " : "",
                  target[0] == 'v' || is_revision ? target : "that time");
        if (is_revision && o->n_args == 2)
            cli_error(EXIT_DONE, "if you meant version %s, repeat the command with v%s", target,
                      target);
    }
}

static int send_rollback(const struct options *o, struct buf *path, struct span body)
{
    json_t *result;
    if (cli_change_way(o))
        return cli_submit_change(o, path, body);
    bool by_name =
        !option_flag_if_declared(o, "prefix") && !option_flag_if_declared(o, "everything");
    int status = cli_send_bulk_write(o, path, body, &result);
    int64_t changed = jsonr_get_integer(result, "changed");
    if (status == EXIT_DONE && by_name)
        status = check_names(o, changed);
    else if (status == EXIT_DONE && !changed && option_flag_if_declared(o, "prefix"))
        status = check_empty_prefix(o);
    if (status == EXIT_DONE && result)
        cli_print_write_result(o, result);
    if (status == EXIT_DONE && by_name)
        warn_of_deletions(o, result);
    else if (status == EXIT_DONE && jsonr_get_integer(result, "removed"))
        cli_error(EXIT_DONE,
                  "warning: this deletes what did not exist at %s (deletions: %lld); a rollback "
                  "to a later revision restores it",
                  o->args[0], jsonr_get_integer(result, "removed"));
    json_decref(result);
    return status;
}

static int check_selection(const struct options *o)
{
    if (!option_flag_if_declared(o, "everything") && !option_flag_if_declared(o, "prefix") &&
        o->n_args < 2)
        return cli_error(EXIT_USAGE, "rollback: which keys should be restored? Name them after "
                                     "the revision, or give --prefix or --everything");
    if (option_flag_if_declared(o, "everything") &&
        (option_flag_if_declared(o, "prefix") || option_text(o, "environment") || o->n_args > 1))
        return cli_error(EXIT_USAGE, "rollback: --everything covers all environments, so it "
                                     "excludes keys, --prefix and --environment; for one "
                                     "whole environment use --prefix without a key");
    if (option_flag_if_declared(o, "prefix") && o->n_args > 2)
        return cli_error(EXIT_USAGE, "rollback: --prefix takes one prefix");
    return EXIT_DONE;
}

static int run_rollback(const struct options *o, struct arena *arena)
{
    struct buf path, body;
    buf_open(&path, arena->alloc);
    buf_open(&body, arena->alloc);
    buf_text(&path, "/v1/rollback");
    path_query(&path, "dry_run", option_flag(o, "dry-run") ? "true" : NULL);
    path_query(&path, "confirm", option_flag(o, "confirm") ? "true" : NULL);
    path_query(&path, "force", option_flag(o, "force") ? "true" : NULL);
    if (!rollback_body(o, &body, arena)) {
        buf_close(&path);
        buf_close(&body);
        return cli_error(
            EXIT_USAGE,
            "rollback: \"%s\" matches no revision, time or version, such as 120, "
            "2026-12-01T04:00:00Z, 1h, v3; it comes first, as in: confman %srollback v3 NAME",
            o->args[0], o->of == &flag_command ? "flag " : "");
    }
    int status = check_selection(o);
    if (status == EXIT_DONE)
        status = send_rollback(o, &path, buf_all(&body));
    buf_close(&path);
    buf_close(&body);
    return status;
}

void rollback_add_default_target(struct options *o, struct arena *arena)
{
    int at = o->verb->run == cli_run_flag_rollback_command;
    if ((!at && o->verb->run != run_rollback) || o->n_args != at + 1 ||
        option_flag_if_declared(o, "prefix") || option_flag_if_declared(o, "everything") ||
        rollback_target_field(o->args[at], arena))
        return;
    o->args[o->n_args++] = o->args[at];
    o->args[at] = "previous";
}

int cli_run_flag_rollback_command(const struct options *o, struct arena *arena)
{
    struct options without_verb = *o;
    const char *kind = o->of->name;
    without_verb.n_args--;
    memcpy(without_verb.args, o->args + 1, (size_t)o->n_args * sizeof(o->args[0]));
    if (o->n_args == 2 && !option_flag_if_declared(o, "prefix"))
        return cli_error(
            EXIT_USAGE,
            "%s rollback: requires the version to return to and the %s's name, as in confman "
            "%s rollback v3 NAME%s; confman %s history NAME lists the versions",
            kind, kind, kind, o->of == &flag_command ? ", or --prefix" : "", kind);
    return run_rollback(&without_verb, arena);
}

/* ---- confman rollback ---- */

static const struct cli_option opt_everything = {
    "everything", OPTION_FLAG, .text = "restore the configs, parents and flags of all environments"
};

static const struct cli_verb rollback_verbs[] = {
    { "REVISION|TIME|vVERSION [KEY...]", VERB_WRITES, run_rollback,
      .names = { NAMES_CONFIG, .arg = 1 },
      .options = { &opt_prefix, &opt_everything, &opt_environment, &opt_change_log, &opt_dry_run,
                   &opt_confirm, &opt_force, &opt_now, &opt_draft, &opt_rollout, &opt_wait,
                   &opt_watch, &opt_parts, &opt_emergency } },
    { 0 },
};

const struct cli_command rollback_command = {
    .name = "rollback",
    .group = GROUP_CONFIGS,
    .summary = "restore earlier versions of configs",
    .text = "restore configs to their values at a revision or a time, as a new change. You can "
            "restore the given keys, all keys below a prefix, or everything. For one key, v3 "
            "restores version 3, and confman rollback KEY the previous version. TIME can be a "
            "duration: 1h means one hour ago. For "
            "flags, see confman flag rollback",
    .example = "confman rollback 120 app/ --prefix --environment prod --dry-run",
    .verbs = rollback_verbs,
};
