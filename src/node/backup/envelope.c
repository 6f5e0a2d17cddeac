/* Encrypts and decrypts a backup in chunks. Each chunk is bound to its number and to whether it is
 * the last, so chunks cannot be reordered, dropped or added (the STREAM construction of Hoang,
 * Reyhanitabar, Rogaway and Vizar, 2015). It is also bound to the backup's name, which therefore
 * can be neither changed nor removed. */
#include "node/backup/envelope.h"
#include "base/check.h"

#define MAGIC "CNFE"

enum {
    FORMAT_WITHOUT_NAME = 1,
    FORMAT = 2,
    HEAD_BYTES = 12, /* the magic, the format and the length of the wrapped key */
    NAME_BYTES = 16, /* follows the head */
    WRAPPED_BYTES_MAX = 16 << 10,
    BOX_BYTES = CIPHER_NONCE + ENVELOPE_CHUNK_BYTES + CIPHER_TAG,
    BINDING_BYTES = 9 + NAME_BYTES,
};

static size_t name_bytes(const struct envelope *e)
{
    return e->name.at_s ? NAME_BYTES : 0;
}

static void put_number(uint8_t *out, uint64_t number)
{
    for (size_t i = 0; i < sizeof(number); i++)
        out[i] = (uint8_t)(number >> 8 * i);
}

static struct span bind_chunk(const struct envelope *e, uint64_t number, bool last,
                              uint8_t out[BINDING_BYTES])
{
    put_number(out, number);
    out[8] = last;
    put_number(out + 9, e->name.cluster);
    put_number(out + 17, (uint64_t)e->name.at_s);
    return span_of(out, 9 + name_bytes(e));
}

void envelope_write_header(const struct envelope *e, struct span wrapped_key, struct buf *out)
{
    CHECK(wrapped_key.len <= WRAPPED_BYTES_MAX);
    buf_text(out, MAGIC);
    buf_u32(out, FORMAT);
    buf_u32(out, (uint32_t)wrapped_key.len);
    buf_u64(out, e->name.cluster);
    buf_u64(out, (uint64_t)e->name.at_s);
    buf_span(out, wrapped_key);
}

void envelope_write_chunk(const struct envelope *e, uint64_t number, bool last, struct span plain,
                          struct buf *out)
{
    uint8_t binding[BINDING_BYTES];
    CHECK(last || plain.len == ENVELOPE_CHUNK_BYTES);
    cipher_seal(e->key, bind_chunk(e, number, last, binding), plain, out);
}

bool envelope_is_encrypted(struct file *f)
{
    char magic[4];
    return file_read(f, 0, magic, sizeof(magic)) == ERR_OK && span_is(span_of(magic, 4), MAGIC);
}

bool envelope_has_name(struct span start)
{
    struct span rest = span_from(start, start.len < strlen(MAGIC) ? 0 : strlen(MAGIC));
    uint32_t format;
    return span_starts(start, SPAN(MAGIC)) && span_u32(&rest, &format) && format >= FORMAT;
}

enum err envelope_read_header(struct file *f, struct envelope *out, struct buf *wrapped_key)
{
    uint8_t head[HEAD_BYTES + NAME_BYTES] = { 0 };
    uint32_t format = 0, len = 0;
    uint64_t size = 0, at_s = 0;
    struct span rest = span_from(span_of(head, sizeof(head)), strlen(MAGIC));
    enum err e = file_size(f, &size);
    if (e == ERR_OK)
        e = size < sizeof(head) ? ERR_CORRUPT : file_read(f, 0, head, sizeof(head));
    if (e != ERR_OK)
        return e;
    if (!span_u32(&rest, &format) || (format != FORMAT && format != FORMAT_WITHOUT_NAME))
        return ERR_FORMAT;
    out->name = (struct backup_name){ 0 };
    if (!span_u32(&rest, &len) || (format == FORMAT && !(span_u64(&rest, &out->name.cluster) &&
                                                         span_u64(&rest, &at_s) && at_s)))
        return ERR_CORRUPT;
    out->name.at_s = (int64_t)at_s;
    if (!len || len > WRAPPED_BYTES_MAX || size <= HEAD_BYTES + name_bytes(out) + len)
        return ERR_CORRUPT;
    e = file_read(f, HEAD_BYTES + name_bytes(out), buf_room(wrapped_key, len), len);
    wrapped_key->len = len;
    return e;
}

enum err envelope_decrypt(struct file *from, const struct buf *wrapped_key,
                          const struct envelope *envelope, struct file *to)
{
    uint8_t binding[BINDING_BYTES];
    struct buf box, plain;
    uint64_t size = 0, at = HEAD_BYTES + name_bytes(envelope) + wrapped_key->len;
    buf_open(&box, wrapped_key->alloc);
    buf_open(&plain, wrapped_key->alloc);
    enum err e = file_size(from, &size);
    for (uint64_t number = 0; e == ERR_OK && at < size; number++, at += BOX_BYTES) {
        bool last = size - at <= BOX_BYTES;
        size_t len = last ? size - at : BOX_BYTES;
        buf_reset(&plain);
        e = file_read(from, at, buf_room(&box, len), len);
        if (e == ERR_OK && !cipher_open(envelope->key, bind_chunk(envelope, number, last, binding),
                                        span_of(box.data, len), &plain))
            e = ERR_CORRUPT;
        if (e == ERR_OK)
            e = file_write(to, number * ENVELOPE_CHUNK_BYTES, buf_all(&plain));
    }
    buf_close(&plain);
    buf_close(&box);
    return e;
}
