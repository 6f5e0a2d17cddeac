/* Prints help: the overview of all commands, the help for one command or verb, and the same content
 * as a Markdown reference and a man page. */
#include <string.h>
#include "cli/cli_int.h"

/* ---- the overview table ---- */

/* The commands in the order of the overview. A row without text is a group heading. */
static const struct {
    const char *name, *text;
} overview[] = {
    { "Configs", NULL },
    { "config", "read, write and list configs" },
    { "environment", "choose which environment inherits from which" },
    { "run", "start a program with its configs" },
    { "deliveries", "see which programs run which revision" },
    { "diff", "compare revisions or environments" },
    { "apply", "change configs, flags and services together" },
    { "rollback", "restore configs as they were" },
    { "draft", "propose, review and publish changes" },
    { "rollout", "change configs and flags in waves, behind gates" },
    { "import", "read configs from a file or another system" },
    { "export", "write configs to a file" },
    { "batch", "see how far a large import is, or undo it" },
    { "schema", "say which values configs may have" },
    { "guard", "say how configs may be changed" },
    { "Flags, secrets, services", NULL },
    { "flag", "turn features on, for everybody or for some" },
    { "secret", "keep passwords and keys" },
    { "service", "register and find instances of services" },
    { "mesh", "mutual TLS between services, and who may call whom" },
    { "Keys, as in etcd", NULL },
    { "put", "write a key" },
    { "get", "read a key or a range" },
    { "del", "delete a key or a range" },
    { "watch", "print changes as they happen" },
    { "txn", "change several keys if conditions hold" },
    { "lease", "let keys end by themselves" },
    { "lock", "hold a lock while a command runs" },
    { "elect", "stand for election" },
    { "compact", "forget old revisions" },
    { "Users and rights", NULL },
    { "login", "log in" },
    { "logout", "end the session" },
    { "whoami", "show who you are, and your roles" },
    { "passwd", "change your password" },
    { "auth", "turn authentication on or off, and explain permissions" },
    { "user", "manage users" },
    { "role", "manage roles, and what they permit" },
    { "service-account", "manage keys for programs" },
    { "approle", "manage logins of Vault's clients" },
    { "quota", "bound what a prefix or a user may use" },
    { "Operations", NULL },
    { "server", "run a server" },
    { "cluster", "run several on this machine, for trying out" },
    { "status", "show how the server is" },
    { "member", "add, remove and list members" },
    { "value", "counters, sets and siblings that merge between regions" },
    { "region", "join clusters as regions, and see their lag and conflicts" },
    { "snapshot", "back up and restore" },
    { "seal", "manage the key that opens secrets" },
    { "timeline", "see what was changed around a moment, and undo it" },
    { "audit", "see who changed what" },
    { "alarm", "list and end alarms" },
    { "hash", "compare the state of servers" },
    { "defrag", "free space of an etcd server; confman frees its own" },
    { "sink", "copy changes to PostgreSQL, Redis, Kafka or a webhook" },
    { "mirror", "copy another etcd server's keys, and follow it" },
    { "Others", NULL },
    { "etcd", "run a server that takes etcd's flags" },
    { "completion", "let a shell complete commands" },
    { "version", "print the version" },
};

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

int cli_help(void)
{
    enum { COLUMN = 20 };
    puts("confman: configs, flags, secrets, coordination and services in one server\n\n"
         "  confman server                                     # its data is in ./data\n"
         "  confman config set app/timeout 30 --type number    # in another terminal\n"
         "  confman config get app/timeout");
    for (size_t i = 0; i < sizeof(overview) / sizeof(overview[0]); i++) {
        if (overview[i].text) {
            print_row(overview[i].name, overview[i].text, COLUMN);
            continue;
        }
        putchar('\n');
        terminal_print_heading(overview[i].name);
    }
    puts("\nconfman help COMMAND [VERB], or --help behind either, tells more.\n"
         "--endpoint HOST:PORT, or CONFMAN_ENDPOINT, chooses the server (127.0.0.1:2379).\n"
         "Exit status: 0 done, 1 refused or not found, 2 wrong usage, 3 no answer.");
    return EXIT_DONE;
}

