/* offline: tools for data directories and backups that need no running node, etcd's flags, and the
 * export of a checkpoint as an etcd database. */
#pragma once
#include "node/offline/database.h"
#include "node/offline/etcdflag.h"
#include "node/offline/etcdstart.h"
#include "node/offline/export.h"
#include "node/offline/snapshot.h"
#include "node/offline/takeover.h"

/* If the data directory belongs to a test copy (`snapshot restore --copy`), overrides each setting
 * that could affect the production cluster, and adds a warning for it. The function is
 * idempotent. */
void test_copy_isolate_from_production(struct params *p);
/* Like test_copy_isolate_from_production, but for a member that has just joined a cluster, so it
 * keeps the peer addresses with which it joined. Returns false, and changes nothing, if that
 * cluster is not a test copy or --settings-for-copy is set. */
bool test_copy_isolate_joined_member(struct params *p);
