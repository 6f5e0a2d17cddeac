/* Flattens the configs that spring.c has read into properties, and writes the response. This needs
 * no access to the store, so it can run on a worker thread. */
#include "api/rest/config/spring_int.h"
#include "base/format.h"
#include "base/text.h"
#include "core/kv/kv.h"
#include "wire/jdoc/jdoc.h"

/* Each lookup in spring_filter_matches_property counts as this many bytes of work, plus the length
 * of the property name. */
enum { LOOKUP_COST = 32 };

size_t spring_unindexed_length(struct span name)
{
    const uint8_t *at = name.len ? memchr(name.data, '[', name.len) : NULL;
    return at ? (size_t)(at - name.data) : name.len;
}

struct span spring_config_key_to_property_name(struct buf *name, struct span key)
{
    buf_reset(name);
    uint8_t *to = buf_room(name, key.len);
    for (size_t i = 0; i < key.len; i++)
        to[i] = key.data[i] == '/' ? '.' : key.data[i];
    name->len = key.len;
    return buf_all(name);
}

bool spring_filter_matches_property(struct spring_filter f, struct span name, size_t *cost_bytes)
{
    if (!f.contested && !f.numbers)
        return true;
    const char *text = name.len ? (const char *)name.data : "";
    json_int_t number = json_integer_value(json_object_getn(f.numbers, text, name.len));
    *cost_bytes += name.len + LOOKUP_COST;
    if (!f.contested)
        return number <= 0;
    return number == f.document &&
           json_object_getn(f.contested, text, spring_unindexed_length(name));
}

struct property_writer {
    const struct spring_response *response;
    struct arena *arena;
    struct spring_filter filter;
    struct jsonw w;
    /* Collects the properties if the response merges all property sources into one file. If NULL,
     * they are written directly to the JSON writer `w`. */
    json_t *source;
    struct buf name; /* name of the current property */
    /* `work` counts the bytes processed. Together with the output size, it must not exceed
     * `budget`. */
    size_t work, budget;
    enum err err;
    const char *detail;
};

static bool may_continue(struct property_writer *x)
{
    size_t len = x->w.out->len;
    if (x->err == ERR_OK && (len > x->response->bytes_max || len + x->work > x->budget)) {
        x->err = ERR_ANSWER_TOO_LARGE;
        x->detail = SPRING_TOO_LARGE;
    }
    return x->err == ERR_OK;
}

static void emit(struct property_writer *x, enum spring_kind kind, struct span value)
{
    if (x->source) {
        x->work += SPRING_NAME_COPIES * (SPRING_NODE_COST + x->name.len) + value.len;
        spring_set_property(x->source, buf_all(&x->name), kind, value, x->arena->alloc);
        return;
    }
    jsonw_key(&x->w, buf_all(&x->name));
    if (kind == SPRING_TEXT)
        jsonw_text(&x->w, value);
    else
        jsonw_raw(&x->w, value);
}

/* Writes one property for each value: {"a": [1, {"b": 2}]} becomes a[0] and a[1].b. As in Spring's
 * server, null and empty containers become empty strings. */
static void write_flattened(struct property_writer *x, const struct jdoc *v)
{
    size_t len = x->name.len;
    if (v->type == JDOC_STRING)
        emit(x, SPRING_TEXT, v->text);
    else if (v->type == JDOC_NUMBER)
        emit(x, SPRING_LITERAL, v->text);
    else if (v->type == JDOC_BOOL)
        emit(x, SPRING_LITERAL, v->truth ? SPAN("true") : SPAN("false"));
    else if (v->type == JDOC_NULL || !v->n)
        emit(x, SPRING_TEXT, SPAN_NONE);
    for (uint32_t i = 0; v->type >= JDOC_ARRAY && i < v->n && may_continue(x); i++) {
        if (v->type == JDOC_ARRAY) {
            buf_format(&x->name, "[%u]", i);
        } else if (!len && !spring_filter_matches_property(x->filter, v->items[i].name, &x->work)) {
            continue;
        } else {
            buf_text(&x->name, len && !span_starts(v->items[i].name, SPAN("[")) ? "." : "");
            buf_span(&x->name, v->items[i].name);
        }
        write_flattened(x, &v->items[i]);
        x->name.len = len;
    }
}

