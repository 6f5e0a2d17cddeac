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

struct geo_rtt_collector {
    struct node *node;
    VEC(struct measured) measured; /* sorted by network */
    int64_t publish_ms;
    struct buf published; /* the measurements of all regions */
};

void geo_rtt_collector_open(struct geo_rtt_collector *collector, struct node *n);
void geo_rtt_collector_close(struct geo_rtt_collector *collector);
/* True if there are new measurements. */
bool geo_rtt_collector_tick(struct geo_rtt_collector *collector);
/* Adds the measurements to the map. May run on any thread, but not concurrently with
 * geo_rtt_collector_tick. Returns false if the map is full. */
bool geo_add_measurements_to_map(const struct geo_rtt_collector *collector, struct geo *map,
                                 struct alloc *alloc);
