/* Decodes a file, converts it to JSON text with the reader of its format, and parses that. */
#include "base/format.h"
#include "base/text.h"
#include "wire/docfile/docfile_int.h"
#include "wire/dotenv/dotenv.h"
#include "wire/properties/properties.h"
#include "wire/text/text.h"
#include "wire/yaml/yaml.h"

/* ---- errors and warnings ---- */

static const char *with_position(const struct docfile_reader *r, const uint8_t *at,
                                 struct span message)
{
    size_t line, column;
    if (!at)
        return arena_text(r->arena, message);
    text_offset_to_line_column(r->text, (size_t)(at - r->text.data), &line, &column);
    return arena_format(r->arena, "line %zu, column %zu: %.*s", line, column, SPAN_ARG(message));
}

bool docfile_fail(struct docfile_reader *r, const uint8_t *at, const char *format, ...)
{
    va_list args;
    if (r->out->why)
        return false;
    va_start(args, format);
    r->out->why = with_position(r, at, arena_vformat(r->arena, format, args));
    va_end(args);
    return false;
}

void docfile_warn(struct docfile_reader *r, const uint8_t *at, const char *format, ...)
{
    struct docfile *out = r->out;
    va_list args;
    if (out->n_warnings == DOCFILE_WARNINGS_MAX) {
        r->n_omitted++;
        if (at)
            return;
        out->n_warnings--;
        memmove(out->warnings, out->warnings + 1, out->n_warnings * sizeof(*out->warnings));
    }
    va_start(args, format);
    out->warnings[out->n_warnings++] = with_position(r, at, arena_vformat(r->arena, format, args));
    va_end(args);
}

/* True if the number might not survive being parsed as a double and printed again. Examples are
 * 1e3, 1.50, -0 and numbers with too many digits. */
static bool is_fragile(struct span number)
{
    if (memchr(number.data, 'e', number.len) || memchr(number.data, 'E', number.len))
        return true;
    /* jdoc_decimal could overflow on a huge exponent, but numbers with an exponent were handled
     * above. */
    struct jdoc_decimal d = jdoc_decimal(number);
    if (memchr(number.data, '.', number.len))
        return number.data[number.len - 1] == '0' || d.count > 17;
    d.negative = false;
    return span_is(number, "-0") ||
           jdoc_decimal_compare(d, jdoc_decimal(SPAN("9007199254740992"))) > 0;
}

static bool loses_spelling(struct span written, struct span json)
{
    return !span_equal(written, json) || is_fragile(json);
}

static bool filter_number(void *context, const struct yaml_number *n)
{
    struct docfile_reader *r = context;
    struct docfile *out = r->out;
    if (!loses_spelling(n->written, n->json))
        return false;
    if (r->options.numbers_as_text)
        return true;
    out->n_respelled++;
    /* In YAML, 01234, +4930123 and 0x1F are as likely to be codes as amounts. */
    bool same = span_equal(n->written, n->json);
    bool keeps =
        !same && r->options.format != DOCFILE_TOML && !memchr(n->written.data, '.', n->written.len);
    if (out->n_warnings < DOCFILE_WARNINGS_MAX)
        out->warnings[out->n_warnings++] =
            arena_format(r->arena, "line %zu, column %zu: %.*s is %s%.*s", n->line, n->column,
                         SPAN_ARG(utf8_truncate(n->written, DOCFILE_QUOTED_BYTES_MAX)),
                         keeps  ? "kept as text; for a number, write "
                         : same ? "read as a number, so programs may see other digits"
                                : "read as the number ",
                         SPAN_ARG(utf8_truncate(n->json, same ? 0 : DOCFILE_QUOTED_BYTES_MAX)));
    return keeps;
}

bool docfile_should_stringify_number(struct docfile_reader *r, const uint8_t *position,
                                     struct span source_text, struct span json)
{
    struct yaml_number n = { .written = source_text, .json = json };
    /* Compute the line and column only if there will be a warning, because that scans the whole
     * text. */
    if (!r->options.numbers_as_text && r->out->n_warnings < DOCFILE_WARNINGS_MAX &&
        loses_spelling(source_text, json))
        text_offset_to_line_column(r->text, (size_t)(position - r->text.data), &n.line, &n.column);
    return filter_number(r, &n);
}

