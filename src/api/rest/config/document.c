/* Parses GET /v1/document, and writes resolved configs as one file. Keys are nested at each slash:
 * below the prefix app/, app/db/host becomes {"db": {"host": ...}}. */
#include "api/rest/config/document.h"
#include "api/rest/admin/region.h"
#include "api/rest/config/export_int.h"
#include "base/format.h"
#include "base/hash.h"
#include "base/map.h"
#include "base/tree.h"
#include "wire/dotenv/dotenv.h"
#include "wire/properties/properties.h"
#include "wire/yaml/yaml.h"

/* Maximum size of a properties file. Each nested value repeats its parents' names, so even a small
 * config can produce a large file. */
enum { PROPERTIES_BYTES_MAX = 32 << 20 };

static const struct {
    const char *name, *content_type;
} formats[] = {
    [DOCUMENT_JSON] = { "json", "application/json" },
    [DOCUMENT_YAML] = { "yaml", "application/yaml" },
    [DOCUMENT_PROPERTIES] = { "properties", "text/plain; charset=utf-8" },
    [DOCUMENT_ENV] = { "env", "text/plain; charset=utf-8" },
};

bool document_parse_format(struct span name, enum document_format *out)
{
    for (*out = DOCUMENT_JSON; *out < DOCUMENT_ENV && !span_is(name, formats[*out].name);)
        ++*out;
    return span_is(name, formats[*out].name);
}

const char *document_content_type(enum document_format format)
{
    return formats[format].content_type;
}

struct span document_add_trailing_slash(struct span prefix, struct arena *arena)
{
    bool complete = !prefix.len || prefix.data[prefix.len - 1] == '/';
    return complete ? prefix : ARENA_JOIN(arena, prefix, SPAN("/"));
}

/* ---- requests ---- */

struct document_parser {
    struct rest_call *call;
    const char **detail;
};

static enum err parse_parameter(void *context, struct span name, struct span value)
{
    const struct document_parser *p = context;
    struct rest_call *c = p->call;
    bool valid = true;
    if (span_is(name, "prefix")) {
        c->prefix = value;
    } else if (span_is(name, "environment")) {
        c->environment = value;
        *p->detail = ENVIRONMENT_RULE;
        valid = environment_name_is_valid(value);
    } else if (span_is(name, "format")) {
        *p->detail = "format must be json, yaml, properties or env";
        valid = document_parse_format(value, &c->document->format);
    } else if (span_is(name, "wait_ms")) {
        *p->detail = "wait_ms must be a number from 0 to 600000";
        valid = query_parse_int(value, 0, DOCUMENT_WAIT_MAX_MS, &c->document->wait_ms) == ERR_OK;
    } else {
        *p->detail = "unknown query parameter; the valid ones are: prefix environment format "
                     "wait_ms consistency max_staleness_ms";
        valid = false;
    }
    if (valid)
        *p->detail = "a percent escape in the query is not valid";
    return valid ? ERR_OK : ERR_BAD_REQUEST;
}

enum err rest_parse_document_request(const struct http_request *http, struct arena *arena,
                                     struct rest_call *c, const char **detail)
{
    struct document_parser p = { c, detail };
    c->document = ARENA_NEW(arena, struct document_request);
    c->environment = SPAN("default");
    c->resolve = c->request.serializable = true;
    *detail = "a percent escape in the query is not valid";
    enum err e = http_query_each(http->query, arena, parse_parameter, &p);
    if (e != ERR_OK)
        return e;
    if (c->document->wait_ms && c->consistency >= CONSISTENCY_HOME)
        return http_refuse(detail, ERR_BAD_REQUEST,
                           "wait_ms works only within a region: remove it, or the consistency");
    c->prefix = document_add_trailing_slash(c->prefix, arena);
    c->has_tag = http_header_find(http, "if-none-match", &c->tag);
    return rest_parse_client_labels(http, arena, c, detail);
}

/* ---- errors ---- */

