/* Prints a plan as text, Markdown or JSON. */
#include "cli/directory/directory_int.h"
#include "wire/yaml/yaml.h"

enum {
    CONTEXT_LINES = 2,
    MARKDOWN_BYTES_MAX = 60000, /* GitHub accepts comments of 65,536 characters */
};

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
static struct span render(const struct managed_object *x, struct arena *arena)
{
    const struct jdoc *value = x ? directory_parse_json(x->value, arena) : NULL;
    struct buf b;
    if (!value)
        return x ? SPAN("  (not UTF-8)\n") : SPAN_NONE;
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

static void write_guard(const struct reach *x, struct buf *out)
{
    buf_text(out, x->hidden ? ", a guard of keys that you cannot read" : ", guard ");
    if (!x->hidden)
        yaml_write_string(x->guard, out);
    if (x->approvals)
        buf_format(out, " (approvals: %lld)", (long long)x->approvals);
    buf_text(out, x->rollout ? " (requires a rollout)" : "");
}

static void write_reaches(const struct reaches *list, const char *start, struct buf *out)
{
    for (size_t i = 0; i < list->n; i++) {
        const struct reach *x = &list->items[i];
        if (x->guarded)
            write_guard(x, out);
        else
            buf_format(out, "%s environment %.*s", start, SPAN_ARG(x->environment));
        if (i + 1 == list->n || !x[1].guarded)
            buf_u8(out, '\n');
    }
}

static void write_change(struct directory_command *r, const struct planned_change *c,
                         struct buf *out)
{
    struct arena *arena = &r->scratch;
    arena_reset(arena);
    const char *sign = !c->before ? "+" : c->after ? "~" : "-";
    buf_format(out, "%s %s\n", sign, directory_object_label(c->kind, c->name, arena));
    write_difference(render(c->before, arena), render(c->after, arena), out);
    /* List the affected environments only if there are several. A single one is already shown in
     * the object's name. */
    if (c->reaches.n > 1)
        write_reaches(&c->reaches, "      reaches", out);
}

/* ---- the summary ---- */

struct totals {
    size_t added, changed, deleted;
};

static struct totals count(const struct directory_command *r)
{
    struct totals t = { 0 };
    for (size_t i = 0; i < r->changes.n; i++) {
        t.added += !r->changes.items[i]->before;
        t.deleted += !r->changes.items[i]->after;
    }
    t.changed = r->changes.n - t.added - t.deleted;
    return t;
}

const char *directory_describe_active_rollout(const struct object_in_rollout *object,
                                              struct arena *arena)
{
    const char *text = arena_format(arena, "%lld is changing %s", (long long)object->rollout,
                                    directory_object_label(object->kind, object->name, arena));
    return object->unplanned ? arena_format(arena,
                                            "%s, but the directory does not; make the same change "
                                            "there, or run confman rollout abort %lld",
                                            text, (long long)object->rollout)
                             : text;
}

static void write_warnings(const struct directory_command *r, const char *start, struct buf *out)
{
    for (size_t i = 0; i < r->warnings.n; i++)
        buf_format(out, "%sWarning: %s.\n", start, r->warnings.items[i]);
}

/* Writes the plan's summary, one sentence per line. Each line begins with `start`. */
static void write_summary(struct directory_command *r, bool valid, const char *start,
                          struct buf *out)
{
    struct totals t = count(r);
    for (size_t i = 0; i < r->rolling.n && i < DIRECTORY_ERRORS_MAX; i++)
        buf_format(out, "%sRollout %s.\n", start,
                   directory_describe_active_rollout(&r->rolling.items[i], &r->scratch));
    if (!r->changes.n) {
        if (!r->rolling.n)
            buf_format(out, "%sNo changes: the cluster matches the directory.\n", start);
        write_warnings(r, start, out);
        return;
    }
    buf_format(out, "%sPlan: %zu to add, %zu to change, %zu to delete.\n", start, t.added,
               t.changed, t.deleted);
    if (!valid)
        buf_format(out, "%sTHE CHANGES CANNOT BE APPLIED; see the errors.\n", start);
    else if (r->steps.n == 1)
        buf_format(out, "%sThe changes are applied atomically.\n", start);
    else
        buf_format(out,
                   "%sThe changes are applied in %zu steps, not atomically. If a step fails, the "
                   "earlier ones are undone.\n",
                   start, r->steps.n);
    if (valid && r->steps.n > 1 && t.added && t.deleted)
        buf_format(out, "%sDeletions come after additions, so quotas need room for both.\n", start);
    write_warnings(r, start, out);
    if (r->needs_force)
        buf_format(out, "%sapply overrides that only with --force.\n", start);
    if (r->forbidden)
        buf_format(out,
                   "%sThe server has not checked the changes: you lack a permission to "
                   "make them.\n",
                   start);
    else if (r->unchecked)
        buf_format(out, "%sThe server can check %zu of the changes only when they are applied.\n",
                   start, r->unchecked);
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
    struct buf b;
    buf_open(&b, &cli_heap);
    for (size_t i = 0; i < r->changes.n; i++) {
        write_change(r, r->changes.items[i], &b);
        print_colored(buf_all(&b));
        buf_reset(&b);
    }
    buf_text(&b, r->changes.n ? "\n" : "");
    write_reaches(&r->reaches, "Reaches", &b);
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
    struct buf b;
    size_t omitted = 0;
    buf_open(&b, &cli_heap);
    buf_text(&b, "### confman plan\n\n");
    write_summary(r, valid, "- ", &b);
    if (!valid)
        write_markdown_errors(r, &b);
    if (r->changes.n) {
        buf_text(&b, "\n```diff\n");
        write_reaches(&r->reaches, "Reaches", &b);
        for (size_t i = 0; i < r->changes.n; i++) {
            size_t len = b.len;
            write_change(r, r->changes.items[i], &b);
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

static void put_reaches(struct jsonw *w, const struct reaches *list)
{
    jsonw_put_array(w, "reaches");
    for (size_t i = 0; i < list->n; i++) {
        const struct reach *x = &list->items[i];
        jsonw_object(w);
        if (x->guarded) {
            if (!x->hidden)
                jsonw_put_text(w, "name", x->guard);
            jsonw_put_number(w, "approvals", x->approvals);
            jsonw_put_bool(w, "rollout", x->rollout);
            jsonw_object_end(w);
        } else {
            jsonw_put_text(w, "environment", x->environment);
            jsonw_put_array(w, "guards");
        }
        if (i + 1 == list->n || !x[1].guarded) {
            jsonw_array_end(w);
            jsonw_object_end(w);
        }
    }
    jsonw_array_end(w);
}

static void put_change(struct jsonw *w, const struct planned_change *c, size_t step)
{
    jsonw_object(w);
    jsonw_put_string(w, "kind", c->kind->section);
    jsonw_put_text(w, "name", c->name);
    jsonw_put_string(w, "change", !c->before ? "added" : c->after ? "changed" : "removed");
    if (c->before && utf8_valid(c->before->value))
        jsonw_put_raw(w, "from", c->before->value);
    if (c->after)
        jsonw_put_raw(w, "to", c->after->value);
    jsonw_put_number(w, "step", (int64_t)step);
    if (c->reaches.n)
        put_reaches(w, &c->reaches);
    jsonw_object_end(w);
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
    } else if (option_flag(&r->options, "markdown")) {
        buf_text(&b, "### confman plan\n\n- NO PLAN COULD BE MADE; see the errors.\n");
        write_markdown_errors(r, &b);
    }
    write_bytes(buf_all(&b));
    buf_close(&b);
}

void directory_write_plan_json(struct directory_command *r, bool valid, struct jsonw *w)
{
    struct totals t = count(r);
    jsonw_put_bool(w, "valid", valid);
    put_errors(w, valid ? SPAN_NONE : r->messages);
    jsonw_put_array(w, "warnings");
    for (size_t i = 0; i < r->warnings.n; i++)
        jsonw_text(w, span_text(r->warnings.items[i]));
    jsonw_array_end(w);
    jsonw_put_number(w, "added", (int64_t)t.added);
    jsonw_put_number(w, "changed", (int64_t)t.changed);
    jsonw_put_number(w, "removed", (int64_t)t.deleted);
    jsonw_put_number(w, "steps", (int64_t)r->steps.n);
    jsonw_put_bool_if_set(w, "needs_force", r->needs_force);
    jsonw_put_bool_if_set(w, "prune", option_flag(&r->options, "prune"));
    jsonw_put_bool(w, "atomic", r->steps.n <= 1);
    jsonw_put_number(w, "unchecked", (int64_t)(r->forbidden ? r->changes.n : r->unchecked));
    jsonw_put_text(w, "directory_digest", directory_hash_objects(&r->desired, r->arena));
    jsonw_put_text(w, "cluster_id", r->cluster_id);
    jsonw_put_text(w, "cluster_digest", directory_hash_objects(&r->current, r->arena));
    put_reaches(w, &r->reaches);
    jsonw_put_array(w, "rollouts");
    for (size_t i = 0; i < r->rolling.n; i++) {
        jsonw_object(w);
        jsonw_put_number(w, "id", r->rolling.items[i].rollout);
        jsonw_put_string(w, "kind", r->rolling.items[i].kind->section);
        jsonw_put_text(w, "name", r->rolling.items[i].name);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
    jsonw_put_array(w, "changes");
    for (size_t i = 0; i < r->steps.n; i++)
        for (size_t k = 0; k < r->steps.items[i].n; k++)
            put_change(w, r->steps.items[i].changes[k], i + 1);
    jsonw_array_end(w);
}
