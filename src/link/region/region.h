/* region: what members of two regions say to each other: docs/formats/region-link.md. Pure.
 *
 * The frames go inside those of link/peer, one in each REGION; so length and checksum are theirs.
 * Who calls subscribes, and gets records; both hear each other's heartbeats. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/buf.h"
#include "base/err.h"
#include "base/span.h"

enum {
    FEED_VERSION = 1, /* the newest that this build speaks, and the oldest */
    FEED_VERSION_MIN = 1,
    FEED_NAME_MAX = 63,
    FEED_TEXT_MAX = 512,
    FEED_VECTOR_MAX = 128 << 10, /* region_vector_encode */
    FEED_WORD_MAX = 4 << 20,     /* regions_word */
    FEED_KEY_MAX = 16,
    FEED_USER_MAX = 1024,
    FEED_PATH_MAX = 256 << 10,
    FEED_BODY_MAX = 72 << 20,
    FEED_RECORDS_MAX = 72 << 20, /* of one BATCH: a record is about as large as its command */
};

enum feed_type {
#define REFUSAL(number, NAME, name, text)
#define FRAME(number, NAME, name, text, fields) FEED_##NAME = number,
#include "link/region/region.def"
#undef REFUSAL
#undef FRAME
    FEED_TYPES
};

/* On the wire a byte: a region of a later version may know more. */
enum feed_refusal {
#define REFUSAL(number, NAME, name, text) FEED_REFUSED_##NAME = number,
#define FRAME(number, NAME, name, text, fields)
#include "link/region/region.def"
#undef REFUSAL
#undef FRAME
    FEED_REFUSALS
};

/* What a region says of itself in a HEARTBEAT. Append, never renumber. */
enum feed_state { FEED_UP, FEED_JOINING, FEED_RECOVERING, FEED_DRAINED, FEED_OUT, FEED_STATES };
enum feed_fault {
    FEED_NO_FAULT,
    FEED_MEMBER_DOWN,
    FEED_OVERLOADED,
    FEED_NO_SPACE,
    FEED_WRONG_CLOCK,
    FEED_FAULTS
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

/* A bug: bytes over their bound. */
void feed_encode(const struct feed_frame *f, struct buf *out);
/* Spans point into bytes. ERR_FORMAT: a frame that this build does not know; ERR_CORRUPT: anything
 * else that is not exactly what feed_encode makes. */
enum err feed_decode(struct span bytes, struct feed_frame *out) MUST_CHECK;

const char *feed_type_name(enum feed_type type);
const char *feed_refusal_text(unsigned reason); /* also for one that is not known */

/* ---- headers of REQUEST and ANSWER ---- */

void feed_header_put(struct span name, struct span value, struct buf *headers);
/* Takes the next one from the front. False: there is none, or what is left is damaged. */
bool feed_header_take(struct span *headers, struct span *name, struct span *value);

/* ---- the records of a BATCH ---- */

/* Each goes behind its length. */
void feed_record_put(struct span record, struct buf *records);
/* Takes the next one from the front. False: there is none, or what is left is damaged. */
bool feed_record_take(struct span *records, struct span *out);

/* Fills in size and records of a batch, packed if that makes them smaller; room keeps the bytes. */
void feed_pack(struct span records, struct feed_batch *b, struct buf *room);
/* The records of a batch as they were; in room if they were packed. ERR_CORRUPT. */
enum err feed_unpack(const struct feed_batch *b, struct buf *room, struct span *records) MUST_CHECK;
