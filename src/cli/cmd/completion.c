/* Completion: shells ask `confman __complete WORDS...` what the last word may become. It knows
 * commands, verbs and options, and asks the server for names: environments, keys, flags...
 * Nothing is printed where a file is wanted, so that the shell offers files. */
#include <string.h>
#include "base/format.h"
#include "cli/cmd/cmd.h"
#include "cli/connection.h"
#include "cli/contexts.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"

/* ---- the functions of shells ---- */

/* Names are users' text: none is ever expanded by the shell, and each is quoted. */
static const char bash[] =
    "_confman() {\n"
    "    local word i\n"
    "    COMPREPLY=()\n"
    "    [ \"${COMP_WORDS[1]}\" != server ] || [ \"$COMP_CWORD\" = 1 ] || {\n"
    "        word=$(confman server --help-all 2>&1 | grep -oE '^ *--[a-z0-9-]+')\n"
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

static const char fish[] = "function __confman_words\n"
                           "    set -l words (commandline -opc)[2..-1] (commandline -ct)\n"
                           "    set -l found (confman __complete $words 2>/dev/null)\n"
                           "    if test (count $found) -gt 0\n"
                           "        printf '%s\\n' $found\n"
                           "    else\n"
                           "        __fish_complete_path (commandline -ct)\n"
                           "    end\n"
                           "end\n"
                           "complete -c confman -f -a '(__confman_words)'\n";

static int run_completion(const struct options *o, struct arena *arena)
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
    return cli_report_usage_error(o);
}

/* ---- words ---- */

/* What was typed, and who is asked for names. */
struct typed {
    const struct cli_command *c;
    char **words; /* behind the command's name; the last is the one to complete */
    int n;
    const char *args[VERB_ARGS_MAX]; /* the arguments before the last word */
    int n_args;
    struct options o;
    struct arena *arena;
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

enum { NAMES_MAX = 1000, WAIT_MS = 1000 };

static const struct source {
    const char *of, *path;     /* `of` is a command or an option */
    const char *list, *member; /* of the response; without a member, items are texts */
    /* How the server learns what was typed: from name_prefix, from the route's own parameter
     * `prefix`, or not at all, because the items are the newest numbers or only a few. */
    enum { BY_NAME, BY_PREFIX, UNFILTERED } filter;
} sources[] = {
    { "project", "/v1/projects", "items", "name", BY_NAME },
    { "config", "/v1/config?limit=200", "items", "key", BY_PREFIX },
    { "flag", "/v1/flags", "flags", "name", BY_PREFIX },
    { "segment", "/v1/segments", "segments", "name", BY_PREFIX },
    { "secret", "/v1/secrets", "items", NULL, BY_NAME },
    { "schema", "/v1/schemas", "items", "key", BY_NAME },
    { "guard", "/v1/guards", "items", "key", BY_NAME },
    { "service", "/v1/services", "items", NULL, BY_NAME },
    { "user", "/v1/users", "items", "name", BY_NAME },
    { "role", "/v1/roles", "items", "name", BY_NAME },
    { "service-account", "/v1/service-accounts", "items", "name", BY_NAME },
    { "draft", "/v1/drafts", "items", "id", UNFILTERED },
    { "rollout", "/v1/rollouts", "items", "id", UNFILTERED },
    { "watch", "/v1/projects/", "metrics", "name", UNFILTERED }, /* of the selected project */
    { "environment", "/v1/environments", "items", "name", BY_NAME },
    { "parent", "/v1/environments", "items", "name", BY_NAME },
    { "to-environment", "/v1/environments", "items", "name", BY_NAME },
};

/* Offers `below` and the item's name, if that starts with `stem`, which is left out. */
static void offer_item(const json_t *item, const char *member, const char *below, const char *stem,
                       const char *begun)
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
    if (span_starts(buf_all(&b), span_text(stem)))
        offer_text((const char *)b.data + strlen(stem), begun);
    buf_close(&b);
}

static void offer_contexts(const struct typed *t)
{
    struct contexts all;
    const char *name;
    json_t *one;
    if (contexts_open(&all, false, t->arena) == EXIT_DONE)
        json_object_foreach(all.all, name, one) offer_text(name, last(t));
    contexts_close(&all);
}

