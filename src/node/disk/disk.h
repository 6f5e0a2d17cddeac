/* disk: a node's data directory: its identity, the log segments and the checkpoints.
 *
 * Threading: call storage_open and storage_recover before the threads start. Call storage_append
 * and storage_trim_log on the disk thread. Call storage_preallocate_segment and the functions that
 * write, receive or open a checkpoint on the writer thread. The two threads use different files and
 * different fields. The writer creates a spare segment, and the node passes its number to the disk
 * thread. Installing a checkpoint affects both sides, so it is a sequence of steps, each on the
 * thread that owns what it changes.
 *
 * A failed sync is never retried: a caller that gets ERR_IO must end the process. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/alloc.h"
#include "base/buf.h"
#include "base/err.h"
#include "base/span.h"
#include "core/log/log.h"

struct storage;
struct worker;

enum {
    STORAGE_WHY_MAX = 1024,
    STORAGE_PATH_MAX = 512,
    STORAGE_CHECKPOINTS = 2, /* number kept; the log reaches back to the oldest */
    /* Limit on a checkpoint piece: one step's output plus one item. */
    STORAGE_PIECE_MAX = 256 << 20,
};

struct storage_options {
    const char *dir;
    uint64_t cluster, member; /* used only for a new directory */
    uint64_t salt;            /* random seed for the segment salts */
    uint64_t incarnation;     /* random, not 0; used if the directory has none yet */
    uint32_t segment_bytes;   /* LOG_SEGMENT_BYTES, except in tests */
    /* A new log begins with segments of an eighth of that size, and grows to it. */
    bool starts_small;
};

/* Sets *out if dir has an identity file. A joining node must obtain its ids before storage_open
 * creates that file. Returns ERR_BAD_REQUEST if the path is too long, or ERR_IO. */
enum err storage_check_dir_initialized(const char *dir, bool *out) MUST_CHECK;
/* Reads the cluster id without opening the directory. Returns 0 if there is no valid identity. */
uint64_t storage_read_cluster_id(const char *dir);

/* Locks the directory and reads or creates its identity. On failure, why (STORAGE_WHY_MAX bytes)
 * says what is wrong and how to fix it. Errors: ERR_LOCKED, ERR_FORMAT, ERR_CORRUPT, ERR_DISK_FULL,
 * ERR_IO. */
enum err storage_open(struct alloc *alloc, const struct storage_options *o, struct storage **out,
                      char *why) MUST_CHECK;
void storage_close(struct storage *s);

uint64_t storage_cluster_id(const struct storage *s);
uint64_t storage_member_id(const struct storage *s);
/* Returns the random id chosen when the directory was created. A member that lost its disk comes
 * back with a different one. */
uint64_t storage_data_dir_id(const struct storage *s);
/* True if storage_recover found neither a checkpoint nor a log record. */
bool storage_is_new(const struct storage *s);

/* Returns the index of the checkpoint that storage_recover will read, or 0 if there is none. */
uint64_t storage_newest_checkpoint_index(const struct storage *s);

struct storage_reader {
    void *context;
    /* Receives the pieces of the newest checkpoint in order. crc is the CRC-32C of all pieces so
     * far, including this one. */
    enum err (*piece)(void *context, struct span piece, uint32_t crc);
    /* Called once the whole checkpoint is read and verified. */
    enum err (*checkpoint)(void *context, uint64_t index, uint64_t term);
    /* Called for each log record after the checkpoint. With a log_thread, it is called there, at
     * the same time as the other callbacks. */
    enum err (*record)(void *context, const struct log_record *r);
    /* Two idle threads that read the checkpoint ahead, and the log; may be NULL. */
    struct worker *checkpoint_thread, *log_thread;
};

/* Reads the checkpoint and the log, truncates a torn tail, and prepares for storage_append. With
 * ERR_CORRUPT, ERR_FOREIGN and ERR_FORMAT, why names the file, the offset and the remedy. Errors of
 * the reader's callbacks also end the recovery. */
