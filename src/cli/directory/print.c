/* Prints a plan as text, Markdown or JSON. */
#include "base/text.h"
#include "cli/directory/directory_int.h"
#include "wire/yaml/yaml.h"

enum {
    CONTEXT_LINES = 2,
    MARKDOWN_BYTES_MAX = 60000, /* GitHub accepts comments of 65,536 characters */
};

const struct jdoc *directory_plan_list(const struct jdoc *plan, const char *field)
{
    static const struct jdoc none = { .type = JDOC_ARRAY };
    const struct jdoc *list = jdoc_get_typed(plan, field, JDOC_ARRAY);
    return list ? list : &none;
}

const char *directory_label_of(const struct jdoc *item, struct arena *arena)
{
    const struct object_kind *kind = directory_find_kind(jdoc_get_text(item, "kind"));
    return kind ? directory_label(kind, jdoc_get_text(item, "name"), arena) : "an object";
}

/* ---- the difference ---- */

static struct span first_line(struct span text)
{
    const uint8_t *end = text.len ? memchr(text.data, '\n', text.len) : NULL;
    return span_of(text.data, end ? (size_t)(end - text.data) + 1 : text.len);
}

static struct span last_line(struct span text)
{
    const uint8_t *before = text.len ? memrchr(text.data, '\n', text.len - 1) : NULL;
    return span_from(text, before ? (size_t)(before - text.data) + 1 : 0);
}

/* Returns an object's value as indented lines of YAML, for the plan's diff. */
static struct span render(const struct jdoc *value, bool exists, struct arena *arena)
{
    struct buf b;
    if (!value)
        return exists ? SPAN("  (not UTF-8)\n") : SPAN_NONE;
    buf_open(&b, &cli_heap);
    yaml_write_value(value, 0, YAML_SOURCE, &b);
    struct span text = arena_take(arena, &b);
    return text.data[0] == '\n' ? span_from(text, 1) : ARENA_JOIN(arena, SPAN(" "), text);
}

static void write_lines(char sign, struct span text, size_t max, struct buf *out)
{
    for (; text.len && max; max--) {
        struct span line = first_line(text);
        buf_format(out, "%c   ", sign);
        buf_span(out, line);
        text = span_from(text, line.len);
    }
}

/* Shows the lines from the first difference to the last. */
static void write_difference(struct span before, struct span after, struct buf *out)
{
    struct span head = span_of(before.data, 0), line;
    size_t tail = 0;
    while (before.len && span_equal(line = first_line(before), first_line(after))) {
        head.len += line.len;
        before = span_from(before, line.len);
        after = span_from(after, line.len);
    }
    while (before.len && span_equal(line = last_line(before), last_line(after))) {
        tail += line.len;
        before.len -= line.len;
        after.len -= line.len;
    }
    struct span skipped = head;
    for (int i = 0; i < CONTEXT_LINES; i++)
        skipped.len -= last_line(skipped).len;
    write_lines(' ', span_from(head, skipped.len), CONTEXT_LINES, out);
    write_lines('-', before, SIZE_MAX, out);
    write_lines('+', after, SIZE_MAX, out);
    if (tail)
        write_lines(' ', span_of(before.data + before.len, tail), CONTEXT_LINES, out);
}

static void write_guard(const struct jdoc *guard, struct buf *out)
{
    long long approvals = jdoc_get_uint(guard, "approvals", 0);
    struct span project = jdoc_get_text(guard, "name");
    if (span_is(span_cut(&project, ':'), "project") && project.len) {
        buf_text(out, ", review of project ");
        yaml_write_string(project, out);
    } else if (jdoc_get(guard, "name")) {
        buf_text(out, ", guard ");
        yaml_write_string(jdoc_get_text(guard, "name"), out);
    } else if (jdoc_get_bool(guard, "other_project")) {
        buf_text(out, ", review of another project");
    } else {
        buf_text(out, ", a guard of keys that you cannot read");
    }
    if (approvals)
        buf_format(out, " (approvals: %lld)", approvals);
    buf_text(out, jdoc_get_bool(guard, "rollout") ? " (requires a rollout)" : "");
}

