/* offline: code that needs no running server. It has the tools for data directories and backups,
 * handles etcd's command-line flags, and exports a checkpoint as an etcd database. */
#pragma once
#include "base/copy_mark.h"
#include "node/offline/database.h"
#include "node/offline/etcdflag.h"
#include "node/offline/etcdstart.h"
#include "node/offline/export.h"
#include "node/offline/snapshot.h"
#include "node/offline/takeover.h"

/* Replaces the default data directory, if that does not exist, by systemd's StateDirectory, if that
 * holds a server's data. The unit of releases 0.1 and 0.2 set CONFMAN_DATA_DIR, so a drop-in that
 * replaces ExecStart may not name the directory. */
void data_dir_default_to_state_directory(struct params *p);

/* If the data directory belongs to a test copy (`snapshot restore --copy`), overrides each setting
 * that could affect the production cluster, and adds a warning for it. The function is
 * idempotent. */
void test_copy_disable_production_settings(struct params *p);
/* Call after this member has joined a cluster. If the cluster is a test copy, overrides the
 * settings that could affect production and returns true. The peer addresses are kept, because the
 * member has just joined with them. With --settings-for-copy, changes nothing and returns false. */
bool test_copy_on_join(struct params *p);

/* Sets p->data_dir_is_copied. Call it before the server starts. */
void data_dir_check_location(struct params *p);
/* Records where the data directory is, unless it has such a record. That is due in a new directory,
 * and after `confman member confirm-move`, so call it every second. */
void data_dir_record_location(struct params *p);
