/* Decodes the fields of JSON objects, driven by tables. */
#include "api/consul/decode.h"
#include "base/format.h"
#include "wire/text/text.h"

enum { NS_PER_MS = 1000000 };

bool consul_reject_wrong_json_type(struct consul_request_parser *r, const struct jdoc *v,
                                   const char *name, const char *expected_type)
{
    static const char *const types[] = {
        [JDOC_NULL] = "null",     [JDOC_BOOL] = "bool",   [JDOC_NUMBER] = "number",
        [JDOC_STRING] = "string", [JDOC_ARRAY] = "array", [JDOC_OBJECT] = "object"
    };
    return consul_reject_request(
        r, 400, "Request decode failed: json: cannot unmarshal %s into field %s of type %s",
        types[v->type], name, expected_type);
}

/* ---- values ---- */

bool consul_decode_int(struct consul_request_parser *r, const struct jdoc *v, const char *name,
                       int64_t *out)
{
    if (v->type != JDOC_NUMBER)
        return consul_reject_wrong_json_type(r, v, name, "int");
    struct jdoc_decimal d = jdoc_decimal(v->text);
    bool negative = d.negative;
    d.negative = false;
    if (!jdoc_decimal_whole(d) || !jdoc_decimal_count(d, out))
        return consul_reject_wrong_json_type(r, v, name, "int");
    *out = negative ? -*out : *out;
    return true;
}

static bool read_duration(struct consul_request_parser *r, const struct jdoc *v, const char *name,
                          int64_t *ms)
{
    int64_t ns = 0;
    if (v->type == JDOC_STRING && !v->text.len) {
        *ms = 0;
        return true;
    }
    if (v->type == JDOC_STRING && !consul_parse_duration(v->text, &ns))
        return consul_reject_request(
            r, 400, "Request decode failed: time: invalid duration \"%.*s\"", SPAN_ARG(v->text));
    if (v->type != JDOC_STRING && !consul_decode_int(r, v, name, &ns))
        return false;
    *ms = ns / NS_PER_MS + (ns % NS_PER_MS > 0);
    return true;
}

static bool read_texts(struct consul_request_parser *r, const struct jdoc *v, const char *name,
                       struct texts *out)
{
    struct span *list = NULL;
    if (v->type != JDOC_ARRAY)
        return consul_reject_wrong_json_type(r, v, name, "[]string");
    if (v->n)
        list = ARENA_ARRAY(r->arena, struct span, v->n);
    for (uint32_t i = 0; i < v->n; i++) {
        if (v->items[i].type != JDOC_STRING)
            return consul_reject_wrong_json_type(r, &v->items[i], name, "string");
        list[i] = v->items[i].text;
    }
    *out = (struct texts){ list, v->n, true };
    return true;
}

bool consul_decode_string_map(struct consul_request_parser *r, const struct jdoc *v,
                              const char *name, const struct catalog_pair **out, size_t *n)
{
    if (v->type != JDOC_OBJECT)
        return consul_reject_wrong_json_type(r, v, name, "map[string]string");
    struct catalog_pair *pairs = ARENA_ARRAY(r->arena, struct catalog_pair, v->n + 1);
    for (uint32_t i = 0; i < v->n; i++) {
        if (v->items[i].type != JDOC_STRING)
            return consul_reject_wrong_json_type(r, &v->items[i], name, "string");
        pairs[i] = (struct catalog_pair){ v->items[i].name, v->items[i].text };
    }
    *out = pairs;
    *n = v->n;
    return true;
}

bool consul_json_is_empty_or_default(const struct jdoc *v)
{
    if (v->type == JDOC_BOOL)
        return !v->truth;
    if (v->type == JDOC_NUMBER)
        return !jdoc_decimal(v->text).digits.len;
    if (v->type == JDOC_STRING)
        return !v->text.len || span_is(v->text, "default");
    for (uint32_t i = 0; i < v->n; i++)
        if (!consul_json_is_empty_or_default(&v->items[i]))
            return false;
    return true;
}

static bool read_field(struct consul_request_parser *r, const struct member *m,
                       const struct jdoc *v, void *into)
{
    void *at = (uint8_t *)into + m->at;
    if (v->type == JDOC_NULL)
        return true;
    switch (m->shape) {
    case SHAPE_TEXT:
        if (v->type != JDOC_STRING)
            return consul_reject_wrong_json_type(r, v, m->name, "string");
        *(struct span *)at = v->text;
        return true;
    case SHAPE_INTEGER:
        return consul_decode_int(r, v, m->name, at);
    case SHAPE_BOOLEAN:
        if (v->type != JDOC_BOOL)
            return consul_reject_wrong_json_type(r, v, m->name, "bool");
        *(bool *)at = v->truth;
        return true;
    case SHAPE_TEXTS:
        return read_texts(r, v, m->name, at);
    case SHAPE_DURATION:
        return read_duration(r, v, m->name, at);
    case SHAPE_UINT64:
        return (v->type == JDOC_NUMBER && consul_parse_uint(v->text, at)) ||
               consul_reject_wrong_json_type(r, v, m->name, "uint64");
    case SHAPE_ARRAY:
    case SHAPE_JSON:
        if (m->shape == SHAPE_ARRAY && v->type != JDOC_ARRAY)
            return consul_reject_wrong_json_type(r, v, m->name, "array");
        *(const struct jdoc **)at = v;
        return true;
    case SHAPE_TARGET:
        if (!consul_json_is_empty_or_default(v))
            *(const char **)at = m->name;
        return true;
    case SHAPE_EMPTY:
        return consul_json_is_empty_or_default(v) ||
               consul_reject_request(r, 400, "Invalid %s: it is not supported", m->name);
    case SHAPE_IGNORED:
        return true;
    case SHAPE_CUSTOM:
        break;
    }
    return m->take(r, v, into);
}

bool consul_field_name_matches(struct span given, const char *name)
{
    size_t i = 0;
    for (; *name; name++, i++) {
        while (i < given.len && given.data[i] == '_')
            i++;
        if (i == given.len || http_lower(given.data[i]) != http_lower((uint8_t)*name))
            return false;
    }
    return i == given.len;
}

bool consul_decode_object(struct consul_request_parser *r, const struct jdoc *v, const char *name,
                          const struct member *members, void *into)
{
    if (v->type != JDOC_OBJECT)
        return consul_reject_wrong_json_type(r, v, name, "object");
    for (uint32_t i = 0; i < v->n; i++) {
        const struct jdoc *item = &v->items[i];
        const struct member *m = members;
        r->field = item;
        while (m->name && !consul_field_name_matches(item->name, m->name))
            m++;
        if (!m->name)
            return consul_reject_request(r, 400,
                                         "Request decode failed: json: unknown field \"%.*s\"",
                                         SPAN_ARG(item->name));
        if (!read_field(r, m, item, into))
            return false;
    }
    r->field = NULL;
    return true;
}

bool consul_parse_json_body(struct consul_request_parser *r, const struct jdoc **out)
{
    struct jdoc_fault error;
    struct jdoc *doc;
    struct span body = text_without_mark(r->http->body);
    if (!http_trim(body).len)
        return consul_reject_request(r, 400, "Request decode failed: EOF");
    enum err e = jdoc_read(body, r->arena, &doc, &error);
    if (e == ERR_BODY_NOT_JSON)
        return consul_reject_request(r, 400, "Request decode failed: %s at byte %zu", error.why,
                                     error.place);
    if (e != ERR_OK)
        return consul_reject_request(r, 413, "Request decode failed: %s", err_text(e));
    *out = doc;
    return true;
}
