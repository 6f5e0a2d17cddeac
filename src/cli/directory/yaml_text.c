/* Writes YAML that YAML 1.1 and 1.2 read alike, except for some spellings of numbers, and locates
 * values for error messages. */
#include "cli/directory/yaml_text.h"
#include <strings.h>
#include <yaml.h>
#include "base/text.h"

/* ---- writing ---- */

/* False for what YAML 1.2.2 (5.1) forbids, and for what YAML 1.1 treats as a line break. */
static bool is_printable(uint32_t c)
{
    return c >= 0x20 && (c < 0x7f || c >= 0xa0) && c != 0x2028 && c != 0x2029 && c != 0xfeff &&
           c != 0xfffe && c != 0xffff;
}

/* An invalid byte reads as U+FFFD. */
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

/* True for a text of several lines that a literal block keeps exactly, even in an editor that
 * removes spaces at the ends of lines. */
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

/* With `continues`, the first child goes on the current line, after the dash of a list item. */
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

/* ---- locating ---- */

struct cursor {
    yaml_parser_t parser;
    yaml_event_t event;
};

/* Returns false at a syntax error and at the end of the text. */
static bool advance(struct cursor *c)
{
    yaml_event_delete(&c->event);
    return yaml_parser_parse(&c->parser, &c->event) && c->event.type != YAML_STREAM_END_EVENT &&
           c->event.type != YAML_NO_EVENT;
}

static int nesting(const struct cursor *c)
{
    yaml_event_type_t t = c->event.type;
    return (t == YAML_MAPPING_START_EVENT || t == YAML_SEQUENCE_START_EVENT) -
           (t == YAML_MAPPING_END_EVENT || t == YAML_SEQUENCE_END_EVENT);
}

/* Moves from the first event of a value to the event after that value. */
static bool skip_value(struct cursor *c)
{
    for (int depth = nesting(c); advance(c); depth += nesting(c))
        if (depth <= 0)
            return true;
    return false;
}

static bool is_key(const struct cursor *c, struct span token)
{
    size_t at = 0;
    if (c->event.type != YAML_SCALAR_EVENT)
        return false;
    for (size_t i = 0; i < token.len; i++, at++) {
        uint8_t byte = token.data[i];
        if (byte == '~' && i + 1 < token.len)
            byte = token.data[++i] == '1' ? '/' : '~';
        if (at == c->event.data.scalar.length || c->event.data.scalar.value[at] != byte)
            return false;
    }
    return at == c->event.data.scalar.length;
}

/* Moves from the start of a collection to the value of the child that the token names. */
static bool descend(struct cursor *c, struct span token, yaml_mark_t *found)
{
    bool mapping = c->event.type == YAML_MAPPING_START_EVENT;
    if (nesting(c) <= 0 || !advance(c))
        return false;
    for (size_t i = 0; nesting(c) >= 0; i++) {
        char index[24];
        snprintf(index, sizeof(index), "%zu", i);
        if (mapping ? is_key(c, token) : span_is(token, index)) {
            *found = c->event.start_mark;
            return !mapping || advance(c);
        }
        if (!skip_value(c) || (mapping && !skip_value(c)))
            return false;
    }
    return false;
}

void yaml_text_locate(struct span text, struct span pointer, size_t *line, size_t *column)
{
    struct cursor c = { 0 };
    yaml_mark_t found = { 0 };
    if (text.len && yaml_parser_initialize(&c.parser)) {
        yaml_parser_set_input_string(&c.parser, text.data, text.len);
        bool going = advance(&c);
        while (going && !nesting(&c))
            going = advance(&c);
        while (going && pointer.len) {
            struct span token = span_from(pointer, 1);
            const uint8_t *end = memchr(token.data, '/', token.len);
            token.len = end ? (size_t)(end - token.data) : token.len;
            pointer = span_from(pointer, token.len + 1);
            going = descend(&c, token, &found);
        }
        yaml_event_delete(&c.event);
        yaml_parser_delete(&c.parser);
    }
    *line = found.line + 1;
    *column = found.column + 1;
}
