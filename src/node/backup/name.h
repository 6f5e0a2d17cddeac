/* name: the names of scheduled backups, confman-CLUSTER-YYYYMMDDTHHMMSSZ.snap. */
#pragma once
#include <stdbool.h>
#include <stdint.h>

#define BACKUP_NAME_START "confman-"
#define BACKUP_SUFFIX ".snap"

enum { BACKUP_NAME_BYTES = 64 };

struct backup_name {
    uint64_t cluster;
    int64_t at_s;
};

void backup_name_format(struct backup_name n, const char *suffix, char out[BACKUP_NAME_BYTES]);
/* Accepts only what backup_name_format writes. */
bool backup_name_parse(const char *text, const char *suffix, struct backup_name *out);

/* The `cluster` in the names of uploads. A cluster that has lost its disks and starts empty with
 * the same initial-cluster gets its old ID again. It must neither delete the old backups nor pass
 * for their source, so the time at which it reached cluster version 32 is mixed in. */
static inline uint64_t backup_name_series(uint64_t cluster, int64_t usage_since_ms)
{
    return cluster ^ (uint64_t)usage_since_ms;
}