struct writer {
    const struct document *document;
    struct arena *arena;
    struct buf *out;
    size_t budget;
    /* The configs, sorted so that "db/host" follows "db". The `mark` of a JSON node says which
     * config it came from: the root node of sorted[i]'s value has the mark i + 1. Nodes below such
     * a root have the mark 0. */
    struct document_config *sorted;
    size_t values; /* number of JSON values in all parsed configs */
    /* For flat formats: maps the hash of each written name to the config that produced it. */
    struct map names;
    struct buf name; /* the name of the property that is being written */
    enum err err;
    const char *detail;
};

static void refuse(struct writer *w, const struct document_config *c, const char *why)
{
    if (w->err != ERR_OK)
        return;
    w->err = ERR_CONFLICT;
    w->detail = arena_format(w->arena, "config %.*s %s", SPAN_ARG(c->key), why);
}

/* Records an output name, and fails if another config has produced the same name. With a duplicate,
 * the value that an application gets would depend on its parser. */
static void claim_name(struct writer *w, struct span name, const struct document_config *c)
{
    uint64_t hash = hash_bytes(name, 0);
    const struct document_config *other = map_get(&w->names, hash);
    if (other)
        refuse(w, c,
               arena_format(w->arena,
                            "and config %.*s both give the name %.*s in this format: rename one, "
                            "or use json or yaml",
                            SPAN_ARG(other->key), SPAN_ARG(utf8_truncate(name, 200))));
    else
        map_set(&w->names, hash, (void *)(uintptr_t)c);
}

static bool is_binary(const struct document_config *c)
{
    return c->type == KV_BYTES && !utf8_valid(c->value);
}

/* ---- nesting ---- */

struct path_node {
    struct tree_node node; /* must be first */
    const struct document_config *config;
};

/* Compares keys with '/' sorting before all other bytes, so that "db/host" directly follows "db"
 * and precedes "db-old". */
static int compare_paths(const void *config, const struct tree_node *node)
{
    struct span a = ((const struct document_config *)config)->key;
    struct span b = ((const struct path_node *)node)->config->key;
    for (size_t i = 0; i < a.len && i < b.len; i++)
        if (a.data[i] != b.data[i])
            return (a.data[i] == '/' ? -1 : a.data[i]) - (b.data[i] == '/' ? -1 : b.data[i]);
    return (a.len > b.len) - (a.len < b.len);
}

static size_t count_values(const struct jdoc *v)
{
    size_t n = 1;
    for (uint32_t i = 0; v->type >= JDOC_ARRAY && i < v->n; i++)
        n += count_values(&v->items[i]);
    return n;
}

/* Converts a config's value to a JSON tree. A binary value becomes {"$bytes": BASE64}, as in a JSON
 * export. Returns NULL after an error. */
static struct jdoc *parse_value(struct writer *w, const struct document_config *c)
{
    struct jdoc *v = ARENA_NEW(w->arena, struct jdoc);
    struct jdoc_fault error;
    struct span json = c->value;
    if (is_binary(c)) {
        struct buf b;
        buf_open(&b, w->arena->alloc);
        buf_text(&b, "{\"$bytes\":\"");
        base64_encode(c->value, false, &b);
        buf_text(&b, "\"}");
        json = arena_take(w->arena, &b);
    } else if (c->type == KV_STRING || c->type == KV_BYTES) {
        *v = (struct jdoc){ .type = JDOC_STRING, .text = c->value };
        return v;
    }
    if (jdoc_read(json, w->arena, &v, &error) != ERR_OK)
        refuse(w, c, "is too large or too deep with its references resolved");
    else if ((w->values += count_values(v)) > JDOC_VALUES_MAX)
        w->err = ERR_VIEW_TOO_LARGE;
    return w->err == ERR_OK ? v : NULL;
}

static struct span segment_at(const struct document_config *c, size_t offset)
{
    struct span rest = span_from(c->key, offset);
    const uint8_t *slash = rest.len ? memchr(rest.data, '/', rest.len) : NULL;
    return slash ? span_of(rest.data, (size_t)(slash - rest.data)) : rest;
}

/* A range of the sorted configs, from index `first` up to `end`, whose keys share a prefix of
 * `offset` bytes. */
struct folder {
    size_t first, end, offset;
};

static struct jdoc build_object(struct writer *w, struct folder f, const struct jdoc *base);

