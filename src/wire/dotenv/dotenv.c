/* Where the shell and python-dotenv disagree, as on A='x\\y' or "A= # note", the shell's reading
 * applies. Parsers also disagree on \$NAME outside quotes and on $$NAME: the first character is
 * kept and the variable is expanded, with a warning. ${secret:...} is a reference even in single
 * quotes. */
#include "wire/dotenv/dotenv.h"
#include <stdbool.h>
#include <string.h>
#include "base/arena.h"
#include "base/tree.h"

struct variable {
    struct tree_node node; /* must be first */
    struct span name, value;
};

#define READ_DIFFERENTLY                                                                           \
    " is read differently by shells and dotenv libraries; the variable is expanded. To keep the "  \
    "text, put the value in single quotes"

struct reading {
    struct span s;
    const uint8_t *error_at;
    const char *why; /* the first error, or NULL */
    struct buf *out; /* the value at hand */
    struct dotenv_error warning;
    struct arena arena;
    struct tree variables;
    size_t grown;
    const uint8_t *unclosed; /* No "}" follows before this line end; NULL: not searched yet. */
};

static bool fail(struct reading *r, const uint8_t *at, const char *why)
{
    if (!r->why) {
        r->error_at = at;
        r->why = why;
    }
    return false;
}

static void doubt(struct reading *r, const uint8_t *at, const char *why)
{
    if (!r->warning.why)
        r->warning = (struct dotenv_error){ at, why };
}

static bool blank(uint8_t c)
{
    return c == ' ' || c == '\t' || c == '\r';
}

static int peek(const struct reading *r)
{
    return r->s.len ? r->s.data[0] : -1;
}

static void skip(struct reading *r)
{
    while (r->s.len && blank(r->s.data[0]))
        r->s = span_from(r->s, 1);
}

static size_t name_length(struct span s)
{
    size_t n = 0;
    for (; n < s.len; n++) {
        uint8_t c = s.data[n], low = c | 0x20;
        if ((low < 'a' || low > 'z') && (c < '0' || c > '9') && c != '_' && c != '.' && c != '-')
            break;
    }
    return n;
}

/* As a shell has them: "$A-b" is A, and "-b". */
static size_t variable_length(struct span s)
{
    size_t n = 0, all = name_length(s);
    while (n < all && s.data[n] != '.' && s.data[n] != '-')
        n++;
    return n && (s.data[0] < '0' || s.data[0] > '9') ? n : 0;
}

/* ---- names of the file ---- */

static int compare_variable(const void *name, const struct tree_node *node)
{
    return span_compare(*(const struct span *)name, ((const struct variable *)node)->name);
}

static const struct tree_type variable_type = { .compare = compare_variable };

static void remember(struct reading *r, struct span name, struct span value)
{
    struct variable *v = (struct variable *)tree_find(&r->variables, &name);
    if (!v) {
        v = ARENA_NEW(&r->arena, struct variable);
        v->name = name;
        tree_insert(&r->variables, &name, &v->node);
    }
    v->value = arena_copy(&r->arena, value);
}

static bool known(const struct reading *r, struct span name, struct span *value)
{
    const struct variable *v = (const struct variable *)tree_find(&r->variables, &name);
    if (v)
        *value = v->value;
    return v != NULL;
}

/* ---- values ---- */

/* What was text stays text: "${" is written so that it is no reference. */
static void put(struct buf *out, uint8_t c)
{
    if (c == '{' && out->len && out->data[out->len - 1] == '$')
        buf_u8(out, '$');
    buf_u8(out, c);
}

/* Of another value, which is as put made it. */
static void put_value(struct reading *r, struct span value)
{
    r->grown += value.len;
    if (value.len && r->grown <= DOTENV_GROWN_MAX) { /* Otherwise read_lines refuses the line. */
        put(r->out, value.data[0]);
        buf_span(r->out, span_from(value, 1));
    }
}

/* Shells expand a variable in a default, and dotenv libraries do not. An unused default matters
 * only if it holds "${", because they then disagree on where it ends. */
static bool has_variable(const struct reading *r, struct span text, bool used)
{
    for (size_t i = 0; i < text.len; i++) {
        struct span after = span_from(text, i + 1), value;
        if (text.data[i] != '$')
            continue;
        if (span_starts(after, SPAN("{")) ||
            (used && known(r, span_of(after.data, variable_length(after)), &value)))
            return true;
    }
    return false;
}

/* Behind "${": a name of the file, perhaps with a default (NAME-text, NAME:-text); else it stays a
 * reference. False: it is not closed on its line. */
