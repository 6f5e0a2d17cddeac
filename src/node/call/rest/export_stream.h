/* export_stream: encodes an export of configs page by page, and lets other requests run between
 * pages. All pages are read at the same revision. A small export is sent as one response. A larger
 * one is streamed, and has no size limit.
 *
 * Between pages, a streamed export remembers its position only by the next key to read. */
#pragma once
#include <stdbool.h>

struct call;
struct node;
struct reply;

enum {
    EXPORT_STREAMS_MAX = 128,       /* most concurrent streams; one user can have half of them */
    EXPORT_QUEUE_BYTES = 512 << 10, /* encoding pauses at this many unsent bytes */
    EXPORT_US = 500,                /* time budget per loop iteration for all exports */
};

/* Starts an export whose first page is in `reply`. Returns false if the call is not an export. */
bool export_stream_try_begin(struct call *call, const struct reply *reply);
/* Encodes pages for the streams with free queue space. Returns true if more work is ready. */
bool export_streams_send_step(struct node *n);
