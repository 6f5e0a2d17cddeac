/* Prints help: the overview of all commands, the help for one command or verb, and the same content
 * as a Markdown reference and a man page. */
#include "cli/help.h"
#include <string.h>
#include "cli/options.h"
#include "io/terminal/terminal.h"

enum { COLUMN = 30, LINE_BYTES = 1024 };

#define VALUE_SYNTAX "A DURATION is written as 90s, 1h30m or 7d, a SIZE as 500MB or 2GiB."
#define VERB_SYNTAX "Most nouns, such as config, take the verbs list, get, set, delete and history."

/* The commands of the first help screen. */
static const char everyday[] = "project config environment run diff promote rollback draft rollout "
                               "flag secret service login server status timeline";

/* ---- layout ---- */

/* Prints text wrapped to the terminal width. The cursor is at column `at`; continuation lines are
 * indented by `indent`. */
static void wrap(const char *text, size_t at, size_t indent)
{
    size_t width = terminal_width();
    while (*text) {
        size_t n = strcspn(text, " ");
        if (at > indent && at + 1 + n > width) {
            printf("\n%*s", (int)indent, "");
            at = indent;
        } else if (at > indent) {
            putchar(' ');
            at++;
        }
        printf("%.*s", (int)n, text);
        at += n;
        text += n + (text[n] == ' ');
    }
    putchar('\n');
}

/* Prints a name and its text, with the text aligned at `column`. A long name gets its own line. */
static void print_row(const char *name, const char *text, size_t column)
{
    size_t len = strlen(name) + 2;
    if (len + 2 > column)
        printf("  %s\n%*s", name, (int)column, "");
    else
        printf("  %-*s", (int)column - 2, name);
    wrap(text, column, column);
}

/* ---- all commands ---- */

/* Scripts look for a command's name in the help, so a pipe gets all names. */
static void print_other_names(const struct cli_command *const *commands)
{
    char names[LINE_BYTES] = "Further commands:";
    for (; *commands; commands++)
        if (!space_separated_list_contains(everyday, (*commands)->name))
            snprintf(names + strlen(names), sizeof(names) - strlen(names), " %s",
                     (*commands)->name);
    wrap(names, 0, 0);
}

static void print_term_names(const struct cli_term *terms)
{
    char names[LINE_BYTES] = "confman help TERM explains a basic term:";
    for (; terms->name; terms++)
        snprintf(names + strlen(names), sizeof(names) - strlen(names), " %s%c", terms->name,
                 terms[1].name ? ',' : '.');
    wrap(names, 0, 0);
}

void help_print_term(const struct cli_term *term)
{
    wrap(term->text, 0, 0);
    printf("\n  %s\n\nRead more in docs/%s, or on any server at\n/ui/manual.html?page=%s\n\n",
           term->example, term->page, term->page);
}

void help_print_overview(const struct cli_command *const *commands, const struct cli_term *terms,
                         bool all)
{
    static const char *const headings[] = {
        [GROUP_PROJECTS] = "Projects",
        [GROUP_CONFIGS] = "Configs",
        [GROUP_FEATURES] = "Flags, secrets, services",
        [GROUP_KEYS] = "Keys, as in etcd",
        [GROUP_ACCESS] = "Users and permissions",
        [GROUP_OPERATIONS] = "Operations",
        [GROUP_OTHERS] = "Others",
    };
    puts("confman: configs, flags, secrets, coordination and services in one server\n\n"
         "  confman server                 # its data is in ./data\n"
         "  confman project create shop    # in another terminal\n"
         "  export CONFMAN_PROJECT=shop\n"
         "  confman config set timeout 30 --type number -e dev");
    for (size_t i = 0; commands[i]; i++) {
        if (i == 0 || (all && commands[i]->group != commands[i - 1]->group)) {
            putchar('\n');
            terminal_print_heading(all ? headings[commands[i]->group] : "Everyday commands");
        }
        if (all || space_separated_list_contains(everyday, commands[i]->name))
            print_row(commands[i]->name, commands[i]->summary, 20);
    }
    putchar('\n');
    if (!all && !terminal_stdout_is_tty())
        print_other_names(commands);
    wrap(VERB_SYNTAX, 0, 0);
    print_term_names(terms);
    puts("confman help COMMAND [VERB] shows more, and confman help --all every command.\n"
         "--endpoint HOST:PORT, or CONFMAN_ENDPOINT, chooses the server (127.0.0.1:2379).");
    if (!all)
        return;
    wrap(VALUE_SYNTAX, 0, 0);
    puts("Exit status: 0 done, 1 refused or not found, 2 wrong usage, 3 no answer.");
}