enum err storage_recover(struct storage *s, const struct storage_reader *reader,
                         char *why) MUST_CHECK;

/* Appends records as one batch, which is durable on return. `last_index` is the index of the newest
 * entry after the append. `spare_number` names a preallocated segment that may be used, or is 0;
 * *spare_was_used reports whether it was. ERR_DISK_FULL means that there is no space for another
 * segment; nothing was written, and the call may be retried. */
enum err storage_append(struct storage *s, struct span records, uint64_t last_index,
                        uint64_t spare_number, bool *spare_was_used) MUST_CHECK;

/* Returns the size that the next segment should have. Call this where storage_append may be. */
uint32_t storage_next_segment_bytes(const struct storage *s);
/* Return the size of the newest segment, and how much of it is unused; 0 if there is no segment.
 * Call these where storage_append may be. */
uint32_t storage_newest_segment_bytes(const struct storage *s);
uint32_t storage_unused_segment_bytes(const struct storage *s);
/* Creates a zero-filled spare segment. Numbers start at 1. The number of an unused spare replaces
 * it, and no other may be reused. May return ERR_DISK_FULL, which leaves the unused spare. */
enum err storage_preallocate_segment(struct storage *s, uint64_t number, uint32_t bytes) MUST_CHECK;
/* Returns the number of a preallocated log segment left by an earlier process, or 0. storage_open
 * removes all but one. */
uint64_t storage_leftover_spare_segment(const struct storage *s);
uint32_t storage_leftover_spare_bytes(const struct storage *s);
/* Returns the size of the incomplete batch that storage_recover cut off the log, or 0. */
uint64_t storage_dropped_log_bytes(const struct storage *s);

/* To write a checkpoint of the state at index, call storage_checkpoint_begin, then
 * storage_checkpoint_write_piece repeatedly, then storage_checkpoint_commit or
 * storage_checkpoint_cancel. The commit removes old checkpoints and sets *log_from to the first log
 * index that is still needed. */
enum err storage_checkpoint_begin(struct storage *s, uint64_t index, uint64_t term) MUST_CHECK;
enum err storage_checkpoint_write_piece(struct storage *s, struct span piece) MUST_CHECK;
enum err storage_checkpoint_commit(struct storage *s, uint64_t *log_from) MUST_CHECK;
void storage_checkpoint_cancel(struct storage *s);

/* Begins a checkpoint in memory, for when the state is needed and the disk is full. Continue as
 * after storage_checkpoint_begin. storage_open_outgoing_checkpoint and
 * storage_open_newest_checkpoint use it until it is dropped or a newer checkpoint is committed;
 * files that they have opened stay readable. */
enum err storage_memory_checkpoint_begin(struct storage *s, uint64_t index,
                                         uint64_t term) MUST_CHECK;
void storage_memory_checkpoint_drop(struct storage *s);

/* ---- reading a checkpoint, piece by piece ---- */

struct storage_load {
    uint64_t cluster, member, index, term; /* from the file's header */
    uint64_t size;                         /* file size in bytes */
    /* The remaining fields are private. */
    struct file *file;
    uint64_t offset, pieces, bytes;
    struct alloc alloc;
    struct buf piece;
    char path[STORAGE_PATH_MAX];
};

/* Opens the checkpoint file at path. On failure (ERR_NOT_FOUND, ERR_FORMAT, ERR_CORRUPT, ERR_IO),
 * `why` (STORAGE_WHY_MAX bytes) gets a message and there is nothing to close. */
enum err storage_open_checkpoint_file(struct storage_load *l, const char *path,
                                      char *why) MUST_CHECK;
/* Opens the newest checkpoint. Returns ERR_NOT_FOUND if there is none, and ERR_FOREIGN if it
 * belongs to another cluster or member. */
enum err storage_open_newest_checkpoint(struct storage *s, struct storage_load *l,
                                        char *why) MUST_CHECK;
