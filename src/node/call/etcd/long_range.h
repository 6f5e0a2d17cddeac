/* long_range: large etcd ranges, alone or in a read-only transaction. They are scanned, counted,
 * sorted and encoded in steps, so that other requests are served meanwhile.
 *
 * A response reflects the state at the start of the read, so the read pins the store until the
 * response is encoded. A compaction during that time takes effect at once, but cannot free memory
 * yet.
 *
 * A slow client cannot keep that memory pinned forever. After READING_PIN_MS, the rest of its
 * response is encoded even if the send queue is full, and new reads wait for the pending
 * compaction. */
#pragma once
#include <stdbool.h>
#include <stddef.h>
#include "base/span.h"

struct node;
struct call;
struct request;
struct reply;

enum {
    /* A range with up to this many keys is read at once instead of in steps. */
    READING_KEYS = 1000,
    READING_BYTES = 1 << 20,         /* responses up to this size are encoded inline */
    READING_STEP_KEYS = 512,         /* keys processed between two clock checks */
    READING_STEP_BYTES = 64 << 10,   /* bytes encoded between two clock checks */
    READING_QUEUE_BYTES = 512 << 10, /* encoding pauses at this many unsent bytes */
    READING_PIN_MS = 5000,
    READING_US = 2000, /* time budget per loop iteration for all reads */
};

/* True if the request is large enough to be read in steps. */
bool chunked_range_request_is_large(const struct call *call, const struct request *r);
/* True if a read that was executed in one go has such a large result that it should be discarded,
 * and the read repeated in steps. */
bool chunked_range_reply_is_large(const struct call *call, const struct reply *reply);
/* Starts the read; the call is answered at the end of this iteration at the earliest. `message` is
 * the encoded request and may be call->body. */
void chunked_range_begin(struct call *call, struct span message);
/* True if a piece of the response has been sent, so an error must abort the stream. */
bool chunked_range_has_started_response(const struct call *call);
/* Continues the reads. Returns true if more work is ready. */
bool chunked_range_read_step(struct node *n);
void chunked_range_abort_all_reads(struct node *n);
