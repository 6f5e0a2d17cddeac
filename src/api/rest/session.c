/* Consistency levels, and the session tokens that clients carry between regions.
 *
 * A session token is the base64url encoding of: a version byte, region, revision, group, epoch, the
 * version vector, and a CRC-32C of all of these. The format must never change. */
#include "api/rest/admin/region.h"
#include "api/rest/rest_int.h"
#include "base/crc.h"
#include "base/take.h"

enum { TOKEN_VERSION = 1 };

enum err consistency_parse_level(struct span word, bool has_bound, uint8_t *level)
{
    static const struct {
        const char *word;
        enum consistency level;
    } levels[] = {
        { "serializable", CONSISTENCY_SERIALIZABLE },
        { "linearizable", CONSISTENCY_LINEARIZABLE },
        { "local_quorum", CONSISTENCY_LINEARIZABLE },
        { "local", CONSISTENCY_LINEARIZABLE },
        { "session", CONSISTENCY_SESSION },
        { "bounded", CONSISTENCY_BOUNDED },
        { "home", CONSISTENCY_HOME },
        { "global_quorum", CONSISTENCY_GLOBAL },
        { "", CONSISTENCY_DEFAULT },
    };
    for (size_t i = 0; i < sizeof(levels) / sizeof(*levels); i++) {
        if (!http_is_word(word, levels[i].word))
            continue;
        *level = (uint8_t)levels[i].level;
        return *level == CONSISTENCY_BOUNDED && !has_bound ? ERR_CONSISTENCY : ERR_OK;
    }
    return ERR_CONSISTENCY;
}

bool watch_parse_resume_token(struct span text, struct span *region, int64_t *revision)
{
    const uint8_t *colon = text.len ? memchr(text.data, ':', text.len) : NULL;
    *region = span_of(text.data, colon ? (size_t)(colon - text.data) : 0);
    if (!colon)
        return number_read(text, revision);
    return region_name_is_valid(*region) && number_read(span_from(text, region->len + 1), revision);
}

/* ---- session tokens ---- */

/* Merges two version vectors, keeping the higher sequence number for each writing region. */
static struct version_vector merged(const struct version_vector *a, const struct version_vector *b,
                                    struct arena *arena)
{
    struct version_vector out = { .items =
                                      ARENA_ARRAY(arena, struct region_record_id, a->n + b->n) };
    for (size_t i = 0, k = 0; i < a->n || k < b->n;) {
        bool first = k == b->n || (i < a->n && a->items[i].origin <= b->items[k].origin);
        struct region_record_id dot = first ? a->items[i++] : b->items[k++];
        if (!out.n || out.items[out.n - 1].origin != dot.origin)
            out.items[out.n++] = dot;
        else if (out.items[out.n - 1].number < dot.number)
            out.items[out.n - 1] = dot;
    }
    return out;
}

bool session_merge_consistency_token(struct session_tokens *s, const struct session_token *t,
                                     struct arena *arena)
{
    size_t at = 0;
    while (at < s->n && s->items[at].group != t->group)
        at++;
    if (at == REGION_GROUPS_MAX)
        return false;
    if (at == s->n) {
        struct session_token *items = ARENA_ARRAY(arena, struct session_token, ++s->n);
        if (at)
            memcpy(items, s->items, at * sizeof(*items));
        s->items = items;
    }
    struct session_token old = s->items[at];
    s->items[at] = *t;
    s->items[at].seen = merged(&old.seen, &t->seen, arena);
    s->items[at].epoch = old.epoch > t->epoch ? old.epoch : t->epoch;
    return s->items[at].seen.n <= REGION_VECTOR_MAX;
}

static bool token_read(struct span text, struct arena *arena, struct session_token *out)
{
    struct buf b;
    uint32_t crc;
    buf_open(&b, arena->alloc);
    bool good = base64_decode(text, true, &b);
    struct span bytes = arena_take(arena, &b);
    struct decoder f = { .rest = bytes };
    good = good && decoder_read_bounded_u8(&f, TOKEN_VERSION) == TOKEN_VERSION;
    out->region = decoder_read_length_prefixed(&f, REGION_NAME_MAX);
    out->revision = decoder_read_varint(&f);
    uint64_t group = decoder_read_varint(&f);
    out->group = (uint32_t)group;
    out->epoch = decoder_read_varint(&f);
    return good && !f.bad && group <= UINT32_MAX && region_name_is_valid(out->region) &&
           version_vector_decode(&f.rest, arena, &out->seen) && span_u32(&f.rest, &crc) &&
           !f.rest.len && crc == crc32c(0, bytes.data, bytes.len - sizeof(crc));
}

enum err session_parse_consistency_tokens(struct span text, struct arena *arena,
                                          struct session_tokens *s)
{
    if (text.len > SESSION_BYTES_MAX)
        return ERR_SESSION_TOKEN;
    while (text.len) {
        const uint8_t *comma = memchr(text.data, ',', text.len);
        size_t len = comma ? (size_t)(comma - text.data) : text.len;
        struct span one = http_trim(span_of(text.data, len));
        struct session_token t;
        if (one.len &&
            !(token_read(one, arena, &t) && session_merge_consistency_token(s, &t, arena)))
            return ERR_SESSION_TOKEN;
        text = span_from(text, len + (comma != NULL));
    }
    return ERR_OK;
}

struct span session_encode_consistency_tokens(const struct session_tokens *s, struct arena *arena)
{
    struct buf bytes, text;
    buf_open(&bytes, arena->alloc);
    buf_open(&text, arena->alloc);
    for (size_t i = 0; i < s->n; i++) {
        const struct session_token *t = &s->items[i];
        buf_reset(&bytes);
        buf_u8(&bytes, TOKEN_VERSION);
        buf_sized(&bytes, t->region);
        buf_varint(&bytes, t->revision);
        buf_varint(&bytes, t->group);
        buf_varint(&bytes, t->epoch);
        version_vector_encode(&t->seen, &bytes);
        buf_u32(&bytes, crc32c(0, bytes.data, bytes.len));
        buf_text(&text, i ? "," : "");
        base64_encode(buf_all(&bytes), true, &text);
    }
    buf_close(&bytes);
    return arena_take(arena, &text);
}
