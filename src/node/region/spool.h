/* spool: numbered entries on disk, appended at the end and dropped at the front.
 *
 * Entries are gathered in blocks, which a worker thread writes to segment files. Nothing is synced
 * before spool_sync: until then the Raft log can make the entries again. Numbers may have gaps, and
 * a block that cannot be written or read becomes one. docs/formats/region-link.md has the bytes. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/buf.h"
#include "base/vec.h"

enum {
    SPOOL_BLOCK_BYTES = 64 << 10,
    SPOOL_SEGMENT_BYTES = 8 << 20,
    SPOOL_CACHED_BLOCKS = 32,            /* of one spool stay in memory after they were used */
    SPOOL_BACKLOG_BYTES_MAX = 256 << 20, /* wait for the disk; further blocks are dropped */
    SPOOL_NAME_MAX = 48,
    SPOOL_DIR_MAX = 600,
};

/* What all spools of a directory share. */
struct spool_dir {
    struct alloc *alloc;
    struct worker *worker;
    char path[SPOOL_DIR_MAX];
    size_t jobs, backlog_bytes;
    void *context;
    void (*loaded)(void *context);                  /* a read that had to wait may be tried again */
    void (*failed)(void *context, const char *why); /* a block is lost */
};

struct spool;

/* width: of each entry, or 0 if each follows its length. Files are named NAME.SEGMENT. */
struct spool *spool_open(struct spool_dir *dir, const char *name, size_t width);
void spool_close(struct spool *s); /* when dir->jobs is 0 */
/* Reads the block heads of a file that an earlier process left; in rising order, before any use. */
void spool_recover(struct spool *s, uint64_t segment);

/* Replaces the entries from this number on, if there are any. */
void spool_append(struct spool *s, uint64_t number, struct span entry, int64_t wall_ms);
void spool_cut(struct spool *s, uint64_t last); /* forgets the entries after last */
void spool_sync(struct spool *s);               /* on disk before the worker's next job */

enum spool_read { SPOOL_HERE, SPOOL_LOADING, SPOOL_MISSING };
/* The entries from number to the end of their block, valid until the spool is changed. */
enum spool_read spool_read(struct spool *s, uint64_t number, struct span *entries, size_t *count);
/* Reads the block of that entry on the calling thread if it is not in memory. */
void spool_fetch(struct spool *s, uint64_t number);

uint64_t spool_last(const struct spool *s);                  /* 0: it is empty */
uint64_t spool_next(const struct spool *s, uint64_t number); /* first one kept after it; 0: none */
uint64_t spool_bytes(const struct spool *s);
/* The last number of the oldest block, and when it was appended. False: the spool is empty. */
bool spool_oldest(const struct spool *s, uint64_t *last, int64_t *wall_ms);
void spool_drop_oldest(struct spool *s);