static bool take_braces(struct reading *r)
{
    size_t end = 0, n = variable_length(r->s);
    struct span value = SPAN_NONE;
    if (r->unclosed && r->s.data <= r->unclosed)
        return false;
    while (end < r->s.len && r->s.data[end] != '}' && r->s.data[end] != '\n')
        end++;
    if (end == r->s.len || r->s.data[end] == '\n') {
        r->unclosed = r->s.data + end;
        return false;
    }
    struct span inner = span_of(r->s.data, end), name = span_of(r->s.data, n);
    struct span rest = span_from(inner, n);
    bool colon = span_starts(rest, SPAN(":-")), otherwise = colon || span_starts(rest, SPAN("-"));
    bool there = known(r, rest.len && !otherwise ? inner : name, &value);
    bool set = there && !(colon && !value.len);
    r->s = span_from(r->s, end + 1);
    if (n && otherwise && has_variable(r, rest, !set))
        fail(r, inner.data - 2,
             "a default holds a variable, as in ${A:-${B}}, which shells and dotenv libraries "
             "read differently; write the value itself");
    if (set) {
        put_value(r, value);
    } else if (n && otherwise) {
        rest = span_from(rest, 1 + (size_t)colon);
        for (size_t i = 0; i < rest.len; i++)
            put(r->out, rest.data[i]);
    } else {
        buf_text(r->out, "${");
        buf_span(r->out, inner);
        buf_u8(r->out, '}');
    }
    return true;
}

static bool starts_with_variable(const struct reading *r, struct span text)
{
    struct span value;
    return known(r, span_of(text.data, variable_length(text)), &value);
}

static bool starts_with_expansion(const struct reading *r)
{
    return span_starts(r->s, SPAN("${")) ||
           (span_starts(r->s, SPAN("$")) && starts_with_variable(r, span_from(r->s, 1)));
}

/* Behind "$". */
static void take_dollar(struct reading *r)
{
    struct span before = r->s, value;
    size_t n = variable_length(r->s);
    if (peek(r) == '{') {
        r->s = span_from(r->s, 1);
        if (take_braces(r))
            return;
        r->s = before;
    } else if (peek(r) == '$' && starts_with_variable(r, span_from(r->s, 1))) {
        doubt(r, r->s.data - 1, "$$ before a variable" READ_DIFFERENTLY);
    } else if (known(r, span_of(r->s.data, n), &value)) {
        r->s = span_from(r->s, n);
        put_value(r, value);
        return;
    }
    put(r->out, '$');
}

/* In double quotes, behind a backslash; what it does not escape it stands before (POSIX.1, Shell
 * Command Language, 2.2.3). \n, \r and \t are as dotenv libraries have them. */
static void take_escape(struct reading *r)
{
    static const char names[] = "nrt\"\\$`", means[] = "\n\r\t\"\\$`";
    uint8_t c = r->s.data[0];
    const char *at = c ? strchr(names, c) : NULL;
    r->s = span_from(r->s, 1);
    if (c == '\n') /* the line goes on */
        return;
    if (!at)
        put(r->out, '\\');
    put(r->out, at ? (uint8_t)means[at - names] : c);
}

/* Behind the opening quote; false: it is not closed. */
static bool take_quoted(struct reading *r, uint8_t quote)
{
    const uint8_t *opening = r->s.data - 1;
    while (r->s.len && r->s.data[0] != quote) {
        uint8_t c = r->s.data[0];
        r->s = span_from(r->s, 1);
        if (quote == '"' && c == '\\' && r->s.len)
            take_escape(r);
        else if (quote == '"' && c == '$')
            take_dollar(r);
        else
            put(r->out, c);
    }
    if (!r->s.len)
        return fail(r, opening, "this quote is not closed");
    r->s = span_from(r->s, 1);
    return true;
}

/* A comment begins where a word could: not in the middle of one, nor right behind "=" (POSIX.1,
 * Shell Command Language, 2.3). */
static void take_bare(struct reading *r, bool spaced)
{
    size_t kept = r->out->len;
    while (r->s.len && r->s.data[0] != '\n' && !(r->s.data[0] == '#' && spaced)) {
        uint8_t c = r->s.data[0];
        r->s = span_from(r->s, 1);
        spaced = blank(c);
        if (c == '\\' && starts_with_expansion(r))
            doubt(r, r->s.data - 1, "\\$ before a variable" READ_DIFFERENTLY);
        if (c == '$')
            take_dollar(r);
        else
            put(r->out, c);
        kept = spaced ? kept : r->out->len;
    }
    r->out->len = kept; /* without blanks at the end */
}

/* 'it'\''s' is one value. */
static bool take_value(struct reading *r, bool spaced)
{
    if (peek(r) != '"' && peek(r) != '\'') {
        take_bare(r, spaced);
        return true;
    }
    for (int c = peek(r); c == '"' || c == '\'' || (c == '\\' && r->s.len > 1); c = peek(r)) {
        r->s = span_from(r->s, 1);
        if (c != '\\' && !take_quoted(r, (uint8_t)c))
            return false;
        if (c == '\\') {
            put(r->out, r->s.data[0]);
            r->s = span_from(r->s, 1);
        }
    }
    return true;
}

