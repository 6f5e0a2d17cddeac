/* Prints the items of a change, a draft or a diff. */
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "base/text.h"
#include "cli/changes.h"
#include "cli/message.h"
#include "cli/output.h"

enum { VALUE_SHOWN_MAX = 50 };

static void print_value(char sign, const json_t *value)
{
    if (!value)
        return;
    printf("  %c ", sign);
    door_print(value, false);
    putchar('\n');
}

/* Prints the path of a change, then its old and new values on separate lines, like diff. */
static void print_op(const json_t *op)
{
    const char *path = jsonr_get_string(op, "path");
    if (path[0] || !terminal_stdout_is_tty())
        printf("  %s\n", path[0] ? path : "(all of it)");
    print_value('-', json_object_get(op, "from"));
    print_value('+', json_object_get(op, "to"));
}

static void print_side(const json_t *item, const char *name, char sign)
{
    const json_t *side = json_object_get(item, name);
    if (json_object_get(side, "value"))
        print_value(sign, json_object_get(side, "value"));
    else if (side)
        printf("  %c \n", sign);
}

/* True for a weight of a flag's split, if a terminal already shows it as a percentage. */
static bool is_shown_weight(const json_t *item, const json_t *op)
{
    const char *from = jsonr_get_string(json_object_get(item, "from"), "audience");
    const char *to = jsonr_get_string(json_object_get(item, "to"), "audience");
    return terminal_stdout_is_tty() && strchr(to, '%') && strtod(from, NULL) != strtod(to, NULL) &&
           strstr(jsonr_get_string(op, "path"), "/fractional/") &&
           json_is_number(json_object_get(op, "from"));
}

static void print_difference(const json_t *item)
{
    const json_t *ops = json_object_get(item, "diff");
    fputs(jsonr_get_string(item, "text"), stdout);
    for (size_t i = 0; i < json_array_size(ops); i++)
        if (!is_shown_weight(item, json_array_get(ops, i)))
            print_op(json_array_get(ops, i));
    if ((!json_array_size(ops) && !jsonr_get_string(item, "text")[0]) ||
        jsonr_get_bool(item, "truncated")) {
        print_side(item, "from", '-');
        print_side(item, "to", '+');
    }
}

bool cli_describe_value(const json_t *item, const char *name, bool cut, struct buf *out)
{
    const json_t *effective = json_object_get(item, "effective");
    const json_t *side = json_object_get(effective ? effective : item, name);
    const json_t *value = json_object_get(side, "value");
    size_t start = out->len, max = cut ? VALUE_SHOWN_MAX : SIZE_MAX;
    const char *audience = json_string_value(json_object_get(side, "audience"));
    if (audience)
        buf_text(out, audience);
    else if (side)
        jsonr_write_lossless(value, out);
    else
        buf_text(out, "(none)");
    bool whole = out->len - start <= max;
    out->len = start + utf8_truncate(span_from(buf_all(out), start), max).len;
    buf_text(out, whole ? "" : "...");
    if (jsonr_get_bool(side, "inherited"))
        buf_format(out, " (inherited from %s)", cli_environment_of(side));
    return whole &&
           (!audience || (json_object_size(value) == 1 && json_object_get(value, "percentage")));
}

/* Prints a line such as "50 (inherited from default) → 200". True if that says everything. */
static bool print_effective(const json_t *item)
{
    struct buf b;
    buf_open(&b, &cli_heap);
    bool whole = cli_describe_value(item, "from", true, &b);
    long long draft = jsonr_get_integer(json_object_get(item, "effective"), "after_draft");
    if (draft)
        buf_format(&b, " (after draft %lld)", draft);
    buf_text(&b, " → ");
    whole = cli_describe_value(item, "to", true, &b) && whole;
    buf_u8(&b, 0);
    printf("  %s\n", terminal_escape_single_line((char *)b.data));
    buf_close(&b);
    return whole;
}

