/* export_stream: an export of more than one page. The file may have any size, reflects one
 * revision, and is encoded and sent page by page.
 *
 * Like a range stream, it keeps only the key to continue from. */
#pragma once
#include <stdbool.h>

struct call;
struct node;
struct reply;

enum {
    EXPORT_STREAMS_MAX = 64,
    EXPORT_QUEUE_BYTES = 512 << 10, /* encoding pauses at this many unsent bytes */
    EXPORT_US = 500,                /* time budget per loop iteration for all exports */
};

/* Starts streaming an export whose first page is in `reply`. Returns false if the call is not an
 * export or fits in that page. */
bool export_stream_begin(struct call *call, const struct reply *reply);
/* Encodes pages for the streams with free queue space. Returns true if more work is ready. */
bool export_stream_send_pending(struct node *n);
