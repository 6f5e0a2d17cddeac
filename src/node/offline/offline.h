/* offline: tools for data directories and backups that need no running node, etcd's flags, and the
 * export of a checkpoint as an etcd database. */
#pragma once
#include "node/offline/database.h"
#include "node/offline/etcdflag.h"
#include "node/offline/etcdstart.h"
#include "node/offline/export.h"
#include "node/offline/snapshot.h"
#include "node/offline/takeover.h"
