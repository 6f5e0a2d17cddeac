/* Checks the names of environments, and parses their records. */
#include "core/env/env.h"
#include "base/format.h"
#include "core/env/own.h"
#include "core/keys/keys.h"
#include "wire/jdoc/jdoc.h"

/* The size limit of a record is small, because the record is parsed for each config read and each
 * reference. */
enum { RECORD_BYTES_MAX = 4096 };

bool environment_name_is_valid(struct span s)
{
    static const char others[] = "-_.";
    for (size_t i = 0; i < s.len; i++) {
        uint8_t c = s.data[i], low = c | 0x20;
        if ((low < 'a' || low > 'z') && (c < '0' || c > '9') &&
            !memchr(others, c, sizeof(others) - 1))
            return false;
    }
    return s.len > 0 && s.len <= ENVIRONMENT_NAME_MAX;
}

struct span environment_record_key(struct arena *arena, struct span name)
{
    return ARENA_JOIN(arena, keys_prefix(KEYS_ENV), name);
}

/* Fast path for reading an environment's parent: matches the record against the two exact forms
 * that environment_encode_record mostly writes. Validating a write reads every environment's
 * record, which would be slow with the JSON parser. */
static bool parse_canonical_record(struct span record, struct span *parent)
{
    struct span head = SPAN("{\"parent\":\""), tail = SPAN("\"}");
    *parent = SPAN_NONE;
    if (record.len < head.len + tail.len || !span_starts(record, head))
        return span_is(record, "{}");
    *parent = span_of(record.data + head.len, record.len - head.len - tail.len);
    return span_equal(span_from(record, record.len - tail.len), tail) &&
           environment_name_is_valid(*parent);
}

bool environment_record_is_noncanonical_json(struct span record)
{
    struct span parent;
    return record.len <= RECORD_BYTES_MAX && !parse_canonical_record(record, &parent);
}

struct environment_record environment_parse_record(struct span text, struct arena *arena)
{
    struct span parent;
    struct jdoc *fields = NULL;
    struct jdoc_fault fault;
    if (!parse_canonical_record(text, &parent)) {
        if (text.len > RECORD_BYTES_MAX || jdoc_read(text, arena, &fields, &fault) != ERR_OK)
            fields = NULL;
        parent = jdoc_get_text(fields, "parent");
    }
    return (struct environment_record){
        .parent = environment_name_is_valid(parent) ? arena_copy(arena, parent) : SPAN_NONE,
        .spring_reads_default = jdoc_get_bool(fields, "spring_reads_default"),
        .spring_old_precedence = jdoc_get_bool(fields, "spring_old_precedence")
    };
}

struct span environment_parse_parent(struct span record, struct arena *arena)
{
    return environment_parse_record(record, arena).parent;
}

struct span environment_encode_record(struct environment_record r, struct arena *arena)
{
    struct span fields = ARENA_JOIN(
        arena,
        r.parent.len ? ARENA_JOIN(arena, SPAN(",\"parent\":\""), r.parent, SPAN("\"")) : SPAN(""),
        span_text(r.spring_reads_default ? ",\"spring_reads_default\":true" : ""),
        span_text(r.spring_old_precedence ? ",\"spring_old_precedence\":true" : ""));
    return ARENA_JOIN(arena, SPAN("{"), span_from(fields, fields.len > 0), SPAN("}"));
}

const char *environment_update_field(const struct jdoc *v, struct environment_record *record)
{
    if (span_is(v->name, "parent")) {
        bool clears = v->type == JDOC_NULL || (v->type == JDOC_STRING && !v->text.len);
        if (!clears && (v->type != JDOC_STRING || !environment_name_is_valid(v->text)))
            return ENVIRONMENT_RULE;
        record->parent = clears ? SPAN_NONE : v->text;
        return NULL;
    }
    bool *flag = span_is(v->name, "spring_reads_default")    ? &record->spring_reads_default
                 : span_is(v->name, "spring_old_precedence") ? &record->spring_old_precedence
                                                             : NULL;
    if (!flag)
        return "unknown field; known are parent, spring_reads_default and spring_old_precedence";
    *flag = v->type == JDOC_BOOL && v->truth;
    return v->type == JDOC_NULL || v->type == JDOC_BOOL
               ? NULL
               : "the settings for Spring must be true or false";
}

const char *environment_update_record(const struct jdoc *fields, struct environment_record *record)
{
    const char *why = NULL;
    if (!jdoc_is(fields, JDOC_OBJECT))
        return "must be an object, such as {\"parent\": \"default\"} or {}";
    for (uint32_t i = 0; i < fields->n && !why; i++)
        why = environment_update_field(&fields->items[i], record);
    return why;
}

bool environment_exists(const struct kv *kv, struct span name, struct arena *arena)
{
    static const enum keys_prefix_id kinds[] = { KEYS_CONFIG, KEYS_FLAG };
    bool exists = span_is(name, "default") || span_is(name, "mesh") ||
                  kv_get(kv, environment_record_key(arena, name), 0) ||
                  own_environment_exists(kv, name);
    for (size_t i = 0; !exists && i < sizeof(kinds) / sizeof(*kinds); i++) {
        struct span prefix = ARENA_JOIN(arena, keys_prefix(kinds[i]), name, SPAN("/"));
        exists = kv_has_keys(kv, prefix, kv_prefix_end(prefix, arena));
    }
    return exists || kv_get(kv, ARENA_JOIN(arena, keys_prefix(KEYS_FLAGSET), name), 0);
}

const char *environment_unknown_message(struct span name, struct arena *arena)
{
    return arena_format(arena,
                        "there is no environment %.*s; correct the name, or create it with: "
                        "confman environment set %.*s",
                        SPAN_ARG(name), SPAN_ARG(name));
}

struct span environment_load_parent(const struct kv *kv, struct span name, struct arena *arena)
{
    struct span parent = own_environment_parent(kv, name);
    const struct kv_version *v =
        parent.len ? NULL : kv_get(kv, environment_record_key(arena, name), 0);
    return v ? environment_parse_parent(kv_value(v), arena) : arena_copy(arena, parent);
}
