/* Parses a command line according to the command's table of verbs. An option may come before the
 * verb, so parsing has two passes. The first splits the words into arguments and options, and the
 * second checks each option against the verb. */
#include <ctype.h>
#include <stdio.h>
#include <string.h>
#include "base/nearest.h"
#include "cli/document.h"
#include "cli/message.h"
#include "cli/options.h"

enum { TYPED_MAX = 512, NAME_BYTES = 128 };

/* ---- global options ---- */

static const struct cli_option globals[] = {
    { "endpoint", OPTION_TEXT, "HOST:PORT|unix:PATH,...",
      .text = "servers to try in turn (CONFMAN_ENDPOINT)" },
    { "context", OPTION_TEXT, "NAME",
      .text = "use this context instead of the current one (CONFMAN_CONTEXT)" },
    { "project", OPTION_TEXT, "NAME",
      .text = "work in this project, with short names; '' for none (CONFMAN_PROJECT)" },
    { "output", OPTION_TEXT, "table|json", .text = "the output format" },
    { "json", OPTION_FLAG, .text = "the same as --output json" },
    { "timeout", OPTION_MS, "DURATION",
      .text = "how long to wait for the server (CONFMAN_TIMEOUT; default: 5s)" },
    { "cacert", OPTION_TEXT, "FILE",
      .text = "CA certificates to trust (PEM); turns TLS on (CONFMAN_CACERT)" },
    { "cert", OPTION_TEXT, "FILE", .text = "client certificate in PEM (CONFMAN_CERT)" },
    { "key", OPTION_TEXT, "FILE", .text = "private key of --cert, in PEM (CONFMAN_KEY)" },
    { "insecure-skip-tls-verify", OPTION_FLAG,
      .text = "use TLS, but trust any server (CONFMAN_INSECURE_SKIP_TLS_VERIFY)" },
    { "user", OPTION_TEXT, "NAME[:PASSWORD]",
      .text = "log in as this user (CONFMAN_USER); prompts if there is no PASSWORD" },
    { "password-file", OPTION_TEXT, "FILE",
      .text = "read the password of --user from this file; - is standard input "
              "(CONFMAN_PASSWORD_FILE)" },
    { "token", OPTION_TEXT, "TOKEN", .text = "a token to authenticate with (CONFMAN_TOKEN)" },
    { "token-file", OPTION_TEXT, "FILE",
      .text = "read the token from this file, again when it changes (CONFMAN_TOKEN_FILE)" },
    { "token-command", OPTION_TEXT, "COMMAND",
      .text = "get the token from this shell command, again before it expires "
              "(CONFMAN_TOKEN_COMMAND)" },
    { "session", OPTION_TEXT, "FILE",
      .text = "session token file, to read your own writes in any region (CONFMAN_SESSION)" },
    { "consistency", OPTION_TEXT, "LEVEL",
      .text = "linearizable, serializable, session, home or GLOBAL_QUORUM" },
    { "confirm-deletions", OPTION_NUMBER, "N",
      .text = "allow deleting up to N keys that regions share" },
    { "dry-run", OPTION_FLAG, .text = "check a write and show what it would do; change nothing" },
    { "yes", OPTION_FLAG, .text = "do not ask before data is destroyed" },
    { "help", OPTION_FLAG, .text = "show this text" },
};

const struct cli_verb cli_globals = {
    .usage = "",
    .options = { &globals[0],  &globals[1],  &globals[2],  &globals[3],  &globals[4],  &globals[5],
                 &globals[6],  &globals[7],  &globals[8],  &globals[9],  &globals[10], &globals[11],
                 &globals[12], &globals[13], &globals[14], &globals[15], &globals[16], &globals[17],
                 &globals[18], &globals[19], &globals[20] },
};

