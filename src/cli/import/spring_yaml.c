/* Parses YAML as Spring Boot does with SnakeYAML: the types of YAML 1.1 without timestamps,
 * aliases, merge keys and several documents. wire/yaml reads YAML 1.2, in which "010", "on" and
 * "12:30" have other values. */
#include <math.h>
#include <regex.h>
#include <stdlib.h>
#include <yaml.h>
#include "base/check.h"
#include "base/format.h"
#include "base/text.h"
#include "cli/import/spring_int.h"
#include "wire/jdoc/jdoc.h"
#include "wire/yaml/yaml.h"

#define BASE_60 "(:[0-5]?[0-9])+"
#define EXPONENT "[eE][-+]?[0-9]+"
enum { NUMBER_BYTES_MAX = 1024 };
enum { ANCHORS_MAX = 1000 }; /* in a document; libyaml searches them all for each anchor or alias */
enum scalar_type { NOTHING, YES, NO, INTEGER, REAL, TEXT };

/* The patterns of SnakeYAML's Resolver, in the order of enum scalar_type. */
static const char *const patterns[TEXT] = {
    "^(~|null|Null|NULL)?$",
    "^(yes|Yes|YES|true|True|TRUE|on|On|ON)$",
    "^(no|No|NO|false|False|FALSE|off|Off|OFF)$",
    "^[-+]?(0b_*[01][01_]*|0_*[0-7][0-7_]*|0|[1-9][0-9_]*|0x_*[0-9a-fA-F][0-9a-fA-F_]*|"
    "[1-9][0-9_]*" BASE_60 ")$",
    "^([-+]?([0-9][0-9_]*\\.[0-9_]*(" EXPONENT ")?|[0-9][0-9_]*" EXPONENT "|\\.[0-9_]+(" EXPONENT
    ")?|[0-9][0-9_]*" BASE_60 "\\.[0-9_]*|\\.(inf|Inf|INF))|\\.(nan|NaN|NAN))$",
};

struct reader {
    yaml_document_t document;
    regex_t types[TEXT];
    bool compiled[TEXT];
    struct arena *arena;
    struct span text;
    size_t cost, bytes_max;
    const char *fault;
};

static void refuse(struct reader *r, const yaml_node_t *at, const char *why)
{
    if (!r->fault)
        r->fault = arena_format(r->arena, "line %zu: %s", at->start_mark.line + 1, why);
}

static bool charge(struct reader *r, size_t bytes)
{
    r->cost += bytes + SPRING_VALUE_COST;
    if (!r->fault && r->cost > r->bytes_max)
        r->fault = SPRING_FILE_TOO_LARGE;
    return !r->fault;
}

/* ---- scalars ---- */

static const char *without_underscores(const char *text, char out[NUMBER_BYTES_MAX + 1])
{
    size_t len = 0;
    for (; *text; text++)
        if (*text != '_')
            out[len++] = *text;
    out[len] = 0;
    return out;
}

/* Returns false if a number that is not decimal exceeds 64 bits. */
static bool write_integer(const char *text, struct buf *out)
{
    const char *digits = text + (text[0] == '-' || text[0] == '+');
    uint64_t base = 10, done = 0, part = 0;
    if (digits[0] == '0' && digits[1]) {
        base = digits[1] == 'x' ? 16 : digits[1] == 'b' ? 2 : 8;
        digits += base == 8 ? 1 : 2;
    } else if (!strchr(digits, ':')) {
        buf_format(out, "%s%s", text[0] == '-' && digits[0] != '0' ? "-" : "", digits);
        return true;
    }
    for (; *digits; digits++) {
        if (*digits == ':' && done + part < UINT64_MAX / 64) {
            done = (done + part) * 60;
            part = 0;
        } else if (*digits != ':' && part <= UINT64_MAX / base - (base == 10)) {
            part = part * base + (uint64_t)hex_digit_value((uint8_t)*digits);
        } else {
            return false;
        }
    }
    buf_format(out, "%s%llu", text[0] == '-' && done + part ? "-" : "",
               (unsigned long long)(done + part));
    return true;
}

