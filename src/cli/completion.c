/* Completion: shells ask `confman __complete WORDS...` what the last word may become. It knows
 * commands, verbs and options, and asks the server for names: environments, keys, flags...
 * Nothing is printed where a file is wanted, so that the shell offers files. */
#include <string.h>
#include "cli/cli_int.h"

/* ---- the functions of shells ---- */

/* Names are users' text: none is ever expanded by the shell, and each is quoted. */
static const char bash[] =
    "_confman() {\n"
    "    local word i\n"
    "    COMPREPLY=()\n"
    "    [ \"${COMP_WORDS[1]}\" != server ] || [ \"$COMP_CWORD\" = 1 ] || {\n"
    "        word=$(confman server --help 2>&1 | grep -oE '^ *--[a-z0-9-]+')\n"
    "        COMPREPLY=($(compgen -W \"$word\" -- \"${COMP_WORDS[COMP_CWORD]}\"))\n"
    "        return\n"
    "    }\n"
    "    while IFS= read -r word; do\n"
    "        printf -v word %q \"$word\"\n"
    "        COMPREPLY+=(\"$word\")\n"
    "    done < <(confman __complete \"${COMP_WORDS[@]:1:COMP_CWORD}\" 2>/dev/null)\n"
    "}\n"
    "complete -o default -F _confman confman\n";

static const char zsh[] =
    "#compdef confman\n"
    "_confman() {\n"
    "    local -a found\n"
    "    found=(\"${(@f)$(confman __complete \"${(@)words[2,CURRENT]}\" 2>/dev/null)}\")\n"
    "    if [[ -n \"$found\" ]]; then compadd -- \"${found[@]}\"; else _files; fi\n"
    "}\n"
    "if [ \"$funcstack[1]\" = _confman ]; then _confman \"$@\"\n"
    "else compdef _confman confman; fi\n";

static const char fish[] =
    "function __confman_words\n"
    "    set -l words (commandline -opc)[2..-1] (commandline -ct)\n"
    "    set -l found (confman __complete $words 2>/dev/null)\n"
    "    if test (count $found) -gt 0\n"
    "        printf '%s\\n' $found\n"
    "    else\n"
    "        __fish_complete_path (commandline -ct)\n"
    "    end\n"
    "end\n"
    "complete -c confman -f -a '(__confman_words)'\n";

int run_completion(const struct options *o, struct arena *arena)
{
    static const struct {
        const char *name, *text;
    } shells[] = { { "bash", bash }, { "zsh", zsh }, { "fish", fish } };
    (void)arena;
    for (size_t i = 0; i < sizeof(shells) / sizeof(shells[0]); i++)
        if (strcmp(shells[i].name, o->args[0]) == 0) {
            fputs(shells[i].text, stdout);
            return EXIT_DONE;
        }
    return cli_usage(o);
}

/* ---- words ---- */

/* What was typed, and who is asked for names. */
struct typed {
    const struct command *c;
    char **words; /* behind the command's name; the last is the one to complete */
    int n;
    struct options o;
};

static const char *last(const struct typed *t)
{
    return t->words[t->n - 1];
}

static void offer(const char *word, size_t len, const char *begun)
{
    size_t n = strlen(begun);
    if (len >= n && len && strncmp(word, begun, n) == 0 && !memchr(word, '\n', len))
        printf("%.*s\n", (int)len, word);
}

static void offer_text(const char *word, const char *begun)
{
    offer(word, strlen(word), begun);
}

/* Of "a|b|c"; false: it is no such list. */
static bool offer_choices(const char *list, const char *begun)
{
    if (!strchr(list, '|') || strpbrk(list, "ABCDEFGHIJKLMNOPQRSTUVWXYZ"))
        return false;
    for (const char *at = list; *at; at += strspn(at, "|")) {
        size_t n = strcspn(at, "|:");
        offer(at, n, begun);
        at += strcspn(at, "|");
    }
    return true;
}

/* ---- names that the server knows ---- */

enum { NAMES_MAX = 200, WAIT_S = 1 };

static const struct source {
    const char *of, *path; /* command or option; path: ends where what was typed may follow */
    const char *list, *member; /* of the answer; member NULL: the items are texts */
} sources[] = {
    { "config", "/v1/config?limit=200&prefix=", "items", "key" },
    { "flag", "/v1/flags", "flags", "name" },
    { "secret", "/v1/secrets?prefix=", "names", NULL },
    { "schema", "/v1/schemas", "items", "key" },
    { "guard", "/v1/guards", "items", "key" },
    { "service", "/v1/services", NULL, NULL },
    { "user", "/v1/users", "users", "name" },
    { "role", "/v1/roles", "roles", "name" },
    { "service-account", "/v1/service-accounts", "service_accounts", "name" },
    { "draft", "/v1/drafts", "items", "id" },
    { "rollout", "/v1/rollouts", "items", "id" },
    { "environment", "/v1/environments", "items", "name" },
    { "parent", "/v1/environments", "items", "name" },
    { "to-environment", "/v1/environments", "items", "name" },
};

static void offer_item(const json_t *item, const char *member, const char *below, const char *begun)
{
    const json_t *name = member ? json_object_get(item, member) : item;
    struct buf b;
    buf_open(&b, &cli_heap);
    buf_text(&b, below);
    if (json_is_integer(name))
        buf_format(&b, "%lld", (long long)json_integer_value(name));
    else
        buf_text(&b, json_is_string(name) ? json_string_value(name) : "");
    buf_u8(&b, 0);
    offer_text((const char *)b.data, begun);
    buf_close(&b);
}