/* Copies the parsed global options from `g` to the named fields of `out`, such as out->endpoint. */
static int apply_globals(const struct options *g, struct options *out)
{
    const char *output = option_text(g, "output");
    out->endpoint = option_text(g, "endpoint");
    out->context_name = option_text(g, "context");
    out->project = option_text(g, "project");
    out->user = option_text(g, "user");
    out->token = option_text(g, "token");
    out->token_file = option_text(g, "token-file");
    out->token_command = option_text(g, "token-command");
    out->session = option_text(g, "session");
    out->timeout_given = option_given(g, "timeout");
    out->timeout_ms = out->timeout_given ? option_number(g, "timeout") : 5000;
    out->insecure_given = option_given(g, "insecure-skip-tls-verify");
    out->cacert = option_text(g, "cacert");
    out->cert = option_text(g, "cert");
    out->key = option_text(g, "key");
    out->insecure_skip_verify = option_flag(g, "insecure-skip-tls-verify");
    out->password_file = option_text(g, "password-file");
    out->consistency = option_text(g, "consistency");
    out->confirm_deletions = option_number(g, "confirm-deletions");
    out->dry_run = option_flag(g, "dry-run");
    out->yes = option_flag(g, "yes");
    out->json = output ? strcmp(output, "json") == 0 : option_flag(g, "json");
    if (output && !out->json && strcmp(output, "table") != 0)
        return cli_error(EXIT_USAGE, "--output must be table or json, not \"%s\"", output);
    if (!!out->token + !!out->token_file + !!out->token_command > 1)
        return cli_error(EXIT_USAGE, "give only one of --token, --token-file and --token-command");
    if (option_flag(g, "json") && !out->json)
        return cli_error(EXIT_USAGE, "--json and --output table exclude each other");
    return EXIT_DONE;
}

/* ---- names ---- */

static const char *const short_forms[][2] = {
    { "-h", "help" }, { "-o", "output" }, { "-y", "yes" }, { "-e", "environment" }
};
enum { SHORT_FORMS = sizeof(short_forms) / sizeof(short_forms[0]) };

const char *option_name_from_arg(const char *arg)
{
    static char name[NAME_BYTES];
    size_t n = strcspn(arg, "=");
    for (int i = 0; i < SHORT_FORMS; i++)
        if (n == 2 && strncmp(arg, short_forms[i][0], 2) == 0)
            return short_forms[i][1];
    if (strncmp(arg, "--", 2) != 0 || !arg[2])
        return NULL;
    snprintf(name, sizeof(name), "%.*s", (int)n - 2, arg + 2);
    return name;
}

char option_short_letter_for_name(const char *name)
{
    for (int i = 0; i < SHORT_FORMS; i++)
        if (strcmp(name, short_forms[i][1]) == 0)
            return short_forms[i][0][1];
    return 0;
}

static const struct cli_option *find_global(const char *name)
{
    int i = name ? verb_find_option(&cli_globals, name) : -1;
    return i < 0 ? NULL : cli_globals.options[i];
}

const struct cli_option *option_lookup(const struct cli_command *c, const char *name)
{
    const struct cli_option *own = command_find_option(c, name);
    for (const struct cli_verb *v = c->verbs; v->usage && !own; v++)
        if (verb_resolve_option(v, name))
            own = command_find_option(c, verb_resolve_option(v, name));
    if (own || c->embedded || (c->offline && strcmp(name, "help") != 0))
        return own;
    return find_global(name);
}

/* Treats a word with a single dash, such as -env, as a mistyped long option. Returns the option
 * whose name it equals or abbreviates, or NULL. `verb` may be NULL. */
static const char *find_long_option(const struct cli_verb *verb, const char *word)
{
    const struct cli_verb *tables[] = { &cli_globals, verb };
    size_t n = strcspn(word + 1, "=");
    for (int k = 0; k < 2 && tables[k] && n > 1; k++)
        for (int i = 0; i < VERB_OPTIONS_MAX && tables[k]->options[i]; i++)
            if (strncmp(tables[k]->options[i]->name, word + 1, n) == 0)
                return tables[k]->options[i]->name;
    return n > 2 && strncmp(word + 1, "env", 3) == 0 ? "environment" : NULL;
}

const char *option_find_single_dash_typo(const char *arg)
{
    return arg[0] == '-' ? find_long_option(NULL, arg) : NULL;
}

const char *option_long_name_from_short_arg(const char *arg)
{
    if (arg[0] != '-' || !arg[1] || !arg[2] || arg[2] == '=' || find_long_option(NULL, arg))
        return NULL;
    return arg[1] == 'o' ? "output" : arg[1] == 'e' ? "environment" : NULL;
}

