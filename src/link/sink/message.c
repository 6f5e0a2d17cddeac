/* Formats a config or flag change as JSON. Redis, Kafka and webhook sinks share this format. */
#include "base/hash.h"
#include "base/number.h"
#include "link/sink/sink.h"
#include "wire/json/json.h"
#include "wire/protobuf/protobuf.h"

void sink_infer_value_type(struct feed_change *c, struct arena *arena)
{
    struct jdoc *doc;
    struct jdoc_fault error;
    if (c->type != FEED_BYTES || !utf8_valid(c->value))
        return;
    bool json = c->flag && jdoc_read(c->value, arena, &doc, &error) == ERR_OK;
    c->type = json ? FEED_JSON : FEED_STRING;
}

const char *sink_value_type_name(uint8_t type)
{
    static const char *const names[FEED_TYPES] = { "bytes", "string", "number", "boolean", "json" };
    return names[type];
}

/* Appends a JSON field with a string value. `name` is copied unescaped, and must already include
 * its quotes and punctuation. */
static void add_text(struct buf *out, struct span name, struct span text)
{
    buf_span(out, name);
    jsonw_text(&(struct jsonw){ .out = out }, text);
}

static void add_number(struct buf *out, struct span name, int64_t number)
{
    buf_span(out, name);
    jsonw_number(&(struct jsonw){ .out = out }, number);
}

static void add_value(const struct feed_change *c, struct buf *out)
{
    buf_span(out, SPAN(",\"value\":"));
    if (c->type == FEED_STRING) {
        add_text(out, SPAN_NONE, c->value);
    } else if (c->type == FEED_BYTES) {
        buf_u8(out, '"');
        base64_encode(c->value, false, out);
        buf_u8(out, '"');
    } else {
        buf_span(out, c->value);
    }
    add_text(out, SPAN(",\"type\":"), span_text(sink_value_type_name(c->type)));
}

void sink_encode_change_as_json(const struct feed_change *c, struct buf *out)
{
    buf_span(out, c->flag ? SPAN("{\"kind\":\"flag\"") : SPAN("{\"kind\":\"config\""));
    add_text(out, SPAN(",\"key\":"), c->key);
    add_text(out, SPAN(",\"environment\":"), c->environment);
    if (c->deleted)
        buf_span(out, SPAN(",\"deleted\":true"));
    else
        add_value(c, out);
    add_number(out, SPAN(",\"version\":"), c->version);
    add_number(out, SPAN(",\"revision\":"), c->revision);
    add_number(out, SPAN(",\"timestamp\":"), c->updated_ms);
    if (c->author.len)
        add_text(out, SPAN(",\"updated_by\":"), c->author);
    if (c->reason.len)
        add_text(out, SPAN(",\"change_log\":"), c->reason);
    buf_u8(out, '}');
}

/* Finds the numeric field `name` in a JSON message without parsing it. Returns the field's offset,
 * or the message's length if it is missing.
 *
 * The config's value comes earlier in the message, and may contain a field of the same name. So the
 * search runs backwards from the end. Nothing after the numeric fields can match by accident: only
 * string fields follow them, and inside a string the quotes around the name would be escaped. */
static size_t last_field(struct span text, struct span name)
{
    for (size_t at = text.len; at-- > 0;)
        if (text.data[at] == ',' && span_starts(span_from(text, at), name))
            return at;
    return text.len;
}

static int64_t last_number(struct span text, struct span name)
{
    uint64_t number = 0;
    size_t at = last_field(text, name);
    if (at < text.len)
        (void)number_digits(span_from(text, at + name.len), &number);
    return number <= INT64_MAX ? (int64_t)number : 0;
}

uint64_t sink_hash_message_for_comparison(struct span text)
{
    return hash_bytes(span_of(text.data, last_field(text, SPAN(",\"version\":"))),
                      (uint64_t)last_number(text, SPAN(",\"timestamp\":")));
}

void sink_parse_message_version(struct span text, struct feed_change *out)
{
    out->version = last_number(text, SPAN(",\"version\":"));
    out->updated_ms = last_number(text, SPAN(",\"timestamp\":"));
}

void sink_format_config_or_flag_id(const struct feed_change *c, struct buf *out)
{
    buf_span(out, c->flag ? SPAN("flag/") : SPAN("config/"));
    buf_span(out, c->environment);
    buf_u8(out, '/');
    buf_span(out, c->key);
}

bool sink_parse_config_or_flag_id(struct span id, struct feed_change *out)
{
    *out = (struct feed_change){ .flag = span_starts(id, SPAN("flag/")) };
    if (!out->flag && !span_starts(id, SPAN("config/")))
        return false;
    id = span_from(id, strlen(out->flag ? "flag/" : "config/"));
    const uint8_t *slash = memchr(id.data, '/', id.len);
    if (!slash)
        return false;
    out->environment = span_of(id.data, (size_t)(slash - id.data));
    out->key = span_from(id, out->environment.len + 1);
    return true;
}
