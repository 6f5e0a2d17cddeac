/* relay: chooses the region that a leader receives a stream from, and when to propose a record.
 * Pure.
 *
 * A stream comes from the first hub that responds, or else from the region that writes it. A hub
 * receives only from hubs before it in the list, so hubs never wait for each other. If a third
 * region has been ahead on the stream for a second, the stream comes from that region for a
 * while. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/span.h"
#include "core/region/region.h"

/* Another region as a candidate source for one stream. */
struct region_offer {
    struct span name;
    uint64_t has; /* the last record number that the region has reported */
    bool usable;  /* the region is connected, and its records may be accepted */
    bool heard;
};

struct region_choice {
    const char *hubs; /* region names, separated by commas or spaces */
    /* writer: the region that writes the stream; empty if none does any more. */
    struct span self, writer;
    const struct region_offer *offers;
    int n, source;           /* source: index of the current source in offers, or -1 */
    uint64_t received, last; /* last: the stream's final record number, if its writer is retired */
    bool busy;               /* records are queued here or are arriving */
};

/* The source selection state of one stream. Starts zeroed. */
struct region_relay {
    int64_t wanting_ms, stay_ms;
};

/* Call every 100 ms. Returns the index of the offer to receive the stream from, or -1. */
int region_relay_choose_source(struct region_relay *r, const struct region_choice *c,
                               int64_t now_ms);
void region_relay_on_records(struct region_relay *r); /* Call when records have arrived. */
/* Call when the source cannot continue the stream. */
void region_relay_on_source_gone(struct region_relay *r, int64_t now_ms);

/* ---- proposing a received record ---- */

/* The next record of a stream, as the leader has received it. */
struct region_arrival {
    uint32_t group;
    uint64_t origin, chain; /* chain: the hash of the stream before the record */
    const struct region_record *record;
    int64_t wall_ms;
    /* Returns the number of the origin's last record that is proposed or applied. The callback is
     * NULL when no record is between proposal and apply. */
    uint64_t (*proposed)(const void *context, uint32_t group, uint64_t origin);
    const void *context;
};

enum region_admission {
    REGION_PROPOSE,
    REGION_WAIT,         /* wait for other records, for anti-entropy or for a table change */
    REGION_WAIT_RELEASE, /* the record has an op that this release does not know */
    REGION_WAIT_EPOCH,   /* the record's writer had a newer region table */
    REGION_WAIT_CLOCK,   /* the record's timestamp is too far ahead of the local clock */
    REGION_RESUBSCRIBE,  /* the record does not continue the applied stream */
};

/* Decides whether the leader may propose a received record now. Except for REGION_WAIT_CLOCK, it
 * never holds back a record that region_check_record would apply: nothing else would deliver that
 * record, so the stream would stall for good. */
enum region_admission region_admit_record(const struct region_state *s,
                                          const struct region_arrival *a);
