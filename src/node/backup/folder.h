/* folder: the backups of one cluster in one folder. Every function may block.
 *
 * A backup is called confman-CLUSTER-YYYYMMDDTHHMMSSZ.snap. Other files are never touched, so a new
 * or restored cluster cannot delete the backups of the one before it. */
#pragma once
#include <stdatomic.h>
#include "node/offline/offline.h"

struct backup_folder {
    const char *dir, *data_dir;
    uint64_t cluster;
    size_t keep;
    atomic_bool cancelled;
    char path[STORAGE_PATH_MAX]; /* path of the most recently written backup */
    char why[STORAGE_WHY_MAX];   /* message of the last failure */
};

/* Creates the folder if it is missing. Sets *out to the time of the newest backup not later than
 * now_s, or to 0 if there is none. */
enum err backup_folder_find_newest(struct backup_folder *f, int64_t now_s, int64_t *out) MUST_CHECK;
/* True if the folder is, or would be created, on a network file system. */
bool backup_folder_is_remote(const struct backup_folder *f);
/* If the folder is on the same file system as data_dir, deletes the oldest backups until
 * wanted_bytes are free. The newest backup is always kept, and nothing is deleted unless may_delete
 * is set. Returns ERR_DISK_FULL if there is still too little space. Adds the number of deleted
 * backups to *deleted. */
enum err backup_folder_free_up_space(struct backup_folder *f, int64_t now_s, uint64_t wanted_bytes,
                                     bool may_delete, size_t *deleted) MUST_CHECK;
/* Reads a checkpoint to its end, which checks its sums. */
enum err backup_verify_and_close(struct storage_load *l, const atomic_bool *cancelled,
                                 char *why) MUST_CHECK;
/* Copies the checkpoint and verifies the copy. Only then does it give the file its final name and
 * delete old backups. */
enum err backup_folder_create_backup(struct backup_folder *f, const struct storage_source *source,
                                     int64_t now_s) MUST_CHECK;