/* Builds the JSON value for one path. For "app/db", it comes from up to three places:
 * - `base`, the field "db" of the JSON config "app", or NULL if there is none;
 * - the config "app/db", which is the first in `f` if it exists;
 * - the configs below "app/db/", which are the rest of `f`. */
static struct jdoc build_field(struct writer *w, struct folder f, const struct jdoc *base)
{
    const struct document_config *c = &w->sorted[f.first];
    if (c->key.len == f.offset) {
        struct jdoc *own = parse_value(w, c);
        if (!own)
            return (struct jdoc){ .type = JDOC_NULL };
        own->mark = (uint32_t)++f.first;
        if (f.first == f.end)
            return *own;
        if (own->type != JDOC_OBJECT || c->type != KV_JSON)
            refuse(w, c,
                   arena_format(w->arena,
                                "is not a JSON object, so config %.*s cannot be nested in it: "
                                "delete or rename one of them",
                                SPAN_ARG(w->sorted[f.first].key)));
        base = own;
    }
    f.offset++;
    return build_object(w, f, jdoc_is(base, JDOC_OBJECT) ? base : NULL);
}

/* Builds one JSON object from the configs in `f`, which share a key prefix. It copies the fields of
 * `base`, if any, and the configs then replace or add fields. The object has no index of field
 * names, so it can be encoded but not searched. */
static struct jdoc build_object(struct writer *w, struct folder f, const struct jdoc *base)
{
    struct jdoc object = { .type = JDOC_OBJECT, .mark = base ? base->mark : 0 };
    size_t count = object.n = base ? base->n : 0;
    for (size_t i = f.first; i < f.end; i++)
        count += i == f.first || !span_equal(segment_at(&w->sorted[i], f.offset),
                                             segment_at(&w->sorted[i - 1], f.offset));
    object.items = ARENA_ARRAY(w->arena, struct jdoc, count + 1);
    for (size_t i = 0; i < object.n; i++)
        object.items[i] = base->items[i];
    while (f.first < f.end && w->err == ERR_OK) {
        struct span name = segment_at(&w->sorted[f.first], f.offset);
        struct folder field = { f.first, f.first, f.offset + name.len };
        while (field.end < f.end && span_equal(segment_at(&w->sorted[field.end], f.offset), name))
            field.end++;
        const struct jdoc *old = jdoc_member(base, name);
        struct jdoc *v = &object.items[old ? old->place : object.n++];
        *v = build_field(w, field, old);
        v->name = name;
        f.first = field.end;
    }
    return object;
}

static struct jdoc build_tree(struct writer *w)
{
    const struct document *d = w->document;
    static const struct tree_type by_path = { .compare = compare_paths };
    struct tree paths = { .type = &by_path };
    struct tree_path walk;
    struct path_node *nodes = ARENA_ARRAY(w->arena, struct path_node, d->n + 1);
    w->sorted = ARENA_ARRAY(w->arena, struct document_config, d->n + 1);
    for (size_t i = 0; i < d->n; i++) {
        nodes[i].config = &d->configs[i];
        tree_insert(&paths, &d->configs[i], &nodes[i].node);
    }
    tree_path_open(&paths, &walk);
    for (size_t i = 0; i < d->n; i++)
        w->sorted[i] = *((struct path_node *)tree_path_next(&walk))->config;
    return build_object(w, (struct folder){ 0, d->n, d->prefix.len }, NULL);
}

/* ---- flat formats ---- */

static struct span property_value(const struct jdoc *v)
{
    if (v->type == JDOC_BOOL)
        return v->truth ? SPAN("true") : SPAN("false");
    return v->type == JDOC_STRING || v->type == JDOC_NUMBER ? v->text : SPAN_NONE;
}

/* Flattens JSON to properties as Spring does: {"a": [1, {"b": 2}]} becomes a[0] and a[1].b. A JSON
 * null, an empty array and an empty object each become an empty string. `mark` identifies the
 * config that contains `parent`. */
