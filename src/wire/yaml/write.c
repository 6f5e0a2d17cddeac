/* Writes JSON values as YAML. */
#include <strings.h>
#include "base/text.h"
#include "wire/yaml/yaml.h"

enum { IMPLICIT_KEY_MAX = 1024 }; /* characters; YAML 1.2.2, section 8.2.2 */

/* ---- scalars ---- */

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

/* Appends the first character of `s`, escaped unless it is printable, and returns its length. */
static size_t write_character(struct span s, struct buf *out)
{
    uint32_t c;
    size_t n = next_character(s, &c);
    if (c == '\n' || c == '\t') {
        buf_text(out, c == '\n' ? "\\n" : "\\t");
    } else if (is_printable(c) && c != 0xfffd) {
        buf_put(out, s.data, n);
    } else {
        buf_text(out, "\\u");
        hex_encode(span_of((uint8_t[]){ (uint8_t)(c >> 8), (uint8_t)c }, 2), buf_room(out, 4));
        out->len += 4;
    }
    return n;
}

static void write_quoted(struct span s, struct buf *out)
{
    buf_u8(out, '"');
    for (; s.len; s = span_from(s, write_character(s, out)))
        if (s.data[0] == '"' || s.data[0] == '\\')
            buf_u8(out, '\\');
    buf_u8(out, '"');
}

void yaml_write_string(struct span s, struct buf *out)
{
    if (is_plain(s))
        buf_span(out, s);
    else
        write_quoted(s, out);
}

void yaml_write_json(struct span json, struct buf *out)
{
    buf_u8(out, ' ');
    for (size_t n; json.len; json = span_from(json, n)) {
        n = json.data[0] < 0x7f ? 1 : write_character(json, out);
        if (json.data[0] < 0x7f)
            buf_u8(out, json.data[0]);
    }
    buf_u8(out, '\n');
}

/* YAML 1.1 needs a point before an exponent, and a sign in it. */
static void write_number(struct span text, struct buf *out)
{
    size_t e = 1;
    while (e + 1 < text.len && (text.data[e] | 0x20) != 'e')
        e++;
    if (e + 1 < text.len) {
        buf_put(out, text.data, e);
        buf_text(out, memchr(text.data, '.', e) ? "e" : ".0e");
        text = span_from(text, e + 1);
        if (text.data[0] != '+' && text.data[0] != '-')
            buf_u8(out, '+');
    }
    buf_span(out, text);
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

/* ---- mappings and lists ---- */

static bool has_children(const struct jdoc *v)
{
    return (v->type == JDOC_OBJECT || v->type == JDOC_ARRAY) && v->n;
}

/* Writes any value on one line. */
static void write_flow(const struct jdoc *v, enum yaml_style style, struct buf *out)
{
    if (has_children(v)) {
        bool is_object = v->type == JDOC_OBJECT;
        for (uint32_t i = 0; i < v->n; i++) {
            buf_text(out, i ? ", " : is_object ? "{" : "[");
            if (is_object) {
                write_quoted(v->items[i].name, out);
                buf_text(out, ": ");
            }
            write_flow(&v->items[i], style, out);
        }
        buf_u8(out, is_object ? '}' : ']');
    } else if (v->type == JDOC_STRING) {
        (style == YAML_QUOTED ? write_quoted : yaml_write_string)(v->text, out);
    } else if (v->type == JDOC_NUMBER && style != YAML_SOURCE) {
        write_number(v->text, out);
    } else {
        jdoc_write(v, out);
    }
}

/* A key that is too long for "key:" becomes "? key", with the colon on the next line. */
void yaml_write_key(struct span name, int depth, struct buf *out)
{
    size_t start = out->len, characters = 0;
    yaml_write_string(name, out);
    for (size_t i = start; i < out->len; i++)
        characters += (out->data[i] & 0xc0) != 0x80;
    if (characters > IMPLICIT_KEY_MAX) {
        out->len = start;
        buf_text(out, "? ");
        yaml_write_string(name, out);
        buf_u8(out, '\n');
        indent(depth, out);
    }
    buf_u8(out, ':');
}

/* Writes the fields of an object or the items of a list. If `continues` is set, the first one goes
 * on the current line, after the dash of a list item. */
static void write_children(const struct jdoc *v, int depth, bool continues, enum yaml_style style,
                           struct buf *out)
{
    for (uint32_t i = 0; i < v->n; i++) {
        const struct jdoc *child = &v->items[i];
        indent(i || !continues ? depth : 0, out);
        if (v->type == JDOC_OBJECT) {
            yaml_write_key(child->name, depth, out);
            yaml_write_value(child, depth, style, out);
        } else if (has_children(child) && depth + 1 < YAML_BLOCKS_MAX) {
            buf_text(out, "- ");
            write_children(child, depth + 1, true, style, out);
        } else {
            buf_u8(out, '-');
            yaml_write_value(child, depth, style, out);
        }
    }
}

void yaml_write_value(const struct jdoc *v, int depth, enum yaml_style style, struct buf *out)
{
    if (has_children(v) && depth + 1 < YAML_BLOCKS_MAX) {
        buf_u8(out, '\n');
        write_children(v, depth + 1, false, style, out);
    } else if (v->type == JDOC_STRING && style == YAML_SOURCE && suits_block(v->text)) {
        write_block(v->text, depth + 1, out);
    } else {
        buf_u8(out, ' ');
        write_flow(v, style, out);
        buf_u8(out, '\n');
    }
}

void yaml_write_file(const struct jdoc *object, enum yaml_style style, struct buf *out)
{
    write_children(object, 0, false, style, out);
    buf_text(out, object->n ? "" : "{}\n");
}
