/* database: reads an etcd database file, from `etcdctl snapshot save`, `confman snapshot save
 * --etcd` or an etcd data directory. */
#pragma once
#include <stdbool.h>
#include "base/err.h"
#include "core/machine/machine.h"
#include "link/etcdfile/etcdfile.h"

enum { DATABASE_HASH_BYTES = 32 }; /* a snapshot ends with the SHA-256 of the database */

/* True if the file starts like an etcd database. Returns false if it cannot be read. */
bool database_file_has_etcd_format(const char *path);

struct database {
    const char *path;
    /* The file is from etcd's data directory and not a snapshot, so no checksum is expected. */
    bool bare;
    bool skip_hash; /* ignore a wrong checksum */
    /* Optional. Validates the loaded state and its applied index, while the file is locked. */
    enum err (*check)(void *context, uint64_t index);
    void *context;
    struct etcdfile_info info; /* set by database_load_etcd_file */
    uint64_t size_bytes;       /* the file's size; set by database_load_etcd_file */
};

/* Loads and verifies the database into an empty state machine. Unless confman wrote the file
 * (info.cluster), the machine is then at index 1, term 1.
 * Prints progress and warnings to standard error. After an error (ERR_NOT_FOUND, ERR_LOCKED,
 * ERR_CORRUPT, ERR_FORMAT, ERR_IO, or one from the `check` callback), `why` (STORAGE_WHY_MAX bytes)
 * has a message and only machine_close may be called. */
enum err database_load_etcd_file(struct database *d, struct machine *m, char *why) MUST_CHECK;