/* ---- listing the options of a selection of verbs ---- */

struct selection {
    const struct cli_verb *verbs[COMMAND_VERBS_MAX];
    int n;
    const char *command;
};

static struct selection select_verbs(const struct cli_command *c, const char *const *words, int n)
{
    struct selection s = { .command = c->name };
    for (const struct cli_verb *v = c->verbs; v->usage; v++)
        if (verb_name_matches_leading_words(v, words, n))
            s.verbs[s.n++] = v;
    return s;
}

static bool declares(const struct cli_verb *v, const struct cli_option *option)
{
    int i = verb_find_option(v, option->name);
    return i >= 0 && v->options[i] == option;
}

/* Writes the option's help text. If only some of the selected verbs have the option, appends the
 * names of those verbs. */
static void describe(const struct selection *s, const struct cli_option *option,
                     char out[LINE_BYTES])
{
    char names[LINE_BYTES / 2] = "";
    bool is_namespace = false;
    int n = 0;
    for (int i = 0; i < s->n; i++) {
        const struct cli_verb *v = s->verbs[i];
        size_t used = strlen(names);
        if (!declares(v, option))
            continue;
        is_namespace = strcmp(option->name, "ns") == 0 && verb_find_option(v, "namespace") < 0;
        const char *separator = n++ ? ", " : ". Applies to: ";
        if (verb_name_length(v))
            snprintf(names + used, sizeof(names) - used, "%s%.*s", separator, verb_name_length(v),
                     v->usage);
        else
            snprintf(names + used, sizeof(names) - used, "%s%s %s", separator, s->command,
                     v->usage);
    }
    snprintf(out, LINE_BYTES, "%s%s%s", option->text, is_namespace ? "; also --namespace" : "",
             n < s->n ? names : "");
}

typedef void option_printer(const struct cli_option *option, const char *text);

/* Prints each option of the selected verbs once. */
static void each_option(const struct selection *s, option_printer *print)
{
    char text[LINE_BYTES];
    for (int i = 0; i < s->n; i++)
        for (int k = 0; k < VERB_OPTIONS_MAX && s->verbs[i]->options[k]; k++) {
            const struct cli_option *option = s->verbs[i]->options[k];
            int first = 0;
            while (first < i && !declares(s->verbs[first], option))
                first++;
            if (first < i)
                continue;
            describe(s, option, text);
            print(option, text);
        }
}

static const struct selection globals = { { &cli_globals }, 1, "" };

/* ---- one command ---- */

static void print_option(const struct cli_option *option, const char *text)
{
    char left[LINE_BYTES], letter[8] = "";
    if (option_short_letter_for_name(option->name))
        snprintf(letter, sizeof(letter), "-%c, ", option_short_letter_for_name(option->name));
    snprintf(left, sizeof(left), "%s--%s%s%s", letter, option->name, option->value ? " " : "",
             option->value ? option->value : "");
    print_row(left, text, COLUMN);
}

static void print_options(const char *heading, const struct selection *s)
{
    bool any = false;
    for (int i = 0; i < s->n; i++)
        any = any || s->verbs[i]->options[0];
    if (!any)
        return;
    terminal_print_heading(heading);
    each_option(s, print_option);
    putchar('\n');
}

static void print_globals(const struct selection *s)
{
    terminal_print_heading("Options of every command");
    for (int i = 0; i < VERB_OPTIONS_MAX && cli_globals.options[i]; i++) {
        const struct cli_option *option = cli_globals.options[i];
        bool used = false;
        for (int k = 0; k < s->n; k++)
            used = used || (verb_uses_global_option(s->verbs[k], option->name) &&
                            verb_find_option(s->verbs[k], option->name) < 0);
        if (used)
            print_option(option, option->text);
    }
    putchar('\n');
}

static void print_title(const struct cli_command *c, const char *usage, const char *text)
{
    char line[LINE_BYTES];
    snprintf(line, sizeof(line), "confman %s%s%s", c->name, *usage ? " " : "", usage);
    terminal_print_heading(line);
    printf("  ");
    wrap(text, 2, 2);
    putchar('\n');
}

