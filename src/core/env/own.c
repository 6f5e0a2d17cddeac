/* Reads and writes the records of projects' own environments. */
#include "core/env/own.h"
#include "base/check.h"
#include "base/format.h"
#include "base/number.h"
#include "core/keys/keys.h"
#include "wire/jdoc/jdoc.h"
#include "wire/json/json.h"

#define RECORD_HEAD "{\"parent\":\""

struct span own_environment_name(struct span project, struct span short_name, struct arena *arena)
{
    return ARENA_JOIN(arena, project, SPAN("."), short_name);
}

struct span own_environment_key(struct span name, struct arena *arena)
{
    return ARENA_JOIN(arena, keys_prefix(KEYS_ENV_OWN), name);
}

struct span own_environments_prefix(struct span project, struct arena *arena)
{
    return ARENA_JOIN(arena, keys_prefix(KEYS_ENV_OWN), project, SPAN("."));
}

/* The parent comes first and the expiry last, so that they are found without the JSON parser. */
struct span own_environment_encode(const struct own_environment *e, struct arena *arena)
{
    struct buf b;
    struct jsonw w;
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_text(&w, "parent", e->parent);
    jsonw_put_text_if_set(&w, "created_by", e->created_by);
    jsonw_put_bool_if_set(&w, "personal", e->personal);
    jsonw_put_number_if_set(&w, "expires_ms", e->expires_ms);
    jsonw_object_end(&w);
    return arena_take(arena, &b);
}

static const struct kv_version *find_record(const struct kv *kv, struct span name)
{
    struct span prefix = keys_prefix(KEYS_ENV_OWN);
    uint8_t key[32 + ENVIRONMENT_NAME_MAX];
    if (!name.len || name.len > ENVIRONMENT_NAME_MAX || !memchr(name.data, '.', name.len))
        return NULL;
    memcpy(key, prefix.data, prefix.len);
    memcpy(key + prefix.len, name.data, name.len);
    return kv_get(kv, span_of(key, prefix.len + name.len), 0);
}

static struct span parent_in(const struct kv_version *record)
{
    if (!record || !span_starts(kv_value(record), SPAN(RECORD_HEAD)))
        return SPAN_NONE;
    struct span rest = span_from(kv_value(record), strlen(RECORD_HEAD));
    struct span parent = span_cut(&rest, '"');
    return environment_name_is_valid(parent) ? parent : SPAN_NONE;
}

struct span own_environment_parent(const struct kv *kv, struct span name)
{
    return parent_in(find_record(kv, name));
}

int64_t own_environment_expiry_ms(const struct kv_version *record)
{
    struct span text = kv_value(record), field = SPAN("\"expires_ms\":");
    const uint8_t *at = text.len ? memmem(text.data, text.len, field.data, field.len) : NULL;
    int64_t ms;
    if (!at)
        return 0;
    text = span_from(text, (size_t)(at - text.data) + field.len);
    return number_read(span_cut(&text, '}'), &ms) ? ms : 0;
}

bool own_environment_parse(const struct kv_version *record, struct arena *arena,
                           struct own_environment *out)
{
    struct jdoc *fields;
    struct jdoc_fault fault;
    if (!parent_in(record).len ||
        jdoc_read(arena_copy(arena, kv_value(record)), arena, &fields, &fault) != ERR_OK)
        return false;
    struct span name = arena_copy(arena, span_from(kv_key(record), keys_prefix(KEYS_ENV_OWN).len));
    *out = (struct own_environment){ .name = name,
                                     .short_name = name,
                                     .parent = jdoc_get_text(fields, "parent"),
                                     .created_by = jdoc_get_text(fields, "created_by"),
                                     .expires_ms = own_environment_expiry_ms(record),
                                     .personal = jdoc_get_bool(fields, "personal") };
    out->project = span_cut(&out->short_name, '.');
    return environment_name_is_valid(name) && out->short_name.len;
}

bool own_environment_load(const struct kv *kv, struct span name, struct arena *arena,
                          struct own_environment *out)
{
    return own_environment_parse(find_record(kv, name), arena, out);
}

struct own_environments own_environments_list(const struct kv *kv, struct span project,
                                              struct arena *arena)
{
    struct kv_range all = { .key = own_environments_prefix(project, arena),
                            .limit = OWN_ENVIRONMENTS_MAX };
    struct kv_range_result found = { .n = 0 };
    all.range_end = kv_prefix_end(all.key, arena);
    if (project.len)
        CHECK(kv_range(kv, &all, arena, &found) == ERR_OK);
    struct own_environments list = { ARENA_ARRAY(arena, struct own_environment, found.n + 1), 0 };
    for (size_t i = 0; i < found.n; i++)
        list.n += own_environment_parse(found.items[i], arena, &list.items[list.n]);
    return list;
}

struct span own_environment_resolve(const struct kv *kv, struct span project, struct span user,
                                    struct span name, struct arena *arena)
{
    if (!project.len || !name.len || name.len > OWN_ENVIRONMENT_NAME_MAX)
        return name;
    struct span full = own_environment_name(project, name, arena);
    if (!span_is(name, "personal") || environment_exists(kv, name, arena))
        return own_environment_exists(kv, full) ? full : name;
    struct own_environments all = own_environments_list(kv, project, arena);
    for (size_t i = 0; i < all.n; i++)
        if (all.items[i].personal && span_equal(all.items[i].created_by, user))
            return all.items[i].name;
    return name;
}

struct span own_environment_shorten(const struct kv *kv, struct span project, struct span name)
{
    struct span rest = name;
    return span_equal(span_cut(&rest, '.'), project) && own_environment_exists(kv, name) ? rest
                                                                                         : name;
}
