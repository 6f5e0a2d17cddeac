/* backup_format: a text that the server and the command line share. */
#pragma once

/* What a backup in etcd's format lacks of confman's own data. It has all keys, so secrets and the
 * keys of the seal and of the CAs are complete. */
#define DATABASE_LACKS                                                                             \
    "lacks the types of configs (they come back as strings), authors, times, history before the "  \
    "last compaction, quotas, the timeline, running rollouts and the membership of regions; for "  \
    "a complete backup use `confman snapshot save` without --etcd"
