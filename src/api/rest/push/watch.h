/* watch: the events of /v1/watch, as server-sent events or WebSocket messages. */
#pragma once
#include "api/rest/rest.h"
#include "core/watch/watch.h"

/* ?revision=N: the client has seen N, so events begin behind it; Last-Event-ID likewise and
 * stronger. */
/* REST_REFETCH: OFREP's, which say only that something changed. */
enum rest_watch_form { REST_SSE, REST_WEBSOCKET, REST_REFETCH };

/* Calls emit once for each event's text (an SSE block, or one WebSocket message). */
void rest_watch_events(const struct kv *kv, const struct watch_batch *batch,
                       enum rest_watch_form form, struct arena *arena,
                       void (*emit)(void *context, struct span text), void *context);

/* The first thing on a stream: from which revision on it tells. */
struct span rest_watch_ready(int64_t revision, enum rest_watch_form form, struct arena *arena);

/* progress: nothing new up to revision; compacted: what was asked for is gone, the stream ends. */
struct span rest_watch_progress(int64_t revision, enum rest_watch_form form, struct arena *arena);
struct span rest_watch_compacted(int64_t compact_revision, enum rest_watch_form form,
                                 struct arena *arena);
/* denied: who watches may not read it any more; the stream ends. */
struct span rest_watch_denied(int64_t revision, enum rest_watch_form form, struct arena *arena);
