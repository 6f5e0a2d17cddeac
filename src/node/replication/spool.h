/* spool: numbered entries on disk, appended at the end and dropped from the front.
 *
 * Entries are collected in blocks, which a worker thread writes to segment files. Nothing is synced
 * before spool_sync_to_disk; until then the entries can be rebuilt from the Raft log. Numbers may
 * have gaps, and a block that cannot be written or read becomes a gap. For the format, see
 * docs/internals/formats/region-link.md. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/buf.h"
#include "base/vec.h"

enum {
    SPOOL_BLOCK_BYTES = 64 << 10,
    SPOOL_SEGMENT_BYTES = 8 << 20,
    SPOOL_CACHED_BLOCKS = 32,            /* recently used blocks kept in memory per spool */
    SPOOL_BACKLOG_BYTES_MAX = 256 << 20, /* limit on unwritten bytes; further blocks are dropped */
    SPOOL_NAME_MAX = 48,
    SPOOL_DIR_MAX = 600,
};

/* The state shared by all spools of a directory. */
struct spool_dir {
    struct alloc *alloc;
    struct worker *worker;
    char path[SPOOL_DIR_MAX];
    size_t jobs, backlog_bytes;
    void *context;
    /* Called when a read that returned SPOOL_LOADING can be retried. */
    void (*loaded)(void *context);
    void (*failed)(void *context, const char *why); /* a block was lost */
};

struct spool;

/* Opens a spool whose files are named NAME.SEGMENT. `fixed_entry_size` is the size of each entry,
 * or 0 for length-prefixed entries. */
struct spool *spool_open(struct spool_dir *dir, const char *name, size_t fixed_entry_size);
void spool_close(struct spool *s); /* requires that dir->jobs is 0 */
/* Reads the block headers of an existing segment file. Call it for each file in ascending order,
 * before the spool is used. */
void spool_recover_segment(struct spool *s, uint64_t segment);

/* Appends an entry, replacing any existing entries from this number on. */
void spool_append(struct spool *s, uint64_t number, struct span entry, int64_t wall_ms);
void spool_truncate(struct spool *s, uint64_t last); /* drops the entries after `last` */
/* Queues a sync on the worker thread. All entries are durable before any job that is queued later
 * runs. */
void spool_sync_to_disk(struct spool *s);

enum spool_read { SPOOL_READY, SPOOL_LOADING, SPOOL_MISSING };
/* Returns the entries from `number` to the end of their block, valid until the spool changes. */
enum spool_read spool_read(struct spool *s, uint64_t number, struct span *entries, size_t *count);
/* Loads the entry's block synchronously if it is not in memory. */
void spool_load_block_synchronously(struct spool *s, uint64_t number);

uint64_t spool_last_entry_number(const struct spool *s); /* 0 if the spool is empty */
/* Returns the lowest sequence number above `after` that the spool has an entry for, or 0. */
uint64_t spool_first_entry_number_after(const struct spool *s, uint64_t after);
uint64_t spool_bytes(const struct spool *s);
/* Gets the oldest block's last number and append time. Returns false if the spool is empty. */
bool spool_get_oldest_block(const struct spool *s, uint64_t *last_entry_number,
                            int64_t *appended_ms);
void spool_drop_oldest_block(struct spool *s);