static void offer_names(const struct typed *t, const char *of)
{
    const struct source *s = sources, *end = s + sizeof(sources) / sizeof(sources[0]);
    const char *slash = strrchr(last(t), '/');
    char below[1024] = "";
    struct buf path;
    json_t *answer = NULL;
    while (s < end && strcmp(s->of, of) != 0)
        s++;
    if (s == end)
        return;
    buf_open(&path, &cli_heap);
    buf_text(&path, s->path);
    if (strcmp(of, "secret") == 0 && slash) /* one folder at a time */
        snprintf(below, sizeof(below), "%.*s", (int)(slash - last(t)) + 1, last(t));
    if (s->path[strlen(s->path) - 1] == '=')
        path_add(&path, strcmp(of, "secret") == 0 ? below : last(t), "/");
    if (t->o.environment)
        path_query(&path, "environment", t->o.environment);
    if (door_read(&t->o, "GET", &path, SPAN_NONE, &answer) == EXIT_DONE) {
        const json_t *list = s->list ? json_object_get(answer, s->list) : answer, *item;
        size_t i;
        const char *name;
        if (json_is_object(list)) /* by name */
            json_object_foreach((json_t *)(uintptr_t)list, name, item) offer_text(name, last(t));
        else
            json_array_foreach(list, i, item) offer_item(item, s->member, below, last(t));
    }
    json_decref(answer);
    buf_close(&path);
}

/* ---- which of them ---- */

/* The option that the last word is the value of; NULL: none. */
static const char *value_of(const struct typed *t, const char **choices)
{
    const char *before = t->n > 1 ? t->words[t->n - 2] : "", *name, *value, *text;
    for (int i = 0; options_at(i, t->c, &name, &value, &text); i++)
        if (name && value[0] && strncmp(before, "--", 2) == 0 && strcmp(before + 2, name) == 0) {
            *choices = value;
            return name;
        }
    return NULL;
}

static void offer_options(const struct typed *t)
{
    const char *name, *value, *text;
    for (int i = 0; options_at(i, t->c, &name, &value, &text); i++)
        if (name && strncmp(last(t), "--", strlen(last(t)) < 2 ? strlen(last(t)) : 2) == 0) {
            char option[64];
            snprintf(option, sizeof(option), "--%s", name);
            offer_text(option, last(t));
        }
}

/* Words before the last one that are no options and no values of theirs. */
static int count_plain(const struct typed *t)
{
    int n = 0;
    const char *choices;
    for (int i = 0; i < t->n - 1; i++) {
        struct typed upto = *t;
        upto.n = i + 1;
        n += strncmp(t->words[i], "-", 1) != 0 && !value_of(&upto, &choices);
    }
    return n;
}

static void complete(const struct typed *t)
{
    const char *choices = NULL, *option = value_of(t, &choices);
    if (option) {
        if (!offer_choices(choices, last(t)))
            offer_names(t, option);
        return;
    }
    if (last(t)[0] == '-') {
        offer_options(t);
        return;
    }
    int plain = count_plain(t);
    const char *verb;
    if (plain == 0 && help_has(t->c->name, NULL))
        for (int i = 0; (verb = help_verb(t->c->name, i)) != NULL; i++)
            offer_text(verb, last(t));
    else if (plain == 0)
        offer_choices(t->c->arguments, last(t));
    else if (plain == 1 && help_has(t->c->name, NULL) && !help_wants_file(t->c->name, t->words[0]))
        offer_names(t, t->c->name);
}

/* The options that say which server is asked, and as whom. Nobody is asked for a password here. */
static void read_options(struct typed *t)
{
    char *words[32];
    int n = 0;
    for (int i = 0; i + 2 < t->n && n + 2 < 32; i++)
        if (strcmp(t->words[i], "--endpoint") == 0 || strcmp(t->words[i], "--cacert") == 0 ||
            strcmp(t->words[i], "--cert") == 0 || strcmp(t->words[i], "--key") == 0 ||
            strcmp(t->words[i], "--token") == 0 || strcmp(t->words[i], "--environment") == 0) {
            words[n++] = t->words[i];
            words[n++] = t->words[++i];
        }
    (void)options_read(cli_find("export"), n, words, &t->o);
    t->o.timeout = WAIT_S;
    t->o.quiet = true;
    if (t->o.user && !strchr(t->o.user, ':') && !t->o.password_file)
        t->o.user = NULL;
}

int cli_complete(int argc, char **argv)
{
    static const char *const others[] = { "server", "etcd", "help", "version" };
    const struct command *c;
    if (argc < 1)
        return EXIT_USAGE;
    if (argc == 1) {
        for (int i = 0; (c = cli_command(i)) != NULL; i++)
            offer_text(c->name, argv[0]);
        for (int i = 0; i < 4; i++)
            offer_text(others[i], argv[0]);
        return EXIT_DONE;
    }
    struct typed t = { .c = cli_find(argv[0]), .words = argv + 1, .n = argc - 1 };
    if (!t.c)
        return EXIT_DONE;
    read_options(&t);
    complete(&t);
    return EXIT_DONE;
}