/* ---- nodes ---- */

static int compare_node(const void *key, const struct tree_node *node)
{
    return span_compare(*(const struct span *)key, ((const struct docfile_node *)node)->name);
}

static const struct tree_type node_type = { .compare = compare_node };

struct docfile_node docfile_new_root(void)
{
    return (struct docfile_node){ .names.type = &node_type };
}

struct docfile_node *docfile_find_child(const struct docfile_node *object, struct span name)
{
    return (struct docfile_node *)tree_find(&object->names, &name);
}

struct docfile_node *docfile_add_child(struct docfile_reader *r, struct docfile_node *parent,
                                       struct span name, const uint8_t *position)
{
    if (parent->kind == NODE_OBJECT && docfile_find_child(parent, name))
        docfile_fail(r, position, "a name comes twice: %.*s",
                     SPAN_ARG(utf8_truncate(name, DOCFILE_QUOTED_BYTES_MAX)));
    else if (parent->depth == DOCFILE_DEPTH_MAX)
        docfile_fail(r, position, "this is nested more than 64 deep");
    else if (++r->n_nodes > DOCFILE_VALUES_MAX)
        docfile_fail(r, position, "the file has more than 1,000,000 values");
    if (r->out->why)
        return NULL;
    struct docfile_node *node = ARENA_NEW(&r->scratch, struct docfile_node);
    node->name = arena_copy(&r->scratch, name);
    node->names.type = &node_type;
    node->depth = (uint8_t)(parent->depth + 1);
    if (parent->kind == NODE_OBJECT)
        tree_insert(&parent->names, &node->name, &node->link);
    *(parent->last ? &parent->last->next : &parent->first) = node;
    parent->last = node;
    return node;
}

struct docfile_node *docfile_repeat(struct docfile_reader *r, struct docfile_node *node,
                                    const uint8_t *position)
{
    if (node->kind != NODE_ARRAY) {
        struct docfile_node single = *node;
        node->kind = NODE_ARRAY;
        node->first = node->last = NULL;
        struct docfile_node *item = docfile_add_child(r, node, SPAN_NONE, position);
        if (!item)
            return NULL;
        *item = single;
        item->next = NULL;
    }
    return docfile_add_child(r, node, SPAN_NONE, position);
}

void docfile_set_value(struct docfile_reader *r, struct docfile_node *node, enum docfile_kind kind,
                       struct span text)
{
    node->kind = (uint8_t)kind;
    node->text = arena_copy(&r->scratch, text);
}

void docfile_write_node(const struct docfile_node *node, struct buf *out)
{
    if (node->kind == NODE_STRING) {
        jdoc_write_text(node->text, out);
        return;
    }
    if (node->kind == NODE_JSON) {
        buf_span(out, node->text);
        return;
    }
    buf_u8(out, node->kind == NODE_OBJECT ? '{' : '[');
    for (const struct docfile_node *child = node->first; child; child = child->next) {
        if (node->kind == NODE_OBJECT) {
            jdoc_write_text(child->name, out);
            buf_u8(out, ':');
        }
        docfile_write_node(child, out);
        buf_text(out, child->next ? "," : "");
    }
    buf_u8(out, node->kind == NODE_OBJECT ? '}' : ']');
}

/* ---- .env ---- */

struct env_file {
    struct docfile_reader *reader;
    struct docfile_node *root;
    struct buf value;
};

/* Adds a variable of a .env file, and turns "$${secret:" in its value back into "${secret:".
 *
 * An export writes references to secrets as quoted literals. The dotenv parser escapes a literal
 * "${", such as one in single quotes, as "$${". Without this step, the references in an exported
 * file would be imported as plain text. */
static void add_variable(void *context, struct span name, struct span value)
{
    struct env_file *f = context;
    bool as_text = f->reader->options.references_as_text;
    struct docfile_node *node = docfile_add_child(f->reader, f->root, name, name.data);
    buf_reset(&f->value);
    for (size_t i = 0; node && i < value.len; i++) {
        struct span rest = span_from(value, i);
        if (as_text && span_starts(rest, SPAN("${")) && (!i || value.data[i - 1] != '$'))
            buf_u8(&f->value, '$');
        if (as_text || !span_starts(rest, SPAN("$${secret:")))
            buf_u8(&f->value, value.data[i]);
    }
    if (node)
        docfile_set_value(f->reader, node, NODE_STRING, buf_all(&f->value));
}

