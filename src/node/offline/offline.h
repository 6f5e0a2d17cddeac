/* offline: code that needs no running server. It has the tools for data directories and backups,
 * handles etcd's command-line flags, and exports a checkpoint as an etcd database. */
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
void test_copy_disable_production_settings(struct params *p);
/* Like test_copy_disable_production_settings, but keeps the peer addresses, because this member
 * has just used them to join a cluster. Returns false, and changes nothing, if that cluster is not
 * a test copy or --settings-for-copy is set. */
bool test_copy_disable_production_settings_after_join(struct params *p);