/* Reads and verifies the next piece, which is valid until the next call. Any thread may call this,
 * one at a time. Returns ERR_END after the last piece of an intact file, or ERR_CORRUPT or
 * ERR_IO. */
enum err storage_read_checkpoint_piece(struct storage_load *l, struct span *piece,
                                       char *why) MUST_CHECK;
/* Makes the first piece the next one to be read. */
void storage_rewind_checkpoint(struct storage_load *l);
void storage_close_checkpoint(struct storage_load *l);

/* ---- sending a checkpoint file to another node ---- */

struct storage_offer {
    uint64_t index, term;
    uint64_t size; /* file size in bytes */
    uint64_t id;   /* distinguishes files with the same index and size; never 0 */
};

struct storage_source {
    struct storage_offer offer;
    struct file *file;
};

/* Opens the newest checkpoint for sending. It stays readable until closed, even if newer ones
 * replace it. Errors: ERR_NOT_FOUND if there is none, ERR_CORRUPT, ERR_IO. */
enum err storage_open_outgoing_checkpoint(struct storage *s, struct storage_source *out) MUST_CHECK;
/* Reads exactly len bytes, which must lie within the file. Any thread may call this, one at a time.
 * May return ERR_IO. */
enum err storage_read_outgoing_checkpoint(const struct storage_source *source, uint64_t offset,
                                          void *out, size_t len) MUST_CHECK;
/* Like storage_open_checkpoint_file, for a checkpoint that is open for sending. */
enum err storage_load_outgoing_checkpoint(struct storage_load *l,
                                          const struct storage_source *source,
                                          char *why) MUST_CHECK;
void storage_close_outgoing_checkpoint(struct storage_source *source);

/* Starts receiving a checkpoint into a staging file. *offset is where to resume: bytes received
 * earlier, even by an earlier process, are kept if the offer is the same. A different offer
 * replaces the staged file. Returns ERR_BAD_REQUEST for an impossible offer. After ERR_DISK_FULL or
 * ERR_IO, here or from storage_append_incoming_checkpoint, call
 * storage_drop_incoming_checkpoint. */
enum err storage_begin_incoming_checkpoint(struct storage *s, const struct storage_offer *o,
                                           uint64_t *offset) MUST_CHECK;
/* Appends to the staged file. Returns ERR_BAD_REQUEST and changes nothing if no file is being
 * staged, offset is not its current end, or the bytes exceed the offered size. */
enum err storage_append_incoming_checkpoint(struct storage *s, uint64_t offset,
                                            struct span bytes) MUST_CHECK;
/* Opens the staged file, which the caller verifies by reading it to ERR_END. Returns
 * ERR_BAD_REQUEST if it is incomplete. With ERR_FOREIGN or ERR_CORRUPT it does not match the offer;
 * call storage_drop_incoming_checkpoint. */
enum err storage_open_incoming_checkpoint(struct storage *s, struct storage_load *l,
                                          char *why) MUST_CHECK;
void storage_drop_incoming_checkpoint(struct storage *s);

/* Installing makes the staged and verified file the only checkpoint, and the log continues after
 * it. Entries from its index on are truncated, and older segments are removed. The term and vote
 * are kept unless the checkpoint's term is higher; then that term is stored without a vote. Use
 * this only for a snapshot that raft_wants, once all earlier batches are on disk. A crash leaves
 * either the old state (minus the truncated entries, which are useless) or the complete new one.
 * ERR_DISK_FULL means that nothing has changed.
 *
 * Run the steps in order with the offer that was staged, and stop at the first error. Until the
 * last one has returned, nothing may be appended or staged and no checkpoint may be written. */
struct storage_install_step {
    enum err (*run)(struct storage *s, const struct storage_offer *o);
    bool on_disk_thread; /* false if the step runs on the checkpoint writer thread */
};
enum { STORAGE_INSTALL_STEPS = 4 };
extern const struct storage_install_step storage_install_steps[STORAGE_INSTALL_STEPS];