static enum err read_env(struct docfile_reader *r, struct docfile_node *root)
{
    struct env_file f = { .reader = r, .root = root };
    struct buf scratch;
    struct dotenv_error error;
    buf_open(&scratch, r->arena->alloc);
    buf_open(&f.value, r->arena->alloc);
    enum err e = dotenv_read(r->text, &scratch, add_variable, &f, &error);
    buf_close(&scratch);
    buf_close(&f.value);
    if (r->out->why)
        return ERR_BODY_NOT_JSON;
    if (e != ERR_OK)
        docfile_fail(r, error.at, "%s", error.why);
    else if (error.why)
        docfile_warn(r, error.at, "%s", error.why);
    return e;
}

/* ---- .properties ---- */

static bool read_properties(struct docfile_reader *r, struct docfile_node *root)
{
    struct span rest = r->text;
    struct buf name, value;
    buf_open(&name, r->arena->alloc);
    buf_open(&value, r->arena->alloc);
    for (properties_skip_comments(&rest); rest.len && !r->out->why;
         properties_skip_comments(&rest)) {
        const uint8_t *at = rest.data;
        struct docfile_node *node = NULL;
        if (span_starts(rest, SPAN("\\\n")) || span_starts(rest, SPAN("\\\r")))
            docfile_fail(r, at, "this backslash continues an empty line; remove it");
        else if (properties_parse_next(&rest, &name, &value) == PROPERTIES_BAD_ESCAPE)
            docfile_fail(r, rest.data, "a \\u is malformed; a backslash is written \\\\");
        else if (span_is(buf_all(&name), "spring.config.activate.on-profile"))
            docfile_fail(r, at, "this file has Spring profiles; use `confman import spring`");
        else
            node = docfile_add_child(r, root, buf_all(&name), at);
        if (node)
            docfile_set_value(r, node, NODE_STRING, buf_all(&value));
    }
    buf_close(&name);
    buf_close(&value);
    return !r->out->why;
}

/* ---- JSON with comments ---- */

/* Returns the length of the comment at the start of s, or 0 if no complete one is there. */
static size_t comment_length(struct span s)
{
    size_t len = 2;
    if (span_starts(s, SPAN("/*"))) {
        const uint8_t *end = memmem(s.data + 2, s.len - 2, "*/", 2);
        return end ? (size_t)(end - s.data) + 2 : 0;
    }
    if (!span_starts(s, SPAN("//")))
        return 0;
    while (len < s.len && s.data[len] != '\n' && s.data[len] != '\r')
        len++;
    return len;
}

/* Overwrites comments and trailing commas with spaces, so that everything else keeps its offset
 * and its line. */
static void blank_comments(uint8_t *json, size_t len)
{
    uint8_t previous = '[', *comma = NULL;
    bool quoted = false;
    for (size_t i = 0; i < len; i++) {
        uint8_t c = json[i];
        if (quoted) {
            quoted = c != '"';
            i += c == '\\';
        } else if (c == '/') {
            size_t n = comment_length(span_of(json + i, len - i));
            if (!n)
                return; /* the JSON parser reports the error */
            for (size_t k = i; k < i + n; k++)
                json[k] = json[k] == '\n' ? '\n' : ' ';
        } else if (c > ' ') {
            if (comma && (c == ']' || c == '}'))
                *comma = ' ';
            comma = c == ',' && !strchr("[{,:", previous) ? json + i : NULL;
            quoted = c == '"';
            previous = c;
        }
    }
}

/* ---- ConfigMaps ---- */

bool docfile_is_configmap(const struct jdoc *root)
{
    return span_is(jdoc_get_text(root, "apiVersion"), "v1") &&
           span_is(jdoc_get_text(root, "kind"), "ConfigMap");
}

