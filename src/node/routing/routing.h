/* routing: the client-facing side of regions. It routes writes to their home region, delays
 * requests until the writes in their session token have arrived, guards against mass deletion, and
 * serves /v1/regions and /v1/conflicts. node/call enters it through hooks. The data itself is
 * replicated by node/replication. */
#pragma once
#include "node/host/host.h"
#include "node/call/call.h"

extern const struct subsystem federation_subsystem;
void regions_handle_rest(struct call *call);  /* /v1/regions and /v1/conflicts */
void finalize_handle_rest(struct call *call); /* ends an upgrade */
struct audit_found;
/* Adds the other regions' records to this one's, and answers the call. `found` is NULL if the query
 * asks only for another region. */
void regions_extend_audit_search(struct call *call, const struct audit_found *found);
extern const struct regional_hooks federation_hooks;
/* The subsystem that sends concurrent values to merge webhooks. */
extern const struct subsystem merging_subsystem;
