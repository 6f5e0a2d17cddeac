/* storage_int: declarations shared by the storage files. */
#pragma once
#include "base/buf.h"
#include "base/crc.h"
#include "base/prng.h"
#include "base/vec.h"
#include "io/file/file.h"
#include "io/thread/thread.h"
#include "node/disk/disk.h"

enum {
    PATH_BYTES = STORAGE_PATH_MAX,
    BATCH_KEEP = 1 << 20,
    SYNCS_OF_A_SEGMENT = 8,
    /* A write to the log waits behind the sync of any other file on the disk. So spare segments and
     * checkpoints are synced in steps of at most this size. */
    SYNC_STEP_BYTES = 512 << 10,
    SMALL_SEGMENT_DIVISOR = 8,
    RECYCLED_MAX = 2, /* old segments kept for reuse; the rest are removed */
};
/* This bit is set in the numbers of spare segments that the disk thread recycled. */
#define SPARE_OF_DISK_THREAD (1ull << 63)

struct numbered {
    uint64_t *items; /* in ascending order */
    size_t n, cap;
};

struct storage {
    struct alloc *alloc;
    char dir[PATH_BYTES];
    struct file *lock;
    uint64_t cluster, member, incarnation;
    bool unfinished; /* a restore is running or was interrupted; see restore_dir.c */
    bool used;       /* the log or a checkpoint had content at startup */
    uint32_t segment_bytes;
    bool starts_small;
    uint64_t sync_bytes; /* the most bytes of a checkpoint between syncs */
    uint64_t spare_found;
    uint32_t spare_found_bytes;
    uint64_t dropped_bytes;                      /* size of the torn batch that recovery cut off */
    struct numbered spares, parts, staged_found; /* files found by storage_open */

    /* While the threads run, only the disk thread may use the following fields and `alloc`. */
    struct file *file; /* the newest segment; NULL if there is none yet */
    struct log_writer writer;
    uint64_t offset, last;
    uint64_t term, vote; /* the latest hard state; every segment starts with it */
    struct buf batch;
    struct numbered segments;
    struct numbered firsts;   /* the first log index of each segment */
    struct numbered recycled; /* spares made from trimmed segments */
    struct prng salts;

    /* Only the checkpoint writer thread may use the following fields. */
    struct file *part; /* the checkpoint being written */
    uint64_t part_index, part_offset, part_blocks, part_bytes;
    struct numbered checkpoints; /* checkpoint indexes; always has capacity for one more */
    bool part_aside;             /* the checkpoint being written goes to memory */
    struct file *aside;          /* the finished in-memory checkpoint, or NULL */
    uint64_t aside_index;
    struct file *stage;         /* the checkpoint being received, or NULL */
    struct storage_offer offer; /* index, term and size of the checkpoint being received */
    uint64_t stage_offset;      /* bytes of the incoming checkpoint received so far */
    uint64_t staged;            /* id of the staged file on disk; 0 if none */
};

void storage_build_path(const struct storage *s, char out[PATH_BYTES], const char *name,
                        uint64_t number);
/* A member that goes back to an earlier state forgets what it has acknowledged to the others. */
#define STORAGE_REPAIR                                                                             \
    "in a cluster, replace this member and do not put back an earlier copy of its directory "      \
    "(docs/runbooks/lost-member.md); for a single server, keep a copy of the directory and "       \
    "restore a backup"
#define STORAGE_NEWER "was written by a newer version of confman; run that one"

/* Updates the last index and the hard state from a record that is on disk. */
void storage_track_log_record(struct storage *s, const struct log_record *r);

/* ---- the checkpoint file format ---- */

enum {
    CHECKPOINT_HEAD_MAGIC = 0x4b464e43,  /* "CNFK" */
    CHECKPOINT_PIECE_MAGIC = 0x50464e43, /* "CNFP" */
    CHECKPOINT_END_MAGIC = 0x45464e43,   /* "CNFE" */
    CHECKPOINT_FORMAT = 1,
    CHECKPOINT_HEAD = 44,  /* header size: magic, format, cluster, member, index, term, crc */
    CHECKPOINT_PIECE = 16, /* size of a piece's header: magic, crc, size, number */
    CHECKPOINT_END = 24,   /* trailer size: magic, crc, pieces, bytes */
};

/* Encodes a checkpoint header with the ids of s (storage_checkpoint.c). */
void checkpoint_encode_header(const struct storage *s, uint64_t index, uint64_t term,
                              uint8_t out_header[CHECKPOINT_HEAD]);

/* Opens the newest checkpoint and returns its index and path. An in-memory checkpoint gets a
 * descriptive name as its path. Returns ERR_NOT_FOUND if there is none, or ERR_IO. */
enum err checkpoint_open_newest_file(struct storage *s, char path[PATH_BYTES], uint64_t *index,
                                     struct file **out);

/* ---- storage_load.c ---- */

/* Like storage_read_checkpoint_piece, but appends the piece to the caller's buffer. */
enum err checkpoint_read_next_piece(struct storage_load *l, struct buf *out, char *why);
enum err checkpoint_format_corruption_error(const struct storage_load *l, uint64_t offset,
                                            char *why);

/* Passes all pieces to the reader (storage_ahead.c). */
enum err checkpoint_read(struct storage_load *l, const struct storage_reader *reader, char *why);

/* Runs the job on the thread, or at once if there is none. thread_drain waits for it. */
void storage_run_job_on_thread_or_inline(struct worker *thread, struct job *job,
                                         void (*run)(struct job *job));