/* The server shows no value of a secret. */
static void print_secret_versions(const json_t *item)
{
    long long is = jsonr_get_integer(item, "version"), old = jsonr_get_integer(item, "restores");
    const json_t *fields = json_object_get(item, "fields");
    for (size_t i = 0; i < json_array_size(fields); i++)
        printf("%s%s", i ? ", " : "  a new version with the fields ",
               terminal_escape_single_line(json_string_value(json_array_get(fields, i))));
    if (fields)
        puts(json_array_size(fields) ? "" : "  a new version without fields");
    else if (!is)
        puts("  its newest version is marked as deleted");
    else if (old)
        printf("  version %lld has the fields of version %lld\n", is, old);
    else
        printf("  version %lld\n", is);
}

static void print_item(const json_t *item)
{
    static const char *const signs[] = { "added", "+", "removed", "-", "changed", "~" };
    const char *change = jsonr_get_string(item, "change"), *environment = cli_environment_of(item);
    const char *sign = "?", *kind = jsonr_get_string(item, "kind");
    bool terminal = isatty(STDOUT_FILENO), named = kind[0] && strcmp(kind, "config") != 0;
    const json_t *effective = json_object_get(item, "effective");
    const json_t *shown = effective ? effective : item;
    const json_t *op;
    size_t i;
    for (size_t k = 0; k < sizeof(signs) / sizeof(signs[0]); k += 2)
        if (strcmp(change, signs[k]) == 0)
            sign = signs[k + 1];
    if (json_object_get(shown, "from") && json_object_get(shown, "to"))
        sign = "~";
    printf("%s %s%s", sign, named ? kind : "", named ? " " : "");
    printf("%s%s%s\n", environment, environment[0] ? "/" : "",
           terminal_escape_single_line(jsonr_get_string(item, "key")));
    const json_t *to = json_object_get(item, "to");
    const json_t *first = json_array_get(json_object_get(item, "diff"), 0);
    bool replaced = first && !jsonr_get_string(first, "path")[0] && json_object_get(to, "value");
    bool brief = effective || (terminal && (replaced || json_object_get(to, "audience")));
    if (strcmp(kind, "secret") == 0)
        print_secret_versions(item);
    else if (!brief || !print_effective(item) || !terminal)
        print_difference(shown);
    json_array_foreach(json_object_get(item, "new_secret_references"), i, op)
    {
        printf("! new reference to a secret: ${%s}\n",
               terminal_escape_single_line(json_string_value(op)));
    }
}

/* Sums up a list that is cut short, and says how to read all of it. */
static void print_totals(const json_t *answer)
{
    const json_t *counts = json_object_get(answer, "by_environment"), *x;
    size_t i;
    json_array_foreach(counts, i, x)
    {
        const char *environment = cli_environment_of(x);
        long long added = jsonr_get_integer(x, "added"), deleted = jsonr_get_integer(x, "removed");
        printf("in %s: %lld added, %lld changed, %lld deleted\n",
               environment[0] ? terminal_escape_single_line(environment) : "no environment", added,
               jsonr_get_integer(x, "changed") - added - deleted, deleted);
    }
    if (counts && jsonr_get_integer(answer, "id"))
        printf("all changes: confman draft show %lld\n", jsonr_get_integer(answer, "id"));
    else if (counts && !jsonr_get_bool(answer, "parts"))
        puts("to read all changes, propose them with --draft, and run confman draft show ID");
}

void cli_print_changes(const json_t *answer)
{
    size_t n = json_array_size(json_object_get(answer, "items"));
    long long all = jsonr_get_integer(answer, "changed");
    /* The response to a dry run of a single config, schema or guard has no "items" list. It
     * describes the one change at its top level. */
    if (json_object_get(answer, "change"))
        print_item(answer);
    for (size_t i = 0; i < n; i++)
        print_item(json_array_get(json_object_get(answer, "items"), i));
    if (all > (long long)n)
        printf("(and %lld more)\n", all - (long long)n);
    else if (jsonr_get_bool(answer, "truncated"))
        puts("(more changes are not shown)");
    if (jsonr_get_bool(answer, "truncated"))
        print_totals(answer);
    cli_print_change_impact_if_nontrivial(stdout, answer);
}
