/* geo_learn: collects the round-trip times to clients that each region measures, so that GeoDNS can
 * find a client's nearest region. */
#pragma once
#include "base/vec.h"
#include "node/call/call.h"
#include "node/host/host.h"
#include "node/params/slog.h"
#include "node/registry/registry.h"
#include "node/replica/replica.h"
#include "node/dns/dns.h"

struct geo_client_rtts {
    struct node *node;
    VEC(struct measured) measured; /* sorted by network */
    int64_t publish_ms;
    struct buf published; /* the measurements of all regions */
};

void geo_client_rtts_open(struct geo_client_rtts *rtts, struct node *n);
void geo_client_rtts_close(struct geo_client_rtts *rtts);
/* Samples the round-trip times of client connections. Periodically also publishes them and reads
 * those of other members. Returns true if the published measurements have changed. */
bool geo_client_rtts_sample_and_publish(struct geo_client_rtts *rtts);
/* Adds the measurements to the map. May run on any thread, but not concurrently with
 * geo_client_rtts_sample_and_publish. Returns false if the map is full. */
bool geo_add_client_rtts_to_routing_map(const struct geo_client_rtts *rtts, struct geo *geo_map,
                                        struct alloc *alloc);
