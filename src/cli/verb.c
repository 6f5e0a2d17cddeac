/* Looks up verbs and options in the tables of commands, and interprets usage strings. */
#include "cli/verb.h"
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
    if (strcmp(name, "dry-run") == 0)
        return v->would || verb_find_option(v, name) >= 0;
    if (strcmp(name, "project") == 0)
        return v->names.kind != NAMES_NONE;
    if (strcmp(name, "yes") == 0)
        return v->effect == VERB_DESTROYS || v->destroys_with || v->destroys_if || v->confirms ||
               v->risk;
    return !space_separated_list_contains(v->ignores, name);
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

const char *command_resolve_alias(const struct cli_command *c, const char *word)
{
    /* Each pair is an alias and the verb that it stands for. The first match wins. `confman secret`
     * has both "delete" and "remove", and there "rm" means "delete", which can be undone. */
    static const char *const aliases[][2] = { { "ls", "list" },
                                              { "rm", "delete" },
                                              { "rm", "remove" } };
    for (size_t i = 0; i < sizeof(aliases) / sizeof(aliases[0]); i++)
        for (const struct cli_verb *v = c->verbs; v->usage; v++)
            if (strcmp(word, aliases[i][0]) == 0 &&
                verb_name_matches_leading_words(v, &aliases[i][1], 1))
                return aliases[i][1];
    return word;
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
