/* backup_format: the warning about backups in etcd's format, for the server and the CLI. */
#pragma once

/* Tells the user what a backup in etcd's format does not contain. Secrets, encryption keys and CA
 * keys are not listed, because they are ordinary keys of the store and are included. */
#define DATABASE_LACKS                                                                             \
    "lacks the types of configs (they come back as strings), authors, times, history before the "  \
    "last compaction, quotas, the timeline, running rollouts and the membership of regions; for "  \
    "a complete backup use `confman snapshot save` without --etcd"
