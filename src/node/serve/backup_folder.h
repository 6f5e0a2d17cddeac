/* backup_folder: the backups of one cluster in one folder. Every function may block.
 *
 * A backup is called confman-CLUSTER-YYYYMMDDTHHMMSSZ.snap. Other files are never touched, so a new
 * or restored cluster cannot delete the backups of the one before it. */
#pragma once
#include <stdatomic.h>
#include "node/offline/offline.h"

struct backup_folder {
    const char *dir;
    uint64_t cluster;
    size_t keep;
    atomic_bool cancelled;
    char path[STORAGE_PATH_MAX]; /* of the backup written last */
    char why[STORAGE_WHY_MAX];   /* of the last failure */
};

/* Makes the folder if it is missing. *out: when the newest backup up to now_s was taken, or 0. */
enum err backup_folder_newest(struct backup_folder *f, int64_t now_s, int64_t *out) MUST_CHECK;
/* Copies the checkpoint, reads the copy back, and only then names it and deletes old backups. */
enum err backup_folder_add(struct backup_folder *f, const struct storage_source *source,
                           int64_t now_s) MUST_CHECK;