static void write_reaches(const struct jdoc *owner, const char *start, struct buf *out)
{
    const struct jdoc *all = directory_plan_list(owner, "reaches");
    for (uint32_t i = 0; i < all->n; i++) {
        const struct jdoc *guards = directory_plan_list(&all->items[i], "guards");
        buf_format(out, "%s environment %.*s", start,
                   SPAN_ARG(jdoc_get_text(&all->items[i], "environment")));
        for (uint32_t k = 0; k < guards->n; k++)
            write_guard(&guards->items[k], out);
        buf_u8(out, '\n');
    }
}

static void write_change(struct directory_command *r, const struct jdoc *c, struct buf *out)
{
    struct arena *arena = &r->scratch;
    const struct jdoc *reaches = directory_plan_list(c, "reaches"), *to = jdoc_get(c, "to");
    bool is_new = span_is(jdoc_get_text(c, "change"), "added");
    arena_reset(arena);
    buf_format(out, "%s %s\n", is_new ? "+" : to ? "~" : "-", directory_label_of(c, arena));
    write_difference(render(jdoc_get(c, "from"), !is_new, arena), render(to, false, arena), out);
    /* A single environment without guards is already shown in the object's name. */
    if (reaches->n > 1 || (reaches->n && directory_plan_list(reaches->items, "guards")->n))
        write_reaches(c, "      reaches", out);
}

/* ---- the summary ---- */

static void write_rollouts(struct directory_command *r, const char *start, struct buf *out)
{
    const struct jdoc *all = directory_plan_list(r->plan, "rollouts");
    for (uint32_t i = 0; i < all->n && i < DIRECTORY_ERRORS_MAX; i++) {
        long long id = jdoc_get_uint(&all->items[i], "id", 0);
        buf_format(out, "%sRollout %lld is changing %s", start, id,
                   directory_label_of(&all->items[i], &r->scratch));
        if (jdoc_get_bool(&all->items[i], "unplanned"))
            buf_format(out,
                       ", but the directory does not; make the same change there, or run confman "
                       "rollout abort %lld",
                       id);
        buf_text(out, ".\n");
    }
}

static void write_steps(const struct directory_command *r, const char *start, struct buf *out)
{
    if (option_flag_if_declared(&r->options, "parts"))
        buf_format(out, "%sWhat exceeds one revision is applied in parts.\n", start);
    else if (jdoc_get(r->answer, "without_review"))
        buf_format(out, "%sWhat needs no review is one atomic change, and the rest a draft.\n",
                   start);
    else if (jdoc_get_bool(r->plan, "atomic"))
        buf_format(out, "%sThe changes are applied atomically.\n", start);
    else
        buf_format(out,
                   "%sThe changes are applied in %lld steps, not atomically: each role, member and "
                   "quota is one, and all else is one.\n",
                   start, (long long)jdoc_get_uint(r->plan, "steps", 0));
}

/* Writes the plan's summary, one sentence per line. Each line begins with `start`. */
static void write_summary(struct directory_command *r, bool valid, const char *start,
                          struct buf *out)
{
    const struct jdoc *plan = r->plan, *warnings = directory_plan_list(plan, "warnings");
    bool changes = directory_plan_list(plan, "changes")->n > 0;
    write_rollouts(r, start, out);
    if (changes)
        buf_format(out, "%sPlan: %lld to add, %lld to change, %lld to delete.\n", start,
                   (long long)jdoc_get_uint(plan, "added", 0),
                   (long long)jdoc_get_uint(plan, "changed", 0),
                   (long long)jdoc_get_uint(plan, "removed", 0));
    else if (!directory_plan_list(plan, "rollouts")->n)
        buf_format(out, "%sNo changes: the cluster matches the directory.\n", start);
    if (!valid)
        buf_format(out, "%sTHE CHANGES CANNOT BE APPLIED; see the errors.\n", start);
    else if (changes)
        write_steps(r, start, out);
    for (uint32_t i = 0; i < warnings->n; i++)
        buf_format(out, "%sWarning: %s.\n", start,
                   terminal_escape_single_line(arena_text(&r->scratch, warnings->items[i].text)));
    if (jdoc_get_bool(plan, "needs_force"))
        buf_format(out, "%sapply overrides that only with --force.\n", start);
    if (r->forbidden)
        buf_format(out,
                   "%sThe server has not checked the changes: you lack a permission to "
                   "make them.\n",
                   start);
    if (r->advice)
        buf_format(out, "%s%s.\n", start, r->advice);
}