const char *help_summary(const char *command)
{
    for (size_t i = 0; i < sizeof(overview) / sizeof(overview[0]); i++)
        if (overview[i].text && strcmp(overview[i].name, command) == 0)
            return overview[i].text;
    return "";
}

/* ---- one command ---- */

static bool is_verb(size_t i, const char *command, const char *verb)
{
    size_t n = verb ? strlen(verb) : 0;
    return strcmp(verb_at(i)->command, command) == 0 &&
           (!verb || (strncmp(verb_at(i)->usage, verb, n) == 0 &&
                      (!verb_at(i)->usage[n] || verb_at(i)->usage[n] == ' ')));
}

bool help_has(const char *command, const char *verb)
{
    for (size_t i = 0; verb_at(i); i++)
        if (is_verb(i, command, verb))
            return true;
    return false;
}

const char *help_verb(const char *command, int i)
{
    static char names[CLI_VERBS_MAX][24];
    for (size_t v = 0; verb_at(v); v++)
        if (is_verb(v, command, NULL) && i-- == 0) {
            char *name = names[v % CLI_VERBS_MAX];
            snprintf(name, sizeof(names[0]), "%.*s", (int)strcspn(verb_at(v)->usage, " "),
                     verb_at(v)->usage);
            return name;
        }
    return NULL;
}

bool help_wants_file(const char *command, const char *verb)
{
    for (size_t i = 0; verb_at(i); i++)
        if (is_verb(i, command, verb) && strncmp(verb_at(i)->usage + strlen(verb), " FILE", 5) == 0)
            return true;
    return false;
}

/* True if an option's help text applies to the verb. A text that starts with a verb list, as in
 * "set, list: ...", applies only to those verbs; any other text applies to all verbs. */
static bool applies(const char *text, const char *command, const char *verb)
{
    char word[32];
    bool found = false;
    for (const char *at = text; verb; at += strspn(at, ", ")) {
        size_t n = strspn(at, "abcdefghijklmnopqrstuvwxyz-");
        if (!n || n >= sizeof(word))
            return true;
        snprintf(word, sizeof(word), "%.*s", (int)n, at);
        if (!help_has(command, word))
            return true;
        found = found || strcmp(word, verb) == 0;
        at += n;
        if (*at == ':')
            return found;
        if (*at != ',')
            return true;
    }
    return true;
}

/* True if any row of verb.def for this command and verb accepts the option. If verb is NULL, all
 * rows of the command count. */
static bool accepts_option(const char *command, const char *verb, const char *option)
{
    for (size_t i = 0; verb_at(i); i++)
        if (is_verb(i, command, verb) && verb_takes(verb_at(i), option))
            return true;
    return !help_has(command, NULL);
}

/* Returns an option's help text for a whole command. If some verbs reject the option, the text is
 * prefixed with the verbs that accept it. */
static const char *with_verbs(const char *command, const char *option, const char *text)
{
    static char line[512];
    char previous[32] = "", verb[32];
    size_t n = 0;
    bool refused = false;
    for (size_t i = 0; verb_at(i) && n < sizeof(line); i++) {
        const char *usage = verb_at(i)->usage;
        snprintf(verb, sizeof(verb), "%.*s", (int)strcspn(usage, " "), usage);
        if (!is_verb(i, command, NULL) || strcmp(verb, previous) == 0)
            continue;
        memcpy(previous, verb, sizeof(verb));
        if (!applies(text, command, verb))
            return text; /* the help text already names the verbs that it applies to */
        if (accepts_option(command, verb, option))
            n += (size_t)snprintf(line + n, sizeof(line) - n, "%s%s", n ? ", " : "", verb);
        else
            refused = true;
    }
    if (!refused || n >= sizeof(line))
        return text;
    snprintf(line + n, sizeof(line) - n, ": %s", text);
    return line;
}

