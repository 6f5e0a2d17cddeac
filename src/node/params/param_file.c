/* Reads the settings file, in YAML or JSON: a mapping from parameter names to scalars or lists. */
#include "node/params/param_file.h"
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include "io/charset/charset.h"
#include "node/params/param_int.h"
#include "wire/docfile/docfile.h"

struct settings_file {
    struct params *params;
    const char *path;
    char where[544];          /* "path:line" of the entry that is being read */
    size_t line[PARAM_COUNT]; /* where each parameter was last set; 0 if it was not */
    /* For each parameter, the YAML mapping that set it, or NULL. */
    const struct yaml_item *source[PARAM_COUNT];
    char *why;                    /* the latest mistake */
    char mistakes[PARAM_WHY_MAX]; /* all of them, as far as they fit */
};

/* Collects the mistake, if `e` is one. Returns ERR_OK while there is room for more. */
static enum err collect(struct settings_file *f, enum err e)
{
    enum { LISTED_MAX = 440 }; /* The log cuts a value at about 500 bytes. */
    if (e == ERR_OK)
        return e;
    size_t len = strlen(f->mistakes);
    const char *what = f->why;
    if (len && span_starts(span_text(what), span_text(f->path)))
        what += strlen(f->path) + 1; /* Only the first one names the file. */
    if (strstr(f->mistakes, what))
        return ERR_OK;
    if (len && len + strlen(what) > LISTED_MAX)
        return e;
    snprintf(f->mistakes + len, sizeof(f->mistakes) - len, "%s%s", len ? "; also line " : "", what);
    return ERR_OK;
}

static const char *text_of(const struct yaml_item *scalar)
{
    return (const char *)scalar->value.text.data;
}

static bool is_text(const struct yaml_item *item)
{
    return item->kind == YAML_ITEM_SCALAR && strlen(text_of(item)) == item->value.text.len;
}

/* True if the YAML scalar is null. An empty value counts as null, except for a text parameter,
 * where it is the empty string. */
static bool is_null(const struct yaml_item *scalar, enum param_type type)
{
    const char *text = text_of(scalar);
    if (!scalar->value.plain)
        return false;
    if (!text[0])
        return type != PARAM_TEXT;
    return strcmp(text, "~") == 0 || strcmp(text, "null") == 0 || strcmp(text, "Null") == 0 ||
           strcmp(text, "NULL") == 0;
}

static enum err read_list(struct settings_file *f, const struct param *row,
                          const struct yaml_item *list)
{
    /* The extra byte lets an overlong list fail the length check instead of being truncated. */
    char joined[PARAM_TEXT_MAX + 1] = "";
    size_t len = 0;
    for (const struct yaml_item *item = list->first; item && len < PARAM_TEXT_MAX;
         item = item->next) {
        if (!is_text(item) || is_null(item, PARAM_NUMBER) || strchr(text_of(item), ','))
            return param_refuse(f->why,
                                "%s: each item of %s must be one value without a comma (%s)",
                                f->where, row->name, row->unit);
        len += (size_t)snprintf(joined + len, sizeof(joined) - len, "%s%s", len ? "," : "",
                                text_of(item));
    }
    return param_set_value(f->params, row, joined, f->where, f->why);
}

static enum err read_value(struct settings_file *f, const struct param *row,
                           const struct yaml_item *value)
{
    if (value->kind == YAML_ITEM_LIST && param_is_list(row))
        return read_list(f, row, value);
    if (!is_text(value))
        return param_refuse(f->why, "%s: %s takes %s, as in \"%s: %s\"", f->where, row->name,
                            param_is_list(row) ? "a value or a list of values" : "one value",
                            row->name, row->type == PARAM_FLAG ? "true" : "VALUE");
    if (!is_null(value, row->type))
        return param_set_value(f->params, row, text_of(value), f->where, f->why);
    param_reset_to_default_for_null_value(f->params, row, text_of(value), f->where);
    return ERR_OK;
}

static enum err read_entry(struct settings_file *f, const struct yaml_item *mapping,
                           const struct yaml_item *entry)
{
    const char *name = (const char *)entry->key.text.data;
    size_t line = entry->key.line;
    snprintf(f->where, sizeof(f->where), "%.500s:%zu", f->path, line);
    if (strlen(name) != entry->key.text.len)
        return param_refuse(f->why, "%s: a name must not contain a zero byte", f->where);
    const struct param *row = param_find(name, strlen(name), f->where, f->why);
    if (!row)
        return ERR_BAD_REQUEST;
    const struct yaml_item **source = &f->source[row - param_table];
    if (*source && *source != mapping)
        return ERR_OK;
    *source = mapping;
    char earlier[PARAM_TEXT_MAX];
    size_t *earlier_line = &f->line[row - param_table];
    param_format_value(f->params, row, earlier);
    enum err e = read_value(f, row, entry);
    if (e == ERR_OK && *earlier_line && !param_has_value(f->params, row, earlier))
        return param_refuse(f->why, "%s: %s has another value in line %zu; remove one of them",
                            f->where, row->name, *earlier_line);
    *earlier_line = line;
    f->params->sources[row - param_table] = FROM_FILE;
    return e;
}

static bool is_merge(const struct yaml_item *entry)
{
    return entry->key.plain && span_is(entry->key.text, "<<");
}

static enum err read_mapping(struct settings_file *f, const struct yaml_item *mapping);

