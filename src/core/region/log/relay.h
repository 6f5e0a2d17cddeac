/* relay: decides from which region a leader receives each stream, and when the leader proposes a
 * received record. This module does no I/O.
 *
 * A stream is the sequence of replication records of one writer. Hubs are regions that are
 * configured to pass streams on. A stream comes from the first listed hub that responds, or else
 * from the region that writes it. A hub receives only from hubs before it in the list, so hubs
 * never wait for each other.
 *
 * If the source sends no records for one second, and a third region has newer ones, the third
 * region becomes the source for a while. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/span.h"
#include "core/region/region.h"

/* Another region from which one writer's replication records could be received. */
struct region_offer {
    struct span name;
    uint64_t has; /* number of the writer's last record that this region has reported having */
    bool usable;  /* the region is connected, and its records may be accepted */
    bool in_contact;
};

struct replication_source_candidates {
    const char *hubs; /* region names, separated by commas or spaces */
    struct span self; /* this region's name */
    /* The name of the region that writes the records; empty if their writer id is permanently
     * retired. */
    struct span writer;
    const struct region_offer *offers;
    int n;             /* Length of `offers`, the regions that could send us the records. */
    int source;        /* index of the current source in `offers`, or -1 */
    uint64_t received; /* number of the last record received */
    uint64_t last;     /* number of the writer's final record, if its id is retired */
    bool busy;         /* records are queued here or are arriving */
};

/* The state for choosing which region sends us one writer's records. Starts zeroed. */
struct replication_source {
    int64_t wanting_ms, stay_ms;
};

/* Chooses the region from which to receive one writer's replication records. Returns its index in
 * c->offers, or -1 if there is none. Call this every 100 ms. */
int replication_source_choose_region(struct replication_source *r,
                                     const struct replication_source_candidates *c, int64_t now_ms);
void replication_source_on_records_received(
    struct replication_source *r); /* Call when records have arrived. */
/* Call when the source region cannot send the next records. */
void replication_source_on_records_missing(struct replication_source *r, int64_t now_ms);

/* ---- proposing a received record ---- */

/* A writer's next replication record, as the leader has received it. */
struct region_received_record {
    uint32_t group;
    uint64_t origin; /* the writer's id */
    uint64_t chain;  /* cumulative hash of the writer's earlier records */
    const struct region_record *record;
    int64_t wall_ms;
    /* Returns the number of the writer's last record that has been proposed to Raft, whether or not
     * it is applied yet. The callback is NULL if every proposed record has been applied. */
    uint64_t (*proposed)(const void *context, uint32_t group, uint64_t origin);
    const void *context;
};

enum region_admission {
    REGION_PROPOSE,
    REGION_WAIT,         /* wait for other records, for anti-entropy or for a table change */
    REGION_WAIT_RELEASE, /* the record has an op that this release does not know */
    REGION_WAIT_EPOCH,   /* the record was written under a newer region table than ours */
    REGION_WAIT_CLOCK,   /* the record's timestamp is too far ahead of the local clock */
    REGION_RESUBSCRIBE,  /* the record does not follow the writer's last applied record */
};

/* Decides whether the leader may now append another region's record to the Raft log.
 *
 * If the state machine could apply the record now (region_predict_apply), this
 * function must admit it. The record has no other way into the log, so holding it back would stall
 * replication forever. The one exception is a record whose timestamp is in the future
 * (REGION_WAIT_CLOCK). */
enum region_admission region_record_must_wait(const struct region_state *s,
                                              const struct region_received_record *received);