static void write_properties(struct writer *w, const struct jdoc *parent, uint32_t mark, bool root)
{
    size_t len = w->name.len;
    for (uint32_t i = 0; i < parent->n && w->err == ERR_OK; i++) {
        const struct jdoc *v = &parent->items[i];
        uint32_t own = v->mark ? v->mark : mark;
        if (parent->type == JDOC_ARRAY) {
            buf_format(&w->name, "[%u]", i);
        } else {
            buf_text(&w->name, root ? "" : ".");
            buf_span(&w->name, v->name);
        }
        if (v->type >= JDOC_ARRAY && v->n) {
            write_properties(w, v, own, false);
        } else {
            claim_name(w, buf_all(&w->name), &w->sorted[own - 1]);
            properties_write_line(w->out, buf_all(&w->name), property_value(v));
        }
        if (w->out->len > PROPERTIES_BYTES_MAX)
            w->err = ERR_VIEW_TOO_LARGE;
        else if (w->out->len > w->budget)
            w->err = ERR_ANSWER_TOO_LARGE;
        w->name.len = len;
    }
}

/* Writes the document as a .env file with one variable per config. As in an export, a JSON value is
 * written as JSON text instead of being flattened. */
static void write_env(struct writer *w)
{
    const struct document *d = w->document;
    for (size_t i = 0; i < d->n && w->err == ERR_OK; i++) {
        const struct document_config *c = &d->configs[i];
        struct span name = export_env_name(span_from(c->key, d->prefix.len), w->arena);
        claim_name(w, name, c);
        if (c->value.len && memchr(c->value.data, 0, c->value.len))
            refuse(w, c, "contains a NUL byte, which a variable cannot hold: use another format");
        else
            dotenv_write(w->out, name, c->value);
    }
}

/* ---- files ---- */

static void write_nested(struct writer *w)
{
    struct jsonw json;
    struct jdoc root = build_tree(w);
    if (w->err != ERR_OK)
        return;
    if (w->document->format == DOCUMENT_PROPERTIES) {
        write_properties(w, &root, 0, true);
    } else if (w->document->format == DOCUMENT_YAML) {
        yaml_write_file(&root, YAML_QUOTED, w->out);
    } else {
        jsonw_open(&json, w->out);
        config_write_jdoc_as_json(&json, &root);
        buf_u8(w->out, '\n');
    }
}

struct document_encoder {
    struct encoder encoder; /* must be first */
    struct document document;
};

static struct encoded encode(const struct encoder *e, size_t budget, struct arena *arena)
{
    const struct document *d = &((const struct document_encoder *)e)->document;
    struct arena scratch;
    struct buf out;
    struct writer w = { .document = d, .arena = &scratch, .out = &out, .budget = budget };
    buf_open(&out, arena->alloc);
    arena_open(&scratch, arena->alloc);
    map_open(&w.names, arena->alloc);
    buf_open(&w.name, arena->alloc);
    for (size_t i = 0; i < d->n; i++) {
        if (!utf8_valid(d->configs[i].key))
            refuse(&w, &d->configs[i], "has a key that is not UTF-8: rename it");
        if (d->format >= DOCUMENT_PROPERTIES && is_binary(&d->configs[i]))
            refuse(&w, &d->configs[i], "is not text, which this format needs: use json or yaml");
    }
    if (w.err == ERR_OK)
        (d->format == DOCUMENT_ENV ? write_env : write_nested)(&w);
    const char *detail = w.detail ? arena_text(arena, span_text(w.detail)) : NULL;
    buf_close(&w.name);
    map_close(&w.names);
    arena_close(&scratch);
    return (struct encoded){ w.err, detail, arena_take(arena, &out) };
}

struct encoder *document_create_encoder(const struct document *d, struct arena *arena)
{
    struct document_encoder *e = ARENA_NEW(arena, struct document_encoder);
    struct document_config *configs = ARENA_ARRAY(arena, struct document_config, d->n + 1);
    for (size_t i = 0; i < d->n; i++) {
        const struct document_config *c = &d->configs[i];
        configs[i] = (struct document_config){ arena_copy(arena, c->key),
                                               arena_copy(arena, c->value), c->type };
        e->encoder.input_bytes += c->key.len + c->value.len;
    }
    e->encoder.encode = encode;
    e->document = (struct document){ d->format, arena_copy(arena, d->prefix), configs, d->n };
    return &e->encoder;
}
