/* Finds the line and column of a value, for error messages. */
#include "wire/yaml/yaml.h"
#include <stdio.h>
#include <yaml.h>

struct cursor {
    yaml_parser_t parser;
    yaml_event_t event;
};

/* Moves the cursor to the next YAML event. Returns false on a syntax error or at the end of the
 * text. */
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

/* Moves the cursor from the start of a mapping or sequence to the value of one child. `token` is
 * the child's key, or its index in a sequence. */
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

void yaml_locate_json_pointer(struct span text, struct span pointer, size_t *line, size_t *column)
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