/* Writes the shortest digits that give the same double, in the form of Java's Double.toString. */
static void write_double(double value, struct buf *out)
{
    char text[40];
    int decimals = 1;
    for (;; decimals++) {
        snprintf(text, sizeof(text), "%.*e", decimals, value);
        if (decimals == 16 || strtod(text, NULL) == value)
            break;
    }
    char *mark = strchr(text, 'e');
    int exponent = (int)strtol(mark + 1, NULL, 10);
    if (exponent < -3 || exponent >= 7) {
        buf_format(out, "%.*sE%d", (int)(mark - text), text, exponent);
        return;
    }
    decimals -= exponent + (mark[-1] == '0');
    buf_format(out, "%.*f", decimals < 1 ? 1 : decimals, value);
}

static void write_real(const char *text, struct buf *out)
{
    const char *at = text + (text[0] == '-' || text[0] == '+');
    double value = 0;
    if (strcasecmp(at, ".nan") == 0) {
        buf_text(out, "\"NaN\"");
        return;
    }
    for (; strchr(at, ':'); at = strchr(at, ':') + 1)
        value = (value + strtod(at, NULL)) * 60;
    value += strtod(at, NULL);
    if (strcasecmp(at, ".inf") == 0 || isinf(value))
        buf_text(out, text[0] == '-' ? "\"-Infinity\"" : "\"Infinity\"");
    else
        write_double(text[0] == '-' ? -value : value, out);
}

/* Compiling a pattern takes longer than reading a typical file, so it is done on demand. */
static bool has_type(struct reader *r, const char *text, enum scalar_type type)
{
    static const char *const first_bytes[TEXT] = { "~nN", "yYtToO", "nNfFoO", "-+0123456789",
                                                   "-+0123456789." };
    if (!strchr(first_bytes[type], text[0]))
        return false;
    if (!r->compiled[type]) {
        int failed = regcomp(&r->types[type], patterns[type], REG_EXTENDED | REG_NOSUB);
        CHECK(!failed);
        r->compiled[type] = true;
    }
    return regexec(&r->types[type], text, 0, NULL, 0) == 0;
}

static enum scalar_type type_of(struct reader *r, const yaml_node_t *node)
{
    enum scalar_type type = NOTHING;
    if (node->data.scalar.style != YAML_PLAIN_SCALAR_STYLE ||
        node->data.scalar.length > NUMBER_BYTES_MAX)
        return TEXT;
    while (type < TEXT && !has_type(r, (const char *)node->data.scalar.value, type))
        type++;
    return type;
}

static struct span scalar_text(const yaml_node_t *node)
{
    return span_of(node->data.scalar.value, node->data.scalar.length);
}

static void write_scalar(struct reader *r, const yaml_node_t *node, struct buf *out)
{
    const char *text = (const char *)node->data.scalar.value;
    char digits[NUMBER_BYTES_MAX + 1];
    enum scalar_type type = type_of(r, node);
    if (type == YES || type == NO)
        buf_text(out, type == YES ? "true" : "false");
    else if (type == REAL)
        write_real(without_underscores(text, digits), out);
    else if (type != INTEGER)
        jdoc_write_text(type == TEXT ? scalar_text(node) : SPAN_NONE, out);
    else if (!write_integer(without_underscores(text, digits), out))
        refuse(r, node, "this number exceeds 64 bits; quote it, or write it in decimal");
}

/* ---- trees: jansson values whose strings contain JSON ---- */

static json_t *convert(struct reader *r, int index, int depth);

/* Spring puts a key that is not a string into brackets: "404: x" is the property [404]. */
static void write_key(struct reader *r, const yaml_node_t *key, struct buf *out)
{
    if (key->type != YAML_SCALAR_NODE) {
        refuse(r, key, "a key must be a single value");
    } else if (type_of(r, key) == TEXT) {
        buf_span(out, scalar_text(key));
    } else {
        buf_u8(out, '[');
        if (type_of(r, key) == NOTHING)
            buf_text(out, "null");
        else
            write_scalar(r, key, out);
        buf_u8(out, ']');
    }
}

/* The value of "<<" is a mapping or a list of them. The first value for a key wins. */
static void merge_into(struct reader *r, const yaml_node_t *at, json_t *object, json_t *value)
{
    for (size_t i = 0; i < json_array_size(value); i++)
        merge_into(r, at, object, json_array_get(value, i));
    if (json_is_string(value))
        refuse(r, at, "the value of << must be a mapping or a list of mappings");
    else if (json_is_object(value))
        json_object_update_missing(object, value);
}

