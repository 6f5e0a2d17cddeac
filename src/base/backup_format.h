/* backup_format: the warning about backups in etcd's format, for the server and the CLI. */
#pragma once

/* The message that lists which confman data is missing from a backup in etcd's format. Secrets,
 * encryption keys and CA keys are not missing, because such a backup contains every key of the
 * store. */
#define DATABASE_LACKS                                                                             \
    "lacks the types of configs (they come back as strings), authors, times, history before the "  \
    "last compaction, quotas, the timeline, running rollouts and the membership of regions; for "  \
    "a complete backup use `confman snapshot save` without --etcd"
