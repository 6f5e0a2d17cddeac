/* envelope: the encrypted form of a backup (docs/internals/formats/disk.md). Each file has its own
 * key, which the header holds encrypted with the seal key. */
#pragma once
#include "io/cipher/cipher.h"
#include "io/file/file.h"

enum { ENVELOPE_CHUNK_BYTES = 256 << 10 };

/* `wrapped_key` comes from secrets_wrap_backup_key. */
void envelope_write_header(struct span wrapped_key, struct buf *out);
/* Appends the chunk with this number, from 0. All but the last have ENVELOPE_CHUNK_BYTES. */
void envelope_write_chunk(const uint8_t key[CIPHER_KEY], uint64_t number, bool last,
                          struct span plain, struct buf *out);

bool envelope_is_encrypted(struct file *f);
/* Reads the wrapped key into an empty buffer. Fails with ERR_CORRUPT, ERR_FORMAT or ERR_IO. */
enum err envelope_read_header(struct file *f, struct buf *wrapped_key) MUST_CHECK;
/* Fails with ERR_CORRUPT if the file was changed or cut off, or with an error of io/file. */
enum err envelope_decrypt(struct file *from, const struct buf *wrapped_key,
                          const uint8_t key[CIPHER_KEY], struct file *to) MUST_CHECK;
