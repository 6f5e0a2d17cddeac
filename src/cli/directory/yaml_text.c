/* Writes YAML that has the same meaning in YAML 1.1 and 1.2, except for some spellings of
 * numbers. */
#include "cli/directory/yaml_text.h"
#include <strings.h>
#include "base/text.h"

/* False for a character that must be escaped: one that YAML 1.2.2 forbids (section 5.1), or one
 * that YAML 1.1 treats as a line break. */
static bool is_printable(uint32_t c)
{
    return c >= 0x20 && (c < 0x7f || c >= 0xa0) && c != 0x2028 && c != 0x2029 && c != 0xfeff &&
           c != 0xfffe && c != 0xffff;
}

/* Decodes the first UTF-8 character of `s` into *c and returns its length. An invalid byte is
 * decoded as U+FFFD. */
static size_t next_character(struct span s, uint32_t *c)
{
    size_t n = utf8_decode(s, c);
    if (!n)
        *c = 0xfffd;
    return n ? n : 1;
}

static bool is_plain(struct span s)
{
    static const char *const words[] = {
        "true", "false", "null", "yes", "no", "on", "off", "y", "n"
    };
    for (size_t i = 0; i < sizeof(words) / sizeof(*words); i++)
        if (s.len == strlen(words[i]) && !strncasecmp((const char *)s.data, words[i], s.len))
            return false;
    for (size_t i = 0; i < s.len; i++) {
        uint8_t c = s.data[i];
        bool starts = ((c | 0x20) >= 'a' && (c | 0x20) <= 'z') || c == '$' || c == '/';
        if (!starts && !(i && c && strchr("0123456789_.-", c)))
            return false;
    }
    return s.len > 0;
}

void yaml_text_write_string(struct span s, struct buf *out)
{
    if (is_plain(s)) {
        buf_span(out, s);
        return;
    }
    buf_u8(out, '"');
    while (s.len) {
        uint32_t c;
        size_t n = next_character(s, &c);
        if (c == '"' || c == '\\')
            buf_format(out, "\\%c", (int)c);
        else if (c == '\n' || c == '\t')
            buf_text(out, c == '\n' ? "\\n" : "\\t");
        else if (!is_printable(c) || c == 0xfffd)
            buf_format(out, "\\u%04x", c);
        else
            buf_put(out, s.data, n);
        s = span_from(s, n);
    }
    buf_u8(out, '"');
}

/* True if the text has several lines and can be written as a YAML literal block ("|") without being
 * changed, even by an editor that removes trailing spaces. */
static bool suits_block(struct span s)
{
    uint32_t c = 0, previous = 0;
    if (!s.len || s.data[0] <= ' ' || !memchr(s.data, '\n', s.len))
        return false;
    for (size_t n; s.len; s = span_from(s, n)) {
        previous = c;
        n = next_character(s, &c);
        if (c == '\n' ? previous == ' ' : !is_printable(c) || c == 0xfffd)
            return false;
    }
    return c != ' ' && !(c == '\n' && previous == '\n');
}

static void indent(int depth, struct buf *out)
{
    for (int i = 0; i < depth; i++)
        buf_text(out, "  ");
}

static void write_block(struct span s, int depth, struct buf *out)
{
    bool ends_line = s.data[s.len - 1] == '\n';
    buf_text(out, ends_line ? " |\n" : " |-\n");
    for (size_t i = 0; i < s.len; i++) {
        if (s.data[i] != '\n' && (!i || s.data[i - 1] == '\n'))
            indent(depth, out);
        buf_u8(out, s.data[i]);
    }
    buf_text(out, ends_line ? "" : "\n");
}

static bool has_children(const struct jdoc *v)
{
    return (v->type == JDOC_OBJECT || v->type == JDOC_ARRAY) && v->n;
}

static void write_value(const struct jdoc *v, int depth, struct buf *out);

/* Writes the fields of an object or the items of a list. If `continues` is set, the first one goes
 * on the current line, after the dash of a list item. */
static void write_children(const struct jdoc *v, int depth, bool continues, struct buf *out)
{
    for (uint32_t i = 0; i < v->n; i++) {
        const struct jdoc *child = &v->items[i];
        indent(i || !continues ? depth : 0, out);
        if (v->type == JDOC_OBJECT) {
            yaml_text_write_string(child->name, out);
            buf_u8(out, ':');
            write_value(child, depth + 1, out);
        } else if (has_children(child)) {
            buf_text(out, "- ");
            write_children(child, depth + 1, true, out);
        } else {
            buf_u8(out, '-');
            write_value(child, depth + 1, out);
        }
    }
}

static void write_value(const struct jdoc *v, int depth, struct buf *out)
{
    if (has_children(v)) {
        buf_u8(out, '\n');
        write_children(v, depth, false, out);
    } else if (v->type == JDOC_STRING && suits_block(v->text)) {
        write_block(v->text, depth, out);
    } else {
        buf_u8(out, ' ');
        if (v->type == JDOC_STRING)
            yaml_text_write_string(v->text, out);
        else
            jdoc_write(v, out);
        buf_u8(out, '\n');
    }
}

void yaml_text_write_field(struct span name, const struct jdoc *value, int depth, struct buf *out)
{
    indent(depth, out);
    yaml_text_write_string(name, out);
    buf_u8(out, ':');
    write_value(value, depth + 1, out);
}
