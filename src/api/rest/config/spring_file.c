/* Merges property sources into one file, as EnvironmentController in spring-cloud-config-server
 * does. Every value, even a number, is stored as a jansson string, so that a number keeps its exact
 * digits. The string's first byte is the value's enum spring_kind.
 *
 * Spring's own limits are kept. A .properties file does not escape backslashes or leading spaces in
 * values, so Java misreads C:\temp. JSON and YAML split a name at every dot, even in brackets. */
#include "api/rest/config/spring_int.h"
#include "base/format.h"
#include "base/number.h"
#include "core/config/config.h"
#include "wire/yaml/yaml.h"

/* The limit on the components of a property name, and on the nesting depth of placeholders. */
enum { NESTING_MAX = 64 };

struct merging {
    const struct spring_file *file;
    json_t *lookup; /* the properties of all sources, in which ${name} placeholders are looked up */
    struct span name; /* the name of the property that is being processed */
    size_t cost;
    enum err err;
    const char *detail;
};

static bool charge(struct merging *m, size_t bytes)
{
    m->cost += bytes;
    if (m->err == ERR_OK && m->cost + m->file->out->len > m->file->budget) {
        m->err = ERR_ANSWER_TOO_LARGE;
        m->detail = SPRING_TOO_LARGE;
    }
    return m->err == ERR_OK;
}

static void refuse(struct merging *m, const char *why)
{
    if (m->err != ERR_OK)
        return;
    m->err = ERR_BAD_REQUEST;
    m->detail = arena_format(m->file->arena, "property %.200s %s",
                             arena_text(m->file->arena, m->name), why);
}

static json_t *get(const json_t *object, struct span name)
{
    return json_object_getn(object, name.len ? (const char *)name.data : "", name.len);
}

/* Sets a field, stealing the reference to `value`. Returns the value. */
static json_t *set(json_t *object, struct span name, json_t *value)
{
    json_object_setn_new_nocheck(object, name.len ? (const char *)name.data : "", name.len, value);
    return value;
}

static struct span name_at(void *at)
{
    return span_of(json_object_iter_key(at), json_object_iter_key_len(at));
}

static struct span text_of(const json_t *value)
{
    return span_from(jsonr_string_to_span(value), 1);
}

/* Returns the index of the byte, or the length if there is none. */
static size_t index_of(struct span s, uint8_t byte)
{
    const uint8_t *at = s.len ? memchr(s.data, byte, s.len) : NULL;
    return at ? (size_t)(at - s.data) : s.len;
}

void spring_set_property(json_t *source, struct span name, enum spring_kind kind, struct span value,
                         struct alloc *alloc)
{
    struct buf b;
    buf_open(&b, alloc);
    buf_u8(&b, (uint8_t)kind);
    buf_span(&b, value);
    set(source, name, json_stringn_nocheck((const char *)b.data, b.len));
    buf_close(&b);
}

/* ---- merging ---- */

/* If *rest starts with a list index such as "[12]", consumes it, sets *index and returns true. */
static bool take_index(struct span *rest, int64_t *index)
{
    size_t end = 1;
    if (!span_starts(*rest, SPAN("[")))
        return false;
    while (end < rest->len && rest->data[end] >= '0' && rest->data[end] <= '9')
        end++;
    if (end == rest->len || rest->data[end] != ']' ||
        !number_read(span_of(rest->data + 1, end - 1), index))
        return false;
    *rest = span_from(*rest, end + 1);
    return true;
}

/* True if a group of properties starts with a list item, "x[0]", rather than a map key, "x[a]". */
static bool is_list(json_t *group)
{
    int64_t index;
    if (!group)
        return false;
    struct span name = name_at(json_object_iter(group));
    struct span rest = span_from(name, index_of(name, '['));
    return take_index(&rest, &index);
}

/* Merges all property sources into one flat object, in which later sources override earlier ones. A
 * list is replaced as a whole: a source that sets "x[0]" also removes an earlier source's
 * "x[1]". Spring's server replaces map keys in brackets in the same way. */
