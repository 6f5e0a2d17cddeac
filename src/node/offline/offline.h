/* offline: tools for data directories and backups that need no running node, etcd's flags, and the
 * export of a checkpoint as an etcd database. */
#pragma once
#include "node/offline/etcdflag.h"
#include "node/offline/etcdstart.h"
#include "node/offline/export.h"
