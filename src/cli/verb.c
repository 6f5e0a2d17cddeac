/* Looks up verbs and options in the tables of commands, and interprets usage strings. */
#include "cli/verb.h"
#include <stdio.h>
#include <string.h>

static bool word_equals(const char *at, const char *word)
{
    size_t n = strcspn(at, " ");
    return strlen(word) == n && strncmp(at, word, n) == 0;
}

static const char *next_word(const char *at)
{
    at += strcspn(at, " ");
    return at + (*at == ' ');
}

bool space_separated_list_contains(const char *list, const char *word)
{
    for (const char *at = list; at && *at; at = next_word(at))
        if (word_equals(at, word))
            return true;
    return false;
}

/* ---- usage strings ---- */

static bool is_name_word(const char *at)
{
    return *at >= 'a' && *at <= 'z' &&
           strspn(at, "abcdefghijklmnopqrstuvwxyz-") == strcspn(at, " ");
}

static bool is_argument(const char *at)
{
    return *at && !word_equals(at + (*at == '['), "--");
}

int verb_name_length(const struct cli_verb *v)
{
    size_t n = 0;
    for (const char *at = v->usage; is_name_word(at); at = next_word(at))
        n = (size_t)(at - v->usage) + strcspn(at, " ");
    return (int)n;
}

const char *verb_get_usage_suffix(const struct cli_verb *v, int words_to_skip)
{
    const char *word = v->usage;
    for (int i = 0; i < words_to_skip; i++)
        word = next_word(word);
    return word;
}

void verb_get_arg_count_range(const struct cli_verb *v, int *min, int *max)
{
    int depth = 0;
    *min = *max = 0;
    for (const char *word = v->usage; is_argument(word); word = next_word(word)) {
        bool required = false, repeats = false;
        for (const char *at = word; *at && *at != ' '; at++) {
            depth += (*at == '[') - (*at == ']');
            required = required || (depth == 0 && *at != ']');
            repeats = repeats || *at == '.';
        }
        *min += required;
        *max = repeats ? VERB_ARGS_MAX : *max + 1;
    }
}

bool verb_arg_may_start_with_dash(const struct cli_verb *v, int position)
{
    const char *word = v->usage;
    int min, max;
    verb_get_arg_count_range(v, &min, &max);
    for (int i = 0; i < position && *next_word(word); i++)
        word = next_word(word);
    word += *word == '[';
    return position < max && (strncmp(word, "VALUE", 5) == 0 || strncmp(word, "ELEMENT", 7) == 0);
}

/* Returns how many words of the verb's name match `words`, or -1 if one differs. Sets *whole if the
 * entire name matched. */
static int match_name(const struct cli_verb *v, const char *const *words, int n, bool *whole)
{
    const char *at = v->usage;
    int i = 0;
    for (; i < n && is_name_word(at); i++, at = next_word(at))
        if (!word_equals(at, words[i]))
            return -1;
    *whole = !is_name_word(at);
    return i;
}

bool verb_name_matches_leading_words(const struct cli_verb *v, const char *const *words, int n)
{
    bool whole;
    int matched = match_name(v, words, n, &whole);
    return matched > 0 || n == 0;
}

int verb_find_option(const struct cli_verb *v, const char *name)
{
    for (int i = 0; i < VERB_OPTIONS_MAX && v->options[i]; i++)
        if (strcmp(v->options[i]->name, name) == 0)
            return i;
    return -1;
}

bool verb_uses_global_option(const struct cli_verb *v, const char *name)
{
    if (v->offline)
        return strcmp(name, "help") == 0;
    if (strcmp(name, "dry-run") == 0)
        return v->would || verb_find_option(v, name) >= 0;
    if (strcmp(name, "project") == 0)
        return v->names.kind != NAMES_NONE;
    if (strcmp(name, "yes") == 0)
        return v->effect == VERB_DESTROYS || v->destroys_with || v->destroys_if || v->confirms ||
               v->risk;
    return true;
}

/* ---- commands ---- */

bool command_has_verbs(const struct cli_command *c)
{
    return c->verbs && c->verbs[0].text;
}