/* Completion waits only briefly, and never prompts for a password. */
static bool resolve_connection(const struct typed *t, struct options *o)
{
    *o = t->o;
    o->timeout_ms = WAIT_MS;
    o->timeout_given = o->quiet = true;
    if (o->context_name) /* checking an --endpoint against it could prompt */
        o->endpoint = NULL;
    if (connection_resolve_options(o, t->arena) != EXIT_DONE)
        return false;
    bool has_file = o->password_file && strcmp(o->password_file, "-") != 0;
    if (o->user && !strchr(o->user, ':') && !has_file)
        o->user = NULL;
    return true;
}

/* Returns the prefix that a short name of this kind lacks, or "". */
static const char *project_stem(const struct typed *t, const char *project, const char *of)
{
    bool dotted = space_separated_list_contains("flag segment", of);
    if (!project || !project[0] || !(dotted || space_separated_list_contains("config schema", of)))
        return "";
    const char *stem = arena_format(t->arena, "%s%c", project, dotted ? '.' : '/');
    return span_starts(span_text(last(t)), span_text(stem)) ? "" : stem;
}

/* The list of all environments has only the shared ones. */
static void offer_own_environments(const struct typed *t, const struct options *o)
{
    struct buf path;
    const json_t *item;
    size_t i;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/projects/");
    path_add(&path, o->project, "");
    buf_text(&path, "/environments");
    json_t *answer = door_try(o, "GET", &path, SPAN_NONE);
    json_array_foreach(json_object_get(answer, "environments"), i, item)
    {
        if (json_is_true(json_object_get(item, "own")))
            offer_item(item, "name", "", "", last(t));
    }
    json_decref(answer);
    buf_close(&path);
}

static void offer_names(const struct typed *t, const char *of)
{
    struct options o;
    const struct source *s = sources, *end = s + sizeof(sources) / sizeof(sources[0]);
    const char *slash = strrchr(last(t), '/');
    char below[1024] = "";
    struct buf path;
    json_t *answer = NULL;
    while (s < end && strcmp(s->of, of) != 0)
        s++;
    if (strcmp(of, "context") == 0)
        offer_contexts(t);
    if (s == end || !resolve_connection(t, &o))
        return;
    buf_open(&path, &cli_heap);
    buf_text(&path, s->path);
    if (strcmp(of, "watch") == 0) {
        path_add(&path, o.project ? o.project : "", "");
        buf_text(&path, "/metrics");
    }
    const char *stem = project_stem(t, o.project, of);
    if (strcmp(of, "secret") == 0 && slash) /* one folder at a time */
        snprintf(below, sizeof(below), "%.*s", (int)(slash - last(t)) + 1, last(t));
    const char *prefix = arena_format(t->arena, "%s%s", stem, last(t) + strlen(below));
    path_query(&path, "prefix", s->filter == BY_PREFIX ? prefix : below[0] ? below : NULL);
    path_query(&path, "environment", option_text(&t->o, "environment"));
    if ((s->filter == BY_NAME ? door_read_names(&o, &path, prefix, NAMES_MAX, &answer)
                              : door_read(&o, "GET", &path, SPAN_NONE, &answer)) == EXIT_DONE) {
        const json_t *item;
        size_t i;
        json_array_foreach(json_object_get(answer, s->list), i, item)
            offer_item(item, s->member, below, stem, last(t));
    }
    if (answer && o.project && strcmp(s->path, "/v1/environments") == 0)
        offer_own_environments(t, &o);
    json_decref(answer);
    buf_close(&path);
}

/* ---- which of them ---- */

/* The option that the word names, if its value is the next word. */
static const struct cli_option *option_before_value(const struct typed *t, const char *word)
{
    const char *name = strchr(word, '=') ? NULL : option_name_from_arg(word);
    const struct cli_verb *v = command_find_verb(t->c, t->args, t->n_args);
    int own = name && v ? verb_find_option(v, name) : -1;
    const struct cli_option *option = name ? option_lookup(t->c, name) : NULL;
    if (!option || option->type == OPTION_FLAG)
        return NULL;
    return own >= 0 ? v->options[own] : option;
}

static void offer_options_of(const struct typed *t, const struct cli_verb *v)
{
    char word[64];
    for (int i = 0; i < VERB_OPTIONS_MAX && v->options[i]; i++) {
        snprintf(word, sizeof(word), "--%s", v->options[i]->name);
        if (option_lookup(t->c, v->options[i]->name))
            offer_text(word, last(t));
    }
}