static json_t *merge(struct merging *m)
{
    json_t *merged = json_object(), *lists = json_object();
    for (size_t i = 0; i < json_array_size(m->file->sources); i++) {
        json_t *source = json_array_get(m->file->sources, i), *own = json_object();
        for (void *at = json_object_iter(source); at; at = json_object_iter_next(source, at)) {
            struct span name = name_at(at), root = span_of(name.data, index_of(name, '['));
            json_t *to = root.len == name.len ? merged : get(own, root);
            if (!to)
                to = set(own, root, json_object());
            set(to, name, json_incref(json_object_iter_value(at)));
            set(m->lookup, name, json_incref(json_object_iter_value(at)));
            /* A scalar property "x" removes the items "x[0]", "x[1]", ... of earlier sources,
             * because Spring reads a scalar such as "" or "a,b" as a whole list. */
            if (to == merged && is_list(get(lists, name)))
                json_object_deln(lists, (const char *)name.data, name.len);
        }
        for (void *at = json_object_iter(own); at; at = json_object_iter_next(own, at))
            set(lists, name_at(at), json_incref(json_object_iter_value(at)));
        json_decref(own);
    }
    for (void *at = json_object_iter(lists); at; at = json_object_iter_next(lists, at)) {
        json_t *list = json_object_iter_value(at);
        if (is_list(list))
            json_object_deln(merged, json_object_iter_key(at), json_object_iter_key_len(at));
        for (void *item = json_object_iter(list); item; item = json_object_iter_next(list, item))
            set(merged, name_at(item), json_incref(json_object_iter_value(item)));
    }
    json_decref(lists);
    return merged;
}

/* ---- placeholders ---- */

/* Returns the length of the "${...}" placeholder at the start of `text`, or 0 if there is none.
 * Once the merge has failed, returns 0 without scanning, so that no more work is done after the
 * budget has run out. */
static size_t placeholder_len(struct merging *m, struct span text)
{
    size_t open = 0, i = 1;
    if (m->err != ERR_OK || !span_starts(text, SPAN("${")))
        return 0;
    do {
        open += text.data[i] == '{';
        open -= text.data[i] == '}';
    } while (++i < text.len && open);
    return charge(m, i) && !open ? i : 0;
}

static void expand(struct merging *m, struct span text, int depth, struct buf *out);

/* Appends the value of the placeholder `whole`, such as "${name:default}". If no property has that
 * name and there is no default, the placeholder itself is appended. */
static void expand_placeholder(struct merging *m, struct span whole, int depth, struct buf *out)
{
    struct span inside = span_of(whole.data + 2, whole.len - 3);
    size_t colon = 0;
    while (colon < inside.len && inside.data[colon] != ':') {
        size_t nested = placeholder_len(m, span_from(inside, colon));
        colon += nested ? nested : 1;
    }
    size_t start = out->len;
    expand(m, span_of(inside.data, colon), depth, out);
    const json_t *value = get(m->lookup, span_from(buf_all(out), start));
    out->len = start;
    if (value)
        expand(m, text_of(value), depth, out);
    else if (colon < inside.len)
        expand(m, span_from(inside, colon + 1), depth, out);
    else
        buf_span(out, whole);
}

static void expand(struct merging *m, struct span text, int depth, struct buf *out)
{
    if (depth > NESTING_MAX)
        refuse(m, "has placeholders that are circular or more than 64 deep");
    charge(m, text.len + SPRING_NODE_COST);
    while (text.len && m->err == ERR_OK) {
        size_t len = placeholder_len(m, text);
        if (len) {
            expand_placeholder(m, span_of(text.data, len), depth + 1, out);
        } else if (span_starts(text, SPAN("\\${"))) {
            buf_text(out, "${");
            len = 3;
        } else {
            m->cost += text.data[0] < ' ' || text.data[0] == 0x7f ? sizeof("\\u0000") : 0;
            buf_u8(out, text.data[len++]);
        }
        text = span_from(text, len);
    }
}

static void expand_all(struct merging *m, json_t *merged)
{
    struct buf b;
    buf_open(&b, m->file->arena->alloc);
    for (void *at = json_object_iter(merged); at; at = json_object_iter_next(merged, at)) {
        struct span value = jsonr_string_to_span(json_object_iter_value(at));
        m->name = name_at(at);
        buf_reset(&b);
        buf_u8(&b, value.data[0]);
        expand(m, span_from(value, 1), 0, &b);
        json_object_iter_set_new(merged, at, json_stringn_nocheck((const char *)b.data, b.len));
    }
    buf_close(&b);
}

