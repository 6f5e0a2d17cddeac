/* copy_mark: how a copy of a cluster is recognized, so that it does not act as the original. */
#pragma once

/* The low 32 bits of the cluster ID of a test copy, made by restoring a backup with --copy. Both
 * servers and sinks check for that value. */
enum { COPY_MARK = 0x434f5059 }; /* "COPY" */

/* The file in a data directory that says where the directory belongs (node/offline/location.c). */
#define LOCATION_FILE "location"
#define COPIED_DIR "this member's data directory was copied or moved"
#define COPIED_DIR_ADVICE                                                                          \
    "It runs no sinks, backups or database jobs, and calls no other region. If it replaces the "   \
    "original, run on its machine: confman member confirm-move"