const struct cli_verb *command_find_verb(const struct cli_command *c, const char *const *args,
                                         int n)
{
    const struct cli_verb *unnamed = NULL;
    for (const struct cli_verb *v = c->verbs; v->usage; v++) {
        bool whole = false;
        int matched = match_name(v, args, n, &whole);
        if (whole && matched > 0)
            return v;
        if (whole)
            unnamed = v;
    }
    return unnamed;
}

/* An alias applies only where the command lacks a verb of that name, and the first match counts. It
 * must do no more than its name promises: "set" may create, but "create" must never replace. */
static const struct {
    const char *nouns; /* NULL for all */
    const char *aliases, *verb;
} aliases[] = {
    { NULL, "ls", "list" },
    { NULL, "show read describe view", "get" },
    { NULL, "get read describe view", "show" },
    { "rollout region auth seal ca mesh", "get show describe", "status" },
    { NULL, "put write", "set" },
    { NULL, "set write", "put" },
    /* A secret has both verbs, and only "delete" can be undone. */
    { NULL, "rm del remove", "delete" },
    { NULL, "rm del delete", "remove" },
    { "join-token lease service-account/key", "rm del delete remove", "revoke" },
    { "user role project/member", "set", "add" },
    { "user role context project/key service-account/key", "create", "add" },
    { "project join-token", "add", "create" },
    { "secret", "history", "versions" },
    { "draft", "set create add", "propose" },
    { "draft", "history status", "show" },
    { "rollout", "create", "start" },
    { "service member", "get show", "list" },
    { "service", "set", "register" },
    { "service", "rm del delete remove", "deregister" },
    { "lease", "get show", "timetolive" },
    { "region", "ls list", "status" },
};

/* True if a verb's name begins with the first n arguments, followed by `word`. */
static bool has_verb(const struct cli_command *c, const char *const *args, int n, const char *word)
{
    bool whole;
    for (const struct cli_verb *v = c->verbs; v->usage; v++)
        if (match_name(v, args, n, &whole) == n && !whole &&
            word_equals(verb_get_usage_suffix(v, n), word))
            return true;
    return false;
}

const char *command_resolve_alias(const struct cli_command *c, const char *const *args, int n)
{
    char noun[64];
    if (has_verb(c, args, n, args[n]))
        return args[n];
    snprintf(noun, sizeof(noun), "%s%s%s", c->name, n ? "/" : "", n ? args[0] : "");
    for (size_t i = 0; i < sizeof(aliases) / sizeof(*aliases); i++)
        if ((!aliases[i].nouns || space_separated_list_contains(aliases[i].nouns, noun)) &&
            space_separated_list_contains(aliases[i].aliases, args[n]) &&
            has_verb(c, args, n, aliases[i].verb))
            return aliases[i].verb;
    return args[n];
}

const char *verb_resolve_option(const struct cli_verb *v, const char *name)
{
    static const char *const synonyms[][2] = { { "namespace", "ns" }, { "change-log", "reason" } };
    if (verb_find_option(v, name) >= 0)
        return name;
    for (size_t i = 0; i < sizeof(synonyms) / sizeof(*synonyms); i++)
        for (int k = 0; k < 2; k++)
            if (strcmp(name, synonyms[i][k]) == 0 && verb_find_option(v, synonyms[i][!k]) >= 0)
                return synonyms[i][!k];
    return NULL;
}

bool verb_is_destructive(const struct cli_command *c, const struct cli_verb *v)
{
    static const char words[] =
        "delete del remove deregister revoke revoke-role revoke-permission abort undo rollback "
        "reject cancel disable disarm discard discard-all drain unshare withdraw seal reset-root "
        "logout unset";
    char word[32];
    const char *name = verb_name_length(v) ? v->usage : c->name;
    snprintf(word, sizeof(word), "%.*s", (int)strcspn(name, " "), name);
    return space_separated_list_contains(words, word) || v->risk ||
           (v->effect == VERB_DESTROYS && !is_name_word(verb_get_usage_suffix(v, 1)));
}

const struct cli_option *command_find_option(const struct cli_command *c, const char *name)
{
    for (const struct cli_verb *v = c->verbs; v->usage; v++) {
        int i = verb_find_option(v, name);
        if (i >= 0)
            return v->options[i];
    }
    return NULL;
}
