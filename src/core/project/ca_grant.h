/* ca_grant: the names that a CA permits to a project, which are its role "PROJECT--ENVIRONMENT". */
#pragma once
#include "core/project/project.h"

/* Returns the project in a role's name, or an empty span if the role is no grant. *folder gets the
 * environment's short name. */
struct span project_split_grant_name(struct span role, struct span *folder);
/* Makes the transaction begin by deleting grants of the project: those of the environments that
 * `after` lacks, or if that is NULL, those of the environment `removed`, or else all. */
void project_end_grants(const struct kv *kv, struct span project, const struct project *after,
                        struct span removed, struct kv_txn *txn, struct arena *arena);
