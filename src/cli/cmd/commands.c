/* The list of all commands, and the dispatch of a command line to the handler of its verb. */
#include <fcntl.h>
#include <stdio_ext.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "base/nearest.h"
#include "cli/changes.h"
#include "cli/client.h"
#include "cli/cmd/cmd.h"
#include "cli/cmd/short_names.h"
#include "cli/connection.h"
#include "cli/dry_run.h"
#include "cli/help.h"
#include "cli/message.h"
#include "cli/missing.h"
#include "cli/options.h"
#include "cli/output.h"

static const struct cli_command server_command = { .name = "server",
                                                   .group = GROUP_OPERATIONS,
                                                   .summary = "run a server" };
static const struct cli_command etcd_command = {
    .name = "etcd", .group = GROUP_OTHERS, .summary = "run a server that takes etcd's flags"
};

static int run_version(const struct options *o, struct arena *arena)
{
    (void)arena;
    return cli_print_version(o->json);
}

static const struct cli_verb version_verbs[] = {
    { "", VERB_READS, .run = run_version },
    { 0 },
};

static const struct cli_command version_command = {
    .name = "version",
    .group = GROUP_OTHERS,
    .summary = "print the version",
    .text = "print the version of this program; `confman status` shows the servers' versions",
    .example = "confman version --json",
    .verbs = version_verbs,
    .local = true,
};

/* In the order in which the help overview lists them. The commands of a group are adjacent. */
/* clang-format off */
const struct cli_command *const cli_commands[] = {
    &project_command, &config_command, &environment_command, &run_command, &deliveries_command,
    &diff_command, &promote_command, &apply_command, &rollback_command, &undo_command,
    &draft_command, &rollout_command,
    &import_command, &export_command, &validate_command, &plan_command,
    &schema_command, &guard_command, &flag_command, &segment_command, &secret_command,
    &rotation_command,
    &database_command, &certificate_command, &pki_command, &service_command,
    &agent_command, &sync_command,
    &mesh_command, &put_command, &get_command, &del_command, &watch_command,
    &txn_command, &lease_command, &lock_command, &elect_command, &compact_command, &context_command,
    &login_command, &logout_command, &whoami_command, &who_can_command, &passwd_command,
    &auth_command, &user_command, &role_command, &service_account_command, &approle_command,
    &issuer_command,
    &quota_command, &reset_root_command, &init_command, &join_command, &join_token_command,
    &ca_command, &server_command, &cluster_command, &status_command, &doctor_command,
    &settings_command,
    &member_command, &value_command, &region_command, &snapshot_command, &seal_command,
    &timeline_command, &audit_command, &alarm_command, &hash_command, &defrag_command,
    &sink_command, &mirror_command, &etcd_command, &completion_command,
    &version_command, NULL
};
/* clang-format on */
enum { COMMANDS = sizeof(cli_commands) / sizeof(cli_commands[0]) - 1 };

const struct cli_command *cli_find_command(const char *name)
{
    for (int i = 0; i < COMMANDS; i++)
        if (strcmp(cli_commands[i]->name, name) == 0)
            return cli_commands[i];
    return NULL;
}

int cli_print_markdown_docs(void)
{
    help_print_markdown(cli_commands);
    return EXIT_DONE;
}

int cli_print_commands_tsv(void)
{
    help_print_commands_tsv(cli_commands);
    return EXIT_DONE;
}

int cli_print_requests_tsv(void)
{
    help_print_requests_tsv(cli_commands);
    return EXIT_DONE;
}

int cli_print_man_page(void)
{
    help_print_man(cli_commands);
    return EXIT_DONE;
}

static int unknown(const char *name)
{
    static const char *const advice[][2] = {
        { "list ls set delete rm remove history show describe create add enable disable approve",
          "name the noun before the verb, as in confman config list or confman flag set" },
        { "kv", "use confman secret for secrets, confman config for configs, or confman get for "
                "raw keys" },
        { "endpoint",
          "use confman status or confman doctor for health, or confman hash for hashkv" },
        { "cert certs", "use confman certificate" },
        { "env envs", "use confman environment" },
        { "backup backups restore", "use confman snapshot" },
        { "review reviews", "confman guard requires a review, and confman draft carries it out" },
        { "start serve ui web", "confman server runs a server, with the web UI at its address" },
    };
    const char *names[COMMANDS + 1] = { "help" };
    if (strncmp(name, "--endpoints", strlen("--endpoints")) == 0)
        return cli_error(EXIT_USAGE, "unknown option --endpoints; did you mean --endpoint?");
    if (option_find_single_dash_typo(name))
        return cli_error(EXIT_USAGE, "unknown option %.*s; did you mean --%s?",
                         (int)strcspn(name, "="), name, option_find_single_dash_typo(name));
    if (name[0] == '-')
        return cli_error(EXIT_USAGE,
                         "%.*s is not a global option; put it after the command. See confman help",
                         (int)strcspn(name, "="), name);
    for (size_t i = 0; i < sizeof(advice) / sizeof(*advice); i++)
        if (space_separated_list_contains(advice[i][0], name))
            return cli_error(EXIT_USAGE, "unknown command \"%s\"; %s", name, advice[i][1]);
    for (int i = 0; i < COMMANDS; i++)
        names[i + 1] = cli_commands[i]->name;
    const char *suggestion = nearest_word(name, names, COMMANDS + 1);
    const struct cli_command *c = suggestion ? cli_find_command(suggestion) : NULL;
    if (c && c->verbs && !command_has_verbs(c) && verb_is_destructive(c, c->verbs))
        suggestion = NULL;
    return suggestion
               ? cli_error(EXIT_USAGE, "unknown command \"%s\"; did you mean \"%s\"?", name,
                           suggestion)
               : cli_error(EXIT_USAGE, "unknown command \"%s\"; see confman help --all", name);
}