/* Parses a JSON value and writes it as flat properties. Returns false if it is too large or too
 * deep to parse, which can happen after its references are resolved. */
static bool flatten(struct property_writer *x, struct span json)
{
    struct jdoc_fault error;
    struct jdoc *tree;
    struct arena scratch;
    arena_open(&scratch, x->arena->alloc);
    bool parsed = jdoc_read(json, &scratch, &tree, &error) == ERR_OK;
    if (parsed)
        write_flattened(x, tree);
    arena_close(&scratch);
    return parsed;
}

static void write_property(struct property_writer *x, struct span key, struct span value,
                           uint8_t type)
{
    spring_config_key_to_property_name(&x->name, key);
    if (type == KV_JSON) {
        if (!flatten(x, value)) {
            x->err = ERR_REFERENCE_LIMIT;
            x->detail = arena_format(
                x->arena, "property %s is too large or too deep with its references resolved",
                arena_text(x->arena, key));
        }
    } else if (type == KV_NUMBER || type == KV_BOOLEAN) {
        emit(x, SPRING_LITERAL, value);
    } else if (utf8_valid(value)) {
        emit(x, SPRING_TEXT, value);
    } else {
        struct buf b;
        buf_open(&b, x->arena->alloc);
        base64_encode(value, false, &b);
        emit(x, SPRING_TEXT, buf_all(&b));
        buf_close(&b);
    }
}

static void write_properties(struct property_writer *x, const struct spring_source *source)
{
    x->filter = source->filter;
    for (const struct spring_config *c = source->configs; c && may_continue(x); c = c->next)
        write_property(x, c->key, c->value, c->type);
}

static void write_sources(struct property_writer *x)
{
    const struct spring_response *r = x->response;
    struct jsonw *w = &x->w;
    jsonw_raw(w, r->head);
    jsonw_put_array(w, "propertySources");
    /* Send empty sources too. On a refresh, the client keeps the old values of a source that is
     * missing from the response. */
    for (size_t i = 0; i < r->n && may_continue(x); i++) {
        jsonw_object(w);
        jsonw_put_text(w, "name", r->sources[i].name);
        jsonw_put_object(w, "source");
        write_properties(x, &r->sources[i]);
        jsonw_object_end(w);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
    jsonw_object_end(w);
}

static void write_file(struct property_writer *x)
{
    const struct spring_response *r = x->response;
    struct spring_file file = { .format = r->format,
                                .placeholders = r->placeholders,
                                .sources = json_array(),
                                .arena = x->arena,
                                .out = x->w.out };
    for (size_t i = r->n; i-- > 0 && may_continue(x);) {
        x->source = json_object();
        json_array_append_new(file.sources, x->source);
        write_properties(x, &r->sources[i]);
    }
    if (may_continue(x)) {
        file.budget = x->budget - x->work;
        x->err = spring_render_merged_config_file(&file, &x->detail);
    }
    json_decref(file.sources);
}

struct encoded spring_encode_config_server_response(const struct encoder *e, size_t work_budget,
                                                    struct arena *arena)
{
    const struct spring_response *r = (const struct spring_response *)e;
    size_t left = SPRING_BYTES_MAX - r->work;
    struct property_writer x = { .response = r,
                                 .arena = arena,
                                 .budget = work_budget < left ? work_budget : left };
    struct buf out;
    buf_open(&out, arena->alloc);
    buf_open(&x.name, arena->alloc);
    jsonw_open(&x.w, &out);
    (r->format == SPRING_SOURCES ? write_sources : write_file)(&x);
    buf_close(&x.name);
    if (!may_continue(&x))
        buf_reset(&out);
    return (struct encoded){ x.err, x.detail, arena_take(arena, &out) };
}

void spring_response_free_encoder_state(struct encoder *e)
{
    const struct spring_response *r = (const struct spring_response *)e;
    for (size_t i = 0; i < r->n; i++) {
        json_decref(r->sources[i].filter.numbers);
        json_decref(r->sources[i].filter.contested);
    }
}