static enum err read_merge(struct settings_file *f, const struct yaml_item *merge)
{
    enum err e = ERR_OK;
    if (merge->kind == YAML_ITEM_MAPPING)
        return read_mapping(f, merge);
    const struct yaml_item *item = merge->first;
    for (; e == ERR_OK && item && item->kind == YAML_ITEM_MAPPING; item = item->next)
        e = read_mapping(f, item);
    if (e == ERR_OK && (item || merge->kind != YAML_ITEM_LIST))
        return param_refuse(f->why,
                            "%.500s:%zu: the value of << must be a mapping or a list of mappings",
                            f->path, merge->key.line);
    return e;
}

/* Reads the parameters of a YAML mapping. Its own keys take precedence over merged mappings, and an
 * earlier merged mapping over a later one. */
static enum err read_mapping(struct settings_file *f, const struct yaml_item *mapping)
{
    enum err e = ERR_OK;
    for (const struct yaml_item *entry = mapping->first; entry && e == ERR_OK; entry = entry->next)
        e = is_merge(entry) ? ERR_OK : collect(f, read_entry(f, mapping, entry));
    for (const struct yaml_item *entry = mapping->first; entry && e == ERR_OK; entry = entry->next)
        e = is_merge(entry) ? collect(f, read_merge(f, entry)) : ERR_OK;
    return e;
}

/* True if a key contains "=", which no setting's name does. This detects `name = value` lines that
 * happen to be valid YAML, such as `a = "b: c"`. */
static bool has_assignment(const struct yaml_item *root)
{
    for (const struct yaml_item *entry = root->first; entry; entry = entry->next)
        if (entry->key.text.len && memchr(entry->key.text.data, '=', entry->key.text.len))
            return true;
    return false;
}

static enum err read_bytes(const char *path, struct arena *arena, struct span *out, char *why,
                           size_t why_bytes)
{
    /* The file may be a pipe, whose size is unknown. Read one byte more than the limit to detect a
     * file that is too large. */
    uint8_t *text = arena_alloc(arena, YAML_SETTINGS_BYTES_MAX + 1);
    FILE *file = fopen(path, "rb");
    size_t len = file ? fread(text, 1, YAML_SETTINGS_BYTES_MAX + 1, file) : 0;
    bool good = file && !ferror(file);
    if (!good)
        snprintf(why, why_bytes, "config-file %.500s: %s", path, strerror(errno));
    if (file)
        fclose(file);
    const char *error = len > YAML_SETTINGS_BYTES_MAX
                            ? "the file is larger than 1 MiB"
                            : charset_decode(span_of(text, len), NULL, arena, out);
    if (good && error)
        snprintf(why, why_bytes, "%.500s: %s", path, error);
    return good && !error ? ERR_OK : ERR_BAD_REQUEST;
}

static enum err parse(const char *path, struct span text, struct arena *arena,
                      struct yaml_item *out, char *why, size_t why_bytes)
{
    struct yaml_error error;
    enum docfile_format format;
    bool foreign =
        docfile_format_of_path(path, &format) && format != DOCFILE_YAML && format != DOCFILE_JSON;
    if (yaml_read_settings(text, arena, out, &error) && !(foreign && has_assignment(out)))
        return ERR_OK;
    if (foreign)
        snprintf(why, why_bytes,
                 "%.500s: the format %s is not supported for settings; use YAML or JSON", path,
                 docfile_format_name(format));
    else if (error.is_syntax)
        snprintf(why, why_bytes, "%.500s:%zu: not valid YAML at column %zu: %s", path, error.line,
                 error.column, error.why);
    else
        snprintf(why, why_bytes, "%.500s:%zu: %s", path, error.line, error.why);
    return ERR_BAD_REQUEST;
}

enum err param_file_load(const char *path, struct arena *arena, struct yaml_item *out, char *why,
                         size_t why_bytes)
{
    struct span text;
    enum err e = read_bytes(path, arena, &text, why, why_bytes);
    return e == ERR_OK ? parse(path, text, arena, out, why, why_bytes) : e;
}

static enum err read_text(struct params *p, const char *path, struct span text, struct arena *arena,
                          char *why)
{
    struct settings_file f = { .params = p, .path = path, .why = why };
    struct yaml_item root;
    enum err e = parse(path, text, arena, &root, why, PARAM_WHY_MAX);
    if (e != ERR_OK)
        return e;
    const char *more = read_mapping(&f, &root) == ERR_OK ? "" : "; there are more mistakes";
    return f.mistakes[0] ? param_refuse(why, "%s%s", f.mistakes, more) : ERR_OK;
}

/* JSON with comments is tried first, because YAML would read a comment as part of a value. */
static enum err read_yaml_or_json(struct params *p, const char *path, struct span text,
                                  struct arena *arena, char *why)
{
    struct span json;
    const char *invalid = NULL;
    enum docfile_format format;
    if (docfile_remove_comments(text, arena, &json, &invalid) && !invalid)
        return read_text(p, path, json, arena, why);
    enum err e = read_text(p, path, text, arena, why);
    if (e != ERR_OK && invalid && docfile_format_of_path(path, &format) && format == DOCFILE_JSON)
        return param_refuse(why, "%.500s: not valid JSON: %s", path, invalid);
    return e;
}

enum err param_read_file(struct params *p, const char *path, char *why)
{
    struct span text;
    struct alloc heap;
    struct arena arena;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    enum err e = read_bytes(path, &arena, &text, why, PARAM_WHY_MAX);
    if (e == ERR_OK)
        e = read_yaml_or_json(p, path, text, &arena, why);
    arena_close(&arena);
    return e;
}
