/* new_cluster: the initial membership of a cluster, from the parameters. */
#pragma once
#include <stddef.h>
#include <stdint.h>
#include "base/buf.h"
#include "base/err.h"
#include "core/raft/raft.h"
#include "node/params/param.h"

/* Computes the initial members of a new cluster. Every member computes the same member IDs and
 * cluster ID; a different --initial-cluster-token gives different IDs. *self is this member's ID.
 * On ERR_BAD_REQUEST, `why` (PARAM_WHY_MAX bytes) has the reason. */
enum err new_cluster_compute_members(const struct params *p, struct raft_member *out, size_t *count,
                                     uint64_t *cluster, uint64_t *self, struct buf *infos,
                                     char *why) MUST_CHECK;

/* Returns the cluster id of a cluster that started with only this member. */
uint64_t new_cluster_id_for_single_member(uint64_t member);

/* Returns a cluster ID whose low 32 bits mark the cluster as a test copy (`snapshot restore
 * --copy`). Because the mark is part of the ID, it survives restarts, reaches every member that
 * joins, and cannot be removed by a write. Restoring a backup of the test copy gives a new ID
 * without the mark. */
uint64_t new_cluster_id_for_test_copy(uint64_t cluster);
bool cluster_id_is_test_copy(uint64_t cluster);
#define COPY_OMITS "sinks, health checks, regions, scheduled backups and requests to other servers"

/* Returns the cluster id that replaces `cluster` after --force-new-cluster. The low 32 bits stay
 * the same, for two reasons. They show whether the cluster is a test copy (`snapshot restore
 * --copy`). They also seed the checksums in the member's journal of registry writes, which must
 * remain readable. */
uint64_t cluster_id_regenerate(uint64_t cluster);
