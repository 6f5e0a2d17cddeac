/* Parses a YAML settings file into a tree whose scalars are plain text with line numbers.
 *
 * The YAML reader produces JSON, which has no place for line numbers. So each scalar, whether a key
 * or a value, is saved in a table together with its line number. The JSON holds only the scalar's
 * index in that table. */
#include <stdio.h>
#include "base/check.h"
#include "base/format.h"
#include "wire/jdoc/jdoc.h"
#include "wire/yaml/yaml.h"

struct settings {
    struct arena *arena;
    struct buf scalars; /* an array of struct yaml_scalar */
    /* The `next` pointer to which the file's next entry is appended. */
    const struct yaml_item **tail;
};

static const char *write_index(void *context, const struct yaml_scalar *scalar, struct buf *out)
{
    struct settings *s = context;
    struct yaml_scalar copy = *scalar;
    copy.text.data = (const uint8_t *)arena_text(s->arena, scalar->text);
    copy.tag = NULL;
    buf_format(out, "%zu", s->scalars.len / sizeof(copy));
    buf_put(&s->scalars, &copy, sizeof(copy));
    return NULL;
}

static struct yaml_scalar scalar_at(const struct settings *s, struct span index)
{
    struct yaml_scalar scalar;
    size_t at = 0;
    for (size_t i = 0; i < index.len; i++)
        at = at * 10 + (size_t)(index.data[i] - '0');
    CHECK(at < s->scalars.len / sizeof(scalar));
    memcpy(&scalar, s->scalars.data + at * sizeof(scalar), sizeof(scalar));
    return scalar;
}

/* Links the children of an array or object at *tail, and returns the new tail. */
static const struct yaml_item **add_children(struct settings *s, const struct jdoc *parent,
                                             const struct yaml_item **tail)
{
    for (uint32_t i = 0; i < parent->n; i++) {
        const struct jdoc *v = &parent->items[i];
        struct yaml_item *item = ARENA_NEW(s->arena, struct yaml_item);
        if (parent->type == JDOC_OBJECT)
            item->key = scalar_at(s, v->name);
        if (v->type == JDOC_NUMBER) {
            item->value = scalar_at(s, v->text);
        } else {
            item->kind = v->type == JDOC_OBJECT ? YAML_ITEM_MAPPING : YAML_ITEM_LIST;
            add_children(s, v, &item->first);
        }
        *tail = item;
        tail = &item->next;
    }
    return tail;
}

static const char *take_document(void *context, struct span json)
{
    struct settings *s = context;
    struct jdoc *root;
    struct jdoc_fault error;
    if (jdoc_read(json, s->arena, &root, &error) != ERR_OK)
        return "the document has too many values";
    s->tail = add_children(s, root, s->tail);
    return NULL;
}

bool yaml_read_settings(struct span text, struct arena *arena, struct yaml_item *out,
                        struct yaml_error *error)
{
    struct settings s = { .arena = arena, .tail = &out->first };
    const struct yaml_dialect dialect = { write_index, write_index, take_document, &s,
                                          .copied_bytes_max = YAML_COPY_BYTES };
    *out = (struct yaml_item){ .kind = YAML_ITEM_MAPPING };
    buf_open(&s.scalars, arena->alloc);
    bool good = yaml_read_dialect(text, &dialect, arena->alloc, error);
    buf_close(&s.scalars);
    return good;
}
