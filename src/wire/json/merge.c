/* Values as text again, and merge patches. */
#include "base/number.h"
#include "wire/json/json.h"

/* The shortest text that reads back: 19.99, where a double has 17 digits. It keeps a point or an
 * exponent, for that makes it no whole number. */
static struct span real(double v, char text[NUMBER_TEXT_MAX])
{
    size_t n = number_text(v, text);
    if (!memchr(text, '.', n) && !memchr(text, 'e', n)) {
        memcpy(text + n, ".0", 2);
        n += 2;
    }
    return span_of(text, n);
}

static void write(const json_t *value, struct jsonw *w)
{
    char text[NUMBER_TEXT_MAX + 2];
    json_t *one;
    size_t i;
    if (json_is_object(value)) {
        jsonw_object(w);
        jsonw_put_members(w, value);
        jsonw_object_end(w);
    } else if (json_is_array(value)) {
        jsonw_array(w);
        json_array_foreach(value, i, one)
        {
            write(one, w);
        }
        jsonw_array_end(w);
    } else if (json_is_string(value)) {
        jsonw_text(w, jsonr_string_to_span(value));
    } else if (json_is_integer(value)) {
        jsonw_number(w, json_integer_value(value));
    } else if (json_is_real(value)) {
        jsonw_raw(w, real(json_real_value(value), text));
    } else {
        jsonw_raw(w, json_is_null(value)   ? SPAN("null")
                     : json_is_true(value) ? SPAN("true")
                                           : SPAN("false"));
    }
}

void jsonw_put_members(struct jsonw *w, const json_t *object)
{
    const char *name;
    json_t *value;
    size_t len;
    json_object_keylen_foreach((json_t *)(uintptr_t)object, name, len, value)
    {
        jsonw_key(w, span_of(name, len));
        write(value, w);
    }
}

void jsonr_write(const json_t *value, struct buf *out)
{
    struct jsonw w;
    jsonw_open(&w, out);
    write(value, &w);
}

static void new_line(struct buf *out, size_t blanks)
{
    buf_u8(out, '\n');
    for (size_t i = 0; i < blanks; i++)
        buf_u8(out, ' ');
}

void jsonw_indent(struct span json, size_t by, struct buf *out)
{
    size_t depth = 0;
    bool text = false;
    for (size_t i = 0; i < json.len; i++) {
        uint8_t c = json.data[i], next = i + 1 < json.len ? json.data[i + 1] : 0;
        bool opens = !text && (c == '[' || c == '{'), closes = !text && (c == ']' || c == '}');
        if (closes && json.data[i - 1] != '[' && json.data[i - 1] != '{')
            new_line(out, --depth * by);
        buf_u8(out, c);
        if (text && c == '\\')
            buf_u8(out, json.data[++i]);
        else if (c == '"')
            text = !text;
        if (!text && c == ':')
            buf_u8(out, ' ');
        if (opens && next != ']' && next != '}')
            new_line(out, ++depth * by);
        else if (!text && c == ',')
            new_line(out, depth * by);
    }
    buf_u8(out, '\n');
}

/* RFC 7396 2, on objects; as deep as jsonr_read lets a patch be. */
static void merge(json_t *object, json_t *patch)
{
    const char *name;
    size_t len;
    json_t *value;
    json_object_keylen_foreach(patch, name, len, value)
    {
        if (json_is_null(value)) {
            json_object_deln(object, name, len);
        } else if (!json_is_object(value)) {
            json_object_setn(object, name, len, value);
        } else {
            json_t *inner = json_object_getn(object, name, len);
            if (!json_is_object(inner)) { /* what is no object counts as an empty one */
                inner = json_object();
                json_object_setn_new(object, name, len, inner);
            }
            merge(inner, value);
        }
    }
}

enum err jsonr_merge(struct span object, struct span patch, struct buf *out)
{
    char why[JSONR_WHY_MAX];
    json_t *to = NULL, *with = NULL;
    enum err e = jsonr_read_lossless(object, &to, why);
    if (e == ERR_OK)
        e = jsonr_read_lossless(patch, &with, why);
    if (e == ERR_OK && (!json_is_object(to) || !json_is_object(with)))
        e = ERR_BODY_NOT_JSON;
    if (e == ERR_OK) {
        merge(to, with);
        jsonr_write_lossless(to, out);
    }
    json_decref(to);
    json_decref(with);
    return e;
}
