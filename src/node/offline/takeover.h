/* takeover: turns an existing data directory into that of a new cluster, before the server starts.
 * The files that it replaces are kept in a subdirectory. */
#pragma once
#include <stdbool.h>
#include "node/params/param.h"

/* Carries out --force-new-cluster, converts a directory that `etcdutl snapshot restore` has made,
 * and completes either after a crash. Leaves other directories of confman unchanged. Returns false,
 * and logs the reason, if the server must not start. */
bool takeover_prepare_data_dir(const struct params *p);