int argv_count_leading_global_options(int argc, char **argv)
{
    int n = 0;
    while (n < argc) {
        const char *attached = option_long_name_from_short_arg(argv[n]);
        const char *name = attached ? attached : option_name_from_arg(argv[n]);
        const struct cli_option *option = find_global(name);
        if (!option && !(name && strcmp(name, "environment") == 0))
            return n;
        n += attached || (option && option->type == OPTION_FLAG) || strchr(argv[n], '=') ? 1 : 2;
    }
    return argc;
}

void argv_move_command_to_front(char **argv, int n_global_option_words)
{
    char *name = argv[n_global_option_words];
    memmove(argv + 1, argv, (size_t)n_global_option_words * sizeof(*argv));
    argv[0] = name;
}

/* ---- errors ---- */

/* The command and the name of its verb, such as "config set". Valid until the next call. */
static const char *title(const struct options *o)
{
    static char text[NAME_BYTES];
    int n = o->verb ? verb_name_length(o->verb) : 0;
    snprintf(text, sizeof(text), "%s%s%.*s", o->of->name, n ? " " : "", n, n ? o->verb->usage : "");
    return text;
}

/* The arguments in the verb's usage, such as "KEY VALUE". */
static const char *arguments_of(const struct cli_verb *v)
{
    const char *arguments = v->usage + verb_name_length(v);
    return *arguments ? arguments + (*arguments == ' ') : "no arguments";
}

/* Shows the usage, because other tools take as an option what is an argument here. */
static int no_such_option(const struct options *o, const char *dashes, const char *name)
{
    return cli_error(EXIT_USAGE, "%s: unknown option %s%s; %s%s%ssee confman %s --help%s", title(o),
                     dashes, name, o->verb ? "it wants " : "", o->verb ? arguments_of(o->verb) : "",
                     o->verb ? "; " : "", o->of->name,
                     !*dashes && name[2] ? ". To pass it as an argument, put -- before it" : "");
}

static int unknown_option(const struct options *o, const char *name)
{
    const struct cli_command *c = o->of;
    const char *names[(COMMAND_VERBS_MAX + 1) * VERB_OPTIONS_MAX];
    size_t n = 0;
    for (const struct cli_verb *v = c->verbs; v->usage; v++)
        for (int i = 0; i < VERB_OPTIONS_MAX && v->options[i]; i++)
            names[n++] = v->options[i]->name;
    for (int i = 0; i < VERB_OPTIONS_MAX && cli_globals.options[i]; i++)
        if (option_lookup(c, cli_globals.options[i]->name))
            names[n++] = cli_globals.options[i]->name;
    bool etcdctl_output = strcmp(name, "write-out") == 0 && option_lookup(c, "output");
    const char *suggestion = etcdctl_output ? "output" : NULL;
    for (size_t i = 0; i < n && !suggestion && strlen(name) > 2; i++)
        if (strncmp(names[i], name, strlen(name)) == 0) /* an abbreviation, such as --env */
            suggestion = names[i];
    suggestion = suggestion ? suggestion : nearest_word(name, names, n);
    return suggestion ? cli_error(EXIT_USAGE, "%s: unknown option --%s; did you mean --%s?",
                                  c->name, name, suggestion)
                      : no_such_option(o, "--", name);
}

static int bad_value(const struct cli_option *option, const char *text)
{
    static const char *const examples[] = {
        [OPTION_FLAG] = "true or false",
        [OPTION_NUMBER] = "a non-negative integer",
        [OPTION_HEX] = "an ID in hexadecimal",
        [OPTION_SECONDS] = "a duration in whole seconds, such as 30, 90s, 1h30m or 7d",
        [OPTION_MINUTES] = "a duration in whole minutes, such as 30, 90m or 2h",
        [OPTION_MS] = "a duration such as 500ms, 30s or 1m",
        [OPTION_SIZE] = "a size such as 1048576, 500MB or 2GiB",
    };
    if (option->value && strcmp(option->value, "REVISION") == 0)
        return cli_error(EXIT_USAGE,
                         "--%s requires a revision such as 120, not \"%s\"; confman config history "
                         "and confman flag history show the revision of each version",
                         option->name, text);
    return cli_error(EXIT_USAGE, "--%s requires %s, not \"%s\"", option->name,
                     examples[option->type], text);
}

/* Returns what to use instead of a verb that the command lacks, or NULL. It covers the common verbs
 * where they make no sense, and those that users try by analogy with other tools. */
