/* Prints the user's own command with the option that gets it past a guard. */
#include <ctype.h>
#include <string.h>
#include "base/redact.h"
#include "base/text.h"
#include "cli/changes.h"
#include "cli/message.h"
#include "cli/output.h"

static char *const *typed;

void cli_remember_arguments(char *const *argv)
{
    typed = argv;
}

int cli_argument_position(const char *value)
{
    for (int i = 0; typed && typed[i]; i++) {
        const char *equals = strchr(typed[i], '=');
        if (value == typed[i] || (equals && value == equals + 1))
            return i;
    }
    return -1;
}

static void append_word(struct buf *b, struct span word)
{
    static const char plain[] = "_-+=.,:/@%";
    bool quoted = !word.len;
    for (size_t i = 0; i < word.len; i++)
        quoted = quoted || !(isalnum(word.data[i]) || strchr(plain, word.data[i]));
    buf_text(b, quoted ? " '" : " ");
    for (size_t i = 0; i < word.len; i++)
        buf_span(b, word.data[i] == '\'' ? SPAN("'\\''") : span_of(word.data + i, 1));
    buf_text(b, quoted ? "'" : "");
}

/* Returns true if it has left out a password or a token. */
static bool write_command(const struct options *o, const char *way, struct buf *b)
{
    char *const *at = typed;
    bool hidden = false;
    buf_format(b, "confman %s", o->of->name);
    for (; *at && strcmp(*at, "--") != 0; at++) {
        const char *name = option_name_from_arg(*at);
        const struct cli_option *option = name ? option_lookup(o->of, name) : NULL;
        bool apart = option && option->type != OPTION_FLAG && !strchr(*at, '=') && at[1];
        name = option ? option->name : "";
        if (!space_separated_list_contains("token dry-run now draft rollout wait emergency",
                                           name) &&
            !(option == &opt_watch && strcmp(way, "draft") == 0))
            for (int i = 0; i <= apart; i++)
                append_word(b, span_of(at[i], strcspn(at[i], strcmp(name, "user") ? "" : ":")));
        at += apart;
        hidden = hidden || !strcmp(name, "token") || (!strcmp(name, "user") && strchr(*at, ':'));
    }
    buf_format(b, " --%s", way);
    for (; *at; at++)
        append_word(b, span_text(*at));
    return hidden;
}

static void print_draft_rollout(const struct options *o)
{
    struct buf b;
    buf_open(&b, &cli_heap);
    buf_text(&b, "confman draft publish ID --rollout");
    for (int i = 0; cli_verb_has_option(o, &opt_watch) && i < option_list(o, "watch")->n; i++) {
        buf_text(&b, " --watch");
        append_word(&b, span_text(option_list(o, "watch")->items[i]));
    }
    cli_error(EXIT_DONE, "once the draft is approved, roll it out: %.*s", SPAN_ARG(buf_all(&b)));
    buf_close(&b);
}

bool cli_print_working_command(const struct options *o, const char *way)
{
    bool rolls = strcmp(way, "rollout") == 0;
    if ((!rolls && strcmp(way, "draft") != 0) || !typed || cli_errors_are_muted() ||
        !cli_verb_has_option(o, rolls ? &opt_rollout : &opt_draft))
        return false;
    const char *aim = rolls ? "roll it out" : "propose it";
    struct arena arena;
    struct buf b;
    arena_open(&arena, &cli_heap);
    buf_open(&b, &cli_heap);
    bool hidden = write_command(o, way, &b);
    const char *line = redact_urls_into_arena(buf_all(&b), &arena);
    /* A command that had to be redacted or escaped would write another value. */
    bool exact = span_is(buf_all(&b), line) && utf8_valid(buf_all(&b));
    for (const char *at = line; *at; at++)
        exact = exact && !iscntrl((unsigned char)*at);
    if (exact) {
        cli_error(EXIT_DONE, "to %s, run%s%s:", aim,
                  feof(stdin) ? ", with the same standard input" : "",
                  hidden ? ", with your password or token" : "");
        cli_print_error_detail("%s", line);
    } else {
        cli_error(EXIT_DONE, "to %s, repeat the command with --%s", aim, way);
    }
    if (!rolls && option_flag_if_declared(o, "rollout"))
        print_draft_rollout(o);
    buf_close(&b);
    arena_close(&arena);
    return true;
}

const char *cli_publish_option(const json_t *draft)
{
    const char *option = "";
    const json_t *x, *guard;
    size_t i, k;
    json_array_foreach(json_object_get(draft, "reaches"), i, x)
        json_array_foreach(json_object_get(x, "guards"), k, guard) option =
            jsonr_get_bool(guard, "rollout") ? " --rollout" : option;
    /* No rollout creates or deletes a flag. The guard admits a new flag that is off. */
    json_array_foreach(json_object_get(draft, "items"), i, x)
    {
        struct span change = jsonr_get_text(x, "change");
        if (*option && span_is(jsonr_get_text(x, "kind"), "flag") && !span_is(change, "changed"))
            return span_is(change, "removed") ? " --now" : "";
    }
    return option;
}
