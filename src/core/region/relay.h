/* relay: from which region a leader takes a stream, and when it proposes a record of it. Pure.
 *
 * A stream comes from the first hub that answers, else from the region that writes it. A hub takes
 * it only from hubs before it in the list, so hubs never wait for each other. When a third region
 * has had more of it for a second, it comes from there for a while. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/span.h"
#include "core/region/region.h"

/* Another region, as a source of one stream. */
struct region_offer {
    struct span name;
    uint64_t has; /* the last record, as it has told */
    bool usable;  /* it is connected, and its records may be taken */
    bool heard;
};

struct region_choice {
    const char *hubs;         /* names between commas or blanks */
    struct span self, writer; /* writer "": the origin has ended */
    const struct region_offer *offers;
    int n, source;           /* source: the present one among the offers; -1: none */
    uint64_t received, last; /* last: where an ended origin stops */
    bool busy;               /* records wait here, or are arriving */
};

/* One for each stream; zeroed at first. */
struct region_relay {
    int64_t wanting_ms, stay_ms;
};

/* Call every 100 ms. The offer to take the stream from; -1: none. */
int region_relay_choose(struct region_relay *r, const struct region_choice *c, int64_t now_ms);
void region_relay_arrived(struct region_relay *r);              /* records have come */
void region_relay_gone(struct region_relay *r, int64_t now_ms); /* the source cannot continue */

/* ---- proposing a received record ---- */

/* The next record of a stream, as the leader has received it. */
struct region_arrival {
    uint32_t group;
    uint64_t origin, chain; /* chain: the hash of the stream before the record */
    const struct region_record *record;
    int64_t wall_ms;
    /* Returns the last number of an origin that is proposed or applied. NULL when no record is
     * between proposal and apply. */
    uint64_t (*proposed)(const void *context, uint32_t group, uint64_t origin);
    const void *context;
};

enum region_admission {
    REGION_PROPOSE,
    REGION_WAIT,         /* for other records, or for a comparison or table change to finish */
    REGION_WAIT_RELEASE, /* it has an operation that this release does not know */
    REGION_WAIT_EPOCH,   /* its writer had a newer region table */
    REGION_WAIT_CLOCK,   /* its timestamp is too far ahead of the local clock */
    REGION_RESUBSCRIBE,  /* it does not continue the applied stream */
};

/* Except for REGION_WAIT_CLOCK, this never holds back a record that region_judge would apply.
 * Nothing else would deliver that record, so the stream would stall for good. */
enum region_admission region_admit(const struct region_state *s, const struct region_arrival *a);