static void print_options(const struct command *c, const char *verb, bool common)
{
    enum { COLUMN = 30 };
    const char *name, *value, *text;
    char left[96];
    bool any = false;
    for (int i = 0; options_at(i, c, &name, &value, &text); i++) {
        if (!name || options_common(i) != common || !applies(text, c->name, verb) ||
            !accepts_option(c->name, verb, name))
            continue;
        if (!any)
            terminal_print_heading(common ? "Options of every command" : "Options");
        any = true;
        snprintf(left, sizeof(left), "--%s%s%s", name, value[0] ? " " : "", value);
        print_row(left, verb ? text : with_verbs(c->name, name, text), COLUMN);
    }
    if (any)
        putchar('\n');
}

void help_command(const struct command *c, const char *verb)
{
    enum { COLUMN = 30 };
    char line[256];
    size_t n = 0, only = 0;
    for (size_t i = 0; verb_at(i); i++)
        if (is_verb(i, c->name, verb)) {
            only = i;
            n++;
        }
    if (verb && n == 1) {
        snprintf(line, sizeof(line), "confman %s %s", c->name, verb_at(only)->usage);
        terminal_print_heading(line);
        printf("  ");
        wrap(verb_at(only)->text, 2, 2);
        putchar('\n');
    } else {
        snprintf(line, sizeof(line), "confman %s%s%s", c->name, c->arguments[0] ? " " : "",
                 n ? "VERB" : c->arguments);
        terminal_print_heading(line);
        printf("  ");
        wrap(c->text, 2, 2);
        printf("\n  %s\n\n", c->example);
    }
    if (n > 1) {
        terminal_print_heading("Verbs");
        for (size_t i = 0; verb_at(i); i++)
            if (is_verb(i, c->name, verb))
                print_row(verb_at(i)->usage, verb_at(i)->text, COLUMN);
        putchar('\n');
    }
    print_options(c, verb, false);
    print_options(c, verb, true);
}

/* ---- reference pages ---- */

static void page_options(const struct command *c, bool common)
{
    const char *name, *value, *text;
    for (int i = 0; options_at(i, c, &name, &value, &text); i++)
        if (name && options_common(i) == common)
            printf("- `--%s%s%s`: %s\n", name, value[0] ? " " : "", value,
                   with_verbs(c->name, name, text));
}

static void page_command(const struct command *c)
{
    bool has_verbs = help_has(c->name, NULL);
    printf("\n## confman %s%s%s\n\n%s.\n\n    %s\n\n", c->name,
           has_verbs || !c->arguments[0] ? "" : " ", has_verbs ? "" : c->arguments, c->text,
           c->example);
    if (has_verbs)
        puts("| | |\n|---|---|");
    for (size_t i = 0; verb_at(i); i++)
        if (is_verb(i, c->name, NULL)) {
            printf("| `%s ", c->name);
            for (const char *at = verb_at(i)->usage; *at; at++)
                printf(*at == '|' ? "\\|" : "%c", *at);
            printf("` | %s |\n", verb_at(i)->text);
        }
    if (has_verbs)
        putchar('\n');
    page_options(c, false);
}

int cli_docs(void)
{
    const struct command *c;
    printf("# Command line\n\nMade from `src/cli/cli.c` and `src/cli/verb.def` by `make docs`.\n\n"
           "put, get, del, watch, txn, lease, member, auth, user, role (but its grants), mirror, "
           "lock, elect, alarm, defrag, hash, status and compact work against any etcd v3 server; "
           "the others need a confman.\n\n"
           "Exit status: 0 done, 1 refused or not found, 2 wrong usage, 3 the server cannot be "
           "reached or did not answer in time. In JSON, keys and values are strings when they are "
           "UTF-8, else `{\"base64\": ...}`.\n\n"
           "## Options of every command\n\n");
    page_options(cli_command(0), true);
    for (int i = 0; (c = cli_command(i)) != NULL; i++)
        page_command(c);
    return EXIT_DONE;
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

int cli_man(void)
{
    const struct command *c;
    printf(".SH COMMANDS\nEach tells its options by \\fB\\-\\-help\\fR.\n");
    for (int i = 0; (c = cli_command(i)) != NULL; i++) {
        printf(".TP\n\\fBconfman %s\\fR ", c->name);
        print_roff(c->arguments);
        putchar('\n');
        print_roff(c->text);
        printf(".\n");
    }
    return EXIT_DONE;
}
