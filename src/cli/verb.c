/* The table of subcommands (verbs), and the check that a subcommand supports the given options that
 * limit what it writes, such as --dry-run. */
#include <string.h>
#include "cli/cli_int.h"

static const struct cli_verb verbs[] = {
#define VERB(of, words, ...) { .command = of, .usage = words, .text = __VA_ARGS__ },
#include "cli/verb.def"
#undef VERB
};
enum { VERBS = sizeof(verbs) / sizeof(verbs[0]) };

/* A verb that ignored one of these options would write or delete something other than what the user
 * requested. A command without verbs declares them in its own option list. */
static const char restricting_options[] =
    "dry-run preview revision version versions limit "
    "environment namespace services region from prefix from-key range-end "
    "verbs roles disabled ttl key-ttl grace parent max-keys max-bytes rate burst "
    "peer learner shares threshold";

const struct cli_verb *verb_at(size_t i)
{
    return i < VERBS ? &verbs[i] : NULL;
}

static bool is_literal(const char *word)
{
    return *word >= 'a' && *word <= 'z';
}

/* True if the arguments start with the literal words of the usage, such as "key add". */
static bool matches(const char *usage, const struct options *o)
{
    for (int i = 0; is_literal(usage); i++) {
        size_t n = strcspn(usage, " ");
        if (i == o->n_args || !span_is(span_of(usage, n), o->args[i]))
            return false;
        usage += n + (usage[n] == ' ');
    }
    return true;
}

/* Returns the row of verb.def that matches the arguments. A row whose usage has no literal words,
 * such as `import FILE`, matches when no other row does. */
const struct cli_verb *verb_find(const struct options *o)
{
    const struct cli_verb *fallback = NULL;
    for (const struct cli_verb *v = verbs; v < verbs + VERBS; v++) {
        if (strcmp(v->command, o->of->name) != 0 || !matches(v->usage, o))
            continue;
        if (is_literal(v->usage))
            return v;
        fallback = v;
    }
    return fallback;
}

bool verb_takes(const struct cli_verb *v, const char *option)
{
    return !options_listed(restricting_options, option) || options_listed(v->takes, option);
}

int verb_check_option(const struct options *o, const char *option)
{
    if (!options_listed(restricting_options, option) || !help_has(o->of->name, NULL))
        return EXIT_DONE;
    const struct cli_verb *v = verb_find(o);
    if (!v)
        return cli_usage(o);
    if (verb_takes(v, option) || options_listed(v->ignores, option))
        return EXIT_DONE;
    return cli_complain(EXIT_USAGE,
                        "%s %s does not support --%s; nothing was done. See confman help %s %s",
                        v->command, v->usage, option, v->command, o->args[0]);
}
