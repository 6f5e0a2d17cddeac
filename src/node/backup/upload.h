/* upload: sends backups off the machine, to a bucket or to the operator's program. Every function
 * may block. Those that return an error also set `why`. */
#pragma once
#include "base/vec.h"
#include "io/kms/s3.h"
#include "node/backup/envelope.h"
#include "node/backup/name.h"
#include "node/disk/disk.h"

struct backup_object {
    struct backup_name name;
    uint64_t size_bytes;
};

/* The backups of all clusters under one prefix, oldest first. */
struct backup_listing {
    struct alloc alloc;
    VEC(struct backup_object) objects;
};

/* The caller closes the listing, also after a failure. */
bool backup_listing_read(struct backup_listing *l, struct s3 *s);
void backup_listing_close(struct backup_listing *l);

struct backup_upload {
    const char *url, *command; /* one of them is NULL */
    const char *data_dir;
    const atomic_bool *cancelled;
    struct backup_name name; /* of the backup to send */
    uint64_t reserved_bytes; /* space that must stay free in data_dir */
    struct span header;      /* of the envelope; empty to send the backup unencrypted */
    struct envelope envelope;
    char *why; /* STORAGE_WHY_MAX bytes */
};

/* Sets *out to the time of this cluster's newest backup in the bucket that is not later than
 * u->name, or to 0. */
enum err backup_upload_find_newest(struct backup_upload *u, int64_t *out) MUST_CHECK;
/* Verifies the checkpoint, and sends it. */
enum err backup_upload_send(struct backup_upload *u,
                            const struct storage_source *source) MUST_CHECK;
/* Deletes this cluster's backups in the bucket that are `keep` intervals older than u->name, so
 * that uploads on request push no scheduled one out. The newest `keep` always stay. */
enum err backup_upload_prune(struct backup_upload *u, size_t keep, int64_t interval_s) MUST_CHECK;
