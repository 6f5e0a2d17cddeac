/* Encodes and decodes the pages and cursors of the change feed that sinks read. */
#include "wire/feed/feed.h"
#include "base/check.h"
#include "base/number.h"

enum { TAG_END = 0, TAG_CHANGE = 1, TAG_FLAG = 2, TAG_DELETED = 4, TAG_ALL = 7 };
enum { END_MORE = 1, END_MOVED = 2, CHANGE_BYTES_MIN = 11 };
/* Maximum size of an encoded change without its strings: two bytes and nine varints. */
enum { CHANGE_FRAME_MAX = 2 + 9 * 10 };

bool feed_sink_name_is_valid(struct span name)
{
    for (size_t i = 0; i < name.len; i++) {
        int c = name.data[i], lower = c | 0x20;
        if ((lower < 'a' || lower > 'z') && (c < '0' || c > '9') && c != '_' && (c != '-' || !i))
            return false;
    }
    return name.len && name.len <= FEED_NAME_MAX;
}

void feed_cursor_format(const struct feed_cursor *c, struct buf *out)
{
    buf_format(out, "%lld.%lld.%lld", (long long)c->revision, (long long)c->part,
               (long long)c->stamp);
}

bool feed_cursor_parse(struct span text, struct feed_cursor *out)
{
    int64_t *first[] = { &out->revision, &out->part };
    for (size_t i = 0; i < 2; i++) {
        const uint8_t *dot = text.len ? memchr(text.data, '.', text.len) : NULL;
        if (!dot || !number_read(span_of(text.data, (size_t)(dot - text.data)), first[i]))
            return false;
        text = span_from(text, (size_t)(dot - text.data) + 1);
    }
    return number_read(text, &out->stamp) && out->revision > 0 && out->part <= UINT32_MAX;
}

static uint8_t *put_varint(uint8_t *at, uint64_t v)
{
    for (; v >= 0x80; v >>= 7)
        *at++ = (uint8_t)(v | 0x80);
    *at++ = (uint8_t)v;
    return at;
}

static uint8_t *put_sized(uint8_t *at, struct span s)
{
    at = put_varint(at, s.len);
    if (s.len)
        memcpy(at, s.data, s.len);
    return at + s.len;
}

/* Appends one change to a page. It reserves the buffer space in one step for speed, because it runs
 * for every config write and every sink. */
void feed_write_change(const struct feed_change *c, struct buf *out)
{
    uint8_t *at = buf_room(out, CHANGE_FRAME_MAX + c->environment.len + c->key.len + c->value.len +
                                    c->author.len + c->reason.len);
    CHECK((c->revision | c->version | c->updated_ms | c->created_ms) >= 0);
    *at++ = (uint8_t)(TAG_CHANGE | (c->flag ? TAG_FLAG : 0) | (c->deleted ? TAG_DELETED : 0));
    *at++ = c->type;
    at = put_sized(at, c->environment);
    at = put_sized(at, c->key);
    at = put_sized(at, c->value);
    at = put_sized(at, c->author);
    at = put_sized(at, c->reason);
    at = put_varint(at, (uint64_t)c->revision);
    at = put_varint(at, (uint64_t)c->version);
    at = put_varint(at, (uint64_t)c->updated_ms);
    at = put_varint(at, (uint64_t)c->created_ms);
    out->len = (size_t)(at - out->data);
}

void feed_write_page_trailer(const struct feed_page *p, struct buf *out)
{
    buf_u8(out, TAG_END);
    buf_u8(out, (uint8_t)((p->more ? END_MORE : 0) | (p->moved ? END_MOVED : 0)));
    buf_whole(out, p->cursor.revision);
    buf_whole(out, p->cursor.part);
    buf_whole(out, p->cursor.stamp);
    buf_whole(out, p->compacted);
    buf_whole(out, p->skipped);
    buf_sized(out, p->next);
}

static bool read_change(struct span *in, uint8_t tag, struct feed_change *c)
{
    c->flag = tag & TAG_FLAG;
    c->deleted = tag & TAG_DELETED;
    return (tag & TAG_CHANGE) && tag <= TAG_ALL && span_u8(in, &c->type) && c->type < FEED_TYPES &&
           span_sized(in, SIZE_MAX, &c->environment) && span_sized(in, SIZE_MAX, &c->key) &&
           span_sized(in, SIZE_MAX, &c->value) && span_sized(in, SIZE_MAX, &c->author) &&
           span_sized(in, SIZE_MAX, &c->reason) && span_whole(in, &c->revision) &&
           span_whole(in, &c->version) && span_whole(in, &c->updated_ms) &&
           span_whole(in, &c->created_ms);
}

bool feed_decode_page(struct span in, struct arena *arena, struct feed_page *out)
{
    size_t capacity = in.len / CHANGE_BYTES_MIN + 1;
    uint8_t tag, bits;
    capacity = capacity < FEED_CHANGES_MAX ? capacity : FEED_CHANGES_MAX;
    *out = (struct feed_page){ .changes = arena_alloc(arena, capacity * sizeof(*out->changes)) };
    while (span_u8(&in, &tag) && tag != TAG_END)
        if (out->n == capacity || !read_change(&in, tag, &out->changes[out->n++]))
            return false;
    if (!span_u8(&in, &bits))
        return false;
    out->more = bits & END_MORE;
    out->moved = bits & END_MOVED;
    return span_whole(&in, &out->cursor.revision) && span_whole(&in, &out->cursor.part) &&
           span_whole(&in, &out->cursor.stamp) && span_whole(&in, &out->compacted) &&
           span_whole(&in, &out->skipped) && span_sized(&in, SIZE_MAX, &out->next);
}
