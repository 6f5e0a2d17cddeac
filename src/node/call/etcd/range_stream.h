/* range_stream: KV.RangeStream, which sends a range of any size in pieces, all at one revision.
 *
 * A stream keeps only a revision and the key to continue from; it pins no history and holds no
 * copy. A piece is encoded when earlier ones have been sent, so a slow reader costs
 * RANGE_STREAM_QUEUE_BYTES. If compaction passes the revision, the stream fails as in etcd and the
 * client must start again. */
#pragma once
#include <stdbool.h>
#include <stddef.h>

struct node;
struct call;
struct request;

enum {
    RANGE_STREAM_KEYS = 1000,             /* maximum keys in one piece */
    RANGE_STREAM_BYTES = 256 << 10,       /* key and value bytes per piece; at least one pair */
    RANGE_STREAM_QUEUE_BYTES = 512 << 10, /* encoding pauses at this many unsent bytes */
    RANGE_STREAM_SORTED = 10000,          /* maximum keys when not sorted by key */
    RANGE_STREAM_US = 2000,               /* time budget per loop iteration for all streams */
};

/* Starts streaming from the current state. A refused call is answered immediately. */
void range_stream_begin(struct call *call, const struct request *r);
/* Encodes pieces for the streams with free queue space. Returns true if more work is ready. */
bool range_stream_run(struct node *n);
