/* backup_format: the warning about backups in etcd's format, for the server and the CLI. */
#pragma once

/* The warning that lists what a backup in etcd's format lacks. Such a backup does contain secrets,
 * encryption keys and CA keys, because they are ordinary keys of the store. */
#define DATABASE_LACKS                                                                             \
    "lacks the types of configs (they come back as strings), authors, times, history before the "  \
    "last compaction, quotas, the timeline, running rollouts and the membership of regions; for "  \
    "a complete backup use `confman snapshot save` without --etcd"
