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
    FEED_VERSION = 3, /* the newest protocol version that this build supports */
    FEED_VERSION_MIN = 1,
    /* A region offers this protocol version only once its cluster version is at least 12. */
    FEED_VERSION_UPGRADED = 2,
    FEED_VERSION_TABLE_RELAY = 3,
    FEED_NAME_MAX = 63,
    FEED_TEXT_MAX = 512,
    FEED_VECTOR_MAX = 128 << 10, /* limit in bytes for an encoded version vector */
    FEED_GOSSIP_MAX = 4 << 20,   /* limit in bytes for a gossip message with the region table */
    FEED_KEY_MAX = 16,
    FEED_USER_MAX = 1024,
    FEED_PATH_MAX = 256 << 10,
    FEED_BODY_MAX = 72 << 20,
    FEED_RELAY_MAX = FEED_BODY_MAX + (1 << 20), /* limit in bytes for a whole REQUEST frame */
    /* Limit in bytes for the records of one BATCH frame. A record is about as large as the Raft
     * command that wrote it. */
    FEED_RECORDS_MAX = 72 << 20,
};

enum feed_type {
#define REFUSAL(number, NAME, name, text)
#define FRAME(number, NAME, name, text, fields) FEED_##NAME = number,
#include "link/region/region.def"
#undef REFUSAL
#undef FRAME
    FEED_TYPES
};

/* Why a region refuses a connection. Sent as a byte; a region that runs a later release may send
 * reasons that this build does not know. */
enum feed_refusal {
#define REFUSAL(number, NAME, name, text) FEED_REFUSED_##NAME = number,
#define FRAME(number, NAME, name, text, fields)
#include "link/region/region.def"
#undef REFUSAL
#undef FRAME
    FEED_REFUSALS
};

/* The state that a region reports in a HEARTBEAT. Append, never renumber. */
enum feed_state { FEED_UP, FEED_JOINING, FEED_RECOVERING, FEED_DRAINED, FEED_OUT, FEED_STATES };
enum feed_fault {
    FEED_NO_FAULT,
    FEED_MEMBER_DOWN,
    FEED_OVERLOADED,
    FEED_NO_SPACE,
    FEED_WRONG_CLOCK,
    /* The sender is a home region, but lacks the home lease that a majority of regions must
     * grant. */
    FEED_FENCED,
    FEED_FAULTS,
    /* The sending cluster is on standby, for example after a restore. It is not acting as its
     * region yet, so its heartbeats must not be taken as the state of that region. */
    FEED_STANDBY = 128,
    FEED_DUPLICATE, /* the sender knows that another cluster is running as the same region */
};

#define U8(x) uint8_t x;
#define FLAG(x) bool x;
#define ID(x) uint64_t x;
#define NUMBER(x) uint64_t x;
#define SIGNED(x) int64_t x;
#define BYTES(x, max) struct span x;
#define TEXT(x, max) struct span x;
#define REFUSAL(number, NAME, name, text)
#define FRAME(number, NAME, name, text, fields)                                                    \
    struct feed_##name {                                                                           \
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

struct feed_frame {
    enum feed_type type;
    union {
#define FRAME(number, NAME, name, text, fields) struct feed_##name name;
#include "link/region/region.def"
#undef FRAME
#undef REFUSAL
    };
};

/* Encodes a frame. The caller must ensure that no field exceeds its limit. */
void feed_encode_frame(const struct feed_frame *f, struct buf *out);
/* Spans point into `bytes`. Returns ERR_FORMAT for a frame type that this build does not know, and
 * ERR_CORRUPT for any other input that feed_encode_frame would not produce. */
enum err feed_decode_frame(struct span bytes, struct feed_frame *out) MUST_CHECK;

const char *feed_refusal_reason_to_text(unsigned reason); /* also accepts unknown reasons */

/* ---- HTTP headers within REQUEST and ANSWER frames ---- */

/* ---- the records of a BATCH ---- */

/* Appends a record, preceded by its length. */
void feed_append_record(struct span record, struct buf *records);
/* Consumes the next record. Returns false at the end, or if the rest is corrupt. */
bool feed_next_record(struct span *records, struct span *out);

/* Sets b->size and b->records. If compression makes the records smaller, they are compressed into
 * `scratch`. */
void feed_batch_compress(struct span records, struct feed_batch *b, struct buf *scratch);
/* Sets *records to a batch's records, decompressed into `scratch` if needed. Returns ERR_CORRUPT if
 * decompression fails. */
enum err feed_batch_decompress(const struct feed_batch *b, struct buf *scratch,
                               struct span *records) MUST_CHECK;
