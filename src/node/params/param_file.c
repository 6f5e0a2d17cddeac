/* Reads the YAML settings file: one mapping from parameter names to scalars or lists. */
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <yaml.h>
#include "base/check.h"
#include "node/params/param_int.h"

struct settings_file {
    struct params *params;
    const char *path;
    yaml_document_t document;
    char where[544];          /* "path:line" of the entry that is being read */
    size_t line[PARAM_COUNT]; /* where each parameter was last set; 0 if it was not */
    char *why;
};

static const char *text_of(const yaml_node_t *scalar)
{
    return (const char *)scalar->data.scalar.value;
}

static bool is_text(const yaml_node_t *node)
{
    return node->type == YAML_SCALAR_NODE && strlen(text_of(node)) == node->data.scalar.length;
}

/* An empty value is null in YAML, but for a text parameter it means the empty text. */
static bool is_null(const yaml_node_t *scalar, enum param_type type)
{
    const char *text = text_of(scalar);
    if (scalar->data.scalar.style != YAML_PLAIN_SCALAR_STYLE)
        return false;
    if (!text[0])
        return type != PARAM_TEXT;
    return strcmp(text, "~") == 0 || strcmp(text, "null") == 0 || strcmp(text, "Null") == 0 ||
           strcmp(text, "NULL") == 0;
}

static enum err read_list(struct settings_file *f, const struct param *row, const yaml_node_t *list)
{
    char joined[PARAM_TEXT_MAX + 1] = ""; /* one byte more, so that the length check refuses it */
    size_t len = 0;
    for (yaml_node_item_t *at = list->data.sequence.items.start;
         at < list->data.sequence.items.top && len < PARAM_TEXT_MAX; at++) {
        const yaml_node_t *item = yaml_document_get_node(&f->document, *at);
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
                           const yaml_node_t *value)
{
    if (value->type == YAML_SEQUENCE_NODE && param_is_list(row))
        return read_list(f, row, value);
    if (!is_text(value))
        return param_refuse(f->why, "%s: %s takes %s, as in \"%s: %s\"", f->where, row->name,
                            param_is_list(row) ? "a value or a list of values" : "one value",
                            row->name, row->type == PARAM_FLAG ? "true" : "VALUE");
    if (!is_null(value, row->type))
        return param_set_value(f->params, row, text_of(value), f->where, f->why);
    param_unset(f->params, row, text_of(value), f->where);
    return ERR_OK;
}

static enum err refuse_layout(struct settings_file *f, const yaml_node_t *node)
{
    return param_refuse(f->why, "%.500s:%zu: the file must consist of \"name: value\" lines",
                        f->path, node->start_mark.line + 1);
}

static enum err read_entry(struct settings_file *f, const yaml_node_pair_t *pair)
{
    const yaml_node_t *key = yaml_document_get_node(&f->document, pair->key);
    if (!is_text(key))
        return refuse_layout(f, key);
    size_t line = key->start_mark.line + 1;
    snprintf(f->where, sizeof(f->where), "%.500s:%zu", f->path, line);
    const struct param *row = param_find(text_of(key), strlen(text_of(key)), f->where, f->why);
    if (!row)
        return ERR_BAD_REQUEST;
    size_t *earlier = &f->line[row - param_table];
    if (*earlier)
        param_warn(f->params, "%s: %s is also set in line %zu; the last value is used", f->where,
                   row->name, *earlier);
    *earlier = line;
    return read_value(f, row, yaml_document_get_node(&f->document, pair->value));
}

static enum err read_document(struct settings_file *f, const yaml_node_t *root)
{
    if (is_text(root) && is_null(root, PARAM_NUMBER)) /* as after a final "---" */
        return ERR_OK;
    if (root->type != YAML_MAPPING_NODE)
        return refuse_layout(f, root);
    enum err e = ERR_OK;
    for (const yaml_node_pair_t *pair = root->data.mapping.pairs.start;
         e == ERR_OK && pair < root->data.mapping.pairs.top; pair++)
        e = read_entry(f, pair);
    return e;
}

static enum err read_documents(struct settings_file *f, yaml_parser_t *parser)
{
    for (;;) {
        if (!yaml_parser_load(parser, &f->document))
            return param_refuse(f->why, "%.500s:%zu: not valid YAML: %.200s", f->path,
                                parser->problem_mark.line + 1,
                                parser->problem ? parser->problem : "?");
        const yaml_node_t *root = yaml_document_get_root_node(&f->document);
        bool last = !root;
        enum err e = root ? read_document(f, root) : ERR_OK;
        yaml_document_delete(&f->document);
        if (last || e != ERR_OK)
            return e;
    }
}

enum err param_read_file(struct params *p, const char *path, char *why)
{
    FILE *file = fopen(path, "rb");
    if (!file)
        return param_refuse(why, "config-file %.500s: %s", path, strerror(errno));
    struct settings_file f = { .params = p, .path = path, .why = why };
    yaml_parser_t parser;
    CHECK(yaml_parser_initialize(&parser));
    yaml_parser_set_input_file(&parser, file);
    enum err e = read_documents(&f, &parser);
    yaml_parser_delete(&parser);
    fclose(file);
    return e;
}
