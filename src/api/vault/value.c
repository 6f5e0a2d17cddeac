/* JSON and string helpers for the Vault API. */
#include "api/vault/vault.h"

const char *vault_get_string_from_array(json_t *list, size_t i)
{
    const char *text = json_string_value(json_array_get(list, i));
    return text ? text : "";
}

bool vault_has_field(json_t *object, const char *name)
{
    return json_object_get(object, name) != NULL;
}

bool vault_field_equals(json_t *object, const char *name, const char *text)
{
    return strcmp(jsonr_get_string(object, name), text) == 0;
}

json_t *vault_json_string_from_span(struct span text)
{
    return json_stringn_nocheck(text.len ? (const char *)text.data : "", text.len);
}

void vault_set_string(json_t *object, const char *name, const char *text)
{
    json_object_set_new_nocheck(object, name, json_string_nocheck(text));
}

void vault_set_number(json_t *object, const char *name, int64_t number)
{
    json_object_set_new_nocheck(object, name, json_integer(number));
}

bool vault_list_contains(json_t *list, const char *text)
{
    for (size_t i = 0; i < json_array_size(list); i++)
        if (strcmp(vault_get_string_from_array(list, i), text) == 0)
            return true;
    return false;
}

void vault_list_insert_sorted(json_t *list, struct span text)
{
    size_t at = json_array_size(list);
    int order = 1;
    while (at &&
           (order = span_compare(text, span_text(vault_get_string_from_array(list, at - 1)))) < 0)
        at--;
    if (order)
        json_array_insert_new(list, at, vault_json_string_from_span(text));
}

char *vault_lowercase(char *text)
{
    for (char *c = text; *c; c++)
        *c = (char)http_lower((uint8_t)*c);
    return text;
}

struct span vault_move_buf_to_arena(struct arena *arena, struct buf *b)
{
    struct span out = span_of(arena_text(arena, buf_all(b)), b->len);
    if (b->len)
        mem_wipe(b->data, b->len);
    buf_close(b);
    return out;
}

const char *vault_format_duration(int64_t seconds, bool brief, struct arena *arena)
{
    long long h = seconds / 3600, m = seconds / 60 % 60, s = seconds % 60;
    if (brief && !s && h)
        return m ? arena_format(arena, "%lldh%lldm", h, m) : arena_format(arena, "%lldh", h);
    if (brief && !s)
        return arena_format(arena, "%lldm", m);
    return h   ? arena_format(arena, "%lldh%lldm%llds", h, m, s)
           : m ? arena_format(arena, "%lldm%llds", m, s)
               : arena_format(arena, "%llds", s);
}