static bool is_help(const char *word)
{
    return space_separated_list_contains("help --help -h", word);
}

/* confman help [TERM | COMMAND [VERB]] */
static int help(int argc, char **argv)
{
    const char *words[2];
    int n = 0;
    bool all = argc && space_separated_list_contains("--all -a all", argv[0]);
    if (argc == 0 || all || argv[0][0] == '-' || is_help(argv[0])) {
        help_print_overview(cli_commands, cli_terms, all);
        return EXIT_DONE;
    }
    const struct cli_term *term = cli_find_term(argv[0]);
    const struct cli_command *c = cli_find_command(term ? term->name : argv[0]);
    if (!c)
        return unknown(argv[0]);
    if (term && argc == 1)
        help_print_term(term);
    for (; c->verbs && n < 2 && n + 1 < argc; n++) {
        words[n] = argv[n + 1];
        words[n] = command_resolve_alias(c, words, n);
    }
    help_print_command(c, words, n);
    return EXIT_DONE;
}

/* Warns about misspelled CONFMAN_ variables, because ignoring one could send the command to the
 * wrong cluster. */
static void warn_of_misspelled_variables(void)
{
    static const char *const names[] = { "ENDPOINT", "CONTEXT" };
    static const char prefix[] = "CONFMAN_";
    char given[32];
    for (char **entry = environ; *entry; entry++) {
        if (strncmp(*entry, prefix, strlen(prefix)) != 0)
            continue;
        const char *name = *entry + strlen(prefix);
        snprintf(given, sizeof(given), "%.*s", (int)strcspn(name, "="), name);
        const char *suggestion = nearest_word(given, names, sizeof(names) / sizeof(*names));
        if (suggestion && !space_separated_list_contains("ENDPOINT CONTEXT CONTEXTS", given))
            cli_error(EXIT_DONE, "warning: %s%s has no effect; did you mean %s%s?", prefix, given,
                      prefix, suggestion);
    }
}

/* The agent calls the Consul API, which may be plaintext while the other APIs have TLS. */
static bool agent_has_https(const struct options *o)
{
    return o->of == &agent_command && strstr(option_text_or(o, "servers", ""), "https://");
}

/* True if the verb would use "default" without --environment. Elsewhere that option is a filter, or
 * must be typed, as for a grant or a key. short_names.c handles secrets and services. */
static bool works_in_one_environment(const struct options *o)
{
    int at = verb_find_option(o->verb, "environment");
    if (at < 0 || o->verb->options[at] != &opt_environment)
        return false;
    const char *kind = option_text_if_declared(o, "kind");
    bool spans_all = option_flag_if_declared(o, "everything") ||
                     option_text_if_declared(o, "dir") ||
                     (o->of == &apply_command && cli_is_directory(o->args[0]));
    bool moves_keys = o->of == &import_command && option_text_if_declared(o, "to");
    return !spans_all && !moves_keys &&
           (!kind || space_separated_list_contains("config flag", kind));
}

/* Sets a command's own options from the variables that the SDKs read. connection_resolve_options
 * does that for the global options. */
static void apply_sdk_variables(struct options *o)
{
    bool run = o->of == &run_command, agent = o->of == &agent_command;
    bool may_cache = run && option_text_or(o, "cache-file", "unset")[0];
    const struct {
        const char *name, *option;
        bool applies;
    } variables[] = {
        { "CONFMAN_ENVIRONMENT", "environment", works_in_one_environment(o) },
        { "CONFMAN_CACHE_FILE", "cache-file", run },
        { "CONFMAN_CACHE_KEY_FILE", "cache-key-file", may_cache },
        { "CONFMAN_CLIENT", "client", run },
        { "CONFMAN_TOKEN_FILE", "token-file", agent },
        { "CONFMAN_CACERT", "cacert", agent_has_https(o) },
        { "CONFMAN_CERT", "cert", agent_has_https(o) },
        { "CONFMAN_KEY", "key", agent_has_https(o) },
    };
    for (size_t i = 0; i < sizeof(variables) / sizeof(*variables); i++) {
        const char *value = getenv(variables[i].name);
        if (variables[i].applies && value && value[0] && !option_given(o, variables[i].option))
            option_set(o, variables[i].option, value);
    }
}