/* ---- nesting ---- */

/* Returns the length of a property name's first component, which ends before a dot or a list index
 * such as "[0]". */
static size_t part_len(struct span name)
{
    size_t len = 0;
    int64_t index;
    for (; len < name.len && name.data[len] != '.'; len++) {
        struct span rest = span_from(name, len);
        if (take_index(&rest, &index))
            break;
    }
    return len;
}

/* Returns a new reference to the JSON node that the rest of a property name needs: an object for
 * ".name", an array for "[0]", or the value itself if the name has ended. */
static json_t *holder_for(struct span rest, json_t *value)
{
    if (!rest.len)
        return json_incref(value);
    return rest.data[0] == '.' ? json_object() : json_array();
}

static bool fits(const json_t *holder, struct span rest)
{
    return rest.len && (rest.data[0] == '.' ? json_is_object(holder) : json_is_array(holder));
}

/* Follows one list index of a property name while the JSON tree is built. Consumes a leading "[N]"
 * from *rest and returns element N of `list`, creating it if necessary. Returns NULL if the
 * existing element conflicts with the rest of the name. */
static json_t *step_into_list(struct merging *m, json_t *list, struct span *rest, json_t *value)
{
    int64_t index;
    if (!take_index(rest, &index))
        return NULL;
    while (json_array_size(list) <= (uint64_t)index && charge(m, SPRING_NODE_COST))
        json_array_append_new(list, json_null());
    json_t *item = json_array_get(list, (size_t)index);
    if (!json_is_null(item))
        return fits(item, *rest) ? item : NULL;
    json_array_set_new(list, (size_t)index, holder_for(*rest, value));
    return json_array_get(list, (size_t)index);
}

/* Consumes a leading ".name" from *rest and returns that field of `map`, creating it if necessary.
 * If "a" already has a scalar value, the property "a.b" cannot be nested, and becomes a sibling
 * field named "a.b". This is common with logger levels. */
static json_t *step_into_map(json_t *map, struct span *rest, json_t *value)
{
    struct span name = span_from(*rest, 1), key = span_of(name.data, part_len(name));
    json_t *child = get(map, key);
    *rest = span_from(name, key.len);
    if (json_is_string(child) && span_starts(*rest, SPAN("."))) {
        *rest = SPAN_NONE;
        return set(map, name, json_incref(value));
    }
    if (!child)
        return set(map, key, holder_for(*rest, value));
    return fits(child, *rest) ? child : NULL;
}

static void insert(struct merging *m, json_t *root, struct span name, json_t *value)
{
    struct buf dotted;
    buf_open(&dotted, m->file->arena->alloc);
    buf_u8(&dotted, '.');
    buf_span(&dotted, name);
    struct span rest = buf_all(&dotted);
    json_t *at = root;
    m->name = name;
    for (int depth = 0; at && rest.len && charge(m, SPRING_NODE_COST); depth++) {
        if (depth == NESTING_MAX)
            at = NULL;
        else if (json_is_array(at))
            at = step_into_list(m, at, &rest, value);
        else
            at = step_into_map(at, &rest, value);
    }
    if (!at)
        refuse(m, "cannot be nested: it has more than 64 parts, or another property uses a part of "
                  "its name as a different type; request .properties instead");
    buf_close(&dotted);
}

static size_t count_dots(struct span name)
{
    size_t n = 0;
    for (size_t i = 0; i < name.len; i++)
        n += name.data[i] == '.';
    return n < NESTING_MAX ? n : NESTING_MAX;
}

/* Converts flat properties to a tree. Two names can clash: "a" needs the field "a" for its value,
 * while "a.b" needs it for a nested object. Names with fewer dots are inserted first, so "a"
 * wins. */
