/* Formats and parses the names of scheduled backups. */
#include "node/backup/name.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#define STAMP "%Y%m%dT%H%M%SZ"

enum { STAMP_AT = 25 /* after "confman-CLUSTER-" */ };

void backup_name_format(struct backup_name n, const char *suffix, char out[BACKUP_NAME_BYTES])
{
    time_t at = n.at_s;
    struct tm tm;
    char stamp[24] = "";
    strftime(stamp, sizeof(stamp), STAMP, gmtime_r(&at, &tm));
    snprintf(out, BACKUP_NAME_BYTES, BACKUP_NAME_START "%016llx-%s%s",
             (unsigned long long)n.cluster, stamp, suffix);
}

bool backup_name_parse(const char *text, const char *suffix, struct backup_name *out)
{
    struct tm tm = { 0 };
    char canonical[BACKUP_NAME_BYTES];
    if (strlen(text) <= STAMP_AT || !strptime(text + STAMP_AT, STAMP, &tm))
        return false;
    *out =
        (struct backup_name){ strtoull(text + strlen(BACKUP_NAME_START), NULL, 16), timegm(&tm) };
    backup_name_format(*out, suffix, canonical);
    return out->at_s > 0 && strcmp(text, canonical) == 0;
}
