/* etcd_dir: reads the data directory of a stopped etcd. */
#pragma once
#include "node/offline/database.h"
#include "node/params/param.h"

struct etcd_dir {
    struct etcdfile_log log;
    /* The first membership in etcd's log, in the format of --initial-cluster, and the name of the
     * member that owns the directory. */
    char members[PARAM_TEXT_MAX], name[PARAM_TEXT_MAX];
    size_t dropped; /* uncommitted changes that were left out */
};

/* Reads etcd's log in DIR/member/wal. `m` holds the directory's database, and `index` is its
 * applied index.
 *
 * Returns ERR_NOT_FOUND if there is no log. Returns ERR_BAD_REQUEST if the log has changes that the
 * database lacks, which can happen because etcd flushes the database only periodically. `why`
 * (STORAGE_WHY_MAX bytes) then has a message.
 *
 * With `drop_uncommitted`, uncommitted changes are ignored, as with etcd's --force-new-cluster. */
enum err etcd_dir_read_wal(const char *dir, const struct machine *m, uint64_t index,
                           bool drop_uncommitted, struct etcd_dir *out, char *why) MUST_CHECK;