static const char *advise(const struct cli_command *c, const char *word)
{
    static const char *const advice[][3] = {
        /* The commands (NULL for all), the words, and the advice ("" if the word is a command). */
        { "config flag", "rollback diff apply import export promote", "" },
        { NULL, "login logout whoami", "" },
        { NULL, "use-context", "use confman context use" },
        { NULL, "set-context", "use confman context add" },
        { NULL, "get-contexts", "use confman context list" },
        { NULL, "current-context", "use confman context show" },
        { "project", "use switch select", "set CONFMAN_PROJECT, or give --project" },
        { "environment", "use switch select", "give -e NAME to each command" },
        { "environment", "create new",
          "confman environment add NAME adds one to a project, and confman environment set NAME "
          "creates a shared one" },
        { "config flag schema guard secret service service-account quota",
          "create add new update edit", "use the verb set, which creates or replaces" },
        { "flag", "on off toggle", "use the verbs enable and disable" },
        { "rollout", "set", "use confman rollout start KEY VALUE" },
        { "rollout", "delete rm remove stop cancel",
          "a rollout stays on record; the verb pause stops it, and abort rolls it back" },
        { "quota sink alarm", "get show", "use the verb list" },
        { "service", "history",
          "no history of instances is kept; use the verbs explain and watch" },
        { "context", "history", "a context is a local setting without history; use the verb get" },
    };
    for (size_t i = 0; i < sizeof(advice) / sizeof(*advice); i++)
        if ((!advice[i][0] || space_separated_list_contains(advice[i][0], c->name)) &&
            space_separated_list_contains(advice[i][1], word))
            return advice[i][2];
    return NULL;
}

/* Returns the verb that a mistyped word is closest to, unless it is destructive. A common verb is
 * no typo, so "get" never leads to "set". */
static const char *suggest_verb(const struct cli_command *c, const char *word, const char **known,
                                size_t n)
{
    const char *const common[] = { COMMON_VERBS };
    for (size_t i = 0; i < sizeof(common) / sizeof(*common); i++) {
        if (strcmp(word, common[i]) == 0)
            return NULL;
        if (command_resolve_alias(c, &common[i], 0) != common[i])
            known[n++] = common[i];
    }
    const char *nearest = nearest_word(word, known, n);
    const char *verb = nearest ? command_resolve_alias(c, &nearest, 0) : NULL;
    for (const struct cli_verb *v = c->verbs; verb && v->usage; v++)
        if (verb_name_matches_leading_words(v, &verb, 1) && verb_is_destructive(c, v))
            return NULL;
    return nearest;
}

static int unknown_verb(const struct options *o)
{
    char words[COMMAND_VERBS_MAX][NAME_BYTES], list[1024] = "";
    const char *known[2 * COMMAND_VERBS_MAX], *name = o->of->name;
    size_t n = 0;
    /* True if the user typed only the start of a longer verb, such as `quota` for `quota set`. */
    bool begun = false;
    for (const struct cli_verb *v = o->of->verbs; v->usage; v++)
        begun = begun || (o->n_args && verb_name_matches_leading_words(v, o->args, 1));
    for (const struct cli_verb *v = o->of->verbs; v->usage; v++) {
        size_t used = strlen(list);
        if (begun && !verb_name_matches_leading_words(v, o->args, 1))
            continue;
        snprintf(words[n], NAME_BYTES, "%.*s", (int)strcspn(v->usage, " "), v->usage);
        known[n] = words[n];
        snprintf(list + used, sizeof(list) - used, "%s%.*s", n++ ? ", " : "",
                 begun ? (int)strlen(v->usage) : verb_name_length(v), v->usage);
    }
    if (begun || !o->n_args)
        return cli_error(EXIT_USAGE, "%s: wants one of %s; see confman %s --help", name, list,
                         name);
    const char *advice = advise(o->of, o->args[0]);
    if (advice)
        return cli_error(EXIT_USAGE, "%s: \"%s\" is not a verb; %s%s", name, o->args[0],
                         *advice ? advice : "use confman ", *advice ? "" : o->args[0]);
    const char *suggestion = suggest_verb(o->of, o->args[0], known, n);
    return suggestion ? cli_error(EXIT_USAGE, "%s: \"%s\" is not a verb; did you mean \"%s\"?",
                                  name, o->args[0], suggestion)
                      : cli_error(EXIT_USAGE, "%s: \"%s\" is none of %s; see confman %s --help",
                                  name, o->args[0], list, name);
}