/* The Consul API has no login. */
static void warn_of_sdk_variables(const struct options *o)
{
    const char *user = getenv("CONFMAN_USER");
    if (o->of == &agent_command && user && user[0] && !option_given(o, "token-file"))
        cli_error(EXIT_DONE,
                  "warning: CONFMAN_USER has no effect on confman agent; give --token-file");
}

/* True if the user has set CONFMAN_DRY_RUN for a verb that writes, but has not given --dry-run.
 * That variable has no effect in confman, so the verb would write although the user expects a dry
 * run. */
static bool dry_run_is_only_in_variable(const struct options *o)
{
    const char *value = getenv("CONFMAN_DRY_RUN");
    return value && value[0] &&
           !space_separated_list_contains("0 false False FALSE no off", value) &&
           o->verb->effect != VERB_READS && verb_uses_global_option(o->verb, "dry-run") &&
           !o->dry_run;
}

/* Prints a note if an environment does not exist, because a mistyped one looks empty. This takes
 * extra requests, so a script gets the note only if it has found nothing. */
static void note_unknown_environments(const struct options *o, bool empty)
{
    static const char *const names[] = { "environment", "to-environment" };
    if (o->verb->effect != VERB_READS || o->command || o->json || !(empty || isatty(STDERR_FILENO)))
        return;
    for (size_t i = 0; i < sizeof(names) / sizeof(*names); i++)
        if (option_text_if_declared(o, names[i]))
            cli_warn_if_unknown_environment(o, option_text(o, names[i]));
}

static int run(const struct cli_command *c, int argc, char **argv)
{
    struct options o;
    struct arena arena;
    int status = options_parse(c, argc, argv, &o);
    if (status != EXIT_DONE)
        return status;
    if (o.help) {
        help_print_command(c, o.args, o.n_args);
        return EXIT_DONE;
    }
    if (dry_run_is_only_in_variable(&o))
        return cli_error(EXIT_USAGE, "CONFMAN_DRY_RUN is not supported; nothing was done. Give "
                                     "--dry-run, or unset the variable to write");
    apply_sdk_variables(&o);
    warn_of_sdk_variables(&o);
    arena_open(&arena, &cli_heap);
    if (!c->offline && !o.verb->offline && !c->local) {
        warn_of_misspelled_variables();
        status = connection_resolve_options(&o, &arena);
    }
    cli_remember_arguments(argv);
    rollback_add_default_target(&o, &arena);
    if (status == EXIT_DONE && !c->local)
        status = short_names_expand(&o, &arena);
    if (status == EXIT_DONE)
        status = cli_run_or_dry_run_command(&o, &arena);
    bool empty = !__fpending(stdout) || c == &timeline_command;
    bool written = fflush(stdout) == 0;
    if (status == EXIT_DONE)
        note_unknown_environments(&o, empty);
    client_close_idle();
    short_names_close(&o);
    arena_close(&arena);
    return written ? status : cli_error(EXIT_REFUSED, "standard output cannot be written");
}

/* Opens /dev/null in place of each closed standard stream. Otherwise a socket could be assigned
 * that descriptor, and printed output would go to the socket. Stdin is opened write-only and the
 * others read-only, so that using the stream still fails. */
static void reserve_closed_streams(void)
{
    for (int fd = STDIN_FILENO; fd <= STDERR_FILENO; fd++)
        /* If fd is closed, it is the lowest free descriptor, so the open call below returns it. */
        if (fcntl(fd, F_GETFD) < 0)
            (void)open("/dev/null", (fd == STDIN_FILENO ? O_WRONLY : O_RDONLY) | O_CLOEXEC);
}

int cli_run(int argc, char **argv)
{
    reserve_closed_streams();
    alloc_heap(&cli_heap);
    jsonr_use(&cli_heap);
    terminal_start_escaping();
    int leading = argv_count_leading_global_options(argc, argv);
    if (leading == argc && argc && !is_help(argv[argc - 1]))
        return cli_error(EXIT_USAGE, "no command follows the options; see confman help");
    if (leading == argc)
        return help(0, NULL);
    const char *name = argv[leading];
    if (is_help(name))
        return help(argc - leading - 1, argv + leading + 1);
    argv_move_command_to_front(argv, leading);
    if (strcmp(name, "--version") == 0)
        name = "version";
    if (strcmp(name, "__complete") == 0)
        return cli_complete(argc - 1, argv + 1);
    if (strcmp(name, "__pkcs11") == 0)
        return cli_run_pkcs11_command(argc - 1, argv + 1);
    const struct cli_command *c = cli_find_command(name);
    if (c && !c->verbs)
        return cli_error(EXIT_USAGE,
                         "%s takes its own options, after its name; see confman %s --help", name,
                         name);
    return c ? run(c, argc - 1, argv + 1) : unknown(name);
}
