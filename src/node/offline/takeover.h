/* takeover: turns an existing data directory into that of a new cluster, before the server starts.
 * The files that it replaces are kept in a subdirectory. */
#pragma once
#include <stdbool.h>
#include "node/params/param.h"

/* Performs --force-new-cluster, or converts a directory created by `etcdutl snapshot restore`. If a
 * crash interrupted one of these operations, finishes it. Any other confman data directory is left
 * unchanged. Returns false, and logs the reason, if the server must not start. */
bool data_dir_force_or_convert(const struct params *p);