/* Returns how a word too many was probably meant, as a sentence for the end of a message. */
static const char *advise_on_extra_word(const struct cli_verb *v)
{
    if (strstr(v->usage, "-- COMMAND"))
        return " Put -- before the command.";
    if (strstr(v->usage, " VALUE") || strstr(v->usage, "TEXT") || strstr(v->usage, "JSON"))
        return " Put quotes around text with spaces.";
    if (verb_find_option(v, "field") >= 0)
        return " Name a field with --field.";
    if (verb_find_option(v, "to-environment") >= 0)
        return " Name two environments with -e and --to-environment.";
    return verb_find_option(v, "environment") >= 0 ? " Name an environment with -e." : "";
}

int cli_report_usage_error(const struct options *o)
{
    int min, max;
    if (!o->verb)
        return unknown_verb(o);
    const char *arguments = arguments_of(o->verb), *name = title(o);
    verb_get_arg_count_range(o->verb, &min, &max);
    if (o->n_args > max)
        return cli_error(EXIT_USAGE,
                         "%s: wants %s; \"%s\" is one word too many.%s See confman help %s", name,
                         arguments, o->args[max], advise_on_extra_word(o->verb), name);
    if (o->n_args > 0 && o->n_args == min - 1 && strchr(o->args[o->n_args - 1], '=') &&
        strstr(arguments, " VALUE"))
        return cli_error(EXIT_USAGE, "%s: wants %s as separate words; replace the = by a space",
                         name, arguments);
    return cli_error(EXIT_USAGE, "%s: wants %s; see confman %s --help", name, arguments, name);
}

/* ---- splitting the words ---- */

struct parser {
    struct options *out;
    char **words; /* the words that have not been parsed yet */
    int left;
    struct typed {
        /* The option's declaration, which may be global or belong to any verb of the command. */
        const struct cli_option *option;
        const char *text;
        char synonym[16]; /* the name that was typed, if it is not the declared one */
    } typed[TYPED_MAX];
    int n_typed;
    const char *dashed; /* an unknown option that may be an argument, such as the key -x7Qa */
};

static const char *take_word(struct parser *p)
{
    p->left--;
    return *p->words++;
}

static int add_argument(struct options *o, const char *word)
{
    if (o->n_args == VERB_ARGS_MAX)
        return cli_error(EXIT_USAGE, "%s: \"%s\" is one word too many; the limit is %d", title(o),
                         word, VERB_ARGS_MAX);
    if (!o->verb && strcmp(word, "help") == 0) {
        o->help = true;
        return EXIT_DONE;
    }
    o->args[o->n_args] = word;
    o->args[o->n_args] = command_resolve_alias(o->of, o->args, o->n_args);
    o->verb = command_find_verb(o->of, o->args, ++o->n_args);
    return EXIT_DONE;
}

/* Refuses a value that looks like an option, as in `--user --json` or `--opt $EMPTY --dry-run`.
 * `of` is the option that would take the value, or NULL for a positional argument. */
static int check_value_is_no_option(const struct options *o, const char *word,
                                    const struct cli_option *of)
{
    const char *name = option_name_from_arg(word);
    if (!name && word[0] == '-')
        name = find_long_option(o->verb, word);
    /* For a word such as -eprod or -ojson, print only the first two characters, because the word
     * may really be a password. */
    const char *hidden = name ? "" : "...";
    int shown = name ? (int)strcspn(word, "=") : 2;
    name = name ? name : option_long_name_from_short_arg(word);
    const struct cli_option *meant = name ? option_lookup(o->of, name) : NULL;
    if (meant && of)
        return cli_error(EXIT_USAGE,
                         "--%s requires %s, but %.*s%s follows it; nothing was done. If that is "
                         "the value, write --%s=%s",
                         of->name, of->value, shown, word, hidden, of->name, of->value);
    if (meant)
        return cli_error(EXIT_USAGE,
                         "%s: %.*s%s looks like the option --%s; nothing was done. To pass it as "
                         "the value, put -- before it",
                         title(o), shown, word, hidden, meant->name);
    return EXIT_DONE;
}