static bool is_secret(const struct jdoc *object)
{
    struct span kind = jdoc_get_text(object, "kind");
    return span_is(jdoc_get_text(object, "apiVersion"), "v1") &&
           (span_is(kind, "Secret") || span_is(kind, "SecretList"));
}

const char *docfile_check_for_kubernetes_secret(struct docfile *file)
{
    const struct jdoc *root = file->root, *items = jdoc_get_typed(root, "items", JDOC_ARRAY);
    struct span kind = jdoc_get_text(root, "kind");
    bool is_list = items && span_is(jdoc_get_text(root, "apiVersion"), "v1") &&
                   (span_is(kind, "List") || span_is(kind, "ConfigMapList"));
    bool has_secret = is_secret(root);
    for (uint32_t i = 0; is_list && i < items->n; i++)
        has_secret |= is_secret(&items->items[i]);
    if (has_secret)
        return "the file has a Kubernetes Secret, and configs are not encrypted; store its values "
               "with confman secret put";
    if (is_list)
        file->warnings[file->n_warnings > DOCFILE_WARNINGS_MAX ? 0 : file->n_warnings++] =
            "this Kubernetes list is imported as it is, with all objects in the config \"items\"; "
            "to import the data of its ConfigMaps, import each one separately";
    return NULL;
}

static const char *locate_error(const struct docfile_reader *r, const struct jdoc *v,
                                const char *message)
{
    struct buf pointer;
    size_t line, column;
    if (r->combined) /* v is not where the file has it */
        return message;
    buf_open(&pointer, r->arena->alloc);
    jdoc_pointer(v, &pointer);
    yaml_locate_json_pointer(r->text, buf_all(&pointer), &line, &column);
    buf_close(&pointer);
    return arena_format(r->arena, "line %zu, column %zu: %s", line, column, message);
}

/* Appends the entries of a Kubernetes ConfigMap's "data" to `json`, or those of "binaryData" if
 * `binary` is set. Returns NULL, or an error message. */
static const char *write_entries(const struct docfile_reader *r, bool binary, struct buf *json)
{
    const struct jdoc *all = jdoc_get(r->out->root, binary ? "binaryData" : "data");
    if (!all || all->type == JDOC_NULL)
        return NULL;
    if (all->type != JDOC_OBJECT)
        return locate_error(r, all, "data and binaryData of a ConfigMap must be mappings");
    for (uint32_t i = 0; i < all->n; i++) {
        const struct jdoc *v = &all->items[i];
        if (v->type != JDOC_STRING)
            return locate_error(
                r, v,
                arena_format(r->arena, "the values of a ConfigMap must be strings; quote %.*s",
                             SPAN_ARG(utf8_truncate(v->name, DOCFILE_QUOTED_BYTES_MAX))));
        buf_text(json, json->len > 1 ? "," : "");
        jdoc_write_text(v->name, json);
        buf_text(json, binary ? ":{\"$bytes\":" : ":");
        jdoc_write_text(v->text, json);
        buf_text(json, binary ? "}" : "");
    }
    return NULL;
}

/* ---- whole files ---- */

static enum err parse(struct docfile_reader *r, struct span json, bool has_file_offsets)
{
    struct jdoc_fault error = { .name = SPAN_NONE };
    enum err e = jdoc_read_large(json, r->arena, &r->out->root, &error);
    if (e != ERR_BODY_NOT_JSON)
        return e;
    const char *why = arena_format(r->arena, "%s%s%.*s", error.why, error.name.len ? ": " : "",
                                   SPAN_ARG(utf8_truncate(error.name, DOCFILE_QUOTED_BYTES_MAX)));
    if (has_file_offsets && error.place <= r->text.len)
        docfile_fail(r, r->text.data + error.place, "%s", why);
    else
        r->out->why = why;
    return e;
}

static enum err unwrap_configmap(struct docfile_reader *r)
{
    struct docfile *out = r->out;
    struct buf json;
    if (!docfile_is_configmap(out->root)) {
        out->why = "this is not a ConfigMap: it needs apiVersion: v1 and kind: ConfigMap";
        return ERR_BODY_NOT_JSON;
    }
    buf_open(&json, r->arena->alloc);
    buf_u8(&json, '{');
    out->why = write_entries(r, false, &json);
    if (!out->why)
        out->why = write_entries(r, true, &json);
    buf_u8(&json, '}');
    struct span text = arena_take(r->arena, &json);
    return out->why ? ERR_BODY_NOT_JSON : parse(r, text, false);
}

