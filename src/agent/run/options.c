/* Validates the options of `confman run`. */
#include <string.h>
#include "agent/run/run.h"
#include "cli/message.h"
#include "cli/output.h"
#include "io/process/process.h"

enum { SPREAD_MAX_S = 7 * 86400, RELOAD_MAX_S = 86400 };

static int take_action(const struct options *o, struct on_change *change)
{
    const char *what = option_text_or(o, "on-change", "restart");
    if (!o->command && !option_given(o, "on-change")) {
        change->action = option_flag(o, "once") ? ACTION_NONE : ACTION_WRITE;
    } else if (strcmp(what, "restart") == 0) {
        change->action = ACTION_RESTART;
    } else if (strcmp(what, "none") == 0) {
        change->action = ACTION_NONE;
    } else if (strncmp(what, "exec:", 5) == 0 && what[5]) {
        change->action = ACTION_EXEC;
        change->command = what + 5;
    } else if (strncmp(what, "signal:", 7) == 0 &&
               (change->signal = process_signal_of(what + 7)) != 0) {
        change->action = ACTION_SIGNAL;
    } else {
        return cli_error(EXIT_USAGE,
                         "run: --on-change wants restart, signal:NAME (such as HUP, or a number), "
                         "exec:COMMAND or none, not \"%s\"",
                         what);
    }
    for (int i = 0; i < option_list(o, "map")->n + option_list(o, "file")->n; i++) {
        const struct option_list *list =
            i < option_list(o, "map")->n ? option_list(o, "map") : option_list(o, "file");
        const char *one =
            list->items[i < option_list(o, "map")->n ? i : i - option_list(o, "map")->n];
        const char *equals = strchr(one, '=');
        if (!equals || equals == one || (list == option_list(o, "file") && !equals[1]))
            return cli_error(EXIT_USAGE, "run: --%s wants %s, not \"%s\"",
                             list == option_list(o, "map") ? "map" : "file",
                             list == option_list(o, "map") ? "KEY=VARIABLE" : "KEY=PATH", one);
    }
    return EXIT_DONE;
}

static int check_program(const struct options *o, const struct on_change *change)
{
    static const char *const lasting[] = { "on-change", "spread" };
    bool once = option_flag(o, "once");
    if (o->command)
        return once ? cli_error(EXIT_USAGE, "run: --once starts no program; to start one and "
                                            "ignore changes, use --on-change none")
                    : EXIT_DONE;
    if (o->empty_command) /* as from a script's unset variable */
        return cli_error(EXIT_USAGE,
                         "run: wants a program after --; to only write files, omit the --");
    if (option_given(o, "service"))
        return cli_error(EXIT_USAGE, "run: --service needs a program after --");
    for (size_t i = 0; i < sizeof(lasting) / sizeof(lasting[0]); i++)
        if (once && option_given(o, lasting[i]))
            return cli_error(EXIT_USAGE, "run: --%s cannot be used with --once", lasting[i]);
    if (option_given(o, "on-change") && change->action != ACTION_EXEC)
        return cli_error(EXIT_USAGE, "run: without a program after --, --on-change must be "
                                     "exec:COMMAND");
    return EXIT_DONE;
}

static int check_repeated_keys(const struct options *o, const char *option)
{
    const struct option_list *list = option_list(o, option);
    for (int i = 0; i < list->n; i++) {
        size_t len = strcspn(list->items[i], "=") + 1;
        int first = 0;
        while (strncmp(list->items[first], list->items[i], len) != 0)
            first++;
        if (strcmp(list->items[first], list->items[i]) != 0)
            return cli_error(EXIT_USAGE, "run: --%s %s and --%s %s name the same config; give one",
                             option, list->items[first], option, list->items[i]);
    }
    return EXIT_DONE;
}

static int check_secret_options(const struct options *o, const struct on_change *change)
{
    if (change->action == ACTION_NONE && option_given(o, "spread"))
        return cli_error(EXIT_USAGE, "run: --spread cannot be used with --on-change none");
    if (option_number(o, "spread") > SPREAD_MAX_S)
        return cli_error(EXIT_USAGE, "run: --spread must be at most 7 days");
    return EXIT_DONE;
}

static int check_reload_timeout(const struct options *o, const struct on_change *change)
{
    int64_t seconds = option_number_or(o, "reload-timeout", 1);
    if (option_given(o, "reload-timeout") && change->action != ACTION_EXEC)
        return cli_error(EXIT_USAGE, "run: --reload-timeout needs --on-change exec:COMMAND");
    if (seconds < 1 || seconds > RELOAD_MAX_S)
        return cli_error(EXIT_USAGE, "run: --reload-timeout must be between 1 second and 1 day");
    return EXIT_DONE;
}

static int check_certificate_options(const struct options *o)
{
    static const char *const parts[] = { "certificate-dir", "certificate-ttl", "certificate-port",
                                         "certificate-ca" };
    bool wanted = option_given(o, "certificate");
    for (size_t i = 0; i < sizeof(parts) / sizeof(parts[0]); i++)
        if (!wanted && option_given(o, parts[i]))
            return cli_error(EXIT_USAGE, "run: --%s has no effect without --certificate", parts[i]);
    if (wanted && !option_text_or(o, "certificate-dir", "")[0])
        return cli_error(EXIT_USAGE, "run: --certificate needs --certificate-dir for its files");
    if (wanted && !o->project)
        return cli_error(EXIT_USAGE, "run: certificates belong to a project; use an application's "
                                     "key, or give --project and -e");
    if (option_number(o, "certificate-port") > UINT16_MAX)
        return cli_error(EXIT_USAGE, "run: --certificate-port must be at most 65535");
    if (option_flag(o, "once") && option_given(o, "certificate-port"))
        return cli_error(EXIT_USAGE, "run: --certificate-port cannot be used with --once");
    return EXIT_DONE;
}

int run_check_options(const struct options *o, struct on_change *change)
{
    int status = take_action(o, change);
    if (status == EXIT_DONE)
        status = check_program(o, change);
    if (status == EXIT_DONE)
        status = service_registration_validate_options(o);
    if (status == EXIT_DONE)
        status = check_secret_options(o, change);
    if (status == EXIT_DONE)
        status = check_certificate_options(o);
    if (status == EXIT_DONE)
        status = check_reload_timeout(o, change);
    if (status == EXIT_DONE)
        status = check_repeated_keys(o, "map");
    if (status == EXIT_DONE)
        status = check_repeated_keys(o, "file");
    /* A project has set the prefix by now. */
    if (status == EXIT_DONE && !option_given(o, "prefix"))
        return cli_error(
            EXIT_USAGE, "run: give --prefix, such as --prefix app/, or select a project. "
                        "--prefix '' passes on all configs, including other applications' secrets");
    return status;
}