static json_t *convert_mapping(struct reader *r, const yaml_node_t *node, int depth)
{
    json_t *object = json_object(), *merged = json_object();
    struct buf name;
    buf_open(&name, r->arena->alloc);
    for (const yaml_node_pair_t *pair = node->data.mapping.pairs.start;
         pair < node->data.mapping.pairs.top && !r->fault; pair++) {
        const yaml_node_t *key = yaml_document_get_node(&r->document, pair->key);
        json_t *value = convert(r, pair->value, depth + 1);
        buf_reset(&name);
        write_key(r, key, &name);
        buf_u8(&name, 0);
        const char *text = (const char *)name.data;
        if (strcmp(text, "<<") == 0 && key->data.scalar.style == YAML_PLAIN_SCALAR_STYLE)
            merge_into(r, key, merged, value);
        else if (strlen(text) + 1 != name.len)
            refuse(r, key, "a key must not contain a zero byte");
        else if (json_object_get(object, text))
            refuse(r, key, arena_format(r->arena, "the key %.100s is repeated", text));
        else if (charge(r, name.len))
            json_object_set_nocheck(object, text, value);
        json_decref(value);
    }
    json_object_update_missing(object, merged);
    json_decref(merged);
    buf_close(&name);
    return object;
}

static json_t *convert(struct reader *r, int index, int depth)
{
    const yaml_node_t *node = yaml_document_get_node(&r->document, index);
    struct buf b;
    if (depth > YAML_DEPTH_MAX)
        refuse(r, node, "this is nested more than 64 deep, or contains itself");
    if (!charge(r, node->type == YAML_SCALAR_NODE ? node->data.scalar.length : 0))
        return json_object();
    if (node->type == YAML_MAPPING_NODE)
        return convert_mapping(r, node, depth);
    if (node->type == YAML_SEQUENCE_NODE) {
        json_t *array = json_array();
        for (const yaml_node_item_t *item = node->data.sequence.items.start;
             item < node->data.sequence.items.top && !r->fault; item++)
            json_array_append_new(array, convert(r, *item, depth + 1));
        return array;
    }
    buf_open(&b, r->arena->alloc);
    write_scalar(r, node, &b);
    json_t *value = json_stringn_nocheck(b.len ? (const char *)b.data : "", b.len);
    buf_close(&b);
    return value;
}

static void write_tree(struct jsonw *w, json_t *v)
{
    const char *name;
    json_t *child;
    if (json_is_string(v)) {
        jsonw_raw(w, jsonr_span(v));
    } else if (json_is_array(v)) {
        jsonw_array(w);
        for (size_t i = 0; i < json_array_size(v); i++)
            write_tree(w, json_array_get(v, i));
        jsonw_array_end(w);
    } else {
        jsonw_object(w);
        json_object_foreach(v, name, child)
        {
            jsonw_key(w, span_text(name));
            write_tree(w, child);
        }
        jsonw_object_end(w);
    }
}

static void flatten(struct reader *r, json_t *v, struct buf *name, json_t *document)
{
    size_t len = name->len;
    const char *key;
    json_t *child;
    if (!json_is_object(v)) {
        struct buf b;
        struct jsonw w;
        if (!len || !charge(r, len))
            return;
        buf_open(&b, r->arena->alloc);
        jsonw_open(&w, &b);
        write_tree(&w, v);
        json_object_setn_new_nocheck(document, (const char *)name->data, len,
                                     json_stringn_nocheck((const char *)b.data, b.len));
        buf_close(&b);
    }
    json_object_foreach(v, key, child)
    {
        buf_text(name, len && key[0] != '[' ? "." : "");
        buf_text(name, key);
        flatten(r, child, name, document);
        name->len = len;
    }
}

/* ---- documents ---- */

static void add_document(struct reader *r, json_t *documents)
{
    const yaml_node_t *root = yaml_document_get_root_node(&r->document);
    json_t *tree = convert(r, 1, 0), *document = json_object();
    struct buf name;
    if (!json_is_object(tree) && (root->type != YAML_SCALAR_NODE || type_of(r, root) != NOTHING))
        refuse(r, root, "the document is not a mapping");
    buf_open(&name, r->arena->alloc);
    flatten(r, tree, &name, document);
    json_array_append_new(documents, document);
    buf_close(&name);
    json_decref(tree);
}

static void refuse_syntax(struct reader *r, const yaml_parser_t *parser)
{
    size_t line = parser->problem_mark.line + 1;
    /* For a character that is not allowed, libyaml reports only the offset. */
    for (size_t i = 0; i < parser->problem_offset && i < r->text.len; i++)
        line += r->text.data[i] == '\n';
    r->fault = arena_format(r->arena, "line %zu: %s", line,
                            parser->problem ? parser->problem : "this is not YAML");
    if (parser->context)
        r->fault = arena_format(r->arena, "%s (%s on line %zu)", r->fault, parser->context,
                                parser->context_mark.line + 1);
}