/* Replaces the documents in `json`, which are separated by commas, with their combination. */
static enum err combine(struct docfile_reader *r, struct buf *json)
{
    struct docfile_node root = docfile_new_root();
    r->combined = true;
    enum err e = parse(r, ARENA_JOIN(&r->scratch, SPAN("["), buf_all(json), SPAN("]")), false);
    if (e != ERR_OK)
        return e;
    if (!docfile_combine_documents(r, r->out->root, &root))
        return ERR_BODY_NOT_JSON;
    buf_reset(json);
    docfile_write_node(&root, json);
    return ERR_OK;
}

static enum err read_yaml(struct docfile_reader *r, struct buf *json)
{
    const struct yaml_number_filter all = { filter_number, r };
    /* A ConfigMap's data holds only strings, so its numbers are in parts that are not imported. */
    const struct yaml_number_filter *filter = r->options.format == DOCFILE_YAML ? &all : NULL;
    char why[YAML_WHY_MAX];
    size_t n = 1;
    enum err e = yaml_json_documents(r->text, filter, json, r->options.combines ? &n : NULL, why);
    r->out->why = e == ERR_BODY_NOT_JSON ? arena_text(r->arena, span_text(why)) : NULL;
    return e == ERR_OK && (n > 1 || r->options.select.len) ? combine(r, json) : e;
}

static enum err convert(struct docfile_reader *r, enum docfile_format format, struct buf *json)
{
    struct docfile_node root = docfile_new_root();
    enum err e;
    if (format == DOCFILE_JSON) {
        buf_span(json, r->text);
        blank_comments(json->data, json->len);
        return ERR_OK;
    }
    if (format == DOCFILE_YAML)
        return read_yaml(r, json);
    if (format == DOCFILE_ENV) {
        e = read_env(r, &root);
    } else {
        bool good = format == DOCFILE_TOML         ? docfile_read_toml(r, &root)
                    : format == DOCFILE_XML        ? docfile_read_xml(r, &root)
                    : format == DOCFILE_PROPERTIES ? read_properties(r, &root)
                                                   : docfile_read_ini(r, &root);
        e = good ? ERR_OK : ERR_BODY_NOT_JSON;
    }
    if (e == ERR_OK)
        docfile_write_node(&root, json);
    return e;
}

static void escape_references(struct jdoc *v, struct arena *arena)
{
    struct buf b;
    for (uint32_t i = 0; (v->type == JDOC_ARRAY || v->type == JDOC_OBJECT) && i < v->n; i++)
        escape_references(&v->items[i], arena);
    if (v->type != JDOC_STRING || !v->text.len || !memmem(v->text.data, v->text.len, "${", 2))
        return;
    buf_open(&b, arena->alloc);
    for (size_t i = 0; i < v->text.len; i++) {
        if (span_starts(span_from(v->text, i), SPAN("${")))
            buf_u8(&b, '$');
        buf_u8(&b, v->text.data[i]);
    }
    v->text = arena_take(arena, &b);
}

/* Windows-1252 has all the printable characters of ISO 8859-1, and is what Windows saves under that
 * name. A file that mixes it with UTF-8 is left to be refused. */
const char *docfile_code_page(struct span bytes, enum docfile_format format)
{
    if (format != DOCFILE_PROPERTIES &&
        !(format == DOCFILE_XML && docfile_xml_declares_latin1(bytes)))
        return NULL;
    return utf8_valid(bytes) || text_marked_encoding(bytes) || text_has_multibyte_utf8(bytes)
               ? NULL
               : "Windows-1252";
}