/* Lists the common verbs first, under their common names, and then the others. */
static void print_verbs(const struct cli_command *c, const struct selection *s)
{
    const char *const common[] = { COMMON_VERBS };
    bool shown[COMMAND_VERBS_MAX] = { false };
    char usage[LINE_BYTES], text[LINE_BYTES];
    terminal_print_heading("Verbs");
    for (size_t k = 0; !c->own_names && k < sizeof(common) / sizeof(*common); k++) {
        const char *own = command_resolve_alias(c, &common[k], 0);
        for (int i = 0; i < s->n; i++) {
            const struct cli_verb *v = s->verbs[i];
            if (!verb_name_matches_leading_words(v, &own, 1))
                continue;
            snprintf(usage, sizeof(usage), "%s%s", common[k], v->usage + strlen(own));
            snprintf(text, sizeof(text), "%s (also: %s)", v->text, own);
            print_row(usage, own == common[k] ? v->text : text, COLUMN);
            shown[i] = true;
        }
    }
    for (int i = 0; i < s->n; i++)
        if (!shown[i])
            print_row(s->verbs[i]->usage[0] ? s->verbs[i]->usage : "(no verb)", s->verbs[i]->text,
                      COLUMN);
    putchar('\n');
}

/* Takes the expert verbs out of a selection of several, and writes their names to `names`. */
static void set_expert_verbs_aside(struct selection *s, char names[LINE_BYTES])
{
    int kept = 0;
    for (int i = 0; i < s->n; i++) {
        const struct cli_verb *v = s->verbs[i];
        size_t len = strlen(names);
        if (v->expert && s->n > 1)
            snprintf(names + len, LINE_BYTES - len, "%s%.*s", len ? ", " : "", verb_name_length(v),
                     v->usage);
        else
            s->verbs[kept++] = v;
    }
    s->n = kept;
}

void help_print_command(const struct cli_command *c, const char *const *words, int n)
{
    if (!c->verbs) {
        print_title(c, "", c->summary);
        if (strcmp(c->name, "version") != 0)
            printf("confman %s --help lists its options.\n", c->name);
        return;
    }
    struct selection s = select_verbs(c, words, n);
    while (!s.n)
        s = select_verbs(c, words, --n);
    char experts[LINE_BYTES] = "";
    set_expert_verbs_aside(&s, experts);
    if (n && s.n == 1) {
        print_title(c, s.verbs[0]->usage, s.verbs[0]->text);
    } else {
        print_title(c, s.n > 1 ? "VERB" : s.verbs[0]->usage, c->text);
        printf("  %s\n\n", c->example);
    }
    if (s.n == 1 && s.verbs[0]->effect == VERB_DESTROYS)
        puts("  This cannot be undone. On a terminal it asks first.\n");
    else if (s.n == 1 && s.verbs[0]->risk)
        printf("  %s\n  On a terminal it asks first.\n\n", s.verbs[0]->risk);
    if (s.n > 1)
        print_verbs(c, &s);
    if (experts[0]) {
        terminal_print_heading("Expert verbs");
        printf("  ");
        wrap(experts, 2, 2);
        printf("  confman %s VERB --help describes each.\n\n", c->name);
    }
    print_options("Options", &s);
    if (!c->offline)
        print_globals(&s);
}

/* ---- reference pages ---- */

/* Prints help text as Markdown, with backticks around each --option. */
static void page_text(const char *text)
{
    bool in_code = false;
    while (*text) {
        size_t n = strspn(text, "abcdefghijklmnopqrstuvwxyz0123456789-");
        bool is_option = n > 2 && strncmp(text, "--", 2) == 0;
        const char *quote = is_option && !in_code ? "`" : "";
        if (*text == '`')
            in_code = !in_code;
        n = n ? n : 1;
        printf("%s%.*s%s", quote, (int)n, text, quote);
        text += n;
    }
}

static void page_option(const struct cli_option *option, const char *text)
{
    printf("- `--%s%s%s`", option->name, option->value ? " " : "",
           option->value ? option->value : "");
    if (option_short_letter_for_name(option->name))
        printf(", `-%c`", option_short_letter_for_name(option->name));
    printf(": ");
    page_text(text);
    putchar('\n');
}

static void page_command(const struct cli_command *c)
{
    struct selection s = select_verbs(c, NULL, 0);
    const char *usage = command_has_verbs(c) ? "" : c->verbs[0].usage;
    printf("\n## confman %s%s%s\n\n", c->name, *usage ? " " : "", usage);
    page_text(c->text);
    printf(".\n\n    %s\n\n", c->example);
    if (command_has_verbs(c)) {
        puts("| verb | description |\n|---|---|");
        for (const struct cli_verb *v = c->verbs; v->usage; v++) {
            printf("| `%s ", c->name);
            for (const char *at = v->usage; *at; at++)
                printf(*at == '|' ? "\\|" : "%c", *at);
            printf("` | ");
            page_text(v->text);
            puts(" |");
        }
        putchar('\n');
    }
    each_option(&s, page_option);
}