static const yaml_char_t *tag_of(const yaml_event_t *event)
{
    if (event->type == YAML_SCALAR_EVENT)
        return event->data.scalar.tag;
    if (event->type == YAML_MAPPING_START_EVENT)
        return event->data.mapping_start.tag;
    return event->type == YAML_SEQUENCE_START_EVENT ? event->data.sequence_start.tag : NULL;
}

static bool has_anchor(const yaml_event_t *event)
{
    if (event->type == YAML_SCALAR_EVENT)
        return event->data.scalar.anchor;
    if (event->type == YAML_MAPPING_START_EVENT)
        return event->data.mapping_start.anchor;
    return event->type == YAML_SEQUENCE_START_EVENT && event->data.sequence_start.anchor;
}

/* Checks what a loaded document no longer shows, or shows too late: tags, of which only !!str is
 * supported, depth and anchors. Adds the end of each scalar with that tag to the set `strings`. */
static void check_events(struct reader *r, yaml_parser_t *parser, json_t *strings)
{
    yaml_event_t event;
    int depth = 0, anchors = 0;
    for (bool more = true; more && charge(r, 0); yaml_event_delete(&event)) {
        if (!yaml_parser_parse(parser, &event)) {
            refuse_syntax(r, parser);
            return;
        }
        const char *tag = (const char *)tag_of(&event);
        yaml_node_t at = { .start_mark = event.start_mark };
        depth += event.type == YAML_MAPPING_START_EVENT || event.type == YAML_SEQUENCE_START_EVENT;
        depth -= event.type == YAML_MAPPING_END_EVENT || event.type == YAML_SEQUENCE_END_EVENT;
        anchors = event.type == YAML_DOCUMENT_START_EVENT ? 0 : anchors + has_anchor(&event);
        if (depth > YAML_DEPTH_MAX)
            refuse(r, &at, "this is nested more than 64 deep");
        else if (anchors > ANCHORS_MAX)
            refuse(r, &at, "a document may have at most 1,000 anchors");
        else if (tag && strcmp(tag, YAML_STR_TAG) != 0)
            refuse(r, &at, "tags other than !!str cannot be imported");
        else if (tag)
            json_object_set_new(strings, arena_format(r->arena, "%zu", event.end_mark.index),
                                json_true());
        more = event.type != YAML_STREAM_END_EVENT;
    }
}

/* A scalar with the tag !!str is read like a quoted one. */
static void quote_strings(struct reader *r, const json_t *strings)
{
    char end[24];
    for (yaml_node_t *node = r->document.nodes.start; node < r->document.nodes.top; node++) {
        snprintf(end, sizeof(end), "%zu", node->end_mark.index);
        if (node->type == YAML_SCALAR_NODE && json_object_get(strings, end))
            node->data.scalar.style = YAML_SINGLE_QUOTED_SCALAR_STYLE;
    }
}

static void open_parser(yaml_parser_t *parser, struct span text)
{
    bool opened = yaml_parser_initialize(parser);
    CHECK(opened);
    yaml_parser_set_input_string(parser, text.len ? text.data : (const uint8_t *)"", text.len);
}

const char *spring_parse_yaml(struct span text, size_t bytes_max, json_t *documents,
                              struct arena *arena)
{
    struct reader r = { .arena = arena, .text = text, .bytes_max = bytes_max };
    json_t *strings = json_object();
    yaml_parser_t parser;
    open_parser(&parser, text);
    check_events(&r, &parser, strings);
    yaml_parser_delete(&parser);
    open_parser(&parser, text);
    r.cost = 0;
    for (bool more = true; more && !r.fault;) {
        if (!yaml_parser_load(&parser, &r.document)) {
            refuse_syntax(&r, &parser);
            break;
        }
        more = yaml_document_get_root_node(&r.document) != NULL;
        if (more) {
            quote_strings(&r, strings);
            add_document(&r, documents);
        }
        yaml_document_delete(&r.document);
    }
    yaml_parser_delete(&parser);
    for (size_t i = 0; i < TEXT; i++)
        if (r.compiled[i])
            regfree(&r.types[i]);
    json_decref(strings);
    return r.fault;
}