/* ---- trimming the log ---- */

/* Frees the segments whose entries all precede index (the log_from of storage_checkpoint_commit).
 * They become spares or are removed. */
enum err storage_trim_log(struct storage *s, uint64_t index) MUST_CHECK;

/* ---- freeing space on a disk that is nearly full ---- */

/* Removes all checkpoints but the newest, which leaves none to fall back on. Sets *log_from like
 * storage_checkpoint_commit, and *kept_bytes to the size of that file; both are 0 if there is none.
 * Call this on the writer thread. */
enum err storage_remove_older_checkpoints(struct storage *s, uint64_t *log_from,
                                          uint64_t *kept_bytes) MUST_CHECK;
/* Like storage_trim_log, but keeps no segment for reuse. Call this on the disk thread. */
enum err storage_shrink_log(struct storage *s, uint64_t index) MUST_CHECK;
/* Returns the size of the segments that trimming at index would free. Call this on the disk
 * thread. */
uint64_t storage_trimmable_bytes(const struct storage *s, uint64_t index);
/* Removes an unused spare that storage_preallocate_segment made. */
enum err storage_remove_spare_segment(struct storage *s, uint64_t number) MUST_CHECK;

uint64_t
storage_available_disk_bytes(const struct storage *s); /* free disk space; safe on any thread */

/* ---- restore_dir.c: creating a data directory atomically for a restore or import ---- */

/* If the target directory does not exist, the new one is built next to it and renamed when
 * complete. An existing directory may be a mount point, which cannot be renamed. Then the new one
 * is built in its subdirectory restore.part, and the files are moved up, the identity last.
 * storage_open refuses the directory until the identity is there, and the next restore removes the
 * leftovers of an interrupted one. */
#define RESTORE_PREFIX "restore."          /* name prefix of unfinished files */
#define RESTORE_SOURCE_FILE "restore.etcd" /* the database that an import has downloaded */

struct place {
    char dir[STORAGE_PATH_MAX];
    char part[STORAGE_PATH_MAX]; /* the temporary directory to build in */
    bool inside;                 /* the target exists, so the temporary directory is inside it */
};

/* Checks that a data directory can be created at dir: it must not exist, or contain only lost+found
 * and the leftovers of a restore. Changes nothing on disk. On failure (ERR_BAD_REQUEST, ERR_IO),
 * `why` (STORAGE_WHY_MAX bytes) gets a message. */
enum err restore_dir_check_target_is_empty(struct place *p, const char *dir, char *why) MUST_CHECK;
/* Removes the leftovers of an earlier restore. Returns ERR_LOCKED if another restore is running
 * there. */
enum err restore_dir_remove_leftovers(const struct place *p, char *why) MUST_CHECK;
/* Durably turns the completed temporary directory (p->part) into the data directory. */
enum err restore_dir_promote(const struct place *p, char *why) MUST_CHECK;

/* Removes a directory that has only data files. */
enum err storage_remove_data_dir(const char *dir) MUST_CHECK;

/* A data directory is replaced by creating the new one as its subdirectory RESTORE_REPLACEMENT. */
#define RESTORE_REPLACEMENT "replacement"
/* If dir has a replacement, moves its own data files, or etcd's, into a subdirectory, and puts the
 * new ones in their place. After a crash it continues where it stopped. `kept` (STORAGE_PATH_MAX
 * bytes) gets the path of that subdirectory, which is named after now_ms, or "". */
enum err restore_dir_swap_files_into_data_dir(const char *dir, int64_t now_ms, char *kept,
                                              char *why) MUST_CHECK;

/* These two functions write an error message to `why` (STORAGE_WHY_MAX bytes) and return e. The
 * first describes a problem with a path, the second the last system error. */
enum err storage_format_path_error(enum err e, char *why, const char *path, const char *what);
enum err storage_format_system_error(enum err e, char *why);
