/* Checks the names of environments, and parses their records. */
#include "core/env/env.h"
#include "base/format.h"
#include "core/keys/keys.h"
#include "wire/json/json.h"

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
 * that environment_build_put_txn writes. Validating a write reads every environment's record, which
 * would be slow with the JSON parser. */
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

/* Returns the parent that an environment's record names. A record can be malformed, because clients
 * can write its key through other APIs. Such a record counts as having no parent. */
struct span environment_parse_parent(struct span record, struct arena *arena)
{
    char why[JSONR_WHY_MAX];
    struct span out = SPAN_NONE, canonical;
    json_t *json;
    if (parse_canonical_record(record, &canonical))
        return canonical.len ? arena_copy(arena, canonical) : out;
    if (record.len > RECORD_BYTES_MAX || jsonr_read(record, &json, why) != ERR_OK)
        return out;
    const json_t *parent = json_object_get(json, "parent");
    struct span name = jsonr_string_to_span(parent);
    if (parent && json_is_string(parent) && environment_name_is_valid(name))
        out = arena_copy(arena, name);
    json_decref(json);
    return out;
}
