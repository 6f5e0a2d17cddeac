/* snapshot: reads a checkpoint file that serves as a backup, and restores it into a new data
 * directory. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/err.h"
#include "base/span.h"
#include "core/machine/machine.h"
#include "node/params/param.h"
#include "node/disk/disk.h"

struct snapshot_info {
    uint64_t cluster, member; /* the cluster and member that wrote it */
    uint64_t size_bytes, pieces;
};

/* Loads and verifies the file into an empty state machine. After an error (ERR_NOT_FOUND,
 * ERR_CORRUPT, ERR_FORMAT, ERR_IO), `why` (STORAGE_WHY_MAX bytes) has a message and only
 * machine_close may be called. */
enum err snapshot_read(const char *file, struct machine *m, struct snapshot_info *out,
                       char *why) MUST_CHECK;

/* A restore skips at least this many revisions, unless --bump-revision says otherwise. It is the
 * number that etcd's manual recommends. */
enum { RESTORE_BUMP = 1000000000 };

/* Skips the revisions that lost writes may have had, and compacts the store, so that a client that
 * resumes is told to read again. Configs and flags keep their history. */
enum err snapshot_bump_revision(struct machine *m, int64_t revisions, char *why) MUST_CHECK;

struct snapshot_restore {
    const char *dir;          /* must be absent or empty (restore_dir_check_target_is_empty) */
    uint64_t cluster, member; /* differ from those of the backup */
    struct span members;      /* the new membership, from raft_members_encode */
    uint64_t salt, incarnation;
    uint32_t segment_bytes; /* LOG_SEGMENT_BYTES, except in tests */
};

/* Writes the machine's state as the data directory of a member of a new cluster. Every member must
 * be restored from the same file, so that all start at the same index. The directory appears only
 * once it is complete and durable. Errors: ERR_BAD_REQUEST if dir is not empty, ERR_DISK_FULL,
 * ERR_IO. */
enum err snapshot_restore(struct machine *m, const struct snapshot_restore *o,
                          char *why) MUST_CHECK;

/* Reads a backup in either format. For etcd's, out->pieces is 0, and so is out->cluster unless the
 * file has confman's whole state. */
enum err snapshot_read_any(const char *file, struct machine *m, bool skip_hash,
                           struct snapshot_info *out, char *why) MUST_CHECK;

/* Restores a backup into a temporary directory, loads that into the empty machine m as a server
 * would, and removes it. */
enum err snapshot_rehearse_restore(const char *file, struct machine *m, char *why) MUST_CHECK;

/* ---- the command line ---- */

/* `confman snapshot status|restore`: argv from that verb on. Reads the backup that argv[1] names
 * from `path`. Returns the exit status. */
int snapshot_run_command(int argc, char **argv, const char *path);
/* Prints an error about the backup `name`, which `why` may call by its temporary `path`. */
void snapshot_print_error(const char *name, const char *path, const char *why);

/* The options of a restore that are not server parameters. The first three are etcdutl's. */
struct restore_options {
    int64_t bump;          /* --bump-revision: revisions to skip */
    bool has_bump;         /* if false, the restore chooses the number */
    bool marks;            /* --mark-compacted was given */
    bool skip_hash;        /* --skip-hash-check */
    const char *advertise; /* --initial-advertise-peer-urls; NULL if not given */
    bool copy;             /* --copy: make a test copy, which contacts no other system */
    bool dry_run;          /* --dry-run: check everything, and write nothing */
    bool silent;           /* print nothing */
};

/* Parses the options of struct restore_options and removes them from argv. On ERR_BAD_REQUEST,
 * `why` says what is wrong. */
enum err snapshot_parse_options(int *argc, char **argv, struct restore_options *out,
                                char *why) MUST_CHECK;

/* Restores the state into the data directory that the server parameters describe, and prints the
 * result. `cluster` is the id of the source cluster, or 0 for an import. The new ids are derived
 * from that id, the state and --bump-revision. On failure, `why` (STORAGE_WHY_MAX bytes) has a
 * message. */
enum err snapshot_restore_in_place(struct machine *m, struct params *p, uint64_t cluster,
                                   const struct restore_options *options, char *why) MUST_CHECK;
