/* Translates the JSON of a REST response into a gRPC message.
 *
 * The JSON is split into fields without building a tree, and a config's JSON value is copied as
 * text. The limits of the JSON parsers on size and depth therefore do not apply. The server has
 * written the JSON itself, so it is not fully validated. */
#include "api/confman/response.h"
#include "base/number.h"
#include "wire/jdoc/jdoc.h"

/* ---- splitting JSON ---- */

static bool is_separator(uint8_t c)
{
    return c == ',' || c == ':' || c == ' ' || c == '\n' || c == '\r' || c == '\t';
}

/* Returns the index of the quote that closes the string at `open`, or text.len if there is none. */
static size_t find_closing_quote(struct span text, size_t open)
{
    for (size_t at = open + 1; at < text.len; at++) {
        const uint8_t *quote = memchr(text.data + at, '"', text.len - at);
        if (!quote)
            break;
        at = (size_t)(quote - text.data);
        size_t backslashes = 0;
        while (text.data[at - 1 - backslashes] == '\\')
            backslashes++;
        if (backslashes % 2 == 0)
            return at;
    }
    return text.len;
}

/* Removes the next value or field name from *text, and returns it. Empty at the end. */
static struct span next_value(struct span *text)
{
    while (text->len && is_separator(text->data[0]))
        *text = span_from(*text, 1);
    size_t at = 0;
    for (size_t depth = 0; at < text->len && (depth || !is_separator(text->data[at])); at++) {
        uint8_t c = text->data[at];
        if (c == '"')
            at = find_closing_quote(*text, at);
        else if (c == '{' || c == '[')
            depth++;
        else if (depth && (c == '}' || c == ']'))
            depth--;
    }
    struct span value = span_of(text->data, at < text->len ? at : text->len);
    *text = span_from(*text, value.len);
    return value;
}

/* Removes the brackets or quotes around *value. Returns false if it does not start with `open`. */
static bool unwrap(struct span *value, uint8_t open)
{
    if (value->len < 2 || value->data[0] != open)
        return false;
    *value = span_of(value->data + 1, value->len - 2);
    return true;
}

/* ---- writing fields ---- */

static bool write_string(struct span json, struct arena *arena, struct buf *out)
{
    struct span text;
    if (!jdoc_decode_string(json, arena, &text))
        return false;
    buf_span(out, text);
    return true;
}

/* Converts a config's value from JSON back to its stored bytes, and writes them. `later_fields` is
 * the JSON text after the value. It must start with the field "type", which says how to convert. */
static bool write_config_value(struct span json, struct span later_fields, struct arena *arena,
                               struct buf *out)
{
    if (!span_is(next_value(&later_fields), "\"type\""))
        return false;
    struct span type = next_value(&later_fields);
    if (span_is(type, "\"string\""))
        return write_string(json, arena, out);
    if (span_is(type, "\"bytes\""))
        return unwrap(&json, '"') && base64_decode(json, false, out);
    buf_span(out, json);
    return true;
}

static bool write_scalar(const struct pb_shape_field *f, struct span json, struct buf *out)
{
    int64_t number = span_is(json, "true");
    bool negative = span_starts(json, SPAN("-"));
    if (f->type != PB_IS_BOOL && !number_read(span_from(json, negative), &number))
        return false;
    buf_varint(out, f->number << 3 | PB_VARINT);
    buf_varint(out, (uint64_t)(negative ? -number : number));
    return true;
}

static bool write_field(const struct pb_shape_field *f, struct span json, struct span later_fields,
                        struct arena *arena, struct buf *out)
{
    bool good = true;
    /* Omit a field that is null, unless it is a bytes field. The only bytes field is a config's
     * value, and null is a valid value for a JSON config. */
    if (f->type != PB_IS_BYTES && span_is(json, "null"))
        return true;
    if (f->type < PB_IS_BYTES)
        return write_scalar(f, json, out);
    size_t start = pb_begin_bytes(out, f->number);
    if (f->type == PB_IS_MESSAGE)
        good = native_grpc_message_from_json(f->message, json, arena, out);
    else if (f->type == PB_IS_BYTES)
        good = write_config_value(json, later_fields, arena, out);
    else if (strcmp(f->name, "data") == 0)
        buf_span(out, json);
    else
        good = write_string(json, arena, out);
    pb_end_bytes(out, start);
    return good;
}

static bool write_repeated_field(const struct pb_shape_field *f, struct span json,
                                 struct arena *arena, struct buf *out)
{
    bool good = unwrap(&json, '[');
    for (struct span item; good && (item = next_value(&json)).len;)
        good = write_field(f, item, SPAN_NONE, arena, out);
    return good;
}

static const struct pb_shape_field *find_field(const struct pb_shape *shape, struct span json_name)
{
    struct span name = span_is(json_name, "from") ? SPAN("inherited_from") : json_name;
    for (size_t i = 0; i < shape->n; i++)
        if (span_is(name, shape->fields[i].name))
            return &shape->fields[i];
    return NULL;
}

bool native_grpc_message_from_json(const struct pb_shape *shape, struct span json,
                                   struct arena *arena, struct buf *out)
{
    while (json.len && is_separator(json.data[json.len - 1]))
        json.len--;
    bool good = unwrap(&json, '{');
    for (struct span name; good && (name = next_value(&json)).len;) {
        struct span value = next_value(&json);
        const struct pb_shape_field *f = unwrap(&name, '"') ? find_field(shape, name) : NULL;
        if (f && f->repeated)
            good = write_repeated_field(f, value, arena, out);
        else if (f)
            good = write_field(f, value, json, arena, out);
    }
    return good;
}
