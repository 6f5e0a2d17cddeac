/* envelope: the encrypted form of a backup (docs/internals/formats/disk.md). Each file has its own
 * key, which the header holds encrypted with the seal key. */
#pragma once
#include "io/cipher/cipher.h"
#include "io/file/file.h"
#include "node/backup/name.h"

enum { ENVELOPE_CHUNK_BYTES = 256 << 10, ENVELOPE_START_BYTES = 8 };

/* The encryption authenticates the backup's name. A name whose time is 0 stands for the format of
 * release 0.4, which has none. */
struct envelope {
    struct backup_name name;
    uint8_t key[CIPHER_KEY];
};

/* `wrapped_key` comes from secrets_wrap_backup_key. */
void envelope_write_header(const struct envelope *e, struct span wrapped_key, struct buf *out);
/* Appends the chunk with this number, from 0. All but the last have ENVELOPE_CHUNK_BYTES. */
void envelope_write_chunk(const struct envelope *e, uint64_t number, bool last, struct span plain,
                          struct buf *out);

bool envelope_is_encrypted(struct file *f);
/* True if a file with these first ENVELOPE_START_BYTES has a name in its header. */
bool envelope_has_name(struct span start);
/* Reads the name, and the wrapped key into an empty buffer. The name can be trusted only after
 * envelope_decrypt. Fails with ERR_CORRUPT, ERR_FORMAT or ERR_IO. */
enum err envelope_read_header(struct file *f, struct envelope *e,
                              struct buf *wrapped_key) MUST_CHECK;
/* Fails with ERR_CORRUPT if the file was changed or cut off, or with an error of io/file. */
enum err envelope_decrypt(struct file *from, const struct buf *wrapped_key,
                          const struct envelope *e, struct file *to) MUST_CHECK;
