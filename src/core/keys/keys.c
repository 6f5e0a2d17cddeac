/* Looks up confman's reserved key prefixes (keys.def) and the rules that apply to each. */
#include "core/keys/keys.h"
#include "base/check.h"
#include "base/text.h"

const struct keys_row keys_rows[KEYS_COUNT] = {
#define KEYS(NAME, prefix, history, who, raw, region, since, internal, text)                       \
    { { (const uint8_t *)(prefix), sizeof(prefix) - 1 },                                           \
      history,                                                                                     \
      KEYS_WHO_##who,                                                                              \
      since,                                                                                       \
      KEYS_REGION_##region,                                                                        \
      KEYS_RAW_##raw,                                                                              \
      internal },
#include "core/keys/keys.def"
#undef KEYS
};

static struct {
    uint8_t bytes[32];
} ends[KEYS_COUNT];

/* Speeds up lookups in keys_rows, which is sorted by prefix. For each letter that can follow
 * "confman/", it holds the index just past the last row with that letter. */
static int rows_end[UINT8_MAX + 1];
enum { INITIAL_AT = sizeof("confman/") - 1 };

/* Computes the end of each prefix once, before main. The table is read-only afterwards. */
__attribute__((constructor)) static void fill_prefix_ends(void)
{
    for (int i = 0; i < KEYS_COUNT; i++) {
        struct span prefix = keys_rows[i].prefix;
        CHECK(prefix.len > INITIAL_AT && prefix.len <= sizeof(ends[i].bytes));
        rows_end[prefix.data[INITIAL_AT]] = i + 1;
        memcpy(ends[i].bytes, prefix.data, prefix.len);
        ends[i].bytes[prefix.len - 1]++;
    }
}

struct span keys_prefix_end(enum keys_prefix_id name)
{
    return span_of(ends[name].bytes, keys_rows[name].prefix.len);
}

int keys_find_reserved_prefix(struct span key)
{
    if (key.len <= INITIAL_AT || !keys_is_reserved(key))
        return -1;
    /* Search backwards to find the longest match first, because longer prefixes sort later. */
    for (int i = rows_end[key.data[INITIAL_AT]] - 1; i >= 0; i--) {
        struct span prefix = keys_rows[i].prefix;
        size_t at = prefix.len - 2; /* test one byte first, to avoid most calls of span_starts */
        if (key.len >= prefix.len && key.data[at] == prefix.data[at] && span_starts(key, prefix))
            return i;
    }
    return -1;
}

static const struct keys_row *row_of(struct span key)
{
    int i = keys_find_reserved_prefix(key);
    return i < 0 ? NULL : &keys_rows[i];
}

bool keys_access_rule_applies_to_key(struct span key, enum keys_access_rule rule, unsigned level)
{
    const struct keys_row *row = row_of(key);
    return row && row->who == rule && level >= row->since;
}

static bool matches(struct span name, struct span pattern)
{
    size_t fixed = pattern.len - 1;
    if (pattern.data[fixed] == '*')
        return span_starts(name, span_of(pattern.data, fixed));
    if (pattern.data[0] == '*' && name.len >= fixed)
        return span_equal(span_from(name, name.len - fixed), span_from(pattern, 1));
    return span_equal(name, pattern);
}

bool keys_is_internal(struct span key)
{
    const struct keys_row *row = row_of(key);
    for (struct span patterns = span_text(row ? row->internal : ""); patterns.len;)
        if (matches(span_from(key, row->prefix.len), span_cut(&patterns, ' ')))
            return true;
    return false;
}

enum keys_protection keys_get_range_protection_level(struct span key, struct span end)
{
    int own = keys_find_reserved_prefix(key);
    if (!end.len)
        return own < 0 ? KEYS_RAW_OPEN : (enum keys_protection)keys_rows[own].raw;
    if (end.len == 1 && !end.data[0])
        end = KEYS_RESERVED_END;
    if (span_compare(key, KEYS_RESERVED_END) >= 0 || span_compare(end, KEYS_RESERVED) <= 0)
        return KEYS_RAW_OPEN;
    /* Reserved prefixes can be nested, and `own` is the innermost one that contains the range's
     * start. If it contains the whole range, the rules of the outer prefixes do not apply. */
    bool inside = own >= 0 && span_compare(end, keys_prefix_end((enum keys_prefix_id)own)) <= 0;
    uint8_t strictest = KEYS_RAW_OPEN;
    for (int i = inside ? own : 0; i < KEYS_COUNT && span_compare(keys_rows[i].prefix, end) < 0;
         i++)
        if (keys_rows[i].raw > strictest &&
            span_compare(key, keys_prefix_end((enum keys_prefix_id)i)) < 0)
            strictest = keys_rows[i].raw;
    return (enum keys_protection)strictest;
}

/* ---- keys whose permissions derive from other keys ---- */

/* Replaces the key's prefix. Returns false if nothing follows the prefix or the result is too
 * long. */
static bool replace_prefix(struct span key, struct span from, struct span to,
                           struct keys_buffer *out)
{
    struct span rest = span_starts(key, from) ? span_from(key, from.len) : SPAN_NONE;
    if (!rest.len || to.len + rest.len > KEYS_BUFFER_BYTES)
        return false;
    memcpy(out->bytes, to.data, to.len);
    memcpy(out->bytes + to.len, rest.data, rest.len);
    out->key = span_of(out->bytes, to.len + rest.len);
    return true;
}

bool keys_get_acl_range_for_permission(enum keys_prefix_id right, struct span key, struct span end,
                                       unsigned level, struct keys_buffer *from,
                                       struct keys_buffer *to)
{
    const struct keys_row *row = row_of(key);
    CHECK(keys_rows[right].who == KEYS_WHO_RIGHT);
    to->key = SPAN_NONE;
    return row && row->who == KEYS_WHO_VERBS && level >= row->since &&
           replace_prefix(key, row->prefix, keys_prefix(right), from) &&
           (!end.len || replace_prefix(end, row->prefix, keys_prefix(right), to));
}

bool keys_parse_change_log_key(struct span change_log_key, struct keys_buffer *out)
{
    const struct keys_row *row = row_of(change_log_key);
    return row && row->who == KEYS_WHO_REASONS &&
           replace_prefix(change_log_key, row->prefix, SPAN("confman/"), out);
}

bool keys_is_draft_state_key(struct span draft_key, struct span key)
{
    return keys_access_rule_applies_to_key(draft_key, KEYS_WHO_PROPOSALS, UINT32_MAX) &&
           span_starts(key, draft_key) && span_is(span_from(key, draft_key.len), "/state");
}

/* ---- histories ---- */

bool keys_is_history_retained(struct span key)
{
    const struct keys_row *row = row_of(key);
    return row && row->history;
}

bool keys_range_keeps_history(struct span key, struct span end)
{
    const struct keys_row *row = row_of(key);
    if (!row || !row->history || span_starts(end, row->prefix))
        return row && row->history;
    /* A range end outside the prefix is acceptable only if it is the first key after the prefix,
     * that is, the prefix with its final slash incremented. */
    size_t n = row->prefix.len - 1;
    return end.len == n + 1 && end.data[n] == '/' + 1 && memcmp(end.data, row->prefix.data, n) == 0;
}

struct span keys_seek_next_prefix_with_history(struct span from)
{
    for (size_t i = 0; i < KEYS_COUNT; i++) {
        if (!keys_rows[i].history)
            continue;
        if (span_starts(from, keys_rows[i].prefix))
            return from;
        if (span_compare(from, keys_rows[i].prefix) < 0)
            return keys_rows[i].prefix;
    }
    return SPAN_NONE;
}