static json_t *nest(struct merging *m, json_t *merged)
{
    json_t *root = json_object(), *by_dots[NESTING_MAX + 1] = { 0 };
    for (void *at = json_object_iter(merged); at; at = json_object_iter_next(merged, at)) {
        json_t **group = &by_dots[count_dots(name_at(at))];
        if (!*group)
            *group = json_object();
        set(*group, name_at(at), json_incref(json_object_iter_value(at)));
    }
    for (size_t i = 0; i <= NESTING_MAX; i++) {
        json_t *group = by_dots[i];
        for (void *at = json_object_iter(group); at; at = json_object_iter_next(group, at))
            insert(m, root, name_at(at), json_object_iter_value(at));
        json_decref(group);
    }
    return root;
}

/* ---- output ---- */

/* Fills `out` with a tree that points into `v`. A boolean is held as a number, by its text. */
static void to_tree(struct merging *m, json_t *v, struct jdoc *out)
{
    if (json_is_string(v)) {
        out->type = jsonr_string_to_span(v).data[0] == SPRING_TEXT ? JDOC_STRING : JDOC_NUMBER;
        out->text = text_of(v);
        charge(m, out->text.len);
    } else if (!json_is_null(v)) {
        out->type = json_is_object(v) ? JDOC_OBJECT : JDOC_ARRAY;
        out->items =
            ARENA_ARRAY(m->file->arena, struct jdoc, json_object_size(v) + json_array_size(v));
    }
    for (size_t i = 0; i < json_array_size(v); i++)
        to_tree(m, json_array_get(v, i), &out->items[out->n++]);
    for (void *at = json_object_iter(v); at; at = json_object_iter_next(v, at)) {
        out->items[out->n].name = name_at(at);
        charge(m, name_at(at).len);
        to_tree(m, json_object_iter_value(at), &out->items[out->n++]);
    }
}

/* True if this byte of a name would end the name, or start an escape or a comment. */
static bool is_special_in_name(uint8_t c, bool first)
{
    return c && (strchr("\\=: \t\f", c) || (first && strchr("#!", c)));
}

/* Writes a name or value of a properties file. Spring's server escapes nothing. This function
 * escapes only what could create or hide a property:
 * - a special character in a name;
 * - a line break;
 * - an unpaired backslash at the end of a value, which would continue the value on the next
 *   line. */
static void write_line_part(struct buf *out, struct span text, bool is_name)
{
    bool unpaired = false;
    for (size_t i = 0; i < text.len; i++) {
        uint8_t c = text.data[i];
        bool line_break = c == '\n' || c == '\r';
        if (is_name ? is_special_in_name(c, i == 0) : line_break && unpaired)
            buf_u8(out, '\\');
        unpaired = !is_name && c == '\\' && !unpaired;
        if (line_break)
            buf_text(out, c == '\n' ? "\\n" : "\\r");
        else
            buf_u8(out, c);
    }
    if (unpaired)
        buf_u8(out, '\\');
}

static void write_lines(struct buf *out, json_t *merged)
{
    for (void *at = json_object_iter(merged); at; at = json_object_iter_next(merged, at)) {
        buf_text(out, out->len ? "\n" : "");
        write_line_part(out, name_at(at), true);
        buf_text(out, ": ");
        write_line_part(out, text_of(json_object_iter_value(at)), false);
    }
}

static void write_nested(struct merging *m, json_t *merged)
{
    json_t *root = nest(m, merged);
    struct jdoc tree = { 0 };
    size_t cost = m->cost;
    if (m->err == ERR_OK)
        to_tree(m, root, &tree);
    if (m->err == ERR_OK && (m->file->format == SPRING_JSON || !tree.n))
        config_write_jdoc_as_json(&(struct jsonw){ .out = m->file->out }, &tree);
    else if (m->err == ERR_OK)
        yaml_write_file(&tree, YAML_PLAIN, m->file->out);
    m->cost = cost; /* the output replaces the tree's estimate of it */
    charge(m, 0);
    json_decref(root);
}

enum err spring_render_merged_config_file(const struct spring_file *file, const char **detail)
{
    struct merging m = { .file = file, .lookup = json_object() };
    json_t *merged = merge(&m);
    if (file->placeholders)
        expand_all(&m, merged);
    if (m.err == ERR_OK && file->format == SPRING_PROPERTIES)
        write_lines(file->out, merged);
    else if (m.err == ERR_OK)
        write_nested(&m, merged);
    json_decref(merged);
    json_decref(m.lookup);
    *detail = m.detail;
    return m.err;
}
