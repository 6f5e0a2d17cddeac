/* Reads and writes the keys of stored settings. */
#include <string.h>
#include "base/check.h"
#include "base/format.h"
#include "node/settings/settings_int.h"
#include "wire/json/json.h"

struct setting_record setting_read_record(const struct kv_version *v, struct arena *arena)
{
    struct setting_record r = { .name = span_from(kv_key(v), keys_prefix(KEYS_SETTING).len) };
    struct jdoc *record;
    struct jdoc_fault fault;
    if (v->tombstone)
        return r;
    r.is_malformed =
        jdoc_read(kv_value(v), arena, &record, &fault) != ERR_OK || record->type != JDOC_OBJECT;
    const struct jdoc *value = r.is_malformed ? NULL : jdoc_get(record, "value");
    if (value && (value->type != JDOC_STRING || ascii_has_control_char(value->text)))
        r.is_malformed = true;
    if (r.is_malformed)
        return r;
    r.value = value ? arena_text(arena, value->text) : NULL;
    r.reason = jdoc_get_text(record, "reason");
    return r;
}

void setting_write_record(const char *value, struct span reason, struct buf *out)
{
    struct jsonw w;
    jsonw_open(&w, out);
    jsonw_object(&w);
    if (value)
        jsonw_put_string(&w, "value", value);
    jsonw_put_text_if_set(&w, "reason", reason);
    jsonw_object_end(&w);
}

struct span setting_key(struct span name, struct arena *arena)
{
    return ARENA_JOIN(arena, keys_prefix(KEYS_SETTING), name);
}

struct kv_range_result settings_list_keys(const struct node *n, struct arena *arena)
{
    struct kv_range all = { .key = keys_prefix(KEYS_SETTING),
                            .range_end = keys_prefix_end(KEYS_SETTING) };
    struct kv_range_result found;
    enum err e = kv_range(n->machine.kv, &all, arena, &found);
    CHECK(e == ERR_OK);
    return found;
}

const char *setting_value_of_change(const struct jdoc *change, struct arena *arena)
{
    if (change->type == JDOC_BOOL)
        return change->truth ? "true" : "false";
    bool has_text = change->type == JDOC_STRING || change->type == JDOC_NUMBER;
    return has_text ? arena_text(arena, change->text) : NULL;
}

const struct param *setting_find_storable(struct span name, char *why)
{
    const struct param *row = param_find((const char *)name.data, name.len, "settings", why);
    const char *obstacle = row ? param_explain_not_stored(row) : NULL;
    if (obstacle)
        (void)param_refuse(why,
                           "%s cannot be stored in the cluster, because %s; set it in each "
                           "member's file, and restart the members",
                           row->name, obstacle);
    return obstacle ? NULL : row;
}