void help_print_markdown(const struct cli_command *const *commands)
{
    puts("# Command line\n\n"
         "Generated from the tables in `src/cli/cmd` by `make docs`.\n\n"
         "These commands work with any etcd v3 server: `put`, `get`, `del`, `watch`, `txn`, "
         "`lease`, `member`, `auth`, `user`, `role` (except `grant` and `revoke`), `mirror`, "
         "`lock`, `elect`, `alarm`, `defrag`, `hash`, `status` and `compact`. The other commands "
         "need a confman server.\n\n"
         "Exit status: 0 done, 1 refused or not found, 2 wrong usage, 3 the server cannot be "
         "reached or did not answer in time. In JSON, keys and values are strings when they are "
         "UTF-8, else `{\"base64\": ...}`.\n\n"
         "A verb refuses options that are not listed for it. It only warns of `--yes` where it "
         "asks nothing, and of a consent or `--dry-run` on a read. An option accepts "
         "several values only if it is defined as a list.\n\n"
         "Put `--` before an argument that starts with a dash and a letter. For a VALUE "
         "argument, `--` is required only if the value is `-h`, `-o` or `-e`. Without `--`, any "
         "other value that looks like an option, such as `-dry-run`, is refused. "
         "To pass the text `--dry-run` as the value of an option, use an equals sign: "
         "`--change-log=--dry-run`.\n\n" VERB_SYNTAX
         " `ls` is short for `list`, and `rm` for `delete`. `--namespace` and `--ns` are the same "
         "where a verb has only one of them, and so are "
         "`--change-log` and `--reason`.\n\n" VALUE_SYNTAX
         " A number without a unit means seconds or bytes, unless the option says otherwise.\n\n"
         "## Options of every command\n\n"
         "These options and `--environment` may also come before the command. A name in "
         "parentheses, such as CONFMAN_TOKEN, is an environment variable that sets the option.\n");
    each_option(&globals, page_option);
    for (; *commands; commands++)
        if ((*commands)->verbs)
            page_command(*commands);
}

/* Prints text for a man page, escaping hyphens and backslashes (man(7)). */
static void print_roff(const char *text)
{
    for (; *text; text++) {
        if (*text == '-')
            fputs("\\-", stdout);
        else if (*text == '\\')
            fputs("\\e", stdout);
        else
            putchar(*text);
    }
}

static void man_entry(const char *command, const char *usage, const char *text)
{
    printf(".TP\n\\fBconfman %s\\fR ", command);
    print_roff(usage);
    putchar('\n');
    print_roff(text);
    printf(".\n");
}

void help_print_man(const struct cli_command *const *commands)
{
    printf(".SH COMMANDS\nEach lists its options with \\fB\\-\\-help\\fR.\n");
    for (; *commands; commands++)
        for (const struct cli_verb *v = (*commands)->verbs; v && v->usage; v++)
            man_entry((*commands)->name, v->usage, v->text ? v->text : (*commands)->text);
}

/* ---- printing the command tables as TSV, for tests ---- */

void help_print_commands_tsv(const struct cli_command *const *commands)
{
    static const char *const effects[] = { "reads", "writes", "destroys" };
    for (; *commands; commands++)
        for (const struct cli_verb *v = (*commands)->verbs; v && v->usage; v++) {
            printf("%s%s%.*s\t%s\t%d\t%d\t", (*commands)->name, verb_name_length(v) ? " " : "",
                   verb_name_length(v), v->usage, effects[v->effect],
                   verb_uses_global_option(v, "dry-run"), verb_uses_global_option(v, "yes"));
            for (int i = 0; i < VERB_OPTIONS_MAX && v->options[i]; i++)
                printf(" %s%s", v->options[i]->name, v->options[i]->value ? "=" : "");
            putchar('\n');
        }
}

void help_print_requests_tsv(const struct cli_command *const *commands)
{
    for (; *commands; commands++)
        for (const struct cli_verb *v = (*commands)->verbs; v && v->usage; v++)
            if (v->path)
                printf("%s%s%.*s\t%s\t%s\t%s\n", (*commands)->name, verb_name_length(v) ? " " : "",
                       verb_name_length(v), v->usage, v->method, v->path, v->body ? v->body : "");
}