/* Stores the normalized text in r->text. */
static enum err take_text(struct docfile_reader *r, struct span file)
{
    r->out->why = text_normalize(file, r->arena, &r->text);
    if (r->out->why)
        return ERR_BODY_NOT_JSON;
    if (r->options.code_page && r->options.format == DOCFILE_PROPERTIES)
        docfile_warn(r, NULL, "the file is not UTF-8, and is read as ISO 8859-1 or Windows-1252");
    if (!r->text.len)
        r->text = SPAN(""); /* not NULL, because the readers do pointer arithmetic on it */
    const uint8_t *zero = memchr(r->text.data, 0, r->text.len);
    /* A .env value may have a zero byte. UTF-16 has one in its first character. */
    if (zero && r->options.format == DOCFILE_ENV && zero > r->text.data + 1) {
        docfile_warn(r, zero, "this is a zero byte, which no environment variable can hold");
        return ERR_OK;
    }
    if (zero)
        docfile_fail(r, zero, "this is a zero byte; if the file is UTF-16, save it as UTF-8");
    return zero ? ERR_BODY_NOT_JSON : ERR_OK;
}

/* Mentions a no-break space in the error message. Such characters come from text copied from web
 * pages, and look like ordinary spaces in an editor. */
static void mention_no_break_space(struct docfile_reader *r)
{
    const uint8_t *at = r->text.len ? memmem(r->text.data, r->text.len, "\xc2\xa0", 2) : NULL;
    size_t line, column;
    if (!at)
        return;
    text_offset_to_line_column(r->text, (size_t)(at - r->text.data), &line, &column);
    r->out->why = arena_format(r->arena, "%s (line %zu, column %zu has a no-break space)",
                               r->out->why, line, column);
}

static void count_omitted_warnings(struct docfile_reader *r)
{
    struct docfile *out = r->out;
    size_t numbers =
        out->n_respelled > DOCFILE_WARNINGS_MAX ? out->n_respelled - DOCFILE_WARNINGS_MAX : 0;
    if (numbers || r->n_omitted)
        out->warnings[out->n_warnings++] =
            arena_format(r->arena, "%zu more %s", numbers + r->n_omitted,
                         numbers ? "numbers have an unusual spelling" : "warnings are not shown");
}

enum err docfile_read(struct span file, struct docfile_options options, struct arena *arena,
                      struct docfile *out)
{
    struct docfile_reader r = { .options = options, .out = out, .arena = arena };
    struct buf json;
    *out = (struct docfile){ 0 };
    arena_open(&r.scratch, arena->alloc);
    buf_open(&json, arena->alloc);
    enum err e = take_text(&r, file);
    enum docfile_format syntax = options.format;
    if (options.format == DOCFILE_CONFIGMAP)
        syntax = options.select.len ? DOCFILE_YAML : docfile_detect_json_or_yaml_format(r.text);
    bool decoded = e == ERR_OK;
    if (decoded)
        e = convert(&r, syntax, &json);
    struct span text = arena_take(arena, &json);
    arena_close(&r.scratch);
    if (e == ERR_OK)
        e = parse(&r, text, syntax == DOCFILE_JSON);
    if (e == ERR_BODY_NOT_JSON && decoded)
        mention_no_break_space(&r);
    out->has_configmap |= e == ERR_OK && docfile_is_configmap(out->root);
    if (e == ERR_OK && options.format == DOCFILE_CONFIGMAP)
        e = unwrap_configmap(&r);
    if (e == ERR_OK && options.references_as_text && options.format != DOCFILE_ENV)
        escape_references(out->root, arena);
    count_omitted_warnings(&r);
    return e;
}

bool docfile_remove_comments(struct span file, struct arena *arena, struct span *json,
                             const char **why)
{
    struct docfile parsed = { 0 };
    struct docfile_reader r = { .options.format = DOCFILE_JSON, .out = &parsed, .arena = arena };
    struct buf text;
    buf_open(&text, arena->alloc);
    enum err e = take_text(&r, file);
    if (e == ERR_OK)
        e = convert(&r, DOCFILE_JSON, &text);
    *json = arena_take(arena, &text);
    if (e == ERR_OK)
        e = parse(&r, *json, true);
    bool found = false;
    for (size_t i = 0; i < json->len; i++)
        found |= r.text.data[i] == '/' && json->data[i] != '/';
    *why = e == ERR_OK ? NULL : parsed.why ? parsed.why : "the file is too large";
    return found;
}
