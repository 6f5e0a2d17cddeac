/* Writes and checks the tag "[for readers of KEY] " in front of a client's error message. The tag
 * restricts the message to users who may read KEY. The key is percent-encoded, and ends with "*" if
 * it is a prefix. Tags are stored with rollouts. */
#include "core/rollout/client_error.h"
#include "base/text.h"
#include "core/rollout/rollout_int.h"

#define TAG_WORDS "[for readers of "
#define TAG_START SPAN(TAG_WORDS)
#define TAG_END SPAN("] ")

/* Limit on the length of the "[for readers of KEY]" tag that precedes a client's error message. A
 * key that does not fit is shortened to a prefix. The tag and the message may be truncated together
 * later, so a long tag would crowd out the message. */
enum { TAG_BYTES_MAX = 160 };

struct span client_error_prepend_tag(struct span error, struct span readable_key, bool is_prefix,
                                     struct arena *arena)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    buf_span(&b, TAG_START);
    for (; readable_key.len && b.len < TAG_BYTES_MAX; readable_key = span_from(readable_key, 1))
        percent_encode(span_of(readable_key.data, 1), "/", &b);
    if (is_prefix || readable_key.len)
        buf_u8(&b, '*');
    buf_span(&b, TAG_END);
    buf_span(&b, error);
    return arena_take(arena, &b);
}

/* Returns the offset of the first match, or the length of the text. */
static size_t find(struct span text, struct span word)
{
    const uint8_t *at = text.len ? memmem(text.data, text.len, word.data, word.len) : NULL;
    return at ? (size_t)(at - text.data) : text.len;
}

struct span client_error_redact_unless_authorized(struct span tagged_error,
                                                  client_error_allows *allows, const void *context,
                                                  struct arena *arena)
{
    struct span head = span_of(tagged_error.data, find(tagged_error, SPAN(TAG_WORDS ROLLOUT_ROOT)));
    if (head.len == tagged_error.len)
        return tagged_error;
    struct span rest = span_from(tagged_error, head.len + TAG_START.len);
    size_t len = find(rest, TAG_END);
    if (len == rest.len)
        return head; /* the text was cut off inside the tag, so no error message follows */
    bool prefix = rest.data[len - 1] == '*';
    uint8_t *bytes = arena_alloc(arena, len);
    struct span key = span_of(bytes, percent_decode(span_of(rest.data, len - prefix), bytes));
    if (allows && !allows(context, key, prefix ? kv_prefix_end(key, arena) : SPAN_NONE))
        return ARENA_JOIN(arena, head, SPAN(CLIENT_ERROR_HIDDEN));
    return ARENA_JOIN(arena, head, span_from(rest, len + TAG_END.len));
}
