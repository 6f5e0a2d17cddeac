/* Encrypts and decrypts a backup in chunks. Each chunk is bound to its number and to whether it is
 * the last, so chunks cannot be reordered, dropped or added (the STREAM construction of Hoang,
 * Reyhanitabar, Rogaway and Vizar, 2015). */
#include "node/backup/envelope.h"
#include "base/check.h"

#define MAGIC "CNFE"

enum {
    FORMAT = 1,
    HEAD_BYTES = 12, /* the magic, the format and the length of the wrapped key */
    WRAPPED_BYTES_MAX = 16 << 10,
    BOX_BYTES = CIPHER_NONCE + ENVELOPE_CHUNK_BYTES + CIPHER_TAG,
    BINDING_BYTES = 9,
};

static struct span bind_chunk(uint64_t number, bool last, uint8_t out[BINDING_BYTES])
{
    for (size_t i = 0; i < sizeof(number); i++)
        out[i] = (uint8_t)(number >> 8 * i);
    out[sizeof(number)] = last;
    return span_of(out, BINDING_BYTES);
}

void envelope_write_header(struct span wrapped_key, struct buf *out)
{
    CHECK(wrapped_key.len <= WRAPPED_BYTES_MAX);
    buf_text(out, MAGIC);
    buf_u32(out, FORMAT);
    buf_u32(out, (uint32_t)wrapped_key.len);
    buf_span(out, wrapped_key);
}

void envelope_write_chunk(const uint8_t key[CIPHER_KEY], uint64_t number, bool last,
                          struct span plain, struct buf *out)
{
    uint8_t binding[BINDING_BYTES];
    CHECK(last || plain.len == ENVELOPE_CHUNK_BYTES);
    cipher_seal(key, bind_chunk(number, last, binding), plain, out);
}

bool envelope_is_encrypted(struct file *f)
{
    char magic[4];
    return file_read(f, 0, magic, sizeof(magic)) == ERR_OK && span_is(span_of(magic, 4), MAGIC);
}

enum err envelope_read_header(struct file *f, struct buf *wrapped_key)
{
    uint8_t head[HEAD_BYTES] = { 0 };
    uint32_t format = 0, len = 0;
    uint64_t size = 0;
    struct span rest = span_from(span_of(head, sizeof(head)), strlen(MAGIC));
    enum err e = file_size(f, &size);
    if (e == ERR_OK)
        e = size < HEAD_BYTES ? ERR_CORRUPT : file_read(f, 0, head, sizeof(head));
    if (e != ERR_OK)
        return e;
    if (!span_u32(&rest, &format) || format != FORMAT)
        return ERR_FORMAT;
    if (!span_u32(&rest, &len) || !len || len > WRAPPED_BYTES_MAX || size <= HEAD_BYTES + len)
        return ERR_CORRUPT;
    e = file_read(f, HEAD_BYTES, buf_room(wrapped_key, len), len);
    wrapped_key->len = len;
    return e;
}

enum err envelope_decrypt(struct file *from, const struct buf *wrapped_key,
                          const uint8_t key[CIPHER_KEY], struct file *to)
{
    uint8_t binding[BINDING_BYTES];
    struct buf box, plain;
    uint64_t size = 0, at = HEAD_BYTES + wrapped_key->len;
    buf_open(&box, wrapped_key->alloc);
    buf_open(&plain, wrapped_key->alloc);
    enum err e = file_size(from, &size);
    for (uint64_t number = 0; e == ERR_OK && at < size; number++, at += BOX_BYTES) {
        bool last = size - at <= BOX_BYTES;
        size_t len = last ? size - at : BOX_BYTES;
        buf_reset(&plain);
        e = file_read(from, at, buf_room(&box, len), len);
        if (e == ERR_OK &&
            !cipher_open(key, bind_chunk(number, last, binding), span_of(box.data, len), &plain))
            e = ERR_CORRUPT;
        if (e == ERR_OK)
            e = file_write(to, number * ENVELOPE_CHUNK_BYTES, buf_all(&plain));
    }
    buf_close(&plain);
    buf_close(&box);
    return e;
}
