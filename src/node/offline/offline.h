/* offline: tools for data directories and backups that need no running node, etcd's flags, and the
 * export of a checkpoint as an etcd database. */
#pragma once
#include "node/offline/database.h"
#include "node/offline/etcdflag.h"
#include "node/offline/etcdstart.h"
#include "node/offline/export.h"
#include "node/offline/snapshot.h"
#include "node/offline/takeover.h"

/* If the data directory is that of a test copy, changes the settings through which it could affect
 * production, and adds a warning for each. A second call changes nothing more. */
void copy_isolate_settings(struct params *p);
/* The same for a member that has just joined, but it keeps the peer addresses with which it did so.
 * Returns false if this is no test copy, or the settings are the copy's own. */
bool copy_isolate_joined_member(struct params *p);
