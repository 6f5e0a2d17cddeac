/* region: the protocol between members of two regions (docs/internals/formats/region-link.md). This
 * module does no I/O.
 *
 * Each frame of this protocol is wrapped in one REGION frame of link/peer, which supplies the
 * length and checksum. The member that opens a connection subscribes to the other region's
 * replication records. Both sides send heartbeats. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/buf.h"
#include "base/err.h"
#include "base/span.h"

enum {
    REGION_PROTOCOL_VERSION = 4, /* the newest protocol version that this build supports */
    REGION_PROTOCOL_VERSION_MIN = 1,
    /* A region offers this protocol version only once its cluster version is at least 12. */
    REGION_PROTOCOL_VERSION_UPGRADED = 2,
    REGION_PROTOCOL_VERSION_TABLE_RELAY = 3,
    REGION_PROTOCOL_VERSION_CONFLICTS = 4,
    REGION_FRAME_NAME_MAX = 63,
    REGION_FRAME_TEXT_MAX = 512,
    REGION_FRAME_VECTOR_MAX = 128 << 10, /* limit in bytes for an encoded version vector */
    /* limit in bytes for a gossip message with the region table */
    REGION_FRAME_GOSSIP_MAX = 4 << 20,
    REGION_FRAME_KEY_MAX = 16,
    REGION_FRAME_USER_MAX = 1024,
    REGION_FRAME_PATH_MAX = 256 << 10,
    REGION_FRAME_BODY_MAX = 72 << 20,
    /* limit in bytes for a whole REQUEST frame */
    REGION_FRAME_RELAY_MAX = REGION_FRAME_BODY_MAX + (1 << 20),
    /* Limit in bytes for the records of one BATCH frame. A record is about as large as the Raft
     * command that wrote it. */
    REGION_FRAME_RECORDS_MAX = 72 << 20,
};

enum region_frame_type {
#define REFUSAL(number, NAME, name, text)
#define FRAME(number, NAME, name, text, fields) REGION_FRAME_##NAME = number,
#include "link/region/region.def"
#undef REFUSAL
#undef FRAME
    REGION_FRAME_TYPES
};

/* Why a region refuses a connection. Sent as a byte; a region that runs a later release may send
 * reasons that this build does not know. */
enum region_refusal {
#define REFUSAL(number, NAME, name, text) REGION_REFUSED_##NAME = number,
#define FRAME(number, NAME, name, text, fields)
#include "link/region/region.def"
#undef REFUSAL
#undef FRAME
    REGION_REFUSALS
};

/* The state that a region reports in a HEARTBEAT. Append, never renumber. */
enum region_reported_state {
    REGION_REPORTED_UP,
    REGION_REPORTED_JOINING,
    REGION_REPORTED_RECOVERING,
    REGION_REPORTED_DRAINED,
    REGION_REPORTED_OUT,
    REGION_REPORTED_STATES
};
enum region_fault {
    REGION_FAULT_NONE,
    REGION_FAULT_MEMBER_DOWN,
    REGION_FAULT_OVERLOADED,
    REGION_FAULT_NO_SPACE,
    REGION_FAULT_WRONG_CLOCK,
    /* The sender is a home region, but lacks the home lease that a majority of regions must grant
     * it. */
    REGION_FAULT_FENCED,
    REGION_FAULT_CORRUPT, /* the CORRUPT alarm is raised, so the sender refuses all writes */
    REGION_FAULTS,
    /* The sending cluster is on standby, for example after a restore. It is not acting as its
     * region yet, so its heartbeats must not be taken as the state of that region. */
    REGION_FAULT_STANDBY = 128,
    /* the sender knows that another cluster is running as the same region */
    REGION_FAULT_DUPLICATE,
    /* Not a real fault. The sender is drained but otherwise working: no fault blocks its writes,
     * and it still publishes its service catalog. It reports this value together with the state
     * REGION_REPORTED_DRAINED. The value is a fault and not a new state, because older releases
     * would not understand a new state. */
    REGION_FAULT_ONLY_DRAINED,
};

/* True if a region with this fault may be unable to write shared keys. A later release may send
 * faults that we do not know; those below REGION_FAULT_STANDBY are assumed to block writes. */
static inline bool region_fault_blocks_writes(uint8_t fault)
{
    return fault >= REGION_FAULT_NO_SPACE && fault < REGION_FAULT_STANDBY;
}

#define U8(x) uint8_t x;
#define FLAG(x) bool x;
#define ID(x) uint64_t x;
#define NUMBER(x) uint64_t x;
#define SIGNED(x) int64_t x;
#define BYTES(x, max) struct span x;
#define TEXT(x, max) struct span x;
#define REFUSAL(number, NAME, name, text)
#define FRAME(number, NAME, name, text, fields)                                                    \
    struct region_frame_##name {                                                                   \
        fields                                                                                     \
    };
#include "link/region/region.def"
#undef FRAME
#undef U8
#undef FLAG
#undef ID
#undef NUMBER
#undef SIGNED
#undef BYTES
#undef TEXT

struct region_frame {
    enum region_frame_type type;
    union {
#define FRAME(number, NAME, name, text, fields) struct region_frame_##name name;
#include "link/region/region.def"
#undef FRAME
#undef REFUSAL
    };
};

/* Encodes a frame. The caller must ensure that no field exceeds its limit. */
void region_frame_encode(const struct region_frame *f, struct buf *out);
/* Spans point into `bytes`. Returns ERR_FORMAT for a frame type that this build does not know, and
 * ERR_CORRUPT for any other input that region_frame_encode would not produce. */
enum err region_frame_decode(struct span bytes, struct region_frame *out) MUST_CHECK;

const char *region_refusal_reason_to_text(unsigned reason); /* also accepts unknown reasons */

/* ---- HTTP headers within REQUEST and ANSWER frames ---- */

/* ---- the records of a BATCH ---- */

/* Appends a record, preceded by its length. */
void region_batch_append_record(struct span record, struct buf *records);
/* Consumes the next record. Returns false at the end, or if the rest is corrupt. */
bool region_batch_next_record(struct span *records, struct span *out);

/* Sets b->size and b->records. If compression makes the records smaller, they are compressed into
 * `scratch`. */
void region_batch_compress(struct span records, struct region_frame_batch *b, struct buf *scratch);
/* Sets *records to a batch's records, decompressed into `scratch` if needed. Returns ERR_CORRUPT if
 * decompression fails. */
enum err region_batch_decompress(const struct region_frame_batch *b, struct buf *scratch,
                                 struct span *records) MUST_CHECK;