/* Offers the next word of each verb whose name the arguments have begun, once. */
static void offer_verbs(const struct typed *t)
{
    const char *previous = "";
    for (const struct cli_verb *v = t->c->verbs; v->usage; v++) {
        const char *word = verb_get_usage_suffix(v, t->n_args);
        size_t n = strcspn(word, " ");
        if (!verb_name_matches_leading_words(v, t->args, t->n_args) ||
            word - v->usage >= verb_name_length(v))
            continue;
        if (strncmp(word, previous, n + 1) != 0)
            offer(word, n, last(t));
        previous = word;
    }
}

static void complete(const struct typed *t)
{
    const struct cli_option *option = t->n > 1 ? option_before_value(t, t->words[t->n - 2]) : NULL;
    const struct cli_verb *v = command_find_verb(t->c, t->args, t->n_args);
    if (option) {
        if (!offer_choices(option->value, last(t)))
            offer_names(t, option->name);
    } else if (last(t)[0] == '-') {
        if (v)
            offer_options_of(t, v);
        offer_options_of(t, &cli_globals);
    } else if (!v || (!t->n_args && command_has_verbs(t->c))) {
        offer_verbs(t);
    } else {
        const char *next = verb_get_usage_suffix(v, t->n_args);
        bool first = next == v->usage + verb_name_length(v) + 1;
        if (first && span_starts(span_text(v->usage), SPAN("metric ")) && strstr(next, "NAME"))
            offer_names(t, "watch");
        if (!offer_choices(next, last(t)) && first &&
            strncmp(next + (*next == '['), "FILE", 4) != 0)
            offer_names(t, t->c->name);
    }
}

/* Collects the arguments, and the options that say which server is asked and as whom. */
static int read_words(struct typed *t)
{
    static const char names[] =
        "endpoint context cacert cert key insecure-skip-tls-verify token environment project";
    char *kept[32];
    int n = 0;
    for (int i = 0; i < t->n - 1; i++) {
        const struct cli_option *option = option_before_value(t, t->words[i]);
        const char *name = option_name_from_arg(t->words[i]);
        if (space_separated_list_contains(names, name ? name : "") && (!option || i + 2 < t->n) &&
            n + 2 < 32) {
            kept[n++] = t->words[i];
            if (option)
                kept[n++] = t->words[i + 1];
        }
        if (option)
            i++;
        else if (t->words[i][0] != '-' && t->n_args < VERB_ARGS_MAX)
            t->args[t->n_args++] = t->words[i];
    }
    for (int i = 0; i < t->n_args; i++)
        t->args[i] = command_resolve_alias(t->c, t->args, i);
    return options_parse(&export_command, n, kept, &t->o);
}

int cli_complete(int argc, char **argv)
{
    if (argc < 1)
        return EXIT_USAGE;
    int leading = argv_count_leading_global_options(argc - 1, argv);
    if (argc > 1 && leading == argc - 1 && strcmp(argv[argc - 2], "--context") == 0) {
        struct arena arena;
        arena_open(&arena, &cli_heap);
        offer_contexts(&(struct typed){ .words = argv, .n = argc, .arena = &arena });
        arena_close(&arena);
        return EXIT_DONE;
    }
    if (argc > 1 && leading == argc - 1 &&
        space_separated_list_contains("-o --output", argv[argc - 2])) {
        offer_choices("table|json", argv[argc - 1]);
        return EXIT_DONE;
    }
    if (leading < argc - 1 && strcmp(argv[leading], "help") == 0)
        return cli_complete(argc - leading - 1, argv + leading + 1);
    if (leading == argc - 1) {
        for (const struct cli_command *const *c = cli_commands; *c; c++)
            offer_text((*c)->name, argv[leading]);
        offer_text("help", argv[leading]);
        return EXIT_DONE;
    }
    argv_move_command_to_front(argv, leading);
    struct arena arena;
    struct typed t = {
        .c = cli_find_command(argv[0]), .words = argv + 1, .n = argc - 1, .arena = &arena
    };
    if (!t.c || !t.c->verbs)
        return EXIT_DONE;
    arena_open(&arena, &cli_heap);
    if (read_words(&t) == EXIT_DONE)
        complete(&t);
    arena_close(&arena);
    return EXIT_DONE;
}

/* ---- confman completion ---- */

static const struct cli_verb completion_verbs[] = {
    { "bash|zsh|fish", VERB_READS, .run = run_completion },
    { 0 },
};

const struct cli_command completion_command = {
    .name = "completion",
    .group = GROUP_OTHERS,
    .summary = "let a shell complete commands",
    .text = "print a completion script; load it from the shell's startup file",
    .example = "source <(confman completion bash)",
    .verbs = completion_verbs,
    .offline = true,
};