/* ---- lines ---- */

/* The rest of a line may hold a comment. */
static bool line_ends(struct reading *r)
{
    skip(r);
    if (peek(r) == '#') {
        const uint8_t *end = memchr(r->s.data, '\n', r->s.len);
        r->s = span_from(r->s, end ? (size_t)(end - r->s.data) : r->s.len);
    }
    if (r->s.len && r->s.data[0] != '\n')
        return fail(r, r->s.data, "only a comment may follow a quoted value");
    r->s = span_from(r->s, r->s.len > 0);
    return true;
}

/* What begins there and is neither empty nor a comment. */
static bool take_line(struct reading *r, struct span *name)
{
    if (span_starts(r->s, SPAN("export ")) || span_starts(r->s, SPAN("export\t"))) {
        r->s = span_from(r->s, 7);
        skip(r);
    }
    *name = span_of(r->s.data, name_length(r->s));
    r->s = span_from(r->s, name->len);
    skip(r);
    if (!name->len || peek(r) != '=')
        return fail(r, r->s.data,
                    name->len ? "\"=\" must follow the name; a line is NAME=value"
                              : "this is not NAME=value or a comment");
    r->s = span_from(r->s, 1);
    size_t before = r->s.len;
    skip(r);
    buf_reset(r->out);
    return take_value(r, r->s.len != before) && line_ends(r);
}

static enum err read_lines(struct reading *r,
                           void (*each)(void *context, struct span name, struct span value),
                           void *context)
{
    while (r->s.len) {
        struct span name;
        skip(r);
        if (!r->s.len || r->s.data[0] == '\n' || r->s.data[0] == '#') {
            (void)line_ends(r);
            continue;
        }
        if (!take_line(r, &name) || r->why)
            return ERR_BODY_NOT_JSON;
        if (r->grown > DOTENV_GROWN_MAX) {
            fail(r, name.data, "the variables of this file expand to more than 16 MiB");
            return ERR_BODY_TOO_LARGE;
        }
        remember(r, name, buf_all(r->out));
        each(context, name, buf_all(r->out));
    }
    return ERR_OK;
}

enum err dotenv_read(struct span text, struct buf *scratch,
                     void (*each)(void *context, struct span name, struct span value),
                     void *context, struct dotenv_error *error)
{
    struct reading r = { .s = text, .out = scratch, .variables.type = &variable_type };
    arena_open(&r.arena, scratch->alloc);
    enum err e = read_lines(&r, each, context);
    *error = e == ERR_OK ? r.warning : (struct dotenv_error){ r.error_at, r.why };
    arena_close(&r.arena);
    return e;
}

/* ---- writing ---- */

static bool is_plain(struct span s)
{
    for (size_t i = 0; i < s.len; i++) {
        uint8_t c = s.data[i], low = c | 0x20;
        if ((low < 'a' || low > 'z') && (c < '0' || c > '9') && (!c || !strchr("_-+=:,./@%", c)))
            return false;
    }
    return true;
}

static bool has(struct span value, const char *text)
{
    return value.len && memmem(value.data, value.len, text, strlen(text));
}

/* The libraries change line ends, and python-dotenv expands ${NAME} in any quotes. Node's dotenv
 * keeps every backslash that escapes something, and python-dotenv halves two in single quotes. */
static bool is_portable(struct span value, bool double_quoted)
{
    if (has(value, "\r") || has(value, "${"))
        return false;
    return double_quoted
               ? !has(value, "\"") && !has(value, "\\") && !has(value, "$") && !has(value, "`")
               : !has(value, "\\\\");
}

void dotenv_write(struct buf *out, struct span name, struct span value)
{
    /* Final backslashes go behind the quotes, or the libraries would read on into other lines. */
    size_t backslashes = 0;
    for (; value.len && value.data[value.len - 1] == '\\'; value.len--)
        backslashes++;
    bool quote = has(value, "'");
    if (backslashes || !is_portable(value, quote)) {
        buf_text(out, DOTENV_UNPORTABLE);
        buf_span(out, name);
        buf_u8(out, '\n');
    }
    buf_span(out, name);
    buf_u8(out, '=');
    if (!backslashes && is_plain(value)) {
        buf_span(out, value);
    } else if (!quote) {
        buf_u8(out, '\'');
        buf_span(out, value);
        buf_u8(out, '\'');
    } else {
        buf_u8(out, '"');
        for (size_t i = 0; i < value.len; i++) {
            if (value.data[i] && strchr("\"\\$`", value.data[i]))
                buf_u8(out, '\\');
            buf_u8(out, value.data[i]);
        }
        buf_u8(out, '"');
    }
    while (backslashes--)
        buf_text(out, "\\\\");
    buf_u8(out, '\n');
}
