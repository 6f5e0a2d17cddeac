/* export: converts a checkpoint to an etcd database file, followed by the checksum that etcdctl and
 * etcdutl expect. Maintenance.Snapshot sends this file.
 *
 * A checkpoint is ordered by key and the database by revision, so the export first records the
 * location of each version (32 bytes each), and then reads them in revision order. The checkpoint's
 * pieces follow, without those values, so that confman restores its whole state from the file. All
 * of this is first only counted, because the file's size must be known before its first byte.
 *
 * The work is done in bounded steps, on any one thread at a time. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/err.h"
#include "base/span.h"
#include "node/disk/disk.h"

struct export;

enum { EXPORT_STEP_BYTES = 256 << 10 }; /* output per step; a large value exceeds it */

/* Starts an export of the newest checkpoint. Returns the errors of
 * storage_open_newest_checkpoint. */
enum err export_open(struct storage *s, struct export **out) MUST_CHECK;
void export_close(struct export *x);
uint64_t export_checkpoint_index(const struct export *x); /* the checkpoint's log index */

/* Runs one step. *out is its output, possibly empty, and is valid until the next step. The checksum
 * is a step of its own. Returns ERR_END when done. After ERR_CORRUPT, ERR_FORMAT or ERR_IO the
 * output so far is unusable. */
enum err export_next_chunk(struct export *x, struct span *out) MUST_CHECK;

/* Returns the number of database bytes still to come, excluding the checksum. Valid after the first
 * output. */
uint64_t export_bytes_left(const struct export *x);
