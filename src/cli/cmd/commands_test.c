/* Checks the tables of all commands, and the help that is made from them. */
#include "base/test.h"
#include "cli/cmd/cmd.h"
#include "cli/document.h"
#include "cli/drive.h"
#include "cli/help.h"

#define EACH_VERB(c, v)                                                                            \
    for (const struct cli_command *const *c = cli_commands; *c; c++)                               \
        for (const struct cli_verb *v = (*c)->verbs; v && v->usage; v++)
#define EACH_OPTION(v, i) for (int i = 0; i < VERB_OPTIONS_MAX && (v)->options[i]; i++)

/* Writes the verb's name and its required arguments, followed by the option if there is one. */
static const char *sample(const struct cli_verb *v, const struct cli_option *option)
{
    static char line[256];
    int min, max, n = snprintf(line, sizeof(line), "%.*s", verb_name_length(v), v->usage);
    verb_get_arg_count_range(v, &min, &max);
    for (int i = 0; i < (option == &opt_file && max < VERB_ARGS_MAX ? max : min); i++)
        if (verb_get_usage_suffix(v, i) - v->usage >= verb_name_length(v))
            n += snprintf(line + n, sizeof(line) - (size_t)n, " -");
    if (option)
        snprintf(line + n, sizeof(line) - (size_t)n, " --%s%s", option->name,
                 option->value ? " 1" : "");
    return line;
}

TEST(cli_tables_are_consistent)
{
    EACH_VERB(c, v)
    {
        EXPECT(cli_find_command((*c)->name) == *c && (*c)->summary && (*c)->text && (*c)->example);
        EXPECT(c == cli_commands || c[-1]->group <= (*c)->group);
        EXPECT(v - (*c)->verbs < COMMAND_VERBS_MAX && (v->run || v->print || v->says));
        EXPECT(!v->method == !v->path && (v->run || v->path));
        EXPECT((v->text != NULL) == command_has_verbs(*c));
        EACH_OPTION(v, i)
        {
            const struct cli_option *option = v->options[i];
            EXPECT(option->text && (option->type == OPTION_FLAG) == !option->value);
            EXPECT(verb_find_option(v, option->name) == i);
            EXPECT(verb_find_option(&cli_globals, option->name) < 0 ||
                   strcmp(option->name, "dry-run") == 0 ||
                   ((*c)->offline && strcmp(option->name, "help") != 0));
            EXPECT(command_find_option(*c, option->name)->type == option->type);
        }
    }
}

/* True if the verb silently ignores none of its command's options. Each option must take effect, be
 * rejected, or cause a warning. */
static bool none_is_ignored(const struct cli_command *c, const struct cli_verb *v)
{
    struct options o;
    for (const struct cli_verb *other = c->verbs; other->usage; other++)
        EACH_OPTION(other, i)
        {
            const char *name = other->options[i]->name;
            int status = drive_parse(c, sample(v, other->options[i]), &o);
            bool good =
                strstr(drive_text, status == EXIT_DONE ? "has no effect" : "does not support");
            if (verb_find_option(v, name) >= 0)
                good = status == EXIT_DONE && !drive_text[0] && option_given(&o, name);
            else if (strcmp(name, "dry-run") == 0 && v->would)
                good = status == EXIT_DONE && o.dry_run;
            if (!good)
                return false;
        }
    return true;
}

TEST(cli_no_option_is_ignored)
{
    struct options o;
    EACH_VERB(c, v)
    {
        EXPECT(drive_parse(*c, sample(v, NULL), &o) == EXIT_DONE && o.verb == v);
        EXPECT(none_is_ignored(*c, v));
        if (v->effect == VERB_READS)
            continue;
        int status = drive_parse(*c, sample(v, &opt_dry_run), &o);
        EXPECT(verb_uses_global_option(v, "dry-run") ? status == EXIT_DONE && o.dry_run
                                                     : status == EXIT_USAGE);
    }
}

/* True if the verb's dry run message (v->would) refers only to required arguments, with
 * placeholders such as $1. */
static bool template_fits(const struct cli_verb *v)
{
    int min, max;
    verb_get_arg_count_range(v, &min, &max);
    min += v->names.kind == NAMES_PROJECT; /* The selected project fills its place. */
    for (const char *at = v->would; at && (at = strpbrk(at, "$@")) != NULL; at++)
        if (at[1] < '0' || at[1] - '0' >= min)
            return false;
    return true;
}

TEST(cli_verbs_that_destroy_say_what)
{
    EACH_VERB(c, v)
    {
        EXPECT(template_fits(v) && (!v->would || v->effect != VERB_READS));
        EXPECT(v->would || v->confirms || !verb_uses_global_option(v, "yes"));
    }
}

static const char *help_for(const struct cli_command *c, const char *const *words, int n)
{
    drive_capture(stdout);
    help_print_command(c, words, n);
    drive_release(stdout);
    return drive_text;
}

TEST(cli_help_lists_the_options_of_the_verb)
{
    const char *const set[] = { "set", "k" }, *const wrong[] = { "frob" }, *const key[] = { "key" },
                      *const destroy[] = { "destroy" }, *const up[] = { "up" };
    const char *text = help_for(&config_command, set, 2);
    EXPECT(strstr(text, "confman config set KEY VALUE") && strstr(text, "-e, --environment NAME"));
    EXPECT(strstr(text, "--endpoint") && !strstr(text, "--revision") && !strstr(text, "undone"));
    text = help_for(&config_command, wrong, 1);
    EXPECT(strstr(text, "history KEY") && strstr(text, "Applies to: get, list"));
    text = help_for(&service_account_command, key, 1);
    EXPECT(strstr(text, "key rotate NAME") && !strstr(text, "show NAME"));
    EXPECT(strstr(help_for(&secret_command, destroy, 1), "This cannot be undone."));
    EXPECT(!strstr(help_for(&cluster_command, up, 1), "--endpoint"));
}

/* True if `page` contains `text`, with or without additional backticks. */
static bool page_contains(const char *page, const char *text)
{
    for (; *page; page++) {
        const char *rest = text;
        for (const char *at = page; *rest && (*at == *rest || *at == '`'); at++)
            rest += *at == *rest;
        if (!*rest)
            return true;
    }
    return false;
}

TEST(cli_reference_has_every_option)
{
    char entry[128];
    drive_capture(stdout);
    help_print_markdown(cli_commands);
    drive_release(stdout);
    EACH_VERB(c, v)
    {
        snprintf(entry, sizeof(entry), "\n## confman %s", (*c)->name);
        const char *section = strstr(drive_text, entry);
        EXPECT(section && (!v->text || page_contains(section, v->text)));
        EACH_OPTION(v, i)
        {
            EXPECT(page_contains(section, v->options[i]->text));
        }
    }
}