/* Parses the option `name` and its value. `attached` is the value if it was in the same word, as in
 * --limit=3, and otherwise NULL. */
static int add_named_option(struct parser *p, const char *name, const char *attached)
{
    const char *text = "true";
    const struct cli_option *option = option_lookup(p->out->of, name);
    int64_t number;
    if (!option)
        return unknown_option(p->out, name);
    if (attached)
        text = attached;
    else if (option->type != OPTION_FLAG && !p->left)
        return cli_error(EXIT_USAGE, "--%s requires %s", option->name, option->value);
    else if (option->type != OPTION_FLAG)
        text = take_word(p);
    if (!attached && check_value_is_no_option(p->out, text, option) != EXIT_DONE)
        return EXIT_USAGE;
    if (!option_parse(option->type, text, &number))
        return bad_value(option, text);
    if (option->always && !number)
        return cli_error(EXIT_USAGE, "--%s cannot be switched off; remove it", option->name);
    if (p->n_typed == TYPED_MAX)
        return cli_error(EXIT_USAGE, "too many options; the limit is %d", TYPED_MAX);
    p->typed[p->n_typed++] = (struct typed){ option, text, "" };
    if (strcmp(name, option->name) != 0)
        snprintf(p->typed[p->n_typed - 1].synonym, sizeof(p->typed->synonym), "%s", name);
    if (option == find_global("help"))
        p->out->help = number != 0;
    return EXIT_DONE;
}

static int add_option(struct parser *p, const char *word)
{
    const char *equals = strchr(word, '=');
    return add_named_option(p, option_name_from_arg(word), equals ? equals + 1 : NULL);
}

static const char *suggest_long_option(const struct options *o, const char *word)
{
    bool etcdctl_output = word[1] == 'w' && strcspn(word, "=") == 2;
    return etcdctl_output && option_lookup(o->of, "output") ? "output"
                                                            : find_long_option(o->verb, word);
}

/* Takes a word such as -x7Qa as an argument if a required one is due, since keys can look so. */
static int add_unknown_dashed_word(struct parser *p, const char *word)
{
    int min = 0, max;
    if (p->out->verb)
        verb_get_arg_count_range(p->out->verb, &min, &max);
    if (p->out->n_args >= min || !word[2] || p->dashed)
        return no_such_option(p->out, "", word);
    p->dashed = word;
    return add_argument(p->out, word);
}

/* Parses a word such as -o or -Xmx1g, which is normally a short option. If the verb expects a value
 * at this position, the word is taken as that value instead, as in `config set opts -Xmx1g`. Two
 * things remain options even at that position: -h, and a known option followed by its argument,
 * such as `-o json`. */
static int add_dashed_word(struct parser *p, const char *word)
{
    const struct options *o = p->out;
    const char *name = option_name_from_arg(word);
    bool known = name && option_lookup(o->of, name), help = strcmp(word, "-h") == 0;
    bool value_due = o->verb && verb_arg_may_start_with_dash(o->verb, o->n_args);
    bool has_value =
        known && option_lookup(o->of, name)->value && !word[2] && p->left && p->words[0][0] != '-';
    if (help && value_due)
        cli_error(EXIT_DONE, "%s: nothing was done. To pass -h as a value, put -- before it",
                  title(o));
    if (known && (!value_due || has_value || help))
        return add_option(p, word);
    if (value_due)
        return check_value_is_no_option(o, word, NULL) == EXIT_DONE ? add_argument(p->out, word)
                                                                    : EXIT_USAGE;
    const char *meant = suggest_long_option(o, word);
    if (meant)
        return cli_error(EXIT_USAGE, "%s: unknown option %.*s; did you mean --%s?", title(o),
                         (int)strcspn(word, "="), word, meant);
    name = option_long_name_from_short_arg(word);
    if (name && option_lookup(o->of, name))
        return add_named_option(p, name, word + 2); /* an attached value, as in -eprod */
    return add_unknown_dashed_word(p, word);
}

/* Accepts p->dashed as an argument only if the verb has room for it. */
static int check_dashed_word(const struct parser *p, int max)
{
    if (p->out->n_args > max)
        return no_such_option(p->out, "", p->dashed);
    return cli_error(EXIT_DONE,
                     "warning: %.2s... is an argument here, not an option. To pass it without a "
                     "warning, put -- before it",
                     p->dashed);
}

