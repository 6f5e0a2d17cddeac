/* Parses a .properties file as Spring Boot's OriginTrackedPropertiesLoader does. That loader
 * extends the format of java.util.Properties: a file can hold several documents, and "name[]=a,b"
 * defines a list. */
#include "base/format.h"
#include "cli/import/spring_int.h"
#include "wire/jdoc/jdoc.h"
#include "wire/properties/properties.h"
#include "wire/text/text.h"

struct properties_file {
    json_t *documents;
    struct alloc *alloc;
    size_t cost, bytes_max;
    const char *error;
};

static struct span trim_start(struct span s)
{
    while (s.len && (s.data[0] == ' ' || s.data[0] == '\t' || s.data[0] == '\f'))
        s = span_from(s, 1);
    return s;
}

static struct span take_line(struct span *text)
{
    size_t len = 0;
    while (len < text->len && text->data[len] != '\n' && text->data[len] != '\r')
        len++;
    struct span line = span_of(text->data, len);
    *text = span_from(*text, len);
    *text = span_from(*text, span_starts(*text, SPAN("\r\n")) ? 2 : text->len > 0);
    return line;
}

static void set_text(struct properties_file *f, struct span name, struct span value)
{
    struct buf json;
    f->cost += SPRING_VALUE_COST + name.len + value.len;
    if (f->cost > f->bytes_max) {
        f->error = SPRING_FILE_TOO_LARGE;
        return;
    }
    buf_open(&json, f->alloc);
    jdoc_write_text(value, &json);
    json_object_setn_new_nocheck(json_array_get(f->documents, json_array_size(f->documents) - 1),
                                 (const char *)name.data, name.len,
                                 json_stringn_nocheck((const char *)json.data, json.len));
    buf_close(&json);
}

static void set_items(struct properties_file *f, struct span root, struct span items)
{
    struct buf name;
    buf_open(&name, f->alloc);
    buf_span(&name, root);
    for (size_t i = 0; !f->error; i++) {
        const uint8_t *comma = items.len ? memchr(items.data, ',', items.len) : NULL;
        size_t len = comma ? (size_t)(comma - items.data) : items.len;
        name.len = root.len;
        buf_format(&name, "[%zu]", i);
        set_text(f, buf_all(&name), span_of(items.data, len));
        if (!comma)
            break;
        items = trim_start(span_from(items, len + 1));
    }
    buf_close(&name);
}

static void add_property(struct properties_file *f, struct span name, struct span value)
{
    if (name.len && memchr(name.data, 0, name.len)) {
        f->error = "a name has a zero byte; if the file is UTF-16, add a byte order mark";
        return;
    }
    while (name.len && name.data[0] <= ' ')
        name = span_from(name, 1);
    while (name.len && name.data[name.len - 1] <= ' ')
        name.len--;
    if (name.len > 2 && span_is(span_from(name, name.len - 2), "[]"))
        set_items(f, span_of(name.data, name.len - 2), value);
    else if (name.len)
        set_text(f, name, value);
}

/* Handles a comment line. The line "#---" or "!---" starts a new document, unless another comment
 * comes right before or after it. */
static void on_comment(json_t *documents, struct span line, bool follows_comment)
{
    size_t n = json_array_size(documents);
    bool empty = !json_object_size(json_array_get(documents, n - 1));
    bool separates = !follows_comment && trim_start(line).len == line.len &&
                     span_starts(span_from(line, 1), SPAN("---")) &&
                     !trim_start(span_from(line, 4)).len;
    if (separates && !empty)
        json_array_append_new(documents, json_object());
    else if (!separates && empty && n > 1)
        json_array_remove(documents, n - 1);
}

const char *spring_parse_properties(struct span text, size_t bytes_max, json_t *documents,
                                    struct arena *arena)
{
    struct properties_file f = { documents, arena->alloc, .bytes_max = bytes_max };
    struct span rest = text, start = text;
    struct buf name, value;
    uint8_t previous = 0; /* the first character of the previous line */
    buf_open(&name, f.alloc);
    buf_open(&value, f.alloc);
    json_array_append_new(documents, json_object());
    while (rest.len && !f.error) {
        start = rest;
        struct span line = take_line(&rest), content = trim_start(line);
        uint8_t first = content.len ? content.data[0] : 0;
        if (first == '#' || first == '!') {
            on_comment(documents, line, previous == first);
        } else if (content.len) {
            rest = start;
            if (properties_parse_next(&rest, &name, &value) == PROPERTIES_BAD_ESCAPE) {
                f.error = "a \\u is malformed; a backslash is written \\\\";
                start = rest;
            } else {
                add_property(&f, buf_all(&name), buf_all(&value));
            }
            take_line(&rest);
        }
        previous = first;
    }
    buf_close(&name);
    buf_close(&value);
    if (!f.error)
        return NULL;
    return text_error_after(span_of(text.data, text.len - start.len), f.error, arena);
}
