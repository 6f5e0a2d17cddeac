/* Reads the values of a mesh config and reports each validation error with its JSON Pointer. */
#include "core/mesh/mesh_int.h"
#include "base/format.h"

void mesh_config_parser_report_error(struct mesh_config_parser *r, const struct jdoc *location,
                                     struct span message, bool nowhere)
{
    struct buf b;
    buf_open(&b, r->arena->alloc);
    if (location)
        jdoc_pointer(location, &b);
    if (!r->first.len)
        r->first = arena_format_span(r->arena, "%.*s%s%.*s", SPAN_ARG(b), b.len ? ": " : "",
                                     SPAN_ARG(message));
    if (r->on_error)
        r->on_error(r->context, buf_all(&b), message, nowhere);
    buf_close(&b);
}

const struct jdoc *mesh_parse_json(struct mesh_config_parser *r, struct span text)
{
    struct jdoc *v = NULL;
    struct jdoc_fault error = { .why = "it is too large" };
    if (text.len > MESH_CONFIG_MAX)
        MESH_ERROR(r, NULL, "a mesh config has at most %d bytes", MESH_CONFIG_MAX);
    else if (jdoc_read(text, r->arena, &v, &error) != ERR_OK)
        MESH_ERROR(r, NULL, "must be JSON: %s at byte %zu", error.why, error.place);
    else if (memmem(text.data, text.len, "${", 2))
        MESH_ERROR(r, NULL, "a mesh config cannot contain references (${...})");
    else
        return v;
    return NULL;
}

static unsigned one_of(struct mesh_config_parser *r, const struct jdoc *at, struct span word,
                       const char *const *words, const char *complaint)
{
    for (unsigned i = 0; words[i]; i++)
        if (span_is(word, words[i]))
            return i;
    struct span text = span_text(complaint);
    for (size_t i = 0; words[i]; i++)
        text = arena_format_span(r->arena, "%.*s%s %s", SPAN_ARG(text), i ? "," : "", words[i]);
    mesh_config_parser_report_error(r, at, text, false);
    return 0;
}

void mesh_reject_unknown_fields(struct mesh_config_parser *r, const struct jdoc *v,
                                const char *const *members)
{
    size_t n = mesh_validate_and_count_json_items(r, v, JDOC_OBJECT, 0, MESH_LIST_MAX);
    for (size_t i = 0; i < n; i++)
        one_of(r, &v->items[i], v->items[i].name, members, "unknown field; the valid fields are");
}

size_t mesh_validate_and_count_json_items(struct mesh_config_parser *r, const struct jdoc *v,
                                          enum jdoc_type type, size_t min, size_t max)
{
    if (!v)
        return 0;
    if (v->type != type)
        MESH_ERROR(r, v, "must be an %s", type == JDOC_ARRAY ? "array" : "object");
    else if (v->n < min || v->n > max)
        MESH_ERROR(r, v, "must have %zu to %zu entries", min, max);
    else
        return v->n;
    return 0;
}

uint32_t mesh_read_json_uint_in_range(struct mesh_config_parser *r, const struct jdoc *v,
                                      uint32_t min, uint32_t max, uint32_t otherwise)
{
    int64_t n;
    if (!v)
        return otherwise;
    if (jdoc_to_uint(v, &n) && n >= min && n <= max)
        return (uint32_t)n;
    MESH_ERROR(r, v, "must be an integer from %u to %u", min, max);
    return otherwise;
}

unsigned mesh_parse_json_enum(struct mesh_config_parser *r, const struct jdoc *v,
                              const char *const *words)
{
    return v ? one_of(r, v, v->type == JDOC_STRING ? v->text : SPAN_NONE, words, "must be one of")
             : 0;
}

struct span mesh_read_string(struct mesh_config_parser *r, const struct jdoc *v)
{
    if (!v)
        return SPAN_NONE;
    bool good = v->type == JDOC_STRING && v->text.len;
    for (size_t i = 0; good && i < v->text.len; i++)
        good = v->text.data[i] >= ' ' && v->text.data[i] != 0x7f;
    if (!good)
        MESH_ERROR(r, v, "must be a string that is not empty and has no control characters");
    return good ? v->text : SPAN_NONE;
}

struct span mesh_parse_http_path_pattern(struct mesh_config_parser *r, const struct jdoc *v)
{
    struct span pattern = mesh_read_string(r, v), text;
    if (!pattern.len)
        return SPAN("/*");
    mesh_pattern_is_prefix(pattern, &text);
    if (pattern.data[0] != '/' || strpbrk(arena_text(r->arena, text), "*?# ") ||
        !mesh_path_is_normalized(pattern))
        MESH_ERROR(r, v,
                   "must be a path such as /v1/pay or a prefix such as /v1/*, without a query, "
                   "dot segments or doubled slashes");
    return pattern;
}

bool mesh_validate_config(struct mesh_config_parser *r, struct span key, struct span text, bool tcp)
{
    struct mesh_name of;
    struct mesh_traffic traffic;
    struct mesh_caller_rules callers;
    enum mesh_kind kind = mesh_parse_config_key(key, &of);
    if (kind == MESH_IS_TRAFFIC)
        return mesh_parse_traffic_config(r, text, of, &traffic);
    if (kind == MESH_IS_CALLERS)
        return mesh_parse_allowed_callers(r, text, SPAN_NONE, tcp, &callers);
    if (kind == MESH_IS_MISNAMED)
        MESH_ERROR(r, NULL,
                   "the key must end with NAMESPACE/SERVICE in lower case, such as "
                   "default/payments; that of callers may also end with NAMESPACE/* or *");
    return kind == MESH_IS_OTHER;
}
