/* Finds the data of a server whose systemd unit names no data directory. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "node/disk/disk.h"
#include "node/offline/offline.h"

void data_dir_default_to_state_directory(struct params *p)
{
    const char *state = getenv("STATE_DIRECTORY");
    if (state && strcmp(p->data_dir, "data") == 0 && access(p->data_dir, F_OK) != 0 &&
        storage_read_cluster_id(state))
        snprintf(p->data_dir, sizeof(p->data_dir), "%s", state);
}