/* Parses the words after "--". They are the command to run if the verb accepts one, and plain
 * arguments otherwise. */
static int add_rest(struct parser *p)
{
    int status = EXIT_DONE;
    if (p->out->verb && strstr(p->out->verb->usage, "-- COMMAND")) {
        p->out->command = p->left ? p->words : NULL;
        p->out->empty_command = !p->left;
        p->left = 0;
    }
    while (p->left && status == EXIT_DONE)
        status = add_argument(p->out, take_word(p));
    return status;
}

static int add_word(struct parser *p, const char *word)
{
    if (strcmp(word, "--") == 0)
        return add_rest(p);
    if (strncmp(word, "--", 2) == 0)
        return add_option(p, word);
    if (word[0] == '-' && isalpha((unsigned char)word[1]) && !strchr(word, ' ') &&
        !p->out->of->embedded)
        return add_dashed_word(p, word);
    return add_argument(p->out, word);
}

/* ---- checking the options against the verb ---- */

static int given_twice(const struct cli_option *option, const char *first, const char *second)
{
    if (option->value && strstr(option->value, ",..."))
        return cli_error(EXIT_USAGE, "--%s is given twice; give it once, with commas: --%s %s,%s",
                         option->name, option->name, first, second);
    return cli_error(EXIT_USAGE, "--%s is given twice, with different values; give it once",
                     option->name);
}

/* Stores an option's value. o->verb must declare the option. */
static int store(struct options *o, const struct typed *t)
{
    const char *name = t->option->name;
    struct option_value *value = &o->values[verb_find_option(o->verb, name)];
    struct option_list *given = &value->given;
    if (given->n && t->option->type != OPTION_LIST) {
        const struct cli_option *own = o->verb->options[verb_find_option(o->verb, name)];
        if (strcmp(given->items[0], t->text) != 0)
            return given_twice(own, given->items[0], t->text);
        given->n = 0;
    }
    if (given->n == OPTIONS_LIST_MAX)
        return cli_error(EXIT_USAGE, "--%s is given too often; the limit is %d", name,
                         OPTIONS_LIST_MAX);
    given->items[given->n++] = t->text;
    return option_parse(t->option->type, t->text, &value->number) ? EXIT_DONE : EXIT_USAGE;
}

static bool is_off(const struct cli_option *option, const char *text)
{
    return !text || (option->type == OPTION_FLAG && strcmp(text, "false") == 0);
}

/* An ID means the same in every project, and no verb is changed by the absence of a project. */
static bool is_harmless_project(const struct options *o, const char *name, const char *text)
{
    return strcmp(name, "project") == 0 &&
           (!text[0] || space_separated_list_contains("draft rollout", o->of->name));
}

/* Refuses an option that this verb does not use: one of another verb of the command, or a global
 * one. A consent that the verb never asks for is harmless, and so is a dry run of a read. */
static int check_undeclared(const struct options *o, const struct typed *t)
{
    const char *name = t->synonym[0] ? t->synonym : t->option->name, *verb = title(o);
    if (is_off(t->option, t->text))
        return EXIT_DONE;
    if (strcmp(name, "yes") == 0 || is_harmless_project(o, name, t->text) ||
        (o->verb->effect == VERB_READS &&
         space_separated_list_contains("dry-run force now confirm confirm-deletions", name)))
        return cli_error(EXIT_DONE, "warning: --%s has no effect on %s", name, verb);
    return cli_error(EXIT_USAGE, "%s does not support --%s; nothing was done. See confman help %s",
                     verb, name, verb);
}

static const char *explain_exclusion(const char *option, const char *excluded)
{
    return space_separated_list_contains("draft add-to", option) && strcmp(excluded, "rollout") == 0
               ? "; propose the draft first, and then roll it out: confman draft publish ID "
                 "--rollout [--watch METRIC]"
               : "";
}