/* ---- formats ---- */

static void print_colored(struct span text)
{
    for (struct span line; text.len; text = span_from(text, line.len)) {
        line = first_line(text);
        terminal_print_colored(line.data[0] == '+'   ? TERMINAL_GREEN
                               : line.data[0] == '-' ? TERMINAL_RED
                               : line.data[0] == '~' ? TERMINAL_YELLOW
                                                     : TERMINAL_PLAIN,
                               line);
    }
}

void directory_print_plan_text(struct directory_command *r, bool valid)
{
    const struct jdoc *changes = directory_plan_list(r->plan, "changes");
    struct buf b;
    buf_open(&b, &cli_heap);
    for (uint32_t i = 0; i < changes->n; i++) {
        write_change(r, &changes->items[i], &b);
        print_colored(buf_all(&b));
        buf_reset(&b);
    }
    buf_text(&b, changes->n ? "\n" : "");
    write_reaches(r->plan, "Reaches", &b);
    write_summary(r, valid, "", &b);
    write_bytes(buf_all(&b));
    buf_close(&b);
}

static void write_markdown_errors(const struct directory_command *r, struct buf *out)
{
    buf_text(out, "\n```\n");
    write_lines(' ', r->messages, SIZE_MAX, out);
    buf_text(out, "```\n");
}

/* Prints the plan as Markdown, with the changes in a code block. A name or value cannot end that
 * block early, because any line that starts with a backtick is indented by at least four spaces. */
void directory_print_plan_markdown(struct directory_command *r, bool valid)
{
    const struct jdoc *changes = directory_plan_list(r->plan, "changes");
    struct buf b;
    size_t omitted = 0;
    buf_open(&b, &cli_heap);
    buf_text(&b, "### confman plan\n\n");
    write_summary(r, valid, "- ", &b);
    if (!valid)
        write_markdown_errors(r, &b);
    if (changes->n) {
        buf_text(&b, "\n```diff\n");
        write_reaches(r->plan, "Reaches", &b);
        for (uint32_t i = 0; i < changes->n; i++) {
            size_t len = b.len;
            write_change(r, &changes->items[i], &b);
            omitted += b.len > MARKDOWN_BYTES_MAX;
            b.len = b.len > MARKDOWN_BYTES_MAX ? len : b.len;
        }
        buf_text(&b, "```\n");
    }
    if (omitted)
        buf_format(&b, "\n**%zu of the changes are not shown.**\n", omitted);
    write_bytes(buf_all(&b));
    buf_close(&b);
}

static void put_errors(struct jsonw *w, struct span text)
{
    jsonw_put_array(w, "errors");
    for (struct span line; text.len; text = span_from(text, line.len)) {
        line = first_line(text);
        jsonw_text(w, span_of(line.data, line.len - 1));
    }
    jsonw_array_end(w);
}

void directory_print_errors(struct directory_command *r)
{
    struct buf b;
    struct jsonw w = { .out = &b };
    buf_open(&b, &cli_heap);
    if (r->options.json) {
        jsonw_object(&w);
        jsonw_put_bool(&w, "valid", false);
        put_errors(&w, r->messages);
        jsonw_object_end(&w);
        buf_u8(&b, '\n');
    } else if (option_flag_if_declared(&r->options, "markdown")) {
        buf_text(&b, "### confman plan\n\n- NO PLAN COULD BE MADE; see the errors.\n");
        write_markdown_errors(r, &b);
    }
    write_bytes(buf_all(&b));
    buf_close(&b);
}

void directory_write_plan_json(struct directory_command *r, bool valid, struct jsonw *w)
{
    jsonw_put_bool(w, "valid", valid);
    put_errors(w, valid ? SPAN_NONE : r->messages);
    jsonw_put_number(w, "unchecked", r->forbidden ? directory_plan_list(r->plan, "changes")->n : 0);
    jsonw_put_text(w, "directory_digest", r->digest);
    for (const struct jdoc *x = r->plan->items; x < r->plan->items + r->plan->n; x++) {
        const char *name = arena_text(r->arena, x->name);
        if (!space_separated_list_contains("no_draft no_rollout recorded", name))
            jsonw_put_raw(w, name, jdoc_serialize(x, r->arena));
    }
}
