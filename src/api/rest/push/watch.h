/* watch: the events of /v1/watch, as server-sent events or WebSocket messages. */
#pragma once
#include "api/rest/rest.h"
#include "base/map.h"
#include "core/watch/watch.h"

/* A watch with ?revision=N starts with the first event after revision N. The Last-Event-ID header
 * has the same meaning, and takes precedence. */

/* The encoding of watch events. REST_REFETCH is OFREP's format, which reports only that something
 * changed. */
enum rest_watch_form { REST_SSE, REST_WEBSOCKET, REST_REFETCH };

/* Encodes a batch of watch events, and calls `emit` with each SSE block or WebSocket message.
 * `cache` may be NULL. It lets watchers share the encoded events, and must be emptied before the
 * store changes or the arena is reset. */
void rest_watch_encode_events(const struct kv *kv, const struct watch_batch *batch,
                              enum rest_watch_form form, struct map *cache, struct arena *arena,
                              void (*emit)(void *context, struct span text), void *context);

/* Returns the "ready" event, which opens a stream and reports the revision that it starts from. */
struct span rest_watch_encode_ready_event(int64_t revision, enum rest_watch_form form,
                                          struct arena *arena);

/* Returns the "progress" event, which reports that there are no more changes up to `revision`. */
struct span rest_watch_encode_progress_event(int64_t revision, enum rest_watch_form form,
                                             struct arena *arena);
/* Returns the "compacted" event, which ends a stream whose requested revision was compacted. */
struct span rest_watch_encode_compacted_event(int64_t compact_revision, enum rest_watch_form form,
                                              struct arena *arena);
/* Returns the "denied" event, which ends a stream whose caller has lost read permission. */
struct span rest_watch_encode_denied_event(int64_t revision, enum rest_watch_form form,
                                           struct arena *arena);