static int check_exclusions(const struct options *o)
{
    const struct cli_option *const *all = o->verb->options;
    for (int i = 0; i < VERB_OPTIONS_MAX && all[i]; i++)
        for (int k = 0; k < VERB_OPTIONS_MAX && all[k]; k++)
            if (space_separated_list_contains(all[i]->excludes, all[k]->name) &&
                !is_off(all[i], o->values[i].given.items[0]) &&
                !is_off(all[k], o->values[k].given.items[0]))
                return cli_error(EXIT_USAGE, "--%s and --%s exclude each other%s", all[i]->name,
                                 all[k]->name, explain_exclusion(all[i]->name, all[k]->name));
    return EXIT_DONE;
}

/* Returns the verb's own name for a typed option. In a verb that covers secrets and services,
 * --namespace is that of the services if --kind says so. */
static const char *own_name(const struct parser *p, const char *name)
{
    const struct cli_verb *v = p->out->verb;
    const char *own = verb_resolve_option(v, name);
    for (const struct typed *t = p->typed; t < p->typed + p->n_typed; t++)
        if (strcmp(name, "namespace") == 0 && verb_find_option(v, "services") >= 0 &&
            strcmp(t->option->name, "kind") == 0 && strcmp(t->text, "service") == 0)
            return "services";
    return own ? own : name;
}

static int bind_options(struct parser *p)
{
    struct options *o = p->out, global = { .verb = &cli_globals };
    int status = EXIT_DONE;
    for (struct typed *t = p->typed; t < p->typed + p->n_typed && status == EXIT_DONE; t++) {
        const char *name = own_name(p, t->option->name);
        if (strcmp(name, t->option->name) != 0)
            t->option = command_find_option(o->of, name);
        /* An option such as --dry-run can be both global and declared by the verb. It is then
         * stored in both places. */
        bool own = verb_find_option(o->verb, name) >= 0;
        bool shared = find_global(name) && verb_uses_global_option(o->verb, name) &&
                      !((o->of->local || own) && strncmp(name, "token-", 6) == 0);
        status = own ? store(o, t) : shared ? EXIT_DONE : check_undeclared(o, t);
        if (shared && status == EXIT_DONE)
            status = store(&global, t);
    }
    if (status == EXIT_DONE)
        status = apply_globals(&global, o);
    if (status == EXIT_DONE && o->verb->effect != VERB_READS && o->consistency &&
        strcasecmp(o->consistency, "serializable") == 0)
        cli_error(EXIT_DONE, "warning: --consistency serializable has no effect on writes");
    return status == EXIT_DONE ? check_exclusions(o) : status;
}

/* With --file, the last argument is "-", or like the NAME=- of a secret ends with it. */
static int add_file_argument(const struct parser *p)
{
    struct options *o = p->out;
    int declared = verb_find_option(o->verb, "file"), last = 0;
    bool given = false;
    for (int i = 0; i < p->n_typed; i++)
        given = given || strcmp(p->typed[i].option->name, "file") == 0;
    if (!given || declared < 0 || o->verb->options[declared] != &opt_file)
        return EXIT_DONE;
    while (*verb_get_usage_suffix(o->verb, last + 1))
        last++;
    if (o->n_args <= last)
        return o->n_args == last ? add_argument(o, "-") : cli_report_usage_error(o);
    for (int i = last; i < o->n_args; i++) {
        const char *equals = strchr(o->args[i], '=');
        if (strcmp(equals && strchr(o->verb->usage, '=') ? equals + 1 : o->args[i], "-") == 0)
            return EXIT_DONE;
    }
    return cli_error(EXIT_USAGE, "%s: --file replaces the last argument; give only one of them",
                     title(o));
}

int options_parse(const struct cli_command *c, int argc, char **argv, struct options *out)
{
    struct parser p = { .out = out, .words = argv, .left = argc };
    int status = EXIT_DONE, min, max;
    *out = (struct options){ .of = c, .verb = command_find_verb(c, NULL, 0) };
    while (p.left && status == EXIT_DONE)
        status = add_word(&p, take_word(&p));
    if (status != EXIT_DONE || out->help)
        return status;
    if (!out->verb)
        return cli_report_usage_error(out);
    if (add_file_argument(&p) != EXIT_DONE)
        return EXIT_USAGE;
    verb_get_arg_count_range(out->verb, &min, &max);
    if (p.dashed && check_dashed_word(&p, max) != EXIT_DONE)
        return EXIT_USAGE;
    return out->n_args < min || out->n_args > max ? cli_report_usage_error(out) : bind_options(&p);
}
