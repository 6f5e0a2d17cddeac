/* new_cluster: the initial membership of a cluster, from the parameters. */
#pragma once
#include <stddef.h>
#include <stdint.h>
#include "base/buf.h"
#include "base/err.h"
#include "core/raft/raft.h"
#include "node/params/param.h"

/* Computes the initial members of a new cluster. The ids are the same on every member, and change
 * with the cluster token. *self is this member's id. On ERR_BAD_REQUEST, why (PARAM_WHY_MAX bytes)
 * has the reason. */
enum err new_cluster_compute_members(const struct params *p, struct raft_member *out, size_t *count,
                                     uint64_t *cluster, uint64_t *self, struct buf *infos,
                                     char *why) MUST_CHECK;

/* Returns the cluster id of a cluster that started with only this member. */
uint64_t new_cluster_id_from_sole_member(uint64_t member);
